"""Prints how much a second an asyncio client gets done at the leader of three members on this machine, in a table.

sdk/python/python sdk/python/rates.py [SECONDS]

In brackets is how much it gets done in a second of its own processor time: this does not depend on what else runs.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import Callable, Coroutine
from itertools import count

from synod.aio import AsyncClient
from synod.testing import Cluster

STORED = 20_000
PAYLOAD = bytes(100)
TASKS = (1, 64, 256)

Work = Callable[[], Coroutine[None, None, None]]


class Rates:
    """What is measured. Each method does one thing, and counts it."""

    def __init__(self, log: AsyncClient) -> None:
        self.log = log
        self.done = 0
        self.next = count()

    async def append(self) -> None:
        await self.log.append(PAYLOAD)
        self.done += 1

    async def read(self) -> None:
        async for _ in self.log.read(next(self.next) % STORED + 1, limit=1):
            self.done += 1

    async def subscribe(self) -> None:
        async with await self.log.subscribe(until=STORED) as entries:
            async for _ in entries:
                self.done += 1

    async def rate(self, work: Work, tasks: int, seconds: float) -> str:
        """How much is done in a second while so many tasks work."""

        async def repeat() -> None:
            while True:
                await work()

        self.done, began, used = 0, time.perf_counter(), time.process_time()
        working = [asyncio.create_task(repeat()) for _ in range(tasks)]
        ended, _ = await asyncio.wait(working, timeout=seconds, return_when=asyncio.FIRST_EXCEPTION)
        elapsed, used = time.perf_counter() - began, time.process_time() - used
        rate = f"{self.done / elapsed:,.0f} ({self.done / used:,.0f})"
        for task in ended:
            task.result()
        for task in working:
            task.cancel()
        await asyncio.gather(*working, return_exceptions=True)
        return rate


async def main(socket: str, seconds: float) -> None:
    async with AsyncClient(socket) as log:
        for _ in range(20):
            await log.append_many([PAYLOAD] * (STORED // 20))
        rates = Rates(log)
        print("| a second |", *(f"{tasks} |" for tasks in TASKS))
        print("|---|" + "---|" * len(TASKS))
        measured = {
            "appends": rates.append,
            "linearizable reads of an entry": rates.read,
            "entries by subscriptions": rates.subscribe,
        }
        for name, work in measured.items():
            print(f"| {name} |", *[f"{await rates.rate(work, tasks, seconds)} |" for tasks in TASKS], flush=True)


if __name__ == "__main__":
    with Cluster() as cluster:
        asyncio.run(main(cluster.sockets[cluster.leader()], float(sys.argv[1]) if sys.argv[1:] else 5.0))
