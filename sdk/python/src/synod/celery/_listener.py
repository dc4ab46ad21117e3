"""Receives the messages of a temporary queue: remote control, its replies, events and broadcasts."""

from __future__ import annotations

import json
import socket
import threading
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from typing import Any

from synod._errors import SynodError, is_final
from synod._retry import Backoff
from synod.celery._broker import selection
from synod.celery._http import HttpClient, closing_on_error, decode_problem

#: With this many entries in the inbox, further ones wait in the log.
_INBOX_ENTRIES = 1_000


class Listener:
    """Follows tags on a thread, resumes after a broken connection, and calls `wake` when `take` has something."""

    def __init__(self, http: HttpClient, tags: Sequence[str], after: int, wake: Callable[[], None]) -> None:
        self._http, self._parameters, self._wake = http, selection(tags, after + 1), wake
        self._resume_headers: dict[str, str] = {}
        self._inbox: deque[dict[str, Any]] = deque()
        self._room = threading.Semaphore(_INBOX_ENTRIES)
        self._error: Exception | None = None
        self._socket: socket.socket | None = None
        self._closed = threading.Event()
        threading.Thread(target=self._run, name="synod-listener", daemon=True).start()

    def take(self) -> dict[str, Any] | None:
        """The next entry. Raises the error that has ended the subscription."""
        if self._inbox:
            self._room.release()
            return self._inbox.popleft()
        if self._error is not None:
            raise self._error
        return None

    def close(self) -> None:
        self._closed.set()
        self._room.release()
        if self._socket is not None:
            # Unlike a close, this wakes the thread, and also ends the copies of the socket in child processes.
            with suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)

    def _run(self) -> None:
        backoff = Backoff()
        while not self._closed.is_set():
            try:
                self._follow()
            except Exception as error:
                if not isinstance(error, SynodError) or is_final(error):
                    self._error = error
                    self._wake()
                    return
            self._closed.wait(backoff.next())

    def _follow(self) -> None:
        """Reads server-sent events until the connection ends."""
        with closing(self._http.new_connection()) as connection, closing_on_error(connection):
            lines = self._http.send(connection, "GET", "entries/stream", self._parameters, self._resume_headers)
            self._socket = connection.sock
            event: dict[bytes, bytes] = {}
            while not self._closed.is_set() and (line := lines.readline()):
                if line == b"\n":
                    self._handle(event)
                    event = {}
                else:
                    name, _, value = line.partition(b":")
                    event[name] = value.strip()

    def _handle(self, event: dict[bytes, bytes]) -> None:
        kind = event.get(b"event")
        if kind == b"failure":
            raise decode_problem(event[b"data"])
        if kind is None and b"data" in event:
            self._room.acquire()
            self._inbox.append(json.loads(event[b"data"]))
            self._wake()
        if b"id" in event:
            self._resume_headers = {"Last-Event-ID": event[b"id"].decode()}
