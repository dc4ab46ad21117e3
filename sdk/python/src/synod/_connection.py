"""gRPC channels to a member's socket, the log id, and requests with retries."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any
from urllib.parse import quote

import grpc

from synod import _validate
from synod._errors import UNAVAILABLE, AttemptError, Reason, closed, from_grpc
from synod._retry import Backoff
from synod._threads import CallbackQueue, Scope, Workers, current_scope
from synod.v1 import checkpoints_pb2, cluster_pb2, consumers_pb2, log_pb2

#: Maximum duration of one attempt, in seconds.
_ATTEMPT_TIMEOUT = 10.0
#: The kernel's limit on a socket's path.
_PATH_BYTES = 107
_LOG_HEADER = "synod-log"
_OPTIONS = [
    # A restarted member is found at once.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 1000),
    ("grpc.max_reconnect_backoff_ms", 1000),
    # A member that is paused or gone is noticed within 15 s.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    # Newer versions of gRPC time out a keepalive by this option instead, by default after 60 s.
    ("grpc.http2.ping_timeout_ms", 5_000),
    ("grpc.http2.max_pings_without_data", 0),
    # Each channel has a connection of its own, so that readers do not block appends.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.max_receive_message_length", 8 << 20),
    ("grpc.max_send_message_length", 8 << 20),
]


def _socket_path(socket: str | os.PathLike[str] | None) -> str:
    if socket is None:
        socket = os.environ.get("SYNOD_SOCKET", "")
        if not socket:
            raise ValueError("SYNOD_SOCKET is not set: the operator sets it in a pod; elsewhere name a member's socket")
    path = _validate.text("socket", os.fspath(socket) if isinstance(socket, os.PathLike) else socket)
    path = path.removeprefix("unix://")
    if not path or "\0" in path:
        raise ValueError(f"socket must be a path, not {path!r}")
    path = os.path.abspath(path)
    if len(os.fsencode(path)) > _PATH_BYTES:
        raise ValueError(f"socket {path} is longer than {_PATH_BYTES} bytes: no socket can have this path")
    return path


def _valid_log_id(log_id: str) -> str:
    if not _validate.text("log_id", log_id) or not all("!" <= character <= "~" for character in log_id):
        raise ValueError(f"log_id must be what log_id() returned, not {log_id!r}")
    return log_id


def log_id_in(metadata: Any) -> str | None:
    """The log id in the headers or trailers of a response."""
    return next((str(value) for key, value in metadata or () if key == _LOG_HEADER), None)


class Service:
    """The methods of a gRPC service, as attributes."""

    def __init__(self, channel: grpc.Channel, file: Any, name: str) -> None:
        service = file.DESCRIPTOR.services_by_name[name]
        for method in service.methods:
            streams = ["stream" if is_one else "unary" for is_one in (method.client_streaming, method.server_streaming)]
            stub = getattr(channel, "_".join(streams))(
                f"/{service.full_name}/{method.name}",
                request_serializer=method.input_type._concrete_class.SerializeToString,
                response_deserializer=method.output_type._concrete_class.FromString,
            )
            setattr(self, method.name, stub)

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(name)


class Connection:
    """What the parts of a client share. Appends and checkpoints have their own channels, so no reader blocks them."""

    def __init__(self, socket: str | os.PathLike[str] | None, timeout: float, log_id: str | None) -> None:
        path = _socket_path(socket)
        self._timeout = _validate.seconds("timeout", timeout)
        #: The id that the client is bound to.
        self.log_id = None if log_id is None else _valid_log_id(log_id)
        self._is_log_id_given = log_id is not None
        #: The highest index that the client has seen. Its sequential reads never show less.
        self.seen = 0
        self._lock = threading.Lock()
        self._process = os.getpid()
        self._root = Scope()
        self.workers = Workers()
        self._events = CallbackQueue(self.workers)
        self._listeners: list[tuple[grpc.Channel, Callable[[grpc.ChannelConnectivity], None]]] = []
        self._channels = [grpc.insecure_channel(f"unix:{quote(path)}", options=_OPTIONS) for _ in range(3)]
        appends, requests, checkpoints = self._channels
        self.appends = Service(appends, log_pb2, "Log")
        self.log = Service(requests, log_pb2, "Log")
        self.cluster = Service(requests, cluster_pb2, "Cluster")
        self.consumers = Service(requests, consumers_pb2, "Consumers")
        self.checkpoints = Service(checkpoints, checkpoints_pb2, "Checkpoints")

    def timeout(self, timeout: float | None) -> float:
        """The validated timeout of a request; by default the client's."""
        return self._timeout if timeout is None else _validate.seconds("timeout", timeout)

    def observe(self, index: int) -> None:
        """Records that the client has seen an index."""
        if index > self.seen:
            with self._lock:
                self.seen = max(self.seen, index)

    def fork_error(self) -> AttemptError | None:
        """The failure of every request in a child process, where the client's threads are gone and its locks may be held."""
        if self._process == os.getpid():
            return None
        return AttemptError(Reason.CLOSED, "the client was created before a fork: create one in each process")

    def scope(self, parent: Scope | None = None) -> Scope:
        """The scope of a new operation. It is cancelled when the client is closed."""
        if (failed := self.fork_error()) is not None:
            raise failed.error()
        return Scope(parent, self._root, current_scope.get())

    def _bind(self, log_id: str | None) -> AttemptError | None:
        """Binds the client to the first id that it sees. Returns the failure for a response from another log."""
        # A given id is in every request, and the member knows which spellings of it are equal.
        if log_id is None or self._is_log_id_given:
            return None
        with self._lock:
            self.log_id = self.log_id or log_id
        if log_id == self.log_id:
            return None
        message = (
            f"this client is bound to the log {self.log_id}, but the member has the log {log_id}, which was restored or "
            "created again: discard stored indexes, and create a new client"
        )
        return AttemptError(Reason.OTHER_LOG, message)

    def _headers(self, method: Any) -> list[tuple[str, str]]:
        return [] if self.log_id is None or method is self.cluster.Status else [(_LOG_HEADER, self.log_id)]

    def _verify(self, method: Any, metadata: Any) -> None:
        failed = self._bind(log_id_in(metadata))
        if failed is not None and method is not self.cluster.Status:
            raise failed

    @contextmanager
    def _errors(self, scope: Scope, method: Any) -> Iterator[None]:
        """Raises the scope's error if it is cancelled, and AttemptError for the errors of gRPC."""
        scope.check()
        try:
            yield
        except grpc.RpcError as error:
            scope.check()
            self._verify(method, [*(error.initial_metadata() or ()), *(error.trailing_metadata() or ())])
            raise from_grpc(error) from None
        except (ValueError, grpc.FutureCancelledError):
            # gRPC raises ValueError on a closed channel.
            scope.check()
            raise

    def attempt(self, scope: Scope, method: Any, request: Any, timeout: float) -> tuple[Any, str | None]:
        """One attempt of an RPC with a single response. Returns that, and the id of the member's log."""
        with self._errors(scope, method):
            if current_scope.get() is None:
                # Only closing the channel cancels this form, but it needs no second thread.
                response, rpc = method.with_call(request, timeout=timeout, metadata=self._headers(method))
            else:
                rpc = method.future(request, timeout=timeout, metadata=self._headers(method))
                with scope.on_cancel(rpc.cancel):
                    response = rpc.result()
        metadata = rpc.initial_metadata()
        self._verify(method, metadata)
        return response, log_id_in(metadata)

    @contextmanager
    def stream(self, scope: Scope, method: Any, request: Any, timeout: float | None = None) -> Iterator[Any]:
        """One attempt of an RPC with a stream of responses, once its headers have arrived."""
        with self._errors(scope, method):
            rpc = method(request, timeout=timeout, metadata=self._headers(method))
            try:
                with scope.on_cancel(rpc.cancel):
                    self._verify(method, rpc.initial_metadata())
                    yield rpc
            finally:
                rpc.cancel()

    def retry(self, attempt: Callable[[Scope, float], Any], timeout: float | None) -> Any:
        """Retries an idempotent attempt, which gets its own timeout, until it succeeds or `timeout` has passed."""
        deadline = time.monotonic() + self.timeout(timeout)
        scope, backoff = self.scope(), Backoff()
        while True:
            try:
                return attempt(scope, min(max(deadline - time.monotonic(), 0.001), _ATTEMPT_TIMEOUT))
            except AttemptError as failed:
                delay = backoff.next(failed.retry_after)
                if not failed.is_retryable or time.monotonic() + delay >= deadline:
                    raise failed.error() from None
            scope.sleep(delay)

    def request(self, method: Any, request: Any, timeout: float | None) -> Any:
        """The response to an idempotent request."""
        return self.retry(lambda scope, left: self.attempt(scope, method, request, left)[0], timeout)

    def status(self, scope: Scope, timeout: float) -> tuple[Any, str | None]:
        """One attempt to get the member's status and log id."""
        return self.attempt(scope, self.cluster.Status, cluster_pb2.StatusRequest(), timeout)

    def bound_log_id(self, scope: Scope, timeout: float) -> str:
        """The bound id; makes one attempt to get it if there is none."""
        scope.check()
        if self.log_id is None:
            self.status(scope, timeout)
        if self.log_id is None:
            raise AttemptError(Reason.NOT_ACTIVE, "this member belongs to no cluster yet", UNAVAILABLE)
        return self.log_id

    def listen(self, listener: Callable[[str], object]) -> None:
        """Reports the events of all channels to `listener`."""
        scope = self.scope()
        with self._lock:
            scope.check()
            for channel in self._channels:
                watcher = _watcher(lambda event: self._events.put(partial(listener, event)))
                self._listeners.append((channel, watcher))
                channel.subscribe(watcher)

    def begin_close(self) -> bool:
        """Fails all operations but the appends in flight. Returns False if there is nothing to close."""
        if self.fork_error() is not None:
            return False
        error = closed().error()
        self._root.cancel(error)
        return self._root.error is error

    def close(self) -> None:
        """Closes the channels, and ends the threads."""
        with self._lock:
            for channel, watcher in self._listeners:
                channel.unsubscribe(watcher)
        for channel in self._channels:
            # gRPC's thread that watches a channel crashes if the channel is closed under it. It exits within 0.2 s after
            # the last listener has left, and no public API waits for that.
            while getattr(getattr(channel, "_connectivity_state", None), "polling", False):
                time.sleep(0.01)
            channel.close()
        self.workers.close()


def _watcher(report: Callable[[str], None]) -> Callable[[grpc.ChannelConnectivity], None]:
    is_connected = False

    def changed(state: grpc.ChannelConnectivity) -> None:
        nonlocal is_connected
        was, is_connected = is_connected, state is grpc.ChannelConnectivity.READY
        if is_connected and not was:
            report("connected")
        elif was and not is_connected:
            report("lost")
        if state is grpc.ChannelConnectivity.TRANSIENT_FAILURE:
            report("unreachable")

    return changed
