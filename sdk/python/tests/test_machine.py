"""The replicated machine: what its replicas agree on, and what happens when a machine fails."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

import pytest
from models import eventually

import synod
from synod.aio import AsyncClient, AsyncReplica
from synod.machine import AlreadyAppliedError, Machine, MachineFailedError, Replica, ResultUnknownError
from synod.testing import Cluster


class Counter(Machine):
    """Adds what is appended."""

    def __init__(self) -> None:
        self.sum = 0

    def apply(self, entry: synod.Entry) -> int:
        self.sum += int(entry.payload)
        return self.sum

    def snapshot(self) -> bytes:
        return str(self.sum).encode()

    def restore(self, state: bytes) -> None:
        self.sum = int(state)


@pytest.fixture
def cluster():
    """A log of its own: a machine takes every entry as a command."""
    with Cluster(1) as cluster:
        yield cluster


def test_replicas_agree_and_results_are_exact() -> None:
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster())
        logs = [stack.enter_context(cluster.client(member)) for member in range(3)]
        first, second, third = (stack.enter_context(Replica(log, Counter(), checkpoint_every=5)) for log in logs)
        assert [first.propose("1"), second.propose("10"), third.propose("100")] == [1, 11, 111]
        # A retry returns the result of the first time.
        assert [first.propose("1000", key="once"), second.propose("1000", key="once")] == [1111, 1111]
        assert third.query(lambda counter: counter.sum) == 1111
        for _ in range(1_000):
            first.propose("0")
            if logs[0].checkpoints.list()[-1].index:
                break
        with Replica(logs[1], Counter()) as later:
            assert later.checkpoint >= 5
            assert later.query(lambda counter: counter.sum) == 1111
            with pytest.raises(AlreadyAppliedError) as lost:
                later.propose("1000", key="once")
            assert lost.value.index == 4


def test_system_entries_are_not_applied(cluster: Cluster) -> None:
    with cluster.client(0) as log, Replica(log, Counter()) as replica:
        job, queue = log.append("1", type="job").last_index, log.queue("jobs")
        queue.create(synod.Query(types=["job"]))
        queue.cancel([job])
        assert [entry.system for entry in log.read(raw=True)] == [False, True]
        assert replica.query(lambda counter: counter.sum) == 1
        assert replica.propose("2") == 3


class Gated(Counter):
    """Blocks in `apply` until the gate opens."""

    def __init__(self) -> None:
        super().__init__()
        self.entered, self.gate = threading.Event(), threading.Event()

    def apply(self, entry: synod.Entry) -> int:
        self.entered.set()
        assert self.gate.wait(60)
        return super().apply(entry)


def test_a_machine_that_fails_stops_its_replica(cluster: Cluster) -> None:
    with cluster.client() as log, Replica(log, Counter()) as replica:
        assert replica.propose("1") == 1
        for call in (lambda: replica.propose("no number"), lambda: replica.query(id, local=True), replica.wait):
            with pytest.raises(MachineFailedError, match=r"apply\(\) failed at index 2") as stopped:
                call()
            assert isinstance(stopped.value.__cause__, ValueError)


@pytest.mark.parametrize("name", ["apply", "snapshot", "restore", "restore_from", "digest", "scratch"])
def test_an_async_method_is_rejected(name: str) -> None:
    async def method(*_: Any) -> None: ...

    with synod.Client("/nowhere") as log, pytest.raises(TypeError, match=f"machine.{name} must be a synchronous"):
        Replica(log, type("Async", (Counter,), {name: method})())


def test_a_wrong_result_of_the_machine_stops_the_replica(cluster: Cluster) -> None:
    async def later() -> None: ...

    with cluster.client() as log:
        log.append("1")
        for name, index, method in (("snapshot", 0, lambda _: "text"), ("apply", 1, lambda *_: later())):
            with (
                pytest.raises(MachineFailedError, match=f"{name}.. failed at index {index}: TypeError"),
                Replica(log, type("Wrong", (Counter,), {name: method})(), checkpoint_every=1) as replica,
            ):
                replica.wait(timeout=60)


def test_a_slow_replay_delays_neither_the_start_nor_a_timeout(cluster: Cluster) -> None:
    with cluster.client() as log:
        log.append("1")
        machine = Gated()
        with Replica(log, machine) as replica:
            assert machine.entered.wait(60)
            with pytest.raises(synod.SynodError, match="DEADLINE"):
                replica.query(id, local=True, timeout=0.1)
            with pytest.raises(ResultUnknownError) as unknown:
                replica.propose("10", timeout=2)
            assert (unknown.value.index, unknown.value.reason) == (2, synod.Reason.DEADLINE)
            assert not isinstance(unknown.value, AlreadyAppliedError)
            machine.gate.set()
            assert replica.query(lambda counter: counter.sum) == 11


def test_a_proposal_ends_with_its_replica(cluster: Cluster) -> None:
    machine = Gated()
    with cluster.client() as log, Replica(log, machine) as replica, ThreadPoolExecutor(3) as pool:
        log.append("1")
        assert machine.entered.wait(60)
        proposal, waiter = pool.submit(replica.propose, "1"), pool.submit(replica.wait)
        pool.submit(replica.close)
        with pytest.raises(synod.SynodError, match="CLOSED"):
            proposal.result(60)
        assert waiter.result(60) is None
        machine.gate.set()


def test_a_restart_resets_a_used_machine(cluster: Cluster) -> None:
    machine = Counter()
    with cluster.client() as log:
        for total in (1, 2, 3):
            with Replica(log, machine) as replica:
                assert replica.propose("1") == total
        assert log.checkpoints.fetch()[1] == b"0"


def test_closing_a_replica_cancels_its_appends(cluster: Cluster) -> None:
    async def work() -> None:
        async with AsyncClient(cluster.sockets[0]) as log, await AsyncReplica.start(log, Counter()) as replica:
            cluster.kill(0)
            proposal = replica.propose("1")
            await replica.close()
            with pytest.raises(synod.OutcomeUnknownError, match="CLOSED"):
                await proposal
            cluster.start(0)
            assert (await log.append("2")).first_index == 1

    asyncio.run(work())


def test_closing_the_client_waits_for_the_appends_of_proposals(cluster: Cluster) -> None:
    async def work() -> None:
        async with AsyncClient(cluster.sockets[0]) as log, await AsyncReplica.start(log, Counter()) as replica:
            cluster.pause(0)
            proposal, closing = replica.propose("1"), asyncio.create_task(log.close())
            with pytest.raises(synod.SynodError, match="CLOSED"):
                await replica.wait()
            cluster.resume(0)
            await closing
            with pytest.raises(ResultUnknownError) as unknown:
                await proposal
            assert (unknown.value.index, unknown.value.reason) == (1, synod.Reason.CLOSED)

    asyncio.run(work())


def test_a_failing_machine_does_not_cancel_a_submitted_append(cluster: Cluster) -> None:
    async def work() -> None:
        machine = Gated()
        async with AsyncClient(cluster.sockets[0]) as log, await AsyncReplica.start(log, machine) as replica:
            await log.append("no number")
            assert machine.entered.wait(60)
            cluster.pause(0)
            proposal = replica.propose("1")
            machine.gate.set()
            with pytest.raises(MachineFailedError):
                await replica.wait()
            cluster.resume(0)
            with pytest.raises(ResultUnknownError, match="failed at index 1") as unknown:
                await proposal
            assert unknown.value.index == 2

    asyncio.run(work())


def test_a_task_that_is_cancelled_before_it_starts_appends_nothing(cluster: Cluster) -> None:
    async def work() -> None:
        async with AsyncClient(cluster.sockets[0]) as log, await AsyncReplica.start(log, Counter()) as replica:
            cluster.pause(0)
            calls = (log.append("1"), log.append("1", key="key"), replica.propose("1"))
            tasks = [asyncio.create_task(call) for call in calls]
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(log.append("1"), 0)
            cluster.resume(0)
            assert (await asyncio.create_task(log.append("2"))).first_index == 1

    asyncio.run(work())


def test_waiting_for_the_own_replica_is_an_error(cluster: Cluster) -> None:
    with cluster.client() as log, Replica(log, Counter()) as replica:
        with pytest.raises(RuntimeError, match="its own replica"):
            replica.query(lambda _: replica.propose("1"))
        assert replica.propose("1") == 1
        replica.query(lambda _: replica.close())


def test_a_failed_start_leaves_nothing_running(cluster: Cluster) -> None:
    machine = Counter()
    with cluster.client() as log:
        cluster.kill(0)
        with pytest.raises(synod.SynodError, match="cannot be reached"):
            Replica(log, machine, timeout=0.5)
        cluster.start(0)
        with Replica(log, Counter()) as other:
            assert other.propose("1") == 1
        assert machine.sum == 0


def test_a_failed_checkpoint_is_logged_and_retried(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    save, errors = synod.Checkpoints._save_file, [synod.SynodError(synod.Reason.DISK_FULL, "full")]

    def fails_once(*arguments: Any) -> synod.Checkpoint:
        if errors:
            raise errors.pop()
        return save(*arguments)

    with cluster.client() as log, Replica(log, Counter(), checkpoint_every=1) as replica:
        monkeypatch.setattr(synod.Checkpoints, "_save_file", fails_once)
        replica.propose("1")
        eventually(lambda: replica.checkpoint == 1)
        assert "cannot save a checkpoint" in caplog.text


def test_results_are_given_up_although_proposals_are_always_in_flight(cluster: Cluster) -> None:
    with cluster.client(0) as log, Replica(log, Counter()) as replica, ThreadPoolExecutor(8) as pool:
        results = list(pool.map(lambda _: replica.propose("1"), range(3_000)))
        assert sorted(results) == list(range(1, 3_001))
        # All that were in flight at one time, and those that are retained for retries.
        assert len(replica._state._results) <= 1_024 + 8
