"""The adapter of the conformance suite (../conformance/README.md): reads a call a line, and prints a response a line.

With --aio every call uses `synod.aio`. Without it they use the blocking API, each on a thread. A blocking call cannot be
cancelled, so those with `cancel_after_ms` use `synod.aio` on the same client, except appends, which use their future.
"""

from __future__ import annotations

import asyncio
import base64
import functools
import hashlib
import inspect
import io
import json
import operator
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from dataclasses import asdict
from datetime import UTC, datetime
from itertools import count

import synod
from synod.aio import AsyncClient, AsyncReplica, AsyncStream, AsyncSubscription
from synod.machine import (
    AlreadyAppliedError,
    InvalidEntryError,
    Machine,
    MachineFailedError,
    Replica,
    ResultUnknownError,
)

USES_AIO = "--aio" in sys.argv[1:]
KINDS = {
    synod.ConditionFailedError: "condition_failed",
    synod.NotAppendedError: "not_appended",
    synod.OutcomeUnknownError: "outcome_unknown",
    InvalidEntryError: "invalid_entry",
    MachineFailedError: "machine_failed",
    AlreadyAppliedError: "already_applied",
    ResultUnknownError: "result_unknown",
}


class Store(Machine):
    """Keys and values, with the commands and quirks that the suite asks for. A command's result is the value before."""

    def __init__(self, log: synod.Client, args: dict):
        self.log, self.quirk, self.values = log, args.get("quirk"), {}
        self.is_streamed = args.get("streamed")
        if args.get("digest"):
            self.digest = lambda: json.dumps(self.values, sort_keys=True)
        if args.get("scratch"):
            self.scratch = lambda: Store(log, args)
        if self.is_streamed:
            self.restore_from = lambda stream: self.restore(stream.read())

    def apply(self, entry):
        if entry.tombstone:
            self.values[entry.tags[0]] = "ended"
            return None
        try:
            command = json.loads(entry.payload)
        except (ValueError, RecursionError) as error:
            raise InvalidEntryError(f"not JSON: {error}") from None
        match command:
            case {"set": [str(key), value]}:
                before, self.values[key] = self.values.get(key), value.upper() if self.quirk == "upper_case" else value
                return before
            case {"delete": str(key)} if self.quirk != "skips_delete":
                return self.values.pop(key, None)
            case {"fail": key}:
                self.values[key] = "half"
                raise RuntimeError("the command asks for a failure")
            case {"tail": _}:
                self.log.tail()
                return None
        raise InvalidEntryError("neither set nor delete")

    def snapshot(self):
        prefix = b"#" if self.quirk in ("new_format", "broken_snapshot") else b""
        state = prefix + json.dumps(self.values).encode()
        return io.BytesIO(state) if self.is_streamed else state

    def restore(self, state):
        self.values = json.loads(state.removeprefix(b"#") if self.quirk == "new_format" else state)


class RecordingModel:
    """A read model in memory. Its rival stores a position just before the first batch."""

    def __init__(self, args):
        self.rival = args.get("rival")
        self.result = {"position": args.get("position", ""), "entries": [], "redacted": [], "sizes": []}
        if args.get("redact"):
            self.redact = lambda entries: self.result["redacted"].extend(map(entry_json, entries))

    def position(self):
        return self.result["position"]

    def apply(self, batch):
        self.result["position"], self.rival = self.rival or self.position(), None
        if batch.previous != self.position():
            return False
        self.result["position"] = batch.position
        if batch.entries:
            self.result["entries"] += map(entry_json, batch.entries)
            self.result["sizes"].append(len(batch.entries))
        return True


def buffer(value):
    """A payload as a mutable buffer; an invalid one as it is."""
    if isinstance(value, dict):
        return bytearray(base64.b64decode(value["base64"])) if "base64" in value else buffer(value["text"])
    return bytearray(value.encode()) if isinstance(value, str) else value


