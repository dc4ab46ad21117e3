"""One append stream for all threads of a client.

    append() --> Appender --AppendStreamRequest{id}---> member
       ^            |  <----AppendStreamResponse{id}----
       +-- Future --+

`_ordered` has the rules for appends of the session, `_keyed` those for appends with a key. The thread that brings an
event (an append, a response) also sends what is ready. A timer task handles deadlines and backoff.
"""

from __future__ import annotations

import itertools
import threading
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError, wait
from contextlib import suppress
from functools import partial
from math import inf
from queue import SimpleQueue

from synod import _group
from synod._append_request import AppendRequest
from synod._connection import Connection, log_id_in, next_timeout
from synod._errors import (
    AttemptError,
    ConditionFailedError,
    NotAppendedError,
    Reason,
    SynodError,
    closed,
    transport,
)
from synod._keyed import FIRST_DELAY, MAX_DELAY, Keyed, KeyedAppend
from synod._ordered import Append, Appended, Ordered, request_fields
from synod._retry import Backoff
from synod._threads import CallbackQueue, Scope
from synod.v1 import log_pb2

#: First timeout of opening a session. A member without a leader reports that when it has passed, which is before the
#: deadline of most appends that wait for the session.
_OPEN_TIMEOUT = 2.0
#: Timeout of closing a session.
_CLOSE_TIMEOUT = 5.0
#: A session that has been idle for so many seconds is replaced (docs: design/appends.md, "Idle sessions").
_MAX_SESSION_IDLE = 600.0
#: Maximum number of requests without a response. Each is an HTTP/2 frame, and the member's flood protection closes a
#: connection with many more small frames that it has not read yet.
_STREAM_REQUESTS = 1_024

_Requests = SimpleQueue[log_pb2.AppendStreamRequest | None]


class AppendFuture(Future[Appended]):
    """A future whose callbacks may block: they do not run on the thread that reads the responses."""

    #: Whether the application has seen its error, if it has one.
    is_error_retrieved = False

    def __init__(self, callbacks: CallbackQueue) -> None:
        super().__init__()
        self._callbacks = callbacks
        self.add_inline_callback(_notify_if_cancelled)

    def result(self, timeout: float | None = None) -> Appended:
        try:
            return super().result(timeout)
        except SynodError:
            self.is_error_retrieved = True
            raise

    def exception(self, timeout: float | None = None) -> BaseException | None:
        error = super().exception(timeout)
        self.is_error_retrieved = True
        return error

    def add_inline_callback(self, fn: Callable[[Future[Appended]], object]) -> None:
        """Adds a callback that never blocks."""
        super().add_done_callback(fn)

    def add_done_callback(self, fn: Callable[[Future[Appended]], object]) -> None:
        super().add_done_callback(lambda future: self._callbacks.put(partial(fn, future)))


def _notify_if_cancelled(future: Future[Appended]) -> None:
    """Makes `concurrent.futures.wait` count a cancelled append as done."""
    if future.cancelled():
        future.set_running_or_notify_cancel()


