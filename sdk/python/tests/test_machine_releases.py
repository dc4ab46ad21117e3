"""Replicas of several releases side by side: each has the same state as the others, or stops and says why."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from models import eventually

from synod import Client, Entry, NotAppendedError, Query, Reason, Resource, SynodError
from synod._machine_service import MachineService
from synod.aio import AsyncClient, AsyncReplica
from synod.machine import InvalidEntryError, Machine, MachineFailedError, Replica
from synod.testing import Cluster

pytestmark = pytest.mark.synod


class Wallet(Machine):
    """It fails on every entry that is no command, as the guide advises."""

    def __init__(self, balance: int = 100) -> None:
        self.balance = balance

    def apply(self, entry: Entry) -> int:
        self.balance += {"pay": -1, "refund": 1}[entry.type] * int(entry.text)
        return self.balance

    def snapshot(self) -> bytes:
        return b"%d" % self.balance

    def restore(self, state: bytes) -> None:
        self.balance = int(state)

    def digest(self) -> str:
        return str(self.balance)


def options(*types: str, **more: Any) -> dict[str, Any]:
    return {"query": Query(types=types or ["pay"]), "checkpoint_name": "wallet", **more}


def balance(replica: Replica[Any]) -> int:
    return replica.query(lambda wallet: wallet.balance)


def synod_command(cluster: Cluster, *arguments: str) -> str:
    return subprocess.run([cluster.program, *arguments], check=True, timeout=60, capture_output=True, text=True).stdout


def test_foreign_tombstones_do_not_reach_the_machine(synod_log: Client) -> None:
    with Replica(synod_log, Wallet(), **options()) as wallet:
        assert wallet.propose("1", type="pay") == 99
        synod_log.table("config").put("theme", "dark")
        synod_log.table("config").delete("theme")
        synod_log.stream("user:1").delete(erase=True)
        assert wallet.propose("1", type="pay") == 98
    with Replica(synod_log, Wallet(), **options()) as wallet:
        assert balance(wallet) == 98


def test_a_machine_gets_the_tombstones_that_it_names(synod_log: Client) -> None:
    class Erasable(Wallet):
        def apply(self, entry: Entry) -> int:
            self.balance = 0 if entry.tombstone else super().apply(entry)
            return self.balance

    with Replica(synod_log, Erasable(), **options(tombstones=["user"])) as wallet:
        synod_log.stream("order:1").delete(erase=True)
        assert balance(wallet) == 100
        synod_log.stream("user:1").delete(erase=True)
        assert balance(wallet) == 0


def test_a_replica_that_returns_after_a_purge_has_the_same_state(synod_cluster: Cluster, synod_log: Client) -> None:
    stored = Wallet()
    with Replica(synod_log, Wallet(), **options(checkpoint_interval=0.2)) as running:
        with Replica(synod_log, stored, **options()) as away:
            away.propose("1", type="pay")
            position = (synod_log.log_id(), away.applied)
        synod_log.stream("cart:1").append("kettle")
        synod_log.stream("cart:1").delete()
        assert running.propose("1", type="pay") == 98
        eventually(lambda: running.checkpoint >= 4)
        synod_command(synod_cluster, "admin", "purge", "--data-dir", str(synod_cluster.directory / "dev-0"))
        with Replica(synod_log, stored, **options(position=position)) as back:
            assert back.propose("1", type="pay") == balance(running) == 97


def test_a_new_command_waits_for_the_old_release_and_blocks_no_other_thread(synod_log: Client) -> None:
    with (
        Replica(synod_log, Wallet(), **options(release="1")) as old,
        Replica(synod_log, Wallet(), **options("pay", "refund", release="2")) as new,
        ThreadPoolExecutor(1) as pool,
    ):
        with pytest.raises(NotAppendedError, match="dev-0") as refused:
            new.propose("7", type="refund", timeout=1.5)
        assert (refused.value.reason, refused.value.resource) == (Reason.UNAVAILABLE, Resource.MACHINE)
        refund = pool.submit(new.propose, "50", type="refund")
        assert new.propose("10", type="pay") == balance(old) == 90
        old.close()
        assert refund.result(60) == 140


def test_asyncio_proposals_keep_their_order_while_one_waits(synod_log: Client) -> None:
    async def work() -> None:
        async with (
            AsyncClient() as log,
            await AsyncReplica.start(log, Wallet(), **options("pay", "refund", release="2")) as new,
        ):
            commands = [("7", "refund"), ("50", "refund"), ("10", "pay"), ("1", "pay")]
            cancelled, *proposals = (asyncio.create_task(new.propose(text, type=kind)) for text, kind in commands)
            done, _ = await asyncio.wait([cancelled, *proposals], timeout=0.5)
            assert not done
            cancelled.cancel()
            await asyncio.wait([cancelled])
            old.close()
            assert await asyncio.gather(*proposals) == [150, 140, 139]

    with Replica(synod_log, Wallet(), **options(release="1")) as old:
        asyncio.run(work())


def test_a_replica_that_skips_what_another_applies_stops(synod_log: Client) -> None:
    class Skipping(Wallet):
        def apply(self, entry: Entry) -> int:
            if entry.text == "50":
                raise InvalidEntryError()
            return super().apply(entry)

    with Replica(synod_log, Skipping(), **options()) as old, Replica(synod_log, Wallet(), **options()) as new:
        assert new.propose("50", type="pay") == 50
        with pytest.raises(SynodError, match="DIVERGED") as stopped:
            old.wait(timeout=60)
        assert (stopped.value.metadata["conflict"], old.applied, balance(new)) == (1, 0, 50)


def test_the_other_entries_of_a_shared_log_are_reported_by_the_page(
    synod_log: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Sharing(Wallet):
        def apply(self, entry: Entry) -> int:
            if entry.type != "pay":
                raise InvalidEntryError()
            return super().apply(entry)

    reports, send = [], MachineService.report

    def record(service: MachineService, scope: Any, report: Any, *arguments: Any) -> Any:
        reports.append(list(report.skipped))
        return send(service, scope, report, *arguments)

    monkeypatch.setattr(MachineService, "report", record)
    # With a peer and frequent checkpoints, the reports also wait for rounds.
    shared = options(query=None, checkpoint_every=500)
    with Replica(synod_log, Sharing(), **shared) as one, Replica(synod_log, Sharing(), **shared) as other:
        for _ in range(10):
            synod_log.append_many(["other"] * 500)
        assert (one.propose("50", type="pay"), other.propose("50", type="pay")) == (50, 0)
    assert {index for report in reports for index in report} == set(range(1, 5001))
    assert sum(map(bool, reports)) <= 100


def test_a_release_whose_digest_diverges_stops(synod_cluster: Cluster, synod_log: Client) -> None:
    class Fee(Wallet):
        def apply(self, entry: Entry) -> int:
            self.balance -= 1
            return super().apply(entry)

    with Replica(synod_log, Wallet(), **options()) as old:
        old.wait_until_current(60)
        with Replica(synod_log, Fee(), **options()) as new:
            new.wait_until_current(60)
            old.propose("1", type="pay")
            with pytest.raises(SynodError, match="DIVERGED"):
                new.wait(timeout=60)
        assert old.propose("1", type="pay") == 98
        assert "has diverged" in synod_command(synod_cluster, "machine", "list", "-o", "json")


@pytest.mark.parametrize("has_scratch", [False, True])
def test_a_release_with_a_broken_snapshot_stops(synod_cluster: Cluster, synod_log: Client, has_scratch: bool) -> None:
    class Broken(Wallet):
        def snapshot(self) -> bytes:
            return b"another format"

    broken = Broken()
    if has_scratch:
        broken.scratch = Broken
    with Replica(synod_log, Wallet(), **options()) as old:
        old.propose("1", type="pay")
        with pytest.raises(MachineFailedError, match=r"restore\(\)"), Replica(synod_log, broken, **options()) as new:
            new.wait_until_current(60)
        eventually(lambda: "cannot restore its own" in synod_command(synod_cluster, "machine", "list", "-o", "json"))
    with Replica(synod_log, Wallet(), **options()) as rolled_back:
        assert balance(rolled_back) == 99


def test_an_unreadable_checkpoint_gives_way_to_an_older(synod_log: Client, caplog: pytest.LogCaptureFixture) -> None:
    class NewFormat(Wallet):
        def snapshot(self) -> bytes:
            return b"#" + super().snapshot()

        def restore(self, state: bytes) -> None:
            super().restore(state.removeprefix(b"#"))

    Replica(synod_log, Wallet(), **options()).close()
    with Replica(synod_log, NewFormat(), **options(checkpoint_every=1)) as new:
        new.propose("1", type="pay")
        eventually(lambda: new.checkpoint == 1)
    with Replica(synod_log, Wallet(), **options()) as rolled_back:
        assert balance(rolled_back) == 99
    assert "trying an older checkpoint" in caplog.text


@pytest.mark.parametrize("has_file", [False, True])
def test_the_default_release_changes_only_with_the_code(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_file: bool
) -> None:
    def release_of(step: int, folder: str) -> str:
        program = (
            "from synod._release import default_release\n"
            f"class Counter:\n  def apply(self, entry): return [{step} for _ in entry if entry in {{'a', 'b', 'c'}}]\n"
            "print(default_release(Counter()), end='')"
        )
        (file := tmp_path / f"{folder}.py").write_text(program)
        return subprocess.check_output([sys.executable, *([file] if has_file else ["-c", program])], text=True)

    monkeypatch.delenv("SYNOD_RELEASE", raising=False)
    assert release_of(1, "here") == release_of(1, "there") != release_of(2, "here")
    monkeypatch.setenv("SYNOD_RELEASE", "v7")
    assert release_of(1, "here") == "v7"


def test_fields_with_the_names_of_optional_methods_are_left_alone(synod_log: Client) -> None:
    class Older(Wallet):
        scratch = b"a field"

        def digest(self, text: str) -> str:
            return text

    with Replica(synod_log, Older(), **options()) as wallet:
        wallet.wait_until_current(60)
        assert wallet.propose("1", type="pay") == 99
