"""The SDK for asyncio. Options, errors and guarantees are those of `synod.Client` and `synod.machine.Replica`.

    async with synod.aio.AsyncClient() as log:
        await asyncio.gather(*(log.append(f"entry {number}") for number in range(1000)))
        async for entry in await log.subscribe(until="tail"):
            print(entry.index, entry.text)

Cancelling a task cancels its request. Appends and subscriptions need no thread each; any other request uses one while it
waits.
"""

from __future__ import annotations

import asyncio
import functools
import inspect
import os
import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Generator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from datetime import timedelta
from typing import Any, BinaryIO, Concatenate, Self, Unpack

from synod import _subscription, _validate
from synod._aggregate import Aggregate, Attempts, Change, Decision, Snapshot
from synod._aio_subscription import Channels, TaskSubscription
from synod._append_request import AppendOptions, Payload, StreamAppendOptions, stream_options, tombstone
from synod._appends import AppendFuture
from synod._batcher import Load, can_batch, timed_out
from synod._checkpoints import Checkpoint, Checkpoints, state_file
from synod._client import Client, EventStream
from synod._command import Command, Runtime
from synod._connection import ATTEMPT_TIMEOUT, Connection
from synod._consumers import Consumers
from synod._endpoint import Endpoint
from synod._errors import closed
from synod._job import Job
from synod._locks import HeldLock, Lock, LockInfo, LockToken, LockUpdate
from synod._ordered import Appended
from synod._projection import HANDLER_TIMEOUT, Projection, ReadModel, request_of
from synod._query import Query
from synod._queue_set import QueueSet
from synod._queues import Queue
from synod._reads import Consistency, Entry
from synod._role import Leadership, role_changes
from synod._schedules import Schedule
from synod._state import Loaded, StateReader
from synod._stream import Stream, deadline_of, time_left, wait_timeout
from synod._stream_cache import DEFAULT_BYTES
from synod._subscription import Last, Start, Subscription, Until
from synod._tables import Table, TableUpdate
from synod._threads import Scope
from synod._worker import Worker
from synod.machine import Machine, Replica, ReplicaStatus
from synod.v1 import log_pb2


class _Wakeups:
    """Completes futures of one loop from other threads. A burst wakes the loop once: each wakeup is a system call."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._ready: deque[asyncio.Future[None]] = deque()
        self._is_scheduled = False

    def wake(self, future: asyncio.Future[None], *_: object) -> None:
        self._ready.append(future)
        if not self._is_scheduled:
            self._is_scheduled = True
            # The loop may have been closed.
            with suppress(RuntimeError):
                self.loop.call_soon_threadsafe(self._complete)

    def _complete(self) -> None:
        # Reset first, so that a future that this pass misses schedules another one.
        self._is_scheduled = False
        while self._ready:
            if not (future := self._ready.popleft()).done():
                future.set_result(None)


#: Its attribute `wakeups` is for the loop that last ran on the thread.
_thread = threading.local()


def _waker() -> tuple[asyncio.Future[None], Callable[..., None]]:
    """A future of the running loop, and a function that completes it from any thread."""
    loop = asyncio.get_running_loop()
    wakeups: _Wakeups | None = getattr(_thread, "wakeups", None)
    if wakeups is None or wakeups.loop is not loop:
        wakeups = _thread.wakeups = _Wakeups(loop)
    woken: asyncio.Future[None] = loop.create_future()
    return woken, functools.partial(wakeups.wake, woken)


class _Request[T](Coroutine[Any, Any, T]):
    """The wait for a request that has already started.

    An `async def` cannot cancel the request if its task is cancelled before its first step, because its body never runs.
    An asyncio.Future could, but `create_task` rejects it."""

    def __init__(
        self, outcome: Callable[[], T], on_done: Callable[[Callable[..., None]], None], cancel: Callable[[], object]
    ) -> None:
        async def result() -> T:
            woken, wake = _waker()
            on_done(wake)
            try:
                await woken
            except asyncio.CancelledError:
                cancel()
                raise
            return outcome()

        self._coroutine, self._cancel = result(), cancel

    def __await__(self) -> Generator[Any, None, T]:
        return self._coroutine.__await__()

    def send(self, value: Any, /) -> Any:
        return self._coroutine.send(value)

    def throw(self, *exception: Any) -> Any:
        self._cancel()
        return self._coroutine.throw(*exception)

    def close(self) -> None:
        self._cancel()
        self._coroutine.close()


def _in_thread[T](connection: Connection, work: Callable[[], T], append: Future[Appended] | None = None) -> _Request[T]:
    """Starts a blocking call on a worker. Cancelling the coroutine cancels the call's requests, and `append`."""
    if (failed := connection.fork_error()) is not None:
        raise failed.error()
    scope, future = Scope(), Future[T]()

    def run() -> None:
        try:
            with scope.entered():
                future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    def cancel() -> None:
        if append is not None:
            append.cancel()
        scope.cancel(closed("request").error())

    connection.workers.run(run)
    return _Request(future.result, future.add_done_callback, cancel)


