"""Projections: one writer copies whole appends into a read model (docs: design/clients.md, "Projections").

A projection is a coroutine, so that the blocking API and asyncio share it: they differ in their `Runtime`."""

from __future__ import annotations

import threading
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol

from synod import _reads, _validate
from synod._command import Runtime
from synod._connection import Connection
from synod._consumers import Consumers
from synod._errors import AttemptError, CompactedError, Reason, SynodError, is_final, transport
from synod._locks import HeldLock, Lock
from synod._query import Query
from synod._reads import Entry
from synod._stream import Link, Page, Source, Stream
from synod._subscription import Until, cursor_of
from synod._threads import logger
from synod.v1 import log_pb2

#: A batch with so many entries takes no further message.
_BATCH_ENTRIES = 500
#: Seconds for which a batch waits for more messages after its first.
_LINGER = 0.01
#: Seconds after which a waiting projection checks whether it must stop.
_POLL_INTERVAL = 1.0
#: Seconds between two attempts.
_RETRY_DELAY = 0.5
#: Seconds for releasing the lock, which otherwise expires.
_RELEASE_TIMEOUT = 5.0
#: Seconds for which a call of the read model may keep the lock, by default.
HANDLER_TIMEOUT = 60.0


@dataclass(frozen=True)
class Batch:
    """What a read model stores in one transaction."""

    #: The matches and tombstones of whole appends. There are none if only the position has moved.
    entries: list[Entry]
    #: The position that the read model must have; empty at the beginning.
    previous: str
    #: The position to store in its place.
    position: str
    #: The read model then has every match up to this index.
    through: int


class ReadModel(Protocol):
    """The data that `Client.project` keeps up to date. Two more methods are optional:

    - `redact(entries)` removes what the model has copied from entries that an erasure has redacted since. It may get an
      entry twice, or one that the model never had. Without it, the projection stops at a redaction.
    - `reset(previous)` deletes the data and the position in one transaction if the position is `previous`, and returns
      whether it was. It is called only if the model has missed a removal or entries of a wider query, and the log can
      rebuild it.

    With `AsyncClient`, each method may be async."""

    def position(self) -> str | Awaitable[str]:
        """The stored position; empty if there is none."""

    def apply(self, batch: Batch, /) -> bool | Awaitable[bool]:
        """In one transaction: if the stored position is `batch.previous`, stores the entries and `batch.position`.
        Returns whether it was."""


class _Interrupted(Exception):
    """A request of the projection has failed. An error of the read model is never wrapped, and so never retried."""

    def __init__(self, error: SynodError) -> None:
        self.error = error


def _receive(request: log_pb2.SubscribeRequest, link: Link) -> Source[log_pb2.SubscribeResponse]:
    try:
        with link.connection.stream(link.scope, link.connection.log.Subscribe, request) as messages:
            for message in messages:
                yield Page([message])
    except AttemptError as failure:
        raise failure.error() from None
    if not request.HasField("end"):
        raise transport("the member ended the stream").error()


class _Messages(Stream[log_pb2.SubscribeResponse]):
    """The messages of one subscription. Each ends where an append ends, so they are merged but never split."""

    has_ended = False
    _pending: log_pb2.SubscribeResponse | None = None

    def next_merged(self) -> log_pb2.SubscribeResponse | None:
        """The messages that have arrived, as one. None at the end, or after a while without any."""
        merged, self._pending = self._pending or self._next_before(time.monotonic() + _POLL_INTERVAL), None
        deadline = time.monotonic() + _LINGER
        while merged and len(merged.entries) < _BATCH_ENTRIES and (message := self._next_before(deadline)):
            if message.redacted:
                # It may redact entries of this batch, which must be stored first.
                self._pending = message
                break
            merged.MergeFrom(message)
        return merged

    def _next_before(self, deadline: float) -> log_pb2.SubscribeResponse | None:
        while True:
            is_ready, message = self._poll()
            if is_ready:
                self.has_ended = message is None
                return message
            if not self._wait(deadline):
                return None


def request_of(
    query: Query, consumer: str | None, retained_only: bool, until: Until | None
) -> log_pb2.SubscribeRequest:
    """Validates the options of a projection. A position replaces the start of the request."""
    if not isinstance(query, Query):
        raise _validate.wrong_type("query", "a Query", query)
    request = cursor_of(1, None, query, until, None, retained_only=retained_only).request
    request.mode = log_pb2.READ_MODE_CHANGES
    if consumer is not None:
        if not _validate.text("consumer", consumer):
            raise ValueError("consumer must not be empty")
        request.consumer = consumer
    if until == "tail":
        # Only the member knows whether the redactions of an erasure are still to come.
        request.tail.SetInParent()
    return request


def _release(lock: HeldLock) -> None:
    # If this fails, the lock expires.
    with suppress(SynodError):
        lock.release(timeout=_RELEASE_TIMEOUT)


def _give_way(method: str, lock: HeldLock | None) -> None:
    logger.error(
        "%s of the read model has not returned within handler_timeout, so another process may take over", method
    )
    if lock is not None:
        _release(lock)


