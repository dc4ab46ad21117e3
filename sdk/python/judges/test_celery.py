"""What the broker promises beyond Celery's own tests: timers, leases, priorities, failovers and grants."""

import json
import os
import signal
import socket
import subprocess
import sys
import time
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from celery.utils.nodenames import worker_direct
from kombu import Exchange, Queue
from kombu.exceptions import OperationalError
from tasks import LEASE, app, note

import synod
from synod.celery._http import HttpClient
from synod.celery._worker import check_retention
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


def wait_until(condition):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def wait_for_log(text):
    wait_until(lambda: Path("log").exists() and text in Path("log").read_text())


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


@pytest.mark.parametrize(
    "message_type",
    [
        "synod.transient",
        pytest.param(
            "celery.message",
            marks=pytest.mark.synod(retention={"rules": [{"types": ["celery.message"], "maxAge": "1h"}]}),
        ),
    ],
)
def test_a_delayed_task_waits_in_the_log_and_outlives_finished_ones(synod_cluster, synod_log, broker, message_type):
    channel = broker.default_channel
    for countdown in (None, 86_400):
        note.apply_async(["purged"], countdown=countdown, connection=broker)
    assert channel.queue_purge("celery") == 2
    note.apply_async(["later"], countdown=86_400, connection=broker)
    assert len(synod_log.load(synod.Query(types=[message_type])).entries) == 3
    assert channel.basic_get("celery") is None
    synod_cluster.advance_time(timedelta(days=2))
    deadline = time.monotonic() + 120
    while any("purged" in entry.text for entry in synod_log.load(synod.Query(types=[message_type])).entries):
        assert time.monotonic() < deadline
        synod_cluster.advance_time(timedelta(days=2))
    (job,) = synod_log.queue("celery/celery/0").claim(10, wait=60)
    assert "later" in job.entry.text


def test_a_task_that_was_revoked_before_its_worker_started_does_not_run(synod_log, broker):
    delayed = note.apply_async(["delayed"], countdown=86_400, connection=broker)
    waiting = note.apply_async(["waiting"], connection=broker)
    note.apply_async(["kept"], connection=broker)
    for order in "cancelled", "open":
        note.s(order).stamp(order=order).apply_async(countdown=86_400 * (order == "cancelled"), connection=broker)
    app.control.revoke([delayed.id, waiting.id], connection=broker)
    app.control.revoke_by_stamped_headers({"order": ["cancelled"]}, connection=broker)
    queue = synod_log.queue("celery/celery/0")
    assert queue.get().scheduled == 0
    with worker("--pool", "solo", "--without-mingle"):
        wait_until(lambda: queue.get().acknowledged == 5)
    assert (Path("runs").read_text().split(), queue.get().backlog) == (["kept", "open"], 0)


def test_a_revoked_successor_of_a_delayed_task_does_not_run(synod_log, broker):
    successor = (note.si("first").set(countdown=20) | note.si("successor")).apply_async(connection=broker)
    app.control.revoke(successor.id, connection=broker)
    queue = synod_log.queue("celery/celery/0")
    assert queue.get().cancelled == 1
    with worker("--pool", "solo", "--without-mingle"):
        wait_until(lambda: queue.get().acknowledged == 2)
    assert Path("runs").read_text().split() == ["first"]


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
    eta = datetime.now(UTC).replace(microsecond=0) + timedelta(days=1)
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
        if parameters.get("type") == "synod.transient" and failures:
            raise failures.pop()
        return response

    monkeypatch.setattr(HttpClient, "request", lose_one_response)
    note.apply_async(["once"], connection=broker)
    assert (failures, synod_log.queue("celery/celery/0").get().backlog) == ([], 1)


@pytest.fixture
def requests(monkeypatch):
    """The paths of all attempts."""
    attempt, paths = HttpClient.attempt, []

    def record(http, method, path, *arguments, **parameters):
        paths.append(path)
        return attempt(http, method, path, *arguments, **parameters)

    monkeypatch.setattr(HttpClient, "attempt", record)
    return paths


