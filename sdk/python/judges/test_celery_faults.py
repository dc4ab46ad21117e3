"""Counts the tasks that are lost or repeated, for each pool and fault, on Synod and on Redis. `-s` shows the table.

Each pool has a worker and a queue, whose tasks alternate between early and late acknowledgement. The fault hits all
these workers at once. A spare worker, which no fault hits, runs what they leave. Only Synod's counts can fail the test.
The full disk needs root.
"""

import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter, defaultdict
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest
import redis
from fault_tasks import LEASE, app

from synod import Reason, SynodError
from synod.testing import Cluster

#: The concurrency of each pool.
POOLS = {"prefork": 2, "threads": 2, "solo": 1, "gevent": 2, "eventlet": 2}
KINDS = ("early", "late")
TASKS = [f"{pool}/{kind}/{number}" for pool in POOLS for number in range(10) for kind in KINDS]


def wait_until(condition):
    deadline = time.monotonic() + 180
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.2)


def recorded(file):
    return Counter(Path(file).read_text().split())


class SynodBroker:
    def __init__(self, volume):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(tempfile, "tempdir", volume)
            self.cluster = Cluster(1, args=["--log", "error"])
        self.socket, self.close = self.cluster.sockets[0], self.cluster.close

    def environment(self, path):
        return {"CELERY_BROKER_URL": "synod://", "SYNOD_SOCKET": path}

    def restart(self):
        self.cluster.kill(0)
        time.sleep(2)
        self.cluster.start(0)

    def is_full(self):
        with app.connection() as connection:
            try:
                connection.connection.broker.http.request("POST", "entries", b"probe")
            except SynodError as error:
                return error.reason is Reason.DISK_FULL
        return False

    def unfinished(self):
        with app.connection() as connection:
            broker = connection.connection.broker
            return any(broker.has_unfinished_messages(pool) for pool in POOLS)


class RedisBroker:
    def __init__(self, volume):
        self._volume, self.socket = volume, f"{volume}/redis.sock"
        self._start()

    def environment(self, path):
        return {"CELERY_BROKER_URL": f"redis+socket://{path}"}

    def _start(self):
        command = ["redis-server", "--port", "0", "--unixsocket", self.socket, "--dir", self._volume]
        command += ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
        self._server = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        assert any("ready to accept" in line.lower() for line in self._server.stdout), "Redis has not started"

    def close(self):
        self._server.kill()
        self._server.communicate()

    def restart(self):
        self.close()
        time.sleep(2)
        self._start()

    def is_full(self):
        """With `appendfsync always`, Redis exits when a write fails."""
        return self._server.poll() is not None

    def unfinished(self):
        """Also ends the visibility timeout of an hour, so that a late task does not count as lost."""
        with redis.Redis(unix_socket_path=self.socket) as client:
            client.delete("unacked_mutex")
            with app.connection(transport_options={"visibility_timeout": LEASE}) as connection:
                connection.default_channel.qos.restore_visible(num=len(TASKS), interval=1)
            return any(client.llen(pool) for pool in POOLS) or client.hlen("unacked")


class Link:
    """Forwards a Unix socket. While its state is `reset` it closes connections, and while `silent` it drops all data."""

    def __init__(self, path, target):
        self.path, self._target, self._state, self._sockets = path, target, "up", []
        self._server = socket.create_server(path, family=socket.AF_UNIX)
        threading.Thread(target=self._accept, daemon=True).start()

    def set_state(self, state):
        self._state = state
        # A connection that has lost data cannot continue.
        while state != "silent" and self._sockets:
            with suppress(OSError):
                self._sockets.pop().shutdown(socket.SHUT_RDWR)

    def close(self):
        self._server.shutdown(socket.SHUT_RDWR)
        self._server.close()

    def _accept(self):
        with suppress(OSError):
            while True:
                near, far = self._server.accept()[0], socket.socket(socket.AF_UNIX)
                self._sockets.append(near)
                if self._state == "reset" or far.connect_ex(self._target):
                    near.close()
                    far.close()
                    continue
                for ends in (near, far), (far, near):
                    threading.Thread(target=self._copy, args=ends, daemon=True).start()

    def _copy(self, source, sink):
        with source, suppress(OSError):
            while data := source.recv(65_536):
                if self._state == "up":
                    sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)


