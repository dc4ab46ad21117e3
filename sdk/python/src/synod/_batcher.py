"""Sends loads of streams in batches on one stream, because a request costs far more than their entries.

A few batches are in flight, and the loads that begin meanwhile go into the next one. A lone load is a batch of one. A
batch is sent after all its loads have begun, so it is linearizable for each. A load waits for a slow batch, and joins
another after a transient failure, so overload never multiplies requests. It gets a request of its own only if a batch
cannot serve it."""

from __future__ import annotations

import copy
import itertools
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from queue import Empty, SimpleQueue
from typing import cast

from synod._connection import Connection
from synod._errors import AttemptError, Reason, SynodError, from_failure, transport
from synod._reads import Consistency, consistency_of
from synod._threads import Scope
from synod.v1 import log_pb2

_MAX_LOADS = 256
_MAX_TAG_BYTES = 255
#: More than one, so that a batch which waits for the disk does not delay the next.
_BATCHES_IN_FLIGHT = 2
#: Seconds after which an unused stream is closed: it has two threads, and the member counts it as an open request.
_IDLE_TIMEOUT = 1.0

_Requests = SimpleQueue[log_pb2.ReadStreamRequest | None]


@dataclass
class Load:
    """A load that waits for a batch."""

    request: log_pb2.ReadRequest
    deadline: float
    #: Called when the batch has ended; None once nobody waits.
    wake: Callable[[], object] | None
    #: None unless the batch has served it.
    page: log_pb2.ReadResponse | None = None
    #: A transient failure of the batch.
    failure: AttemptError | None = None


def can_batch(tag: str) -> bool:
    """Whether a batch accepts this stream."""
    return 0 < len(tag.encode()) <= _MAX_TAG_BYTES


def timed_out() -> AttemptError:
    """The batch has not ended in time for a load."""
    return AttemptError(Reason.DEADLINE, "no response came before the deadline")


def _batched(request: log_pb2.ReadRequest) -> log_pb2.ReadRequest | None:
    """A linearizable or sequential load of one stream, as a batch has it."""
    if getattr(request, "from") > 1:
        return None
    items = request.query.items
    if request.consistency.HasField("stale_bounded") or len(items) != 1 or items[0].types or len(items[0].tags) != 1:
        return None
    tag = items[0].tags[0]
    if items[0].categories or not can_batch(tag):
        return None
    return log_pb2.ReadRequest(stream=tag)


def _finish(loads: Iterable[Load], failure: AttemptError | None) -> None:
    """Wakes the loads of a batch. A permanent failure may concern only one of them, so each is then sent alone."""
    for load in loads:
        if failure is not None and failure.is_retryable:
            load.failure = failure
        if (wake := load.wake) is not None:
            wake()


class Batcher:
    """Requests the pages of loads. Its batches have one consistency."""

    def __init__(self, connection: Connection, consistency: Consistency) -> None:
        self.connection = connection
        self._consistency: Consistency = consistency
        self._lock = threading.Lock()
        self._waiting: deque[Load] = deque()
        #: The batches without a response, by their ids.
        self._in_flight: dict[int, list[Load]] = {}
        self._next_id = itertools.count(1)
        #: The requests of the open stream.
        self._requests: _Requests | None = None

    def page(self, request: log_pb2.ReadRequest, timeout: float) -> log_pb2.ReadResponse:
        """The response to a load's request."""
        deadline, wanted = time.monotonic() + timeout, _batched(request)
        page = self.connection.retry(partial(self._attempt, wanted), timeout) if wanted else None
        left = max(deadline - time.monotonic(), 0.001)
        return cast(log_pb2.ReadResponse, page or self.connection.request(self.connection.log.Read, request, left))

    def join(self, load: Load) -> None:
        """Adds a load to the next batch."""
        # After a fork, the lock may be held.
        if (failed := self.connection.fork_error()) is not None:
            raise failed.error()
        with self._lock:
            self._waiting.append(load)
            self._send_ready()

    def _attempt(self, wanted: log_pb2.ReadRequest, scope: Scope, timeout: float) -> log_pb2.ReadResponse | None:
        scope.check()
        done = threading.Event()
        load = Load(wanted, time.monotonic() + timeout, done.set)
        self.join(load)
        with scope.on_cancel(done.set):
            is_done = done.wait(timeout)
        load.wake = None
        scope.check()
        if not is_done:
            raise timed_out()
        if load.failure is not None:
            raise copy.copy(load.failure)
        return load.page

    def _send_ready(self) -> None:
        """Sends as many batches as may be in flight. Called with the lock."""
        while len(self._in_flight) < _BATCHES_IN_FLIGHT and (loads := self._take()):
            if self._requests is None:
                requests = _Requests()
                self.connection.workers.run(partial(self._run_stream, requests))
                self._requests = requests
            request_id, left = next(self._next_id), max(load.deadline for load in loads) - time.monotonic()
            self._in_flight[request_id] = loads
            reads, timeout_ms = [load.request for load in loads], max(int(left * 1000), 1)
            consistency = consistency_of(self._consistency, self.connection)
            self._requests.put(
                log_pb2.ReadStreamRequest(
                    request_id=request_id, consistency=consistency, reads=reads, timeout_ms=timeout_ms
                )
            )

    def _take(self) -> list[Load]:
        loads: list[Load] = []
        while self._waiting and len(loads) < _MAX_LOADS:
            if (load := self._waiting.popleft()).wake is not None:
                loads.append(load)
        return loads

    def _outgoing(self, requests: _Requests) -> Iterator[log_pb2.ReadStreamRequest]:
        """The requests of a stream, until it is idle or has ended."""
        while True:
            try:
                yield from iter(partial(requests.get, timeout=_IDLE_TIMEOUT), None)
                return
            except Empty:
                with self._lock:
                    if self._requests is requests and not self._in_flight:
                        self._requests = None
                        return

    def _run_stream(self, requests: _Requests) -> None:
        """Opens a stream, and reads its responses until it ends."""
        connection, failure = self.connection, None
        try:
            with connection.stream(
                connection.scope(), connection.log.ReadStream, self._outgoing(requests)
            ) as responses:
                for response in responses:
                    self._on_response(response)
            failure = transport("the member closed the stream")
        except AttemptError as failed:
            failure = failed
        except SynodError:
            # The client is closed, which each load then reports itself.
            pass
        finally:
            requests.put(None)
            self._on_end(requests, failure)

    def _on_response(self, response: log_pb2.ReadStreamResponse) -> None:
        with self._lock:
            loads = self._in_flight.pop(response.request_id, [])
            self._send_ready()
        for load, page in zip(loads, response.pages, strict=False):
            if page.next:
                load.page = page
        _finish(loads, from_failure(response.failure) if response.HasField("failure") else None)

    def _on_end(self, requests: _Requests, failure: AttemptError | None) -> None:
        with self._lock:
            if self._requests is not requests:
                # It was idle, and the batches in flight belong to the next stream.
                return
            lost, self._in_flight, self._requests = self._in_flight, {}, None
            self._send_ready()
        _finish(itertools.chain.from_iterable(lost.values()), failure)


class Batchers:
    """The batchers of a client. Sequential loads have their own, so that they never wait for a quorum."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.linearizable = Batcher(connection, "linearizable")
        self.sequential = Batcher(connection, "sequential")