def test_a_task_is_one_request_also_after_a_restart_and_while_the_broker_is_down(synod_cluster, broker, requests):
    note.apply_async(["declares the queue"], connection=broker)
    requests.clear()
    synod_cluster.kill(0)
    synod_cluster.start(0)
    with synod_cluster.client() as log:
        log.append("it is ready")
    note.apply_async(["sent"], connection=broker, retry=False)
    synod_cluster.kill(0)
    with pytest.raises(OperationalError):
        note.apply_async(["not sent"], connection=broker, retry=False)
    assert requests == ["entries", "entries"]


@pytest.mark.parametrize("route", [{"queue": "b", "declare": []}, {"exchange": "all", "routing_key": "any"}])
def test_a_deleted_queue_gets_the_tasks_of_a_producer_that_does_not_declare_it(broker, synod_log, route):
    for name in "abc":
        Queue(name, Exchange("all", "fanout"))(broker).declare()
    with app.connection() as other:
        note.apply_async(["old"], connection=other, **route)
        synod_log.queue("celery/b/0").delete()
        note.apply_async(["new"], connection=other, **route)
    assert broker.default_channel.basic_get("b").payload[0] == ["new"]


@pytest.mark.parametrize("is_retried", [True, False])
def test_the_lost_response_of_a_claim_costs_no_attempt(broker, monkeypatch, is_retried):
    attempt = HttpClient.attempt

    def lose_response(*arguments, **parameters):
        attempt(*arguments, **parameters)
        raise synod.SynodError(synod.Reason.TRANSPORT, "reset")

    note.apply_async(["task"], connection=broker)
    channel = broker.channel()
    with monkeypatch.context() as patch, pytest.raises(synod.SynodError, match="reset"):
        patch.setattr(HttpClient, "attempt", lose_response)
        channel.basic_get("celery")
    if not is_retried:
        channel.close()
        channel = broker.channel()
    assert channel.basic_get("celery").delivery_info["redelivered"] is False


def test_the_default_retry_policy_outlasts_a_restart(broker, synod_log, monkeypatch):
    note.apply_async(["before"], connection=broker)
    attempt, restarted_at = HttpClient.attempt, time.monotonic() + 5

    def refuse_until_restarted(*arguments, **parameters):
        if time.monotonic() < restarted_at:
            raise synod.SynodError(synod.Reason.TRANSPORT, "refused")
        return attempt(*arguments, **parameters)

    monkeypatch.setattr(HttpClient, "attempt", refuse_until_restarted)
    note.apply_async(["during"], connection=broker)
    assert synod_log.queue("celery/celery/0").get().backlog == 2


def test_a_callback_is_stored_once_after_a_long_outage(synod_cluster, synod_log, broker):
    note.apply_async(["first"], link=note.si("connects"), connection=broker)
    with worker("--concurrency=1", "--logfile=log"):
        runs(2)
        note.apply_async(["parent", "finish"], link=note.si("callback"), connection=broker)
        runs(3)
        # A paused member later executes the requests that have timed out.
        synod_cluster.pause(0)
        Path("finish").touch()
        wait_for_log("is waiting for the log")
        time.sleep(LEASE)
        synod_cluster.resume(0)
        wait_until(lambda: synod_log.queue("celery/celery/0").get().backlog == 0)
    assert runs(4)[2:] == ["parent", "callback"]


def test_a_task_in_the_pipe_of_a_child_is_acknowledged_at_a_warm_shutdown(broker, synod_log):
    note.apply_async(["first"], connection=broker)
    with worker("--concurrency=1", "--loglevel=debug", "--logfile=log") as process:
        wait_until(lambda: synod_log.queue("celery/celery/0").get().acknowledged)
        inspect = app.control.inspect(connection=broker, limit=1, timeout=60)
        (stats,) = inspect.stats().values()
        (child,) = stats["pool"]["processes"]
        os.kill(child, signal.SIGSTOP)
        note.apply_async(["second"], connection=broker)
        wait_until(lambda: all(stats["pool"]["writes"]["total"] == 2 for stats in inspect.stats().values()))
        process.terminate()
        wait_for_log("Stopping Pool")
        os.kill(child, signal.SIGCONT)
        assert process.wait(120) == 0
    assert (runs(2), synod_log.queue("celery/celery/0").get().backlog) == (["first", "second"], 0)


