"""A client of the member's HTTP API.

The prefork pool forks while other threads have requests in flight, and its children publish tasks. The gRPC library does
not support that, so the broker does not use `synod.Client` (docs: design/clients.md, "The Celery broker").
"""

from __future__ import annotations

import json
import math
import os
import socket
import ssl
import time
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from typing import Any
from urllib.parse import urlencode

from celery import current_task

from synod._endpoint import Target
from synod._errors import Reason, Resource, SynodError, is_final, is_retryable
from synod._retry import Backoff
from synod._threads import logger

#: Seconds in which the member should respond to one attempt.
_ATTEMPT_TIMEOUT = 5.0
#: A connection counts as broken if the response is this many seconds late.
_GRACE = 2
#: Seconds between the warnings of a task that waits for the log.
_WARNING_INTERVAL = 30
#: A subscription has a heartbeat every 10 seconds.
_STREAM_TIMEOUT = 25


class _UnixConnection(HTTPConnection):
    def __init__(self, path: str, timeout: float) -> None:
        super().__init__("synod", timeout=timeout)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)


def decode_problem(body: bytes) -> SynodError:
    """The error in a response. One without a known reason, such as a load balancer's, counts as a broken connection."""
    try:
        problem = json.loads(body)
        resource = Resource.__members__.get(problem.get("resource"), Resource.UNSPECIFIED)
        return SynodError(Reason(problem["reason"]), problem["detail"], resource=resource)
    except ValueError, KeyError, TypeError, AttributeError:
        return SynodError(Reason.TRANSPORT, f"unexpected response: {body[:200]!r}")


@contextmanager
def closing_on_error(connection: HTTPConnection) -> Iterator[None]:
    """Also turns the errors of the network into SynodError."""
    try:
        yield
    except BaseException as error:
        connection.close()
        if isinstance(error, (OSError, HTTPException)):
            raise SynodError(Reason.TRANSPORT, f"the connection to the log has failed: {error!r}") from error
        raise


def _is_unreachable(error: SynodError) -> bool:
    """Whether this process, or its proxy, has no connection to a member."""
    return error.reason is Reason.TRANSPORT or (error.reason, error.resource) == (
        Reason.UNAVAILABLE,
        Resource.CONNECTION,
    )


def is_in_task() -> bool:
    """Whether the caller is a task that a worker runs."""
    return bool(current_task) and current_task.app.current_worker_task is not None and not current_task.request.is_eager


class HttpClient:
    """A pool of connections for all threads. It has no lock, which a child process could inherit while it is held."""

    def __init__(self, target: Target, timeout: float) -> None:
        self._target, self._timeout = target, timeout
        self._idle: deque[tuple[int, HTTPConnection]] = deque()

    def copy(self) -> HttpClient:
        """A client with its own connections. Those of gevent work only on the thread that has opened them."""
        return HttpClient(self._target, self._timeout)

    def request(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        key: str | None = None,
        if_disk_full: Mapping[str, Any] | None = None,
        **parameters: Any,
    ) -> Any:
        """The response to a request that is idempotent, or has a key.

        An election is waited out, until the timeout. A failed connection is left to Celery's retry policy, as with Redis.

        A task waits without a limit. If it could not send its callback or its retry, Celery would send a second copy,
        run the task again, or drop the message. On a full disk it adds the parameters `if_disk_full`, if its grant allows them.
        """
        deadline, backoff = time.monotonic() + self._timeout, Backoff()
        timeout = min(self._timeout, _ATTEMPT_TIMEOUT)
        added: Mapping[str, Any] = {}
        while True:
            try:
                return self.attempt(method, path, body, key, timeout, **parameters, **added)
            except SynodError as error:
                if if_disk_full and error.reason is Reason.DISK_FULL and is_in_task():
                    added, if_disk_full = if_disk_full, None
                    continue
                if added and error.reason is Reason.PERMISSION_DENIED:
                    added = {}
                    continue
                is_late = time.monotonic() >= deadline
                if is_in_task() and not is_final(error):
                    if is_late:
                        logger.warning("the task %s is waiting for the log: %s", current_task.name, error)
                        deadline = time.monotonic() + _WARNING_INTERVAL
                elif is_late or _is_unreachable(error) or not is_retryable(error):
                    raise
            time.sleep(backoff.next())

    def attempt(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        key: str | None = None,
        timeout: float = _ATTEMPT_TIMEOUT,
        **parameters: Any,
    ) -> Any:
        """Like `request`, but it retries only if a connection of the pool turns out to be closed."""
        headers = {"Idempotency-Key": key} if key else {}
        parameters["timeout_ms"] = math.ceil(timeout * 1_000)
        while True:
            connection = self._take_connection()
            connection.timeout = timeout + _GRACE
            if was_open := connection.sock is not None:
                connection.sock.settimeout(connection.timeout)
            try:
                with closing_on_error(connection):
                    content = self.send(connection, method, path, parameters, headers, body).read()
            except SynodError as error:
                if was_open and isinstance(error.__cause__, (ConnectionError, ssl.SSLError)):
                    continue
                raise
            self._idle.append((os.getpid(), connection))
            return json.loads(content) if content else None

    def send(
        self,
        connection: HTTPConnection,
        method: str,
        path: str,
        parameters: Mapping[str, Any],
        headers: Mapping[str, str],
        body: bytes | None = None,
    ) -> HTTPResponse:
        """Returns a successful response, whose body is still to be read."""
        if self._target.token is not None:
            headers = {**headers, "Authorization": f"Bearer {self._target.token.get()}"}
        connection.request(method, f"/v1/{path}?{urlencode(parameters, doseq=True)}", body, headers)
        response = connection.getresponse()
        if response.status in (HTTPStatus.REQUEST_URI_TOO_LONG, HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE):
            raise SynodError(
                Reason.TOO_LARGE, "the names of the queues exceed 16 KiB: shorten them, or use fewer priority_steps"
            )
        if response.status >= 300:
            raise decode_problem(response.read())
        return response

    def new_connection(self) -> HTTPConnection:
        """A connection outside the pool, which is opened by its first request."""
        location, cas = self._target.location, self._target.cas()
        if isinstance(location, str):
            return _UnixConnection(location, _STREAM_TIMEOUT)
        if cas is None:
            return HTTPConnection(*location, timeout=_STREAM_TIMEOUT)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=cas)
        return HTTPSConnection(*location, timeout=_STREAM_TIMEOUT, context=context)

    def _take_connection(self) -> HTTPConnection:
        with suppress(IndexError):
            while True:
                process, connection = self._idle.pop()
                if process == os.getpid():
                    return connection
                # This closes only the child's descriptor. The parent still uses the connection.
                connection.close()
        return self.new_connection()

    def close(self) -> None:
        """Closes the idle connections."""
        with suppress(IndexError):
            while True:
                self._idle.pop()[1].close()
