"""Random sequences of valid and invalid calls, cancellations, mutations of arguments and closes, with member faults and
restores. The valid calls must behave as if the others had not been made.

The seed is fixed. SYNOD_MISUSE_RUNS=200 runs that many sequences with a fresh seed.
"""

from __future__ import annotations

import asyncio
import os
import sys
import traceback
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import count

import pytest
from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule, run_state_machine_as_test

import synod
from synod import NewEntry, Reason, Resource
from synod.aio import AsyncClient, AsyncSubscription
from synod.machine import InvalidEntryError, Machine, Replica
from synod.testing import Cluster

RUNS = os.environ.get("SYNOD_MISUSE_RUNS")
NUMBERS = count()
BAD_INDEXES = [-1, 1.5, "1", True, 1 << 64, b"1"]
BAD_TIMEOUTS = [-1, 0, float("inf"), float("nan"), "1", True, 1e300]
BAD_TEXTS = [7, ["x"], "\ud800"]
BAD_ENTRIES = [*BAD_TEXTS, None, *(NewEntry("x", {"a": value}) for value in BAD_TEXTS)]
BAD_OPTIONS = {
    "condition": [synod.Condition(synod.Query.all(), index) for index in BAD_INDEXES],
    "fence": BAD_INDEXES,
    "minted_at": [*BAD_INDEXES, 1],
    "timeout": BAD_TIMEOUTS,
    "key": BAD_TEXTS,
    "mintedAt": [1],
}
REJECTED = [
    ([], {}, (Reason.INVALID, Resource.ENTRY)),
    ([NewEntry("x", {"no name": ""})], {}, (Reason.INVALID, Resource.UNSPECIFIED)),
    (["x"], {"key": ""}, (Reason.INVALID, Resource.UNSPECIFIED)),
    (["x"], {"key": bytes(9 << 20)}, (Reason.TOO_LARGE, Resource.REQUEST)),
    (["x"], {"condition": synod.Condition.last_index_is(1 << 60)}, (Reason.BEYOND_TAIL, Resource.UNSPECIFIED)),
    ([bytes((1 << 20) + 1)], {}, (Reason.TOO_LARGE, Resource.ENTRY)),
    ([""] * 20_000, {}, (Reason.TOO_LARGE, Resource.REQUEST)),
]


class Echo(Machine):
    """Counts the entries but for junk, and returns each payload."""

    def __init__(self) -> None:
        self.count = 0

    def apply(self, entry: synod.Entry) -> bytes:
        if entry.payload.startswith(b"junk"):
            raise InvalidEntryError()
        self.count += 1
        return entry.payload

    def snapshot(self) -> bytes:
        return b"%d" % self.count

    def restore(self, state: bytes) -> None:
        self.count = int(state)


@dataclass
class Pending:
    payloads: list[bytes]
    future: Future
    has_key: bool = False
    #: It was cancelled or has a short timeout, so it may be missing.
    is_optional: bool = False


@dataclass
class Reader:
    entries: AsyncSubscription
    due: int


def unique(prefix: bytes = b"entry") -> bytes:
    return b"%s %d" % (prefix, next(NUMBERS))


def fails_with(reason: Reason, call) -> None:
    with pytest.raises(synod.SynodError) as failed:
        call()
    assert failed.value.reason is reason


