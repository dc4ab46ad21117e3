"""Appends the commands of a replica, and matches them with their results.

Usually a proposal submits its append at once. During a release that adds a command, the member must first admit each one.
A proposal that waits for admission holds back only the later proposals of its own thread, which runs an event
loop: they keep their order, and the other threads, whose commands every replica may know, continue."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from concurrent.futures import CancelledError, Future
from contextlib import ExitStack
from functools import partial
from typing import Any, NamedTuple

from synod._append_request import AppendOptions, AppendRequest, Payload, encode_entry
from synod._client import Client
from synod._errors import NotAppendedError, OutcomeUnknownError, Reason, SynodError
from synod._machine_service import MachineService, not_appended
from synod._ordered import Appended
from synod._query import Query, matches
from synod._replica_state import ReplicaState
from synod._threads import current_scope
from synod.v1 import log_pb2


class Proposal(NamedTuple):
    """A proposal that has begun."""

    #: Its append; None if that has to wait for admission.
    append: Future[Appended] | None
    #: Waits for the result. The caller must call it.
    result: Callable[[], Any]


class Proposals:
    """The proposals of one replica."""

    def __init__(self, log: Client, state: ReplicaState, service: MachineService, query: Query | None) -> None:
        self._log, self._state, self._service, self._query = log, state, service, query
        self._changed = threading.Condition()
        #: The appends in flight. Only `close` cancels them, not a failure of the machine or closing the client.
        self._appends: set[Future[Appended]] = set()
        #: For each calling thread, its requests that are not submitted yet, in the order of its calls.
        self._waiting: dict[int, list[AppendRequest]] = {}
        self._is_closed = False

    def begin(self, command: Payload, options: AppendOptions) -> Proposal:
        """Validates, copies and queues a command. It does not block."""
        timeout = self._log._connection.timeout(options.get("timeout"))
        deadline = time.monotonic() + timeout
        self._state.operation().check()
        if self._query is not None and not matches(self._query, encode_entry(command, options)):
            raise ValueError("the command does not match the replica's query: give it the type or the tags")
        request, caller = AppendRequest("propose", [command], options), threading.get_ident()
        if not self._needs_admission() and caller not in self._waiting:
            return self._submit(request, timeout, deadline)
        entry = encode_entry(command, options)
        with self._changed:
            self._waiting.setdefault(caller, []).append(request)
        return Proposal(None, partial(self._admit_and_submit, entry, request, caller, deadline))

    def close(self) -> None:
        """Cancels the appends in flight, and all later ones."""
        with self._changed:
            self._is_closed = True
            for append in list(self._appends):
                append.cancel()

    def _needs_admission(self) -> bool:
        return self._state.reported is not None and self._state.reported.needs_admission

    def _submit(self, request: AppendRequest, timeout: float, deadline: float) -> Proposal:
        began = self._state.begin_proposal()
        try:
            append = self._log._appender.submit(request, timeout)
        except BaseException:
            self._state.end_proposal(began)
            raise
        with self._changed:
            self._appends.add(append)
            if self._is_closed:
                append.cancel()
        return Proposal(append, partial(self._result, append, began, deadline))

    def _admit_and_submit(self, entry: log_pb2.NewEntry, request: AppendRequest, caller: int, deadline: float) -> Any:
        try:
            self._wait_for_turn(request, caller, deadline)
            if self._needs_admission():
                with self._state.operation().entered():
                    self._service.admit(entry, _left(deadline))
            append, result = self._submit(request, _left(deadline), deadline)
        finally:
            with self._changed:
                self._waiting[caller].remove(request)
                if not self._waiting[caller]:
                    del self._waiting[caller]
                self._changed.notify_all()
        with ExitStack() as stack:
            # An asyncio task that is cancelled does not know this append, and cancels only its scope.
            if append is not None and (scope := current_scope.get()) is not None:
                stack.enter_context(scope.on_cancel(append.cancel))
            return result()

    def _wait_for_turn(self, request: AppendRequest, caller: int, deadline: float) -> None:
        scope = self._state.operation()
        with scope.on_cancel(self._notify), self._changed:
            is_in_time = self._changed.wait_for(
                lambda: self._waiting[caller][0] is request or scope.error is not None, _left(deadline)
            )
        try:
            scope.check()
        except SynodError as error:
            raise not_appended(error) from error
        if not is_in_time:
            raise NotAppendedError(Reason.DEADLINE, "an earlier proposal was waiting for admission until the timeout")

    def _notify(self) -> None:
        with self._changed:
            self._changed.notify_all()

    def _result(self, append: Future[Appended], began: int, deadline: float) -> Any:
        try:
            try:
                index = append.result().first_index
            except CancelledError:
                message = "the replica was closed during the append: the command may be in the log"
                raise OutcomeUnknownError(Reason.CLOSED, message) from None
            return self._state.result_at(index, deadline)
        finally:
            append.cancel()
            with self._changed:
                self._appends.remove(append)
            self._state.end_proposal(began)


def _left(deadline: float) -> float:
    return max(deadline - time.monotonic(), 0.001)
