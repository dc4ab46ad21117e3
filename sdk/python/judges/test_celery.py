"""What the broker promises beyond Celery's own tests: timers, leases, priorities and failovers."""

import os
import signal
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from datetime import timedelta
from pathlib import Path

import pytest
from kombu import Exchange, Queue
from tasks import LEASE, app, note

import synod


@pytest.fixture
def broker(synod_cluster, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("runs").touch()
    with app.connection() as connection:
        yield connection


@contextmanager
def worker(*options):
    """A prefork worker, which is killed with its children at the end."""
    env = {**os.environ, "C_FORCE_ROOT": "1", "PYTHONPATH": os.pathsep.join(sys.path)}
    command = [sys.executable, "-m", "celery", "--quiet", "--app", "tasks", "worker", *options]
    with subprocess.Popen(command, env=env, start_new_session=True) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def runs(at_least):
    deadline = time.monotonic() + 120
    while len(names := Path("runs").read_text().split()) < at_least:
        assert time.monotonic() < deadline, names
        time.sleep(0.1)
    return names


@pytest.mark.synod(replicas=3)
def test_delayed_and_long_tasks_run_once_through_a_failover(synod_cluster, broker, monkeypatch):
    leader = synod_cluster.leader()
    monkeypatch.setenv("SYNOD_SOCKET", synod_cluster.sockets[leader - 1])
    note.apply_async(["long", "finish"], connection=broker)
    # Each chain's second task is published by a child that was forked while the parent's threads were running.
    with worker("--concurrency=2", "--max-tasks-per-child=1") as process, synod.Client() as log:
        runs(1)
        for number in range(5):
            note.apply_async([f"a{number}"], countdown=2 * LEASE, link=note.si(f"b{number}"), connection=broker)
        synod_cluster.kill(leader)
        runs(11)
        Path("finish").touch()
        process.terminate()
        assert process.wait(120) == 0
        assert sorted(runs(11)) == [*(f"{letter}{number}" for letter in "ab" for number in range(5)), "long"]
        assert log.queue("celery/celery/0").get().acknowledged == 11


def test_priorities_across_queues_and_a_worker_that_dies(broker, synod_log):
    for name, queue, priority in [("low", "a", 9), ("middle", "b", 4), ("high", "a", 0)]:
        note.apply_async([name, "finish" if name == "low" else None], queue=queue, priority=priority, connection=broker)
    synod_log.append("no message", tags=["celery:queue/a/0"])
    with worker("--concurrency=1", "--queues=a,b"):
        assert runs(3) == ["high", "middle", "low"]
        while synod_log.queue("celery/b/3").get().backlog:
            time.sleep(0.1)
    with worker("--concurrency=1", "--queues=a"):
        assert runs(4)[3:] == ["low-again"]
    assert synod_log.queue("celery/a/0").get().dead_letters == 1


@pytest.mark.synod(retention={"rules": [{"types": ["celery.message"], "maxAge": "1h"}]})
def test_a_delayed_task_waits_in_the_log_and_outlives_finished_ones(synod_cluster, synod_log, broker):
    channel = broker.default_channel
    for countdown in (None, 86_400):
        note.apply_async(["purged"], countdown=countdown, connection=broker)
    assert channel.queue_purge("celery") == 2
    note.apply_async(["later"], countdown=86_400, connection=broker)
    assert channel.basic_get("celery") is None
    synod_cluster.advance_time(timedelta(days=2))
    deadline = time.monotonic() + 120
    while any("purged" in entry.text for entry in synod_log.load(synod.Query(types=["celery.message"])).entries):
        assert time.monotonic() < deadline
        synod_cluster.advance_time(timedelta(days=2))
    (job,) = synod_log.queue("celery/celery/0").claim(10, wait=60)
    assert "later" in job.entry.text


@pytest.mark.parametrize("is_temporary", [False, True])
def test_another_connection_routes_by_a_binding_and_a_message_is_requeued(broker, is_temporary):
    queue = Queue("images", Exchange("media", "topic"), "image.*", auto_delete=is_temporary)
    with broker.SimpleQueue(queue) as images, app.connection() as other:
        for key in ("video.cut", "image.resize"):
            other.Producer().publish(key, exchange="media", routing_key=key)
        images.get(timeout=60).requeue()
        again = images.get(timeout=60)
        assert (again.payload, again.delivery_info["redelivered"]) == ("image.resize", True)
