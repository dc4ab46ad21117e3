"""Runs kv.py beside each member, as a user does, and kills the leader on the way."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

PROGRAM = Path(__file__).parent / "kv.py"


@pytest.mark.synod(replicas=3)
def test_every_member_has_the_same_values(synod_cluster):
    def kv(member: int, *arguments: str) -> str:
        environment = {**os.environ, "SYNOD_SOCKET": synod_cluster.sockets[member]}
        command = [sys.executable, str(PROGRAM), *arguments]
        return subprocess.run(
            command, env=environment, stdout=subprocess.PIPE, text=True, timeout=60, check=True
        ).stdout.strip()

    leader = synod_cluster.leader()
    one, two = (member for member in range(3) if member != leader)
    assert kv(leader, "set", "color", "red") == "None"
    assert kv(one, "set", "color", "blue") == "red"
    synod_cluster.kill(leader)
    assert kv(two, "get", "color") == "blue"
    assert kv(one, "delete", "color") == "blue"
    synod_cluster.start(leader)
    assert kv(leader, "get", "color") == "None"


def test_a_foreign_entry_is_skipped(synod_cluster, synod_log):
    index = synod_log.append("hello").first_index
    environment = {**os.environ, "SYNOD_SOCKET": synod_cluster.sockets[0]}
    command = [sys.executable, str(PROGRAM), "set", "size", "large"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=True)
    assert f"entry {index} is invalid" in done.stderr


def test_follow_exits_with_the_error_of_its_replica(synod_cluster, synod_log):
    synod_cluster.backup()
    synod_log.append("hello")
    environment = {**os.environ, "SYNOD_SOCKET": synod_cluster.sockets[0]}
    command = [sys.executable, str(PROGRAM), "follow"]
    with subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, text=True) as follower:
        try:
            # The warning shows that it follows the old log.
            assert "is invalid" in follower.stderr.readline()
            synod_cluster.restore()
            assert follower.wait(60) == 1
            assert "OTHER_LOG" in follower.stderr.read()
        finally:
            follower.kill()
