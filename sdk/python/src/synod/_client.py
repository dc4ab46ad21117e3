"""The client."""

from __future__ import annotations

import inspect
import os
import threading
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any, NamedTuple, Self, Unpack

from synod import _reads, _subscription, _validate
from synod._aggregate import Aggregate, Attempts, Change, Decision, Snapshot, fold
from synod._append_request import AppendOptions, AppendRequest, Payload, StreamAppendOptions, stream_options, tombstone
from synod._appends import Appender, AppendFuture
from synod._batcher import Batchers
from synod._checkpoints import Checkpoints
from synod._command import Command, CommandContext, Runtime, run_blocking
from synod._connection import Connection
from synod._consumers import Consumers
from synod._endpoint import Endpoint, Target
from synod._listing import StreamInfo, list_streams, list_types
from synod._locks import Lock, LockInfo, LockUpdate, list_locks, watch_locks
from synod._ordered import Appended
from synod._projection import HANDLER_TIMEOUT, Projection, ReadModel, request_of
from synod._query import Query
from synod._queue_set import QueueSet
from synod._queues import Queue, QueueInfo, list_queues
from synod._reads import Consistency, Entry, Matches
from synod._role import Leadership, role_changes
from synod._schedules import Schedule, ScheduleInfo, list_schedules
from synod._state import StateReader
from synod._stream import Stream
from synod._stream_cache import DEFAULT_BYTES, StreamCache
from synod._subscription import Last, Start, Subscription, Until
from synod._tables import Table
from synod.v1 import cluster_pb2


@dataclass(frozen=True)
class Bounds:
    """The range of the log at the client's member."""

    #: The first index that can be read; one more than `last_index` if nothing can be.
    first_index: int
    #: The last index; 0 if the log is empty.
    last_index: int


@dataclass(frozen=True)
class Status:
    """What a member knows of itself and its cluster."""

    #: Its id.
    member: int
    #: Its name: the pod's.
    name: str
    #: "active", "joining", "recovering", "quarantined" or another state.
    state: str
    #: "leader", "follower", "candidate", "learner" or "none".
    role: str
    #: The id of the leader, if it is known.
    leader: int | None
    #: The newest leadership that it has applied.
    fencing_epoch: int
    #: The last index that it has applied.
    last_index: int
    #: It is ready to serve.
    is_ready: bool
    #: Why it is not ready.
    reason: str
    #: The program's version.
    version: str
    #: The id of its log, which may differ from the client's; None if it belongs to no cluster.
    log_id: str | None