def kill(worker):
    with suppress(ProcessLookupError):
        os.killpg(worker.pid, signal.SIGKILL)
    worker.wait()


class Site:
    """A broker and its workers, whose logs are in the current folder."""

    def __init__(self, broker, volume, cleanup):
        self.broker, self.volume, self._cleanup = broker, volume, cleanup
        self.is_synod = isinstance(broker, SynodBroker)
        self.link = cleanup.enter_context(closing(Link(f"{volume}/link.sock", broker.socket)))
        self.workers, self.spare = [], None

    def _start(self, name, path, *options):
        env = {**os.environ, **self.broker.environment(path), "PYTHONPATH": os.pathsep.join(sys.path)}
        command = [
            sys.executable,
            "-m",
            "celery",
            "--app=fault_tasks",
            "worker",
            "--loglevel=info",
            f"--hostname={name}",
        ]
        with open(f"{name}.log", "w") as log:
            worker = subprocess.Popen([*command, *options], env=env, stdout=log, stderr=log, start_new_session=True)
        self._cleanup.callback(kill, worker)
        return worker

    def start_workers(self):
        """Each also serves a queue that nobody has declared."""
        for pool, concurrency in POOLS.items():
            options = f"--pool={pool}", f"--concurrency={concurrency}", f"--queues={pool},new"
            self.workers.append(self._start(pool, self.link.path, *options))

    def occupy_workers(self):
        """Returns when each slot runs a task, and more are prefetched."""
        self.start_workers()
        wait_until(lambda: len(recorded("starts")) == sum(POOLS.values()))
        time.sleep(3)

    def run_some_tasks(self):
        self.occupy_workers()
        Path("go").touch()
        wait_until(lambda: len(recorded("ends")) > 2 * sum(POOLS.values()))

    def start_spare(self):
        if self.spare is None:
            options = "--pool=threads", "--concurrency=20", f"--queues={','.join(POOLS)}"
            self.spare = self._start("spare", self.broker.socket, *options)
            wait_until(lambda: " ready." in Path("spare.log").read_text())

    def expect_all_tasks(self):
        """On Synod, the workers that are running must get through all tasks. Redis only gets some time."""
        if self.is_synod:
            wait_until(lambda: len(recorded("ends")) == len(TASKS))
        else:
            time.sleep(LEASE)

    def stop(self, workers):
        running = [worker for worker in workers if worker.poll() is None]
        for worker in running:
            worker.terminate()
        for worker in running:
            with suppress(subprocess.TimeoutExpired):
                worker.wait(120 if self.is_synod else 20)
            assert worker.returncode == 0 or not self.is_synod, worker.args
            kill(worker)

    def finish(self):
        self.stop(self.workers)
        while self.broker.unfinished():
            self.start_spare()
            time.sleep(2)
        self.stop([self.spare] if self.spare else [])


def warm_shutdown(site):
    site.run_some_tasks()
    site.stop(site.workers)


def worker_killed(site):
    site.run_some_tasks()
    for worker in site.workers:
        kill(worker)


def broker_killed(site):
    site.run_some_tasks()
    site.broker.restart()
    site.expect_all_tasks()


def outlast_the_leases(site):
    site.start_spare()
    time.sleep(1.5 * LEASE)
    site.expect_all_tasks()
    site.link.set_state("up")
    # A worker that still had prefetched tasks would start them now.
    time.sleep(LEASE)


def connections_reset(site):
    """No task starts at the moment of the fault, so no early acknowledgement is in flight."""
    site.occupy_workers()
    site.link.set_state("reset")
    time.sleep(1)
    Path("go").touch()
    outlast_the_leases(site)


