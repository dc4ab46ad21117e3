"""A replicated state machine: you write what a command does, and every replica applies the commands in the same order.

    class Store(Machine):
        def apply(self, entry): ...  # executes a command, and returns its result
        def snapshot(self): ...  # the state as bytes
        def restore(self, state): ...  # replaces the state with a snapshot

    with synod.Client() as log, Replica(log, Store()) as store:
        print(store.propose("a command"))

Start a `Replica` of your `Machine` in each process.
"""

from __future__ import annotations

import inspect
import random
import threading
import time
from abc import ABC, abstractmethod
from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import CancelledError, Future
from contextlib import contextmanager, suppress
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from synod import _validate
from synod._append_request import AppendOptions, Payload, encode_entry
from synod._client import Client
from synod._errors import CompactedError, OutcomeUnknownError, Reason, Resource, SynodError, closed
from synod._ordered import Appended
from synod._query import Query, encode_query, matches
from synod._reads import Entry
from synod._retry import Backoff
from synod._role import Leadership
from synod._stream import Stream, deadline_of, time_left
from synod._subscription import Subscription
from synod._threads import Scope, logger

if TYPE_CHECKING:
    from typing_extensions import Unpack

#: Results that are retained for proposals that are retried with a key.
_RETAINED_RESULTS = 1_024
#: Longest delay of a remote replica before it saves a checkpoint, in seconds.
_MAX_JITTER = 2.0
#: Seconds after which a replica with a query notes its progress over entries that do not match.
_IDLE_INTERVAL = 1.0
#: A stored time may have been rounded by less than this.
_TIME_PRECISION = timedelta(milliseconds=1)
#: Errors after which a replica cannot continue.
_FATAL = (Reason.OTHER_LOG, Reason.CLOSED, Reason.COMPACTED)


class Machine(ABC):
    """An application's state, and what a command does to it. It needs no locks. Its methods are synchronous; they may
    call the client, but not their own replica."""

    @abstractmethod
    def apply(self, entry: Entry) -> Any:
        """Executes an entry, and returns its result. It must depend only on the state and the entry: no clock, no
        randomness.

        If it cannot parse the entry, it raises InvalidEntryError before it changes the state, and the entry is skipped.
        Any other exception stops the replica, so return a rejection by the application as a result."""

    @abstractmethod
    def snapshot(self) -> bytes:
        """The state as bytes. Nothing is applied meanwhile."""

    @abstractmethod
    def restore(self, state: bytes) -> None:
        """Replaces the state with what `snapshot` returned, perhaps at another replica."""


M = TypeVar("M", bound=Machine)
T = TypeVar("T")


class _EntryError(SynodError):
    @property
    def index(self) -> int:
        """The index of the entry."""
        return self.metadata.get("index", 0)


class InvalidEntryError(_EntryError):
    """`apply` cannot parse an entry. Every replica skips it with a warning, and its proposer gets this error."""

    def __init__(self, message: str = "not a command", *, index: int | None = None) -> None:
        super().__init__(Reason.INVALID, message, metadata=None if index is None else {"index": index})


class MachineFailedError(_EntryError):
    """A method of the machine failed at `index`, and the replica has stopped. `__cause__` is the exception."""

    def __init__(self, method: str, index: int, cause: BaseException) -> None:
        message = f"the replica has stopped: {method}() failed at index {index}: {cause!r}"
        super().__init__(Reason.UNSPECIFIED, message, metadata={"index": index})
        self.__cause__ = cause


class ResultUnknownError(_EntryError):
    """The command is in the log at `index`, but this replica has no result for it. Propose it again only with the same
    idempotency key."""

    def __init__(self, reason: Reason, index: int, why: str) -> None:
        super().__init__(reason, f"the command is in the log at index {index}, but {why}", metadata={"index": index})


class AlreadyAppliedError(ResultUnknownError):
    """The command at `index` was applied, and this replica's state includes it, but its result is no longer in memory.

    A retry gets this error again. If the machine keeps results in its state, look this one up with a local query."""

    def __init__(self, index: int) -> None:
        super().__init__(Reason.UNSPECIFIED, index, "it was already applied, and its result is gone: do not retry")