def _appended(future: AppendFuture) -> _Request[Appended]:
    return _Request(future.result, future.add_inline_callback, future.cancel)


async def _wait_at_most(woken: asyncio.Future[None], wake: Callable[[], None], timeout: float) -> None:
    timer = woken.get_loop().call_later(timeout, wake)
    try:
        await woken
    finally:
        timer.cancel()


class _LoopRuntime(Runtime):
    """Lets a command wait on the event loop. The usual command needs no thread, which would cost more than all else."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    async def call[T](self, work: Callable[[], T]) -> T:
        return await _in_thread(self._connection, work)

    async def wait(self, future: Future[Any], timeout: float) -> None:
        woken, wake = _waker()
        future.add_done_callback(wake)
        await _wait_at_most(woken, wake, timeout)

    async def finish(self, name: str, result: object) -> object:
        return await (result if inspect.isawaitable(result) else super().finish(name, result))

    async def appended(self, future: AppendFuture) -> Appended:
        return await _appended(future)

    async def load(self, reader: StateReader, tag: str) -> Loaded:
        if not can_batch(tag):
            return await self.call(reader.load)
        woken, wake = _waker()
        wanted = log_pb2.ReadRequest(stream=tag)
        began = time.monotonic()
        load = Load(wanted, began + min(reader.timeout, ATTEMPT_TIMEOUT), wake)
        reader.batcher.join(load)
        try:
            await _wait_at_most(woken, wake, reader.timeout)
        finally:
            load.wake = None
        if (page := load.page) is None:
            reader.timeout -= time.monotonic() - began
            if reader.timeout <= 0:
                raise (load.failure or timed_out()).error()
        elif not page.more:
            # With the only page at hand, this does not block.
            return reader.load(first_page=page)
        return await self.call(functools.partial(reader.load, first_page=page))


class _Wrapper[S]:
    """The asyncio form of a blocking object."""

    def __init__(self, blocking: S, connection: Connection) -> None:
        self._blocking = blocking
        self._connection = connection


def _awaited[S, **P, T](
    method: Callable[Concatenate[S, P], T],
) -> Callable[Concatenate[_Wrapper[S], P], Coroutine[Any, Any, T]]:
    @functools.wraps(method)
    async def call(self: _Wrapper[S], /, *args: P.args, **options: P.kwargs) -> T:
        return await _in_thread(self._connection, functools.partial(method, self._blocking, *args, **options))

    return call


class AsyncConsumers(_Wrapper[Consumers]):
    """See `synod.Consumers`."""

    register = _awaited(Consumers.register)
    advance = _awaited(Consumers.advance)
    seek = _awaited(Consumers.seek)
    delete = _awaited(Consumers.delete)
    get = _awaited(Consumers.get)
    list = _awaited(Consumers.list)


class AsyncCheckpoints(_Wrapper[Checkpoints]):
    """See `synod.Checkpoints`."""

    def save(
        self, index: int, state: bytes | bytearray | memoryview | BinaryIO, *, timeout: float | None = None
    ) -> Coroutine[Any, Any, Checkpoint]:
        """See `synod.Checkpoints.save`. A buffer is copied at the call."""
        return _awaited(Checkpoints.save)(self, index, state_file(state), timeout=timeout)

    def named(self, name: str) -> AsyncCheckpoints:
        """See `synod.Checkpoints.named`."""
        return AsyncCheckpoints(self._blocking.named(name), self._connection)

    delete = _awaited(Checkpoints.delete)
    fetch = _awaited(Checkpoints.fetch)
    fetch_to = _awaited(Checkpoints.fetch_to)
    list = _awaited(Checkpoints.list)


class AsyncStream[T]:
    """See `synod.Stream`. Cancelling a wait, as `asyncio.wait_for` does, loses nothing and leaves the stream open."""

    def __init__(self, stream: Stream[T]) -> None:
        self._stream = stream

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        item = await self.next()
        if item is None:
            raise StopAsyncIteration
        return item

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    async def next(self, *, timeout: float | None = None) -> T | None:
        """The next item, or None at the end: see `synod.Stream.next`."""
        deadline = deadline_of(timeout)
        while True:
            # No await follows the removal of an item, so a cancellation cannot lose it.
            is_ready, item = self._stream._poll()
            if is_ready:
                return item
            if not await self._wait(time_left(deadline)):
                raise wait_timeout()

    def close(self) -> None:
        """Ends the stream without an error. It does not block."""
        self._stream.close()

    async def _wait(self, timeout: float | None) -> bool:
        woken, wake = _waker()
        with self._stream._notifying(wake):
            await asyncio.wait([woken], timeout=timeout)
        return woken.done()

    async def _open(self, timeout: float | None) -> Self:
        with self._stream._opening():
            await self._wait(timeout)
        return self


class AsyncSubscription(AsyncStream[Entry]):
    """See `synod.Subscription`."""

    _stream: Subscription

    @property
    def caught_up(self) -> bool:
        """See `synod.Subscription.caught_up`."""
        return self._stream.caught_up

    @property
    def stale(self) -> bool:
        """See `synod.Subscription.stale`."""
        return self._stream.stale

    @property
    def through(self) -> int:
        """See `synod.Subscription.through`."""
        return self._stream.through


class AsyncEventStream(_Wrapper[EventStream]):
    """See `synod.EventStream`."""

    def __init__(self, client: AsyncClient, tag: str) -> None:
        super().__init__(client._blocking.stream(tag), client._connection)
        self._client = client
        self.tag, self.query = tag, self._blocking.query

    load = _awaited(EventStream.load)

    async def fold[S](
        self, aggregate: Aggregate[S], snapshot: Snapshot[S] | None = None, *, timeout: float | None = None
    ) -> Snapshot[S]:
        """See `synod.EventStream.fold`. `evolve` runs on a thread."""
        return await _in_thread(self._connection, lambda: self._blocking.fold(aggregate, snapshot, timeout=timeout))

    async def decide[S](
        self,
        aggregate: Aggregate[S],
        decide: Callable[[S], Sequence[Payload] | Change],
        *,
        snapshot: Snapshot[S] | None = None,
        **options: Unpack[AppendOptions],
    ) -> Decision[S]:
        """See `synod.EventStream.decide`. The function `decide` is not async. It runs on the event loop, and so does
        `evolve` unless the stream is long or there is a snapshot."""
        attempts = Attempts(decide, options, self._client._connection.timeout(options.get("timeout")))
        context, runtime = self._client._blocking._commands, _LoopRuntime(self._connection)
        return await Command(context, runtime, self.tag, aggregate, attempts).run(snapshot)

    def append(self, entry: Payload, **options: Unpack[StreamAppendOptions]) -> Coroutine[Any, Any, Appended]:
        """See `synod.EventStream.append`."""
        return self._client.append(entry, **stream_options(self.tag, options))

    def append_many(
        self, entries: Sequence[Payload], **options: Unpack[StreamAppendOptions]
    ) -> Coroutine[Any, Any, Appended]:
        """See `synod.EventStream.append_many`."""
        return self._client.append_many(entries, **stream_options(self.tag, options))

    def delete(self, *, erase: bool = False, **options: Unpack[StreamAppendOptions]) -> Coroutine[Any, Any, Appended]:
        """See `synod.EventStream.delete`."""
        return self.append(tombstone(erase), **options)

    def read(self, start: int | None = None, **options: Any) -> AsyncStream[Entry]:
        """`AsyncClient.read` for this stream."""
        return self._client.read(start, query=self.query, **options)

    async def subscribe(self, start: Start | None = None, **options: Any) -> AsyncSubscription:
        """`AsyncClient.subscribe` for this stream."""
        return await self._client.subscribe(start, query=self.query, **options)


class AsyncQueueSet[Q: QueueSet](_Wrapper[Q]):
    """See `synod.QueueSet`."""

    async def claim(self, max: int = 1, *, wait: float = 0, timeout: float | None = None) -> Sequence[Job]:
        """See `synod.QueueSet.claim`."""
        return await _in_thread(self._connection, lambda: self._blocking.claim(max, wait=wait, timeout=timeout))

    async def work(
        self, handler: Callable[[Job], Awaitable[object]], *, concurrency: int = 1, stop: asyncio.Event | None = None
    ) -> None:
        """See `synod.Queue.work`. Each handler is a task, which is cancelled if its lease is lost.

        Setting `stop`, or cancelling this call, ends it when the running handlers have finished. It handles no signals:
        use `loop.add_signal_handler(signal.SIGTERM, stop.set)`."""
        if not callable(handler):
            raise _validate.wrong_type("handler", "an async function", handler)
        if stop is not None and not isinstance(stop, asyncio.Event):
            raise _validate.wrong_type("stop", "an asyncio.Event", stop)
        handlers, is_cancelled = _Handlers(handler), False
        worker = Worker(self._connection, self._blocking._sources, handlers.run, concurrency, handlers.cancel)
        running = functools.partial(worker.run, lambda: is_cancelled or (stop is not None and stop.is_set()))
        task = asyncio.ensure_future(_in_thread(self._connection, running))
        try:
            await asyncio.shield(task)
        except asyncio.CancelledError:
            is_cancelled = True
            await asyncio.wait([task])
            raise


class AsyncQueue(AsyncQueueSet[Queue]):
    """See `synod.Queue`."""

    @property
    def name(self) -> str:
        """The queue's name."""
        return self._blocking.name

    create = _awaited(Queue.create)
    ack = _awaited(Queue.ack)
    fail = _awaited(Queue.fail)
    extend = _awaited(Queue.extend)
    dead_letter = _awaited(Queue.dead_letter)
    get = _awaited(Queue.get)
    delete = _awaited(Queue.delete)
    retry_all_dead = _awaited(Queue.retry_all_dead)
    cancel_all_dead = _awaited(Queue.cancel_all_dead)
    release = _awaited(Queue.release)
    snooze = _awaited(Queue.snooze)
    outcome = _awaited(Queue.outcome)
    skip_expired = _awaited(Queue.skip_expired)
    update = _awaited(Queue.update)
    pause = _awaited(Queue.pause)
    resume = _awaited(Queue.resume)
    jobs = _awaited(Queue.jobs)
    job = _awaited(Queue.job)
    cancel = _awaited(Queue.cancel)
    retry = _awaited(Queue.retry)