def packets_dropped(site):
    site.run_some_tasks()
    site.link.set_state("silent")
    outlast_the_leases(site)


def task_blocks_in_c(site):
    Path("block").touch()
    site.start_workers()
    wait_until(lambda: {name.partition("/")[0] for name in recorded("starts")} == POOLS.keys())
    site.start_spare()
    time.sleep(2 * LEASE)
    Path("go").touch()
    site.expect_all_tasks()


def full_disk(site):
    """The workers start afterwards. Synod's disk is full when only a part of its reserve is left."""
    ballast = Path(site.volume, "ballast")
    with ballast.open("w") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(site.volume).free - (15 << 20 if site.is_synod else 0))
    if site.is_synod:
        wait_until(site.broker.is_full)
    Path("go").touch()
    site.start_workers()
    site.expect_all_tasks()
    wait_until(site.broker.is_full)
    print(f"{len(recorded('ends'))} of {len(TASKS)} tasks have finished on the full disk")
    ballast.unlink()
    if site.is_synod:
        wait_until(lambda: not site.broker.is_full())
        with app.connection() as connection:
            wait_until(lambda: connection.connection.broker.has_queue("new"))
    else:
        site.broker.restart()
        site.expect_all_tasks()


#: What a fault may cause on Synod, to one task for each of a worker's slots. Every other count must be 0.
ALLOWED = {
    warm_shutdown: [],
    task_blocks_in_c: [],
    full_disk: [],
    broker_killed: [],
    connections_reset: ["late repeated"],
    packets_dropped: ["early repeated", "late repeated"],
    worker_killed: ["early lost", "early repeated", "late repeated"],
}


def count(pool):
    """A task is lost if it never ends, and repeated with each start but the first."""
    starts, ends, counts = recorded("starts"), recorded("ends"), {}
    for kind in KINDS:
        names = [name for name in TASKS if name.startswith(f"{pool}/{kind}/")]
        counts[f"{kind} lost"] = sum(name not in ends for name in names)
        counts[f"{kind} repeated"] = sum(max(starts[name] - 1, 0) for name in names)
    return counts


@pytest.fixture(scope="module")
def table():
    rows = defaultdict(list)
    yield rows
    print("\nLost/repeated without acks_late, and with it:\n")
    print(f"| fault | broker | {' | '.join(POOLS)} |\n{'|---' * (2 + len(POOLS))}|")
    for heading, cells in rows.items():
        print(f"| {' | '.join([*heading, *cells])} |")


@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", ["Synod", "Redis"])
@pytest.mark.parametrize("fault", ALLOWED)
def test_fault(fault, name, table, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("starts").touch()
    Path("ends").touch()
    with tempfile.TemporaryDirectory() as volume, ExitStack() as cleanup:
        if fault is full_disk:
            subprocess.run(["mount", "--types=tmpfs", "--options=size=96m", "none", volume], check=True)
            cleanup.callback(subprocess.run, ["umount", "--lazy", volume], check=True)
        broker = cleanup.enter_context(closing({"Synod": SynodBroker, "Redis": RedisBroker}[name](volume)))
        for variable, value in broker.environment(broker.socket).items():
            monkeypatch.setenv(variable, value)
        with app.connection() as connection:
            for task in TASKS:
                pool, kind, _ = task.split("/")
                # On Synod's full disk, each task is sent by another one, which must not wait for space in its slot.
                if fault is full_disk and name == "Synod":
                    app.send_task("send", [kind, task, pool], queue=pool, connection=connection)
                else:
                    app.send_task(kind, [task], queue=pool, connection=connection)
        site = Site(broker, volume, cleanup)
        fault(site)
        site.finish()
    violations = []
    for pool, slots in POOLS.items():
        counts = count(pool)
        table[fault.__name__.replace("_", " "), name].append("{}/{}, {}/{}".format(*counts.values()))
        violations += [(pool, what) for what in counts if counts[what] > (slots if what in ALLOWED[fault] else 0)]
    assert violations == [] or name == "Redis"
