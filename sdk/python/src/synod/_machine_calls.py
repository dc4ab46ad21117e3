"""Calls the methods of a machine, and turns its snapshots into chunks and back.

Whatever the application's code raises leaves this module as a `MachineFailure`. The follower can thus tell a fault of the
machine, which stops the replica, from a failed transfer, which does not."""

from __future__ import annotations

import hashlib
import inspect
import io
import threading
from collections.abc import Iterator
from functools import partial
from typing import Any

from synod import _validate
from synod._checkpoints import CHUNK
from synod._machine import InvalidEntryError, Machine, MachineFailedError, implements, validate_machine
from synod._threads import logger
from synod.v1 import machines_pb2

_BYTES = (bytes, bytearray, memoryview)
_FAILURES = {
    "apply": machines_pb2.REPLICA_FAILURE_APPLY,
    "snapshot": machines_pb2.REPLICA_FAILURE_SNAPSHOT,
    "restore": machines_pb2.REPLICA_FAILURE_RESTORE,
    "restore_from": machines_pb2.REPLICA_FAILURE_RESTORE,
    "scratch": machines_pb2.REPLICA_FAILURE_RESTORE,
    "digest": machines_pb2.REPLICA_FAILURE_DIGEST,
}


class MachineFailure(Exception):
    """A method of the machine has failed. This exception does not leave the package."""

    def __init__(self, method: str, index: int, cause: BaseException) -> None:
        super().__init__(f"{method}() failed at index {index}: {cause!r}")
        #: The error for the application.
        self.error = MachineFailedError(method, index, cause)
        self.kind = _FAILURES[method]

    def report(self, instruction: int) -> machines_pb2.ReportReplicaRequest:
        """The report for the member."""
        return machines_pb2.ReportReplicaRequest(id=instruction, failure=self.kind, failed_at=self.error.index)


def call(machine: Machine, method: str, index: int, *arguments: Any) -> Any:
    """Calls a method for the state or the entry at `index`."""
    try:
        result = getattr(machine, method)(*arguments)
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError(f"{method}() returned a coroutine: the methods of a machine must be synchronous")
        return result
    except BaseException as error:
        if method == "apply" and isinstance(error, InvalidEntryError):
            raise
        raise MachineFailure(method, index, error) from error


def digest_fingerprint(machine: Machine, index: int) -> bytes:
    """The SHA-256 of the machine's digest."""
    digest = call(machine, "digest", index)
    try:
        return hashlib.sha256(_validate.data("the digest", digest)).digest()
    except (TypeError, ValueError) as error:
        raise MachineFailure("digest", index, error) from error


def new_scratch(machine: Machine, index: int) -> Machine:
    """The instance into which a test restores."""
    scratch: Machine = call(machine, "scratch", index)
    try:
        if scratch is machine:
            raise TypeError("scratch() must return a new machine, because a test overwrites its state")
        validate_machine(scratch)
    except TypeError as error:
        raise MachineFailure("scratch", index, error) from error
    return scratch


def dispose(what: str, resource: object) -> None:
    """Calls `close`, if the resource has that method. The state is unharmed by a failure, so that is only logged."""
    try:
        if callable(close := getattr(resource, "close", None)):
            close()
    except Exception:
        logger.warning("cannot close %s", what, exc_info=True)


class StateCopy:
    """What `snapshot` returned. Create it while you hold the machine; then it can be read once, without the machine."""

    def __init__(self, machine: Machine, index: int) -> None:
        self.index = index
        copy = call(machine, "snapshot", index)
        is_stream = hasattr(copy, "read") or isinstance(copy, Iterator)
        if isinstance(copy, io.TextIOBase) or not (is_stream or isinstance(copy, _BYTES)):
            error = _validate.wrong_type("the snapshot", "bytes, a binary file or an iterator of bytes", copy)
            raise MachineFailure("snapshot", index, error)
        #: The whole state, unless the machine streams it. A mutable buffer is copied, since `apply` may change it.
        self.data = None if is_stream else bytes(copy)
        self._stream: Any = copy if is_stream else None
        #: gRPC reads on a thread of its own, which may still be in the application's `read` when an upload has failed.
        self._reading = threading.Lock()
        self._is_closed = False

    def chunks(self) -> Iterator[bytes]:
        """The state in pieces that fit into a message. None of them is empty."""
        pieces = self._pieces()
        while (piece := self._next(pieces)) is not None:
            for start in range(0, len(piece), CHUNK):
                yield piece[start : start + CHUNK]

    def _pieces(self) -> Iterator[bytes]:
        stream = self._stream
        if self.data is not None:
            stream = [self.data]
        elif hasattr(stream, "read"):
            if hasattr(stream, "seekable") and stream.seekable():
                stream.seek(0)
            stream = iter(partial(stream.read, CHUNK), b"")
        for piece in stream:
            if not isinstance(piece, _BYTES):
                raise _validate.wrong_type("a chunk of the snapshot", "bytes", piece)
            yield bytes(piece)

    def _next(self, pieces: Iterator[bytes]) -> bytes | None:
        with self._reading:
            try:
                if self._is_closed:
                    raise ValueError("the snapshot is closed")
                return next(pieces, None)
            except BaseException as error:
                raise MachineFailure("snapshot", self.index, error) from error

    def close(self) -> None:
        """Releases the application's copy."""
        with self._reading:
            if not self._is_closed:
                self._is_closed = True
                dispose("a snapshot", self._stream)


class _ChunkReader(io.RawIOBase):
    """Chunks as a file. It remembers an error of their source, which the machine might catch or replace."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = chunks
        self._rest = memoryview(b"")
        self._error: Exception | None = None

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if not self._rest:
            self._rest = memoryview(self._next())
        size = min(len(buffer), len(self._rest))
        buffer[:size], self._rest = self._rest[:size], self._rest[size:]
        return size

    def _next(self) -> bytes:
        if self._error is None:
            try:
                return next(filter(None, self._chunks), b"")
            except Exception as error:
                self._error = error
        raise self._error

    def finish(self) -> None:
        """Reads what the machine has left, and raises the source's error if there was one."""
        while self._next():
            pass


def restore(machine: Machine, index: int, chunks: Iterator[bytes]) -> None:
    """Replaces the machine's state. An error of `chunks` is raised as it is."""
    if not implements(machine, "restore_from"):
        state = io.BytesIO()
        state.writelines(chunks)
        call(machine, "restore", index, state.getvalue())
        return
    reader = _ChunkReader(chunks)
    try:
        call(machine, "restore_from", index, io.BufferedReader(reader, CHUNK))
    finally:
        # A download is verified at its end. If it is damaged, that error replaces the machine's, which it has caused.
        reader.finish()
