"""Applications run unchanged through 400 days, and only the restore needs an administrator.

Each test keeps its own record of what it has done, and compares the application's answers with it."""

import ast
import os
import re
import runpy
import signal
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import httpx
import psycopg
import pytest
from support import age_until, eventually, free_port, wait_for_purge

from synod import Query

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "examples/orders"
PERIODS, PERIOD_DAYS = 10, 40
#: The periods in which something special happens.
SCALE_UP, CRASH, SUSPENSION, SCALE_DOWN, DOWNTIME, RESTORE = 2, 3, 4, 5, 6, 7
JOB_TYPES = ["payment-due", "send-email", "hold-due"]

# The bound of the guide on deployment, scaled down, and the rule for finished jobs from the guide on queues.
pytestmark = pytest.mark.synod(retention={"maxEntries": 100, "rules": [{"types": JOB_TYPES, "maxAge": "7d"}]})


def end_period(cluster, period):
    with cluster.client() as log:
        log.append_many(["other traffic"] * 500)
    if period in (SCALE_UP, SCALE_DOWN):
        cluster.scale(3 if period == SCALE_UP else 1)
    wait_for_purge(cluster, PERIOD_DAYS)
    if period == PERIODS - 1:
        # Nothing that the application does has kept the log from being trimmed.
        with cluster.client() as log:
            age_until(cluster, lambda: log.bounds().first_index > log.tail() / 2)


@pytest.fixture
def spawn():
    """Starts processes, which end with the test."""
    with ExitStack() as stack:

        def start(*command, **options):
            process = stack.enter_context(subprocess.Popen([sys.executable, *command], **options))
            stack.callback(process.kill)
            return process

        yield start


