"""The rules of docs/reference/sdk-contract.md that the conformance suite cannot express."""

from __future__ import annotations

import asyncio
import io
import os
import queue
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime

import pytest

import synod
from synod import NewEntry, Reason
from synod.aio import AsyncClient
from synod.testing import Cluster


def eventually(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def sockets() -> set[str]:
    links = set()
    for descriptor in os.listdir("/proc/self/fd"):
        # Another thread may have closed it since the listing.
        with suppress(FileNotFoundError):
            links.add(os.readlink(f"/proc/self/fd/{descriptor}"))
    return {link for link in links if "socket:" in link}


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda log: log.append(NewEntry("x", {"a": 1})), r"entry.headers\['a'\] must be a str, not int"),
        (lambda log: log.append("x", headers={}), r"append\(\) has no option 'headers': pass NewEntry"),
        (lambda log: log.append("x", mintedAt=1), r"no option 'mintedAt'.*minted_at"),
        (lambda log: log.append("x", key=4711), "key must be bytes or a str, not int"),
        (lambda log: log.append("x", fence=-1), "fence must be between 0"),
        (lambda log: log.append("x", timeout=float("inf")), "timeout must be"),
        (lambda log: log.append_many(["x", 7]), r"entries\[1\] must be bytes or a str"),
        (lambda log: log.append_many("text"), "entries must be a list"),
        (lambda log: log.append_many({"a": 1}), "entries must be a list"),
        (lambda log: log.append_many(text for text in "ab"), "entries must be a list"),
        (lambda log: log.read(0), "start must be between 1"),
        (lambda log: log.read(reverse="no"), "reverse must be a bool"),
        (lambda log: log.subscribe("3"), "start must be an index"),
        (lambda log: log.subscribe(datetime.min), "start must have a time zone"),
        (lambda log: log.subscribe("now", consumer="c"), "start and consumer exclude each other"),
        (lambda log: log.tail(consistency="fresh"), "consistency must be"),
        (lambda log: log.checkpoints.save(1, io.StringIO()), "state must be bytes or a seekable binary file"),
        (lambda log: log.on_connection(asyncio.sleep), "listener must be a function, and not async"),
    ],
)
def test_an_invalid_argument_is_named(call: Callable[[synod.Client], object], message: str) -> None:
    with synod.Client("/nowhere") as log, pytest.raises((TypeError, ValueError), match=message):
        call(log)


def test_a_future_callback_may_wait_for_the_client(synod_cluster: Cluster, synod_log: synod.Client) -> None:
    indexes: queue.Queue[int] = queue.Queue()
    synod_cluster.pause(0)
    first = synod_log.submit(["first"])
    first.add_done_callback(lambda _: 1 / 0)
    first.add_done_callback(lambda _: indexes.put(synod_log.append("second").first_index))
    synod_cluster.resume(0)
    assert indexes.get(timeout=60) == first.result().first_index + 1


