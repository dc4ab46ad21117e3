"""Tellers at all members move money at once while the leader is killed, and so is the process that writes the statement."""

from __future__ import annotations

import os
import random
import subprocess
import sys
import threading
import time
from collections import Counter
from pathlib import Path

import pytest
from ledger import BANK, Ledger, Rejected

from synod.testing import Cluster

PROGRAM = Path(__file__).parent / "ledger.py"
ACCOUNTS = ("alice", "bob", "carol")
TRANSFERS = 40


def command(socket: str, *arguments: str) -> dict:
    return {"args": [sys.executable, str(PROGRAM), *arguments], "env": {**os.environ, "SYNOD_SOCKET": socket}}


def wait_for_lines(statement: Path, count: int) -> list[str]:
    """The lines of transfers, without the first line."""
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        lines = statement.read_text().splitlines(keepends=True)[1:] if statement.exists() else []
        if len(lines) >= count and lines[-1].endswith("\n"):
            return lines
        time.sleep(0.02)
    raise TimeoutError(f"the statement has fewer than {count} lines after 60 s")


def teller(cluster, member: int, rejected: list[str], failed: list[BaseException]) -> None:
    """Makes transfers that are often too large. Each is sent twice, as by a client that lost the response."""
    chance = random.Random(member)
    try:
        with cluster.client(member) as log:
            ledger = Ledger(log)
            for number in range(TRANSFERS):
                source, target = chance.sample(ACCOUNTS, 2)
                wanted = (f"{member}-{number}", source, target, chance.randint(1, 80))
                try:
                    assert ledger.transfer(*wanted)
                    assert not ledger.transfer(*wanted)
                except Rejected:
                    rejected.append(wanted[0])
    except BaseException as error:
        failed.append(error)


def test_money_is_moved_once_and_never_overdraws(synod_cluster, tmp_path):
    sockets, statement = synod_cluster.sockets, tmp_path / "statement"
    leader = synod_cluster.leader()
    other = (leader + 1) % 3
    for account in ACCOUNTS:
        subprocess.run(**command(sockets[other], "transfer", f"open-{account}", BANK, account, "100"), check=True)
    writer = subprocess.Popen(**command(sockets[other], "statement", str(statement)))
    rejected: list[str] = []
    failed: list[BaseException] = []
    tellers = [
        threading.Thread(target=teller, args=(synod_cluster, member, rejected, failed), daemon=True)
        for member in range(3)
    ]
    try:
        for thread in tellers:
            thread.start()
        wait_for_lines(statement, 10)
        writer.kill()
        writer.wait()
        synod_cluster.kill(leader)
        # What a killed process leaves of a line that it was writing.
        with statement.open("a") as file:
            file.write("99")
        writer = subprocess.Popen(**command(sockets[other], "statement", str(statement)))
        synod_cluster.leader()
        synod_cluster.start(leader)
        for thread in tellers:
            thread.join(120)
        assert not failed and not any(thread.is_alive() for thread in tellers)

        with synod_cluster.client(leader) as log:
            ledger = Ledger(log)
            ledger.follow()
            assert len(ledger.transfers) == ledger.last == 3 + 3 * TRANSFERS - len(rejected)
            assert rejected, "no transfer was too large: the test shows nothing"
        lines = wait_for_lines(statement, ledger.last)
    finally:
        writer.terminate()
        assert writer.wait(30) == 0

    # The statement has each transfer once, in the log's order, and no balance was ever below zero.
    assert [int(line.split()[0]) for line in lines] == list(range(1, ledger.last + 1))
    balances: Counter[str] = Counter()
    for line in lines:
        _, _, source, _, target, amount = line.split()
        balances[source] -= int(amount)
        balances[target] += int(amount)
        assert all(balances[account] >= 0 for account in ACCOUNTS), line
    assert balances == ledger.balances and sum(balances.values()) == 0


def test_a_transfer_that_overdraws_is_rejected(synod_cluster):
    wanted = command(synod_cluster.sockets[0], "transfer", "too-much", "dave", "alice", "1")
    done = subprocess.run(**wanted, stderr=subprocess.PIPE, text=True, timeout=60, check=False)
    assert (done.returncode, done.stderr) == (1, "rejected: dave has only 0\n")
    with pytest.raises(Rejected, match="another transfer"), synod_cluster.client() as log:
        Ledger(log).transfer("open-alice", BANK, "bob", 100)


def test_a_foreign_entry_is_skipped(synod_cluster, synod_log):
    index = synod_log.append("hello").first_index
    wanted = command(synod_cluster.sockets[0], "transfer", "after-hello", BANK, "erin", "1")
    done = subprocess.run(**wanted, capture_output=True, text=True, timeout=60, check=True)
    assert done.stdout == "made\n" and f"entry {index} is not a transfer" in done.stderr


def test_a_checkpoint_protects_all_entries_from_retention(synod_log):
    Ledger(synod_log).transfer("protected", BANK, "frank", 1)
    assert [checkpoint.index for checkpoint in synod_log.checkpoints.list()] == [0]


def test_a_statement_does_not_continue_in_a_restored_log(tmp_path):
    statement = tmp_path / "statement"
    with Cluster(1) as cluster:
        write = command(cluster.sockets[0], "statement", str(statement))
        cluster.backup()
        with cluster.client() as log:
            log.append("hello")
            Ledger(log).transfer("undone", BANK, "alice", 1)
        with subprocess.Popen(**write) as writer:
            try:
                lines = wait_for_lines(statement, 1)
            finally:
                writer.terminate()
        cluster.restore()
        with cluster.client() as log:
            for number in range(3):
                Ledger(log).transfer(f"new-{number}", BANK, "bob", 1)
        done = subprocess.run(**write, stderr=subprocess.PIPE, text=True, timeout=60, check=False)
    assert done.returncode == 1 and "OTHER_LOG" in done.stderr
    assert wait_for_lines(statement, 1) == lines == ["2 undone: bank -> alice 1\n"]