@pytest.fixture
def postgresql():
    """The URL of a new server."""
    programs = Path(subprocess.check_output(ROOT / "tests/tools/postgresql", text=True).strip())
    # PostgreSQL refuses to run as root.
    user = 65_534 if os.getuid() == 0 else os.getuid()
    with tempfile.TemporaryDirectory() as folder:
        os.chown(folder, user, -1)

        def run(program, *arguments):
            subprocess.run([programs / program, "-D", "data", *arguments], user=user, cwd=folder, check=True)

        run("initdb", "--username=orders", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync")
        run("pg_ctl", "start", "--log=log", f"--options=-h '' -k {folder}")
        yield f"postgresql://orders@/postgres?host={folder}"
        run("pg_ctl", "stop", "--mode=immediate")


class Deployment:
    """The replicas of examples/orders, oldest first. The oldest has waited longest for the projection's lock."""

    def __init__(self, spawn, database):
        self.spawn, self.processes, self.urls = spawn, [], []
        self.http = httpx.Client(timeout=120, trust_env=False, headers={"Connection": "close"})
        spawn(EXAMPLE / "receiver.py", str(port := free_port()), stdout=subprocess.DEVNULL)
        self.env = os.environ | {"DATABASE": database, "WEBHOOK_URL": f"http://127.0.0.1:{port}"}

    def scale(self, replicas, stop=signal.SIGTERM):
        while len(self.processes) < replicas:
            with socket.create_server(("127.0.0.1", 0)) as listener:
                fd, url = listener.fileno(), f"http://127.0.0.1:{listener.getsockname()[1]}"
                command = ["-m", "uvicorn", "orders:app", f"--fd={fd}", "--log-level=warning"]
                self.processes.append(self.spawn(*command, cwd=EXAMPLE, env=self.env, pass_fds=[fd]))
            self.urls.append(url)
            self.http.get(f"{url}/healthz")
        while len(self.processes) > replicas:
            self.urls.pop(0)
            (process := self.processes.pop(0)).send_signal(stop)
            process.wait(120)

    def request(self, replica, method, path):
        return self.http.request(method, f"{self.urls[replica]}/customers/{path}").raise_for_status()

    def health(self):
        return [self.http.get(f"{url}/healthz").status_code for url in self.urls]


def test_the_order_service_with_two_replicas_and_postgresql(synod_cluster, postgresql, spawn):
    service, record = Deployment(spawn, postgresql), {}

    def read_model():
        with psycopg.connect(postgresql) as db:
            return {(customer, id): (item, state) for customer, id, item, state in db.execute("TABLE orders")}

    def order(customer, id, *, pays):
        service.request(0, "PUT", f"{customer}/orders/{id}?item=item-{id}")
        if pays:
            service.request(-1, "PUT", f"{customer}/orders/{id}/payment")
        record[customer, str(id)] = (f"item-{id}", "paid" if pays else "placed")

    def forget(customer):
        for key in [key for key in record if key[0] == customer]:
            del record[key]

    def restore():
        synod_cluster.backup()
        order("lost", 1, pays=True)
        eventually(read_model, record)
        synod_cluster.restore()
        forget("lost")
        eventually(service.health, [503, 503])
        service.scale(0)
        with psycopg.connect(postgresql) as db:
            db.execute("DROP TABLE orders, progress")
        service.scale(2)

    service.scale(2)
    for period in range(PERIODS):
        # A release: the new pod starts before an old one ends.
        service.scale(3)
        order("regular", period, pays=True)
        order(f"guest-{period % 3}", period, pays=True)
        service.scale(2, signal.SIGKILL if period == CRASH else signal.SIGTERM)
        order(f"visitor-{period}", period, pays=False)
        service.request(0, "DELETE", erased := f"guest-{(period + 1) % 3}")
        forget(erased)
        eventually(read_model, record)
        if period == RESTORE:
            restore()
        if period == SUSPENSION:
            service.processes[0].send_signal(signal.SIGSTOP)
        if period == DOWNTIME:
            service.scale(0)
            with synod_cluster.client() as log:
                log.stream("customer:visitor-0").delete(erase=True)
            forget("visitor-0")
        end_period(synod_cluster, period)
        service.scale(2)
        record[f"visitor-{period}", str(period)] = (f"item-{period}", "cancelled")
        if period == SUSPENSION:
            service.request(1, "DELETE", "visitor-1")
            eventually(lambda: service.request(1, "GET", "visitor-1/orders").json(), [])
            forget("visitor-1")
            service.processes[0].send_signal(signal.SIGCONT)
        eventually(read_model, record)
        assert service.health() == [200, 200]
    assert [len(service.request(replica, "GET", "regular/orders").json()) for replica in (0, 1)] == [PERIODS] * 2
    with synod_cluster.client() as log:
        # Old timers have expired.
        assert len(list(log.read(query=Query(types=JOB_TYPES)))) < PERIODS


@pytest.fixture
def programs(tmp_path, monkeypatch):
    """Saves the tutorials' programs in the working directory."""
    monkeypatch.chdir(tmp_path)
    for page in ("docs/guides/queues.md", "docs/start/python.md", "docs/start/event-sourcing.md"):
        for name, code in re.findall(r"```python (\w+\.py)\n(.*?)```", (ROOT / page).read_text(), re.DOTALL):
            Path(name).write_text(code)


def output(*command):
    return subprocess.check_output([sys.executable, *command], text=True, timeout=120).strip()


def test_the_tutorial_on_event_sourcing(synod_cluster, programs, spawn):
    handle, record, worker = runpy.run_path("orders.py")["handle"], {}, spawn("shipping.py")

    def check_two_reports():
        for report in [spawn("report.py", stdout=subprocess.PIPE, text=True) for _ in range(2)]:
            rows = ast.literal_eval(report.communicate(timeout=120)[0])
            assert {id: (item, state) for id, item, state in rows} == record

    for period in range(PERIODS):
        if period == RESTORE:
            synod_cluster.backup()
            synod_cluster.restore()
            assert "OTHER_LOG" in spawn("report.py", stderr=subprocess.PIPE, text=True).communicate(timeout=120)[1]
            Path("report.db").unlink()
            worker.wait(120)
            worker = spawn("shipping.py")
        with synod_cluster.client() as log:
            for id, event, state in [(f"a{period}", "paid", "shipped"), (f"b{period}", "cancelled", "cancelled")]:
                assert handle(log, f"place-{id}", id, "placed", {"item": "kettle"}, tags=[f"user:{id}"]) == "done"
                assert handle(log, f"end-{id}", id, event, {}) == "done"
                record[id] = ("kettle", state)
            with log.subscribe(1, query=Query(types=["shipped"], tags=[f"order:a{period}"])) as shipments:
                shipments.next(timeout=120)
            if period > 0:
                log.stream(f"user:a{period - 1}").delete(erase=True)
                record[f"a{period - 1}"] = (None, "shipped")
                log.stream(f"order:b{period - 1}").delete()
                del record[f"b{period - 1}"]
        check_two_reports()
        end_period(synod_cluster, period)
    check_two_reports()


def test_the_first_programs(synod_cluster, synod_log, programs, spawn):
    spawn("seats.py")
    eventually(lambda: len(synod_log.queues()), 1)
    for period in range(PERIODS):
        assert output("order.py").endswith("['placed', 'send-email', 'emailed']")
        synod_log.stream("order:17").delete(erase=period % 2 == 0)
        assert [output("seats.py", person) for person in ("ann", "bob")] == ["held", "taken"]
        end_period(synod_cluster, period)
        eventually(lambda: synod_log.stream("seat:7").load().entries[-1].type, "released")
