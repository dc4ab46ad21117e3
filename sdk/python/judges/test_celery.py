"""What the broker promises beyond Celery's own tests: timers, leases, priorities, failovers and grants."""

import json
import os
import signal
import socket
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest
from kombu import Exchange, Queue
from kombu.exceptions import OperationalError
from tasks import LEASE, app, note

import synod
from synod.celery._http import HttpClient
from synod.testing import Cluster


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


def test_an_eta_without_a_time_zone_is_a_timer_in_utc(broker, synod_log):
    eta = datetime.now(timezone.utc).replace(microsecond=0) + timedelta(days=1)
    note.apply_async(["later"], eta=eta.replace(tzinfo=None), connection=broker)
    (entry,) = synod_log.stream("celery:queue/celery/0").load().entries
    assert entry.due_time == eta


def test_a_requeued_task_does_not_run_out_of_attempts(broker, synod_log):
    with broker.SimpleQueue("celery") as queue:
        synod_log.queue("celery/celery/0").update(max_attempts=3)
        queue.put("task")
        for delivery in range(6):
            message = queue.get(timeout=30)
            assert message.delivery_info["redelivered"] == (delivery > 0)
            message.requeue()


def test_a_queue_with_a_delayed_task_is_not_empty(broker, synod_log):
    note.apply_async(["later"], countdown=86_400, connection=broker)
    broker.default_channel.queue_delete("celery", if_empty=True)
    assert synod_log.queue("celery/celery/0").get().scheduled == 1


def test_a_deleted_queue_is_freed_and_can_be_declared_again(broker, synod_log):
    note.apply_async(["old"], connection=broker)
    broker.default_channel.queue_delete("celery")
    with pytest.raises(synod.SynodError, match="NOT_FOUND/QUEUE"):
        synod_log.queue("celery/celery/9").get()
    note.apply_async(["new"], connection=broker, retry=False)
    assert broker.default_channel.basic_get("celery").payload[0] == ["new"]


def test_a_queue_that_an_administrator_deleted_repeats_no_task_and_drops_no_later_one(broker, synod_log):
    note.apply_async(["finished"], connection=broker)
    with app.connection() as other:
        other.default_channel.basic_get("celery").ack()
    synod_log.queue("celery/celery/0").delete()
    # Celery has cached the declaration, and does not repeat it.
    note.apply_async(["new"], connection=broker, retry=False)
    with app.connection() as other, other.SimpleQueue("celery") as queue:
        assert queue.get(timeout=60).payload[0] == ["new"]
        synod_log.queue("celery/celery/9").delete()
        time.sleep(2)
        note.apply_async(["newer"], connection=broker, retry=False)
        assert queue.get(timeout=60).payload[0] == ["newer"]


def test_a_task_is_stored_once_if_celery_retries_an_unconfirmed_publication(broker, synod_log, monkeypatch):
    request, failures = HttpClient.request, [synod.SynodError(synod.Reason.OUTCOME_UNKNOWN, "timed out")]

    def lose_one_response(*arguments, **parameters):
        response = request(*arguments, **parameters)
        if parameters.get("type") == "celery.message" and failures:
            raise failures.pop()
        return response

    monkeypatch.setattr(HttpClient, "request", lose_one_response)
    note.apply_async(["once"], connection=broker)
    assert (failures, synod_log.queue("celery/celery/0").get().backlog) == ([], 1)


def test_a_queue_beyond_the_limit_of_a_worker_is_rejected_without_harm(broker):
    consumer = broker.Consumer([Queue(f"q{number}") for number in range(8)])
    consumer.consume()
    for name in ("ninth", "tenth"):
        with pytest.raises(ValueError, match="priority_steps"):
            consumer.add_queue(Queue(name)).consume(name)
    consumer.cancel()


def test_a_producer_need_not_declare_a_fanout_exchange(broker):
    Queue("audit", Exchange("all", "fanout"))(broker).declare()
    with app.connection() as other:
        note.apply_async(["task"], exchange="all", routing_key="any", connection=other)
    assert broker.default_channel.basic_get("audit") is not None


