"""Work queues: the entries that match a query, leased to competing workers."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Literal, TypedDict, Unpack

from synod import _validate
from synod._claims import declare
from synod._connection import Connection
from synod._job import (
    JOB_OUTCOMES,
    JOB_STATES,
    MAX_JOBS,
    Job,
    JobInfo,
    JobOutcome,
    JobState,
    decode_job_info,
)
from synod._query import Query, decode_query, encode_query
from synod._queue_set import QueueSet
from synod._reads import Consistency, consistency_of, decode_time
from synod._worker import shorten_error
from synod.v1 import log_pb2, queues_pb2

_MAX_UINT32 = (1 << 32) - 1

#: Jobs to settle, or their receipts: one, or up to 1,000.
Receipts = Job | str | Sequence[Job | str]

OnDeadLetter = Literal["continue", "block"]
_ON_DEAD_LETTER: dict[queues_pb2.OnDeadLetter, OnDeadLetter] = {
    queues_pb2.ON_DEAD_LETTER_CONTINUE: "continue",
    queues_pb2.ON_DEAD_LETTER_BLOCK: "block",
}


class QueueOptions(TypedDict, total=False):
    """The options of a queue. One that is omitted or None keeps its value, or has its default in a new queue."""

    #: How long a worker has for a job unless it extends the lease; 1 s to 24 h, by default 30 s.
    lease: float | timedelta | None
    #: The longest run of one attempt; 1 s to 30 days, by default 1 hour.
    job_timeout: float | timedelta | None
    #: A job becomes a dead letter when so many attempts have failed or timed out; by default 30.
    max_attempts: int | None
    #: The delay after a failed attempt doubles from one to the other; by default 1 s and 10 minutes.
    backoff: float | timedelta | None
    max_backoff: float | timedelta | None
    #: A tag prefix. Jobs with the same tag of this prefix are a group, and groups take turns. Only an update with
    #: `after` can change it, and "" removes the groups.
    order_by: str | None
    #: How many jobs of one group are leased or retrying at once; by default 1. Only with 1 do they run in order.
    max_per_group: int | None
    #: The type of the entry that the log appends to a job's streams when it becomes a dead letter; "" for none.
    dead_letter_type: str | None
    #: Whether a group continues after a dead letter, the default, or waits for it.
    on_dead_letter: OnDeadLetter | None
    #: Whether a job runs, without its payload, after an erasure has redacted its entry. By default it is cancelled.
    run_redacted: bool | None
    #: How many jobs are leased or prefetched at once; by default 1,000.
    max_in_flight: int | None
    #: With this many dead letters the queue takes no new jobs; by default 65,536.
    max_dead_letters: int | None
    #: The age at which a dead letter is removed; 1 s to 365 days. 0, the default, keeps it. Not with "block".
    dead_letter_ttl: float | timedelta | None
    #: How many jobs all workers together have at once, and get per second. 0, the default, is no limit.
    max_leased: int | None
    rate: float | None


@dataclass(frozen=True)
class QueueConfig:
    """The configuration of a queue, with every default filled in: see `QueueOptions`."""

    query: Query
    lease: float
    max_attempts: int
    backoff: float
    max_backoff: float
    order_by: str
    max_in_flight: int
    max_dead_letters: int
    job_timeout: float
    max_leased: int
    rate: float
    on_dead_letter: OnDeadLetter
    run_redacted: bool
    max_per_group: int
    dead_letter_type: str
    dead_letter_ttl: float


@dataclass(frozen=True)
class QueueInfo:
    """A queue and its state."""

    name: str
    config: QueueConfig
    #: The number of unfinished jobs, with leased and retrying ones, without dead letters and scheduled jobs;
    #: counted up to about 1,000,000.
    backlog: int
    #: The number of jobs that workers have.
    leased: int
    #: The number of jobs that wait for a retry, or are snoozed.
    retrying: int
    #: The number of dead letters.
    dead_letters: int
    #: The number of jobs that were acknowledged since the queue was created.
    acknowledged: int
    #: Every matching entry up to this index is tracked or finished.
    scanned: int
    #: The index and the time of the oldest unfinished job; 0 and None if there is none.
    oldest_index: int
    oldest_time: datetime | None
    #: Why the queue takes no new jobs or some have no worker, and what to do; empty if all is well.
    stalled: str
    paused: bool
    #: The number of jobs that are not due yet, counted like `backlog`.
    scheduled: int
    #: The number of jobs that were cancelled since the queue was created.
    cancelled: int
    #: Whether `backlog` and `scheduled` are estimates.
    estimated: bool
    #: The outcomes of the jobs before this index are unknown.
    outcomes_from: int
    #: The records of replicated state that it uses, and the number at which it takes no new jobs.
    records: int
    record_limit: int
    #: The number of dead letters that have expired since the queue was created.
    expired_dead_letters: int


class Queue(QueueSet):
    """A work queue. Each entry that matches its query is a job, which is delivered at least once. The log is not trimmed
    past an unfinished job or a dead letter. Durations are seconds. If the queue does not exist, requests fail with
    NOT_FOUND/QUEUE."""

    def __init__(self, connection: Connection, name: str) -> None:
        super().__init__(connection, [name])
        self._service = connection.queues
        #: 1 to 253 bytes.
        self.name = name

    def create(
        self, query: Query, *, after: int | None = None, timeout: float | None = None, **options: Unpack[QueueOptions]
    ) -> bool:
        """Creates the queue, or adds `query` to its own and sets the given `QueueOptions`. Returns whether this request
        created it. Only entries after the index `after` become jobs; by default all that the log has. From then on,
        this client claims only the jobs that match a query with which it has created the queue.

        Fails with CONFLICT/QUEUE if the queue has another `order_by`. Without `after`, it also does if a new queue would
        repeat the finished jobs of another, or if the log has entries of an added type."""
        config = _config(encode_query("query", query), options)
        after = _validate.optional_integer("after", after)
        request = queues_pb2.CreateQueueRequest(name=self.name, config=config, after=after)
        response = self._connection.request(self._service.CreateQueue, request, timeout)
        declare(self._connection, self.name, config.query)
        return bool(response.created)

    def update(
        self,
        query: Query | None = None,
        *,
        after: int | None = None,
        timeout: float | None = None,
        **options: Unpack[QueueOptions],
    ) -> None:
        """Changes the given `QueueOptions`. A new `query` applies to the entries that are appended later.

        `after` seeks: the jobs become the matches after that index, including finished ones. The queue must be paused,
        and have no leased job."""
        config = _config(None if query is None else encode_query("query", query), options)
        _validate.optional_integer("after", after)
        # No other option may be given as a zero that the member would take for "unchanged".
        mask = [] if options.get("order_by") is None else ["order_by"]
        self._update(timeout, config=config, after=after, update_mask=mask)

    def skip_expired(self, *, timeout: float | None = None) -> None:
        """Lets a queue that has exceeded its grant's retention hold continue with the jobs that are left."""
        self._update(timeout, skip_expired=True)

    def pause(self, *, timeout: float | None = None) -> None:
        """Stops the delivery of jobs to all workers. Running jobs can finish."""
        self._update(timeout, paused=True)

    def resume(self, *, timeout: float | None = None) -> None:
        """Undoes `pause`."""
        self._update(timeout, paused=False)

    def _update(self, timeout: float | None, **change: Any) -> None:
        self._connection.request(
            self._service.UpdateQueue, queues_pb2.UpdateQueueRequest(name=self.name, **change), timeout
        )

    def ack(self, jobs: Receipts, *, timeout: float | None = None) -> Sequence[str]:
        """Finishes jobs. Like `fail`, `extend` and `dead_letter`, it returns the receipts that had no effect: their jobs
        were claimed again or already settled, perhaps by an earlier attempt of this request."""
        return self._settle(jobs, timeout, ack={})

    def fail(
        self, jobs: Receipts, *, delay: float | timedelta | None = None, error: str = "", timeout: float | None = None
    ) -> Sequence[str]:
        """Fails the attempts. The jobs are available again after `delay`, by default the queue's backoff. A job that has
        used its attempts becomes a dead letter, with up to 256 bytes of `error`."""
        fail = {"delay": _validate.duration("delay", delay, allow_zero=True), "error": _error(error)}
        return self._settle(jobs, timeout, fail=fail)

    def extend(
        self, jobs: Receipts, *, lease: float | timedelta | None = None, timeout: float | None = None
    ) -> Sequence[str]:
        """Restarts the leases of jobs, for `lease` or the queue's."""
        return self._settle(jobs, timeout, extend={"lease": _validate.duration("lease", lease)})

    def release(self, jobs: Receipts, *, timeout: float | None = None) -> Sequence[str]:
        """Makes jobs available again at once, without using an attempt."""
        return self._settle(jobs, timeout, release={})

    def snooze(self, jobs: Receipts, delay: float | timedelta, *, timeout: float | None = None) -> Sequence[str]:
        """Like `release`, but the jobs are available again only after `delay`, up to 24 hours."""
        seconds = _validate.seconds("delay", _validate.total_seconds(delay), allow_zero=True)
        return self._settle(jobs, timeout, release={"delay": timedelta(seconds=seconds)})

    def dead_letter(self, jobs: Receipts, *, error: str = "", timeout: float | None = None) -> Sequence[str]:
        """Turns jobs into dead letters, with up to 256 bytes of `error`."""
        return self._settle(jobs, timeout, dead_letter={"error": _error(error)})

    def _settle(self, jobs: Receipts, timeout: float | None, **action: Any) -> Sequence[str]:
        given = [jobs] if isinstance(jobs, str) or not isinstance(jobs, Sequence) else jobs
        receipts = [job.receipt if isinstance(job, Job) else _validate.text("a receipt", job) for job in given]
        if not receipts:
            return []
        request = queues_pb2.SettleRequest(queue=self.name, receipts=receipts, **action)
        return list(self._connection.request(self._service.Settle, request, timeout).lost)

    def get(self, *, consistency: Consistency = "linearizable", timeout: float | None = None) -> QueueInfo:
        """The queue's configuration and state."""
        request = queues_pb2.GetQueueRequest(name=self.name, consistency=consistency_of(consistency, self._connection))
        return _info(self._connection.request(self._service.GetQueue, request, timeout).queue)

    def delete(self, *, timeout: float | None = None) -> None:
        """Deletes the queue with its dead letters, if it exists. The entries stay in the log."""
        self._connection.request(self._service.DeleteQueue, queues_pb2.DeleteQueueRequest(name=self.name), timeout)
        self._connection.declarations.pop(self.name, None)

    def jobs(
        self,
        state: JobState | None = None,
        *,
        stream: str | None = None,
        after: int = 0,
        limit: int | None = None,
        consistency: Consistency = "linearizable",
        timeout: float | None = None,
    ) -> Sequence[JobInfo]:
        """The unfinished jobs and dead letters after the index `after`, by index: all, or those in a `state` or a
        `stream`. `timeout` applies to each page, and a long list is not one view of the queue."""
        request = queues_pb2.ListJobsRequest(
            queue=self.name,
            state=_validate.choice("state", state, JOB_STATES),
            after=_validate.integer("after", after),
            consistency=consistency_of(consistency, self._connection),
        )
        _validate.optional_integer("limit", limit)
        if stream is not None:
            if not _validate.text("stream", stream):
                raise ValueError("stream must not be empty")
            request.stream = stream
        jobs: list[JobInfo] = []
        while limit is None or len(jobs) < limit:
            request.limit = MAX_JOBS if limit is None else min(limit - len(jobs), MAX_JOBS)
            page = self._connection.request(self._service.ListJobs, request, timeout)
            jobs += map(decode_job_info, page.jobs)
            if not page.next:
                break
            request.after = page.next
        return jobs

    def job(
        self, index: int, *, consistency: Consistency = "linearizable", timeout: float | None = None
    ) -> JobInfo | None:
        """The job at an index; None if it has finished or was cancelled, or if the entry is no job of this queue."""
        fresh = consistency_of(consistency, self._connection)
        request = queues_pb2.GetJobRequest(queue=self.name, index=_validate.integer("index", index), consistency=fresh)
        response = self._connection.request(self._service.GetJob, request, timeout)
        return decode_job_info(response.job) if response.HasField("job") else None

    def outcome(
        self, index: int, *, consistency: Consistency = "linearizable", timeout: float | None = None
    ) -> JobOutcome | None:
        """How the job at an index has ended; None if it is unfinished, or if the entry is no job of this queue."""
        fresh = consistency_of(consistency, self._connection)
        request = queues_pb2.GetJobRequest(queue=self.name, index=_validate.integer("index", index), consistency=fresh)
        return JOB_OUTCOMES.get(self._connection.request(self._service.GetJob, request, timeout).outcome, "unknown")

    def cancel(
        self, indexes: Collection[int], *, if_state: JobState | None = None, timeout: float | None = None
    ) -> int:
        """Cancels the unfinished jobs and dead letters at these indexes (at most 1,000), or only those of them that are
        in the state `if_state`. A running job loses its lease, which its handler learns at the next extension. Returns
        the number that the last attempt of this request changed."""
        request = queues_pb2.CancelJobsRequest(queue=self.name, **_select_jobs(indexes, if_state))
        return self._change(self._service.CancelJobs, request, timeout)

    def cancel_all_dead(self, *, if_at_most: int | None = None, timeout: float | None = None) -> int:
        """Removes all dead letters, so that they no longer hold back trimming. Returns their number, as `cancel` does.
        If there are more than `if_at_most`, it fails with CONFLICT/QUEUE and removes none."""
        request = queues_pb2.CancelJobsRequest(queue=self.name, **_select_dead(if_at_most))
        return self._change(self._service.CancelJobs, request, timeout)

    def retry(self, indexes: Collection[int], *, if_state: JobState | None = None, timeout: float | None = None) -> int:
        """Makes the scheduled, retrying and dead jobs at these indexes (at most 1,000) available now, or only those of
        them that are in the state `if_state`. A dead one starts again with no attempts counted. Returns their number,
        as `cancel` does."""
        request = queues_pb2.RetryJobsRequest(queue=self.name, **_select_jobs(indexes, if_state))
        return self._change(self._service.RetryJobs, request, timeout)

    def retry_all_dead(self, *, if_at_most: int | None = None, timeout: float | None = None) -> int:
        """Like `retry`, for all dead letters. `if_at_most` is as in `cancel_all_dead`."""
        request = queues_pb2.RetryJobsRequest(queue=self.name, **_select_dead(if_at_most))
        return self._change(self._service.RetryJobs, request, timeout)

    def _change(
        self, method: Any, request: queues_pb2.CancelJobsRequest | queues_pb2.RetryJobsRequest, timeout: float | None
    ) -> int:
        selects_dead = request.all_dead or request.HasField("all_dead_if_at_most")
        if not (request.indexes or request.in_state.indexes or selects_dead):
            return 0
        return int(self._connection.request(method, request, timeout).count)


