"""The client that protocol.py describes, with the Python SDK."""

import threading
from collections.abc import Iterable
from functools import cache

from protocol import Call, serve

from synod import Aggregate, Client, Entry, Job, Query, Snapshot
from synod.machine import Machine, Replica

COUNT = Aggregate(0, lambda count, _: count + 1)
log = Client()
snapshots: dict[str, Snapshot[int]] = {}


class Counter(Machine):
    count = 0

    def apply(self, entry: Entry) -> int:
        self.count += 1
        return self.count

    def snapshot(self) -> bytes:
        return str(self.count).encode()

    def restore(self, state: bytes) -> None:
        self.count = int(state)


def payload_bytes(entries: Iterable[Entry]) -> int:
    return sum(len(entry.payload) for entry in entries)


def submit(call: Call) -> int:
    stream = log.stream(call.name)
    futures = [stream.submit([text]) for text in call.texts]
    return max(future.result().last_index for future in futures)


def resume(call: Call) -> int:
    decision = log.stream(call.name).decide(COUNT, lambda _: call.texts, snapshot=snapshots.get(call.name))
    snapshots[call.name] = decision.snapshot
    return decision.snapshot.state


def get(call: Call) -> int:
    row = log.table(call.name).get(call.key)
    return len(row.value) if row else 0


def watch(call: Call) -> int:
    with log.table(call.name).watch() as updates:
        return len(next(updates).rows)


def claim(call: Call) -> int:
    queue = log.queue(call.name)
    jobs = queue.claim(call.count, wait=5)
    return len(jobs) - len(queue.ack(jobs))


def work(call: Call) -> int:
    stop, handled = threading.Event(), []

    def handle(job: Job) -> None:
        handled.append(job)
        if len(handled) >= call.count:
            stop.set()

    log.queue(call.name).work(handle, concurrency=16, stop=stop)
    return len(handled)


def status(call: Call) -> int:
    queue = log.queue(call.name).get()
    return queue.backlog + queue.scheduled


def lock(call: Call) -> int:
    held = log.lock(call.name).acquire()
    held.release()
    return held.token


@cache
def replica(name: str) -> Replica[Counter]:
    return Replica(log, Counter(), query=Query(types=[name]), checkpoint_name=name)


def replay(call: Call) -> int:
    with Replica(log, Counter(), query=Query(types=["event"]), checkpoint_name=call.name) as started:
        return started.query(lambda machine: machine.count)


serve(
    {
        "append": lambda call: log.stream(call.name).append(call.texts[0]).last_index,
        "submit": submit,
        "append_many": lambda call: log.stream(call.name).append_many(call.texts).last_index,
        "delay": lambda call: log.stream(call.name).append(call.texts[0], delay=call.number).last_index,
        "read": lambda call: payload_bytes(log.read(call.number, limit=call.count)),
        "subscribe": lambda call: payload_bytes(log.subscribe(call.number, until=call.number + call.count - 1)),
        "load": lambda call: payload_bytes(log.stream(call.name).load().entries),
        "streams": lambda call: len(log.streams(call.name)),
        "decide": lambda call: log.stream(call.name).decide(COUNT, lambda _: call.texts).snapshot.state,
        "resume": resume,
        "get": get,
        "put": lambda call: log.table(call.name).put(call.key, call.texts[0]),
        "rows": lambda call: len(log.table(call.name).list()),
        "watch": watch,
        "claim": claim,
        "work": work,
        "status": status,
        "jobs": lambda call: len(log.queue(call.name).jobs(limit=call.count)),
        "lock": lock,
        "advance": lambda call: log.consumers.advance(call.name, call.number),
        "schedule": lambda call: int(log.schedule(call.name).put("0 0 29 2 *", call.texts[0])),
        "propose": lambda call: replica(call.name).propose(call.texts[0], type=call.name),
        "replay": replay,
    }
)
