"""A client of the member's HTTP API.

The prefork pool forks while other threads have requests in flight, and its children publish tasks. The gRPC library does
not support that, so the broker does not use `synod.Client` (docs: decisions/0229).
"""

from __future__ import annotations

import json
import os
import socket
import ssl
import time
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from typing import Any
from urllib.parse import urlencode

from synod._endpoint import Target
from synod._errors import Reason, Resource, SynodError, is_retryable
from synod._retry import Backoff

#: Seconds in which the member should respond, and after which a connection counts as broken.
_MEMBER_TIMEOUT, _SOCKET_TIMEOUT = 5, 8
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
    except (ValueError, KeyError, TypeError, AttributeError):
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


class HttpClient:
    """A pool of connections for all threads. It has no lock, which a child process could inherit while it is held."""

    def __init__(self, target: Target, timeout: float) -> None:
        self._target, self._timeout = target, timeout
        self._idle: deque[tuple[int, HTTPConnection]] = deque()

    def request(
        self, method: str, path: str, body: bytes | None = None, key: str | None = None, **parameters: Any
    ) -> Any:
        """The response to a request that is idempotent, or has a key. It is retried until the timeout."""
        deadline, backoff = time.monotonic() + self._timeout, Backoff()
        while True:
            try:
                return self.attempt(method, path, body, key, **parameters)
            except SynodError as error:
                if not is_retryable(error) or time.monotonic() >= deadline:
                    raise
            time.sleep(backoff.next())

    def attempt(
        self, method: str, path: str, body: bytes | None = None, key: str | None = None, **parameters: Any
    ) -> Any:
        """Like `request`, without retries."""
        connection, headers = self._take_connection(), {"Idempotency-Key": key} if key else {}
        parameters["timeout_ms"] = _MEMBER_TIMEOUT * 1_000
        with closing_on_error(connection):
            content = self.send(connection, method, path, parameters, headers, body).read()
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
        if response.status >= 300:
            raise decode_problem(response.read())
        return response

    def new_connection(self, timeout: float = _STREAM_TIMEOUT) -> HTTPConnection:
        """A connection outside the pool, which is opened by its first request."""
        location, cas = self._target.location, self._target.cas()
        if isinstance(location, str):
            return _UnixConnection(location, timeout)
        if cas is None:
            return HTTPConnection(*location, timeout=timeout)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=cas)
        return HTTPSConnection(*location, timeout=timeout, context=context)

    def _take_connection(self) -> HTTPConnection:
        with suppress(IndexError):
            while True:
                process, connection = self._idle.pop()
                if process == os.getpid():
                    return connection
                # This closes only the child's descriptor. The parent still uses the connection.
                connection.close()
        return self.new_connection(_SOCKET_TIMEOUT)

    def close(self) -> None:
        """Closes the idle connections."""
        with suppress(IndexError):
            while True:
                self._idle.pop()[1].close()
