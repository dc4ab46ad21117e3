"""Compares Synod and Redis as Celery's broker: `make bench NAME=celery`. Both sync every write before they acknowledge it.

One prefork worker runs a task that only notes when it was sent and run. The report is a Markdown table."""

import argparse
import multiprocessing
import os
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

import redis
from celery import Celery
from kombu import Connection
from kombu.exceptions import OperationalError

import synod.celery
from synod.testing import Cluster

PRODUCERS = 4
#: Tasks a second while the latency is measured.
PACE = 50
#: After so many seconds either broker delivers a task again that no worker has. The defaults would make the run long.
REDELIVERY = 5

# The URL is $CELERY_BROKER_URL.
app = Celery("bench_celery")
option = "lease" if app.conf.broker_url == "synod://" else "visibility_timeout"
app.conf.update(broker_transport_options={option: REDELIVERY}, task_acks_late=True)


@app.task(name="note")
def note(file, number, sent):
    with open(file, "a") as runs:
        runs.write(f"{number} {sent} {time.monotonic()}\n")


def wait_until(condition, what):
    deadline = time.monotonic() + 120
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {what}")
        time.sleep(0.2)


class RedisBroker:
    def __init__(self, folder):
        with socket.create_server(("127.0.0.1", 0)) as unused:
            self._port = unused.getsockname()[1]
        self._folder, self._client = folder, redis.Redis("127.0.0.1", self._port)
        self.url = f"redis://127.0.0.1:{self._port}"
        self.start()

    def start(self):
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(self._port), "--dir", self._folder]
        command += ["--save", "", "--appendonly", "yes", "--appendfsync", "always"]
        self._server = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        if not any("Ready to accept" in line for line in self._server.stdout):
            raise RuntimeError("Redis has not started")

    def kill(self):
        self._server.kill()
        self._server.communicate()

    close = kill

    def unfinished(self):
        # If Redis was killed while a worker had this lock, it would block the search below for five minutes.
        self._client.delete("unacked_mutex")
        # A worker looks for expired tasks only every 100 s. They are late, and must not count as lost.
        with Connection(self.url, transport_options={"visibility_timeout": REDELIVERY}) as connection:
            connection.default_channel.qos.restore_visible(interval=1)
        return sum(self._client.pipeline().llen("celery").hlen("unacked").execute())


class SynodBroker:
    """The clients use the leader, so they lose their connections when it is killed, as with Redis."""

    url = "synod://"

    def __init__(self, replicas):
        self._cluster = Cluster(replicas)
        self._member = self._cluster.leader()
        os.environ.pop("SYNOD_ENDPOINT", None)
        os.environ["SYNOD_SOCKET"] = self._cluster.sockets[self._member]

    def start(self):
        self._cluster.start(self._member)

    def kill(self):
        self._cluster.kill(self._member)

    def close(self):
        self._cluster.close()

    def unfinished(self):
        with synod.Client() as log:
            return log.queue("celery/celery/0").get().backlog


BROKERS = {"redis": RedisBroker, "synod-1": lambda _: SynodBroker(1), "synod-3": lambda _: SynodBroker(3)}


def produce(file, numbers, pause):
    """Runs in a producer. Returns the numbers that the broker has accepted."""
    accepted = []
    for number in numbers:
        with suppress(OperationalError):
            note.delay(str(file), number, time.monotonic())
            accepted.append(number)
        if pause:
            time.sleep(pause)
    return accepted


def warm_up(file):
    """Runs in each new producer, whose first task opens the connection and declares the queue."""
    produce(file, range(10), 0)


def start_producing(producers, file, count, pause=0):
    shares = [(file, range(first, count, PRODUCERS), pause) for first in range(PRODUCERS)]
    return producers.starmap_async(produce, shares)


def read_runs(file, at_least):
    """The number of each task that has run, the time when it was sent, and the time when it ran."""
    wait_until(lambda: file.exists() and file.read_text().count("\n") >= at_least, f"{at_least} tasks have run")
    return [
        (int(number), float(sent), float(ran)) for number, sent, ran in map(str.split, file.read_text().splitlines())
    ]


@contextmanager
def running_worker(folder):
    command = [sys.executable, "-m", "celery", "--quiet", "--app=bench_celery", "worker", "--concurrency=2"]
    # Only workers on Redis gossip, which would be to its disadvantage.
    command += ["--without-gossip", "--without-mingle", f"--logfile={folder}/worker.log"]
    env = {**os.environ, "PYTHONWARNINGS": "ignore"}
    with subprocess.Popen(
        command, cwd=Path(__file__).parent, env=env, stdout=sys.stderr, start_new_session=True
    ) as worker:
        try:
            yield worker
        finally:
            with suppress(ProcessLookupError):
                os.killpg(worker.pid, signal.SIGKILL)


