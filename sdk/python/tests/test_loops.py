"""Aggregates, projections and the last entries."""

import asyncio
import threading
import time
from dataclasses import replace
from datetime import timedelta
from types import MappingProxyType

import pytest
from models import MemoryModel

from synod import Aggregate, CompactedError, ConditionFailedError, Last, Query, Reason, SynodError
from synod.aio import AsyncClient
from synod.testing import Cluster

pytestmark = pytest.mark.synod
COUNT = Aggregate(0, lambda count, _: count + 1)
QUERY = Query(tags=["a"])


def test_a_conflict_is_decided_again_until_the_timeout(synod_log):
    stream = synod_log.stream("a")

    def overtaken(count):
        if count != 2:
            stream.append("rival")
        return [str(count)]

    decision = stream.decide(COUNT, overtaken, type="decided")
    assert (decision.snapshot.state, decision.appended.last_index) == (2, 3)
    with pytest.raises(ConditionFailedError):
        stream.decide(COUNT, overtaken, timeout=5)
    assert [entry.text for entry in stream.load().entries if entry.text != "rival"] == ["2"]
    assert stream.decide(COUNT, lambda _: []).appended is None
    for result, options in [(None, {}), ("text", {}), ([], {"expected": 0}), ([], {"typo": 1})]:
        with pytest.raises((TypeError, ValueError)):
            stream.decide(COUNT, lambda _, result=result: result, **options)


def test_streams_do_not_share_the_initial_state(synod_log):
    mutating = Aggregate(list, lambda state, entry: state.append(entry.text) or state)
    for name in "ab":
        synod_log.stream(name).append(name)
        assert synod_log.stream(name).fold(mutating).state == [name]
    with pytest.raises(TypeError, match="initial must be a function"):
        Aggregate([], mutating.evolve)


@pytest.mark.parametrize("state", [object(), MappingProxyType({})])
def test_the_initial_state_is_not_copied(synod_log, state):
    assert synod_log.stream("a").fold(Aggregate(lambda: state, COUNT.evolve)).state is state


def test_a_snapshot_is_used_only_while_it_is_valid(synod_log):
    stream = synod_log.stream("a")
    stream.append("")
    marked = replace(stream.fold(COUNT), state=100)
    stream.append("")
    assert stream.decide(COUNT, lambda _: [], snapshot=marked).snapshot.state == 101
    with Cluster(1) as cluster, cluster.client() as other:
        assert other.stream("a").fold(COUNT, marked).state == 0
        with pytest.raises(SynodError, match="OTHER_LOG"):
            other.project(QUERY, MemoryModel(marked.position))
    stream.delete()
    stream.append("")
    assert stream.fold(COUNT, marked).state == 1


def test_a_projection_ends_with_the_error_of_its_model(synod_log):
    def fail(_):
        raise SynodError(Reason.NO_LEADER, "of the model")

    synod_log.stream("a").append("")
    for apply, message in [(fail, "of the model"), (lambda _: None, "the result of apply")]:
        with pytest.raises((SynodError, TypeError), match=message):
            synod_log.project(QUERY, MemoryModel(apply=apply), consumer="report")
        assert (synod_log.consumers.get("report").index, synod_log.lock("report").get().token) == (0, 0)


def test_a_projection_stops_while_it_waits_for_its_lock(synod_log):
    with synod_log.lock("report").acquire():
        threading.Timer(0.1, (stop := threading.Event()).set).start()
        synod_log.project(QUERY, MemoryModel(position=pytest.fail), consumer="report", stop=stop)


def test_the_last_entries_are_followed_by_new_ones(synod_log):
    subscriptions = []
    for tag in "abaaa":
        subscriptions.append(synod_log.stream("a").subscribe(Last(2), until=5))
        synod_log.stream(tag).append("")
    assert [[entry.index for entry in entries] for entries in subscriptions] == [[1, 3, 4, 5]] * 4 + [[3, 4, 5]]


def test_asyncio_has_the_same_loops(synod_cluster):
    async def run():
        async with AsyncClient() as log:
            stream, batches, texts = log.stream("a"), asyncio.Queue(), []

            async def apply(batch):
                await batches.put(batch.entries)
                return True

            projection = asyncio.create_task(log.project(QUERY, MemoryModel(apply=apply), consumer="c"))
            await asyncio.gather(*(stream.decide(COUNT, lambda count: [str(count)]) for _ in range(5)))
            while len(texts) < 5:
                texts += [entry.text for entry in await batches.get()]
            assert texts == list("01234")
            projection.cancel()
            with pytest.raises(asyncio.CancelledError):
                await projection
            assert await log.locks() == []
            assert [entry.text async for entry in await stream.subscribe(Last(2), until="tail")] == ["3", "4"]

    asyncio.run(asyncio.wait_for(run(), 60))


@pytest.mark.synod(retention={"maxAge": "1d", "rules": [{"truncate": True}]})
def test_the_loops_start_after_retention_has_passed_a_timer(synod_cluster, synod_log):
    stream, model = synod_log.stream("a"), MemoryModel()

    def append_and_expire():
        index, deadline = stream.append("").last_index, time.monotonic() + 60
        while synod_log.bounds().first_index <= index:
            assert time.monotonic() < deadline
            synod_cluster.advance_time(timedelta(days=2))
            time.sleep(0.1)

    append_and_expire()
    stream.append("", delay=timedelta(days=10_000))
    append_and_expire()
    stream.append("")
    assert [entry.index for entry in stream.subscribe(Last(20), until="tail")] == [4]
    assert [entry.index for entry in stream.subscribe(Last(20), retained_only=True, until="tail")] == [2, 4]

    with pytest.raises(CompactedError):
        synod_log.project(QUERY, MemoryModel(reset=pytest.fail))
    options = {"consumer": "report", "retained_only": True, "until": "tail"}
    synod_log.project(QUERY, model, **options)
    assert (model.indexes, synod_log.consumers.get("report").index) == ([2, 4], 4)
    # A rebuild.
    with pytest.raises(ZeroDivisionError):
        synod_log.project(QUERY, MemoryModel(apply=lambda _: 1 / 0), **options)
    assert synod_log.consumers.get("report").index == 1


def test_a_projection_that_hangs_gives_up_its_lock(synod_log):
    model = MemoryModel()

    def hang(_):
        # This call returns only when a second process has had the lock.
        del model.apply
        synod_log.project(QUERY, model, consumer="report", until="tail")
        return False

    model.apply = hang
    synod_log.stream("a").append("")
    synod_log.project(QUERY, model, consumer="report", until="tail", handler_timeout=0.1)
    assert model.indexes == [1]


def test_a_table_watch_resumes_after_an_index(synod_log):
    table = synod_log.table("t")
    table.put("a", "")
    with table.watch() as watch:
        first = watch.next()
    for key, expected in [(None, []), ("b", ["b"])]:
        last = table.put(key, "") if key else first.through
        for start in {"after": first.through}, {"position": first.position}:
            with table.watch(**start) as watch:
                update = watch.next()
            assert (update.reset, [row.key for row in update.rows], update.through) == (False, expected, last)
    with pytest.raises(SynodError, match="OTHER_LOG"):
        table.watch(after=1_000)


def test_a_table_watch_does_not_resume_in_another_log(synod_log):
    with synod_log.table("t").watch() as watch:
        position = watch.next().position
    with Cluster(1) as other, other.client() as log, pytest.raises(SynodError, match="OTHER_LOG"):
        log.table("t").watch(position=position)
