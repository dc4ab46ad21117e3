"""The test cases that the library `eventsourcing` publishes for persistence modules, and what they leave out."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import timedelta

import pytest
from eventsourcing.dcb import tests as dcb_cases
from eventsourcing.dcb.api import DCBEvent
from eventsourcing.dcb.application import DCBApplication
from eventsourcing.persistence import IntegrityError, OperationalError, ProgrammingError, StoredEvent
from eventsourcing.tests import persistence as cases
from eventsourcing.tests.application import BankAccounts
from eventsourcing.utils import Environment

from synod import eventsourcing as module

ENV = {"PERSISTENCE_MODULE": "synod.eventsourcing"}


class OnSynod:
    kind = module.SynodApplicationRecorder

    @pytest.fixture(autouse=True)
    def connect(self, synod_log):
        self.log = synod_log

    def create_recorder(self):
        return self.kind(self.log, "test")


class TestAggregates(OnSynod, cases.AggregateRecorderTestCase):
    kind = module.SynodAggregateRecorder


class TestApplications(OnSynod, cases.ApplicationRecorderTestCase):
    test_subscribe = cases.ApplicationRecorderTestCase.optional_test_insert_subscribe


class TestOrder(OnSynod, cases.NonInterleavingNotificationIDsBaseCase):
    pass


class TestTracking(OnSynod, cases.TrackingRecorderTestCase):
    kind = module.SynodTrackingRecorder


class TestProcesses(OnSynod, cases.ProcessRecorderTestCase):
    kind = module.SynodProcessRecorder


class TestDCB(OnSynod, dcb_cases.DCBRecorderTestCase):
    kind = module.SynodDCBRecorder

    def test_append_read(self):
        self._test_append_read(self.create_recorder())

    def test_append_subscribe(self):
        self._test_append_subscribe(self.create_recorder())


def test_one_writer_of_a_version_wins(synod_log):
    recorder = module.SynodAggregateRecorder(synod_log, "test")
    with ThreadPoolExecutor(8) as pool:
        writes = [pool.submit(recorder.insert_events, [StoredEvent("a", 1, "t", b"")]) for _ in range(8)]
    assert sum(isinstance(write.exception(), IntegrityError) for write in writes) == 7
    assert len(recorder.select_events("a")) == 1


def test_ranges_of_a_long_aggregate_and_many_aggregates_at_once(synod_log):
    recorder = module.SynodAggregateRecorder(synod_log, "test")
    events = [StoredEvent("a", version, "t", b"") for version in range(200)]
    recorder.insert_events(events + [StoredEvent(f"other {number}", 1, "t", b"") for number in range(130)])
    assert recorder.select_events("a", gt=9, limit=3) == events[10:13]
    assert recorder.select_events("a", lte=50, desc=True, limit=2) == [events[50], events[49]]
    assert recorder.select_events("a", desc=True) == events[::-1]


def test_applications_share_a_log_and_an_aggregate_can_be_erased(synod_log):
    with closing(BankAccounts(env=ENV)) as bank, closing(DCBApplication(env=ENV)) as dcb:
        events = [DCBEvent("t", b"", ["b", "a"]), DCBEvent("t", b"", [])]
        dcb.recorder.append(events)
        erased = bank.open_account("Ann", "ann@example.com")
        synod_log.stream(f"bankaccounts:{erased}").delete(erase=True)
        kept = bank.open_account("Bob", "bob@example.com")
        bank.credit_account(kept, 5)
        for version in (2, 1):
            bank.take_snapshot(kept, version)
        assert (bank.get_balance(kept), erased in bank.repository) == (5, False)
        assert [one.originator_id for one in bank.recorder.select_notifications(1, 10)] == [kept, kept]
        with bank.recorder.subscribe() as notifications:
            assert next(notifications).originator_id == kept
        assert [one.event for one in dcb.recorder.read()] == events


def test_readers_continue_past_a_purged_stream(synod_cluster, synod_log):
    recorder, dcb = module.SynodApplicationRecorder(synod_log, "test"), module.SynodDCBRecorder(synod_log, "dcb")
    names = ["seen", "erased", "kept"]
    seen = recorder.insert_events([StoredEvent(name, 1, "t", b"") for name in names])[0]
    kept = dcb.append([DCBEvent("t", b"", [name]) for name in names])
    for category in ("test", "dcb"):
        synod_log.stream(f"{category}:erased").delete(erase=True)
    deadline = time.monotonic() + 120
    while any(entry.tombstone for entry in synod_log.read()):
        assert time.monotonic() < deadline
        synod_cluster.advance_time(timedelta(days=20))
    with recorder.subscribe(gt=seen) as notifications, dcb.subscribe(after=kept - 2) as events:
        assert (next(notifications).originator_id, next(events).position) == ("kept", kept)
        recorder.insert_events([StoredEvent("new", 1, "t", b"")])
        assert next(notifications).originator_id == "new"
    assert list(notifications) == []
    assert [event.position for event in dcb.read(after=kept - 2)] == [kept]


@pytest.mark.synod(retention={"maxAge": "1h", "rules": [{"truncate": True}]})
def test_readers_do_not_skip_what_the_default_retention_has_removed(synod_cluster, synod_log):
    dcb = module.SynodDCBRecorder(synod_log, "dcb")
    dcb.append([DCBEvent("t", b"", ["a"])] * 3)
    deadline = time.monotonic() + 120
    while list(synod_log.stream("dcb:a").read(retained_only=True)):
        assert time.monotonic() < deadline
        synod_log.append("newer")
        synod_cluster.advance_time(timedelta(days=2))
    for read in (dcb.read, dcb.subscribe):
        with pytest.raises(OperationalError, match="COMPACTED"):
            next(read(after=1))
    with pytest.raises(ProgrammingError, match="category: bank"):
        module.SynodFactory(Environment("bank"))


@pytest.mark.synod(
    retention={
        "rules": [
            {"category": "aged", "maxAge": "1h"},
            {"category": "compacted.dcb", "keepLast": 5},
            {"category": "idle.tracking", "maxIdle": "1h"},
            {"category": "safe", "keep": "forever"},
            {"category": "safe.snapshots", "maxAge": "1h"},
            {"category": "safe.tracking", "keepLast": 1},
        ]
    }
)
def test_a_rule_that_removes_events_or_positions_is_rejected(synod_cluster):
    for name in ("aged", "compacted", "idle"):
        with pytest.raises(ProgrammingError, match=f"category: {name}"):
            module.SynodFactory(Environment(name))
    module.SynodFactory(Environment("safe")).close()


@pytest.mark.parametrize("name", ["SYNOD_SOCKET", "BANKACCOUNTS_SYNOD_SOCKET"])
def test_the_socket_of_an_application_overrides_the_endpoint_of_the_process(synod_cluster, monkeypatch, name):
    monkeypatch.delenv("SYNOD_SOCKET")
    monkeypatch.setenv("SYNOD_ENDPOINT", "https://another-log.invalid:1")
    with closing(BankAccounts(env={**ENV, name: synod_cluster.sockets[0]})) as bank:
        bank.open_account("Ann", "ann@example.com")
