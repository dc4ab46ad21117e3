"""The appends of a session: numbered, retained until the log has decided them, and retried in order.

    waiting --number, send--> in flight --decided--> settled --all before it, too--> forgotten
                  ^            |  (transient error, or unknown)
                  +- pending <-+

The rules (docs: design/appends.md, "Sequence numbers"; design/appends.md, "Sessions"):

- A sequence number that may have been sent with some content is never reused for other content. Only the last append can
  release its number, and only if none of its attempts can have been appended.
- After a failure nothing is sent until every attempt in flight has a response. Then all are sent again, in order.
- An append fails at its deadline. If other numbers follow, its number must still be used: by a *filler*, a request that
  the log always rejects because no log has the index of its condition. If the original was appended after all, the
  filler is answered as a duplicate or as other content, which serves as well.
- When the session has expired, an append that may have been appended ends as unknown. The others move to a new session,
  in order.

No I/O and no clock: `_appends` drives this.
"""

from __future__ import annotations

import enum
from collections import deque
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import Any

from synod._errors import (
    UNAVAILABLE,
    UNIMPLEMENTED,
    AttemptError,
    ConditionFailedError,
    NotAppendedError,
    OutcomeUnknownError,
    Reason,
    Resource,
    SynodError,
    transport,
)
from synod.v1 import log_pb2

#: Maximum number of unsettled appends of one client.
IN_FLIGHT = 4_096
#: Maximum bytes in flight; below the member's limit for all its clients, 64 MiB.
IN_FLIGHT_BYTES = 32 << 20
#: Seconds to wait after a deadline for the member's response, which says whether anything was appended.
GRACE = 1.0
#: No log is that long: an append with a condition after this index is rejected when it is applied.
_NEVER = (1 << 64) - 1
#: Timeout of a filler, in seconds.
_FILLER_TIMEOUT = 5.0
#: What it counts against the size of a group, with its condition.
_FILLER_BYTES = 1_024
#: The reasons with which the log decides against an append, and the caller's error for each.
DECISIONS: dict[Reason, type[SynodError]] = {
    Reason.CONDITION_FAILED: ConditionFailedError,
    Reason.COMPACTED: NotAppendedError,
    Reason.BEYOND_TAIL: NotAppendedError,
    Reason.LEASE_LOST: NotAppendedError,
}


@dataclass(frozen=True)
class Appended:
    """The indexes of appended entries."""

    #: The index of the first entry.
    first_index: int
    #: The index of the last entry.
    last_index: int
    #: An earlier attempt had already appended the entries.
    duplicate: bool

    @property
    def count(self) -> int:
        """The number of entries."""
        return self.last_index - self.first_index + 1


class FailureKind(enum.Enum):
    """What a failed attempt says about its append."""

    #: The log has decided against it, which uses up its sequence number.
    DECIDED = enum.auto()
    #: The key or sequence number was used for other content.
    REUSED = enum.auto()
    #: This attempt appended nothing; the log does not remember whether an earlier one did.
    FORGOTTEN = enum.auto()
    #: This attempt may have appended it.
    MAYBE = enum.auto()
    #: This attempt appended nothing, and the cause may be gone in a moment.
    TRANSIENT = enum.auto()
    #: This attempt appended nothing, and a retry does not help.
    REJECTED = enum.auto()


def classify(failed: AttemptError, has_ack: bool = False) -> FailureKind:
    """Classifies a failed attempt. An append with `ack` carries a job's result, so it waits for what a worker does."""
    reason = failed.reason
    if reason in DECISIONS and failed.not_appended:
        return FailureKind.DECIDED
    if reason is Reason.CONFLICT and failed.resource is Resource.KEY:
        return FailureKind.REUSED
    if reason is Reason.FORGOTTEN:
        return FailureKind.FORGOTTEN
    if failed.code == UNIMPLEMENTED:
        return FailureKind.REJECTED
    if not failed.not_appended:
        return FailureKind.MAYBE
    is_transient = not failed.is_final if has_ack else failed.is_retryable
    return FailureKind.TRANSIENT if is_transient else FailureKind.REJECTED


