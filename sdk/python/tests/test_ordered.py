"""The session's rules against a model of the log, under random losses, rejections, expiries, deadlines and cancellations."""

from __future__ import annotations

import random
from collections import Counter, deque
from concurrent.futures import CancelledError, Future
from dataclasses import dataclass, field

import pytest

from synod import NotAppendedError, OutcomeUnknownError, Reason, Resource, _group
from synod._errors import UNAVAILABLE, AttemptError, SynodError, transport
from synod._keyed import Keyed, KeyedAppend
from synod._ordered import Append, Appended, Ordered
from synod.v1 import log_pb2

SEEDS = 600
GONE = AttemptError(Reason.FORGOTTEN, "the session expired", 9, resource=Resource.SESSION)
#: An entry above the model's size limit.
OVERSIZED = b"oversized"


def rejection(reason: Reason, code: int = 9, **metadata: int) -> AttemptError:
    return AttemptError(reason, reason.value, code, not_appended=True, metadata=metadata)


@dataclass
class Log:
    """What the log does with numbered calls (docs: design/appends.md, "Sessions")."""

    entries: list[bytes] = field(default_factory=list)
    session: int = 0
    next: int = 1
    outcomes: dict[int, tuple[bytes, Appended | AttemptError]] = field(default_factory=dict)
    #: Stands for a lowered size limit of a request.
    request_entries: int = 4_096

    def open(self) -> int:
        self.session, self.next, self.outcomes = self.session + 1, 1, {}
        return self.session

    def apply(self, request) -> Appended | AttemptError:
        call = request.session
        if call.session != self.session:
            return GONE
        for number in [number for number in self.outcomes if number <= call.acknowledged]:
            del self.outcomes[number]
        payloads = [entry.payload for entry in request.entries]
        content = repr((payloads, bool(request.conditions) and request.conditions[0].after)).encode()
        if call.sequence > self.next:
            return rejection(Reason.SEQUENCE_GAP, expected_sequence=self.next)
        if call.sequence < self.next:
            if call.sequence not in self.outcomes:
                return AttemptError(Reason.FORGOTTEN, "forgotten", 9, resource=Resource.SEQUENCE)
            known, outcome = self.outcomes[call.sequence]
            if known != content:
                return AttemptError(Reason.CONFLICT, "reused", 9, resource=Resource.KEY, not_appended=True)
            return Appended(outcome.first_index, outcome.last_index, True) if isinstance(outcome, Appended) else outcome
        if OVERSIZED in payloads:
            return rejection(Reason.TOO_LARGE, 8)
        if len(request.entries) > self.request_entries:
            return rejection(Reason.TOO_LARGE, 3)
        outcome: Appended | AttemptError
        if request.conditions and request.conditions[0].after != len(self.entries):
            outcome = rejection(
                Reason.BEYOND_TAIL if request.conditions[0].after > len(self.entries) else Reason.CONDITION_FAILED
            )
        else:
            self.entries.extend(payloads)
            outcome = Appended(len(self.entries) - len(request.entries) + 1, len(self.entries), False)
        self.next += 1
        self.outcomes[call.sequence] = (content, outcome)
        return outcome