def _select_jobs(indexes: Collection[int], if_state: JobState | None) -> dict[str, Any]:
    """The field of a cancellation or a retry that selects these jobs."""
    checked, state = _validate.indexes("indexes", indexes), _validate.choice("if_state", if_state, JOB_STATES)
    return {"indexes": checked} if state is None else {"in_state": queues_pb2.JobsInState(indexes=checked, state=state)}


def _select_dead(if_at_most: int | None) -> dict[str, Any]:
    """The field of a cancellation or a retry that selects all dead letters."""
    if if_at_most is None:
        return {"all_dead": True}
    return {"all_dead_if_at_most": _validate.integer("if_at_most", if_at_most)}


def list_queues(connection: Connection, consistency: Consistency, timeout: float | None) -> list[QueueInfo]:
    """All queues, by name."""
    request = queues_pb2.ListQueuesRequest(consistency=consistency_of(consistency, connection))
    return [_info(queue) for queue in connection.request(connection.queues.ListQueues, request, timeout).queues]


def _config(query: log_pb2.Query | None, options: QueueOptions) -> queues_pb2.QueueConfig:
    for name in options.keys() - QueueOptions.__annotations__.keys():
        raise TypeError(f"a queue has no option {name!r}: its options are {', '.join(QueueOptions.__annotations__)}")
    order_by, rate = options.get("order_by"), options.get("rate")
    if rate is not None and (not isinstance(rate, (int, float)) or isinstance(rate, bool)):
        raise _validate.wrong_type("rate", "a number of jobs per second", rate)
    config = queues_pb2.QueueConfig(
        query=query,
        all_entries=query is not None and not query.items,
        lease=_validate.duration("lease", options.get("lease")),
        timeout=_validate.duration("job_timeout", options.get("job_timeout")),
        max_attempts=_count("max_attempts", options.get("max_attempts")),
        backoff=_validate.duration("backoff", options.get("backoff")),
        max_backoff=_validate.duration("max_backoff", options.get("max_backoff")),
        order_by=None if order_by is None else _validate.text("order_by", order_by),
        on_dead_letter=_validate.choice("on_dead_letter", options.get("on_dead_letter"), _ON_DEAD_LETTER),
        max_in_flight=_count("max_in_flight", options.get("max_in_flight")),
        max_dead_letters=_count("max_dead_letters", options.get("max_dead_letters")),
        dead_letter_ttl=_validate.duration("dead_letter_ttl", options.get("dead_letter_ttl"), allow_zero=True),
        max_leased=_count("max_leased", options.get("max_leased"), minimum=0),
        rate=rate,
        max_per_group=_count("max_per_group", options.get("max_per_group")),
    )
    if (run_redacted := options.get("run_redacted")) is not None:
        config.run_redacted = _validate.flag("run_redacted", run_redacted)
    if (dead_letter_type := options.get("dead_letter_type")) is not None:
        config.dead_letter_type = _validate.text("dead_letter_type", dead_letter_type)
    return config


