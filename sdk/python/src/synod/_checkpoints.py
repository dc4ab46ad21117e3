"""Checkpoints: the application's state at an index, in and out."""

from __future__ import annotations

import hashlib
import io
import time
from collections.abc import Generator, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from typing import BinaryIO

from synod import _validate
from synod._connection import Connection
from synod._errors import AttemptError, Reason, Resource, SynodError, transport
from synod._reads import Consistency, consistency_of
from synod._retry import Backoff
from synod._threads import Alarm, Scope
from synod.v1 import checkpoints_pb2

#: Bytes of one message; the member accepts up to 1 MiB.
CHUNK = 512 << 10
#: Bytes per second that a member at least receives, checks and replicates: a large state gets more time.
_SLOWEST = 8 << 20
#: Retries of a state that arrived damaged: a member's crash may have damaged the part that it had stored.
_MISMATCHES = 2
#: Seconds without progress after which a transfer fails by default.
_TRANSFER_TIMEOUT = 120.0


@dataclass(frozen=True)
class Checkpoint:
    """A saved state."""

    #: The last index that the state includes.
    index: int
    #: Its bytes.
    size: int
    #: Its SHA-256, in hexadecimal.
    sha256: str
    #: The state is the same at every index up to this one, because its machine has had no input. Read the log after this
    #: index. Only `Checkpoints.list` reports more than `index`.
    valid_through: int = field(default=0, compare=False)

    def _wire(self) -> checkpoints_pb2.Checkpoint:
        digest = bytes.fromhex(self.sha256)
        return checkpoints_pb2.Checkpoint(index=self.index, length=self.size, digest=digest)


def _checkpoint(wire: checkpoints_pb2.Checkpoint, valid_through: int = 0) -> Checkpoint:
    return Checkpoint(wire.index, wire.length, wire.digest.hex(), max(wire.index, valid_through))


class _Transfer:
    """The deadline of a transfer, which moves with its progress."""

    def __init__(self, scope: Scope, timeout: float | None) -> None:
        self.scope = scope
        self._timeout = _TRANSFER_TIMEOUT if timeout is None else _validate.seconds("timeout", timeout)
        self._backoff = Backoff()
        self._mismatches = 0
        self.extend(0)

    def extend(self, size: int) -> None:
        """Restarts the timeout for a state of this size."""
        self._deadline = time.monotonic() + self._timeout + size / _SLOWEST
        self._backoff.reset()

    def left(self) -> float:
        return max(self._deadline - time.monotonic(), 0.001)

    def back_off(self, failed: AttemptError) -> None:
        """Waits before the next attempt, or raises the error if there is none."""
        self._mismatches += (failed.reason, failed.resource) == (Reason.INTERRUPTED, Resource.CHECKPOINT)
        delay = self._backoff.next(failed.retry_after)
        if not failed.is_retryable or self._mismatches > _MISMATCHES or delay >= self.left():
            raise failed.error() from None
        self.scope.sleep(delay)


def state_file(state: bytes | bytearray | memoryview | BinaryIO) -> BinaryIO:
    """The state as a file; a buffer is copied."""
    if isinstance(state, (bytes, bytearray, memoryview)):
        return io.BytesIO(state)
    if isinstance(state, io.TextIOBase) or not (hasattr(state, "read") and hasattr(state, "seek")):
        raise _validate.wrong_type("state", "bytes or a seekable binary file", state)
    return state


