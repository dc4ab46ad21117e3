"""gRPC channels, the log id, and requests with retries."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

import grpc

from synod import _validate
from synod._endpoint import Target
from synod._errors import UNAVAILABLE, AttemptError, Reason, SynodError, closed, from_grpc, transport
from synod._retry import Backoff
from synod._threads import CallbackQueue, Scope, Workers, current_scope
from synod.v1 import (
    checkpoints_pb2,
    cluster_pb2,
    consumers_pb2,
    locks_pb2,
    log_pb2,
    machines_pb2,
    queues_pb2,
    schedules_pb2,
    tables_pb2,
)

#: Maximum duration of a first attempt, in seconds.
ATTEMPT_TIMEOUT = 10.0
#: Seconds that a caller waits for the request that gives up its lock or claim.
_WITHDRAWAL_WAIT = 0.5
#: Maximum duration of any attempt, in seconds.
_MAX_ATTEMPT_TIMEOUT = 60.0
#: A member may need longer than this for a response, in seconds.
_SHORT_TIMEOUT = 1.0
_LOG_HEADER = "synod-log"


def _valid_log_id(log_id: str) -> str:
    if not _validate.text("log_id", log_id) or not all("!" <= character <= "~" for character in log_id):
        raise ValueError(f"log_id must be what log_id() returned, not {log_id!r}")
    return log_id


def next_timeout(timeout: float, reason: Reason) -> float:
    """The timeout of the attempt after a failed one. It doubles if time ran out, so that a slow log can respond."""
    if reason in (Reason.DEADLINE, Reason.OUTCOME_UNKNOWN):
        return min(2 * timeout, _MAX_ATTEMPT_TIMEOUT)
    return timeout


def log_id_in(metadata: Any) -> str | None:
    """The log id in the headers or trailers of a response."""
    return next((str(value) for key, value in metadata or () if key == _LOG_HEADER), None)


class Channel:
    """A gRPC channel, and its listeners. A channel's CAs are fixed, so it is replaced when they change."""

    def __init__(self, target: Target) -> None:
        self._target, self._cas = target, target.cas()
        self._channel = target.channel(self._cas)
        self._stubs: dict[str, Any] = {}
        self._watchers: list[Callable[[grpc.ChannelConnectivity], None]] = []
        self._is_closed = False
        self._lock = threading.Lock()

    def stub(self, method: Any) -> Any:
        """The callable for a method's descriptor."""
        with self._lock:
            if (cas := self._target.cas()) != self._cas and not self._is_closed:
                # Requests in progress fail as if the connection broke, and are retried.
                self._stubs = {}
                self._close()
                self._cas, self._channel = cas, self._target.channel(cas)
                for watcher in self._watchers:
                    self._channel.subscribe(watcher)
            if method.full_name not in self._stubs:
                kinds = ["stream" if many else "unary" for many in (method.client_streaming, method.server_streaming)]
                self._stubs[method.full_name] = getattr(self._channel, "_".join(kinds))(
                    f"/{method.containing_service.full_name}/{method.name}",
                    request_serializer=method.input_type._concrete_class.SerializeToString,
                    response_deserializer=method.output_type._concrete_class.FromString,
                )
            return self._stubs[method.full_name]

    def is_current(self, stub: Any) -> bool:
        """Whether a stub belongs to the channel that is in use."""
        with self._lock:
            return stub in self._stubs.values()

    def subscribe(self, watcher: Callable[[grpc.ChannelConnectivity], None]) -> None:
        with self._lock:
            self._watchers.append(watcher)
            self._channel.subscribe(watcher)

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            self._close()

    def _close(self) -> None:
        for watcher in self._watchers:
            self._channel.unsubscribe(watcher)
        # gRPC's thread that watches a channel crashes if the channel is closed under it. It exits within 0.2 s after
        # the last listener has left, and no public API waits for that.
        while getattr(getattr(self._channel, "_connectivity_state", None), "polling", False):
            time.sleep(0.01)
        self._channel.close()