class World:
    """The rules, the log, and what is on its way between them."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.now = 0.0
        self.outcomes: deque = deque()
        self.ordered = Ordered(self.outcomes)
        self.log = Log()
        self.sent: list = []
        #: Requests whose response nobody waits for. They may still get into the log.
        self.strays: list = []
        self.callers: list[tuple[list[bytes], Future]] = []

    def submit(self) -> None:
        payloads = [b"%d.%d" % (len(self.callers), part) for part in range(self.random.choice([1, 1, 1, 2, 3]))]
        options = {"conditions": [{"after": len(self.log.entries)}]} if self.random.random() < 0.1 else {}
        future: Future = Future()
        deadline = self.now + self.random.choice([1.0, 5.0, 50.0])
        self.ordered.push(Append(payloads, options, 100, deadline, future))
        self.callers.append((payloads, future))

    def send(self) -> None:
        if self.ordered.drained():
            self.now += 0.01
        if self.ordered.session is None and self.ordered.waiting:
            self.ordered.opened(self.log.open())
        while (call := self.ordered.take(self.now)) is not None:
            self.sent.append(call[:2])

    def respond(self, is_calm: bool) -> None:
        """The member responds to one of the first requests."""
        sequence, request = self.sent.pop(0 if is_calm else self.random.randrange(min(3, len(self.sent))))
        chance = 1.0 if is_calm else self.random.random()
        if chance < 0.03:
            outcome: Appended | AttemptError = rejection(Reason.NO_LEADER, UNAVAILABLE)
        elif chance < 0.05:
            outcome = rejection(Reason.DISK_FULL, 8)
        elif chance < 0.10:
            self.strays.append(request)
            outcome = AttemptError(Reason.OUTCOME_UNKNOWN, "unknown", UNAVAILABLE)
        else:
            outcome = self.log.apply(request)
        if isinstance(outcome, Appended):
            self.ordered.appended(sequence, outcome)
        else:
            self.ordered.failed(sequence, outcome, self.now)

    def happen(self) -> None:
        chance = self.random.random()
        if chance < 0.35:
            self.submit()
        elif chance < 0.85 and self.sent:
            self.respond(is_calm=False)
        elif chance < 0.87:
            self.strays.extend(request for _, request in self.sent)
            self.sent.clear()
            self.ordered.disconnected(transport("cut"))
        elif chance < 0.90 and self.strays:
            self.log.apply(self.strays.pop(self.random.randrange(len(self.strays))))
        elif chance < 0.905:
            self.log.open()
        elif chance < 0.92 and self.callers:
            self.random.choice(self.callers[-5:])[1].cancel()
        else:
            self.now += self.random.choice([0.01, 0.1, 1.0])
            self.ordered.expire(self.now)
        self.send()
        self.deliver()

    def deliver(self) -> None:
        while self.outcomes:
            future, outcome = self.outcomes.popleft()
            if not future.cancelled():
                future.set_exception(outcome) if isinstance(outcome, SynodError) else future.set_result(outcome)

    def finish(self) -> None:
        while self.ordered.has_work():
            self.send()
            if self.sent:
                self.respond(is_calm=True)
            self.deliver()
        for request in self.strays:
            self.log.apply(request)

    def check(self) -> dict[str, int]:
        counts = {"appended": 0, "rejected": 0, "unknown": 0, "cancelled": 0}
        last, present = 0, Counter(self.log.entries)
        for payloads, future in self.callers:
            times = {present[payload] for payload in payloads}
            assert len(times) == 1, "all or none"
            assert times <= {0, 1}, "never twice"
            try:
                place = future.result(timeout=0)
            except CancelledError:
                counts["cancelled"] += 1
            except NotAppendedError as error:
                assert times == {0}, f"{payloads} was rejected and is in the log"
                assert error.reason is not Reason.CONFLICT, "a number was given to two calls"
                counts["rejected"] += 1
            except OutcomeUnknownError:
                counts["unknown"] += 1
            else:
                assert self.log.entries[place.first_index - 1 : place.last_index] == payloads
                assert place.first_index > last, "in the order of the calls"
                last = place.last_index
                counts["appended"] += 1
        return counts


def run(seed: int) -> dict[str, int]:
    world = World(seed)
    if seed % 3 == 0:
        world.log.request_entries = 2
    for _ in range(300):
        world.happen()
    world.finish()
    return world.check()


def test_every_answer_is_true() -> None:
    total: dict[str, int] = {}
    for seed in range(SEEDS):
        try:
            counts = run(seed)
        except BaseException as error:
            error.add_note(f"seed {seed}") if hasattr(error, "add_note") else None
            raise
        for name, count in counts.items():
            total[name] = total.get(name, 0) + count
    # Every end of an append was met often.
    assert min(total.values()) > SEEDS, total


def test_the_model_finds_a_number_that_is_given_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    """A mutant: a call that may have been appended gives its number back."""

    def _release_numbers(self: Ordered) -> None:
        while (
            (call := self.numbered.get(self.end - 1)) is not None and not call.future and call.stage.name == "PENDING"
        ):
            self.end -= 1
            del self.numbered[self.end]

    monkeypatch.setattr(Ordered, "_release_numbers", _release_numbers)
    with pytest.raises(AssertionError):
        for seed in range(SEEDS):
            run(seed)


def test_the_model_finds_an_append_that_is_taken_out_too_late(monkeypatch: pytest.MonkeyPatch) -> None:
    """A mutant: an append whose caller got a rejection is sent again instead of a filler."""
    content, first_contents = Append.content, {}
    monkeypatch.setattr(Append, "content", lambda self: first_contents.setdefault(self, content(self)))
    with pytest.raises(AssertionError):
        # Without a size limit: the mutant would send an oversized append forever.
        for seed in range(1, SEEDS, 3):
            run(seed)


def test_a_log_that_lost_its_last_entries_gets_a_new_session() -> None:
    """A recovery can lose acknowledged entries, and with them the session's last numbers (docs: operate/recover.md)."""
    world = World(0)

    def append(payload: bytes) -> Future:
        future: Future = Future()
        world.ordered.push(Append([payload], {}, 100, 9.0, future))
        world.finish()
        return future

    for payload in (b"1", b"2", b"3"):
        append(payload).result(timeout=0)
    world.log.entries, world.log.next = world.log.entries[:1], 2
    world.log.outcomes = {number: outcome for number, outcome in world.log.outcomes.items() if number < 2}
    assert append(b"4").result(timeout=0).first_index == 2