class Projection:
    """One call of `project`. Whatever interrupts it, it takes the lock again and continues at the stored position."""

    def __init__(
        self,
        connection: Connection,
        runtime: Runtime,
        request: log_pb2.SubscribeRequest,
        model: ReadModel,
        handler_timeout: float,
        stop: threading.Event | None = None,
    ) -> None:
        if not all(callable(getattr(model, name, None)) for name in ("position", "apply")):
            raise _validate.wrong_type("model", "an object with the methods position and apply", model)
        if stop is not None and not isinstance(stop, threading.Event):
            raise _validate.wrong_type("stop", "a threading.Event", stop)
        self._connection, self._runtime, self._request = connection, runtime, request
        self._model, self._stop = model, stop
        self._handler_timeout = _validate.seconds("handler_timeout", _validate.total_seconds(handler_timeout))
        self._lock: HeldLock | None = None
        self._consumers, self._name = Consumers(connection), request.consumer
        #: The position of the read model, and the index of its consumer.
        self._position, self._recorded = "", 0

    async def run(self) -> None:
        # A wrong address fails here. Later outages are waited out.
        await self._runtime.call(partial(self._connection.retry, self._connection.bound_log_id, None))
        while not self._is_stopped():
            try:
                if await self._attempt():
                    return
            except _Interrupted as interrupted:
                if is_final(interrupted.error):
                    raise interrupted.error from None
                logger.warning("the projection waits for the log: %s", interrupted.error)
            await self._runtime.wait(Future(), _RETRY_DELAY)

    def _is_stopped(self) -> bool:
        return self._stop is not None and self._stop.is_set()

    async def _attempt(self) -> bool:
        """Holds the lock once. Returns whether the projection has ended."""
        self._lock = await self._call_log(self._acquire)
        try:
            return self._is_stopped() or await self._follow()
        except _Interrupted as interrupted:
            if not (interrupted.error.metadata.get("can_reload") and self._has("reset")):
                raise
            logger.warning("the read model is out of date, and is rebuilt: %s", interrupted.error)
            # From now on the log keeps what the rebuild needs.
            await self._call_log(partial(self._register, from_start=True))
            await self._call_model("reset", bool, self._position)
            return False
        finally:
            if self._lock is not None:
                await self._runtime.call(partial(_release, self._lock))

    def _has_lost_lock(self) -> bool:
        return self._lock is not None and self._lock.lost.is_set()

    async def _follow(self) -> bool:
        # Only now: the previous holder of the lock has moved the position.
        self._request.position = self._position = await self._call_model("position", str)
        if self._has_lost_lock():
            return False
        await self._call_log(partial(self._register, from_start=not self._position))
        with _Messages(self._connection, partial(_receive, self._request)) as messages:
            while not messages.has_ended and not self._is_stopped():
                message = await self._call_log(messages.next_merged)
                if self._has_lost_lock():
                    return False
                if message is None:
                    continue
                if not await self._store(message):
                    logger.warning("another writer has moved the position of the read model")
                    return False
                if self._has_lost_lock():
                    # The next holder may have begun a rebuild, and moved the consumer back.
                    return False
                await self._call_log(partial(self._advance, message.through))
        return True

    async def _store(self, message: log_pb2.SubscribeResponse) -> bool:
        """Returns False if another writer came first."""
        self._connection.observe(message.through)
        if message.redacted:
            if not self._has("redact"):
                advice = "an erasure has redacted entries that the read model may have: add the method redact to it"
                raise CompactedError(Reason.COMPACTED, advice)
            await self._call_model("redact", object, [_reads.decode_entry(entry) for entry in message.redacted])
        if message.position == self._position:
            return True
        entries = _reads.decode(self._connection, message.entries, None, allows_gaps=True)
        batch = Batch(entries, self._position, message.position, message.through)
        self._position = batch.position
        return await self._call_model("apply", bool, batch)

    def _has(self, method: str) -> bool:
        return getattr(self._model, method, None) is not None

    async def _call_model[T](self, method: str, returns: type[T], *arguments: Any) -> T:
        # On its own thread, because the call may block this one, or the event loop.
        watchdog = threading.Timer(self._handler_timeout, _give_way, (method, self._lock))
        watchdog.daemon = True
        watchdog.start()
        try:
            result = await self._runtime.finish(method, getattr(self._model, method)(*arguments))
        finally:
            watchdog.cancel()
        if not isinstance(result, returns):
            raise _validate.wrong_type(f"the result of {method}", f"a {returns.__name__}", result)
        return result

    async def _call_log[T](self, work: Callable[[], T]) -> T:
        try:
            return await self._runtime.call(work)
        except SynodError as error:
            raise _Interrupted(error) from None

    def _acquire(self) -> HeldLock | None:
        """The consumer's lock. None if there is no consumer, or the projection was stopped."""
        lock, held = Lock(self._connection, self._name), None
        while self._name and held is None and not self._is_stopped():
            held = lock.acquire() if self._stop is None else lock.try_acquire(wait=_POLL_INTERVAL)
        return held

    def _register(self, *, from_start: bool) -> None:
        if not self._name:
            return
        registered = self._consumers.register(self._name)
        self._recorded = registered.index
        if from_start and not registered.created:
            self._seek(0)

    def _advance(self, index: int) -> None:
        if not self._name or index <= self._recorded:
            return
        try:
            self._recorded = self._consumers.advance(self._name, index)
        except CompactedError:
            # A removal has passed the consumer. The subscription would have failed if that concerned its query.
            self._seek(index)

    def _seek(self, index: int) -> None:
        """Moves the consumer to an index, or as close to it as the log allows."""
        try:
            self._recorded = self._consumers.seek(self._name, index)
        except CompactedError as error:
            if error.first_index <= index + 1:
                raise
            self._seek(error.first_index - 1)