class Misuse(RuleBasedStateMachine):
    """The model is `self.model`, the expected log."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self.cluster = cluster
        self.pending: list[Pending] = []
        self.rejected: list[tuple[Future, Reason]] = []
        self.faults, self.restores = 1, 1
        self.log: synod.Client | None = None

    @initialize()
    def start(self) -> None:
        self.connect(None)
        self.model = [entry.payload for entry in self.log.read()]

    def connect(self, log_id: str | None) -> None:
        self.aio = AsyncClient(self.cluster.sockets[0], timeout=60, log_id=log_id)
        self.log = self.aio._blocking
        self.replica = Replica(self.log, Echo(), checkpoint_every=50)
        self.readers: list[Reader] = []

    def teardown(self) -> None:
        if self.log is None:
            return
        with self.log:
            if isinstance(sys.exc_info()[1], (Exception, pytest.fail.Exception)):
                # Hypothesis may only report that a failure did not repeat.
                return traceback.print_exc()
            self.settle()
            for reader in self.readers:
                while reader.due <= len(self.model):
                    self.delivered(reader, reader.entries._stream.next(timeout=60))

    @rule(size=st.integers(1, 3), times=st.sampled_from([1, 1, 20]), has_key=st.booleans(), has_headers=st.booleans())
    def append_and_overwrite(self, size: int, times: int, has_key: bool, has_headers: bool) -> None:
        for _ in range(times):
            payloads = [unique() for _ in range(size)]
            buffers, headers, key = [bytearray(data) for data in payloads], {"h": "v"}, bytearray(unique())
            entries = [NewEntry(buffer, headers) if has_headers else buffer for buffer in buffers]
            self.pending.append(Pending(payloads, self.log.submit(entries, key=key if has_key else None), has_key))
            headers["no name"] = "invalid"
            for mutable in (*buffers, key, entries):
                mutable.clear()

    @rule(timeout=st.sampled_from([None, 1e-6, 0.002]))
    def abandon_append(self, timeout: float | None) -> None:
        payload = unique()
        future = self.log.submit([payload], timeout=timeout)
        if timeout is None:
            future.cancel()
        self.pending.append(Pending([payload], future, is_optional=True))

    @rule(case=st.sampled_from(range(len(REJECTED))))
    def rejected_append(self, case: int) -> None:
        entries, options, kind = REJECTED[case]
        self.rejected.append((self.log.submit(entries, **options), kind))

    @rule(pick=st.integers(0, 6), entry=st.sampled_from(BAD_ENTRIES), api=st.integers(0, 2))
    def invalid_appends(self, pick: int, entry: object, api: int) -> None:
        append = (self.log.append, self.aio.append, self.replica.propose)[api]
        calls = [partial(append, "x", **{name: values[pick % len(values)]}) for name, values in BAD_OPTIONS.items()]
        for call in (*calls, partial(append, entry), partial(self.log.submit, ["x", entry])):
            with pytest.raises((TypeError, ValueError)):
                call()

    @rule(index=st.sampled_from(BAD_INDEXES), timeout=st.sampled_from(BAD_TIMEOUTS), text=st.sampled_from(BAD_TEXTS))
    def invalid_requests(self, index, timeout, text) -> None:
        log = self.log
        for call in (
            lambda: log.read(index),
            lambda: log.read(limit=index),
            lambda: log.subscribe(index),
            lambda: log.subscribe(until=index),
            lambda: log.subscribe(give_up_after=timeout),
            lambda: log.tail(timeout=timeout),
            lambda: log.not_before(index),
            lambda: log.consumers.register(text),
            lambda: log.checkpoints.save(index, b""),
            lambda: log.checkpoints.save(1, text),
            lambda: self.replica.query(len, timeout=timeout),
        ):
            with pytest.raises((TypeError, ValueError)):
                call()

    @rule(is_junk=st.booleans())
    def propose(self, is_junk: bool) -> None:
        self.settle()
        command = unique(b"junk" if is_junk else b"command")
        if is_junk:
            with pytest.raises(InvalidEntryError) as invalid:
                self.replica.propose(command)
            assert invalid.value.index == len(self.model) + 1
        else:
            assert self.replica.propose(command) == command
        self.model.append(command)
        assert self.replica.query(lambda echo: echo.count) == sum(not data.startswith(b"junk") for data in self.model)

    @rule()
    def subscribe(self) -> None:
        self.settle()
        self.readers.append(Reader(AsyncSubscription(self.log.subscribe("now")), len(self.model) + 1))

    @precondition(lambda self: self.readers)
    @rule(uses_aio=st.booleans(), timeout=st.sampled_from([0, 0.0005, 0.01]), which=st.integers(0, 9))
    def wait_briefly(self, uses_aio: bool, timeout: float, which: int) -> None:
        reader = self.readers[which % len(self.readers)]
        try:
            if uses_aio:
                entry = asyncio.run(asyncio.wait_for(anext(reader.entries), timeout))
            else:
                entry = reader.entries._stream.next(timeout=timeout)
        except TimeoutError:
            return
        except synod.SynodError as error:
            assert error.reason is Reason.DEADLINE
            return
        self.settle()
        self.delivered(reader, entry)

    def delivered(self, reader: Reader, entry: synod.Entry) -> None:
        assert (entry.index, entry.payload) == (reader.due, self.model[reader.due - 1])
        reader.due += 1

    @precondition(lambda self: self.readers)
    @rule()
    def close_subscription(self) -> None:
        entries = self.readers.pop(0).entries
        entries.close()
        assert list(entries._stream) == []

    @rule(timeout=st.sampled_from([0.0001, 0.002]))
    def cancel_requests(self, timeout: float) -> None:
        async def cancel() -> None:
            for request in (self.aio.tail, self.aio.subscribe, self.aio.checkpoints.fetch):
                with suppress(asyncio.TimeoutError):
                    await asyncio.wait_for(request(), timeout)

        asyncio.run(cancel())

    @rule()
    def close_with_appends_in_flight(self) -> None:
        self.settle()
        self.append_and_overwrite(1, 20, has_key=False, has_headers=False)
        log_id = self.log.log_id()
        self.log.close()
        assert all(pending.future.done() for pending in self.pending)
        self.everything_fails(Reason.CLOSED)
        self.connect(log_id)

    def everything_fails(self, reason: Reason) -> None:
        log, replica = self.log, self.replica
        for call in (lambda: log.append("x"), lambda: log.append("x", key="x"), log.tail, log.subscribe, replica.wait):
            fails_with(reason, call)
        fails_with(reason, lambda: replica.propose("x"))
        fails_with(reason, lambda: replica.query(id, local=True))
        for reader in self.readers:
            fails_with(reason, lambda reader=reader: list(reader.entries._stream))

    @precondition(lambda self: self.faults)
    @rule(member=st.integers(0, 2), is_kill=st.booleans())
    def fault(self, member: int, is_kill: bool) -> None:
        self.faults -= 1
        self.append_and_overwrite(1, 20, has_key=False, has_headers=False)
        (self.cluster.kill if is_kill else self.cluster.pause)(member)
        self.abandon_append(0.002)
        self.append_and_overwrite(2, 1, has_key=True, has_headers=True)
        (self.cluster.start if is_kill else self.cluster.resume)(member)

    @precondition(lambda self: self.restores)
    @rule()
    def restore(self) -> None:
        self.restores -= 1
        self.settle()
        self.cluster.backup()
        self.log.append("undone")
        self.cluster.restore()
        self.everything_fails(Reason.OTHER_LOG)
        self.log.close()
        self.connect(None)

    @rule()
    def settle(self) -> None:
        """Waits for all appends, checks the new entries, and adds them to the model."""
        for future, (reason, resource) in self.rejected:
            # An attempt that a fault interrupted leaves the outcome unknown, but the reason is the same.
            fails_with(reason, future.result)
            assert future.exception().resource is resource
        for pending in self.pending:
            if not pending.is_optional:
                pending.future.result()
        # The session is ordered: after this append no abandoned one can enter the log.
        marker = unique()
        self.pending.append(Pending([marker], self.log.submit([marker])))
        self.pending[-1].future.result()
        actual = [entry.payload for entry in self.log.read(len(self.model) + 1)]
        ordered, keyed = [], set()
        for pending in self.pending:
            future, is_present = pending.future, pending.payloads[0] in actual
            if future.cancelled() or isinstance(future.exception(), synod.OutcomeUnknownError):
                ordered += pending.payloads if is_present else []
            elif future.exception() is None:
                first = future.result().first_index - len(self.model) - 1
                assert actual[first : first + future.result().count] == pending.payloads
                (keyed.update if pending.has_key else ordered.extend)(pending.payloads)
        assert [payload for payload in actual if payload not in keyed] == ordered
        assert len(actual) == len(ordered) + len(keyed)
        self.model += actual
        self.pending, self.rejected = [], []


def test_misuse_does_not_affect_valid_calls(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("ERROR", "synod")
    options = settings(
        max_examples=int(RUNS or 6),
        stateful_step_count=40,
        derandomize=RUNS is None,
        database=None,
        deadline=None,
        # A sequence depends on the timing of real processes, so it cannot be shrunk.
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    with Cluster() as cluster:
        run_state_machine_as_test(lambda: Misuse(cluster), settings=options)
