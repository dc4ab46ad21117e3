"""Snapshots and restores as streams, and what a replica tells its application."""

from __future__ import annotations

import asyncio
import io
import threading
from collections.abc import Iterator
from typing import Any, BinaryIO

import pytest
from models import eventually

from synod import Checkpoints, Client, Entry, Query, Reason, SynodError
from synod.aio import AsyncClient, AsyncReplica
from synod.machine import Machine, MachineFailedError, Replica
from synod.testing import Cluster

pytestmark = pytest.mark.synod
#: Larger than a message, and no multiple of a chunk.
PADDING = bytes(range(251)) * 9_001


class Copy(io.BytesIO):
    """A snapshot whose reader waits for a gate after the first chunk."""

    def __init__(self, state: bytes, machine: Padded) -> None:
        super().__init__(state)
        self.machine = machine
        # A file that was just written is at its end.
        self.seek(0, io.SEEK_END)

    def read(self, size: int | None = -1) -> bytes:
        if self.tell():
            self.machine.is_reading.set()
            assert self.machine.gate.wait(60)
            if self.machine.read_error:
                raise self.machine.read_error
        return super().read(size)


class Padded(Machine):
    """Counts its commands, and has a large snapshot."""

    def __init__(self) -> None:
        self.count, self.copies, self.read_error = 0, [], None
        self.is_reading, self.gate = threading.Event(), threading.Event()
        self.gate.set()

    def apply(self, entry: Entry) -> int:
        self.count += 1
        return self.count

    def snapshot(self) -> Any:
        self.copies.append(Copy(b"%d\n" % self.count + PADDING, self))
        return self.copies[-1]

    def restore_from(self, stream: BinaryIO) -> None:
        self.count = int(stream.readline())
        assert stream.read() == PADDING

    def digest(self) -> bytes:
        return b"%d" % self.count


def test_commands_are_applied_while_a_snapshot_is_read(synod_log: Client) -> None:
    machine = Padded()
    with Replica(synod_log, machine, checkpoint_every=3) as replica:
        replica.wait_until_current(60)
        machine.gate.clear()
        machine.is_reading.clear()
        assert [replica.propose("") for _ in range(3)] == [1, 2, 3]
        assert machine.is_reading.wait(60)
        assert (replica.propose(""), replica.checkpoint) == (4, 0)
        machine.gate.set()
        eventually(lambda: replica.checkpoint == 3)
    assert all(copy.closed for copy in machine.copies)
    assert synod_log.checkpoints.fetch()[1] == b"3\n" + PADDING
    with Replica(synod_log, Padded()) as restored:
        assert restored.query(lambda padded: padded.count) == 4


def test_a_snapshot_may_be_an_iterator_with_pieces_of_any_size(synod_log: Client) -> None:
    class Pieces(Padded):
        def snapshot(self) -> Iterator[bytes]:
            return iter([b"%d\n" % self.count, b"", PADDING])

    with Replica(synod_log, Pieces(), checkpoint_every=1) as replica:
        replica.propose("")
        eventually(lambda: replica.checkpoint == 1)
    assert synod_log.checkpoints.fetch()[1] == b"1\n" + PADDING


def test_a_snapshot_that_cannot_be_read_stops_the_replica_and_is_not_saved(synod_log: Client) -> None:
    machine = Padded()
    with Replica(synod_log, machine, checkpoint_every=1) as replica:
        replica.wait_until_current(60)
        machine.read_error = OSError("the disk has failed")
        synod_log.append("")
        with pytest.raises(MachineFailedError, match=r"snapshot\(\) failed at index 1") as stopped:
            replica.wait(timeout=60)
    assert stopped.value.__cause__ is machine.read_error
    assert all(copy.closed for copy in machine.copies)
    assert [checkpoint.index for checkpoint in synod_log.checkpoints.list()] == [0]


def test_a_failed_download_is_no_failure_of_the_machine(synod_log: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    class Careless(Padded):
        def restore_from(self, stream: BinaryIO) -> None:
            try:
                super().restore_from(stream)
            except SynodError:
                self.count = -1

    download, errors = Checkpoints._download, [SynodError(Reason.TRANSPORT, "the connection broke")]

    def breaks_once(*arguments: Any) -> Iterator[Any]:
        for checkpoint, chunk in download(*arguments):
            yield checkpoint, chunk
            if chunk and errors:
                raise errors.pop()

    with Replica(synod_log, Careless(), checkpoint_every=1) as replica:
        replica.propose("")
        eventually(lambda: replica.checkpoint == 1)
    monkeypatch.setattr(Checkpoints, "_download", breaks_once)
    with Replica(synod_log, Careless()) as replica:
        assert (replica.query(lambda padded: padded.count), errors) == (1, [])


def test_a_scratch_machine_is_used_and_closed(synod_log: Client) -> None:
    closed = []

    class Stored(Padded):
        def scratch(self) -> Machine:
            return Stored()

        def close(self) -> None:
            closed.append(self)

    with Replica(synod_log, Padded()) as replica:
        replica.propose("")
    machine = Stored()
    machine.count, machine.restore_from = 1, lambda _: pytest.fail("the stored state was overwritten")
    with Replica(synod_log, machine, position=(synod_log.log_id(), 1)) as replica:
        replica.wait_until_current(60)
        assert replica.propose("") == 2
    assert len(closed) == 1 and closed[0] is not machine


def test_an_idle_state_stays_valid_without_a_new_checkpoint(synod_log: Client) -> None:
    commands = Query(types=["own"])
    with Replica(synod_log, Padded(), query=commands, checkpoint_name="idle", checkpoint_interval=0.2) as replica:
        last = synod_log.append_many(["other"] * 10).last_index
        checkpoints = synod_log.checkpoints.named("idle")
        # The list has this index only once a trim needs it, which a conformance case shows.
        eventually(lambda: replica.checkpoint == last)
        assert [checkpoint.index for checkpoint in checkpoints.list()] == [0]


def test_a_replica_is_current_only_after_its_backlog(synod_log: Client) -> None:
    gate = threading.Event()

    class Slow(Padded):
        def apply(self, entry: Entry) -> int:
            assert gate.wait(60)
            return super().apply(entry)

    synod_log.append("")
    with Replica(synod_log, Slow()) as replica:
        with pytest.raises(SynodError, match="still catching_up"):
            replica.wait_until_current(0.2)
        gate.set()
        replica.wait_until_current(60)
        assert (replica.status, replica.applied) == ("current", 1)
    with pytest.raises(SynodError, match="CLOSED"):
        replica.wait_until_current()


def test_a_replica_is_cut_off_while_its_member_is_down(synod_cluster: Cluster) -> None:
    async def work() -> None:
        changes: asyncio.Queue[str] = asyncio.Queue()
        async with (
            AsyncClient() as log,
            await AsyncReplica.start(log, Padded(), on_status=changes.put_nowait) as replica,
        ):
            assert await asyncio.wait_for(changes.get(), 60) == "current"
            await replica.propose("")
            synod_cluster.kill(0)
            assert await asyncio.wait_for(changes.get(), 60) == replica.status == "cut_off"
            assert await replica.query(lambda padded: padded.count, local=True) == 1
            synod_cluster.start(0)
            assert await replica.query(lambda padded: padded.count) == 1
            await replica.wait_until_current(60)
            assert await asyncio.wait_for(changes.get(), 60) == "current"

    asyncio.run(work())