@dataclass(frozen=True)
class Method:
    """A gRPC method on a channel."""

    channel: Channel
    descriptor: Any


class Service:
    """The methods of a gRPC service, as attributes."""

    def __init__(self, channel: Channel, file: Any, name: str) -> None:
        for method in file.DESCRIPTOR.services_by_name[name].methods:
            setattr(self, method.name, Method(channel, method))

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(name)


class Connection:
    """What the parts of a client share. Appends and checkpoints have their own channels, so no reader blocks them."""

    def __init__(self, target: Target, timeout: float, log_id: str | None) -> None:
        self.target, self._token = target, target.token
        self._listeners: list[Callable[[str], object]] = []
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
        #: By the name of a queue: the union of the queries with which this client has created it. Its claims carry that.
        self.declarations: dict[str, log_pb2.Query] = {}
        self._events = CallbackQueue(self.workers)
        self._channels = [Channel(target) for _ in range(3)]
        appends, requests, checkpoints = self._channels
        self.appends = Service(appends, log_pb2, "Log")
        self.log = Service(requests, log_pb2, "Log")
        self.cluster = Service(requests, cluster_pb2, "Cluster")
        self.consumers = Service(requests, consumers_pb2, "Consumers")
        self.queues = Service(requests, queues_pb2, "Queues")
        self.locks = Service(requests, locks_pb2, "Locks")
        self.tables = Service(requests, tables_pb2, "Tables")
        self.schedules = Service(requests, schedules_pb2, "Schedules")
        self.machines = Service(requests, machines_pb2, "Machines")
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

    def verify(self, method: Any, metadata: Any) -> None:
        failed = self._bind(log_id_in(metadata))
        if failed is not None and method is not self.cluster.Status:
            raise failed

    @contextmanager
    def headers(self, scope: Scope, method: Method) -> Iterator[list[tuple[str, str]]]:
        """Surrounds an RPC, and yields its headers. Raises the scope's error if it is cancelled, and AttemptError for the
        errors of gRPC."""
        scope.check()
        headers = [] if self.log_id is None or method is self.cluster.Status else [(_LOG_HEADER, self.log_id)]
        token = self._token.get() if self._token else None
        if token:
            headers.append(("authorization", f"Bearer {token}"))
        try:
            yield headers
        except grpc.RpcError as error:
            scope.check()
            self.verify(method, [*(error.initial_metadata() or ()), *(error.trailing_metadata() or ())])
            failed = from_grpc(error)
            if failed.is_denial and self._token and self._token.get(max_age=0) != token:
                failed = transport("the token was replaced during the request")
            raise failed from None

    @contextmanager
    def _call(self, scope: Scope, method: Method) -> Iterator[tuple[Any, list[tuple[str, str]]]]:
        """Like `headers`, and also yields the stub."""
        stub = None
        try:
            with self.headers(scope, method) as headers:
                stub = method.channel.stub(method.descriptor)
                yield stub, headers
        except ValueError, grpc.FutureCancelledError:
            # gRPC raises ValueError on a closed channel.
            scope.check()
            if not method.channel.is_current(stub):
                raise transport("the CAs were replaced during the request") from None
            raise

    def attempt(self, scope: Scope, method: Any, request: Any, timeout: float | None) -> tuple[Any, str | None]:
        """One attempt of an RPC with a single response. Returns that, and the id of the member's log."""
        with self._call(scope, method) as (stub, headers):
            if current_scope.get() is None:
                # Only closing the channel cancels this form, but it needs no second thread.
                response, rpc = stub.with_call(request, timeout=timeout, metadata=headers)
            else:
                rpc = stub.future(request, timeout=timeout, metadata=headers)
                with scope.on_cancel(rpc.cancel):
                    response = rpc.result()
        metadata = rpc.initial_metadata()
        self.verify(method, metadata)
        return response, log_id_in(metadata)

    @contextmanager
    def stream(self, scope: Scope, method: Any, request: Any, timeout: float | None = None) -> Iterator[Any]:
        """One attempt of an RPC with a stream of responses, once its headers have arrived."""
        with self._call(scope, method) as (stub, headers):
            rpc = stub(request, timeout=timeout, metadata=headers)
            try:
                with scope.on_cancel(rpc.cancel):
                    self.verify(method, rpc.initial_metadata())
                    yield rpc
            finally:
                rpc.cancel()

    def retry(self, attempt: Callable[[Scope, float], Any], timeout: float | None) -> Any:
        """Retries an idempotent attempt, which gets its own timeout, until it succeeds or `timeout` has passed."""
        deadline = time.monotonic() + self.timeout(timeout)
        scope, backoff, cause, limit = self.scope(), Backoff(), None, ATTEMPT_TIMEOUT
        while True:
            left = max(deadline - time.monotonic(), 0.001)
            try:
                return attempt(scope, min(left, limit))
            except AttemptError as failed:
                limit = next_timeout(limit, failed.reason)
                # The last attempt may be too short for a response. Then the previous one says why the request failed.
                if cause is None or failed.reason is not Reason.DEADLINE or left >= _SHORT_TIMEOUT:
                    cause = failed.after(cause)
                delay = backoff.next(failed.retry_after)
                if not failed.is_retryable or time.monotonic() + delay >= deadline:
                    raise cause.error() from None
            scope.sleep(delay)

    def request(self, method: Any, request: Any, timeout: float | None) -> Any:
        """The response to an idempotent request."""
        return self.retry(lambda scope, left: self.attempt(scope, method, request, left)[0], timeout)

    def withdraw(self, method: Any, request: Any) -> None:
        """Gives up a lock or a claim in the background. It waits a moment, since the program may be about to exit."""
        ended = threading.Event()

        def send() -> None:
            try:
                self.request(method, request, None)
            except SynodError:
                pass  # The lease expires instead.
            finally:
                ended.set()

        if self.fork_error() is None:
            self.workers.run(send)
            ended.wait(_WITHDRAWAL_WAIT)

    def status(self, scope: Scope, timeout: float) -> tuple[Any, str | None]:
        """One attempt to get the member's status and log id."""
        return self.attempt(scope, self.cluster.Status, cluster_pb2.StatusRequest(), timeout)

    def continues(self, former: str) -> bool:
        """Whether the log has taken over from `former` by switchovers, so that the indexes of that log are valid."""
        return former in self.request(self.cluster.ServerInfo, cluster_pb2.ServerInfoRequest(), None).succession

    def bound_log_id(self, scope: Scope, timeout: float) -> str:
        """The bound id; makes one attempt to get it if there is none."""
        scope.check()
        if self.log_id is None:
            # Every grant allows this request.
            self.attempt(scope, self.cluster.ServerInfo, cluster_pb2.ServerInfoRequest(), timeout)
        if self.log_id is None:
            raise AttemptError(Reason.NOT_ACTIVE, "this member belongs to no cluster yet", UNAVAILABLE)
        return self.log_id

    def listen(self, listener: Callable[[str], object]) -> None:
        """Reports the events of all channels to `listener`."""
        scope = self.scope()
        with self._lock:
            scope.check()
            self._listeners.append(listener)
            for channel in self._channels:
                channel.subscribe(state_watcher(lambda event: self._events.put(partial(listener, event))))

    def report(self, event: str) -> None:
        """Reports an event of an asyncio channel to the listeners."""
        for listener in list(self._listeners):
            self._events.put(partial(listener, event))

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
            for channel in self._channels:
                channel.close()
        self.workers.close()


def state_watcher(report: Callable[[str], None]) -> Callable[[grpc.ChannelConnectivity], None]:
    """Turns the states of a channel into connection events."""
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