class _Handlers:
    """Runs a worker's handlers on the event loop. Its methods are called on the worker's threads."""

    def __init__(self, handler: Callable[[Job], Awaitable[object]]) -> None:
        self._handler, self._loop = handler, asyncio.get_running_loop()
        self._tasks: dict[Job, asyncio.Task[Any] | None] = {}

    def run(self, job: Job) -> None:
        asyncio.run_coroutine_threadsafe(self._handle(job), self._loop).result()

    def cancel(self, job: Job) -> None:
        self._loop.call_soon_threadsafe(lambda: (task := self._tasks.get(job)) and task.cancel())

    async def _handle(self, job: Job) -> None:
        self._tasks[job] = asyncio.current_task()
        try:
            # The lease may have been lost while this task waited for the loop.
            if not job.lease_lost.is_set() and inspect.isawaitable(result := self._handler(job)):
                await result
        finally:
            del self._tasks[job]


class AsyncSchedule(_Wrapper[Schedule]):
    """See `synod.Schedule`."""

    put = _awaited(Schedule.put)
    get = _awaited(Schedule.get)
    delete = _awaited(Schedule.delete)


class AsyncHeldLock(LockToken):
    """See `synod.HeldLock`. A thread renews it, also while the event loop is blocked."""

    def __init__(self, blocking: HeldLock) -> None:
        super().__init__(blocking.name, blocking.token)
        self._blocking = blocking
        #: See `synod.HeldLock.lost`.
        self.lost = asyncio.Event()
        self._follow_renewals()

    def _follow_renewals(self) -> None:
        def notify(_: object) -> None:
            # The lock may have been resumed since those renewals ended.
            if self._blocking.lost.is_set():
                self.lost.set()

        woken, wake = _waker()
        woken.add_done_callback(notify)
        self._blocking._ended.add_done_callback(wake)

    async def resume(self, *, timeout: float | None = None) -> bool:
        """See `synod.HeldLock.resume`."""
        if not await _in_thread(self._blocking._connection, lambda: self._blocking.resume(timeout=timeout)):
            return False
        self.lost.clear()
        self._follow_renewals()
        return True

    async def set_value(self, value: bytes | str, *, timeout: float | None = None) -> None:
        """See `synod.HeldLock.set_value`."""
        await _in_thread(self._blocking._connection, lambda: self._blocking.set_value(value, timeout=timeout))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.lost.set()
        await _in_thread(self._blocking._connection, self._blocking._release_or_warn)

    async def release(self, *, timeout: float | None = None) -> None:
        """See `synod.HeldLock.release`."""
        self.lost.set()
        await _in_thread(self._blocking._connection, lambda: self._blocking.release(timeout=timeout))


