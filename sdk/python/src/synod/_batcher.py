"""Combines concurrent loads of streams into one request, which costs far more than their entries.

One batch is in flight, and the loads that begin meanwhile go into the next one. So a batch is sent after all its loads
have begun, and is linearizable for each. A load waits for a slow batch, and joins another after a transient failure, so
overload never multiplies requests. It is sent alone only if the member declines to serve it in a batch."""

from __future__ import annotations

import copy
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import cast

from synod._connection import ATTEMPT_TIMEOUT, Connection
from synod._errors import AttemptError, Reason
from synod._threads import Scope
from synod.v1 import log_pb2

_MAX_LOADS = 256
_MAX_TAG_BYTES = 255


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
    """A linearizable load of one stream, as a batch has it."""
    if getattr(request, "from") > 1:
        return None
    items = request.query.items
    if request.HasField("consistency") or len(items) != 1 or items[0].types or len(items[0].tags) != 1:
        return None
    tag = items[0].tags[0]
    if items[0].categories or not can_batch(tag):
        return None
    return log_pb2.ReadRequest(stream=tag)


class Batcher:
    """Requests the pages of loads."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self._lock = threading.Lock()
        self._waiting: deque[Load] = deque()
        self._in_progress = 0
        self._is_sending = False

    def page(self, request: log_pb2.ReadRequest, timeout: float) -> log_pb2.ReadResponse:
        """The response to a load's request. A lone load is not batched: it would only pay for the handover."""
        # After a fork, the lock may be held.
        if (failed := self.connection.fork_error()) is not None:
            raise failed.error()
        deadline = time.monotonic() + timeout
        with self._lock:
            self._in_progress += 1
        try:
            wanted = _batched(request) if self._in_progress > 1 else None
            page = self.connection.retry(partial(self._attempt, wanted), timeout) if wanted else None
            left = max(deadline - time.monotonic(), 0.001)
            return cast(log_pb2.ReadResponse, page or self.connection.request(self.connection.log.Read, request, left))
        finally:
            with self._lock:
                self._in_progress -= 1

    def join(self, load: Load) -> None:
        """Adds a load to the next batch."""
        with self._lock:
            self._waiting.append(load)
            if not self._is_sending:
                self.connection.workers.run(self._send)
                self._is_sending = True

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

    def _take(self) -> list[Load]:
        loads: list[Load] = []
        with self._lock:
            while self._waiting and len(loads) < _MAX_LOADS:
                if (load := self._waiting.popleft()).wake is not None:
                    loads.append(load)
            self._is_sending = bool(loads)
        return loads

    def _send(self) -> None:
        while loads := self._take():
            # Each load is then sent alone, and reports its own error. This loop must go on for later loads.
            with suppress(Exception):
                self._serve(loads)
            for load in loads:
                if (wake := load.wake) is not None:
                    wake()

    def _serve(self, loads: list[Load]) -> None:
        connection, request = self.connection, log_pb2.ReadBatchRequest(reads=[load.request for load in loads])
        left = min(max(load.deadline for load in loads) - time.monotonic(), ATTEMPT_TIMEOUT)
        try:
            response, _ = connection.attempt(connection.scope(), connection.log.ReadBatch, request, max(left, 0.001))
        except AttemptError as failed:
            for load in loads:
                load.failure = failed if failed.is_retryable else None
            return
        for load, page in zip(loads, response.pages, strict=False):
            if page.next:
                load.page = page