@pytest.mark.synod(retention={"maxAge": "1h"})
@pytest.mark.parametrize("another_matches", [False, True])
def test_a_task_whose_binding_has_expired_is_rejected(synod_cluster, synod_log, broker, another_matches):
    Queue("images", Exchange("media", "topic"), "image.*")(broker).declare()
    deadline = time.monotonic() + 120
    while list(synod_log.stream("celery.bindings:media").read(retained_only=True)):
        assert time.monotonic() < deadline
        synod_log.append("newer")
        synod_cluster.advance_time(timedelta(days=2))
    if another_matches:
        Queue("audit", Exchange("media", "topic"), "#")(broker).declare()
    with app.connection() as other, pytest.raises(OperationalError, match=r"celery\.bindings"):
        note.apply_async(["task"], exchange="media", routing_key="image.cut", connection=other)
    app.control.revoke("remote control needs no binding", connection=broker)


def test_the_url_needs_no_host(caplog):
    assert app.connection("synod:///shop").clone().info()["virtual_host"] == "shop"
    assert caplog.messages == []


@pytest.fixture
def remote_cluster(tmp_path, monkeypatch):
    """A cluster that clients reach only over TLS, with a token."""
    monkeypatch.chdir(tmp_path)
    Path("runs").touch()
    with socket.create_server(("127.0.0.1", 0)) as unused:
        address = f"127.0.0.1:{unused.getsockname()[1]}"
    with Cluster(1, args=["--listen", address, "--auth"]) as cluster:
        monkeypatch.delenv("SYNOD_SOCKET", raising=False)
        monkeypatch.setenv("SYNOD_ENDPOINT", f"https://{address}")
        monkeypatch.setenv("SYNOD_TOKEN_FILE", str(cluster.directory / "access/token"))
        monkeypatch.setenv("SYNOD_CA_FILE", str(cluster.directory / "access/ca.crt"))
        yield cluster


def grant(cluster, *permissions):
    """Replaces the token's grant with one that has the namespace's name, and waits until the member has loaded it."""
    file = cluster.directory / "access/access.json"
    access = json.loads(file.read_text())
    access["version"] = "-".join(permissions)
    access["grants"][0].update(name="celery", allow=permissions, allConsumers=False)
    file.with_suffix(".new").write_text(json.dumps(access))
    file.with_suffix(".new").replace(file)
    command, env = (
        [cluster.program, "status", "-o", "json"],
        {"SYNOD_SOCKET": cluster.sockets[0], "PATH": os.environ["PATH"]},
    )
    deadline = time.monotonic() + 120
    while json.loads(subprocess.check_output(command, env=env))["access_version"] != access["version"]:
        assert time.monotonic() < deadline
        time.sleep(0.2)


def test_the_grant_of_the_guide_is_enough_over_tls(remote_cluster):
    grant(remote_cluster, "read", "append", "consume")
    with app.connection() as broker:
        note.apply_async(["purged"], connection=broker)
        assert broker.default_channel.queue_purge("celery") == 1
        # A child inherits its parent's TLS sessions, and must neither use nor end them.
        with worker("--concurrency=1", "--max-tasks-per-child=1") as process:
            for number in range(2):
                note.apply_async([f"a{number}"], countdown=1, link=note.si(f"b{number}"), connection=broker)
            runs(4)
            broker.transport.broker.recreate_if_deleted("celery", 0)
            assert app.control.ping(connection=broker, limit=1, timeout=60)
            process.terminate()
            assert process.wait(120) == 0
    assert sorted(runs(4)) == ["a0", "a1", "b0", "b1"]
    with remote_cluster.client() as log:
        assert log.queue("celery/celery/0").get().acknowledged == 4


def test_a_missing_permission_and_an_untrusted_server_are_errors(remote_cluster, monkeypatch):
    grant(remote_cluster, "read", "consume")
    with app.connection() as broker, pytest.raises(OperationalError, match="append"):
        note.apply_async(["denied"], connection=broker)
    with app.connection("synod:///shop") as broker, pytest.raises(OperationalError, match="celery/"):
        note.apply_async(["denied"], connection=broker)
    # The server's own certificate is no CA.
    monkeypatch.setenv("SYNOD_CA_FILE", str(remote_cluster.directory / "access/dev-0.crt"))
    with app.connection() as broker, pytest.raises(synod.SynodError, match="CERTIFICATE_VERIFY_FAILED"):
        broker.connect()