class Appender:
    """Appends for all threads of a client."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        #: Not a child of the client's scope: appends in flight continue while the client closes.
        self._scope = Scope()
        self._callbacks = CallbackQueue(connection.workers)
        self._lock = threading.Lock()
        #: Notified when the timer must wake earlier than `_wakes_at`.
        self._timer = threading.Condition(self._lock)
        self._wakes_at = 0.0
        #: Outcomes to deliver once the lock is free.
        self._outcomes: deque[tuple[Future[Appended], Appended | SynodError]] = deque()
        self._ordered = Ordered(self._outcomes)
        self._keyed = Keyed(self._outcomes)
        #: The requests in flight by id: who sent each of their appends.
        self._senders: dict[int, list[int | KeyedAppend]] = {}
        #: Until then, appends wait for a response, so that they share a message.
        self._lingers_until: float | None = None
        self._next_id = itertools.count(1)
        #: The requests of the stream, once the member has accepted it.
        self._requests: _Requests | None = None
        self._has_stream = self._has_timer = self._is_opening = self._is_closing = False
        #: Doubles whenever opening a session times out. It starts at half of the least timeout, so the first retry is as
        #: short as the first attempt: after a leader is lost, that retry reports the cause.
        self._open_timeout = _OPEN_TIMEOUT / 2
        #: The session was last used no earlier than this.
        self._session_used_at = time.monotonic()
        #: The session sends nothing before this time.
        self._retry_at: float | None = None
        self._backoff = Backoff(FIRST_DELAY, MAX_DELAY)

    def submit(self, request: AppendRequest, timeout: float) -> AppendFuture:
        """Queues an append. Without a key, its position in the queue is its position in the log."""
        future, deadline = AppendFuture(self._callbacks), time.monotonic() + timeout
        forked = self._connection.fork_error()
        for job in request.jobs:
            job._appends.append(future)
        error = forked.error(NotAppendedError) if forked else request.too_large()
        if error is not None:
            future.set_exception(error)
            return future
        with self._lock:
            if self._is_closing:
                future.set_exception(closed().error(NotAppendedError))
                return future
            if not self._has_timer:
                self._connection.workers.run(self._run_timer)
                self._has_timer = True
            if request.key is None:
                self._replace_idle_session()
                is_behind_others = bool(self._ordered.waiting)
                self._ordered.push(Append(request.payloads, request.fields, request.size, deadline, future))
                if is_behind_others and deadline >= self._wakes_at:
                    # The event that they wait for sends this one, too, and the timer wakes in time for it.
                    return future
            else:
                message = log_pb2.AppendRequest(key=request.key, **request_fields(request.payloads, request.fields))
                self._keyed.push(KeyedAppend(message, request.size, deadline, future))
            self._advance()
        self._deliver()
        return future

    def _replace_idle_session(self) -> None:
        """Gives up a session that the log may have forgotten, before the first append after a pause."""
        if self._ordered.has_work():
            return
        now = time.monotonic()
        if now - self._session_used_at > _MAX_SESSION_IDLE:
            self._ordered.session = None
        self._session_used_at = now

    def _deliver(self) -> None:
        """Completes futures. No lock is held."""
        while self._outcomes:
            try:
                future, outcome = self._outcomes.popleft()
            except IndexError:
                return
            try:
                if isinstance(outcome, ConditionFailedError):
                    # A sequential read that follows must include the conflict, or the retry would fail again.
                    self._connection.observe(outcome.conflict)
                if isinstance(outcome, SynodError):
                    future.set_exception(outcome)
                else:
                    self._connection.observe(outcome.last_index)
                    future.set_result(outcome)
            except InvalidStateError:
                # The caller has cancelled it.
                continue

    def _advance(self) -> None:
        """Starts and sends everything that is ready. Called after each event, with the lock."""
        ordered = self._ordered
        if ordered.drained():
            self._back_off(ordered.last_error.retry_after if ordered.last_error else None)
        if self._scope.error is not None:
            return
        if ordered.session is None and ordered.waiting and not self._is_opening and self._retry_at is None:
            self._is_opening = True
            self._connection.workers.run(self._open_session)
        if self._requests is not None:
            self._send_ready(self._requests)
        elif not self._has_stream and (self._keyed.queue or (ordered.has_work() and self._retry_at is None)):
            self._has_stream = True
            self._connection.workers.run(self._run_stream)
        if self._next_wake() < self._wakes_at:
            self._timer.notify()

    def _send_ready(self, to: _Requests) -> None:
        now = time.monotonic()
        is_busy = len(self._senders) >= _group.EAGER_GROUPS
        if is_busy and (self._keyed.queue or self._ordered.waiting):
            self._lingers_until = self._lingers_until or now + _group.LINGER
            if now < self._lingers_until:
                return
        self._lingers_until = None
        while ready := self._take_ready(now):
            for group in _group.split(ready, now):
                request_id = next(self._next_id)
                self._senders[request_id] = [append.sender for append in group]
                to.put(_group.encode(request_id, group, now))

    def _take_ready(self, now: float) -> list[_group.Outgoing]:
        """The appends that can be sent now. Each of them might need a message of its own."""
        ready: list[_group.Outgoing] = []
        room = _STREAM_REQUESTS - len(self._senders)
        while len(ready) < room and (keyed := self._keyed.take()) is not None:
            ready.append(_group.Outgoing(keyed, keyed.request, keyed.deadline, keyed.size))
        while len(ready) < room and self._retry_at is None and (numbered := self._ordered.take(now)) is not None:
            ready.append(_group.Outgoing(*numbered))
        return ready

    def _back_off(self, hint: float | None = None) -> None:
        self._retry_at = time.monotonic() + self._backoff.next(hint)

    def _open_session(self) -> None:
        connection, session, failed = self._connection, 0, None
        try:
            request = log_pb2.OpenSessionRequest()
            timeout = max(self._open_timeout, _OPEN_TIMEOUT)
            opened = connection.attempt(self._scope, connection.appends.OpenSession, request, timeout)
            session = opened[0].session
        except AttemptError as error:
            failed = error
            self._open_timeout = next_timeout(self._open_timeout, failed.reason)
            # If the connection failed or time ran out, the next attempt may succeed.
            failed.not_appended = failed.reason not in (Reason.TRANSPORT, Reason.DEADLINE)
        except SynodError:
            # The client is closed.
            return
        with self._lock:
            self._is_opening = False
            if failed is None:
                self._ordered.opened(session)
            elif self._ordered.not_opened(failed):
                self._back_off(failed.retry_after)
            self._advance()
        self._deliver()

    def _run_stream(self) -> None:
        """Opens a stream, and reads its responses until it ends."""
        connection, requests = self._connection, _Requests()
        try:
            # With the id in the request, the member either rejects the stream or confirms the id in its headers.
            connection.bound_log_id(self._scope, _OPEN_TIMEOUT)
            with connection.stream(self._scope, connection.appends.AppendStream, iter(requests.get, None)) as responses:
                # Nothing is sent before that: what was never sent is certainly not appended.
                if log_id_in(responses.initial_metadata()) is not None:
                    with self._lock:
                        self._requests = requests
                        self._advance()
                    self._deliver()
                for response in responses:
                    self._on_response(response)
            self._on_disconnect(transport("the member closed the stream"))
        except AttemptError as failed:
            self._on_disconnect(failed)
        except SynodError:
            # The client is closed.
            pass
        finally:
            requests.put(None)

    def _on_response(self, response: log_pb2.AppendStreamResponse) -> None:
        with self._lock:
            senders = self._senders.pop(response.request_id, [])
            outcomes = _group.decode(response, len(senders))
            for sender, outcome in zip(senders, outcomes, strict=True):
                self._end_attempt(sender, outcome)
            self._advance()
        self._deliver()

    def _end_attempt(self, sender: int | KeyedAppend, outcome: Appended | AttemptError) -> None:
        if isinstance(sender, KeyedAppend):
            if isinstance(outcome, Appended):
                self._keyed.appended(sender, outcome)
            else:
                self._keyed.failed(sender, outcome, time.monotonic())
        elif isinstance(outcome, Appended):
            self._backoff.reset()
            self._ordered.appended(sender, outcome)
        else:
            self._ordered.failed(sender, outcome, time.monotonic())

    def _on_disconnect(self, failed: AttemptError) -> None:
        """The stream ended, or was not accepted."""
        with self._lock:
            failed.not_appended = self._requests is None
            self._has_stream, self._requests, self._senders = False, None, {}
            self._lingers_until = None
            if failed.reason is Reason.OTHER_LOG or failed.is_denial:
                self._abandon(failed)
            else:
                self._keyed.disconnected(failed, time.monotonic())
                self._ordered.disconnected(failed)
                self._ordered.drained()
                self._back_off()
            self._advance()
        self._deliver()

    def _abandon(self, failed: AttemptError) -> None:
        self._senders = {}
        self._ordered.abandon(failed)
        self._keyed.abandon(failed)

    def _next_wake(self) -> float:
        return min(
            self._retry_at or inf, self._lingers_until or inf, self._ordered.wake_at or inf, self._keyed.wake_at or inf
        )

    def _run_timer(self) -> None:
        while self._scope.error is None:
            with self._lock:
                now = time.monotonic()
                if self._retry_at is not None and self._retry_at <= now:
                    self._retry_at = None
                if self._ordered.wake_at is not None and self._ordered.wake_at <= now:
                    self._ordered.expire(now)
                if self._keyed.wake_at is not None and self._keyed.wake_at <= now:
                    self._keyed.expire(now)
                self._advance()
                self._wakes_at = self._next_wake()
                if not self._outcomes and self._scope.error is None:
                    left = self._wakes_at - time.monotonic()
                    self._timer.wait(None if left == inf else max(left, 0.0))
                self._wakes_at = 0.0
            self._deliver()

    def close(self, timeout: float) -> None:
        """Waits for the appends in flight, then closes the session, so that the log need not remember it."""
        deadline = time.monotonic() + timeout
        with self._lock:
            self._is_closing = True
            futures = [*self._ordered.futures(), *(append.future for append in self._keyed.appends)]
        try:
            wait(futures, timeout)
        finally:
            # The channels are closed next, also after a KeyboardInterrupt.
            self._scope.cancel(closed().error())
            with self._lock:
                session = self._ordered.session
                self._abandon(closed())
                self._timer.notify()
            self._deliver()
        if session is not None:
            left = min(max(deadline - time.monotonic(), 0.1), _CLOSE_TIMEOUT)
            request = log_pb2.CloseSessionRequest(session=session)
            # A session that stays open expires by itself.
            with suppress(AttemptError):
                self._connection.attempt(Scope(), self._connection.appends.CloseSession, request, left)