class Client:
    """A connection to a log, for all threads of a process. It follows docs/reference/sdk-contract.md.

    Appends are appended exactly once and in the order of the calls, also if the leader, the member or the connection
    fails. Reads never show less than this client has seen.

    Without `socket` or `endpoint` it uses $SYNOD_ENDPOINT, with $SYNOD_TOKEN_FILE and $SYNOD_CA_FILE, or else
    $SYNOD_SOCKET.

    `timeout` is the default of every request, in seconds. The client is bound to
    `log_id`, or else to the log of its first response; against another log its requests fail with OTHER_LOG. It connects
    at the first request, and reconnects by itself.

    `decide_cache_bytes` bounds the memory in which `EventStream.decide` remembers the entries of long streams, so that it
    loads only their new entries. With 0 it remembers nothing, and always begins with a linearizable read."""

    def __init__(
        self,
        socket: str | os.PathLike[str] | None = None,
        *,
        endpoint: Endpoint | None = None,
        timeout: float = 30.0,
        log_id: str | None = None,
        decide_cache_bytes: int = DEFAULT_BYTES,
    ) -> None:
        cache = StreamCache(_validate.integer("decide_cache_bytes", decide_cache_bytes))
        self._connection = Connection(Target(socket, endpoint), timeout, log_id)
        self._appender = Appender(self._connection)
        self._batchers = Batchers(self._connection)
        self._commands = CommandContext(self._appender, self._batchers, cache)
        #: Durable named positions that hold back trimming.
        self.consumers = Consumers(self._connection)
        #: Saved states of the application.
        self.checkpoints = Checkpoints(self._connection)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Waits for the appends in flight, at most for the client's timeout, and releases connections and threads.
        Everything else that waits, and every later request, fails with CLOSED."""
        if self._connection.begin_close():
            try:
                self._appender.close(self._connection.timeout(None))
            finally:
                self._connection.close()

    def append(self, entry: Payload, **options: Unpack[AppendOptions]) -> Appended:
        """Appends an entry of at most 1 MiB. Options and errors are those of `append_many`."""
        return self._append("append", [entry], options)

    def append_many(self, entries: Sequence[Payload], **options: Unpack[AppendOptions]) -> Appended:
        """Appends entries at consecutive indexes, all or none: at most 4,096, and 1 MiB together. `AppendOptions`
        describes the options: type, tags, delay, at, condition, ack, lease, cancel, lock, key, minted_at, fence, timeout.

        Raises NotAppendedError (or its subclass ConditionFailedError) if nothing was appended, and
        OutcomeUnknownError if that is not known."""
        return self._append("append_many", entries, options)

    def submit(self, entries: Sequence[Payload], **options: Unpack[AppendOptions]) -> Future[Appended]:
        """Like `append_many`, but does not wait: one thread can have thousands of appends in flight. Appends without a
        key are appended in the order of these calls.

        Only invalid arguments raise; other errors are the future's. `cancel()` stops the retries, but the entries may
        have been appended. Done callbacks run one at a time on a thread of the client, and may call the client."""
        return self._submit("submit", entries, options)

    def _append(self, method: str, entries: Sequence[Payload], options: AppendOptions) -> Appended:
        return _result(self._submit(method, entries, options))

    def _submit(self, method: str, entries: Sequence[Payload], options: AppendOptions) -> AppendFuture:
        request = AppendRequest(method, entries, options)
        return self._appender.submit(request, self._connection.timeout(options.get("timeout")))

    def read(
        self,
        start: int | None = None,
        *,
        query: Query | None = None,
        retained_only: bool = False,
        raw: bool = False,
        state: bool = False,
        limit: int | None = None,
        reverse: bool = False,
        consistency: Consistency = "linearizable",
        timeout: float | None = None,
    ) -> Stream[Entry]:
        """Entries from the index `start`, by default the first retained one, up to `limit` entries or the end of the log.
        With `reverse` the newest come first, from `start` or the end of the log. Nothing is sent before the first entry
        is requested, and `timeout` applies to each page. With `query`, only matching entries are returned and counted.

        The iterator raises CompactedError if the default retention may have removed a match, unless `retained_only` is
        set. With `raw` it returns the entries as they were appended, also those of deleted streams, and raises
        CompactedError if any was removed; a remote client needs the permission "raw".

        With `state` it leaves out tombstones and expired entries, as `load` does, and all pages show the state at the
        first one. It raises CompactedError if the log has removed a part of that state before you read it."""
        return _reads.read(
            self._connection,
            start,
            query,
            limit,
            reverse,
            consistency,
            timeout,
            retained_only=retained_only,
            raw=raw,
            state=state,
        )

    def load(
        self, query: Query, *, start: int = 1, consistency: Consistency = "linearizable", timeout: float | None = None
    ) -> Matches:
        """All entries from the index `start` that match `query`, and the index up to which the log was searched. To append
        only if they are still all, pass `condition=Condition(query, after=through)`. `timeout` applies to each page.

        Raises CompactedError if `start` has been trimmed: it never returns a part of the history as the whole. A `start`
        after 1 continues your copy of the earlier matches, so it also raises that if a deletion, a redaction or an expiry may
        have made the copy out of date. Tombstones and expired entries are left out."""
        loaded = StateReader(self._batchers, query, consistency, timeout).load(start)
        return Matches(loaded.entries, loaded.through)

    def stream(self, tag: str) -> EventStream:
        """The stream of the entries with this tag. It sends no request: a stream needs no creation."""
        return EventStream(self, tag)

    def streams(
        self,
        category: str | None = None,
        *,
        after: str = "",
        limit: int | None = None,
        consistency: Consistency = "linearizable",
        timeout: float | None = None,
    ) -> list[StreamInfo]:
        """The streams that have entries, in the byte order of their names: all, or those of a `category` such as "order".
        To continue a list that has reached `limit`, pass its last name as `after`. `timeout` applies to each page, and
        all pages show the log at one index."""
        return list_streams(self._connection, category, after, limit, consistency, timeout)

    def types(self, *, consistency: Consistency = "linearizable", timeout: float | None = None) -> list[str]:
        """The types of the stored entries, in byte order."""
        return list_types(self._connection, consistency, timeout)

    def queue(self, name: str) -> Queue:
        """The work queue with this name. It sends no request: see `Queue.create`."""
        return Queue(self._connection, name)

    def queue_set(self, queues: Sequence[str] | Mapping[str, int]) -> QueueSet:
        """1 to 256 queues for one worker. In a list, a queue supplies jobs only while those before it have none available.
        With a dict, the queues that have jobs are chosen in proportion to their weights, so that none starves."""
        return QueueSet(self._connection, queues)

    def queues(self, *, consistency: Consistency = "linearizable", timeout: float | None = None) -> Sequence[QueueInfo]:
        """All queues and their states, by name."""
        return list_queues(self._connection, consistency, timeout)

    def schedule(self, name: str) -> Schedule:
        """The schedule with this name. It sends no request: see `Schedule.put`."""
        return Schedule(self._connection, name)

    def schedules(
        self, *, consistency: Consistency = "linearizable", timeout: float | None = None
    ) -> Sequence[ScheduleInfo]:
        """All schedules, by name."""
        return list_schedules(self._connection, consistency, timeout)

    def lock(self, name: str) -> Lock:
        """The lock with this name. It sends no request: see `Lock.acquire`."""
        return Lock(self._connection, name)

    def locks(
        self, prefix: str = "", *, consistency: Consistency = "linearizable", timeout: float | None = None
    ) -> Sequence[LockInfo]:
        """The locks that are held and whose names begin with `prefix`, by name."""
        return list_locks(self._connection, prefix, consistency, timeout)

    def watch_locks(self, prefix: str = "", *, timeout: float | None = None) -> Stream[LockUpdate]:
        """Updates of the locks whose names begin with `prefix`: all holders, then each arrival and end. Whenever
        changes may have been missed, it has all holders again. Returns when the first has arrived, within `timeout`."""
        return watch_locks(self._connection, prefix, timeout)

    def table(self, name: str) -> Table:
        """The key-value table with this name, which has no colon. It sends no request: a table needs no creation."""
        return Table(self._connection, self.append, name)

    def subscribe(
        self,
        start: Start | None = None,
        *,
        query: Query | None = None,
        retained_only: bool = False,
        raw: bool = False,
        require_leader: bool = False,
        consumer: str | None = None,
        until: Until | None = None,
        give_up_after: float | None = None,
        timeout: float | None = None,
    ) -> Subscription:
        """Subscribes from `start`, by default the first retained entry, or after the position of `consumer`. Returns when
        the member has accepted the subscription, within `timeout`; its start and its end, `until`, are then fixed.

        With `query` it delivers only matching entries. It reconnects without a limit, or fails after `give_up_after`
        seconds without a connection. `retained_only` and `raw` are as in `read`.

        From an index after 1, it raises CompactedError if a later match or tombstone may have been removed. To keep a copy
        of the entries, use `project`, which also reports redactions.

        With `require_leader`, a member that is cut off from the leader counts as disconnected: see
        `Subscription.stale`. Otherwise it looks like a log without new entries."""
        timeout = self._connection.timeout(timeout)
        cursor = _subscription.cursor_of(
            start, consumer, query, until, give_up_after, retained_only=retained_only, raw=raw
        )
        if _validate.flag("require_leader", require_leader):
            cursor.request.require_leader = True
        if isinstance(start, Last):
            _subscription.start_with_last(self._connection, cursor, start.count, timeout)
        subscription = Subscription(self._connection, lambda link: _subscription.follow(link, cursor, timeout))
        return subscription._open(timeout)

    def project(
        self,
        query: Query,
        model: ReadModel,
        *,
        consumer: str | None = None,
        retained_only: bool = False,
        until: Until | None = None,
        handler_timeout: float = HANDLER_TIMEOUT,
        stop: threading.Event | None = None,
    ) -> None:
        """Keeps a read model up to date with the matches of `query`, in batches of whole appends: see `ReadModel`.

        With `consumer` it first waits for the lock of that name, so any number of processes can call it, and one writes.
        It registers and advances the consumer, so that the log keeps entries until the model has them. A remote client
        then needs the permissions "consume" and "lock". `retained_only` is as in `read`. If a call of the model takes
        more than `handler_timeout` seconds, the lock is released, so that another process can take over.

        It returns at `until`, or about a second after `stop` is set. Once it has started, it waits out outages. It raises
        the errors of the model, OTHER_LOG after a restore, and CompactedError if the model cannot be brought up to date."""
        request = request_of(query, consumer, retained_only, until)
        run_blocking(Projection(self._connection, Runtime(), request, model, handler_timeout, stop).run())

    def watch_role(self, *, timeout: float | None = None) -> Stream[Leadership]:
        """Whether this member leads, now and at each change: for work that only one replica should do. Returns when the
        member has accepted the watch, within `timeout`. While it reconnects, it reports that the member does not lead."""
        timeout = self._connection.timeout(timeout)
        return Stream(self._connection, role_changes)._open(timeout)

    def tail(self, *, consistency: Consistency = "linearizable", timeout: float | None = None) -> int:
        """The last index; 0 if the log is empty."""
        return self.bounds(consistency=consistency, timeout=timeout).last_index

    def bounds(self, *, consistency: Consistency = "linearizable", timeout: float | None = None) -> Bounds:
        """Where the log begins and ends."""
        response = _reads.bounds(self._connection, consistency, timeout)
        return Bounds(response.first_index, response.last_index)

    def log_id(self, *, timeout: float | None = None) -> str:
        """The id of the log that this client is bound to; it asks the member if it is not bound yet. Store it with every
        index that you keep outside the log, and pass it as `log_id=` to the next client."""
        return str(self._connection.retry(self._connection.bound_log_id, timeout))

    def status(self, *, timeout: float | None = None) -> Status:
        """What this member knows of itself and its cluster, also if it has another log than the client."""
        response, log_id = self._connection.retry(self._connection.status, timeout)
        return Status(
            member=response.member,
            name=response.name,
            state=_word(cluster_pb2.MemberState, response.state),
            role=_word(cluster_pb2.Role, response.role),
            leader=response.leader if response.HasField("leader") else None,
            fencing_epoch=response.fencing_epoch,
            last_index=response.last_index,
            is_ready=response.ready,
            reason=response.reason,
            version=response.version,
            log_id=log_id,
        )

    def not_before(self, index: int) -> None:
        """Makes this client's sequential reads include at least `index`, which another process has seen in the same log."""
        self._connection.observe(_validate.integer("index", index))

    def on_connection(self, listener: Callable[[str], object]) -> None:
        """Calls `listener` with "connected", "lost" or "unreachable" for each of the client's up to three connections.
        Listeners run one at a time on a thread of the client, and may call the client. Their exceptions are logged."""
        if not callable(listener) or inspect.iscoroutinefunction(listener):
            raise TypeError("listener must be a function, and not async")
        self._connection.listen(listener)


