"""What the threads of a replica share: who uses the machine, how far its state is, and the results of its commands.

The follower changes this state, and the application's proposals and queries wait for those changes."""

from __future__ import annotations

import threading
from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Literal

from synod._connection import Connection
from synod._errors import Reason, SynodError
from synod._machine import AlreadyAppliedError, InvalidEntryError, MachineFailedError, ResultUnknownError
from synod._machine_calls import MachineFailure
from synod._stream import time_left
from synod._threads import CallbackQueue, Scope
from synod.v1 import machines_pb2

#: Results that are retained for proposals that are retried with a key.
_RETAINED_RESULTS = 1_024

#: Whether a replica has the commands of the others: see `Replica.status`.
ReplicaStatus = Literal["catching_up", "current", "cut_off"]


class ReplicaState:
    """The shared state of one replica. Its public fields may be read without a lock."""

    def __init__(
        self, connection: Connection, applied: int, on_status: Callable[[ReplicaStatus], object] | None
    ) -> None:
        self._connection = connection
        #: The error of this scope is why the replica has stopped.
        self.scope = connection.scope()
        #: Guards the fields below. It is not held while the application's code runs.
        self._changed = threading.Condition()
        #: The thread that uses the machine, then those that wait for it. In this order a replay cannot starve queries.
        self._users: deque[int] = deque()
        self._tasks = 0
        self._task_threads: set[int] = set()
        self.applied = applied
        #: False while the machine does not have the state at `applied`, so that no query may see it.
        self.is_defined = True
        self._results: dict[int, tuple[Any, InvalidEntryError | None]] = {}
        #: The number of proposals in flight, by the index that was applied when they began, in ascending order.
        self._proposals: Counter[int] = Counter()
        #: The member's last status; None until the replica has started.
        self.reported: machines_pb2.ReplicaStatus | None = None
        self.status: ReplicaStatus = "catching_up"
        self._was_current = self._is_disconnected = False
        self._on_status, self._callbacks = on_status, CallbackQueue(connection.workers)

    def spawn(self, task: Callable[[], None]) -> None:
        """Runs a task on a thread. An error of the task stops the replica."""

        def run() -> None:
            self._task_threads.add(threading.get_ident())
            try:
                with self.scope.entered():
                    task()
            except SynodError as error:
                self.scope.cancel(error)
            except BaseException as error:
                stopped = SynodError(Reason.INTERNAL, f"the replica has stopped: {error!r}")
                stopped.__cause__ = error
                self.scope.cancel(stopped)
            finally:
                with self._changed:
                    self._task_threads.remove(threading.get_ident())
                    self._tasks -= 1
                    self._changed.notify_all()

        with self._changed:
            self._connection.workers.run(run)
            self._tasks += 1

    def join(self) -> None:
        """Waits until all tasks have ended, unless they might be waiting for the caller."""
        thread = threading.get_ident()
        with self._changed:
            if thread not in self._users and thread not in self._task_threads:
                self._changed.wait_for(lambda: not self._tasks)

    def operation(self) -> Scope:
        """The scope of a call that waits for the replica."""
        scope = self._connection.scope(self.scope)
        with self._changed:
            if threading.get_ident() in self._users:
                raise RuntimeError("a method of the machine, or a query, must not wait for its own replica")
        return scope

    def wait_for(self, scope: Scope, condition: Callable[[], bool], deadline: float | None) -> bool:
        """Whether the condition became true before the deadline."""
        with self._changed:
            return self._wait_for(scope, condition, deadline)

    def _wait_for(self, scope: Scope, condition: Callable[[], bool], deadline: float | None) -> bool:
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
    def using_machine(self, scope: Scope, deadline: float | None = None) -> Iterator[None]:
        """Exclusive access to the machine, unless the replica has stopped."""
        thread = threading.get_ident()
        try:
            with self._changed:
                self._users.append(thread)
                if not self._wait_for(scope, lambda: self._users[0] == thread, deadline):
                    raise SynodError(Reason.DEADLINE, "the machine was busy until the timeout")
            scope.check()
            yield
        except MachineFailure:
            # The replica stops only after it has told the member, and no query may see a half-changed state meanwhile.
            self.undefine()
            raise
        finally:
            with self._changed:
                self._users.remove(thread)
                self._changed.notify_all()

    def includes(self, index: int) -> bool:
        """Whether the machine has a state that includes the index."""
        return self.is_defined and self.applied >= index

    def undefine(self) -> None:
        """Makes queries wait, because the state is being replaced or may be damaged. The caller holds the machine."""
        self.is_defined = False

    def advance(self, index: int) -> None:
        """Records that the machine has the state at an index."""
        with self._changed:
            self.applied, self.is_defined = index, True
            self._changed.notify_all()

    def record(self, index: int, result: Any, invalid: InvalidEntryError | None) -> None:
        """Records the outcome of an entry. The caller holds the machine, whose release wakes the proposer."""
        with self._changed:
            self._results[index] = (result, invalid)
            self.applied = index
            # The index of a proposal in flight is not known here: any later result may be its own.
            oldest = next(iter(self._proposals), index)
            while len(self._results) > _RETAINED_RESULTS and (first := next(iter(self._results))) <= oldest:
                del self._results[first]

    def begin_proposal(self) -> int:
        """Keeps all later results until `end_proposal` gets the returned index."""
        with self._changed:
            self._proposals[self.applied] += 1
            return self.applied

    def end_proposal(self, began: int) -> None:
        with self._changed:
            self._proposals[began] -= 1
            if not self._proposals[began]:
                del self._proposals[began]

    def result_at(self, index: int, deadline: float) -> Any:
        """The result of a command that is in the log. Every error has its index."""
        scope = self.operation()
        with self._changed:
            try:
                is_applied = self._wait_for(scope, lambda: self.applied >= index, deadline)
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

    def note_status(self, reported: machines_pb2.ReplicaStatus) -> None:
        """Takes a status from the member."""
        with self._changed:
            self.reported = reported
            self._was_current |= reported.caught_up
            self._update_status()

    def note_connection(self, is_down: Callable[[], bool]) -> None:
        """Records that the stream has been down for too long, or that it works again. The condition is evaluated under
        the lock, so that an alarm cannot overwrite a reconnect at the same moment."""
        with self._changed:
            self._is_disconnected = is_down()
            self._update_status()

    def _update_status(self) -> None:
        if self.reported is None:
            return
        status: ReplicaStatus = "current" if self._was_current else "catching_up"
        if self._is_disconnected or self.reported.cut_off:
            status = "cut_off"
        if status != self.status and self._on_status is not None:
            self._callbacks.put(partial(self._on_status, status))
        self.status = status
        self._changed.notify_all()
