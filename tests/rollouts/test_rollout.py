"""A worker, a projection, a table's watch and a lock's holder run in two pods each, through all that happens to an application.

The test keeps its own record of what it has appended, and compares the application's database with that after each step."""

import os
import sqlite3
import subprocess
import sys
import time
from contextlib import closing
from itertools import count
from pathlib import Path

import pytest

from synod import NewEntry, Query

ROLES = ["worker", "projection", "watch", "holder"]
SCHEMA = """
    PRAGMA journal_mode = WAL;
    CREATE TABLE sent (job PRIMARY KEY, kind);
    CREATE TABLE report (event, type, stream);
    CREATE TABLE progress AS SELECT '' AS position;
    CREATE TABLE watched (pod, state);
"""
TIMEOUT = 120


class Pod:
    """The processes of one pod. As Kubernetes does, it restarts those that end, and kills those that ignore SIGTERM."""

    def __init__(self, name, socket, folder):
        self.name, self.socket, self.folder = name, socket, folder
        self.release, self.processes = 1, {}

    def restart_ended(self):
        for role in ROLES:
            if role not in self.processes or self.processes[role].poll() is not None:
                arguments = [Path(__file__).with_name("pod.py"), role, str(self.release), self.folder, self.name]
                environment = os.environ | {"SYNOD_SOCKET": self.socket}
                self.processes[role] = subprocess.Popen([sys.executable, *arguments], env=environment)

    def stop(self):
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            try:
                process.wait(5)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def run(self, release):
        self.stop()
        self.release = release
        self.restart_ended()


class Application:
    def __init__(self, cluster, log, folder):
        self.cluster, self.log, self.folder = cluster, log, folder
        with closing(sqlite3.connect(folder / "application.db")) as db:
            db.executescript(SCHEMA)
        self.pods = [Pod(f"pod-{number}", cluster.sockets[number], folder) for number in range(2)]
        self.jobs, self.events, self.orders = {}, {}, count(1)
        #: Each state that the table has had, the newest last.
        self.tables = [""]

    def rows(self, query, *values):
        with closing(sqlite3.connect(self.folder / "application.db", timeout=60)) as db:
            return db.execute(query, values).fetchall()

    def write(self, job_type="send-email", event_type="paid", payload="ordinary"):
        """Appends a job and an event, and moves the whole balance to a new row in one transaction."""
        order = next(self.orders)
        self.jobs[self.log.append(payload, type=job_type).last_index] = job_type
        stream = f"order:{order}"
        self.events[self.log.append(payload, type=event_type, tags=[stream]).last_index] = (event_type, stream)
        deletions = [NewEntry("", tags=[f"balance:{order - 1}"], tombstone="delete")] if order > 1 else []
        self.log.append_many([NewEntry("100", tags=[f"balance:{order}"]), *deletions])
        self.tables.append(f"{order}=100")

    def delete_order(self, order):
        stream = f"order:{order}"
        self.log.stream(stream).delete(erase=True)
        self.events = {index: event for index, event in self.events.items() if event[1] != stream}

    def invoices(self):
        return [int(entry.text) for entry in self.log.read(query=Query(types=["invoice"])) if entry.type == "invoice"]

    def wait(self, what, actual, expected):
        deadline = time.monotonic() + TIMEOUT
        while actual() != expected and time.monotonic() < deadline:
            for pod in self.pods:
                pod.restart_ended()
            time.sleep(0.2)
        assert actual() == expected, what

    def check(self, release):
        """Waits until the database has all that this release knows of, and checks that it never had anything wrong."""
        jobs = sorted(job for job in self.jobs.items() if release > 1 or job[1] == "send-email")
        known_jobs = "SELECT * FROM sent WHERE ? > 1 OR kind = 'send-email' ORDER BY job"
        self.wait("the jobs", lambda: self.rows(known_jobs, release), jobs)
        events = sorted((index, *event) for index, event in self.events.items() if release > 1 or event[0] == "paid")
        known_events = "SELECT * FROM report WHERE ? > 1 OR type = 'paid' ORDER BY event"
        self.wait("the report", lambda: self.rows(known_events, release), events)
        last_state = "SELECT state FROM watched WHERE pod = ? ORDER BY rowid DESC LIMIT 1"
        self.wait("the watches", lambda: [self.rows(last_state, pod.name) for pod in self.pods], [[(self.tables[-1],)]] * 2)
        assert {state for (state,) in self.rows("SELECT state FROM watched")} <= set(self.tables)
        before = len(self.invoices())
        self.wait("another invoice", lambda: len(self.invoices()) > before, True)
        invoices = self.invoices()
        assert invoices == list(range(1, len(invoices) + 1))

    def let_time_pass(self, seconds, step):
        for _ in range(seconds // step):
            for pod in self.pods:
                pod.restart_ended()
            time.sleep(0.5)
            self.cluster.advance_time(step)


def add_a_type(application):
    application.pods[1].run(2)
    created = "send-sms"
    application.wait("the new release", lambda: created in str(application.log.queue("messages").get()), True)
    for _ in range(6):
        application.write("send-sms", "refunded")
        application.write()
    application.check(1)
    application.pods[0].run(2)
    application.check(2)


def roll_back_and_forward(application):
    for pod in application.pods:
        pod.run(1)
        application.write("send-sms", "refunded")
        application.write()
    application.check(1)
    for pod in application.pods:
        pod.run(2)
    application.check(2)


def lose_the_dependency(application):
    (outage := application.folder / "outage").touch()
    for _ in range(5):
        application.write()
    application.let_time_pass(600, step=20)
    outage.unlink()
    # The last failures have a backoff of some minutes.
    application.let_time_pass(3_600, step=600)
    application.check(2)


def hang_in_a_handler(application):
    application.write(payload="hang")
    hanging = ["projection-hangs", "worker-hangs"]
    application.wait("the handlers", lambda: sorted(path.name for path in application.folder.glob("*-hangs")), hanging)
    application.write()
    # Leases and locks are renewed between the steps, so only a timeout can end them.
    application.let_time_pass(2 * 3_600, step=600)
    application.check(2)


def fail_over(application):
    for _ in range(3):
        leader = application.cluster.leader()
        application.write()
        application.cluster.kill(leader)
        application.cluster.leader()
        application.cluster.start(leader)
        application.write()
    application.check(2)


def purge(application):
    application.delete_order(2)
    application.check(2)
    application.pods[0].stop()
    application.delete_order(3)
    application.write()
    directory = application.cluster.directory / "dev-0"
    subprocess.run([application.cluster.program, "admin", "purge", "--data-dir", directory], check=True, timeout=TIMEOUT)
    application.write()
    application.check(2)


@pytest.mark.synod(replicas=3)
def test_every_result_equals_the_record_of_the_application(synod_cluster, tmp_path):
    with synod_cluster.client(2) as log:
        application = Application(synod_cluster, log, tmp_path)
        try:
            application.write()
            application.check(1)
            for step in add_a_type, roll_back_and_forward, lose_the_dependency, hang_in_a_handler, fail_over, purge:
                print(f"Step: {step.__name__}", flush=True)
                step(application)
        finally:
            for pod in application.pods:
                pod.stop()
