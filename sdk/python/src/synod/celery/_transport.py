"""A connection of kombu: its options, and the wait for messages."""

from __future__ import annotations

import os
import selectors
import socket
import time
from collections import defaultdict
from contextlib import suppress
from functools import cache
from typing import Any

from kombu.transport import virtual

from synod import __version__, _validate
from synod._endpoint import Target
from synod._errors import SynodError, is_retryable
from synod._threads import logger
from synod.celery._broker import Broker
from synod.celery._channel import Channel
from synod.celery._http import HttpClient, is_in_task

#: The positions of the temporary queues, by log and namespace. Celery may declare one on a connection of its pool, and
#: consume it on another.
_positions: dict[object, dict[str, int]] = defaultdict(dict)


_OPTIONS = ("endpoint", "lease", "priority_steps", "queue_order_strategy", "socket", "timeout")
#: kombu itself reads these, or copies them from a retry policy.
_KOMBU_OPTIONS = (
    "body_encoding",
    "callback",
    "connect_retries_timeout",
    "errback",
    "interval_max",
    "interval_start",
    "interval_step",
    "max_retries",
    "on_revive",
    "retry_errors",
)
#: Seconds in which the log must respond to a new connection. Celery's default retry policy connects four times
#: with hardly a pause, so this is what lets `delay` outlast the restart of a sidecar.
_CONNECT_TIMEOUT = 2.5
#: Seconds after which deliveries yield to the event loop. In the solo pool, a delivery runs the whole task.
_DELIVERY_TIME = 0.02


@cache
def _warn_once(option: str) -> None:
    logger.warning("Synod ignores %r in broker_transport_options; its options are %s", option, ", ".join(_OPTIONS))


def _wait_for_log(http: HttpClient) -> None:
    deadline = time.monotonic() + _CONNECT_TIMEOUT
    while True:
        try:
            http.attempt("GET", "tail", timeout=_CONNECT_TIMEOUT)
            return
        except SynodError as error:
            if not is_retryable(error) or time.monotonic() >= deadline:
                raise
        time.sleep(0.2)


class Transport(virtual.Transport):
    """The transport for `synod://` and `synod:///NAMESPACE`. Threads wait for the log, and wake it through a socket pair."""

    Channel = Channel
    driver_type = driver_name = "synod"
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )
    connection_errors = (*virtual.Transport.connection_errors, SynodError)

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self.temporary_queues: set[str] = set()
        self._loop: Any = None
        self._process = os.getpid()

    @property
    def default_connection_params(self) -> dict[str, Any]:
        """The URL has no host. With a default for it, kombu would log a warning for each connection."""
        return {}

    def driver_version(self) -> str:
        return __version__

    def establish_connection(self) -> Any:
        if self.client.hostname not in (None, "", "localhost") or self.client.port:
            raise ValueError(
                "the URL is synod:// or synod:///NAMESPACE: set SYNOD_SOCKET or SYNOD_ENDPOINT for the address"
            )
        options, namespace = self.client.transport_options, (self.client.virtual_host or "").strip("/") or "celery"
        for option in options.keys() - {*_OPTIONS, *_KOMBU_OPTIONS}:
            _warn_once(option)
        self.order = options.get("queue_order_strategy", "round_robin")
        if self.order not in ("round_robin", "priority", "sorted"):
            raise ValueError(f"queue_order_strategy must be round_robin, priority or sorted, not {self.order!r}")
        steps = _validate.indexes("priority_steps", options.get("priority_steps", [0, 3, 6, 9]))
        if not steps:
            raise ValueError("priority_steps must not be empty")
        target = Target(options.get("socket"), options.get("endpoint"))
        http = HttpClient(target, _validate.seconds("timeout", options.get("timeout", 5)))
        self.broker = Broker(http, namespace, steps, _validate.seconds("lease", options.get("lease", 30)))
        self.positions = _positions[target.location, namespace]
        # A task must not fail here: its first request waits for the log.
        if not is_in_task():
            _wait_for_log(http)
        self._wakeups, self._waker = socket.socketpair()
        self._wakeups.setblocking(False)
        self._waker.setblocking(False)
        return super().establish_connection()

    def close_connection(self, connection: Any) -> None:
        super().close_connection(connection)
        if self._loop is not None:
            self.unregister_from_event_loop(connection, self._loop)
        self._wakeups.close()
        self._waker.close()
        self.broker.http.close()

    def wake(self) -> None:
        """Ends the wait for messages. Any thread may call it."""
        # If the socket is full, a wakeup is pending. If it is closed, nobody waits.
        with suppress(OSError):
            self._waker.send(b"\0")

    def _clear_wakeups(self) -> None:
        with suppress(BlockingIOError):
            self._wakeups.recv(4_096)

    def _deliver_next(self) -> bool:
        """Delivers at most one message, because callers count them. The channels take turns."""
        self.channels[:] = self.channels[1:] + self.channels[:1]
        return any(channel.deliver_next() for channel in list(self.channels))

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        deadline = None if timeout is None else time.monotonic() + timeout
        while not self._deliver_next():
            with selectors.DefaultSelector() as selector:
                selector.register(self._wakeups, selectors.EVENT_READ)
                if not selector.select(None if deadline is None else deadline - time.monotonic()):
                    raise TimeoutError("no message has arrived")
            self._clear_wakeups()

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        self._loop = loop
        loop.add_reader(self._wakeups.fileno(), self._on_wakeup)
        # An earlier call of `drain_events` may have taken the wakeup of a message that still waits.
        self.wake()

    def unregister_from_event_loop(self, connection: Any, loop: Any) -> None:
        self._loop = None
        # A child shares the kernel's poll set with its parent.
        if self._process == os.getpid():
            loop.remove(self._wakeups.fileno())

    def _on_wakeup(self) -> None:
        self._clear_wakeups()
        deadline = time.monotonic() + _DELIVERY_TIME
        while time.monotonic() < deadline:
            if not self._deliver_next():
                return
        # The loop also has to serve the pool and the timers.
        self.wake()