class AsyncLock(_Wrapper[Lock]):
    """See `synod.Lock`."""

    get = _awaited(Lock.get)

    async def acquire(
        self, *, value: bytes | str = b"", ttl: float | timedelta | None = None, timeout: float | None = None
    ) -> AsyncHeldLock:
        """See `synod.Lock.acquire`."""
        return AsyncHeldLock(await self._acquire(lambda: self._blocking.acquire(value=value, ttl=ttl, timeout=timeout)))

    async def try_acquire(
        self,
        *,
        wait: float = 0,
        value: bytes | str = b"",
        ttl: float | timedelta | None = None,
        timeout: float | None = None,
    ) -> AsyncHeldLock | None:
        """See `synod.Lock.try_acquire`."""
        held = await self._acquire(lambda: self._blocking.try_acquire(wait=wait, value=value, ttl=ttl, timeout=timeout))
        return None if held is None else AsyncHeldLock(held)

    async def _acquire[T](self, acquire: Callable[[], T]) -> T:
        acquired: Future[T] = Future()

        def release(_: object) -> None:
            if isinstance(held := acquired.result(), HeldLock):
                self._connection.workers.run(held._release_or_warn)

        try:
            await _in_thread(self._connection, lambda: acquired.set_result(acquire()))
        except asyncio.CancelledError:
            # The thread may get the lock all the same.
            acquired.add_done_callback(release)
            raise
        return acquired.result()

    async def watch(self, *, timeout: float | None = None) -> AsyncStream[LockInfo]:
        """See `synod.Lock.watch`."""
        return AsyncStream(await _awaited(Lock.watch)(self, timeout=timeout))