def overwrite(value):
    if isinstance(value, bytearray):
        value[:] = b"#" * len(value)
    elif isinstance(value, synod.NewEntry):
        overwrite(value.payload)
        value.headers.clear()
        overwrite(value.tags)
    elif isinstance(value, list):
        for item in value:
            overwrite(item)
        value.clear()


def payload_json(data: bytes) -> dict:
    try:
        return {"text": data.decode()}
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(data).decode()}


def time_json(time: datetime | None) -> int | None:
    return time and round(time.timestamp() * 1000)


def entry_json(entry: synod.Entry) -> dict:
    time = entry.time and entry.time.astimezone(UTC).isoformat().replace("+00:00", "Z")
    labels = {"headers": entry.headers or None, "type": entry.type or None, "tags": entry.tags or None}
    labels |= {"tombstone": entry.tombstone, "redacted": entry.redacted, "due_ms": time_json(entry.due_time)}
    labels |= {"order_tag": entry.tag_of("order"), "order_id": entry.id_of("order")}
    return {"index": entry.index, **payload_json(entry.payload), **labels, "grant": entry.grant or None, "time": time}


def new_entry(entry):
    if not isinstance(entry, dict) or not entry.keys() & {"headers", "type", "tags", "delay_ms"}:
        return buffer(entry)
    labels = {name: entry[name] for name in ("type", "tags") if name in entry}
    return synod.NewEntry(buffer(entry), entry.get("headers", {}), **labels, **options(entry, "delay_ms"))


def query_of(items):
    """A query; an invalid one fails here, or in the call that gets it."""
    if items == "all":
        return synod.Query.all()
    return functools.reduce(operator.or_, (synod.Query(**item) for item in items)) if items else items


def job_json(job: synod.Job) -> dict:
    lease = round(job.lease * 1000)
    return {
        "entry": entry_json(job.entry),
        "queue": job.queue,
        "attempt": job.attempt,
        "receipt": job.receipt,
        "lease_ms": lease,
        "stream_ended": job.stream_ended,
    }


def queue_json(queue: synod.QueueInfo) -> dict:
    config = queue.config
    state = {name: value for name, value in vars(queue).items() if name not in ("config", "oldest_time")}
    return {
        **state,
        "lease_ms": round(config.lease * 1000),
        "max_attempts": config.max_attempts,
        "order_by": config.order_by,
        "job_timeout_ms": round(config.job_timeout * 1000),
        "max_leased": config.max_leased,
        "rate": config.rate,
        "max_in_flight": config.max_in_flight,
        "max_per_group": config.max_per_group,
        "dead_letter_type": config.dead_letter_type,
        "dead_letter_ttl_ms": round(config.dead_letter_ttl * 1000),
        "on_dead_letter": config.on_dead_letter,
        "run_redacted": config.run_redacted,
    }


def job_info_json(job: synod.JobInfo) -> dict:
    fields = {name: getattr(job, name) for name in ("state", "attempts", "error", "worker")}
    times = {"start_ms": time_json(job.start_time), "next_ms": time_json(job.next_time)}
    return {"entry": entry_json(job.entry), **fields, **times}


def lock_json(lock: synod.LockInfo) -> dict:
    return {**vars(lock), "value": lock.value.decode(), "ttl_ms": round(lock.ttl * 1000)}


def row_json(row: synod.Row) -> dict:
    return {"key": row.key, "value": row.text, "version": row.version}


def schedule_json(schedule: synod.ScheduleInfo) -> dict:
    fields = {
        name: getattr(schedule, name)
        for name in ("name", "cron", "time_zone", "missed", "last_index", "skip_if_unfinished_in")
    }
    return {**fields, "text": schedule.entry.payload.decode(), "next_ms": time_json(schedule.next_time)}


def queue_options(args: dict) -> dict:
    durations = ("lease_ms", "backoff_ms", "max_backoff_ms", "job_timeout_ms", "dead_letter_ttl_ms")
    limits = ("max_attempts", "max_in_flight", "max_dead_letters", "max_leased", "max_per_group", "rate")
    return options(
        args, "query", "order_by", "on_dead_letter", "dead_letter_type", "run_redacted", "after", *durations, *limits
    )


