"""The service as a process, with a log of its own in each test and a receiver of its webhooks."""

import json
import os
import socket
import subprocess
import sys
import threading
import time
from contextlib import contextmanager
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import httpx
import pytest


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        name = f"{event['customer']} {event['type']}"
        fails = name in self.server.failing
        (self.server.failed if fails else self.server.received).append(name)
        self.send_response(503 if fails else 204)
        self.end_headers()


@pytest.fixture
def webhooks():
    with HTTPServer(("127.0.0.1", 0), Receiver) as server:
        server.failing, server.failed, server.received = set(), [], []
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


@pytest.fixture
def service(synod_cluster, webhooks, tmp_path):
    @contextmanager
    def run():
        settings = {"DATABASE": tmp_path / "orders.db", "WEBHOOK_URL": f"http://127.0.0.1:{webhooks.server_port}"}
        with socket.create_server(("127.0.0.1", 0)) as listener:
            fd, port = listener.fileno(), listener.getsockname()[1]
            command = [sys.executable, "-m", "uvicorn", "orders:app", f"--fd={fd}"]
            process = subprocess.Popen(command, cwd=Path(__file__).parent, env=os.environ | settings, pass_fds=[fd])
        with process, httpx.Client(base_url=f"http://127.0.0.1:{port}/customers", timeout=60) as client:
            try:
                yield client
            finally:
                process.kill()

    return run


def eventually(observe, expected):
    deadline = time.monotonic() + 60
    while (found := observe()) != expected:
        assert time.monotonic() < deadline, found
        time.sleep(0.02)


def states(api, customer):
    return [order["state"] for order in api.get(f"/{customer}/orders").json()]


def test_only_an_unpaid_order_is_cancelled_after_15_minutes(service, synod_cluster, synod_log):
    with service() as api:
        for path in ["1?item=kettle", "2?item=teapot", "2?item=teapot"]:
            api.put(f"/ann/orders/{path}").raise_for_status()
        synod_cluster.advance_time(timedelta(minutes=10))
        assert synod_log.queue("orders/timeouts").get().scheduled == 2
        api.put("/ann/orders/1/payment").raise_for_status()
        synod_cluster.advance_time(timedelta(minutes=5))
        eventually(lambda: synod_log.queue("orders/timeouts").get().acknowledged, 2)
        eventually(lambda: states(api, "ann"), ["paid", "cancelled"])
        paths = ["1/payment", "2/payment", "3/payment", "1?item=other", "*?item=kettle", "4?item=" + "x" * 201]
        assert [api.put(f"/ann/orders/{path}").status_code for path in paths] == [204, 409, 404, 409, 422, 422]


def test_a_failing_webhook_holds_up_only_its_customer(service, webhooks):
    webhooks.failing.add("ann placed")
    with service() as api:
        for path in ["ann/orders/1?item=kettle", "ann/orders/1/payment", "bob/orders/1?item=teapot"]:
            api.put(path).raise_for_status()
        eventually(lambda: (len(webhooks.failed) > 1, webhooks.received), (True, ["bob placed"]))
        webhooks.failing.clear()
        eventually(lambda: webhooks.received, ["bob placed", "ann placed", "ann paid"])


def test_an_erased_customer_leaves_the_log_the_database_and_the_page(service, synod_log, tmp_path):
    with service() as api:
        api.put("/ann/orders/1?item=secret")
        api.put("/bob/orders/1?item=teapot")
        eventually(lambda: states(api, "bob"), ["placed"])
        assert "EventSource" in api.get("/ann/").text
        with api.stream("GET", "/ann/events") as response:
            events = (json.loads(line[5:])["type"] for line in response.iter_lines() if line.startswith("data: "))
            assert next(events) == "placed"
            api.delete("/ann").raise_for_status()
            assert next(events) == "erased"
        eventually(lambda: (states(api, "ann"), states(api, "bob")), ([], ["placed"]))
    assert b"secret" not in (tmp_path / "orders.db").read_bytes()
    assert not any("secret" in entry.text for entry in synod_log.read())


@pytest.mark.synod(replicas=3)
def test_orders_and_timers_survive_the_service_and_the_leader(service, synod_cluster, monkeypatch):
    leader = synod_cluster.leader()
    monkeypatch.setenv("SYNOD_SOCKET", synod_cluster.sockets[leader - 1])
    with service() as api:
        api.put("/ann/orders/1?item=kettle")
        synod_cluster.kill(leader)
        api.put("/ann/orders/2?item=teapot")
        api.put("/ann/orders/2/payment")
        eventually(lambda: states(api, "ann"), ["placed", "paid"])
    synod_cluster.advance_time(timedelta(minutes=15))
    with service() as api:
        eventually(lambda: states(api, "ann"), ["cancelled", "paid"])
        with synod_cluster.client((leader + 1) % 3) as log:
            log_id = log.log_id()
        with api.stream("GET", "/ann/events", headers={"Last-Event-ID": f"{log_id}:1"}) as response:
            assert next(response.iter_lines()) == f"id: {log_id}:3"


def test_live_updates_resume_only_in_the_same_log(service, synod_log):
    with service() as api:
        api.put("/ann/orders/1?item=kettle")
        api.put("/ann/orders/2?item=teapot")
        log_id = synod_log.log_id()
        for seen, first_line in [(f"{log_id}:1", f"id: {log_id}:3"), ("before-a-restore:1", "event: reset")]:
            with api.stream("GET", "/ann/events", headers={"Last-Event-ID": seen}) as response:
                assert next(response.iter_lines()) == first_line