class AsyncTable(_Wrapper[Table]):
    """See `synod.Table`. Writes are validated, copied and queued at the call, as appends are."""

    def __init__(self, client: AsyncClient, name: str) -> None:
        super().__init__(client._blocking.table(name), client._connection)
        self._client = client

    get = _awaited(Table.get)
    list = _awaited(Table.list)

    def put(self, row_key: str, value: Payload, /, **options: Unpack[StreamAppendOptions]) -> Coroutine[Any, Any, int]:
        """See `synod.Table.put`."""
        future = self._client._blocking._submit("put", [value], self._blocking._put_options(row_key, options))
        return _Request(lambda: future.result().last_index, future.add_inline_callback, future.cancel)

    def delete(self, row_key: str, /, **options: Unpack[StreamAppendOptions]) -> Coroutine[Any, Any, object]:
        """See `synod.Table.delete`."""
        return self._client.append(tombstone(False), **self._blocking._options(row_key, options))

    async def watch(
        self, prefix: str = "", *, position: str = "", after: int | None = None, timeout: float | None = None
    ) -> AsyncStream[TableUpdate]:
        """See `synod.Table.watch`."""
        return AsyncStream(await _awaited(Table.watch)(self, prefix, position=position, after=after, timeout=timeout))


class AsyncClient(_Wrapper[Client]):
    """See `synod.Client`."""

    def __init__(
        self,
        socket: str | os.PathLike[str] | None = None,
        *,
        endpoint: Endpoint | None = None,
        timeout: float = 30.0,
        log_id: str | None = None,
        decide_cache_bytes: int = DEFAULT_BYTES,
    ) -> None:
        client = Client(
            socket, endpoint=endpoint, timeout=timeout, log_id=log_id, decide_cache_bytes=decide_cache_bytes
        )
        super().__init__(client, client._connection)
        self._channels = Channels(self._connection)
        self.consumers = AsyncConsumers(client.consumers, self._connection)
        self.checkpoints = AsyncCheckpoints(client.checkpoints, self._connection)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """See `synod.Client.close`. If the task is cancelled, closing continues in the background."""
        # Not on one of the client's workers, because it waits for them.
        await asyncio.shield(asyncio.to_thread(self._blocking.close))
        await self._channels.wait_closed()

    def append(self, entry: Payload, **options: Unpack[AppendOptions]) -> Coroutine[Any, Any, Appended]:
        """Appends an entry: see `append_many`."""
        return _appended(self._blocking._submit("append", [entry], options))

    def append_many(
        self, entries: Sequence[Payload], **options: Unpack[AppendOptions]
    ) -> Coroutine[Any, Any, Appended]:
        """See `synod.Client.append_many`. The entries are validated, copied and queued at the call, not at the `await`.
        A cancelled append is not retried, but may have been appended."""
        return _appended(self._blocking._submit("append_many", entries, options))

    def read(
        self,
        start: int | None = None,
        *,
        query: Query | None = None,
        retained_only: bool = False,
        raw: bool = False,
        state: bool = False,
        limit: int | None = None,
        reverse: bool = False,
        consistency: Consistency = "linearizable",
        timeout: float | None = None,
    ) -> AsyncStream[Entry]:
        """See `synod.Client.read`."""
        entries = self._blocking.read(
            start,
            query=query,
            retained_only=retained_only,
            raw=raw,
            state=state,
            limit=limit,
            reverse=reverse,
            consistency=consistency,
            timeout=timeout,
        )
        return AsyncStream(entries)

    def stream(self, tag: str) -> AsyncEventStream:
        """See `synod.Client.stream`."""
        return AsyncEventStream(self, tag)

    def queue(self, name: str) -> AsyncQueue:
        """See `synod.Client.queue`."""
        return AsyncQueue(self._blocking.queue(name), self._connection)

    def queue_set(self, queues: Sequence[str] | Mapping[str, int]) -> AsyncQueueSet[QueueSet]:
        """See `synod.Client.queue_set`."""
        return AsyncQueueSet(self._blocking.queue_set(queues), self._connection)

    def schedule(self, name: str) -> AsyncSchedule:
        """See `synod.Client.schedule`."""
        return AsyncSchedule(self._blocking.schedule(name), self._connection)

    def lock(self, name: str) -> AsyncLock:
        """See `synod.Client.lock`."""
        return AsyncLock(self._blocking.lock(name), self._connection)

    async def watch_locks(self, prefix: str = "", *, timeout: float | None = None) -> AsyncStream[LockUpdate]:
        """See `synod.Client.watch_locks`."""
        return AsyncStream(await _awaited(Client.watch_locks)(self, prefix, timeout=timeout))

    def table(self, name: str) -> AsyncTable:
        """See `synod.Client.table`."""
        return AsyncTable(self, name)

    async def subscribe(
        self,
        start: Start | None = None,
        *,
        query: Query | None = None,
        retained_only: bool = False,
        raw: bool = False,
        require_leader: bool = False,
        consumer: str | None = None,
        until: Until | None = None,
        give_up_after: float | None = None,
        timeout: float | None = None,
    ) -> AsyncSubscription:
        """See `synod.Client.subscribe`."""
        timeout = self._connection.timeout(timeout)
        deadline = deadline_of(timeout)
        cursor = _subscription.cursor_of(
            start, consumer, query, until, give_up_after, retained_only=retained_only, raw=raw
        )
        if isinstance(start, Last):
            seek = functools.partial(_subscription.start_with_last, self._connection, cursor, start.count, timeout)
            await _in_thread(self._connection, seek)
        if _validate.flag("require_leader", require_leader):
            cursor.request.require_leader = True
        if cursor.ends_at_tail:
            cursor.request.until = await self.tail(timeout=timeout)
        subscription = TaskSubscription(self._connection, self._channels, cursor)
        return await AsyncSubscription(subscription)._open(time_left(deadline))

    async def project(
        self,
        query: Query,
        model: ReadModel,
        *,
        consumer: str | None = None,
        retained_only: bool = False,
        until: Until | None = None,
        handler_timeout: float = HANDLER_TIMEOUT,
    ) -> None:
        """See `synod.Client.project`. The model's methods run on the event loop, and may be async. Cancel the task to
        stop."""
        request = request_of(query, consumer, retained_only, until)
        await Projection(self._connection, _LoopRuntime(self._connection), request, model, handler_timeout).run()

    async def watch_role(self, *, timeout: float | None = None) -> AsyncStream[Leadership]:
        """See `synod.Client.watch_role`."""
        timeout = self._connection.timeout(timeout)
        return await AsyncStream(Stream(self._connection, role_changes))._open(timeout)

    def not_before(self, index: int) -> None:
        """See `synod.Client.not_before`."""
        self._blocking.not_before(index)

    def on_connection(self, listener: Callable[[str], object]) -> None:
        """See `synod.Client.on_connection`. The listener runs on a thread, not on the event loop."""
        self._blocking.on_connection(listener)

    load = _awaited(Client.load)
    streams = _awaited(Client.streams)
    types = _awaited(Client.types)
    queues = _awaited(Client.queues)
    schedules = _awaited(Client.schedules)
    locks = _awaited(Client.locks)
    tail = _awaited(Client.tail)
    bounds = _awaited(Client.bounds)
    log_id = _awaited(Client.log_id)
    status = _awaited(Client.status)


