"""What a large state costs a replica in each SDK, and what an idle one stores (docs: design/machines.md, "Measurements").

Each replica is a program that takes a member's socket. Its state is a number of mebibytes, which a command "grow N" sets.
It generates those bytes for a snapshot and counts them in a restore, so all memory that it needs for them is the SDK's.
It prints that number when it is current. For each line of input, it then proposes commands for one second, one at a time,
and prints the longest time that one has taken, in microseconds."""

import argparse
import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from synod import Client, Query
from synod.machine import Machine, Replica
from synod.testing import Cluster

MIB = 1 << 20
#: The number of seconds for which the pauses without a save are measured.
CONTROL_SECONDS = 5


class Pod:
    """A running replica."""

    def __init__(self, process):
        self.process = process
        self.mebibytes = int(process.stdout.readline())

    def longest_pause_ms(self):
        print(file=self.process.stdin, flush=True)
        return int(self.process.stdout.readline()) / 1e3

    def peak_mib(self):
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) / 1024


@contextmanager
def running(command, socket) -> Iterator[Pod]:
    with subprocess.Popen([*command, socket], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield Pod(process)
        finally:
            process.kill()


def largest_checkpoint(log):
    return max(listed.size for listed in log.checkpoints.list())


def measure_large_state(command, mebibytes, members):
    with Cluster(members) as cluster, cluster.client() as log:
        with running(command, cluster.sockets[0]) as pod:
            control = max(pod.longest_pause_ms() for _ in range(CONTROL_SECONDS))
            small = pod.peak_mib()
            log.append(f"grow {mebibytes}")
            pauses = []
            while largest_checkpoint(log) < mebibytes * MIB:
                pauses.append(pod.longest_pause_ms())
            saving = pod.peak_mib()
        began = time.monotonic()
        with running(command, cluster.sockets[0]) as pod:
            if pod.mebibytes != mebibytes:
                raise RuntimeError(f"the replica has restored {pod.mebibytes} MiB instead of {mebibytes}")
            return {
                "save_extra_mib": saving - small,
                "restore_extra_mib": max(pod.peak_mib() - small, 0),
                "pause_in_save_ms": max(pauses),
                "pause_without_save_ms": control,
                "restore_seconds": time.monotonic() - began,
            }


class Idle(Machine):
    """A machine that gets no command, and counts its snapshots."""

    snapshots = 0

    def apply(self, entry):
        raise RuntimeError(f"the machine has got the entry {entry.index}")

    def snapshot(self):
        self.snapshots += 1
        return bytes(8 * MIB)

    def restore(self, state):
        pass


def measure_idle_state(log: Client):
    machine = Idle()
    with Replica(log, machine, query=Query(types=["own"]), checkpoint_name="idle") as replica:
        replica.wait_until_current()
        before = machine.snapshots
        for _ in range(160):
            log.append_many(["other"] * 1_000)
            replica.query(lambda _: None)
        copies = len(log.checkpoints.named("idle").list())
        return {"other_entries": 160_000, "snapshots": machine.snapshots - before, "stored_copies": copies}


def main():
    parser = argparse.ArgumentParser(description="Measures the replicas of state machines in each SDK.")
    parser.add_argument("programs", type=Path, help="the folder of the replicas' programs")
    parser.add_argument("--mebibytes", type=int, default=2048, help="the size of the large state")
    parser.add_argument("--members", type=int, default=3, help="the number of members, which all use one disk")
    parser.add_argument("--sdk", action="append", choices=["rust", "go", "python", "typescript"], help="default: all")
    parser.add_argument("-o", "--output", choices=["text", "json"], default="text", help="json prints an object per row")
    options = parser.parse_args()
    commands = {
        "rust": [options.programs / "bench-replica"],
        "go": [options.programs / "go"],
        "python": [sys.executable, options.programs / "replica.py"],
        "typescript": ["node", options.programs / "replica.mjs"],
    }

    def show(name, row):
        text = f"{name:12}" + "  ".join(f"{key} {value:,.0f}" for key, value in row.items())
        print(json.dumps({"name": name, **row}) if options.output == "json" else text, flush=True)

    for sdk in options.sdk or commands:
        print(f"Saving and restoring {options.mebibytes} MiB with the SDK for {sdk}", file=sys.stderr)
        show(sdk, measure_large_state(commands[sdk], options.mebibytes, options.members))
    with Cluster(options.members) as cluster, cluster.client() as log:
        show("idle", measure_idle_state(log))


if __name__ == "__main__":
    main()