class History(NamedTuple):
    """The result of `EventStream.load`."""

    #: The stream's entries, oldest first.
    entries: list[Entry]
    #: The index of the stream's last entry, also if that is before `start`, or the last trimmed index if the log
    #: retains none of its entries. Pass it as `expected`.
    version: int


class EventStream:
    """The entries with one tag, such as the events of an account. Its version is the index of its last entry."""

    def __init__(self, client: Client, tag: str) -> None:
        if not _validate.text("tag", tag):
            raise ValueError("tag must not be empty")
        self._client = client
        self.tag = tag
        #: Selects its entries. Combine the queries of several streams with `|`.
        self.query = Query(tags=[tag])

    def load(
        self, *, start: int = 1, consistency: Consistency = "linearizable", timeout: float | None = None
    ) -> History:
        """The stream's entries from the index `start`, and its version.

        Raises CompactedError as `Client.load` does, and BEYOND_TAIL if the log ends before `start - 1`."""
        reader = StateReader(self._client._batchers, self.query, consistency, timeout)
        loaded = reader.load(start)
        entries = loaded.entries
        version = entries[-1].index if entries else reader.version_before(start, loaded.through)
        return History(entries, version)

    def fold[S](
        self, aggregate: Aggregate[S], snapshot: Snapshot[S] | None = None, *, timeout: float | None = None
    ) -> Snapshot[S]:
        """The stream's current state. With a snapshot it reads only the entries from that on; one of another log or of a
        stream that was deleted or redacted since is ignored. A snapshot keeps the effect of entries that have expired.

        It fails as `load` does, and with CompactedError if the stream, or entries that the snapshot lacks, may have expired."""
        reader = StateReader(self._client._batchers, self.query, "linearizable", timeout)
        return fold(aggregate, snapshot, reader)

    def decide[S](
        self,
        aggregate: Aggregate[S],
        decide: Callable[[S], Sequence[Payload] | Change],
        *,
        snapshot: Snapshot[S] | None = None,
        **options: Unpack[AppendOptions],
    ) -> Decision[S]:
        """Appends the entries that `decide` returns for the stream's current state; it raises to reject the command. If
        another writer comes first, it decides again, so `decide` must have no side effects. After the timeout that is a
        ConditionFailedError. `snapshot` is as in `fold`, and the options are those of an append without a condition.
        For options that depend on the state, `decide` returns a `Change`.

        A client's calls for one stream take turns. Without a snapshot, `decide` first gets the state that the client's
        own member has, which may be out of date; its result counts only if that state proves to be current.

        A `key` names the command. If an append has used it, `decide` is not called, and the result has that append's
        indexes as a duplicate."""
        attempts = Attempts(decide, options, self._client._connection.timeout(options.get("timeout")))
        return run_blocking(Command(self._client._commands, Runtime(), self.tag, aggregate, attempts).run(snapshot))

    def append(self, entry: Payload, **options: Unpack[StreamAppendOptions]) -> Appended:
        """Appends an entry to the stream: see `append_many`."""
        return self._client.append(entry, **stream_options(self.tag, options))

    def append_many(self, entries: Sequence[Payload], **options: Unpack[StreamAppendOptions]) -> Appended:
        """Appends entries with the stream's tag, as `Client.append_many` does. `last_index` is the new version.

        With `expected`, it raises ConditionFailedError unless that is the stream's version."""
        return self._client.append_many(entries, **stream_options(self.tag, options))

    def submit(self, entries: Sequence[Payload], **options: Unpack[StreamAppendOptions]) -> Future[Appended]:
        """Like `append_many`, but does not wait: see `Client.submit`."""
        return self._client.submit(entries, **stream_options(self.tag, options))

    def delete(self, *, erase: bool = False, **options: Unpack[StreamAppendOptions]) -> Appended:
        """Deletes the stream by appending a tombstone; it takes `expected`. The stream's entries are hidden at once, except
        from their other streams, and the stream is new again. A remote client needs the permission "delete".

        With `erase`, entries that are also in other streams lose their payload and headers, and the bytes are purged from
        the volumes by the log's deadline."""
        return self.append(tombstone(erase), **options)

    def read(self, start: int | None = None, **options: Any) -> Stream[Entry]:
        """`Client.read` for this stream."""
        return self._client.read(start, query=self.query, **options)

    def subscribe(self, start: Start | None = None, **options: Any) -> Subscription:
        """`Client.subscribe` for this stream."""
        return self._client.subscribe(start, query=self.query, **options)


def _result(future: Future[Appended]) -> Appended:
    try:
        return future.result()
    finally:
        # After a KeyboardInterrupt nobody waits for it.
        future.cancel()


def _word(kind: Any, number: int) -> str:
    """`MEMBER_STATE_ACTIVE` as "active"."""
    value = kind.DESCRIPTOR.values_by_number.get(number)
    prefix = "MEMBER_STATE_" if kind is cluster_pb2.MemberState else "ROLE_"
    word = value.name.removeprefix(prefix).lower() if value else "unspecified"
    return "unknown" if word == "unspecified" else str(word)