class AsyncReplica[M: Machine](_Wrapper[Replica[M]]):
    """See `synod.machine.Replica`. The machine's methods and queries are synchronous, and run on threads."""

    @staticmethod
    async def start(log: AsyncClient, machine: M, **options: Any) -> AsyncReplica[M]:
        """Starts a replica with the options of `Replica`. If the task is cancelled, the replica stops.

        `on_status` is a function, not a coroutine, and is called on the running event loop."""
        if not isinstance(log, AsyncClient):
            raise _validate.wrong_type("log", "an AsyncClient", log)
        if callable(on_status := options.get("on_status")) and not inspect.iscoroutinefunction(on_status):
            options["on_status"] = functools.partial(asyncio.get_running_loop().call_soon_threadsafe, on_status)
        replica = await _in_thread(log._connection, lambda: Replica(log._blocking, machine, **options))
        return AsyncReplica(replica, log._connection)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @property
    def applied(self) -> int:
        """See `Replica.applied`."""
        return self._blocking.applied

    @property
    def checkpoint(self) -> int:
        """See `Replica.checkpoint`."""
        return self._blocking.checkpoint

    @property
    def status(self) -> ReplicaStatus:
        """See `Replica.status`."""
        return self._blocking.status

    async def wait_until_current(self, timeout: float | None = None) -> None:
        """See `Replica.wait_until_current`."""
        await _in_thread(self._connection, lambda: self._blocking.wait_until_current(timeout))

    def propose(self, command: Payload, **options: Unpack[AppendOptions]) -> Coroutine[Any, Any, Any]:
        """See `Replica.propose`. The command is validated, copied and queued at the call. The proposals of one event
        loop are appended in the order of the calls, so one that waits for other replicas holds back the later ones."""
        append, result = self._blocking._proposals.begin(command, options)
        return _in_thread(self._connection, result, append)

    async def query[T](self, read: Callable[[M], T], *, local: bool = False, timeout: float | None = None) -> T:
        """See `Replica.query`."""
        return await _in_thread(self._connection, lambda: self._blocking.query(read, local=local, timeout=timeout))

    async def wait(self, *, timeout: float | None = None) -> None:
        """See `Replica.wait`."""
        await _in_thread(self._connection, lambda: self._blocking.wait(timeout=timeout))

    async def close(self) -> None:
        """See `Replica.close`."""
        await _in_thread(self._connection, self._blocking.close)
