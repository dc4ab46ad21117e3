"""The requests that commands need, and what the application cannot break."""

from __future__ import annotations

import asyncio

import pytest

import synod
from synod import _group
from synod._batcher import Batcher
from synod._connection import Connection
from synod.aio import AsyncClient
from synod.v1 import log_pb2

COUNT = synod.Aggregate(0, lambda count, _: count + 1)


@pytest.fixture
def reads(monkeypatch):
    """The read requests of all clients."""
    sent, attempt, join = [], Connection.attempt, Batcher.join

    def counted(self, scope, method, request, timeout):
        response = attempt(self, scope, method, request, timeout)
        if isinstance(request, log_pb2.ReadRequest):
            sent.append(request)
        return response

    def joined(self, load):
        sent.append(load.request)
        join(self, load)

    monkeypatch.setattr(Connection, "attempt", counted)
    monkeypatch.setattr(Batcher, "join", joined)
    return sent


@pytest.mark.parametrize(("cache_bytes", "whole_loads"), [(1 << 20, 1), (500, 5), (0, 5)])
def test_of_a_remembered_stream_only_the_new_entries_are_read(synod_cluster, reads, cache_bytes, whole_loads):
    with synod.Client(synod_cluster.sockets[0], decide_cache_bytes=cache_bytes) as log:
        stream = log.stream(f"remembered:{cache_bytes}")
        stream.append_many(["x"] * 100)
        assert [stream.decide(COUNT, lambda _: ["x"]).snapshot.state for _ in range(5)] == [100, 101, 102, 103, 104]
    assert len(reads) == 5
    assert sum(not read.position for read in reads) == whole_loads


@pytest.mark.parametrize(("cache_bytes", "consistency"), [(1 << 20, "sequential"), (0, "linearizable")])
def test_a_command_loads_from_its_own_member_unless_that_is_turned_off(
    synod_cluster, monkeypatch, cache_bytes, consistency
):
    loads, join = [], Batcher.join
    monkeypatch.setattr(Batcher, "join", lambda self, load: loads.append(self._consistency) or join(self, load))

    async def main():
        async with AsyncClient(synod_cluster.sockets[0], decide_cache_bytes=cache_bytes) as log:
            await log.stream(f"async:{cache_bytes}").decide(COUNT, lambda _: ["x"])

    asyncio.run(main())
    with synod.Client(synod_cluster.sockets[0], decide_cache_bytes=cache_bytes) as log:
        log.stream(f"blocking:{cache_bytes}").decide(COUNT, lambda _: ["x"])
    assert loads == [consistency] * 2


def test_a_stream_that_can_expire_is_loaded_once_for_each_command(synod_log, reads):
    stream = synod_log.stream("expiring")
    transient = [synod.NewEntry("x", type="synod.transient")]
    stream.append_many(transient)
    stream.decide(COUNT, lambda _: transient)
    reads.clear()
    assert [stream.decide(COUNT, lambda _: transient).snapshot.state for _ in range(3)] == [2, 3, 4]
    assert len(reads) == 3
    assert synod_log._commands.cache.take("expiring").can_expire


def test_changes_to_states_and_entries_are_not_remembered(synod_log):
    def vandal(state, entry):
        state.append(entry.headers.get("name"))
        entry.headers["name"] = "changed"
        return state

    stream, entries = synod_log.stream("vandalized"), [synod.NewEntry("x", {"name": "ada"}), "y"]
    stream.append_many(entries * 40)
    for count in range(40, 44):
        decision = stream.decide(synod.Aggregate(list, vandal), lambda _: entries)
        assert decision.snapshot.state == ["ada", None] * count
        decision.snapshot.state.clear()
    assert stream.decide(COUNT, lambda _: ["z"]).snapshot.state == 88


def test_a_nested_decision_ends(synod_log):
    stream = synod_log.stream("nested")

    def outer(count):
        if count == 0:
            stream.decide(COUNT, lambda _: ["inner"])
        return ["outer"]

    assert stream.decide(COUNT, outer).snapshot.state == 1
    assert not synod_log._commands.turns._queues


def test_tasks_share_messages_and_a_cancelled_one_gives_up_its_turn(synod_cluster, monkeypatch):
    lengths, encode = [], _group.encode
    monkeypatch.setattr(_group, "encode", lambda *args: lengths.append(len(args[1])) or encode(*args))
    monkeypatch.setattr("synod._turns.LEASE", 600)

    async def main():
        async with AsyncClient(synod_cluster.sockets[0]) as log:
            # The appends wait for a session.
            log._blocking._appender._is_opening = True
            appends = [log.stream(f"task:{number}").append("x", type="added", expected=0) for number in range(64)]
            log._blocking._appender._open_session()
            await asyncio.gather(*appends)
            assert lengths[0] == 64
            tasks = [asyncio.create_task(log.stream("task:0").decide(COUNT, lambda _: ["x"])) for _ in range(4)]
            await asyncio.sleep(0)
            tasks[0].cancel()
            tasks[2].cancel()
            assert [(await task).snapshot.state for task in tasks[1::2]] == [1, 2]

    asyncio.run(main())


def test_stop_iteration_reaches_the_caller_as_it_is(synod_log):
    with pytest.raises(StopIteration):
        synod_log.stream("exhausted").decide(COUNT, lambda _: [next(iter([]))])
