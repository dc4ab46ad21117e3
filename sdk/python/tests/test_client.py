"""The client against real members. What every SDK does is in the conformance suite; here is what is Python's own."""

from __future__ import annotations

import asyncio
import os
import pickle
import signal
import subprocess
import sys
import threading
from concurrent.futures import wait

import pytest

import synod
from synod.aio import AsyncClient
from synod.testing import Cluster
from synod.v1 import errors_pb2


def test_the_reasons_are_those_of_the_protocol() -> None:
    assert {f"REASON_{reason}" for reason in synod.Reason} == set(errors_pb2.Reason.keys())


def test_an_error_survives_pickle() -> None:
    error = synod.ConditionFailedError(synod.Reason.CONDITION_FAILED, "entry 7 matches", metadata={"conflict": 7})
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), copy.reason, copy.conflict, str(copy)) == (type(error), error.reason, 7, str(error))


def test_an_invalid_socket_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SYNOD_SOCKET", raising=False)
    with pytest.raises(ValueError, match="SYNOD_SOCKET is not set"):
        synod.Client()
    with pytest.raises(ValueError, match="107 bytes"):
        synod.Client("/" + "x" * 107)


def test_threads_append_once_across_a_killed_leader(synod_cluster: Cluster, synod_log: synod.Client) -> None:
    begin = synod_log.tail() + 1
    killed = threading.Event()
    places: dict[str, int] = {}

    def work(worker: int) -> None:
        for number in range(20):
            if number == 10:
                killed.wait()
            text = f"{worker}.{number}"
            places[text] = synod_log.append(text, timeout=60).first_index

    threads = [threading.Thread(target=work, args=(worker,)) for worker in range(64)]
    for thread in threads:
        thread.start()
    synod_cluster.kill(synod_cluster.leader())
    killed.set()
    synod_cluster.heal_all()
    for thread in threads:
        thread.join()
    entries = {entry.payload.decode(): entry.index for entry in synod_log.read(begin)}
    assert entries == places
    assert len(entries) == 64 * 20 == synod_log.tail() - begin + 1


def test_a_subscription_can_be_closed_while_it_is_read(synod_log: synod.Client) -> None:
    subscription = synod_log.subscribe("now")
    entries: list[synod.Entry] = []
    reader = threading.Thread(target=lambda: entries.extend(subscription))
    reader.start()
    while not entries:
        synod_log.append("one more")
    subscription.close()
    reader.join(10)
    assert not reader.is_alive()


def test_a_closed_client_says_so(synod_cluster: Cluster) -> None:
    log = synod_cluster.client()
    log.append("a")
    log.close()
    log.close()
    for call in (lambda: log.append("b"), log.tail, lambda: next(log.subscribe()), log.checkpoints.fetch):
        with pytest.raises(synod.SynodError, match="closed"):
            call()


def test_a_program_may_end_without_closing_the_client(synod_cluster: Cluster) -> None:
    program = "import synod; log = synod.Client(); log.append('a'); next(log.subscribe()); log.submit(['b'])"
    done = run(synod_cluster, "-W", "error", "-c", program)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_a_client_stays_with_its_process(synod_cluster: Cluster) -> None:
    with synod_cluster.client() as log:
        log.append("a")
        child = os.fork()
        if child == 0:
            # Nothing of the test may run twice, and nothing may run for ever.
            signal.alarm(30)
            code = 1
            try:
                log.append("b")
            except synod.NotAppendedError:
                code = 7
            finally:
                os._exit(code)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 7
        log.append("c")


def test_a_cancelled_append_does_not_delay_the_end() -> None:
    log = synod.Client("/nowhere")
    append = log.submit(["a"])
    assert append.cancel()
    assert wait([append], timeout=30).done == {append}, "close would wait for it until its own time is over"
    log.close()


def run(cluster: Cluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, *arguments]
    environment = {"SYNOD_SOCKET": cluster.sockets[0]}
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)


def test_asyncio(synod_cluster: Cluster) -> None:
    async def work() -> None:
        async with AsyncClient(synod_cluster.sockets[0]) as log:
            places = await asyncio.gather(*(log.append(f"{number}") for number in range(500)))
            first = places[0].first_index
            assert [place.first_index for place in places] == list(range(first, first + 500))
            texts = [entry.payload async for entry in await log.subscribe(first, until="tail")]
            assert texts == [str(number).encode() for number in range(500)]
            assert [entry.payload async for entry in log.read(first, limit=500)] == texts
            assert await log.tail(consistency=synod.StaleBounded(0)) == first + 499
            assert (await log.consumers.register("aio")).created
            await log.consumers.delete("aio")
            async for role in await log.watch_role():
                assert role.fencing_epoch > 0
                break
            with pytest.raises(synod.ConditionFailedError):
                await log.append("never", condition=synod.Condition.last_index_is(first))
            with pytest.raises(synod.SynodError, match="NOT_FOUND/CONSUMER"):
                await log.subscribe(consumer="nobody")

    asyncio.run(work())


def test_the_faults_of_the_cluster(synod_cluster: Cluster, synod_log: synod.Client) -> None:
    synod_log.append("before")
    synod_cluster.slow(1, 20)
    synod_cluster.cut(2)
    members = synod_cluster.members()
    assert (members[1]["slow_ms"], members[2]["is_cut"]) == (20, True)
    synod_cluster.heal(1)
    synod_cluster.heal(2)
    synod_cluster.pause(2)
    assert synod_cluster.members()[2]["state"] == "paused"
    synod_log.append("meanwhile", timeout=60)
    synod_cluster.resume(2)
    assert synod_cluster.leader() in range(3)


def test_an_interrupted_close_ends_the_appends(monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr("synod._appends.wait", interrupt)
    log = synod.Client("/nonexistent/synod.sock", timeout=600)
    future = log.submit(["x"])
    with pytest.raises(KeyboardInterrupt):
        log.close()
    assert future.exception(timeout=0).reason is synod.Reason.CLOSED
