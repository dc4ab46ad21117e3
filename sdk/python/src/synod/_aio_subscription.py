"""Subscriptions on `grpc.aio`, which wait without a thread."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Iterator
from contextlib import contextmanager, suppress
from typing import Any

import grpc

from synod._connection import Connection, state_watcher
from synod._errors import AttemptError, closed, transport
from synod._reads import Entry
from synod._stream import Link, Page, Source
from synod._subscription import Cursor, Subscription
from synod._threads import Scope
from synod.v1 import log_pb2


@contextmanager
def _cancelled_with(scope: Scope, target: Any) -> Iterator[None]:
    """Cancels a task or an RPC of the running loop if any thread cancels the scope."""
    loop = asyncio.get_running_loop()

    def cancel() -> None:
        # The loop may have been closed.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(target.cancel)

    with scope.on_cancel(cancel):
        yield


class _Channel:
    """A channel of one loop. Its task closes it with the client or the loop."""

    def __init__(self, connection: Connection) -> None:
        self.scope, self.cas = connection.scope(), connection.target.cas()
        self._channel = connection.target.channel(self.cas, grpc.aio)
        self.subscribe = self._channel.unary_stream(
            "/synod.v1.Log/Subscribe", log_pb2.SubscribeRequest.SerializeToString, log_pb2.SubscribeResponse.FromString
        )
        self.task = asyncio.create_task(self._report_events(connection))

    async def _report_events(self, connection: Connection) -> None:
        report = state_watcher(connection.report)
        async with self._channel:
            with _cancelled_with(self.scope, asyncio.current_task()):
                while True:
                    report(state := self._channel.get_state())
                    await self._channel.wait_for_state_change(state)


class Channels:
    """A client's channel for each loop that it is used on."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._channels: dict[asyncio.AbstractEventLoop, _Channel] = {}

    def current(self) -> _Channel:
        """That of the running loop. A channel's CAs are fixed, so it is replaced when they change."""
        loop = asyncio.get_running_loop()
        self._channels = {key: channel for key, channel in self._channels.items() if not channel.task.done()}
        if loop in self._channels and self._channels[loop].cas != self._connection.target.cas():
            self._channels.pop(loop).scope.cancel(transport("the CAs were replaced during the request").error())
        if loop not in self._channels:
            self._channels[loop] = _Channel(self._connection)
        return self._channels[loop]

    async def wait_closed(self) -> None:
        """Waits for the channel of the running loop, after the client was closed."""
        if channel := self._channels.get(asyncio.get_running_loop()):
            await asyncio.wait([channel.task])


def _no_source(_: Link) -> Source[Entry]:
    yield from ()


class TaskSubscription(Subscription):
    """A subscription whose pages a task fetches, instead of a thread."""

    def __init__(self, connection: Connection, channels: Channels, cursor: Cursor) -> None:
        super().__init__(connection, _no_source)
        self._pages = _follow(self._link, channels, cursor)

    def _start_fetch(self) -> None:
        # The loop has only a weak reference to a task.
        self._task = asyncio.create_task(self._fetch_on_loop())

    async def _fetch_on_loop(self) -> None:
        page: Page[Entry] = Page([], is_last=True)
        error: Exception | None = None
        try:
            with _cancelled_with(self._link.scope, asyncio.current_task()):
                page = await anext(self._pages)
        except asyncio.CancelledError, StopAsyncIteration:
            error = self._link.scope.error or closed("subscription").error()
        except Exception as raised:
            error = raised
        if page.is_last:
            await self._pages.aclose()
        self._store(page, error)


async def _follow(link: Link, channels: Channels, cursor: Cursor) -> AsyncGenerator[Page[Entry]]:
    """The asyncio form of `_subscription.follow`."""
    connection, method = link.connection, link.connection.log.Subscribe
    while True:
        link.scope.check()
        channel, rpc = channels.current(), None
        try:
            with connection.headers(link.scope, method) as headers:
                rpc = channel.subscribe(cursor.request, metadata=headers)
                with _cancelled_with(link.scope, rpc):
                    connection.verify(method, await rpc.initial_metadata())
                    while (message := await rpc.read()) is not grpc.aio.EOF:
                        link.is_stale = False
                        yield cursor.page(connection, message)
                        if cursor.must_reopen:
                            break
                    else:
                        yield cursor.last_page()
            continue
        except AttemptError as error:
            link.failure = failure = error
        except asyncio.CancelledError:
            # gRPC also raises it for the RPCs of a channel that was replaced.
            if link.scope.error or not channel.scope.error:
                raise
            failure = transport(channel.scope.error.message)
        finally:
            if rpc is not None:
                rpc.cancel()
        link.is_stale = True
        if cursor.held:
            yield Page(cursor.release(), through=cursor.through)
        await asyncio.sleep(cursor.reconnect_delay(failure))
