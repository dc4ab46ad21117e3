"""The appends of a session: numbered, retained until the log has decided them, and retried in order.

    waiting --number, send--> in flight --decided--> settled --all before it, too--> forgotten
                  ^            |  (transient error, or unknown)
                  +- pending <-+

The rules (docs: decisions/0007; protocol.md, "Sessions"):

- A sequence number that may have been sent with some content is never reused for other content. Only the last batch can
  release its number, and only if none of its attempts can have been appended.
- After a failure nothing is sent until every attempt in flight has a response. Then all are sent again, in order.
- An append fails at its deadline. If other numbers follow, its number must still be used: by a *filler*, a request that
  the log always rejects because no log has the index of its condition. If the original was appended after all, the
  filler is answered as a duplicate or as other content, which serves as well.
- Small appends that wait are sent as one batch. Its entries have consecutive indexes and are appended atomically, so
  each caller gets what it would have got alone. An append that has failed is removed from its batch unless an attempt
  may have been appended.
- If the log rejects a batch as too large, its appends get a number each, unless an attempt of its number or a later one
  may have been appended.
- When the session has expired, a batch that may have been appended ends as unknown. The others move to a new session,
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
    SynodError,
    transport,
)
from synod.v1 import log_pb2

#: Maximum number of unsettled batches of one client.
IN_FLIGHT = 4_096
#: A request costs far more than an entry, about 300 us in gRPC's threads. Two in flight keep both the client and the
#: member busy.
_BATCH_THRESHOLD = 2
#: Limits of a batch of several appends.
_BATCH_ENTRIES, _BATCH_BYTES = 1_024, 256 << 10
#: Maximum difference between the deadlines in a batch, in seconds.
_BATCH_DEADLINE = 1.0
#: Maximum bytes in flight; below the member's limit for all its clients, 64 MiB.
IN_FLIGHT_BYTES = 32 << 20
#: Seconds to wait after a deadline for the member's response, which says whether anything was appended.
GRACE = 1.0
#: No log is that long: a batch with a condition after this index is rejected when it is applied.
_NEVER = (1 << 64) - 1
#: Timeout of a filler, in seconds.
_FILLER_TIMEOUT = 5.0
#: The reasons with which the log decides against an append, and the caller's error for each.
DECISIONS: dict[Reason, type[SynodError]] = {
    Reason.CONDITION_FAILED: ConditionFailedError,
    Reason.COMPACTED: NotAppendedError,
    Reason.BEYOND_TAIL: NotAppendedError,
    Reason.LEASE_LOST: NotAppendedError,
    Reason.LOCK_LOST: NotAppendedError,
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
    if reason is Reason.KEY_REUSED:
        return FailureKind.REUSED
    if reason in (Reason.KEY_EXPIRED, Reason.SEQUENCE_FORGOTTEN, Reason.SESSION_EXPIRED):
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
    """Where a numbered batch is."""

    PENDING = enum.auto()
    IN_FLIGHT = enum.auto()
    SETTLED = enum.auto()


@dataclass(eq=False)
class Append:
    """What a caller wants to have appended."""

    #: The arguments of `request_fields`.
    entries: list[bytes]
    options: dict[str, Any]
    size: int
    deadline: float
    #: None once the caller has the outcome.
    future: Future[Appended] | None
    #: Its share of the bytes that may be in flight.
    held: int = 0
    #: It was in a batch that was too large.
    is_alone: bool = False

    @property
    def is_wanted(self) -> bool:
        """Whether the caller still waits."""
        return self.future is not None and not self.future.cancelled()


@dataclass(eq=False)
class Batch:
    """A numbered batch: one append, or several small ones. If no caller waits for it, it is a filler."""

    appends: list[Append]
    stage: Stage = Stage.PENDING
    #: Some attempt of it may have been appended, or may be yet.
    maybe: bool = False
    #: All numbers up to this one were settled when its last attempt was sent.
    acknowledged: int = 0

    @property
    def deadline(self) -> float | None:
        """The last one of its callers; None if none waits."""
        return max((append.deadline for append in self.appends if append.future is not None), default=None)

    def content(self) -> dict[str, Any]:
        """The request's fields, without the identity."""
        if not self.appends:
            return request_fields([b""], {"condition": log_pb2.Condition(fail_if=log_pb2.Query(), after=_NEVER)})
        if len(self.appends) == 1:
            return request_fields(self.appends[0].entries, self.appends[0].options)
        return request_fields([entry for append in self.appends for entry in append.entries], {})

    def prune(self) -> None:
        """Takes out what no caller waits for. The number still has to be used up."""
        if not self.maybe or all(append.future is None for append in self.appends):
            self.appends = [append for append in self.appends if append.future is not None]

    def split(self, failed: AttemptError) -> bool:
        """Marks the appends to be sent alone, and returns whether that may help: the limits of a log can be lower than
        those of a batch. If the batch has to keep its number, the next rejection is final."""
        is_too_large = failed.reason in (Reason.ENTRY_TOO_LARGE, Reason.REQUEST_TOO_LARGE)
        if not is_too_large or self.maybe or len(self.appends) < 2 or self.appends[0].is_alone:
            return False
        for append in self.appends:
            append.is_alone = True
        return True


