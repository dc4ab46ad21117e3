"""What the conformance suite cannot arrange for locks, tables and delays."""

from __future__ import annotations

import asyncio
import threading
from contextlib import contextmanager
from datetime import datetime, timedelta, timezone

import pytest

import synod
from synod._errors import AttemptError, transport
from synod.aio import AsyncClient
from synod.testing import Cluster
from synod.v1.tables_pb2 import WatchTableResponse


def test_a_table_watch_resumes_or_starts_again() -> None:
    lost, trimmed = transport("lost"), AttemptError(synod.Reason.COMPACTED, "trimmed")
    script = [("partial", None, lost), ("a", 5, lost), ("b", 6, trimmed), ("partial", None, trimmed), ("c", 9, trimmed)]

    @contextmanager
    def open_stream(_scope, _method, request):
        if not script:
            raise trimmed
        key, through, end = script.pop(0)
        yield [WatchTableResponse(rows=[{"key": key, "value": b"%d" % request.after}], through=through)]
        raise end

    with synod.Client("/nowhere") as log:
        log._connection.stream = open_stream
        watch, values = log.table("t").watch(), {}
        for copy in ({"a": b"0"}, {"a": b"0", "b": b"5"}, {"c": b"0"}):
            next(watch).apply_to(values)
            assert values == copy
        with pytest.raises(synod.CompactedError):
            next(watch)


def test_a_lock_that_a_cancelled_task_never_received_is_released(synod_cluster: Cluster) -> None:
    async def work() -> None:
        async with AsyncClient(synod_cluster.sockets[0]) as log:
            lock, acquired = log.lock("raced"), threading.Event()
            acquire = lock._blocking.acquire
            lock._blocking.acquire = lambda **options: (acquire(**options), acquired.set())[0]
            task = asyncio.create_task(lock.acquire(ttl=3600))
            await asyncio.sleep(0)
            # This blocks the loop, so the task cannot take the result.
            assert acquired.wait(30)
            task.cancel()
            async with await log.lock("raced").acquire(timeout=30) as held:
                assert task.cancelled() and not held.lost.is_set()
            assert held.lost.is_set() and (await lock.get()).token == 0

    asyncio.run(work())


def test_a_due_time_needs_a_time_zone(synod_log: synod.Client) -> None:
    due = datetime(2100, 1, 1, tzinfo=timezone(timedelta(hours=9)))
    with pytest.raises(ValueError, match="time zone"):
        synod_log.append("x", at=due.replace(tzinfo=None))
    assert next(synod_log.read(synod_log.append("x", at=due).first_index)).due_time == due


def test_settings_take_a_timedelta(synod_log: synod.Client) -> None:
    hour = timedelta(hours=1)
    queue = synod_log.queue("jobs")
    queue.create(synod.Query(types=["job"]), lease=hour, job_timeout=2 * hour, backoff=hour / 60, max_backoff=hour)
    config = queue.get().config
    assert (config.lease, config.job_timeout, config.backoff, config.max_backoff) == (3600, 7200, 60, 3600)
    with synod_log.lock("a").acquire(ttl=hour):
        assert synod_log.lock("a").get().ttl == 3600
    synod_log.consumers.register("a", expiry=hour)
    assert synod_log.consumers.get("a").expiry == 3600
    with pytest.raises(ValueError, match="lease must be more than 0"):
        queue.create(synod.Query(types=["job"]), lease=-hour)
