"""Fills a log with seeded entries of many kinds and sizes, and remembers enough of them to check what is read."""

import random
import subprocess
from collections import defaultdict
from collections.abc import Sequence
from itertools import batched
from pathlib import Path

from synod import Client, NewEntry, Query

#: The kinds of entries alternate so many times, which spreads each over the whole log.
ROUNDS = 100
DAY = 86_400


class Dataset:
    """Of its entries, a tenth each are events of short streams and timers, and a twentieth are the rows of a table. Each
    interface has a long stream with a hundredth. All others are the backlog of the queue `jobs`."""

    def __init__(self, log: Client, size: int, seed: int, folder: Path) -> None:
        self.log, self.size, self.folder, self.random = log, size, folder, random.Random(seed)
        #: The length of each payload, from the index 1.
        self.lengths: list[int] = []
        #: The lengths of the payloads in each stream.
        self.streams: dict[str, list[int]] = defaultdict(list)
        self.accounts: list[str] = []
        self.keys: list[str] = []
        #: The number of jobs that each queue has got.
        self.jobs = {"jobs": 0, "timers": 0}
        self.events = 0

    def text(self) -> str:
        """A payload of about 100 bytes. One in a thousand has over 500."""
        note = self.random.randbytes(int(self.random.expovariate(1 / 36))).hex()
        return f'{{"amount":{self.random.getrandbits(20)},"note":"{note}"}}'

    def texts(self, count: int) -> list[str]:
        return [self.text() for _ in range(count)]

    def fill(self, interfaces: Sequence[str], import_command: Sequence[str]) -> None:
        """`import_command` appends its lines of input, which is faster than this process could."""
        self.log.queue("jobs").create(Query(types=["job"]))
        self.log.queue("timers").create(Query(types=["timer"]))
        for number in range(1, ROUNDS + 1):
            entries = self._labelled_entries(self.size // ROUNDS, interfaces)
            for batch in batched(entries, 1_000, strict=False):
                self.log.append_many(batch)
            self.lengths += [len(entry.payload) for entry in entries]
            jobs = self.texts(self.size * number // ROUNDS - len(self.lengths))
            lines = "\n".join(jobs).encode()
            subprocess.run([*import_command, "--type=job"], input=lines, stdout=subprocess.DEVNULL, check=True)
            self.lengths += map(len, jobs)
            self.jobs["jobs"] += len(jobs)
        self.accounts = [tag for tag in self.streams if tag.startswith("account:")]

    def _labelled_entries(self, share: int, interfaces: Sequence[str]) -> list[NewEntry]:
        entries = []
        for _ in range(share // 10):
            entries.append(self._in_stream(f"account:{self.random.randrange(self.size // 50)}", "event"))
            # Half of the timers are due by the time that they are claimed.
            delay = self.random.choice([self.random.uniform(0.1, 1), self.random.uniform(DAY, 30 * DAY)])
            entries.append(NewEntry(self.text(), type="timer", delay=delay))
        self.events += share // 10
        self.jobs["timers"] += share // 10
        for _ in range(share // 20):
            self.keys.append(self.random.randbytes(8).hex())
            entries.append(self._in_stream(f"row:{self.keys[-1]}", ""))
        entries += [self._in_stream(f"long:{name}", "step") for name in interfaces for _ in range(share // 100)]
        return entries

    def _in_stream(self, tag: str, entry_type: str) -> NewEntry:
        text = self.text()
        self.streams[tag].append(len(text))
        headers = {"trace": self.random.randbytes(4).hex()} if self.random.random() < 0.25 else {}
        return NewEntry(text, headers, type=entry_type, tags=[tag])