def final_error(failed: AttemptError, maybe: bool) -> SynodError:
    """The error of an append that is not retried any more."""
    return failed.error(OutcomeUnknownError if maybe else NotAppendedError)


def no_response() -> AttemptError:
    """The deadline passed while an attempt was in flight."""
    return AttemptError(
        Reason.OUTCOME_UNKNOWN, "no response came before the deadline, and it may have been appended", UNAVAILABLE
    )


def never_sent() -> AttemptError:
    """The deadline passed before the first attempt."""
    return AttemptError(Reason.BACKPRESSURE, "the deadline passed before the append could be sent", not_appended=True)


def request_fields(payloads: list[bytes], options: dict[str, Any]) -> dict[str, Any]:
    """The fields of a request without the identity. Entries that are more than payloads are among the options."""
    return {"entries": [{"payload": payload} for payload in payloads], **options}


class Stage(enum.Enum):
    """Where a numbered append is."""

    PENDING = enum.auto()
    IN_FLIGHT = enum.auto()
    SETTLED = enum.auto()


@dataclass(eq=False)
class Append:
    """What a caller wants to have appended. If it has a number but no future any more, it is a filler."""

    #: The arguments of `request_fields`.
    entries: list[bytes]
    options: dict[str, Any]
    size: int
    deadline: float
    #: None once the caller has the outcome.
    future: Future[Appended] | None
    #: Its share of the bytes that may be in flight.
    held: int = 0
    stage: Stage = Stage.PENDING
    #: Some attempt of it may have been appended, or may be yet.
    maybe: bool = False
    #: All numbers up to this one were settled when its last attempt was sent.
    acknowledged: int = 0

    @property
    def is_wanted(self) -> bool:
        """Whether the caller still waits."""
        return self.future is not None and not self.future.cancelled()

    def content(self) -> dict[str, Any]:
        """The request's fields, without the identity."""
        if self.future is None:
            return request_fields([b""], {"conditions": [log_pb2.Condition(fail_if=log_pb2.Query(), after=_NEVER)]})
        return request_fields(self.entries, self.options)