def test_a_worker_that_was_frozen_does_not_start_a_task_that_another_has_now(broker, synod_log):
    note.apply_async(["running", "finish"], connection=broker)
    prefetched = note.apply_async(["prefetched"], connection=broker)
    with worker("--concurrency=1", "--prefetch-multiplier=2", "--loglevel=info", "--logfile=log") as process:
        runs(1)
        wait_for_log(prefetched.id)
        process.send_signal(signal.SIGSTOP)
        Path("finish").touch()
        queue = synod_log.queue("celery/celery/0")
        for _ in range(2):
            queue.ack(queue.claim(1, wait=60))
        process.send_signal(signal.SIGCONT)
        note.apply_async(["next"], connection=broker)
        assert runs(2) == ["running", "next"]


def test_a_new_worker_deletes_the_empty_direct_queues_of_former_ones(broker, synod_log, monkeypatch):
    monkeypatch.setenv("WORKER_DIRECT", "1")
    worker_direct("idle@pod")(broker).declare()
    for name in ("away@pod", "new@pod"):
        note.apply_async([name], exchange="C.dq2", routing_key=name, connection=broker)
    with worker("--concurrency=1", "--hostname=new@pod"):
        assert runs(1) == ["new@pod"]
    assert broker.transport.broker.queues() == {"celery", "away@pod.dq2", "new@pod.dq2"}
    assert not synod_log.stream("celery.bindings:C.dq2").load().entries


def test_a_consumer_serves_all_queues_that_a_log_can_have(broker):
    queues, received = [Queue(f"{'long-name-' * 3}{number}") for number in range(64)], []
    with broker.Consumer(queues, on_message=received.append):
        broker.Producer().publish("task", routing_key=queues[-1].name, priority=9)
        broker.drain_events(timeout=60)
    assert received[0].payload == "task"


@pytest.mark.parametrize(
    ("order", "expected"), [("round_robin", "ububub"), ("priority", "uuubbb"), ("sorted", "bbbuuu")]
)
def test_the_order_of_queues(broker, order, expected):
    for name in "bbbuuu":
        note.apply_async([name], queue=name, connection=broker)
    received = []
    with (
        app.connection(transport_options={"queue_order_strategy": order}) as connection,
        connection.Consumer([Queue("u"), Queue("b")], on_message=received.append, prefetch_count=1),
    ):
        for _ in expected:
            connection.drain_events(timeout=60)
            received[-1].ack()
    assert "".join(message.payload[0][0] for message in received) == expected


def test_an_unknown_option_gives_one_warning(broker, caplog):
    for _ in range(2):
        with app.connection(transport_options={"visibility_timeout": 60, "max_retries": 1}) as connection:
            connection.connect()
    (warning,) = caplog.messages
    assert "visibility_timeout" in warning


def test_the_native_thread_of_the_leases_does_not_log(synod_cluster, broker, caplog):
    """With eventlet, a greenlet that waited for that thread's lock of a log handler would never continue."""

    def warnings():
        return [record for record in caplog.records if "cannot extend or settle" in record.getMessage()]

    note.apply_async(["held"], connection=broker)
    with broker.Consumer([app.amqp.queues["celery"]], on_message=lambda _: None, prefetch_count=1):
        broker.drain_events(timeout=120)
        synod_cluster.kill(0)
        wait_until(warnings)
        synod_cluster.start(0)
    assert {record.threadName for record in warnings()} <= {"synod-claims", "MainThread"}


def test_a_huge_message_is_not_mistaken_for_an_outage(broker):
    with pytest.raises(OperationalError, match="1 MiB"):
        note.apply_async(["x" * 6_000_000], connection=broker)


