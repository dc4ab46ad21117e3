"""Keeps the stream of a replica's instructions open.

One thread reads the stream and executes each instruction before it reads the next, so gRPC's flow control holds back a
member that is faster than the machine. Every new stream tells the member where the state is, and the member continues
from there."""

from __future__ import annotations

import time

from synod._connection import Connection
from synod._errors import AttemptError, Reason, SynodError, transport
from synod._instructions import Executor
from synod._replica_state import ReplicaState
from synod._retry import Backoff
from synod._threads import Alarm, Scope
from synod.v1 import machines_pb2

#: Seconds without a message after which a stream is replaced. The member sends one at least every 3 s.
_SILENCE = 30.0
#: Seconds without a stream after which the replica is cut off.
_CUT_OFF_AFTER = 2.0
#: A stream that has lasted this many seconds resets the backoff. One that fails after its first messages does not.
_STABLE_AFTER = 1.0


class Follower:
    """Follows the member's instructions until the replica stops."""

    def __init__(
        self,
        connection: Connection,
        request: machines_pb2.FollowMachineRequest,
        state: ReplicaState,
        executor: Executor,
    ) -> None:
        self._connection, self._first_request, self._state, self._executor = connection, request, state, executor
        #: The scope of the current stream.
        self._stream = Scope()
        #: Since when the follower has been waiting for a message; None while it executes one.
        self._idle_since: float | None = time.monotonic()
        #: Why the last stream has ended, until a new one has delivered a message.
        self._failure: AttemptError | None = None
        self._silent = SynodError(Reason.DEADLINE, "the member has sent nothing for too long")
        self._silence = Alarm(connection.workers, state.scope, lambda: self._stream.cancel(self._silent))
        self._outage = Alarm(connection.workers, state.scope, self._update_connection)

    def start(self, timeout: float) -> None:
        """Returns at the member's first status. Fails if nothing arrives or is executed for `timeout` seconds."""
        state = self._state
        state.spawn(self._run)
        while not state.wait_for(state.scope, lambda: state.reported is not None, self._start_deadline(timeout)):
            if time.monotonic() >= self._start_deadline(timeout):
                failure = self._failure or AttemptError(Reason.DEADLINE, "no response came before the deadline")
                raise failure.error()

    def _start_deadline(self, timeout: float) -> float:
        idle_since = self._idle_since
        return (time.monotonic() if idle_since is None or self._executor.is_busy else idle_since) + timeout

    def _run(self) -> None:
        backoff = Backoff()
        while True:
            opened_at = time.monotonic()
            failed = self._follow_one_stream()
            if failed.is_final:
                raise failed.error()
            if self._failure is None:
                self._idle_since = time.monotonic()
                self._outage.set(_CUT_OFF_AFTER)
            self._failure = failed.after(self._failure)
            if time.monotonic() - opened_at >= _STABLE_AFTER:
                backoff.reset()
            self._state.scope.sleep(backoff.next(failed.retry_after))

    def _follow_one_stream(self) -> AttemptError:
        """Returns why the stream has ended."""
        self._stream = Scope(self._state.scope)
        self._silence.set(_SILENCE)
        try:
            with self._connection.stream(self._stream, self._connection.machines.FollowMachine, self._request()) as rpc:
                for message in rpc:
                    self._execute(message)
            return transport("the member ended the stream")
        except AttemptError as failed:
            return failed
        except SynodError as error:
            if error is not self._silent:
                raise
            return transport(error.message)
        finally:
            self._silence.clear()

    def _execute(self, message: machines_pb2.FollowMachineResponse) -> None:
        self._idle_since = None
        self._silence.clear()
        if self._failure is not None:
            self._failure = None
            self._outage.clear()
            self._update_connection()
        self._executor.execute(message)
        self._silence.set(_SILENCE)
        self._idle_since = time.monotonic()

    def _update_connection(self) -> None:
        self._state.note_connection(lambda: self._failure is not None)

    def _request(self) -> machines_pb2.FollowMachineRequest:
        """Describes the replica as it is now."""
        request = machines_pb2.FollowMachineRequest()
        request.CopyFrom(self._first_request)
        request.started = self._state.reported is not None
        request.skipped.extend(self._executor.unreported)
        if request.started or self._executor.has_replaced_state:
            request.ClearField("stored")
        elif request.HasField("stored") and request.applied != self._state.applied:
            # The stored time is that of an earlier entry, and would look like the sign of a rollback.
            request.stored.ClearField("time")
        if self._state.is_defined:
            request.applied = self._state.applied
        else:
            request.ClearField("applied")
        return request
