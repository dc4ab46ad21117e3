"""Streams and workers: what the conformance suite cannot provoke, and what is particular to Python."""

from __future__ import annotations

import asyncio
import multiprocessing
import os
import signal
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import grpc
import pytest

import synod
from synod.aio import AsyncClient
from synod.v1 import errors_pb2, log_pb2


@contextmanager
def fake_member(folder: Path, **methods) -> Iterator[synod.Client]:
    """A client of a member that has only these methods of the service Log."""
    handlers = {}
    for name, method in methods.items():
        request = getattr(log_pb2, log_pb2.DESCRIPTOR.services_by_name["Log"].methods_by_name[name].input_type.name)
        handler = grpc.stream_stream_rpc_method_handler if "Stream" in name else grpc.unary_unary_rpc_method_handler
        handlers[name] = handler(method, request.FromString, lambda response: response.SerializeToString())
    with ThreadPoolExecutor(4) as pool:
        server = grpc.server(pool, [grpc.method_handlers_generic_handler("synod.v1.Log", handlers)])
        server.add_insecure_port(f"unix:{folder}/s")
        server.start()
        try:
            with synod.Client(f"{folder}/s", log_id="fake") as log:
                yield log
        finally:
            server.stop(None).wait()


def test_beyond_tail_does_not_settle_an_earlier_attempt_with_a_key(tmp_path: Path) -> None:
    def append_stream(requests, context):
        context.send_initial_metadata([("synod-log", "fake")])
        failure = {"code": 14, "reason": errors_pb2.REASON_OUTCOME_UNKNOWN, "outcome": errors_pb2.OUTCOME_UNKNOWN}
        for request in requests:
            yield log_pb2.AppendStreamResponse(request_id=request.request_id, outcomes=[{"failure": failure}])
            failure = {"code": 11, "reason": errors_pb2.REASON_BEYOND_TAIL, "outcome": errors_pb2.OUTCOME_NOT_APPENDED}

    with fake_member(tmp_path, AppendStream=append_stream) as log:
        for kind in (synod.OutcomeUnknownError, synod.NotAppendedError):
            with pytest.raises(kind, match="BEYOND_TAIL"):
                log.append("x", key=kind.__name__, condition=synod.Condition.last_index_is(7))


def test_a_load_continues_after_an_empty_page_and_ends_with_the_last_page(tmp_path: Path) -> None:
    pages = {
        1: log_pb2.ReadResponse(more=True, next=4, last_index=9),
        4: log_pb2.ReadResponse(entries=[{"index": 5}], more=True, next=7, last_index=10),
        7: log_pb2.ReadResponse(entries=[{"index": 9}, {"index": 11}], next=13, through=12, last_index=12),
    }
    with fake_member(tmp_path, Read=lambda request, _: pages[getattr(request, "from")]) as log:
        entries, through = log.load(synod.Query(tags=["t"]))
    assert ([entry.index for entry in entries], through) == ([5, 9, 11], 12)


def test_the_options_of_an_append_apply_to_every_entry(synod_log: synod.Client) -> None:
    entries = ["a", synod.NewEntry("b", type="own", tags=["more"])]
    synod_log.stream("options").append_many(entries, type="default", tags=["all"])
    found = [(entry.type, entry.tags) for entry in synod_log.stream("options").read()]
    assert found == [("default", ("all", "options")), ("own", ("all", "more", "options"))]


def queue_of_two_jobs(log: synod.Client, name: str) -> synod.Queue:
    log.stream(name).append_many(["1", "2"])
    log.queue(name).create(log.stream(name).query)
    return log.queue(name)


def test_sigterm_stops_a_worker_after_its_job(synod_log: synod.Client) -> None:
    queue, before = queue_of_two_jobs(synod_log, "signalled"), signal.getsignal(signal.SIGTERM)
    queue.work(lambda _: os.kill(os.getpid(), signal.SIGTERM))
    assert queue.get().acknowledged >= 1 and not queue.get().leased
    assert signal.getsignal(signal.SIGTERM) == before
    queue.delete()


@pytest.mark.filterwarnings("ignore:.*use of fork")
def test_sigterm_ends_a_child_that_a_handler_has_forked(synod_log: synod.Client) -> None:
    queue, codes = queue_of_two_jobs(synod_log, "forking"), []

    def handle(_: synod.Job) -> None:
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(10,))
        child.start()
        child.terminate()
        child.join()
        codes.append(child.exitcode)
        os.kill(os.getpid(), signal.SIGTERM)

    queue.work(handle)
    assert codes[0] == -signal.SIGTERM
    queue.delete()


def test_a_blocking_worker_rejects_an_async_handler(synod_log: synod.Client) -> None:
    with pytest.raises(TypeError, match="synod.aio"):
        synod_log.queue("any").work(asyncio.sleep)


def test_a_cancelled_async_worker_finishes_its_job(synod_cluster, synod_log: synod.Client) -> None:
    queue = queue_of_two_jobs(synod_log, "cancelled")

    async def main() -> None:
        async def handle(_: synod.Job) -> None:
            worker.cancel()
            await asyncio.sleep(0.05)

        async with AsyncClient(synod_cluster.sockets[0]) as log:
            worker = asyncio.create_task(log.queue(queue.name).work(handle))
            with pytest.raises(asyncio.CancelledError):
                await worker

    asyncio.run(main())
    state = queue.get()
    assert (state.acknowledged, state.backlog, state.leased) == (1, 1, 0)
    queue.delete()


def test_loads_are_batched_and_what_is_not_served_is_read_alone(tmp_path):
    overloads, restarts = [{"code": 8, "reason": errors_pb2.REASON_BACKPRESSURE}], [grpc.StatusCode.UNAVAILABLE]
    is_held, is_idle = threading.Event(), threading.Event()

    def page(payload):
        return log_pb2.ReadResponse(entries=[log_pb2.Entry(index=1, payload=payload)], next=2, last_index=1)

    def read_stream(requests, context):
        held = []
        for request in requests:
            response = log_pb2.ReadStreamResponse(request_id=request.request_id, pages=[page(b"batched")])
            match request.reads[0].stream:
                case "cold":
                    held.append(response)
                    is_held.set()
                    continue
                case "denied":
                    context.abort(grpc.StatusCode.PERMISSION_DENIED, "denied")
                case "unserved":
                    response.pages[0].Clear()
                case "retried" if restarts:
                    context.abort(restarts.pop(), "stopping")
                case "retried" if overloads:
                    response = log_pb2.ReadStreamResponse(request_id=request.request_id, failure=overloads.pop())
                case "last":
                    yield from held
            yield response
        is_idle.set()

    with (
        fake_member(tmp_path, Read=lambda *_: page(b"alone"), ReadStream=read_stream) as log,
        ThreadPoolExecutor(1) as pool,
    ):

        def load(tag):
            return log.stream(tag).load()[0][0].text

        assert [load(tag) for tag in ("lone", "unserved", "denied", "retried")] == [
            "batched",
            "alone",
            "alone",
            "batched",
        ]
        cold = pool.submit(load, "cold")
        assert is_held.wait(60)
        assert load("warm") == "batched" and not cold.done()
        is_idle.clear()
        assert load("last") == cold.result() == "batched"
        assert is_idle.wait(60)
        assert load("reopened") == "batched"
