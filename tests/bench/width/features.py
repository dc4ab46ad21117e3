"""The rows of the table: the calls of each feature, and how their results are checked."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from itertools import count

from dataset import DAY, Dataset
from protocol import Call


class WrongResultError(Exception):
    """A call has returned or stored something else than it should."""


@dataclass
class Step:
    """A call, and what is known of it."""

    call: Call
    #: What the call must return, if that is known before.
    expected: int | None = None
    #: What it adds to the rate. None stands for its result.
    units: int | None = 1
    #: None until it is made.
    result: int | None = None


#: Yields the steps for the interface of this name.
type Plan = Callable[[Dataset, str], Iterator[Step]]
#: Surrounds the calls, and then checks what they have done to the log.
type Check = Callable[[Dataset, Sequence[Step]], AbstractContextManager[None]]


@dataclass(frozen=True)
class Feature:
    title: str
    #: What the rate counts.
    unit: str
    operation: str
    plan: Plan
    #: The most calls. It keeps the rows from changing the size of the log much, and from emptying a queue.
    calls: int
    check: Check = lambda data, steps: nullcontext()


def require(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise WrongResultError(f"{what}: {found!r:.200} instead of {expected!r:.200}")


def made(steps: Sequence[Step]) -> list[Step]:
    return [step for step in steps if step.result is not None]


@contextmanager
def stored(data: Dataset, steps: Sequence[Step]) -> Iterator[None]:
    """The log has got each payload once, and nothing else."""
    before = data.log.tail()
    yield
    entries = list(data.log.read(before + 1))
    sent = [text for step in made(steps) for text in step.call.texts]
    require("the new entries", sorted(entry.text for entry in entries), sorted(sent))
    for entry in entries:
        for tag in entry.tags:
            data.streams[tag].append(len(entry.payload))


@contextmanager
def acknowledged(data: Dataset, steps: Sequence[Step]) -> Iterator[None]:
    queue = data.log.queue(steps[0].call.name)
    before = queue.get().acknowledged
    yield
    require("the acknowledged jobs", queue.get().acknowledged - before, sum(step.result or 0 for step in steps))


@contextmanager
def released(data: Dataset, steps: Sequence[Step]) -> Iterator[None]:
    yield
    tokens = [step.result or 0 for step in made(steps)]
    require("the fencing tokens", tokens, sorted(set(tokens) - {0}))
    require("the locks that are held", list(data.log.locks()), [])


@contextmanager
def scheduled(data: Dataset, steps: Sequence[Step]) -> Iterator[None]:
    yield
    last = made(steps)[-1].call
    require("the schedule's entry", data.log.schedule(last.name).get().entry.payload, last.texts[0].encode())


def ranges(length: int, data: Dataset, _: str) -> Iterator[Step]:
    while True:
        skipped = data.random.randrange(data.size - length)
        yield Step(Call(number=skipped + 1, count=length), sum(data.lengths[skipped : skipped + length]), length)


def short_loads(data: Dataset, _: str) -> Iterator[Step]:
    while True:
        tag = data.random.choice(data.accounts)
        yield Step(Call(tag), sum(data.streams[tag]))


def long_loads(data: Dataset, interface: str) -> Iterator[Step]:
    tag = f"long:{interface}"
    while True:
        yield Step(Call(tag), sum(data.streams[tag]), len(data.streams[tag]))


def stream_lists(data: Dataset, _: str) -> Iterator[Step]:
    while True:
        yield Step(Call("account"), len(data.accounts), None)


def row_reads(data: Dataset, _: str) -> Iterator[Step]:
    while True:
        key = data.random.choice(data.keys)
        yield Step(Call("row", key), data.streams[f"row:{key}"][-1])


def table_reads(data: Dataset, _: str) -> Iterator[Step]:
    while True:
        yield Step(Call("row", count=len(data.keys)), len(data.keys), None)


def statuses(queue: str, data: Dataset, _: str) -> Iterator[Step]:
    while True:
        yield Step(Call(queue), data.jobs[queue])


def job_lists(data: Dataset, _: str) -> Iterator[Step]:
    while True:
        yield Step(Call("jobs", count=100), 100)


def replays(data: Dataset, interface: str) -> Iterator[Step]:
    yield Step(Call(f"replay-{interface}"), data.events, None)


def copies(folder: str, data: Dataset, _: str) -> Iterator[Step]:
    yield Step(Call(str(data.folder / folder)), data.size, None)


def claims(queue: str, jobs: int, data: Dataset, _: str) -> Iterator[Step]:
    while True:
        yield Step(Call(queue, count=jobs), units=None)


def locks(data: Dataset, _: str) -> Iterator[Step]:
    while True:
        yield Step(Call(data.random.choice(data.keys)))


def advances(data: Dataset, interface: str) -> Iterator[Step]:
    data.log.consumers.register(interface)
    for index in sorted(data.random.sample(range(1, data.size), LONE)):
        yield Step(Call(interface, number=index), index)


def schedules(data: Dataset, interface: str) -> Iterator[Step]:
    # A log has at most 256 schedules, so most calls replace one.
    for number in count():
        yield Step(Call(f"{interface}-{number % 40}", texts=data.texts(1)), int(number < 40))


def appends(entries: int, data: Dataset, _: str) -> Iterator[Step]:
    while True:
        tag, delay = f"order:{data.random.getrandbits(32)}", data.random.randrange(DAY, 30 * DAY)
        yield Step(Call(tag, number=delay, texts=data.texts(entries)), units=entries)


def row_writes(data: Dataset, _: str) -> Iterator[Step]:
    while True:
        yield Step(Call("row", data.random.choice(data.keys), texts=data.texts(1)))


def short_decisions(data: Dataset, _: str) -> Iterator[Step]:
    for tag in data.random.sample(data.accounts, LONE):
        yield Step(Call(tag, texts=data.texts(1)), len(data.streams[tag]))


def long_decisions(data: Dataset, interface: str) -> Iterator[Step]:
    tag = f"long:{interface}"
    for length in count(len(data.streams[tag])):
        yield Step(Call(tag, texts=data.texts(1)), length)


def proposals(data: Dataset, interface: str) -> Iterator[Step]:
    for number in count(1):
        yield Step(Call(f"counter-{interface}", texts=data.texts(1)), number)


#: The most calls of an operation on one entry, row or job.
LONE = 1_000

#: The rows that change nothing come first, so that they see a log of exactly the stated size.
FEATURES = [
    Feature("read one entry", "calls", "read", partial(ranges, 1), LONE),
    Feature("read 10,000 entries", "entries", "read", partial(ranges, 10_000), 100),
    Feature("subscribe to 10,000 entries", "entries", "subscribe", partial(ranges, 10_000), 100),
    Feature("stream: load a short one", "calls", "load", short_loads, LONE),
    Feature("stream: load a long one", "entries", "load", long_loads, LONE),
    Feature("stream: list", "streams", "streams", stream_lists, 100),
    Feature("table: get", "calls", "get", row_reads, LONE),
    Feature("table: list", "rows", "rows", table_reads, 100),
    Feature("table: begin to watch", "rows", "watch", table_reads, 100),
    Feature("queue: status", "calls", "status", partial(statuses, "jobs"), LONE),
    Feature("queue: status with timers", "calls", "status", partial(statuses, "timers"), LONE),
    Feature("queue: list 100 jobs", "calls", "jobs", job_lists, LONE),
    Feature("export as Parquet", "entries", "export", partial(copies, "export"), 1),
    Feature("backup: save", "entries", "backup", partial(copies, "backup"), 1),
    Feature("backup: restore", "entries", "restore", partial(copies, "backup"), 1),
    Feature("machine: replay", "entries", "replay", replays, 1),
    Feature("machine: propose", "calls", "propose", proposals, LONE, stored),
    Feature("queue: claim and ack 1", "jobs", "claim", partial(claims, "jobs", 1), LONE, acknowledged),
    Feature("queue: claim and ack 100", "jobs", "claim", partial(claims, "jobs", 100), 50, acknowledged),
    Feature("queue: claim and ack 20 timers", "jobs", "claim", partial(claims, "timers", 20), 45, acknowledged),
    Feature("queue: worker with 16 handlers", "jobs", "work", partial(claims, "jobs", 500), 8, acknowledged),
    Feature("lock: acquire and release", "calls", "lock", locks, LONE, released),
    Feature("consumer: advance", "calls", "advance", advances, LONE),
    Feature("schedule: put", "calls", "schedule", schedules, LONE, scheduled),
    Feature("decide: a short stream", "calls", "decide", short_decisions, LONE, stored),
    Feature("decide: a long stream", "calls", "decide", long_decisions, 100, stored),
    Feature("decide: a long one, from a snapshot", "calls", "resume", long_decisions, 100, stored),
    Feature("table: put", "calls", "put", row_writes, LONE, stored),
    Feature("append: one entry", "calls", "append", partial(appends, 1), LONE, stored),
    Feature("append: a timer", "calls", "delay", partial(appends, 1), LONE, stored),
    Feature("append: 1,000 pipelined", "entries", "submit", partial(appends, 1_000), 10, stored),
    Feature("append: 1,000 in one call", "entries", "append_many", partial(appends, 1_000), 10, stored),
]
