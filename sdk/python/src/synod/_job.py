"""The jobs of a queue."""

from __future__ import annotations

import socket
import threading
from concurrent.futures import CancelledError, Future
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal

from synod._connection import Connection
from synod._reads import Entry, decode_entry, optional_time
from synod.v1 import queues_pb2

#: Maximum number of receipts in a request, and of jobs in a response.
MAX_JOBS = 1_000
#: What a list of jobs shows as their worker: the host's name, which in a pod is the pod's.
WORKER_NAME = socket.gethostname().encode("ascii", "replace")[:64].decode()


#: How a job has ended. It is "unknown" before the queue's `outcomes_from`, or if the entry is gone.
JobOutcome = Literal["done", "dead", "cancelled", "unknown"]
JOB_OUTCOMES: dict[int, JobOutcome | None] = {
    queues_pb2.JOB_OUTCOME_UNSPECIFIED: None,
    queues_pb2.JOB_OUTCOME_DONE: "done",
    queues_pb2.JOB_OUTCOME_DEAD: "dead",
    queues_pb2.JOB_OUTCOME_CANCELLED: "cancelled",
}

#: What a job waits for: a claim, its due time, its worker, the end of its backoff, its group, or a retry.
JobState = Literal["available", "scheduled", "leased", "retrying", "blocked", "dead"]
JOB_STATES: dict[queues_pb2.JobState, JobState] = {
    queues_pb2.JOB_STATE_AVAILABLE: "available",
    queues_pb2.JOB_STATE_SCHEDULED: "scheduled",
    queues_pb2.JOB_STATE_LEASED: "leased",
    queues_pb2.JOB_STATE_RETRYING: "retrying",
    queues_pb2.JOB_STATE_BLOCKED: "blocked",
    queues_pb2.JOB_STATE_DEAD: "dead",
}


@dataclass(frozen=True, eq=False)
class Job:
    """An entry that a queue has leased to this client."""

    #: The queue's name.
    queue: str
    entry: Entry
    #: 1 for the first delivery, then one more each.
    attempt: int
    #: An opaque fencing token that settles this attempt. It is valid until the job is settled or claimed again.
    receipt: str
    #: The length of the lease, in seconds.
    lease: float
    #: The queue's `job_timeout`: no extension lasts beyond it.
    timeout: float
    #: One of the entry's streams was deleted or has expired since the append. A stream of that name is now a new one.
    stream_ended: bool = field(default=False, kw_only=True)
    #: `Queue.work` sets it when the job is cancelled or times out, or its lease is lost or about to expire. The handler
    #: must then stop, because another worker may get the job.
    lease_lost: threading.Event = field(default_factory=threading.Event, repr=False)
    #: The AppendFutures that have it as `ack`.
    _appends: list[Any] = field(default_factory=list, repr=False)

    def _is_acked(self) -> bool:
        """Whether an append that acknowledges it has succeeded."""
        return any(sent.done() and _error_of(sent) is None for sent in self._appends)

    def _may_be_acked(self) -> bool:
        """Whether an append that acknowledges it has succeeded, or is in flight."""
        return any(not sent.done() or _error_of(sent) is None for sent in self._appends)

    def _wait_for_acks(self) -> BaseException | None:
        """Waits for the appends that acknowledge it. Returns an error of theirs that the handler has not seen."""
        unseen = [sent for sent in self._appends if not sent.is_error_retrieved and not sent.cancelled()]
        errors = [error for sent in unseen if (error := _error_of(sent)) is not None]
        return errors[0] if errors and not self._is_acked() else None


def _error_of(append: Future[Any]) -> BaseException | None:
    """Waits for an append, without counting as the application's look at its error."""
    try:
        return Future.exception(append)
    except CancelledError as error:
        return error


def decode_jobs(connection: Connection, response: queues_pb2.ClaimResponse) -> list[Job]:
    """The jobs of a response."""
    lease, timeout = (span.ToTimedelta().total_seconds() for span in (response.lease, response.timeout))
    connection.observe(max((job.entry.index for job in response.jobs), default=0))
    return [
        Job(
            response.queue,
            decode_entry(job.entry),
            job.attempt,
            job.receipt,
            lease,
            timeout,
            stream_ended=job.stream_ended,
        )
        for job in response.jobs
    ]


@dataclass(frozen=True)
class JobInfo:
    """An unfinished job or a dead letter."""

    entry: Entry
    state: JobState
    #: The number of attempts, with a running one.
    attempts: int
    #: The error of the last failed attempt.
    error: str
    #: The host of the last attempt.
    worker: str
    #: About when the running attempt began or the dead letter died, and when the delay, lease or backoff ends or the
    #: dead letter expires; otherwise None.
    start_time: datetime | None
    next_time: datetime | None


def decode_job_info(wire: queues_pb2.JobInfo) -> JobInfo:
    """A job of a list."""
    times = optional_time(wire, "start_time"), optional_time(wire, "next_time")
    return JobInfo(decode_entry(wire.entry), JOB_STATES[wire.state], wire.attempts, wire.error, wire.worker, *times)