@dataclass
class Ordered:
    """All appends of the session."""

    #: Outcomes to deliver once no lock is held.
    outcomes: deque[tuple[Future[Appended], Appended | SynodError]]
    session: int | None = None
    #: The number of the first append in `numbered`, and that of the next one.
    first: int = 1
    end: int = 1
    numbered: dict[int, Append] = field(default_factory=dict)
    #: No append below this number is to be sent.
    send_from: int = 1
    waiting: deque[Append] = field(default_factory=deque)
    held: int = 0
    in_flight: int = 0
    #: An attempt failed: nothing is sent until all others have a response.
    is_draining: bool = False
    #: The session has expired; it is replaced after draining.
    is_expired: bool = False
    last_error: AttemptError | None = None
    #: No deadline is before it.
    wake_at: float | None = None

    def futures(self) -> list[Future[Appended]]:
        """What callers wait for."""
        appends = [*self.waiting, *self.numbered.values()]
        return [append.future for append in appends if append.future is not None]

    def has_work(self) -> bool:
        """Whether a stream is needed."""
        return bool(self.waiting or self.numbered)

    def push(self, append: Append) -> None:
        """Queues an append after all others."""
        self.wake_at = append.deadline if self.wake_at is None else min(self.wake_at, append.deadline)
        self.waiting.append(append)

    def opened(self, session: int) -> None:
        """A new session is open."""
        self.session = session
        self.first = self.end = self.send_from = 1

    def not_opened(self, failed: AttemptError) -> bool:
        """No session could be opened. Returns whether a retry may help."""
        self.last_error = failed.after(self.last_error)
        if classify(failed) in (FailureKind.TRANSIENT, FailureKind.MAYBE):
            return True
        while self.waiting:
            self._end(self.waiting.popleft(), failed.error(NotAppendedError))
        return False

    def take(self, now: float) -> tuple[int, log_pb2.AppendRequest, float, int] | None:
        """The next append that can be sent: its number, request, deadline and size. It is in flight until `appended`,
        `failed` or `disconnected`."""
        if self.session is None or self.is_draining:
            return None
        sequence = self._next_pending()
        if sequence is None:
            waiting = self._next_waiting() if self.end - self.first < IN_FLIGHT else None
            if waiting is None:
                return None
            sequence, self.end = self.end, self.end + 1
            self.numbered[sequence] = waiting
        append = self.numbered[sequence]
        append.stage, append.acknowledged = Stage.IN_FLIGHT, self.first - 1
        self.send_from = sequence + 1
        self.in_flight += 1
        identity = log_pb2.SessionCall(session=self.session, sequence=sequence, acknowledged=append.acknowledged)
        request = log_pb2.AppendRequest(session=identity, **append.content())
        if append.future is None:
            return sequence, request, now + _FILLER_TIMEOUT, _FILLER_BYTES
        return sequence, request, append.deadline, append.size

    def _next_pending(self) -> int | None:
        """The first numbered append that is to be sent again."""
        sequence = max(self.send_from, self.first)
        while (append := self.numbered.get(sequence)) is not None:
            if append.stage is not Stage.PENDING:
                sequence += 1
                continue
            if append.future is None or append.is_wanted:
                return sequence
            self._end(append, None)
            self._release_numbers()
        return None

    def _next_waiting(self) -> Append | None:
        """The next append to get a number. Cancelled ones are dropped."""
        while self.waiting:
            append = self.waiting[0]
            if not append.is_wanted:
                self._end(self.waiting.popleft(), None)
                continue
            held = min(append.size, IN_FLIGHT_BYTES)
            if not append.held and self.held + held > IN_FLIGHT_BYTES:
                # A response frees bytes.
                break
            self.held += held - append.held
            append.held = held
            return self.waiting.popleft()
        return None

    def _end(self, append: Append, outcome: Appended | SynodError | None) -> None:
        if append.future is not None and outcome is not None:
            self.outcomes.append((append.future, outcome))
        append.future, append.entries, append.options = None, [], {}
        self.held -= append.held
        append.held = 0

    def appended(self, sequence: int, appended: Appended) -> None:
        """An attempt succeeded."""
        if not self._end_attempt(sequence):
            return
        if not self.is_draining:
            self.last_error = None
        append = self.numbered[sequence]
        self._end(append, appended)
        self._settle(append)

    def _end_attempt(self, sequence: int) -> bool:
        append = self.numbered.get(sequence)
        if append is None or append.stage is not Stage.IN_FLIGHT:
            return False
        self.in_flight -= 1
        append.stage = Stage.PENDING
        return True

    def failed(self, sequence: int, failed: AttemptError, now: float) -> None:
        """An attempt failed."""
        if not self._end_attempt(sequence):
            return
        append = self.numbered[sequence]
        kind = classify(failed, "ack" in append.options)
        decided: type[SynodError] | None = None
        if kind is FailureKind.DECIDED:
            decided = DECISIONS[failed.reason]
        elif kind is FailureKind.REUSED:
            # A filler whose number the append itself has used.
            decided = NotAppendedError
        elif kind is FailureKind.FORGOTTEN and failed.resource is not Resource.SESSION:
            decided = OutcomeUnknownError
        if decided is not None:
            self._end(append, failed.error(decided))
            return self._settle(append)
        # A log that was recovered without its last entries knows fewer of the session's numbers than were acknowledged. No
        # later one will ever be the next. Numbers that were settled after this attempt was sent prove nothing: it may have
        # overtaken them while the member checked a condition.
        is_behind = failed.metadata.get("expected_sequence", sequence) <= append.acknowledged
        self.is_expired = self.is_expired or kind is FailureKind.FORGOTTEN or is_behind
        if kind is FailureKind.REJECTED:
            self._end(append, final_error(failed, append.maybe))
        append.maybe = append.maybe or kind is FailureKind.MAYBE
        # A gap only follows from the failure of an earlier request, which has the cause and the retry hint.
        if failed.reason is Reason.SEQUENCE_GAP and self.is_draining and not self.is_expired:
            failed = self.last_error if self.last_error and self.last_error.is_retryable else failed
        # After its deadline an append is not retried, whatever the response suggests.
        if append.deadline <= now:
            self._end(append, final_error(failed, append.maybe))
        # A rejection concerns only its own append, and must not be reported as the cause of another's timeout.
        if kind is not FailureKind.REJECTED:
            self.last_error = failed
        self.is_draining = True
        return self._release_numbers()

    def _settle(self, append: Append) -> None:
        """The log has decided the append. With the numbered before it, it is forgotten here, and soon there."""
        append.stage = Stage.SETTLED
        while (first := self.numbered.get(self.first)) is not None and first.stage is Stage.SETTLED:
            del self.numbered[self.first]
            self.first += 1

    def disconnected(self, failed: AttemptError) -> None:
        """The stream broke: what is in flight may have been appended."""
        for append in self.numbered.values():
            if append.stage is Stage.IN_FLIGHT:
                append.stage, append.maybe = Stage.PENDING, True
        self.in_flight = 0
        self.is_draining = True
        self.last_error = failed

    def expire(self, now: float) -> None:
        """Fails the appends whose deadline has passed."""
        ends = []
        for append in self.numbered.values():
            # The member responds at the deadline, and may know that nothing was appended.
            is_in_flight = append.stage is Stage.IN_FLIGHT
            grace = GRACE if is_in_flight else 0.0
            if append.future is None:
                continue
            if append.deadline + grace > now:
                ends.append(append.deadline + grace)
            else:
                failed = no_response() if is_in_flight or self.last_error is None else self.last_error
                self._end(append, final_error(failed, append.maybe or is_in_flight))
        remaining: deque[Append] = deque()
        for append in self.waiting:
            if append.deadline > now:
                ends.append(append.deadline)
                remaining.append(append)
            else:
                self._end(append, (self.last_error or never_sent()).error(NotAppendedError))
        self.waiting = remaining
        self.wake_at = min(ends, default=None)
        self._release_numbers()

    def _release_numbers(self) -> None:
        """Fillers at the end, of which no attempt can have been appended, release their numbers."""
        while (append := self.numbered.get(self.end - 1)) is not None:
            if append.future is not None or append.stage is not Stage.PENDING or append.maybe:
                break
            self.end -= 1
            del self.numbered[self.end]

    def drained(self) -> bool:
        """Resumes after a failure once no attempt is in flight. Returns whether to back off first."""
        if not self.is_draining or self.in_flight:
            return False
        self.is_draining = False
        self.send_from = self.first
        if not self.is_expired:
            return bool(self.numbered)
        self.is_expired, self.session = False, None
        failed = self.last_error or transport("the session has expired")
        again: deque[Append] = deque()
        for _, append in sorted(self.numbered.items()):
            if append.maybe:
                self._end(append, failed.error(OutcomeUnknownError))
            if append.future is not None:
                again.append(append)
        self.numbered = {}
        again.extend(self.waiting)
        self.waiting = again
        return False

    def abandon(self, failed: AttemptError) -> None:
        """Fails all appends, and forgets the session."""
        for append in self.numbered.values():
            self._end(append, final_error(failed, append.maybe or append.stage is Stage.IN_FLIGHT))
        while self.waiting:
            self._end(self.waiting.popleft(), failed.error(NotAppendedError))
        self.numbered, self.session, self.in_flight = {}, None, 0
        self.first = self.end = self.send_from = 1
        self.is_draining = self.is_expired = False