@dataclass
class Ordered:
    """All appends of the session."""

    #: Outcomes to deliver once no lock is held.
    outcomes: deque[tuple[Future[Appended], Appended | SynodError]]
    session: int | None = None
    #: The number of the first batch in `batches`, and that of the next one.
    first: int = 1
    end: int = 1
    batches: dict[int, Batch] = field(default_factory=dict)
    #: No batch below this number is to be sent.
    send_from: int = 1
    waiting: deque[Append] = field(default_factory=deque)
    held: int = 0
    in_flight: int = 0
    #: An attempt failed: nothing is sent until all others have a response.
    is_draining: bool = False
    #: The session has expired; it is replaced after draining.
    is_expired: bool = False
    #: A batch was too large; it is numbered again after draining.
    is_splitting: bool = False
    last_error: AttemptError | None = None
    #: No deadline is before it.
    wake_at: float | None = None
    #: With this many requests in flight, small appends wait to be batched.
    batch_threshold: int = _BATCH_THRESHOLD

    def futures(self) -> list[Future[Appended]]:
        """What callers wait for."""
        appends = [*self.waiting, *(append for batch in self.batches.values() for append in batch.appends)]
        return [append.future for append in appends if append.future is not None]

    def has_work(self) -> bool:
        """Whether a stream is needed."""
        return bool(self.waiting or self.batches)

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

    def take(self, now: float) -> tuple[int, log_pb2.AppendRequest, float] | None:
        """The next batch that can be sent: its number, its request and its deadline. It is in flight until `appended`,
        `failed` or `disconnected`."""
        if self.session is None or self.is_draining:
            return None
        sequence = self._next_pending()
        if sequence is None:
            appends = self._next_waiting() if self.end - self.first < IN_FLIGHT else []
            if not appends:
                return None
            sequence, self.end = self.end, self.end + 1
            self.batches[sequence] = Batch(appends)
        batch = self.batches[sequence]
        batch.stage, batch.acknowledged = Stage.IN_FLIGHT, self.first - 1
        self.send_from = sequence + 1
        self.in_flight += 1
        identity = log_pb2.SessionCall(session=self.session, sequence=sequence, acknowledged=batch.acknowledged)
        request = log_pb2.AppendRequest(session=identity, **batch.content())
        return sequence, request, batch.deadline or now + _FILLER_TIMEOUT

    def _next_pending(self) -> int | None:
        """The first numbered batch that is to be sent again."""
        sequence = max(self.send_from, self.first)
        while (batch := self.batches.get(sequence)) is not None:
            if batch.stage is not Stage.PENDING:
                sequence += 1
                continue
            gone = [append for append in batch.appends if append.future is not None and not append.is_wanted]
            if not gone:
                return sequence
            for append in gone:
                self._end(append, None)
            batch.prune()
            self._release_numbers()
        return None

    def _next_waiting(self) -> list[Append]:
        """The appends of the next batch. Cancelled ones are dropped."""
        taken: list[Append] = []
        entries = size = 0
        while self.waiting:
            append = self.waiting[0]
            if not append.is_wanted:
                self._end(self.waiting.popleft(), None)
                continue
            # An empty append is sent alone, so that it is rejected.
            is_plain = bool(append.entries) and not append.options
            is_small = is_plain and not append.is_alone and append.size <= _BATCH_BYTES
            if not taken and is_small and self.in_flight >= self.batch_threshold:
                # The next response releases it, with all that are queued by then.
                break
            entries, size = entries + len(append.entries), size + append.size
            if taken and not (
                is_small
                and entries <= _BATCH_ENTRIES
                and size <= _BATCH_BYTES
                and abs(append.deadline - taken[0].deadline) <= _BATCH_DEADLINE
            ):
                break
            held = min(append.size, IN_FLIGHT_BYTES)
            if not append.held and self.held + held > IN_FLIGHT_BYTES:
                # A response frees bytes.
                break
            self.held += held - append.held
            append.held = held
            taken.append(self.waiting.popleft())
            if not is_small:
                break
        return taken

    def _end(self, append: Append, outcome: Appended | SynodError | None) -> None:
        if append.future is not None and outcome is not None:
            self.outcomes.append((append.future, outcome))
        append.future = None
        self.held -= append.held
        append.held = 0

    def _end_all(self, batch: Batch, error: SynodError) -> None:
        for append in batch.appends:
            self._end(append, error)

    def appended(self, sequence: int, appended: Appended) -> None:
        """An attempt succeeded."""
        if not self._end_attempt(sequence):
            return
        if not self.is_draining:
            self.last_error = None
        batch, index = self.batches[sequence], appended.first_index
        if len(batch.appends) == 1:
            self._end(batch.appends[0], appended)
        else:
            for append in batch.appends:
                last = index + len(append.entries) - 1
                self._end(append, Appended(index, last, appended.duplicate))
                index = last + 1
        self._settle(batch)

    def _end_attempt(self, sequence: int) -> bool:
        batch = self.batches.get(sequence)
        if batch is None or batch.stage is not Stage.IN_FLIGHT:
            return False
        self.in_flight -= 1
        batch.stage = Stage.PENDING
        return True

    def failed(self, sequence: int, failed: AttemptError, now: float) -> None:
        """An attempt failed."""
        if not self._end_attempt(sequence):
            return
        batch = self.batches[sequence]
        kind = classify(failed, any("ack" in append.options for append in batch.appends))
        decided: type[SynodError] | None = None
        if kind is FailureKind.DECIDED:
            decided = DECISIONS[failed.reason]
        elif kind is FailureKind.REUSED:
            # A filler whose number the batch itself has used.
            decided = NotAppendedError
        elif kind is FailureKind.FORGOTTEN and failed.reason is not Reason.SESSION_EXPIRED:
            decided = OutcomeUnknownError
        if decided is not None:
            self._end_all(batch, failed.error(decided))
            return self._settle(batch)
        # A log that was recovered without its last entries knows fewer of the session's numbers than were acknowledged. No
        # later one will ever be the next. Numbers that were settled after this attempt was sent prove nothing: it may have
        # overtaken them while the member checked a condition.
        is_behind = failed.metadata.get("expected_sequence", sequence) <= batch.acknowledged
        self.is_expired = self.is_expired or kind is FailureKind.FORGOTTEN or is_behind
        if kind is FailureKind.REJECTED:
            if batch.split(failed):
                self.is_splitting = True
            else:
                self._end_all(batch, final_error(failed, batch.maybe))
        batch.maybe = batch.maybe or kind is FailureKind.MAYBE
        # A gap only follows from the failure of an earlier request, which has the cause and the retry hint.
        if failed.reason is Reason.SEQUENCE_GAP and self.is_draining and not self.is_expired:
            failed = self.last_error if self.last_error and self.last_error.is_retryable else failed
        # After its deadline an append is not retried, whatever the response suggests.
        for append in batch.appends:
            if append.deadline <= now:
                self._end(append, final_error(failed, batch.maybe))
        batch.prune()
        # A rejection concerns only its own append, and must not be reported as the cause of another's timeout.
        if kind is not FailureKind.REJECTED:
            self.last_error = failed
        self.is_draining = True
        return self._release_numbers()

    def _settle(self, batch: Batch) -> None:
        """The log has decided the batch. With the batches before it, it is forgotten here, and soon there."""
        batch.stage = Stage.SETTLED
        while (first := self.batches.get(self.first)) is not None and first.stage is Stage.SETTLED:
            del self.batches[self.first]
            self.first += 1

    def disconnected(self, failed: AttemptError) -> None:
        """The stream broke: what is in flight may have been appended."""
        for batch in self.batches.values():
            if batch.stage is Stage.IN_FLIGHT:
                batch.stage, batch.maybe = Stage.PENDING, True
                batch.prune()
        self.in_flight = 0
        self.is_draining = True
        self.last_error = failed

    def expire(self, now: float) -> None:
        """Fails the appends whose deadline has passed."""
        ends = []
        for batch in self.batches.values():
            # The member responds at the deadline, and may know that nothing was appended.
            is_in_flight = batch.stage is Stage.IN_FLIGHT
            grace = GRACE if is_in_flight else 0.0
            failed = no_response() if is_in_flight or self.last_error is None else self.last_error
            for append in batch.appends:
                if append.future is None:
                    continue
                if append.deadline + grace > now:
                    ends.append(append.deadline + grace)
                else:
                    self._end(append, final_error(failed, batch.maybe or is_in_flight))
            if batch.stage is Stage.PENDING:
                batch.prune()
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
        while (batch := self.batches.get(self.end - 1)) is not None:
            if batch.appends or batch.stage is not Stage.PENDING or batch.maybe:
                break
            self.end -= 1
            del self.batches[self.end]

    def drained(self) -> bool:
        """Resumes after a failure once no attempt is in flight. Returns whether to back off first."""
        if not self.is_draining or self.in_flight:
            return False
        self.is_draining = False
        self.send_from = self.first
        if self.is_splitting:
            self.is_splitting = False
            while (last := self.batches.get(self.end - 1)) and last.stage is Stage.PENDING and not last.maybe:
                self.waiting.extendleft(reversed(last.appends))
                self.end -= 1
                del self.batches[self.end]
        if not self.is_expired:
            return bool(self.batches)
        self.is_expired, self.session = False, None
        failed = self.last_error or transport("the session has expired")
        again: deque[Append] = deque()
        for _, batch in sorted(self.batches.items()):
            if batch.maybe:
                self._end_all(batch, failed.error(OutcomeUnknownError))
            again.extend(append for append in batch.appends if append.future is not None)
        self.batches = {}
        again.extend(self.waiting)
        self.waiting = again
        return False

    def abandon(self, failed: AttemptError) -> None:
        """Fails all appends, and forgets the session."""
        for batch in self.batches.values():
            self._end_all(batch, final_error(failed, batch.maybe or batch.stage is Stage.IN_FLIGHT))
        while self.waiting:
            self._end(self.waiting.popleft(), failed.error(NotAppendedError))
        self.batches, self.session, self.in_flight = {}, None, 0
        self.first = self.end = self.send_from = 1
        self.is_draining = self.is_expired = self.is_splitting = False
