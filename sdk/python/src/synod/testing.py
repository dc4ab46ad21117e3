"""A real cluster on this machine for tests, and its faults.

With pytest, the fixture `synod_cluster` is a new cluster of one member for each test, and `synod_log` a client of it. The
marker `synod` takes the arguments of `Cluster`:

    @pytest.mark.synod(replicas=3)
    def test_survives(synod_cluster, synod_log):
        synod_cluster.kill(2)
        synod_log.append("hello")

The program `synod` is $SYNOD, or the one that was installed with this package, or the one on PATH.
"""

from __future__ import annotations

import json
import math
import os
import selectors
import shutil
import subprocess
import sysconfig
import tempfile
import time
from collections.abc import Mapping, Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any, Self

from synod import _validate
from synod._client import Client
from synod._errors import SynodError


class Cluster:
    """`synod dev`: each member is a process of its own. Members are numbered from 0.

    `retention` is `spec.retention` of a PaxosCluster, and `args` are more options of `synod dev`."""

    def __init__(
        self,
        replicas: int = 3,
        *,
        retention: Mapping[str, Any] | None = None,
        args: Sequence[str] = (),
        program: str | None = None,
        timeout: float = 60.0,
    ) -> None:
        installed = shutil.which("synod", path=sysconfig.get_path("scripts"))
        self.program = program or os.environ.get("SYNOD") or installed or "synod"
        self.replicas = replicas
        self._timeout = timeout
        if shutil.which(self.program) is None:
            raise FileNotFoundError(f"there is no program {self.program}: set SYNOD to the path of `synod`")
        # A socket's path has at most 107 bytes.
        self.directory = Path(tempfile.mkdtemp(prefix="synod-test-"))
        if retention is not None:
            (file := self.directory / "retention.json").write_text(json.dumps(retention))
            args = [*args, "--retention", str(file)]
        self._process = subprocess.Popen(
            [self.program, "dev", "--replicas", str(replicas), "--dir", str(self.directory), *args],
            env={**os.environ, "SYNOD_DEV_EXIT_WITH_PARENT": "true"},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
        )
        try:
            self._wait_until_ready()
        except BaseException:
            self.close()
            raise

    def _wait_until_ready(self) -> None:
        """`synod dev` prints its first line when the log has its settings and can append."""
        assert self._process.stdout is not None
        with self._process.stdout as output, selectors.DefaultSelector() as selector:
            selector.register(output, selectors.EVENT_READ)
            if not selector.select(self._timeout):
                raise TimeoutError(f"synod dev has not started after {self._timeout} s")
            if not output.readline():
                raise RuntimeError(f"synod dev has ended with code {self._process.wait()}: see its standard error")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends all members, and deletes their data."""
        self._process.terminate()
        self._process.wait()
        shutil.rmtree(self.directory, ignore_errors=True)

    @property
    def sockets(self) -> list[str]:
        """The members' sockets: for `synod.Client`, or as SYNOD_SOCKET of a program."""
        return [str(self.directory / f"dev-{member}.sock") for member in range(self.replicas)]

    def client(self, member: int = 0, **options: Any) -> Client:
        """A client of a member."""
        return Client(self.sockets[member], **options)

    def _dev(self, *arguments: str) -> str:
        command = [self.program, "dev", *arguments, "--dir", str(self.directory)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            raise RuntimeError(done.stderr.strip())
        return done.stdout

    def advance_time(self, by: float | timedelta) -> None:
        """Advances the log's time by seconds or a timedelta: timers and schedules become due, leases and locks expire, and
        entries age. The clock of this process does not change. It needs a quorum, and no member may be paused."""
        seconds = _validate.seconds("by", _validate.total_seconds(by))
        self._dev("advance-time", f"{math.ceil(seconds * 1000)}ms")

    def kill(self, member: int) -> None:
        """Kills a member, as if its machine lost power."""
        self._dev("kill", str(member))

    def start(self, member: int) -> None:
        """Starts a member that was killed."""
        self._dev("start", str(member))

    def scale(self, replicas: int) -> None:
        """Adds members, or removes those with the highest numbers, and waits until the change is in force."""
        self._dev("scale", str(replicas))
        self.replicas = replicas

    def wipe(self, member: int) -> None:
        """Kills a member, deletes its data, and waits until its replacement votes. The others must be a quorum."""
        self._dev("wipe", str(member))

    def pause(self, member: int) -> None:
        """Pauses a member: it does nothing until it is resumed."""
        self._dev("pause", str(member))

    def resume(self, member: int) -> None:
        """Resumes a paused member."""
        self._dev("resume", str(member))

    def cut(self, member: int) -> None:
        """Cuts a member's links to all others."""
        self._dev("cut", str(member))

    def heal(self, member: int) -> None:
        """Restores a member's links: neither cut nor slow."""
        self._dev("heal", str(member))

    def slow(self, member: int, milliseconds: int = 100) -> None:
        """Makes a member's links slow: so much delay each way."""
        self._dev("slow", str(member), "--by", f"{milliseconds}ms")

    def members(self) -> list[dict[str, Any]]:
        """The members and their faults, as `synod dev show` prints them."""
        return list(json.loads(self._dev("show")))

    def heal_all(self) -> None:
        """Starts, resumes and heals every member, and waits for a leader."""
        for number, member in enumerate(self.members()):
            if member["state"] == "paused":
                self.resume(number)
            elif member["state"] != "running":
                self.start(number)
            if member["is_cut"] or member["slow_ms"]:
                self.heal(number)
        self.leader()

    def backup(self) -> None:
        """Saves the log for `restore`. All members restart."""
        self._dev("backup")

    def restore(self) -> None:
        """Replaces the log with the last backup, under a new log id. All members restart."""
        self._dev("restore")

    def leader(self) -> int:
        """The member that leads. Waits until there is one."""
        deadline = time.monotonic() + self._timeout
        while time.monotonic() < deadline:
            if self._process.poll() is not None:
                raise RuntimeError(f"synod dev has ended with code {self._process.returncode}")
            for member in range(self.replicas):
                if self._leads(member):
                    return member
            time.sleep(0.05)
        raise TimeoutError(f"no member leads after {self._timeout} s")

    def _leads(self, member: int) -> bool:
        try:
            state = self.members()[member]
            if state["state"] != "running" or state["is_cut"]:
                return False
            with self.client(member) as log:
                return log.status(timeout=1).role == "leader"
        except RuntimeError, SynodError:
            return False