def consumer_json(consumer: synod.Consumer) -> dict:
    expiry = None if consumer.expiry is None else round(consumer.expiry * 1000)
    return {"name": consumer.name, "index": consumer.index, "lag": consumer.lag, "expiry_ms": expiry}


def error_json(error: Exception) -> dict:
    if isinstance(error, synod.SynodError):
        kind = KINDS.get(type(error), "request")
        return {
            "kind": kind,
            "reason": error.reason.value,
            "resource": error.resource.value,
            "message": error.message,
            "metadata": error.metadata,
        }
    return {"kind": "usage" if isinstance(error, (ValueError, TypeError)) else "broken", "message": repr(error)}


def options(args: dict, *names: str) -> dict:
    """The given arguments of these names, and those that every call takes, as the SDK has them."""
    given = {}
    for name in (*names, "timeout_ms", "consistency"):
        value = args.get(name)
        if value is None:
            continue
        if name.endswith("_ms"):
            given[name.removesuffix("_ms")] = float(value) / 1000
        elif name == "consistency" and isinstance(value, dict):
            given[name] = synod.StaleBounded(value["stale_bounded_ms"] / 1000)
        elif name == "query":
            given[name] = query_of(value)
        elif name == "condition":
            given[name] = synod.Condition(**{**value, "fail_if": query_of(value.get("fail_if"))})
        else:
            given[name] = buffer(value) if name == "key" else value
    if "unknown_option" in args:
        given[args["unknown_option"]] = 1
    return given


def source(log, args: dict):
    """The client, or the stream that the call names."""
    return log.stream(args["stream"]) if "stream" in args else log


def claim_source(log, args: dict):
    """The queue or the set of queues that the call names."""
    return log.queue(args["name"]) if "name" in args else log.queue_set(args.get("queues", args.get("weights")))


def uses_aio(args: dict) -> bool:
    return USES_AIO or "cancel_after_ms" in args


async def invoke(args: dict, method, /, *arguments, **keywords):
    """Calls a method of the API that this call uses."""
    if not uses_aio(args):
        return await asyncio.to_thread(method, *arguments, **keywords)
    result = method(*arguments, **keywords)
    for argument in arguments:
        overwrite(argument)
    return await result if inspect.isawaitable(result) else result


async def take(args: dict, stream: AsyncStream, limit: int | None, **keywords) -> list:
    items = []
    if uses_aio(args):
        while len(items) != limit and (item := await stream.next(**keywords)) is not None:
            items.append(item)
        return items

    def blocking():
        while len(items) != limit and (item := stream._stream.next(**keywords)) is not None:
            items.append(item)
        return items

    return await asyncio.to_thread(blocking)


class TestWorker:
    """A worker whose handler does what the headers of its jobs say."""

    def __init__(self, log: AsyncClient, args: dict):
        self._log, self._lock, self._running = log, threading.Lock(), 0
        self.state = {"started": 0, "finished": 0, "max_running": 0, "lost": 0}
        self.stop = asyncio.Event() if USES_AIO else threading.Event()
        queue, handler = (log, self._handle_async) if USES_AIO else (log._blocking, self._handle)
        work = claim_source(queue, args).work
        self.task = asyncio.create_task(invoke({}, work, handler, stop=self.stop, **options(args, "concurrency")))

    @contextmanager
    def _counted(self, job: synod.Job):
        with self._lock:
            self._running += 1
            self.state["started"] += 1
            self.state["max_running"] = max(self.state["max_running"], self._running)
        try:
            yield int(job.entry.headers.get("sleep-ms", 0)) / 1000
        finally:
            with self._lock:
                self._running -= 1
                self.state["finished"] += 1
                self.state["lost"] += job.lease_lost.is_set()

    def _fail_if_asked(self, job: synod.Job):
        if job.lease_lost.is_set() or job.attempt < int(job.entry.headers.get("fail-until", 0)):
            raise RuntimeError(f"attempt {job.attempt} failed")
        if "snooze-ms" in job.entry.headers:
            raise synod.Snooze(int(job.entry.headers["snooze-ms"]) / 1000)
        if "permanent" in job.entry.headers:
            raise synod.PermanentError(job.entry.headers["permanent"])

    def _handle(self, job: synod.Job):
        with self._counted(job) as seconds:
            job.lease_lost.wait(seconds)
            self._fail_if_asked(job)
            if tag := job.entry.headers.get("progress"):
                self._log._blocking.append("", tags=[tag], lease=job)
            if tag := job.entry.headers.get("result"):
                self._log._blocking.append(job.entry.payload, tags=[tag], ack=job)
            if tag := job.entry.headers.get("unawaited"):
                self._log._blocking.stream(tag).submit([""], expected=0, ack=job)

    async def _handle_async(self, job: synod.Job):
        with self._counted(job) as seconds:
            await asyncio.sleep(seconds)
            self._fail_if_asked(job)
            if tag := job.entry.headers.get("progress"):
                await self._log.append("", tags=[tag], lease=job)
            if tag := job.entry.headers.get("result"):
                await self._log.append(job.entry.payload, tags=[tag], ack=job)
            if tag := job.entry.headers.get("unawaited"):
                self._log._blocking.stream(tag).submit([""], expected=0, ack=job)


