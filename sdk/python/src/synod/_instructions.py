"""Executes the member's instructions on a machine, and reports the outcomes.

The member decides what a replica restores, applies, compares and saves: see proto/proto/synod/v1/machines.proto.
Instructions run in order on the follower's thread. Only the slow part of a save or a test continues in the background."""

from __future__ import annotations

import hashlib
import io
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, suppress
from functools import partial

from synod import _machine_calls, _reads
from synod._checkpoints import Checkpoints
from synod._connection import Connection
from synod._errors import AttemptError, Reason, Resource, SynodError, is_final, transport
from synod._machine import InvalidEntryError, Machine, implements
from synod._machine_calls import MachineFailure, StateCopy
from synod._machine_service import MachineService
from synod._reads import Entry
from synod._replica_state import ReplicaState
from synod._threads import logger
from synod.v1 import checkpoints_pb2, machines_pb2
from synod.v1.machines_pb2 import FINGERPRINT_DIGEST, FINGERPRINT_SNAPSHOT, REPLICA_FAILURE_TRANSFER
from synod.v1.machines_pb2 import ReportReplicaRequest as Report

#: Seconds by which the report of a failure may delay the stop of the replica.
_LAST_REPORT_TIMEOUT = 2.0


class Executor:
    """Executes instructions. AttemptError means that the stream must be opened again, and SynodError stops the replica."""

    def __init__(
        self, connection: Connection, machine: Machine, name: str, state: ReplicaState, service: MachineService
    ) -> None:
        self._connection, self._machine, self._name = connection, machine, name
        self._state, self._service, self._scope = state, service, state.scope
        self._checkpoints = Checkpoints(connection, name)
        self.has_digest, self.has_scratch = implements(machine, "digest"), implements(machine, "scratch")
        #: Whether a restore or a test has begun to overwrite the state with which the machine was passed.
        self.has_replaced_state = False
        #: Whether a save or a test is running in the background.
        self.is_busy = False
        #: The skipped entries of the last batch whose report has not succeeded. A new stream tells the member of them.
        self.unreported: list[int] = []
        #: The index up to which the entries of this batch may be skipped before they are reported.
        self._skip_through = 0

    def execute(self, message: machines_pb2.FollowMachineResponse) -> None:
        """Executes one instruction, and answers it."""
        try:
            report = self._dispatch(message)
        except MachineFailure as failure:
            self._stop(failure, message.id)
            raise failure.error from failure.error.__cause__
        if report is not None and message.id:
            report.id = message.id
            self._report(report)

    def _dispatch(self, message: machines_pb2.FollowMachineResponse) -> Report | None:
        """Returns the report, or None if that was sent already or a background task will send it."""
        match message.WhichOneof("instruction"):
            case "entries":
                self._apply_entries(message.entries)
                return Report() if message.id else None
            case "status":
                if message.status.warning:
                    logger.warning("%s", message.status.warning)
                self._state.note_status(message.status)
            case "restore":
                return self._restore(message.id, message.restore)
            case "compare":
                return self._fingerprint(message.compare.fingerprint)
            case "save" | "test" if self.is_busy:
                return Report(failure=REPLICA_FAILURE_TRANSFER)
            case "save":
                self._begin_save(message.id, message.save)
                return None
            case "test" if self.has_scratch:
                self._begin_test(message.id, message.test)
                return None
            case "test":
                return self._test_in_place()
        return Report()

    def _report(self, report: Report) -> machines_pb2.ReportReplicaResponse:
        """After any failure but a divergence, a new stream shows whether the replica can go on."""
        try:
            return self._service.report(self._scope, report)
        except AttemptError as failed:
            if failed.reason is Reason.DIVERGED:
                self._scope.cancel(failed.error())
                self._scope.check()
            raise failed if not failed.is_final else transport(f"a report has failed: {failed.message}") from None

    def _stop(self, failure: MachineFailure, instruction: int) -> None:
        """Tells the member first, because the application may exit as soon as it sees that the replica has stopped."""
        with suppress(AttemptError):
            self._service.report(self._scope, failure.report(instruction), _LAST_REPORT_TIMEOUT)
        self._scope.cancel(failure.error)

    def _hold(self) -> AbstractContextManager[None]:
        if not self._state.is_defined:
            raise SynodError(Reason.INTERNAL, "the member sent an instruction for a state that it has not restored")
        return self._state.using_machine(self._scope)

    def _apply_entries(self, batch: machines_pb2.ApplyEntries) -> None:
        invalid = set(batch.invalid)
        self.unreported, self._skip_through = [], 0
        for entry in _reads.decode(self._connection, batch.entries, self._state.applied + 1, allows_gaps=True):
            with self._hold():
                if entry.index in invalid:
                    self._skip(entry, "the other replicas have skipped it")
                else:
                    self._apply(entry)
        if self.unreported:
            self._report_skips()
        if batch.through > self._state.applied:
            with self._hold():
                self._state.advance(batch.through)

    def _apply(self, entry: Entry) -> None:
        try:
            result = _machine_calls.call(self._machine, "apply", entry.index, entry)
        except InvalidEntryError as error:
            self.unreported.append(entry.index)
            if entry.index > self._skip_through:
                # Another replica may have applied the entry. Nobody may see this state until the member has ruled that out.
                self._report_skips()
            self._skip(entry, error.message)
        else:
            self._state.record(entry.index, result, None)

    def _report_skips(self) -> None:
        self._skip_through = self._report(Report(skipped=self.unreported)).skip_through
        self.unreported = []

    def _skip(self, entry: Entry, why: str) -> None:
        invalid = InvalidEntryError(f"entry {entry.index} is invalid: {why}", index=entry.index)
        logger.warning("%s; it is skipped", invalid.message)
        self._state.record(entry.index, None, invalid)

    def _fingerprint(self, kind: int) -> Report:
        began, report = time.monotonic_ns(), Report()
        if kind == FINGERPRINT_DIGEST:
            with self._hold():
                return self._digest()
        if kind == FINGERPRINT_SNAPSHOT:
            with self._hold():
                copy = StateCopy(self._machine, self._state.applied)
            digest = hashlib.sha256()
            with closing(copy):
                for chunk in self._chunks(copy):
                    digest.update(chunk)
            report.fingerprint = digest.digest()
            report.took.FromNanoseconds(time.monotonic_ns() - began)
        return report

    def _digest(self) -> Report:
        """A report with the fingerprint of the digest, if the machine has one. The caller holds the machine."""
        began, report = time.monotonic_ns(), Report()
        if self.has_digest:
            report.fingerprint = _machine_calls.digest_fingerprint(self._machine, self._state.applied)
            report.took.FromNanoseconds(time.monotonic_ns() - began)
        return report

    def _chunks(self, copy: StateCopy) -> Iterator[bytes]:
        """The chunks of a copy, until the replica stops: `close` must not wait for gigabytes."""
        for chunk in copy.chunks():
            self._scope.check()
            yield chunk

    def _download(self, checkpoint: checkpoints_pb2.Checkpoint) -> Generator[bytes]:
        # The member has just named the checkpoint, so the request needs no leader.
        consistency = _reads.sequential(checkpoint.index)
        request = checkpoints_pb2.FetchCheckpointRequest(
            name=self._name, index=checkpoint.index, digest=checkpoint.digest, consistency=consistency
        )
        with closing(self._checkpoints._download(request, None)) as parts:
            for _, chunk in parts:
                yield chunk

    def _restore(self, instruction: int, restore: machines_pb2.RestoreCheckpoint) -> Report | None:
        index = restore.checkpoint.index
        try:
            with self._state.using_machine(self._scope), closing(self._download(restore.checkpoint)) as chunks:
                self._state.undefine()
                self.has_replaced_state = True
                _machine_calls.restore(self._machine, index, chunks)
                self._state.advance(index)
        except MachineFailure as failure:
            self._after_failed_restore(instruction, failure)
            return None
        except SynodError as error:
            self._scope.check()
            self._after_failed_download(instruction, index, error)
            return None
        return self._fingerprint(restore.fingerprint)

    def _after_failed_restore(self, instruction: int, failure: MachineFailure) -> None:
        if not self._report(failure.report(instruction)).continues:
            self._scope.cancel(failure.error)
            self._scope.check()
        logger.warning("%s; trying an older checkpoint", failure, exc_info=failure.__cause__)

    def _after_failed_download(self, instruction: int, index: int, error: SynodError) -> None:
        if self._report(Report(id=instruction, failure=REPLICA_FAILURE_TRANSFER, failed_at=index)).continues:
            logger.warning("cannot fetch the checkpoint at index %d, and will try another: %s", index, error)
            return
        # If newer checkpoints have replaced this one meanwhile, the next stream names one of them.
        if is_final(error) and (error.reason, error.resource) != (Reason.NOT_FOUND, Resource.CHECKPOINT):
            raise error
        logger.warning("cannot fetch the checkpoint at index %d, and will retry: %s", index, error)
        raise transport(f"cannot fetch the checkpoint at index {index}: {error}")

    def _begin_save(self, instruction: int, save: machines_pb2.SaveState) -> None:
        with self._hold():
            report, copy = self._digest(), StateCopy(self._machine, self._state.applied)
        begin = checkpoints_pb2.SaveBegin(
            name=self._name, index=copy.index, ticket=save.ticket, fingerprint=report.fingerprint
        )
        self._in_background(instruction, partial(self._upload, begin, copy, report))

    def _upload(self, begin: checkpoints_pb2.SaveBegin, copy: StateCopy, report: Report) -> Report:
        try:
            with closing(copy):
                if copy.data is None:
                    self._checkpoints._save_stream(begin, copy.chunks())
                else:
                    self._checkpoints._save_file(begin, io.BytesIO(copy.data), None)
        except SynodError as error:
            self._scope.check()
            is_superseded = (error.reason, error.resource) == (Reason.CONFLICT, Resource.CHECKPOINT)
            if not is_superseded and error.reason is not Reason.COMPACTED:
                logger.warning("cannot save a checkpoint at index %d: %s", copy.index, error)
            report.failure, report.failed_at = REPLICA_FAILURE_TRANSFER, copy.index
        return report

    def _test_in_place(self) -> Report:
        with self._hold():
            report = self._digest()
            with closing(StateCopy(self._machine, self._state.applied)) as copy:
                self._state.undefine()
                self.has_replaced_state = True
                report.restored_fingerprint = self._restore_into(self._machine, copy.index, self._chunks(copy))
        return report

    def _begin_test(self, instruction: int, test: machines_pb2.TestSnapshot) -> None:
        with self._hold(), ExitStack() as on_failure:
            report = self._digest()
            copy = on_failure.enter_context(closing(StateCopy(self._machine, self._state.applied)))
            scratch = _machine_calls.new_scratch(self._machine, copy.index)
            on_failure.pop_all()
        self._in_background(instruction, partial(self._test_scratch, test, copy, scratch, report))

    def _test_scratch(
        self, test: machines_pb2.TestSnapshot, copy: StateCopy, scratch: Machine, report: Report
    ) -> Report:
        try:
            with closing(copy):
                report.restored_fingerprint = self._restore_into(scratch, copy.index, self._chunks(copy))
            if test.HasField("checkpoint"):
                # Another release may have saved that checkpoint, so a failure says nothing about this one.
                with suppress(MachineFailure, SynodError), closing(self._download(test.checkpoint)) as chunks:
                    report.checkpoint_fingerprint = self._restore_into(scratch, test.checkpoint.index, chunks)
        finally:
            _machine_calls.dispose("a scratch machine", scratch)
        return report

    def _restore_into(self, machine: Machine, index: int, chunks: Iterator[bytes]) -> bytes:
        """Returns the fingerprint of the restored state; empty for a machine without a digest."""
        _machine_calls.restore(machine, index, chunks)
        return _machine_calls.digest_fingerprint(machine, index) if self.has_digest else b""

    def _in_background(self, instruction: int, task: Callable[[], Report]) -> None:
        def run() -> None:
            try:
                report = task()
            except MachineFailure as failure:
                return self._stop(failure, instruction)
            report.id = instruction
            # The member may answer the report with the next save.
            self.is_busy = False
            with suppress(AttemptError):
                self._service.report(self._scope, report)

        self.is_busy = True
        self._state.spawn(run)
