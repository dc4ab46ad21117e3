"""Copies that a deletion, a redaction or an expiry makes out of date, and replicas that share their log."""

import asyncio
import subprocess
from dataclasses import replace

import pytest
from models import MemoryModel, eventually

from synod import Aggregate, CompactedError, Last, Query, SynodError
from synod.aio import AsyncClient
from synod.machine import Machine, Replica

pytestmark = pytest.mark.synod
TEXTS = Aggregate("", lambda state, entry: state + entry.text)
ORDERS = Query(categories=["order"])


def purge(cluster):
    subprocess.run(
        [cluster.program, "admin", "purge", "--data-dir", cluster.directory / "dev-0"], check=True, timeout=60
    )


def test_a_load_begins_again_after_an_erasure_between_its_pages(synod_log, monkeypatch):
    stream, read_page = synod_log.stream("a"), synod_log._batchers.linearizable.page
    stream.append_many(["x"] * 2000)

    def erase_before_the_second_page(request, timeout):
        if getattr(request, "from") > 1:
            monkeypatch.setattr(synod_log._batchers.linearizable, "page", read_page)
            stream.delete(erase=True)
            stream.append("new")
        return read_page(request, timeout)

    monkeypatch.setattr(synod_log._batchers.linearizable, "page", erase_before_the_second_page)
    assert stream.fold(TEXTS).state == "new"


@pytest.mark.synod(retention={"rules": [{"category": "cart", "maxIdle": "1h"}]})
def test_a_snapshot_learns_of_a_redaction_and_of_an_expiry(synod_cluster, synod_log):
    cart = synod_log.stream("cart:1")
    cart.append("address", tags=["user:1"])
    snapshot, events = cart.fold(TEXTS), cart.subscribe(2)
    synod_log.stream("user:1").delete(erase=True)
    snapshot = cart.fold(TEXTS, snapshot)
    assert snapshot.state == ""
    assert cart.fold(TEXTS, replace(snapshot, state="kept")).state == "kept"
    synod_cluster.advance_time(7200)
    synod_cluster.advance_time(7200)
    assert events.next(timeout=60).tombstone == "idle"
    with pytest.raises(CompactedError, match="expired"):
        cart.fold(TEXTS, snapshot)


def test_tombstones_are_not_among_the_last_entries(synod_log):
    synod_log.stream("order:1").append("kept")
    synod_log.stream("order:2").delete()
    assert synod_log.subscribe(Last(1), query=ORDERS).next(timeout=60).text == "kept"


@pytest.mark.parametrize("uses_asyncio", [False, True])
def test_a_projection_that_is_out_of_date_fails_or_is_rebuilt(synod_cluster, synod_log, uses_asyncio):
    async def project_on_loop(*arguments, **options):
        async with AsyncClient() as log:
            await log.project(*arguments, **options)

    def project():
        if uses_asyncio:
            asyncio.run(project_on_loop(ORDERS, model, consumer="report", until="tail"))
        else:
            synod_log.project(ORDERS, model, consumer="report", until="tail")
        return model.indexes

    def reset(previous):
        assert previous == model.stored
        model.stored, model.indexes = "", []
        return True

    model = MemoryModel()
    for name in ("order:1", "order:2"):
        synod_log.stream(name).append("")
    assert project() == [1, 2]
    synod_log.consumers.delete("report")
    synod_log.stream("order:1").delete()
    purge(synod_cluster)
    with pytest.raises(CompactedError):
        project()
    model.reset = reset
    assert project() == [2]


class Counter(Machine):
    def __init__(self, count=0):
        self.count = count

    def apply(self, entry):
        self.count += 1
        return self.count

    def snapshot(self):
        return b"%d" % self.count

    def restore(self, state):
        self.count = int(state)


def test_a_replica_follows_a_query_from_its_own_position(synod_cluster, synod_log):
    synod_log.stream("other:1").append("")
    synod_log.stream("other:1").delete()
    purge(synod_cluster)
    options = {"query": Query(types=["add"]), "checkpoint_name": "counter"}
    with Replica(synod_log, Counter(), **options) as replica:
        assert replica.propose("", type="add") == 1
        position = synod_log.log_id(), replica.applied
        with pytest.raises(ValueError, match="does not match"):
            replica.propose("")
    for kind in ("other", "add", "other"):
        last = synod_log.append("", type=kind).last_index
    with Replica(synod_log, Counter(100), position=position, **options) as replica:
        assert replica.query(lambda counter: counter.count) == 101
        eventually(lambda: replica.applied == last)
    with pytest.raises(SynodError, match="OTHER_LOG"):
        Replica(synod_log, Counter(), position=("other", 1), **options)