def with_retention(retention, is_bounded):
    return pytest.param(is_bounded, marks=pytest.mark.synod(retention=retention))


@pytest.mark.parametrize(
    "is_bounded",
    [
        with_retention(None, True),
        with_retention({"maxAge": "1h"}, True),
        with_retention({"rules": [{"types": ["synod.transient"], "keep": "forever"}]}, False),
        with_retention({"rules": [{"truncate": True}]}, False),
        with_retention(
            {"rules": [{"types": ["celery.message"], "keep": "forever"}, {"category": "celery", "maxAge": "1h"}]}, False
        ),
        with_retention({"rules": [{"types": ["celery.message"], "maxAge": "1h"}]}, True),
        with_retention({"rules": [{"category": "celery", "maxAge": "1h"}]}, True),
        with_retention({"rules": [{"category": "celery", "truncate": True}], "maxAge": "1h"}, True),
        with_retention({"rules": [{"truncate": True}], "maxAge": "1h"}, True),
    ],
)
def test_heartbeats_expire_or_the_worker_names_the_missing_rule(synod_cluster, synod_log, broker, caplog, is_bounded):
    check_retention(broker.connection.broker)
    assert ("maxAge: 1h}" not in caplog.text) == is_bounded
    dispatcher = app.events.Dispatcher(broker)
    dispatcher.send("worker-heartbeat")
    (first,) = synod_log.stream("celery:exchange/celeryev").read(retained_only=True)

    def has_expired():
        dispatcher.send("worker-heartbeat")
        synod_cluster.advance_time(timedelta(days=2))
        return all(entry.index != first.index for entry in synod_log.read(retained_only=True))

    if is_bounded:
        wait_until(has_expired)


def test_a_producer_need_not_declare_a_fanout_exchange(broker):
    Queue("audit", Exchange("all", "fanout"))(broker).declare()
    with app.connection() as other:
        note.apply_async(["task"], exchange="all", routing_key="any", connection=other)
    assert broker.default_channel.basic_get("audit") is not None


@pytest.mark.synod(retention={"maxAge": "1h", "rules": [{"truncate": True}]})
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


def test_a_durable_event_queue_leaves_nothing_behind(broker, synod_log):
    receiver = app.events.Receiver(broker, queue_durable=True, queue_exclusive=False)
    with broker.SimpleQueue(receiver.queue) as events, app.events.Dispatcher(broker) as dispatcher:
        dispatcher.send("worker-online")
        assert events.get(timeout=60).payload["type"] == "worker-online"
    assert not synod_log.queues()
    assert not synod_log.streams("celery.bindings")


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
        with worker("--concurrency=1", "--max-tasks-per-child=1", "--logfile=log") as process:
            wait_until(lambda: app.control.ping(connection=broker, limit=1, timeout=1))
            for number in range(2):
                note.apply_async([f"a{number}"], countdown=1, link=note.si(f"b{number}"), connection=broker)
            runs(4)
            assert app.control.ping(connection=broker, limit=1, timeout=60)
            process.terminate()
            assert process.wait(120) == 0
    assert sorted(runs(4)) == ["a0", "a1", "b0", "b1"]
    with remote_cluster.client() as log:
        assert log.queue("celery/celery/0").get().acknowledged == 4


def test_a_grant_sees_only_its_own_retention_rules(remote_cluster, caplog):
    grant(remote_cluster, "read", "append", "consume")
    rules = "rules: [{types: [celery.message, celeryx.secret], maxAge: 1h}, {category: secret, keep: forever}]"
    env = {
        "SYNOD_SOCKET": remote_cluster.sockets[0],
        "SYNOD_DATA_DIR": remote_cluster.directory / "dev-0",
        "PATH": os.environ["PATH"],
    }
    subprocess.run(
        [remote_cluster.program, "admin", "retention", "set", "-", "--yes"], input=rules.encode(), env=env, check=True
    )
    with app.connection() as connection:
        check_retention(connection.connection.broker)
        assert caplog.messages == []
        assert "secret" not in json.dumps(connection.connection.broker.http.request("GET", "status"))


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
