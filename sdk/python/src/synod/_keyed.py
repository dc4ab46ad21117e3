"""Appends with an idempotency key: unordered, and each retried until its own deadline.

No I/O and no clock, like `_ordered`.
"""

from __future__ import annotations

import copy
from collections import deque
from concurrent.futures import Future
from dataclasses import dataclass, field

from synod._errors import (
    AttemptError,
    NotAppendedError,
    OutcomeUnknownError,
    Reason,
    SynodError,
)
from synod._ordered import DECISIONS, GRACE, Appended, FailureKind, classify, final_error, never_sent, no_response
from synod._retry import Backoff
from synod.v1 import log_pb2

#: Maximum bytes in flight.
_BYTES = 16 << 20
FIRST_DELAY, MAX_DELAY = 0.01, 0.5


@dataclass(eq=False)
class KeyedAppend:
    """An append with a key."""

    request: log_pb2.AppendRequest
    size: int
    deadline: float
    future: Future[Appended]
    is_sent: bool = False
    #: When to retry it; None if it is queued or in flight.
    retry_at: float | None = None
    #: Some attempt of it may have been appended, or may be yet.
    maybe: bool = False
    last_error: AttemptError | None = None
    backoff: Backoff = field(default_factory=lambda: Backoff(FIRST_DELAY, MAX_DELAY))


@dataclass
class Keyed:
    """All unfinished appends with keys."""

    outcomes: deque[tuple[Future[Appended], Appended | SynodError]]
    appends: set[KeyedAppend] = field(default_factory=set)
    queue: deque[KeyedAppend] = field(default_factory=deque)
    bytes: int = 0
    #: `expire` has nothing to do before.
    wake_at: float | None = None

    def push(self, append: KeyedAppend) -> None:
        """Queues an append."""
        self.appends.add(append)
        self.queue.append(append)
        self._wake_by(append.deadline)

    def _wake_by(self, at: float) -> None:
        self.wake_at = at if self.wake_at is None else min(self.wake_at, at)

    def take(self) -> KeyedAppend | None:
        """The next append to send. It is in flight until `appended`, `failed` or `disconnected`."""
        while self.queue and self.bytes < _BYTES:
            append = self.queue.popleft()
            if append.future.cancelled():
                self.appends.discard(append)
            elif append in self.appends:
                append.is_sent = True
                self.bytes += append.size
                return append
        return None

    def _end_attempt(self, append: KeyedAppend) -> None:
        if append.is_sent:
            append.is_sent = False
            self.bytes -= append.size

    def _end(self, append: KeyedAppend, outcome: Appended | SynodError) -> None:
        if append in self.appends:
            self.appends.remove(append)
            self.outcomes.append((append.future, outcome))

    def appended(self, append: KeyedAppend, appended: Appended) -> None:
        """It is in the log."""
        self._end_attempt(append)
        self._end(append, appended)

    def failed(self, append: KeyedAppend, failed: AttemptError, now: float) -> None:
        """An attempt failed: the append fails, or is retried later."""
        self._end_attempt(append)
        kind = classify(failed, append.request.HasField("ack"))
        append.maybe = append.maybe or kind is FailureKind.MAYBE
        append.last_error = failed = failed.after(append.last_error)
        if kind is FailureKind.DECIDED and failed.reason in (Reason.BEYOND_TAIL, Reason.COMPACTED):
            # The log does not record these rejections, so an earlier attempt may still be appended.
            return self._end(append, final_error(failed, append.maybe))
        if kind is FailureKind.DECIDED:
            return self._end(append, failed.error(DECISIONS[failed.reason]))
        if kind is FailureKind.FORGOTTEN:
            # An earlier attempt may have appended it, perhaps one of an earlier process.
            return self._end(append, failed.error(OutcomeUnknownError))
        if kind is FailureKind.REUSED:
            return self._end(append, failed.error(NotAppendedError))
        wake = now + append.backoff.next(failed.retry_after)
        if kind is FailureKind.REJECTED or wake >= append.deadline:
            return self._end(append, final_error(failed, append.maybe))
        append.retry_at = wake
        return self._wake_by(wake)

    def disconnected(self, failed: AttemptError, now: float) -> None:
        """The stream broke, or could not be opened."""
        unsent = copy.copy(failed)
        unsent.not_appended = True
        for append in list(self.appends):
            if append.is_sent:
                self.failed(append, failed, now)
            elif append.retry_at is None:
                self.failed(append, unsent, now)
        self.queue.clear()
        # This includes the bytes of appends that have timed out or were cancelled.
        self.bytes = 0

    def expire(self, now: float) -> None:
        """Fails the appends whose deadline has passed, and queues those that are due for a retry."""
        self.wake_at = None
        for append in list(self.appends):
            end = append.deadline + GRACE if append.is_sent else append.deadline
            if append.future.cancelled():
                self.appends.remove(append)
            elif now >= end:
                failed = no_response() if append.is_sent else append.last_error or never_sent()
                self._end(append, final_error(failed, append.maybe or append.is_sent))
            elif append.retry_at is not None and append.retry_at <= now:
                append.retry_at = None
                self.queue.append(append)
                self._wake_by(end)
            else:
                self._wake_by(append.retry_at or end)

    def abandon(self, failed: AttemptError) -> None:
        """Fails all appends."""
        for append in list(self.appends):
            self._end(append, final_error(failed, append.maybe or append.is_sent))
        self.queue.clear()
        self.bytes = 0