class Checkpoints:
    """The application's state at an index, stored by every member beside the log. The log is never trimmed past the
    newest one. A process without a state fetches the newest, and reads the entries after its index.

    An interrupted transfer resumes. It fails after `timeout` seconds without progress, by default 120, plus one second
    for each 8 MiB."""

    def __init__(self, connection: Connection, name: str = "") -> None:
        self._name = name
        self._connection = connection
        self._service = connection.checkpoints

    def named(self, name: str) -> Checkpoints:
        """The checkpoints of another name. Each application on a log needs its own, and a remote client's begins with
        "GRANT/". By default it is "default", and for a remote client "GRANT/default"."""
        return Checkpoints(self._connection, _validate.text("name", name))

    def delete(self, *, timeout: float | None = None) -> None:
        """Deletes all checkpoints of this name, if there are any. They no longer hold back retention."""
        request = checkpoints_pb2.DeleteCheckpointsRequest(name=self._name)
        self._connection.request(self._service.DeleteCheckpoints, request, timeout)

    def save(
        self, index: int, state: bytes | bytearray | memoryview | BinaryIO, *, timeout: float | None = None
    ) -> Checkpoint:
        """Saves a state that includes every entry up to `index`. Returns when a quorum of members has it on disk. A file
        is read twice from its start, whatever its position, and must not change meanwhile."""
        begin = checkpoints_pb2.SaveBegin(name=self._name, index=_validate.integer("index", index))
        return self._save_file(begin, state_file(state), timeout)

    def _save_file(self, begin: checkpoints_pb2.SaveBegin, file: BinaryIO, timeout: float | None) -> Checkpoint:
        """Announces the length and the SHA-256, so that an interrupted upload can resume."""
        transfer = _Transfer(self._connection.scope(), timeout)
        file.seek(0)
        digest, size = hashlib.sha256(), 0
        while chunk := file.read(CHUNK):
            transfer.scope.check()
            digest.update(chunk)
            size += len(chunk)
        checkpoint = Checkpoint(begin.index, size, digest.hexdigest())
        resume = checkpoints_pb2.GetUploadRequest(checkpoint=checkpoint._wire())
        transfer.extend(size)
        received = 0
        while True:
            try:
                offset = self._connection.attempt(transfer.scope, self._service.GetUpload, resume, transfer.left())[
                    0
                ].bytes
                if offset > received:
                    received = offset
                    transfer.extend(size)
                file.seek(offset)
                parts = _parts(begin, checkpoint, offset, file)
                response, _ = self._connection.attempt(
                    transfer.scope, self._service.SaveCheckpoint, parts, transfer.left()
                )
                return _checkpoint(response.checkpoint)
            except AttemptError as failed:
                transfer.back_off(failed)

    def _save_stream(self, begin: checkpoints_pb2.SaveBegin, chunks: Iterator[bytes]) -> None:
        """Saves a state that can be read only once, in a single attempt. An error of `chunks` is raised as it is."""
        scope = self._connection.scope()
        # The application may need long for its first chunk, and the member should not wait for that.
        first = next(chunks, b"")
        stalled = SynodError(Reason.DEADLINE, "the upload made no progress until the timeout")
        alarm = Alarm(self._connection.workers, scope, lambda: scope.cancel(stalled))
        finished = SynodError(Reason.CLOSED, "the upload has ended")
        read_errors: list[Exception] = []

        def parts() -> Iterator[checkpoints_pb2.SaveCheckpointRequest]:
            digest, size, chunk = hashlib.sha256(), 0, first
            yield checkpoints_pb2.SaveCheckpointRequest(begin=begin)
            while chunk:
                digest.update(chunk)
                size += len(chunk)
                alarm.set(_TRANSFER_TIMEOUT)
                yield checkpoints_pb2.SaveCheckpointRequest(chunk=chunk)
                alarm.clear()
                try:
                    chunk = next(chunks, b"")
                except Exception as error:
                    # This runs on a thread of gRPC, which would only log the error.
                    read_errors.append(error)
                    return scope.cancel(finished)
            alarm.set(_TRANSFER_TIMEOUT + size / _SLOWEST)
            finish = checkpoints_pb2.SaveFinish(length=size, digest=digest.digest())
            yield checkpoints_pb2.SaveCheckpointRequest(finish=finish)

        try:
            alarm.set(_TRANSFER_TIMEOUT)
            with scope.entered():
                self._connection.attempt(scope, self._service.SaveCheckpoint, parts(), None)
        except AttemptError as failed:
            raise failed.error() from None
        except SynodError:
            if not read_errors:
                raise
        finally:
            scope.cancel(finished)
        if read_errors:
            raise read_errors[0]

    def fetch(
        self, index: int | None = None, *, consistency: Consistency = "linearizable", timeout: float | None = None
    ) -> tuple[Checkpoint, bytes] | None:
        """The state at `index`, or the newest; None if there is none yet. If there is none at that index, the error's
        reason is NOT_FOUND/CHECKPOINT."""
        file = io.BytesIO()
        checkpoint = self.fetch_to(file, index, consistency=consistency, timeout=timeout)
        return None if checkpoint is None else (checkpoint, file.getvalue())

    def fetch_to(
        self,
        file: BinaryIO,
        index: int | None = None,
        *,
        consistency: Consistency = "linearizable",
        timeout: float | None = None,
    ) -> Checkpoint | None:
        """Like `fetch`, but writes the state to a file. After an error the file has a part of the state."""
        if isinstance(file, io.TextIOBase) or not hasattr(file, "write"):
            raise _validate.wrong_type("file", "a binary file", file)
        request = checkpoints_pb2.FetchCheckpointRequest(
            name=self._name,
            index=_validate.optional_integer("index", index),
            consistency=consistency_of(consistency, self._connection),
        )
        checkpoint = None
        try:
            with closing(self._download(request, timeout)) as parts:
                for checkpoint, chunk in parts:  # noqa: B007
                    if chunk:
                        file.write(chunk)
        except SynodError as error:
            if error.reason is not Reason.NOT_FOUND or index is not None or checkpoint is not None:
                raise
        return checkpoint

    def _download(
        self, request: checkpoints_pb2.FetchCheckpointRequest, timeout: float | None
    ) -> Generator[tuple[Checkpoint, bytes]]:
        """Yields the checkpoint with each of its chunks, which may be empty. The state is verified before its last chunk
        is yielded, so nobody who has read all of it has a damaged one."""
        transfer = _Transfer(self._connection.scope(), timeout)
        digest, checkpoint = hashlib.sha256(), None
        while True:
            try:
                with self._connection.stream(
                    transfer.scope, self._service.FetchCheckpoint, request, transfer.left()
                ) as messages:
                    for message in messages:
                        if checkpoint is None:
                            checkpoint = _checkpoint(message.checkpoint)
                            request.index, request.digest = checkpoint.index, message.checkpoint.digest
                        chunk = message.chunk
                        digest.update(chunk)
                        request.offset += len(chunk)
                        is_last = request.offset >= checkpoint.size
                        if is_last and (request.offset, digest.hexdigest()) != (checkpoint.size, checkpoint.sha256):
                            raise SynodError(
                                Reason.DAMAGED, "the state does not have the SHA-256 that the log lists: fetch it again"
                            )
                        yield checkpoint, chunk
                        if is_last:
                            return
                        if chunk:
                            transfer.extend(checkpoint.size)
                failed = transport("the stream ended before the state")
            except AttemptError as error:
                failed = error
            transfer.back_off(failed)

    def list(self, *, consistency: Consistency = "linearizable", timeout: float | None = None) -> Sequence[Checkpoint]:
        """The checkpoints of this name, the newest last. The default timeout is the client's."""
        request = checkpoints_pb2.ListCheckpointsRequest(
            name=self._name, consistency=consistency_of(consistency, self._connection)
        )
        response = self._connection.request(self._service.ListCheckpoints, request, timeout)
        return [_checkpoint(listed.checkpoint, listed.valid_through) for listed in response.checkpoints]


def _parts(
    identity: checkpoints_pb2.SaveBegin, checkpoint: Checkpoint, offset: int, file: BinaryIO
) -> Iterator[checkpoints_pb2.SaveCheckpointRequest]:
    digest = bytes.fromhex(checkpoint.sha256)
    begin = checkpoints_pb2.SaveBegin(length=checkpoint.size, digest=digest, offset=offset)
    begin.MergeFrom(identity)
    yield checkpoints_pb2.SaveCheckpointRequest(begin=begin)
    while chunk := file.read(CHUNK):
        yield checkpoints_pb2.SaveCheckpointRequest(chunk=chunk)
    finish = checkpoints_pb2.SaveFinish(length=checkpoint.size, digest=digest)
    yield checkpoints_pb2.SaveCheckpointRequest(finish=finish)