class Replica(Generic[M]):
    """A machine that follows the log.

    The constructor restores the newest checkpoint, and returns without waiting for the entries after it. It fails if a
    step makes no progress for `timeout` seconds, by default the client's. If the log has no checkpoint, it first saves
    the machine's snapshot at index 0, so that retention trims no entry that the state needs. For a new log, also one
    that was restored, pass a machine in its initial state. Different machines on one log, with the same grant or none,
    each need their own `checkpoint_name`: see `synod.Checkpoints.named`.

    With `query`, only its matches are commands: other entries, and their removal, do not concern the replica. It needs a
    `checkpoint_name`, and all replicas of that name must have the same query. If the name is new and other entries
    were removed already, the constructor applies the commands up to there, and saves that state.

    A machine that stores its state passes `position`: the log id, and the last entry that it has applied. The replica
    continues after that entry, and restores a checkpoint only if the log no longer has the later ones. The constructor
    raises OTHER_LOG if the position is of another log, or beyond this log's end. With `position_time`, the time of that
    entry, it also detects a log that was rolled back and has since grown past the position.

    The replica beside the leader saves a checkpoint every `checkpoint_every` entries, and after `checkpoint_interval`
    seconds if there is a new entry; None turns either off. A remote replica does so if its grant allows it and no other
    replica has. Warnings go to the logger "synod"."""

    def __init__(
        self,
        log: Client,
        machine: M,
        *,
        query: Query | None = None,
        position: tuple[str, int] | None = None,
        position_time: datetime | None = None,
        checkpoint_name: str | None = None,
        checkpoint_every: int | None = 10_000,
        checkpoint_interval: float | None = 300.0,
        timeout: float | None = None,
    ) -> None:
        _validate_machine(log, machine)
        if position_time is not None and not (isinstance(position_time, datetime) and position_time.tzinfo):
            raise _validate.wrong_type("position_time", "a datetime with a time zone", position_time)
        if query is not None:
            encode_query("query", query)
            if not checkpoint_name:
                raise ValueError(
                    "query needs a checkpoint_name, so that the replica never restores another machine's state"
                )
        self._log, self._machine, self._query = log, machine, query
        self._checkpoints = log.checkpoints
        if checkpoint_name is not None:
            self._checkpoints = log.checkpoints.named(_validate.text("checkpoint_name", checkpoint_name))
        self._every = _validate.optional_integer("checkpoint_every", checkpoint_every, 1)
        self._interval = checkpoint_interval
        if checkpoint_interval is not None:
            _validate.seconds("checkpoint_interval", checkpoint_interval)
        timeout = log._connection.timeout(timeout)
        #: Its error is why the replica has stopped.
        self._scope = log._connection.scope()
        self._closed = closed("replica").error()
        #: Guards the fields below. It is not held while the application's code runs.
        self._changed = threading.Condition()
        #: The thread that uses the machine, then those that wait for it. In this order a replay cannot starve queries.
        self._users: deque[int] = deque()
        self._tasks = 0
        self._applied = self._checkpoint = 0
        if position is not None:
            self._applied = _check_position(log, position, position_time, timeout)
        self._results: dict[int, tuple[Any, InvalidEntryError | None]] = {}
        #: The number of proposals in flight, by the index that was applied when they began, in ascending order.
        self._proposals: Counter[int] = Counter()
        #: Their appends. Only `close` cancels them, not a failure of the machine or closing the client.
        self._appends: set[Future[Appended]] = set()
        self._is_closed = False
        self._leads = self._is_remote = self._is_denied = False
        #: Set when a checkpoint may be due.
        self._due = threading.Event()
        self._start(timeout)

    def __enter__(self) -> Replica[M]:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def applied(self) -> int:
        """The index of the last entry that is in the state."""
        return self._applied

    @property
    def checkpoint(self) -> int:
        """The index of the newest checkpoint that this replica knows."""
        return self._checkpoint

    def close(self) -> None:
        """Stops the replica, cancels the appends of its proposals, and waits for a running method of the machine. The
        client stays open."""
        self._scope.cancel(self._closed)
        with self._changed:
            self._is_closed = True
            for append in list(self._appends):
                append.cancel()
            if threading.get_ident() not in self._users:
                self._changed.wait_for(lambda: not self._tasks)

    def wait(self, *, timeout: float | None = None) -> None:
        """Waits until the replica stops, and raises its error; returns if `close` stopped it. After `timeout` seconds it
        raises SynodError with the reason DEADLINE."""
        try:
            self._operation().sleep(time_left(deadline_of(timeout)))
        except SynodError as error:
            if error is self._closed:
                return
            raise
        raise SynodError(Reason.DEADLINE, "the replica is still running")

    def propose(self, command: Payload, **options: Unpack[AppendOptions]) -> Any:
        """Appends a command, and returns what `apply` returned for it here. The timeout covers both.

        Raises the errors of `Client.append`, InvalidEntryError, or ResultUnknownError if the command is in the log but
        the replica stops or the timeout passes first. If `close` cancels the append, it raises OutcomeUnknownError.
        A retry with the same `key` returns the first result, or raises AlreadyAppliedError.
        MachineFailedError means that `apply` failed on this command, or that the replica had failed before the call;
        a replica that has stopped appends nothing."""
        _, result = self._propose(command, options)
        return result()

    def _propose(self, command: Payload, options: AppendOptions) -> tuple[Future[Appended], Callable[[], Any]]:
        """Submits the command. The caller must call the returned function, which waits for the result."""
        deadline = time.monotonic() + self._log._connection.timeout(options.get("timeout"))
        self._operation().check()
        if self._query is not None and not matches(self._query, encode_entry(command, options)):
            raise ValueError("the command does not match the replica's query: give it the type or the tags")
        with self._changed:
            began = self._applied
            self._proposals[began] += 1
        try:
            append = self._log._submit("propose", [command], options)
        except BaseException:
            self._end_proposal(began)
            raise
        with self._changed:
            self._appends.add(append)
            if self._is_closed:
                append.cancel()
        return append, partial(self._result, append, began, deadline)

    def _end_proposal(self, began: int) -> None:
        with self._changed:
            self._proposals[began] -= 1
            if not self._proposals[began]:
                del self._proposals[began]

    def _result(self, append: Future[Appended], began: int, deadline: float) -> Any:
        try:
            try:
                index = append.result().first_index
            except CancelledError:
                message = "the replica was closed during the append: the command may be in the log"
                raise OutcomeUnknownError(Reason.CLOSED, message) from None
            return self._result_at(index, deadline)
        finally:
            append.cancel()
            with self._changed:
                self._appends.remove(append)
            self._end_proposal(began)

    def _result_at(self, index: int, deadline: float) -> Any:
        """The result of a command that is in the log. Every error has its index."""
        scope = self._operation()
        with self._changed:
            try:
                is_applied = self._wait_for(scope, lambda: self._applied >= index, deadline)
            except SynodError as error:
                if isinstance(error, MachineFailedError) and error.index == index:
                    raise
                why = "this replica was closed first" if error.reason is Reason.CLOSED else error.message
                raise ResultUnknownError(error.reason, index, why) from error
            if not is_applied:
                raise ResultUnknownError(Reason.DEADLINE, index, "this replica did not apply it before the timeout")
            if index not in self._results:
                raise AlreadyAppliedError(index)
            result, invalid = self._results[index]
        if invalid is not None:
            raise invalid
        return result

    def query(self, read: Callable[[M], T], *, local: bool = False, timeout: float | None = None) -> T:
        """Returns `read(machine)`. It sees every command that was acknowledged before, at any replica; with `local`, what
        this replica has applied. `read` must not change the machine, and must copy what it returns."""
        if not callable(read) or inspect.iscoroutinefunction(read):
            raise TypeError("read must be a function, and not async")
        _validate.flag("local", local)
        timeout = self._log._connection.timeout(timeout)
        scope, deadline = self._operation(), time.monotonic() + timeout
        if not local:
            with scope.entered():
                index = self._read_index(timeout)
            with self._changed:
                if not self._wait_for(scope, lambda: self._applied >= index, deadline):
                    raise SynodError(
                        Reason.BEHIND, f"this replica has applied {self._applied} of {index} entries: retry"
                    )
        with self._using_machine(scope, deadline):
            return read(self._machine)

    def _read_index(self, timeout: float) -> int:
        """The index that a linearizable query waits for. The tail would do, but a subscription reports its progress over
        entries that do not match only about once a second."""
        if self._query is not None:
            applied, read_one = (
                self._applied,
                partial(self._log.read, query=self._query, raw=True, limit=1, timeout=timeout),
            )
            with suppress(CompactedError):
                if not list(read_one(applied + 1)):
                    return applied
                if last := list(read_one(reverse=True)):
                    return last[0].index
        return self._log.tail(timeout=timeout)

    def _operation(self) -> Scope:
        """The scope of a call that waits for the replica."""
        scope = self._log._connection.scope(self._scope)
        with self._changed:
            if threading.get_ident() in self._users:
                raise RuntimeError("a method of the machine, or a query, must not wait for its own replica")
        return scope

    def _wait_for(self, scope: Scope, condition: Callable[[], bool], deadline: float | None) -> bool:
        """Whether the condition became true before the deadline. The lock is held."""
        if not condition():
            with scope.on_cancel(self._notify):
                self._changed.wait_for(lambda: condition() or scope.error is not None, time_left(deadline))
        if condition():
            return True
        scope.check()
        return False

    def _notify(self) -> None:
        with self._changed:
            self._changed.notify_all()

    @contextmanager
    def _using_machine(self, scope: Scope, deadline: float | None = None) -> Iterator[None]:
        """Exclusive access to the machine, unless the replica has stopped."""
        thread = threading.get_ident()
        try:
            with self._changed:
                self._users.append(thread)
                if not self._wait_for(scope, lambda: self._users[0] == thread, deadline):
                    raise SynodError(Reason.DEADLINE, "the machine was busy until the timeout")
            scope.check()
            yield
        finally:
            with self._changed:
                self._users.remove(thread)
                self._changed.notify_all()

    def _call(self, method: str, index: int, *arguments: Any) -> Any:
        """Calls the machine. A failure stops the replica before another thread can see the state."""
        try:
            result = getattr(self._machine, method)(*arguments)
            if inspect.iscoroutine(result):
                result.close()
                raise TypeError(f"{method}() returned a coroutine: the methods of a machine must be synchronous")
            if method == "snapshot" and not isinstance(result, (bytes, bytearray, memoryview)):
                raise _validate.wrong_type("the snapshot", "bytes", result)
            return result
        except BaseException as error:
            if method == "apply" and isinstance(error, InvalidEntryError):
                raise
            self._scope.cancel(MachineFailedError(method, index, error))
            if isinstance(error, Exception):
                self._scope.check()
            raise

    def _start(self, timeout: float) -> None:
        try:
            with self._scope.entered():
                entries = self._resume_from_position(timeout) or self._restore_and_subscribe(timeout)
                self._spawn(partial(self._follow, entries))
                if self._query is not None and self._checkpoint == 0:
                    self._protect_commands(timeout)
                if self._every is not None or self._interval is not None:
                    self._spawn(partial(self._watch, self._log.watch_role(timeout=timeout)))
                    self._spawn(self._save_checkpoints)
        except BaseException:
            self.close()
            raise

    def _spawn(self, task: Callable[[], None]) -> None:
        def run() -> None:
            try:
                with self._scope.entered():
                    task()
            except SynodError as error:
                self._scope.cancel(error)
            except BaseException as error:
                self._scope.cancel(SynodError(Reason.INTERNAL, f"the replica has stopped: {error!r}"))
            finally:
                with self._changed:
                    self._tasks -= 1
                    self._changed.notify_all()

        with self._changed:
            self._log._connection.workers.run(run)
            self._tasks += 1

    def _subscribe(self, timeout: float | None) -> Subscription:
        # Every replica must apply the same entries, whenever it reads them.
        return self._log.subscribe(self._applied + 1, query=self._query, raw=True, timeout=timeout)

    def _resume_from_position(self, timeout: float) -> Subscription | None:
        """None if the machine has no position, or the log no longer has the entries after it."""
        if self._applied == 0:
            return None
        try:
            entries = self._subscribe(timeout)
        except CompactedError:
            return None
        if listed := self._checkpoints.list(timeout=timeout):
            self._checkpoint = max(checkpoint.index for checkpoint in listed)
        else:
            self._save_first_checkpoint(timeout)
        return entries

    def _restore_and_subscribe(self, timeout: float | None) -> Subscription:
        trimmed_after = None
        while True:
            self._restore(timeout)
            try:
                return self._subscribe(timeout)
            except CompactedError as error:
                if self._applied == trimmed_after:
                    raise _trimmed() from error
                # A newer checkpoint may have allowed the trim.
                trimmed_after = self._applied

    def _restore(self, timeout: float | None) -> None:
        """Restores the newest checkpoint, unless the machine is ahead of it."""
        fetched = self._checkpoints.fetch(timeout=timeout)
        if fetched is None:
            self._save_first_checkpoint(timeout)
            # Another replica may have saved its own first. Without any, the subscription shows if a command is missing.
            fetched = self._checkpoints.fetch(timeout=timeout)
        if fetched is not None and (index := fetched[0].index) >= self._applied:
            with self._using_machine(self._scope):
                self._call("restore", index, fetched[1])
                self._applied = self._checkpoint = index

    def _save_first_checkpoint(self, timeout: float | None) -> int | None:
        """The log is not trimmed past its newest checkpoint, but without any, retention alone decides. If the state is
        too old to be saved, returns the index that it has to reach."""
        with self._using_machine(self._scope):
            index = self._applied
            state = bytes(self._call("snapshot", index))
        try:
            self._checkpoint = self._checkpoints.save(index, state, timeout=timeout).index
        except CompactedError as error:
            return error.first_index - 1
        except SynodError as error:
            if error.reason is Reason.PERMISSION_DENIED:
                logger.warning("the log has no checkpoint, so retention may trim needed entries: %s", error)
            elif (error.reason, error.resource) != (Reason.CONFLICT, Resource.CHECKPOINT):
                raise
        return None

    def _protect_commands(self, timeout: float) -> None:
        """Returns once there is a checkpoint, or the grant may not save any. The log accepts none before its last
        removal, so a new replica with a query has to get past that first."""

        def reaches(index: int) -> bool:
            with self._changed:
                return self._wait_for(self._scope, lambda: self._applied >= index, time.monotonic() + _IDLE_INTERVAL)

        removed: int | None = 0
        # The request also ends the wait if the log becomes unreachable.
        while removed is not None and not self._checkpoints.list(timeout=timeout):
            if reaches(removed):
                removed = self._save_first_checkpoint(timeout)

    def _next_command(self, entries: Subscription) -> Entry | None:
        """While it waits, the position passes other entries, so that checkpoints do not hold those for ever."""
        while True:
            try:
                return entries.next(timeout=None if self._query is None else _IDLE_INTERVAL)
            except SynodError as error:
                if error.reason is not Reason.DEADLINE:
                    raise
            if (through := entries.through) > self._applied:
                with self._using_machine(self._scope):
                    self._applied = through
                self._due.set()

    def _follow(self, entries: Subscription) -> None:
        while True:
            # A replica that is far behind finds its next entry trimmed, and continues from a newer checkpoint.
            with entries, suppress(CompactedError):
                while entry := self._next_command(entries):
                    self._apply(entry)
            entries = self._retry("restore a checkpoint", partial(self._restore_and_subscribe, None))

    def _retry(self, what: str, attempt: Callable[[], T]) -> T:
        backoff = Backoff(1.0, 30.0)
        while True:
            try:
                return attempt()
            except SynodError as error:
                self._scope.check()
                if error.reason in _FATAL or ((error.reason, error.resource) == (Reason.INTERNAL, Resource.INDEX)):
                    raise
                logger.warning("cannot %s, and will retry: %s", what, error)
            self._scope.sleep(backoff.next())

    def _apply(self, entry: Entry) -> None:
        was_saved = self._applied <= self._checkpoint
        with self._using_machine(self._scope):
            result = invalid = None
            try:
                if not entry.system:
                    result = self._call("apply", entry.index, entry)
            except InvalidEntryError as error:
                invalid = InvalidEntryError(f"entry {entry.index} is invalid: {error.message}", index=entry.index)
                logger.warning("%s; it is skipped", invalid.message)
            with self._changed:
                self._results[entry.index] = (result, invalid)
                self._applied = entry.index
                # The index of a proposal in flight is not known here: any later result may be its own.
                oldest = next(iter(self._proposals), entry.index)
                while len(self._results) > _RETAINED_RESULTS and (first := next(iter(self._results))) <= oldest:
                    del self._results[first]
        behind = entry.index - self._checkpoint
        if was_saved or (self._saves and self._every is not None and behind >= self._every):
            self._due.set()

    def _watch(self, roles: Stream[Leadership]) -> None:
        for role in roles:
            self._leads, self._is_remote = role.leads, role.remote
            self._due.set()

    def _save_checkpoints(self) -> None:
        saved_at = time.monotonic()
        with self._scope.on_cancel(self._due.set):
            while True:
                self._due.clear()
                self._scope.check()
                behind = self._applied - self._checkpoint if self._saves else 0
                left = time_left(saved_at + self._interval) if behind and self._interval is not None else None
                if left == 0 or (self._every is not None and behind >= self._every):
                    self._retry("save a checkpoint", self._save)
                    saved_at = time.monotonic()
                else:
                    self._due.wait(left)

    @property
    def _saves(self) -> bool:
        return (self._leads or self._is_remote) and not self._is_denied

    def _save(self) -> None:
        if not self._saves:
            return
        if self._is_remote:
            # Remote replicas have no leader, and are all due at the same entry, so each waits for a random time.
            self._scope.sleep(random.uniform(0, _MAX_JITTER))
            newest = max((checkpoint.index for checkpoint in self._checkpoints.list()), default=0)
            if newest > self._checkpoint:
                self._checkpoint = newest
                return
        with self._using_machine(self._scope):
            index = self._applied
            state = bytes(self._call("snapshot", index))
        try:
            self._checkpoints.save(index, state)
        except SynodError as error:
            if error.reason is Reason.PERMISSION_DENIED:
                logger.warning("this replica saves no checkpoints: %s", error)
                self._is_denied = True
                return
            # Another replica has saved a newer one.
            if error.reason is not Reason.COMPACTED and (error.reason, error.resource) != (
                Reason.CONFLICT,
                Resource.CHECKPOINT,
            ):
                raise
            index = error.metadata.get("checkpoint", index)
        self._checkpoint = max(self._checkpoint, index)