def test_a_listener_may_raise_and_close_the_client(synod_cluster: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    closed = threading.Event()
    with synod_cluster.client() as log:
        log.on_connection(lambda _: 1 / 0)
        log.tail()
        eventually(lambda: "ZeroDivisionError" in caplog.text)
        log.on_connection(lambda _: (log.close(), closed.set()))
        assert closed.wait(60)


def test_close_releases_threads_and_sockets(synod_cluster: Cluster) -> None:
    threads, before = set(threading.enumerate()), sockets()
    log = synod_cluster.client()
    log.on_connection(lambda _: None)
    log.submit(["a"]).add_done_callback(lambda _: None)
    log.checkpoints.fetch()
    entries, _roles = log.subscribe(1 << 60), log.watch_role()
    with pytest.raises(synod.SynodError, match="DEADLINE"):
        entries.next(timeout=0)
    assert sockets() - before
    log.close()
    assert [thread for thread in set(threading.enumerate()) - threads if thread.name.startswith("synod")] == []
    # gRPC ends its own a moment later.
    eventually(lambda: set(threading.enumerate()) <= threads and sockets() <= before)


def test_an_idle_subscription_has_no_thread(synod_log: synod.Client) -> None:
    before = threading.active_count()
    subscriptions = [synod_log.subscribe("now") for _ in range(100)]
    assert threading.active_count() - before < len(subscriptions) / 2


def test_a_waiting_asyncio_subscription_has_no_thread(synod_cluster: Cluster) -> None:
    async def work() -> None:
        threads, before = threading.active_count(), sockets()
        async with AsyncClient(synod_cluster.sockets[0]) as log:
            waits = [asyncio.create_task((await log.subscribe("now")).next()) for _ in range(200)]
            await log.tail()
            assert threading.active_count() - threads < 10
            await log.append("to all")
            assert {entry.text for entry in await asyncio.gather(*waits)} == {"to all"}
            opened = sockets() - before
        # grpc.aio has a task for each RPC, which ends when its poller thread has delivered the cancellation. No API
        # waits for that.
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        # Before any wait: a Cython coroutine loses its name when it finishes.
        assert [task for task in tasks if "_handle_status_once_received" not in repr(task)] == []
        await asyncio.wait_for(asyncio.gather(*tasks), 30)
        # grpc.aio keeps a pair of sockets to wake the loop.
        eventually(lambda: len(sockets() & opened) <= 2)

    asyncio.run(work())


def test_a_connection_error_has_only_its_cause() -> None:
    with synod.Client("/nowhere") as log, pytest.raises(synod.SynodError, match="cannot be reached: unix:/nowhere"):
        log.tail(timeout=0.5)


def test_a_failed_read_does_not_look_finished() -> None:
    with synod.Client("/nowhere") as log:
        entries = log.read(timeout=0.1)
        for _ in range(2):
            with pytest.raises(synod.SynodError):
                next(entries)


def test_a_subscription_fails_at_its_timeout_or_gives_up(synod_cluster: Cluster, synod_log: synod.Client) -> None:
    entries = synod_log.subscribe("now", give_up_after=0.5)
    synod_cluster.kill(0)
    for call in (entries.next, entries.next, lambda: synod_log.subscribe(timeout=2)):
        with pytest.raises(synod.SynodError) as failed:
            call()
        assert failed.value.reason is Reason.TRANSPORT


def test_a_paused_member_is_noticed(synod_cluster: Cluster) -> None:
    leader = synod_cluster.leader()
    with synod_cluster.client(leader) as log, log.watch_role() as roles:
        assert next(roles).leads
        synod_cluster.pause(leader)
        # gRPC's default takes more than 60 s.
        assert not roles.next(timeout=50).leads


def test_a_file_is_saved_from_its_start(synod_log: synod.Client) -> None:
    file = io.BytesIO()
    file.write(b"state")
    index = synod_log.append("entry").last_index
    synod_log.checkpoints.save(index, file)
    assert synod_log.checkpoints.fetch(index)[1] == b"state"


def test_asyncio_timeouts_lose_no_entry(synod_cluster: Cluster) -> None:
    async def work() -> None:
        async with AsyncClient(synod_cluster.sockets[0]) as log, await log.subscribe("now") as entries:
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(entries), 0.05)
            await log.append("after the timeout")
            assert (await anext(entries)).text == "after the timeout"

    asyncio.run(work())


def test_asyncio_appends_are_copied_and_ordered_at_the_call(synod_cluster: Cluster) -> None:
    async def work() -> None:
        async with AsyncClient(synod_cluster.sockets[0]) as log:
            buffer, appends = bytearray(1), []
            for buffer[0] in b"abcde":
                appends.append(log.append(buffer))
            first = [await append for append in reversed(appends)][-1].first_index
            assert [entry.text async for entry in log.read(first)] == list("abcde")

    asyncio.run(work())