class Adapter:
    """Each public method is a call of the suite."""

    def __init__(self):
        self._clients = {None: AsyncClient()}
        self._events = []
        self._clients[None].on_connection(self._events.append)
        self._streams, self._next_stream = {}, count(1)
        self._replicas, self._status_changes, self._typed_proposals = {}, {}, asyncio.Lock()
        self._worker = None
        self._jobs, self._locks, self._watches = {}, {}, {}

    def _log(self, args):
        log = self._clients[args.get("client")]
        return log if uses_aio(args) else log._blocking

    def _queue(self, args):
        return self._log(args).queue(args["name"])

    def _guards(self, args):
        """The expected version and the lock of a write."""
        guards = {"expected": args["expected"]} if "expected" in args else {}
        return {**guards, "lock": self._locks.get(args["lock"])} if "lock" in args else guards

    def _machine(self, args):
        replica = self._replicas[args.get("replica", "")]
        return replica if uses_aio(args) else replica._blocking

    async def _close(self):
        for log in self._clients.values():
            await log.close()

    async def client_open(self, args):
        self._clients[args["name"]] = AsyncClient(**options(args, "socket", "log_id"))
        return {}

    async def client_close(self, args):
        await invoke(args, self._log(args).close)
        return {}

    async def log_id(self, args):
        return {"log_id": await invoke(args, self._log(args).log_id, **options(args))}

    async def on_connection(self, args):
        log, pending = self._clients[args.get("client")], [args["entries"]]
        log.on_connection(lambda event: event == "lost" and pending and log._blocking.append_many(pending.pop()))
        return {}

    async def events(self, _args):
        return list(self._events)

    def _append_options(self, args):
        given = options(args, "key", "minted_at", "fence", "condition", "delay_ms") | self._guards(args)
        if "last_index_is" in args:
            given["condition"] = synod.Condition.last_index_is(args["last_index_is"])
        if "versions" in args:
            given["conditions"] = [synod.Condition.version_is(*pair) for pair in args["versions"].items()]
        if "due_ms" in args:
            given["at"] = datetime.fromtimestamp(args["due_ms"] / 1000, UTC)
        if "cancel" in args:
            given["cancel"] = synod.Cancellation(**args["cancel"])
        for name in args.keys() & {"ack", "lease"}:
            given[name] = [self._jobs[receipt] for receipt in args[name]]
        return given

    async def project(self, args):
        model, query = RecordingModel(args), query_of(args["query"])
        await invoke(args, self._log(args).project, query, model, consumer=args.get("name"), until="tail")
        return model.result

    async def decide(self, args):
        """The call gets only the key, and the decision returns the other options."""
        given = self._append_options(args)
        key = {name: given.pop(name) for name in ("key", "minted_at") if name in given}
        counts = []

        def unless_full(count):
            counts.append(count)
            if "limit" in args and count >= args["limit"]:
                raise OverflowError
            return synod.Change([new_entry(entry) for entry in args["entries"]], **given)

        counter, stream = (
            synod.Aggregate(0, lambda count, entry: count + (not entry.redacted)),
            source(self._log(args), args),
        )
        try:
            done = (await invoke(args, stream.decide, counter, unless_full, **key)).appended
        except OverflowError:
            return {"rejected": True, "counts": counts}
        return {**(asdict(done) if done else {}), "counts": counts}

    async def append(self, args):
        entries, log = [new_entry(entry) for entry in args["entries"]], self._clients[args.get("client")]
        given = self._append_options(args)
        if USES_AIO:
            result = source(log, args).append_many(entries, **given)
        else:
            result = asyncio.wrap_future(source(log._blocking, args).submit(entries, **given))
        overwrite([entries, given.get("key")])
        appended = await result
        return {"first_index": appended.first_index, "count": appended.count, "duplicate": appended.duplicate}

    async def read(self, args):
        start = None if args.get("reverse") and args.get("from") == 0 else args.get("from")
        stream = source(self._clients[args.get("client")], args).read(
            start, **options(args, "query", "limit", "reverse", "retained_only", "raw")
        )
        return {"entries": [entry_json(entry) for entry in await take(args, stream, None)]}

    async def delete(self, args):
        given = {name: args[name] for name in ("expected", "erase") if name in args}
        done = await invoke(args, source(self._log(args), args).delete, **given, **options(args))
        return {"index": done.first_index}

    async def streams(self, args):
        given = options(args, "category", "limit")
        streams = await invoke(args, self._log(args).streams, after=args.get("after_name", ""), **given)
        return {"streams": [{"name": stream.name, "version": stream.version} for stream in streams]}

    async def types(self, args):
        return {"types": await invoke(args, self._log(args).types, **options(args))}

    async def load(self, args):
        loaded = await invoke(args, source(self._log(args), args).load, **options(args, "query", "start"))
        return {**loaded._asdict(), "entries": [entry_json(entry) for entry in loaded.entries]}

    async def _subscribe(self, args) -> AsyncSubscription:
        start, end = args.get("start"), args.get("end")
        place = {"start": start}
        if isinstance(start, dict):
            place = {"start": start.get("index"), "consumer": start.get("consumer")}
            if "time" in start:
                place = {"start": datetime.fromisoformat(start["time"])}
        place |= {"require_leader": True} if args.get("require_leader") else {}
        until = end["index"] if isinstance(end, dict) else end
        stream = await invoke(
            args,
            source(self._log(args), args).subscribe,
            **place,
            until=until,
            **options(args, "query", "retained_only", "raw"),
        )
        return stream if uses_aio(args) else AsyncSubscription(stream)

    async def subscribe(self, args):
        async with await self._subscribe(args) as stream:
            entries = await take(args, stream, args.get("take"), **options(args))
        return {"entries": [entry_json(entry) for entry in entries]}

    async def subscribe_open(self, args):
        number = next(self._next_stream)
        self._streams[number] = await self._subscribe(args)
        return {"stream": number}

    async def subscribe_take(self, args):
        stream = self._streams[args["stream"]]
        entries = await take(args, stream, args["count"], **options(args))
        return {
            "entries": [entry_json(entry) for entry in entries],
            "caught_up": stream.caught_up,
            "through": stream.through,
        }

    async def subscribe_through(self, args):
        stream = self._streams[args["stream"]]
        return {"through": stream.through, "stale": stream.stale}

    async def subscribe_close(self, args):
        for number in [args["stream"]] if "stream" in args else self._streams:
            self._streams[number].close()
        return {}

    async def tail(self, args):
        return {"index": await invoke(args, self._log(args).tail, **options(args))}

    async def bounds(self, args):
        return vars(await invoke(args, self._log(args).bounds, **options(args)))

    async def status(self, args):
        status = await invoke(args, self._log(args).status, **options(args))
        return {"state": status.state, "role": status.role, "member": status.name, "log_id": status.log_id}

    async def role(self, args):
        roles = await invoke(args, self._log(args).watch_role, **options(args))
        async with roles if uses_aio(args) else AsyncStream(roles) as stream:
            return vars((await take(args, stream, 1))[0])

    async def consumer_register(self, args):
        register = self._log(args).consumers.register
        return vars(await invoke(args, register, args["name"], **options(args, "index", "expiry_ms")))

    async def consumer_advance(self, args):
        return {"index": await invoke(args, self._log(args).consumers.advance, **options(args, "name", "index"))}

    async def consumer_seek(self, args):
        return {"index": await invoke(args, self._log(args).consumers.seek, **options(args, "name", "index"))}

    async def consumer_delete(self, args):
        await invoke(args, self._log(args).consumers.delete, **options(args, "name"))
        return {}

    async def consumer_get(self, args):
        return consumer_json(await invoke(args, self._log(args).consumers.get, **options(args, "name")))

    async def consumers(self, args):
        consumers = await invoke(args, self._log(args).consumers.list, **options(args))
        return {"consumers": [consumer_json(consumer) for consumer in consumers]}

    async def queue_create(self, args):
        return {"created": await invoke(args, self._queue(args).create, **queue_options(args))}

    async def queue_update(self, args):
        await invoke(args, self._queue(args).update, **queue_options(args))
        return {}

    async def queue_pause(self, args):
        await invoke(args, self._queue(args).pause, **options(args))
        return {}

    async def queue_resume(self, args):
        await invoke(args, self._queue(args).resume, **options(args))
        return {}

    async def queue_jobs(self, args):
        jobs = await invoke(
            args, self._queue(args).jobs, args.get("job_state"), **options(args, "stream", "after", "limit")
        )
        return {"jobs": [job_info_json(job) for job in jobs]}

    async def queue_job(self, args):
        job = await invoke(args, self._queue(args).job, **options(args, "index"))
        return {"job": job and job_info_json(job)}

    async def queue_outcome(self, args):
        return {"outcome": await invoke(args, self._queue(args).outcome, **options(args, "index"))}

    async def queue_skip_expired(self, args):
        await invoke(args, self._queue(args).skip_expired, **options(args))
        return {}

    async def queue_cancel(self, args):
        given = options(args, "indexes") | {"if_state": args.get("job_state")}
        return {"count": await invoke(args, self._queue(args).cancel, **given)}

    async def queue_retry(self, args):
        given = options(args, "indexes") | {"if_state": args.get("job_state")}
        return {"count": await invoke(args, self._queue(args).retry, **given)}

    async def queue_claim(self, args):
        jobs = await invoke(args, claim_source(self._log(args), args).claim, **options(args, "max", "wait_ms"))
        self._jobs.update((job.receipt, job) for job in jobs)
        return {"jobs": [job_json(job) for job in jobs]}

    async def queue_settle(self, args):
        settle, given = getattr(self._queue(args), args["action"]), options(args, "delay_ms", "lease_ms", "error")
        return {"lost": await invoke(args, settle, jobs=args["receipts"], **given)}

    async def queue_get(self, args):
        return queue_json(await invoke(args, self._queue(args).get, **options(args)))

    async def queues(self, args):
        return {"queues": [queue_json(queue) for queue in await invoke(args, self._log(args).queues, **options(args))]}

    async def queue_delete(self, args):
        await invoke(args, self._queue(args).delete, **options(args))
        return {}

    async def queue_retry_all_dead(self, args):
        return {"count": await invoke(args, self._queue(args).retry_all_dead, **options(args, "if_at_most"))}

    async def queue_cancel_all_dead(self, args):
        return {"count": await invoke(args, self._queue(args).cancel_all_dead, **options(args, "if_at_most"))}

    async def worker_start(self, args):
        self._worker = TestWorker(self._clients[args.get("client")], args)
        return {}

    async def worker_run(self, args):
        await self.worker_start(args)
        await self._worker.task
        return {}

    async def worker_state(self, _args):
        return self._worker.state

    async def worker_stop(self, _args):
        self._worker.stop.set()
        await self._worker.task
        return self._worker.state

    async def lock_acquire(self, args):
        lock, given = self._log(args).lock(args["name"]), options(args, "value", "ttl_ms", "wait_ms")
        held = await invoke(args, lock.try_acquire if args.get("try") else lock.acquire, **given)
        if held is None:
            return {"token": 0}
        self._locks[held.token] = held
        return {"token": held.token}

    async def lock_release(self, args):
        await invoke(args, self._locks[args["lock"]].release, **options(args))
        return {}

    async def lock_resume(self, args):
        return {"held": await invoke(args, self._locks[args["lock"]].resume, **options(args))}

    async def lock_set_value(self, args):
        await invoke(args, self._locks[args["lock"]].set_value, args["value"], **options(args))
        return {}

    async def lock_state(self, args):
        return {"lost": self._locks[args["lock"]].lost.is_set()}

    async def lock_get(self, args):
        return lock_json(await invoke(args, self._log(args).lock(args["name"]).get, **options(args)))

    async def locks(self, args):
        return {
            "locks": [lock_json(lock) for lock in await invoke(args, self._log(args).locks, **options(args, "prefix"))]
        }

    async def _watch(self, args, watch, to_json):
        stream = await invoke(args, watch, **options(args, "prefix"))
        self._watches[args["watch"]] = (stream if uses_aio(args) else AsyncStream(stream), to_json)
        return await self.watch_next(args)

    async def watch_next(self, args):
        stream, to_json = self._watches[args["watch"]]
        return to_json((await take(args, stream, 1))[0])

    async def watch_close(self, args):
        self._watches.pop(args["watch"])[0].close()
        return {}

    async def lock_watch(self, args):
        return await self._watch(args, self._log(args).lock(args["name"]).watch, lock_json)

    async def locks_watch(self, args):
        holders = {}

        def apply(update):
            update.apply_to(holders)
            tokens = {name: lock.token for name, lock in holders.items()}
            return {"reset": update.reset, "stale": update.stale, "tokens": tokens}

        return await self._watch(args, self._log(args).watch_locks, apply)

    def _table(self, args):
        return self._log(args).table(args["name"])

    async def table_watch(self, args):
        values = {}

        def apply(update):
            update.apply_to(values)
            return {
                "reset": update.reset,
                "stale": update.stale,
                "values": {key: value.decode() for key, value in values.items()},
            }

        return await self._watch(args, self._table(args).watch, apply)

    async def table_put(self, args):
        given = options(args) | self._guards(args)
        return {"version": await invoke(args, self._table(args).put, args["key"], buffer(args["value"]), **given)}

    async def table_delete(self, args):
        await invoke(args, self._table(args).delete, args["key"], **options(args), **self._guards(args))
        return {}

    async def table_get(self, args):
        row = await invoke(args, self._table(args).get, args["key"], **options(args))
        return {"row": row and row_json(row)}

    async def table_list(self, args):
        given = options(args, "prefix", "limit")
        rows = await invoke(args, self._table(args).list, after=args.get("after_name", ""), **given)
        return {"rows": [row_json(row) for row in rows]}

    async def schedule_put(self, args):
        put = self._log(args).schedule(args["name"]).put
        given = options(args, "cron", "time_zone", "missed", "skip_if_unfinished_in")
        return {"created": await invoke(args, put, entry=new_entry(args["entries"][0]), **given)}

    async def schedule_get(self, args):
        return schedule_json(await invoke(args, self._log(args).schedule(args["name"]).get, **options(args)))

    async def schedule_delete(self, args):
        await invoke(args, self._log(args).schedule(args["name"]).delete, **options(args))
        return {}

    async def schedules(self, args):
        schedules = await invoke(args, self._log(args).schedules, **options(args))
        return {"schedules": [schedule_json(schedule) for schedule in schedules]}

    def _checkpoints(self, args):
        return self._log(args).checkpoints.named(args.get("name", ""))

    async def checkpoint_delete(self, args):
        await invoke(args, self._checkpoints(args).delete, **options(args))
        return {}

    async def checkpoint_save(self, args):
        if args.get("size") is None:
            state = buffer(args["state"])
        else:
            state = (bytearray(i * 31 % 251 for i in range(251)) * (args["size"] // 251 + 1))[: args["size"]]
        return vars(await invoke(args, self._checkpoints(args).save, args["index"], state, **options(args)))

    async def checkpoint_fetch(self, args):
        fetched = await invoke(args, self._checkpoints(args).fetch, **options(args, "index"))
        if fetched is None:
            return {}
        checkpoint, state = fetched
        assert hashlib.sha256(state).hexdigest() == checkpoint.sha256
        if len(state) > 1024:
            return vars(checkpoint)
        fields = payload_json(state)
        return {**vars(checkpoint), "state": fields.get("text", fields)}

    async def checkpoints(self, args):
        checkpoints = await invoke(args, self._checkpoints(args).list, **options(args))
        return {"checkpoints": [vars(checkpoint) for checkpoint in checkpoints]}

    async def machine_start(self, args):
        log = self._clients[args.get("client")]
        store, changes = Store(log._blocking, args), []
        given = options(args, "checkpoint_every", "checkpoint_interval_ms", "query", "tombstones", "release")
        given["on_status"] = changes.append
        given["checkpoint_name"] = args.get("name")
        if "index" in args:
            given["position"] = (args["log_id"], args["index"])
        if "position_time" in args:
            given["position_time"] = datetime.fromisoformat(args["position_time"])
        if uses_aio(args):
            replica = await AsyncReplica.start(log, store, **given)
        else:
            replica = AsyncReplica(await invoke(args, Replica, log._blocking, store, **given), log._connection)
        name = args.get("replica", "")
        self._replicas[name], self._status_changes[name] = replica, changes
        return {"checkpoint": replica.checkpoint}

    async def machine_propose(self, args):
        command, given = buffer(json.dumps(args["command"])), options(args, "key", "type", "tags")
        # Threads have no order. So a blocking caller whose typed command may wait for admission makes one call at a time.
        async with self._typed_proposals if "type" in args and not uses_aio(args) else nullcontext():
            return {"result": await invoke(args, self._machine(args).propose, command, **given)}

    async def machine_status(self, args):
        replica = self._machine(args)
        if args.get("wait"):
            await invoke(args, replica.wait_until_current, **options(args))
        changes = self._status_changes[args.get("replica", "")]
        return {"status": replica.status, "changes": list(changes), "checkpoint": replica.checkpoint}

    async def machine_query(self, args):
        query, given = self._machine(args).query, options(args, "local")
        return {"value": await invoke(args, query, lambda store: store.values.get(args["key"]), **given)}

    async def machine_stop(self, args):
        await invoke(args, self._machine(args).close)
        return {}


async def respond(adapter: Adapter, request: dict) -> None:
    args = request.get("args") or {}
    if "cancel_after_ms" in args:
        timer = asyncio.get_running_loop().call_later(args["cancel_after_ms"] / 1000, asyncio.current_task().cancel)
    try:
        response = {"ok": await getattr(adapter, request["call"])(args)}
    except asyncio.CancelledError:
        response = {"error": {"kind": "cancelled", "message": "cancelled"}}
    except Exception as error:
        response = {"error": error_json(error)}
    if "cancel_after_ms" in args:
        timer.cancel()
    print(json.dumps({"id": request["id"], **response}), flush=True)


async def main() -> None:
    loop, lines = asyncio.get_running_loop(), asyncio.StreamReader(limit=1 << 28)
    # Every blocking call has its own thread.
    loop.set_default_executor(ThreadPoolExecutor(4_096))
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    adapter, tasks = Adapter(), []
    # Tasks start in the order of their creation, and an append is queued in its task's first step.
    async for line in lines:
        tasks.append(asyncio.create_task(respond(adapter, json.loads(line))))
    await adapter._close()
    await asyncio.gather(*tasks)


if __name__ == "__main__":
    asyncio.run(main())