def _validate_machine(log: Client, machine: Machine) -> None:
    if not isinstance(log, Client):
        raise _validate.wrong_type("log", "a synod.Client (synod.aio has AsyncReplica)", log)
    if isinstance(machine, type):
        raise TypeError(f"machine must be an instance: {machine.__name__}()")
    for name in ("apply", "snapshot", "restore"):
        method = getattr(machine, name, None)
        lazy = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)
        if not callable(method) or any(is_lazy(method) for is_lazy in lazy):
            raise TypeError(f"machine.{name} must be a synchronous method: not async, and not a generator")


def _check_position(log: Client, position: tuple[str, int], applied_time: datetime | None, timeout: float) -> int:
    """Returns the position's index if the machine's state was built from this log."""
    log_id, tail = partial(log.log_id, timeout=timeout), partial(log.tail, timeout=timeout)
    index = _index_of(position, log_id, log._connection.continues, tail)
    if index == 0 or applied_time is None:
        return index
    # Times never decrease along a log. A later time at or before the position was therefore appended after a rollback.
    for entry in log.read(index, reverse=True, retained_only=True, limit=1, timeout=timeout):
        if entry.time is not None and entry.time - applied_time >= _TIME_PRECISION:
            raise SynodError(
                Reason.OTHER_LOG,
                "the log was rolled back, and has another entry at the position: rebuild your copy, without a position",
            )
    return index


def _trimmed() -> CompactedError:
    message = (
        "entries were removed without a checkpoint that covers them: if they were not this machine's commands, give the "
        "replica a query that a retention rule keeps, and run `synod admin accept-loss` for its types; "
        "otherwise restore a backup, or save a checkpoint"
    )
    return CompactedError(Reason.COMPACTED, message)


def _index_of(
    position: tuple[str, int], get_log_id: Callable[[], str], continues: Callable[[str], bool], tail: Callable[..., int]
) -> int:
    """The index of a stored position. Raises OTHER_LOG unless it belongs to this log."""
    if not (isinstance(position, Sequence) and len(position) == 2):
        raise _validate.wrong_type("position", "a log id and an index", position)
    index = _validate.integer("the index of position", position[1])
    if position[0] != get_log_id() and not continues(position[0]):
        raise SynodError(Reason.OTHER_LOG, "the position belongs to another log: rebuild your copy, without a position")
    # The first read needs no leader. The second tells a member that lags from a log that has lost entries.
    if index > 0 and tail(consistency="sequential") < index and tail() < index:
        raise SynodError(
            Reason.OTHER_LOG,
            "the position is beyond the end of the log, which was rolled back: rebuild your copy, without a position",
        )
    return index
