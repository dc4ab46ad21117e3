"""The replica that measure.py describes, in Python."""

import os
import sys
import time
from collections.abc import Iterator
from itertools import repeat
from typing import BinaryIO

from synod import Client, Entry
from synod.machine import Machine, Replica

BLOCK = os.urandom(1 << 20)


class Large(Machine):
    mebibytes = 0

    def apply(self, entry: Entry) -> None:
        if entry.payload.startswith(b"grow "):
            self.mebibytes = int(entry.payload.removeprefix(b"grow "))

    def snapshot(self) -> Iterator[bytes]:
        return repeat(BLOCK, self.mebibytes)

    def restore_from(self, stream: BinaryIO) -> None:
        self.mebibytes = sum(map(len, iter(lambda: stream.read(len(BLOCK)), b""))) // len(BLOCK)

    def digest(self) -> str:
        return str(self.mebibytes)


with Client(sys.argv[1]) as log, Replica(log, Large()) as replica:
    replica.wait_until_current()
    print(replica.query(lambda machine: machine.mebibytes), flush=True)
    for _ in sys.stdin:
        longest, end = 0.0, time.monotonic() + 1
        while (began := time.monotonic()) < end:
            replica.propose("command")
            longest = max(longest, time.monotonic() - began)
        print(round(longest * 1e6), flush=True)
