"""Combines concurrent loads of streams into one request, which costs far more than their entries.

One batch is in flight, and the loads that begin meanwhile go into the next one. So a batch is sent after all its loads
have begun, and is linearizable for each. Whatever it does not serve is sent again alone, so errors and retries are those
of a single read."""

from __future__ import annotations

import threading
import time
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from synod._connection import Connection
from synod._threads import Scope
from synod.v1 import log_pb2

_MAX_LOADS = 256
_MAX_TAG_BYTES = 255
#: The longest time that a load waits for a batch, in seconds.
_TIMEOUT = 0.5


@dataclass
class _Load:
    range: log_pb2.ReadRange
    done: threading.Event = field(default_factory=threading.Event)
    page: log_pb2.ReadResponse | None = None


def _range_of(request: log_pb2.ReadRequest) -> log_pb2.ReadRange | None:
    """The range of a linearizable load of one stream."""
    if request.HasField("seen") or request.resume_token:
        return None
    items = request.query.items
    if request.HasField("consistency") or len(items) != 1 or items[0].types or len(items[0].tags) != 1:
        return None
    tag = items[0].tags[0]
    if not 0 < len(tag.encode()) <= _MAX_TAG_BYTES or tag.endswith("*"):
        return None
    return log_pb2.ReadRange(stream=tag, state=request.state, **{"from": getattr(request, "from")})


class Batcher:
    """Requests the pages of loads."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self._lock = threading.Lock()
        self._waiting: deque[_Load] = deque()
        self._in_progress = 0
        self._is_sending = False

    def page(self, request: log_pb2.ReadRequest, timeout: float) -> Any:
        """The response to a load's request. A lone load is not batched: it would only pay for the handover."""
        # The scope comes first: it raises after a fork, when the lock may be held.
        scope, deadline = self.connection.scope(), time.monotonic() + timeout
        with self._lock:
            self._in_progress += 1
        try:
            wanted = _range_of(request) if self._in_progress > 1 else None
            if wanted is not None and (page := self._join(scope, _Load(wanted), timeout)) is not None:
                return page
            return self.connection.request(self.connection.log.Read, request, max(deadline - time.monotonic(), 0.001))
        finally:
            with self._lock:
                self._in_progress -= 1

    def _join(self, scope: Scope, load: _Load, timeout: float) -> log_pb2.ReadResponse | None:
        scope.check()
        with self._lock:
            self._waiting.append(load)
            if not self._is_sending:
                self.connection.workers.run(self._send)
                self._is_sending = True
        with scope.on_cancel(load.done.set):
            load.done.wait(min(_TIMEOUT, timeout / 2))
        load.done.set()
        scope.check()
        page, tag = load.page, load.range.stream
        # A member of version 0.1.0 ignores the stream of a range.
        return page if page and page.next and all(tag in entry.tags for entry in page.entries) else None

    def _take(self) -> list[_Load]:
        loads: list[_Load] = []
        with self._lock:
            while self._waiting and len(loads) < _MAX_LOADS:
                if not (load := self._waiting.popleft()).done.is_set():
                    loads.append(load)
            self._is_sending = bool(loads)
        return loads

    def _send(self) -> None:
        connection = self.connection
        while loads := self._take():
            request = log_pb2.ReadBatchRequest(ranges=[load.range for load in loads])
            # Each load is then sent alone, and reports its own error. This loop must go on for later loads.
            with suppress(Exception):
                response, _ = connection.attempt(connection.scope(), connection.log.ReadBatch, request, _TIMEOUT)
                for load, page in zip(loads, response.pages, strict=False):
                    load.page = page
            for load in loads:
                load.done.set()
