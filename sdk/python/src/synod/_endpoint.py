"""What a client connects to: a socket, or the client port of a log.

See docs/reference/remote-access.md, "Direct clients".
"""

from __future__ import annotations

import codecs
import ipaddress
import os
import re
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType
from urllib.parse import quote

import grpc

from synod import _validate

#: The kernel's limit on a socket's path.
_PATH_BYTES = 107
#: Seconds for which the content of a file is used before the file is read again.
_CACHE_TIME = 1.0
_URL = re.compile(r"(https?)://([\w.-]+|\[[0-9a-fA-F:.]+\]):([0-9]{1,5})/?")
_OPTIONS = [
    # A restarted member is found at once.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
    # A member that is paused or gone is noticed within 15 s.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    # Newer versions of gRPC time out a keepalive by this option instead, by default after 60 s.
    ("grpc.http2.ping_timeout_ms", 5_000),
    ("grpc.http2.max_pings_without_data", 0),
    # Each channel has its own connection, so that readers do not block appends.
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.max_receive_message_length", 8 << 20),
    ("grpc.max_send_message_length", 8 << 20),
]
# Despite its name, grpc.min_reconnect_backoff_ms is the timeout of a connection attempt. A proxy may take 9 s for its
# tunnel, and the handshake follows that.
_SOCKET_OPTIONS = [*_OPTIONS, ("grpc.min_reconnect_backoff_ms", 12_000)]
_ENDPOINT_OPTIONS = [
    *_OPTIONS,
    ("grpc.min_reconnect_backoff_ms", 5000),
    # A random order of the addresses spreads the clients over the members.
    ("grpc.service_config", '{"loadBalancingConfig": [{"pick_first": {"shuffleAddressList": true}}]}'),
    ("grpc.service_config_disable_resolution", 1),
    # The addresses change when pods are replaced; by default gRPC keeps them for 30 s.
    ("grpc.dns_min_time_between_resolutions_ms", 500),
    ("grpc.enable_http_proxy", 0),
]


@dataclass(frozen=True)
class Endpoint:
    """The client port of a log, and the credentials for it."""

    #: https://HOST:PORT, or http://HOST:PORT for `synod dev`. The name may resolve to several members.
    url: str
    #: A file with the bearer token. It is read again as the token rotates.
    token_file: str | os.PathLike[str] | None = None
    #: A file with the log's CAs as PEM, which https requires. It is read again as the CAs rotate.
    ca_file: str | os.PathLike[str] | None = None


class RotatingFile:
    """The content of a file that may be replaced at any time."""

    def __init__(self, kind: str, path: str | os.PathLike[str], parse: Callable[[bytes], str]) -> None:
        self._path, self._parse = Path(path).absolute(), parse
        try:
            self._content, self._read_at = parse(_read_text(self._path)), time.monotonic()
        except (OSError, ValueError) as error:
            raise ValueError(f"cannot use the {kind} file {path}: {error}") from None

    def get(self, max_age: float = _CACHE_TIME) -> str:
        """The content as of `max_age` seconds ago or later; the previous one while the file is missing or invalid."""
        if time.monotonic() - self._read_at >= max_age:
            with suppress(OSError, ValueError):
                self._content = self._parse(_read_text(self._path))
            self._read_at = time.monotonic()
        return self._content


def _read_text(path: Path) -> bytes:
    """Reads a file without the byte order marks that editors on Windows write."""
    content = path.read_bytes()
    if b"\0" in content:
        raise ValueError("it is binary or UTF-16: save it as text in UTF-8")
    return content.replace(codecs.BOM_UTF8, b"")


def _parse_token(content: bytes) -> str:
    if not re.fullmatch(rb"[!-~]+", content.strip()):
        raise ValueError("it must contain one token and nothing else")
    return content.strip().decode()


def _parse_certificates(content: bytes) -> str:
    if b"-----END CERTIFICATE-----" not in content:
        raise ValueError("it contains no PEM certificate")
    return content.decode(errors="replace")


def _is_loopback(host: str) -> bool:
    try:
        return host == "localhost" or ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return False


def _from_environment() -> str | Endpoint:
    url = os.environ.get("SYNOD_ENDPOINT", "")
    if url and not url.startswith("unix:"):
        return Endpoint(url, os.environ.get("SYNOD_TOKEN_FILE") or None, os.environ.get("SYNOD_CA_FILE") or None)
    if socket := os.environ.get("SYNOD_SOCKET") or url:
        return socket
    raise ValueError("SYNOD_SOCKET is not set: in a pod the operator sets it; elsewhere set it or SYNOD_ENDPOINT")


def _socket_path(socket: str | os.PathLike[str]) -> str:
    path = _validate.text("socket", os.fspath(socket) if isinstance(socket, os.PathLike) else socket)
    if path.startswith(("http://", "https://")):
        raise ValueError("socket must be a path: pass a URL as endpoint=synod.Endpoint(url)")
    path = path.removeprefix("unix://")
    if not path or "\0" in path:
        raise ValueError(f"socket must be a path, not {path!r}")
    path = os.path.abspath(path)
    if len(os.fsencode(path)) > _PATH_BYTES:
        raise ValueError(f"socket {path} is longer than {_PATH_BYTES} bytes: no socket can have this path")
    return path


class Target:
    """A validated socket or endpoint; by default the one in the environment."""

    def __init__(self, socket: str | os.PathLike[str] | None, endpoint: Endpoint | None) -> None:
        if endpoint is not None and not isinstance(endpoint, Endpoint):
            raise _validate.wrong_type("endpoint", "a synod.Endpoint", endpoint)
        if endpoint is not None and socket is not None:
            raise ValueError("pass either socket or endpoint, not both")
        given = endpoint or (_from_environment() if socket is None else socket)
        self.token: RotatingFile | None = None
        self._cas: RotatingFile | None = None
        #: The path of the socket, or the host and the port.
        self.location: str | tuple[str, int]
        self._options: list[tuple[str, object]]
        if not isinstance(given, Endpoint):
            self.location = _socket_path(given)
            self._address, self._options = f"unix:{quote(self.location)}", [*_SOCKET_OPTIONS]
            return
        url = _URL.fullmatch(_validate.text("url", given.url))
        if url is None or not 0 < int(url[3]) < 1 << 16:
            # The text is not quoted: a URL may contain a password.
            raise ValueError("the endpoint must be https://HOST:PORT, or http://HOST:PORT for `synod dev`")
        scheme, host, port = url.groups()
        self.location = host.strip("[]"), int(port)
        self._address, self._options = f"dns:///{host}:{port}", [*_ENDPOINT_OPTIONS]
        if scheme == "https":
            if given.ca_file is None:
                raise ValueError("an https endpoint needs the log's CA: set SYNOD_CA_FILE or ca_file")
            self._cas = RotatingFile("CA", given.ca_file, _parse_certificates)
        elif given.token_file is not None and not _is_loopback(host):
            raise ValueError("a token is sent without TLS only to loopback: use https://")
        if given.token_file is not None:
            self.token = RotatingFile("token", given.token_file, _parse_token)

    def cas(self) -> str | None:
        """The current CAs as PEM; None without TLS."""
        return None if self._cas is None else self._cas.get()

    def channel(self, cas: str | None, api: ModuleType = grpc) -> grpc.Channel:
        """A new channel, which trusts these CAs. `api` is `grpc` or `grpc.aio`."""
        if cas is None:
            return api.insecure_channel(self._address, options=self._options)
        return api.secure_channel(self._address, grpc.ssl_channel_credentials(cas.encode()), options=self._options)