def test_a_sequence_gap_that_arrives_after_the_overtaken_response_keeps_the_session() -> None:
    ordered = Ordered(deque())
    ordered.opened(7)
    for sequence in (1, 2):
        ordered.push(Append([b"x"], {}, 65, 9.0, Future()))
        assert ordered.take(0)[0] == sequence
    ordered.appended(1, Appended(1, 1, False))
    ordered.failed(2, rejection(Reason.SEQUENCE_GAP, expected_sequence=1), 0)
    assert ordered.session == 7


def test_a_group_ends_at_a_limit_or_at_another_deadline() -> None:
    shapes = [(30, 65)] * 258 + [(1, 128 << 10)] * 3
    appends = [_group.Outgoing(0, log_pb2.AppendRequest(), deadline, size) for deadline, size in shapes]
    assert [len(group) for group in _group.split(appends, 0)] == [256, 2, 2, 1]


def test_calls_by_key_that_time_out_make_room_once_the_stream_breaks() -> None:
    outcomes: deque[tuple[Future, Appended | SynodError]] = deque()
    keyed = Keyed(outcomes)
    for _ in range(3):
        keyed.push(KeyedAppend(log_pb2.AppendRequest(), 8 << 20, 1.0, Future()))
    assert keyed.take() and keyed.take() and not keyed.take()
    keyed.expire(9.0)
    keyed.disconnected(transport("the member does not respond"), 15.0)
    assert (len(outcomes), keyed.bytes) == (3, 0)


def test_a_rejected_append_fails_alone() -> None:
    world = World(0)
    futures: list[Future] = [Future() for _ in range(5)]
    for payload, deadline, future in zip([b"a", OVERSIZED, b"b", b"c", b"d"], [9, 9, 9, 20, 20], futures, strict=True):
        world.ordered.push(Append([payload], {}, 65, deadline, future))
    world.finish()
    assert world.log.entries == [b"a", b"b", b"c", b"d"]
    assert futures.pop(1).exception(0).reason is Reason.TOO_LARGE
    assert [future.result(0).first_index for future in futures] == [1, 2, 3, 4]
    assert world.ordered.held == 0


def test_a_gap_does_not_hide_the_rejection_that_caused_it() -> None:
    ordered = Ordered(deque())
    ordered.opened(1)
    for _ in range(2):
        ordered.push(Append([b"x"], {}, 1, 5.0, Future()))
        ordered.take(0.0)
    ordered.failed(1, rejection(Reason.QUOTA_EXCEEDED, 8), 0.0)
    ordered.failed(2, rejection(Reason.SEQUENCE_GAP, 9), 0.0)
    ordered.expire(6.0)
    assert [error.reason for _, error in ordered.outcomes] == [Reason.QUOTA_EXCEEDED] * 2


def test_a_timeout_does_not_report_the_rejection_of_another_append() -> None:
    ordered = Ordered(deque())
    ordered.opened(1)
    for _ in range(2):
        ordered.push(Append([b"x"], {}, 1, 5.0, Future()))
        ordered.take(0.0)
    ordered.failed(1, rejection(Reason.NO_LEADER, UNAVAILABLE), 0.0)
    ordered.failed(2, rejection(Reason.FENCED, 9), 0.0)
    ordered.expire(6.0)
    assert [error.reason for _, error in ordered.outcomes] == [Reason.FENCED, Reason.NO_LEADER]


def test_an_error_states_one_outcome() -> None:
    ordered = Ordered(deque())
    ordered.opened(1)
    ordered.push(Append([b"sent"], {}, 1, 5.0, Future()))
    ordered.take(0.0)
    ordered.failed(1, AttemptError(Reason.OUTCOME_UNKNOWN, "retry with the session", UNAVAILABLE), 0.0)
    ordered.push(Append([b"never sent"], {}, 1, 5.0, Future()))
    ordered.expire(6.0)
    sent, unsent = (str(error) for _, error in ordered.outcomes)
    assert sent.startswith("it may have been appended") and "session" not in sent
    assert unsent.startswith("not appended: ") and unsent.endswith("(NO_LEADER)")