def _count(name: str, value: int | None, minimum: int = 1) -> int | None:
    return None if value is None else _validate.integer(name, value, minimum, _MAX_UINT32)


def _error(text: str) -> str:
    return shorten_error(_validate.text("error", text))


def _info(wire: queues_pb2.Queue) -> QueueInfo:
    config = QueueConfig(
        query=decode_query(wire.config.query),
        lease=wire.config.lease.ToTimedelta().total_seconds(),
        max_attempts=wire.config.max_attempts,
        backoff=wire.config.backoff.ToTimedelta().total_seconds(),
        max_backoff=wire.config.max_backoff.ToTimedelta().total_seconds(),
        order_by=wire.config.order_by,
        max_in_flight=wire.config.max_in_flight,
        max_dead_letters=wire.config.max_dead_letters,
        job_timeout=wire.config.timeout.ToTimedelta().total_seconds(),
        max_leased=wire.config.max_leased,
        rate=wire.config.rate,
        max_per_group=wire.config.max_per_group or 1,
        dead_letter_type=wire.config.dead_letter_type,
        dead_letter_ttl=wire.config.dead_letter_ttl.ToTimedelta().total_seconds(),
        run_redacted=wire.config.run_redacted,
        on_dead_letter=_ON_DEAD_LETTER[wire.config.on_dead_letter],
    )
    return QueueInfo(
        name=wire.name,
        config=config,
        backlog=wire.backlog,
        leased=wire.leased,
        retrying=wire.retrying,
        estimated=wire.estimated,
        outcomes_from=wire.outcomes_from,
        records=wire.records,
        record_limit=wire.record_limit,
        dead_letters=wire.dead_letters,
        acknowledged=wire.acknowledged,
        scanned=wire.scanned,
        oldest_index=wire.oldest_index,
        oldest_time=decode_time(wire.oldest_time) if wire.HasField("oldest_time") else None,
        stalled=wire.stalled,
        paused=wire.paused,
        scheduled=wire.scheduled,
        cancelled=wire.cancelled,
        expired_dead_letters=wire.expired_dead_letters,
    )