def cpu_seconds():
    """The CPU time of this process's descendants so far: of the Python processes, and of the broker's."""
    clients, broker, parents = 0, 0, {os.getpid()}
    processes = {}
    for file in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            name, _, rest = file.read_text().rpartition(")")
            fields = rest.split()
            seconds = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
            processes[int(file.parent.name)] = int(fields[1]), "python" in name, seconds
    while parents := {pid for pid, (parent, _, _) in processes.items() if parent in parents}:
        for _, is_python, seconds in map(processes.get, parents):
            if is_python:
                clients += seconds
            else:
                broker += seconds
    return clients, broker


def measure_rate(producers, folder, tasks, rounds):
    """The producers send as fast as they can. A round lasts until its last task has run."""
    rates, before = [], cpu_seconds()
    for number in range(rounds):
        file = folder / f"rate-{number}"
        start_producing(producers, file, tasks).get()
        _, sent, ran = zip(*read_runs(file, tasks), strict=True)
        rates.append(tasks / (max(ran) - min(sent)))
    clients, broker = (1_000 * (end - start) / tasks / rounds for start, end in zip(before, cpu_seconds(), strict=True))
    return {
        "tasks a second, median (range)": f"{statistics.median(rates):.0f} ({min(rates):.0f} to {max(rates):.0f})",
        "CPU for a task in Celery, ms": f"{clients:.2f}",
        "CPU for a task in the broker, ms": f"{broker:.2f}",
    }


def measure_latency(producers, folder):
    """From the call of `delay` to the start of the task."""
    file, count = folder / "latency", 4 * PACE
    producers.apply(produce, (file, range(count), 1 / PACE))
    percentiles = statistics.quantiles([1_000 * (ran - sent) for _, sent, ran in read_runs(file, count)], n=100)
    return {"latency p50, ms": f"{percentiles[49]:.1f}", "latency p99, ms": f"{percentiles[98]:.1f}"}


def drain(broker, timeout):
    """Waits until the broker has no unfinished task. Returns False if their number stands still for so many seconds."""
    previous, changed_at = None, time.monotonic()
    while unfinished := broker.unfinished():
        if unfinished != previous:
            previous, changed_at = unfinished, time.monotonic()
        elif time.monotonic() - changed_at > timeout:
            return False
        time.sleep(0.5)
    return True


def measure_kills(producers, folder, broker, worker, kills, cleanup):
    """Kills the broker under full load, and starts it again a second later. Stops the worker at the end."""
    files, count = [folder / f"kill-{number}" for number in range(kills)], 600
    accepted, stalls = set(), 0
    for file in files:
        sending = start_producing(producers, file, count)
        read_runs(file, 1)
        broker.kill()
        time.sleep(1)
        broker.start()
        accepted.update((file, number) for share in sending.get() for number in share)
        if not drain(broker, 15):
            # Tasks that a new worker finds are not lost.
            stalls += 1
            print("The worker has stalled:", (folder / "worker.log").read_text()[-2_000:], file=sys.stderr)
            os.killpg(worker.pid, signal.SIGKILL)
            worker = cleanup.enter_context(running_worker(folder))
            if not drain(broker, 60):
                raise TimeoutError("a new worker does not finish the tasks either")
    worker.terminate()
    worker.wait(120)
    runs = Counter((file, number) for file in files for number, _, _ in read_runs(file, 1))
    return {
        "kills of the broker": kills,
        "workers replaced after 15 s without progress": stalls,
        "tasks accepted meanwhile": len(accepted),
        "calls of `delay` that failed": kills * count - len(accepted),
        "accepted tasks that never ran": len(accepted - runs.keys()),
        "duplicate runs": runs.total() - len(runs),
    }


def measure(name, folder, arguments):
    with closing(BROKERS[name](folder)) as broker, ExitStack() as cleanup:
        os.environ["CELERY_BROKER_URL"] = broker.url
        # This process has used gRPC, so it must not fork.
        context = multiprocessing.get_context("spawn")
        with running_worker(folder) as worker, context.Pool(PRODUCERS, warm_up, [folder / "warm-up"]) as producers:
            read_runs(folder / "warm-up", 10 * PRODUCERS)
            results = measure_rate(producers, folder, arguments.tasks, arguments.rounds)
            results |= measure_latency(producers, folder)
            return results | measure_kills(producers, folder, broker, worker, arguments.kills, cleanup)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--brokers", nargs="+", choices=BROKERS, default=list(BROKERS), help="synod-N has N members")
    parser.add_argument("--tasks", type=int, default=1_000, help="tasks in a round")
    parser.add_argument("--rounds", type=int, default=3, help="measurements of the rate")
    parser.add_argument("--kills", type=int, default=1, help="kills of each broker")
    arguments = parser.parse_args()
    columns = []
    for name in arguments.brokers:
        with tempfile.TemporaryDirectory() as folder:
            columns.append(measure(name, Path(folder), arguments))
        print(name, columns[-1], file=sys.stderr)
    print("| |", " | ".join(arguments.brokers), "|")
    print("|---|" + "--:|" * len(columns))
    for row in columns[0]:
        print(f"| {row} |", " | ".join(str(column[row]) for column in columns), "|")


if __name__ == "__main__":
    main()
