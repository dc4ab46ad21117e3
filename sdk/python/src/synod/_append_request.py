"""The arguments of an append, validated and copied."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Literal, NamedTuple, TypedDict, cast

from synod import _validate
from synod._errors import NotAppendedError, Reason, Resource
from synod._job import MAX_JOBS, Job
from synod._locks import LockToken
from synod._query import Condition, Query, encode_condition
from synod.v1 import log_pb2

#: A request beyond these limits is not sent: the member might end the stream that all appends share.
_MAX_ENTRIES, _MAX_HEADERS, _MAX_TAGS, _MAX_BYTES = 4_096, 8_192, 8_192, 3 << 20
#: Bytes that an entry counts in addition to its content.
_ENTRY_OVERHEAD = 64
#: The same for a tag or a header. The size limit of a group then also keeps their numbers within the member's limits.
_ITEM_OVERHEAD = 32
#: The same for a field of a condition, a receipt and a cancelled index, of which a group may have 2,048.
_GUARD_OVERHEAD = 128
_MAX_DELAY = timedelta(days=36_525)
_TOMBSTONES = {None: None, "delete": log_pb2.TOMBSTONE_DELETE, "erase": log_pb2.TOMBSTONE_ERASE}


@dataclass(frozen=True)
class NewEntry:
    """An entry to append that has headers, a type or tags."""

    payload: bytes | bytearray | memoryview | str
    #: At most 32: names of 1 to 64 visible ASCII characters, values of at most 1 KiB.
    headers: Mapping[str, str] = field(default_factory=dict)
    #: What happened, such as "withdrawn": at most 255 bytes.
    type: str = field(default="", kw_only=True)
    #: The streams that it belongs to, such as "account:17": at most 64, each 1 to 255 bytes.
    tags: Collection[str] = field(default=(), kw_only=True)
    #: Makes it delete its stream: see `EventStream.delete`. It has one tag and nothing else then.
    tombstone: Literal["delete", "erase"] | None = field(default=None, kw_only=True)
    #: Queues deliver it this long after the append: seconds or a timedelta, up to 100 years. Readers see it at once.
    delay: float | timedelta | None = field(default=None, kw_only=True)
    #: Like `delay`, with a time from 1970 to 2199 that has a time zone. A time in the past means at once.
    at: datetime | None = field(default=None, kw_only=True)


@dataclass(frozen=True)
class Cancellation:
    """Jobs that an append cancels. Those that have finished are ignored."""

    #: The queue's name.
    queue: str
    #: The indexes of 1 to 1,000 jobs.
    indexes: Collection[int]


def tombstone(erase: bool) -> NewEntry:
    """A tombstone without its tag."""
    return NewEntry(b"", tombstone="erase" if _validate.flag("erase", erase) else "delete")


#: What can be appended. A str is appended as UTF-8.
Payload = bytes | bytearray | memoryview | str | NewEntry


class AppendOptions(TypedDict, total=False):
    """The options of appends and proposals."""

    #: The type of every entry that has none.
    type: str
    #: Tags to add to every entry.
    tags: Collection[str]
    #: The table whose rows these are; `Table.put` sets it. The append fails if the default retention would remove them.
    table: str
    #: Append only if this holds. None is an error, so that a condition is never dropped by accident.
    condition: Condition
    #: Append only if all of these hold too, such as the versions of several streams: at most 16, with `condition`.
    conditions: Sequence[Condition]
    #: Acknowledge these jobs, 1 to 1,000 of one queue, together with the append: both happen, or neither. It fails with
    #: LEASE_LOST unless every receipt is valid.
    ack: Job | Sequence[Job]
    #: Like `ack`, but the jobs stay leased: for the progress of a running job. It excludes `ack`.
    lease: Job | Sequence[Job]
    #: Cancel these jobs together with the append: both happen, or neither.
    cancel: Cancellation
    #: Append only while this acquisition holds its lock; otherwise fail with LEASE_LOST/LOCK. None is an error.
    lock: LockToken
    #: The delay or the due time of every entry that has neither: see `NewEntry`.
    delay: float | timedelta | None
    at: datetime | None
    #: An idempotency key of 1 to 64 bytes. Another append with the same key, also by another process, appends nothing
    #: and returns the same indexes.
    key: bytes | bytearray | str | None
    #: An index that the log had when the key was created. With it, a key that the log may have forgotten is rejected.
    minted_at: int | None
    #: Append only if no leadership is newer than this `fencing_epoch`.
    fence: int | None
    #: In seconds; by default the client's.
    timeout: float | None


class StreamAppendOptions(AppendOptions, total=False):
    """The options of appends to a stream."""

    #: Append only if this is the stream's version, as `load` returns it; 0 expects an empty stream.
    #: None is an error.
    expected: int


def stream_options(tag: str, options: StreamAppendOptions) -> AppendOptions:
    """The options of the append that adds entries to the stream `tag`."""
    result: dict[str, Any] = {**options, "tags": (*_validate.texts("tags", options.get("tags", ())), tag)}
    if "expected" in result:
        if "condition" in result:
            raise ValueError("expected and condition exclude each other: add the stream to the condition's query")
        version = _validate.integer("expected", result.pop("expected"))
        result["condition"] = Condition(Query(tags=[tag]), version, exact=True)
    return cast(AppendOptions, result)


_ADVICE = {"headers": "pass NewEntry(payload, headers)", "expected": "append to a stream, or pass a condition"}


class AppendRequest:
    """An append that no longer depends on the caller's objects. `method` is the public method, for messages."""

    def __init__(self, method: str, entries: Sequence[Payload], options: AppendOptions) -> None:
        #: The fields of the message besides `payloads` and the identity.
        self.fields: dict[str, Any] = {}
        self.key: log_pb2.IdempotencyKey | None = None
        #: The jobs that it acknowledges.
        self.jobs: Sequence[Job] = ()
        self._headers = self._tags = 0
        #: The entries, if they are only payloads.
        self.payloads: list[bytes] = []
        if not options and type(entries) is list and len(entries) == 1 and type(payload := entries[0]) is bytes:
            # The most frequent append: there is nothing to validate or to copy.
            self.payloads.append(payload)
            self._count = 1
            #: Approximate size in bytes.
            self.size = _ENTRY_OVERHEAD + len(payload)
        else:
            self._build(method, entries, options)

    def _build(self, method: str, entries: Sequence[Payload], options: AppendOptions) -> None:
        for name in options.keys() - AppendOptions.__annotations__.keys():
            advice = _ADVICE.get(name, f"its options are {', '.join(AppendOptions.__annotations__)}")
            raise TypeError(f"{method}() has no option {name!r}: {advice}")
        if not isinstance(entries, Sequence) or isinstance(entries, (str, bytes, bytearray, memoryview)):
            raise _validate.wrong_type("entries", "a list (append() takes a single entry)", entries)
        if (fence := options.get("fence")) is not None:
            self.fields["fence"] = _validate.integer("fence", fence)
        if "lock" in options:
            self.fields["lock"] = _lock(options["lock"])
        if "cancel" in options:
            self.fields["cancel"] = _cancellation(options["cancel"])
        if "lease" in options:
            self.fields["ack"] = _required_leases(options)
        self.key = _key(options)
        self.jobs = _jobs("ack", options["ack"]) if "ack" in options else []
        condition = encode_condition(options["condition"]) if "condition" in options else None
        copies = _copies(entries, options)
        self._count = len(copies)
        self._headers, self._tags = sum(len(copy.headers) for copy in copies), sum(len(copy.tags) for copy in copies)
        self.size = _ENTRY_OVERHEAD * len(copies) + (len(self.key.key) if self.key is not None else 0)
        self.size += _ITEM_OVERHEAD * (self._headers + self._tags)
        self._encode(copies, condition)
        if "conditions" in options:
            self._add_conditions(options["conditions"])
        if "table" in options:
            self.fields["table"] = _validate.text("table", options["table"])
            self.size += len(options["table"])
        self.size += _GUARD_OVERHEAD * self._count_guard_fields()

    def _count_guard_fields(self) -> int:
        fields = self.fields
        count = len(fields["ack"].receipts) if "ack" in fields else 0
        count += len(fields["cancel"].indexes) if "cancel" in fields else 0
        for condition in fields.get("conditions", ()):
            count += 4 + sum(
                1 + len(item.types) + len(item.tags) + len(item.categories) for item in condition.fail_if.items
            )
        return count

    def _add_conditions(self, conditions: Sequence[Condition]) -> None:
        if not isinstance(conditions, (list, tuple)):
            raise _validate.wrong_type("conditions", "a list of Condition", conditions)
        encoded = [encode_condition(condition) for condition in conditions]
        self.size += sum(condition.ByteSize() for condition in encoded)
        if encoded:
            self.fields["conditions"] = self.fields.get("conditions", []) + encoded

    def _encode(self, copies: list[_Copy], condition: log_pb2.Condition | None) -> None:
        if self.jobs:
            receipts = [job.receipt for job in self.jobs]
            self.fields["ack"] = log_pb2.Acknowledgement(queue=self.jobs[0].queue, receipts=receipts)
        self.size += sum(message.ByteSize() for name, message in self.fields.items() if name != "fence")
        if condition is not None:
            self.fields["conditions"] = [condition]
            self.size += condition.ByteSize()
        if self._headers or self._tags or any(copy.type or copy.tombstone or copy.due for copy in copies):
            self.fields["entries"] = [copy.encode() for copy in copies]
            self.size += sum(entry.ByteSize() for entry in self.fields["entries"])
        else:
            self.payloads = [copy.payload for copy in copies]
            self.size += sum(map(len, self.payloads))

    def too_large(self) -> NotAppendedError | None:
        """The error if the request must not be sent."""
        counts_fit = self._count <= _MAX_ENTRIES and self._headers <= _MAX_HEADERS and self._tags <= _MAX_TAGS
        if counts_fit and self.size <= _MAX_BYTES:
            return None
        message = (
            f"the append has {self._count} entries, {self._headers} headers, {self._tags} tags and about {self.size} "
            f"bytes; the limits are {_MAX_ENTRIES} entries, {_MAX_HEADERS} headers, {_MAX_TAGS} tags and 1 MiB: "
            "split it into appends, which are not atomic together"
        )
        return NotAppendedError(Reason.TOO_LARGE, message, resource=Resource.REQUEST)


def _key(options: AppendOptions) -> log_pb2.IdempotencyKey | None:
    key, minted_at = options.get("key"), _validate.optional_integer("minted_at", options.get("minted_at"))
    if key is not None:
        return log_pb2.IdempotencyKey(key=_validate.data("key", key), minted_at=minted_at)
    if minted_at is not None:
        raise ValueError("minted_at needs a key")
    return None


def _jobs(name: str, given: Job | Sequence[Job]) -> list[Job]:
    jobs = list(given) if isinstance(given, Sequence) else [given]
    if not all(isinstance(job, Job) for job in jobs):
        raise _validate.wrong_type(name, "a Job or a list of them", given)
    if not 1 <= len(jobs) <= MAX_JOBS or len({job.queue for job in jobs}) > 1:
        raise ValueError(f"{name} must have 1 to {MAX_JOBS} jobs, all of one queue")
    return jobs


def _required_leases(options: AppendOptions) -> log_pb2.Acknowledgement:
    if "ack" in options:
        raise ValueError("ack and lease exclude each other")
    jobs = _jobs("lease", options["lease"])
    return log_pb2.Acknowledgement(queue=jobs[0].queue, receipts=[job.receipt for job in jobs], keep_leases=True)


def _lock(lock: LockToken) -> log_pb2.LockToken:
    if not isinstance(lock, LockToken):
        raise _validate.wrong_type("lock", "what Lock.acquire returned", lock)
    name, token = _validate.text("lock.name", lock.name), _validate.integer("lock.token", lock.token)
    return log_pb2.LockToken(name=name, token=token)


def _cancellation(cancel: Cancellation) -> log_pb2.Cancellation:
    if not isinstance(cancel, Cancellation):
        raise _validate.wrong_type("cancel", "a Cancellation", cancel)
    indexes = _validate.indexes("cancel.indexes", cancel.indexes)
    if not 1 <= len(indexes) <= MAX_JOBS:
        raise ValueError(f"cancel must have 1 to {MAX_JOBS} indexes")
    return log_pb2.Cancellation(queue=_validate.text("cancel.queue", cancel.queue), indexes=indexes)


def _due(delay: float | timedelta | None, at: datetime | None) -> dict[str, Any]:
    """The field of an entry's message that says when it is due, if any."""
    if at is not None:
        if not isinstance(at, datetime):
            raise _validate.wrong_type("at", "a datetime", at)
        if at.utcoffset() is None:
            raise ValueError("at must have a time zone, as datetime.now(timezone.utc) has")
        if delay is not None:
            raise ValueError("delay and at exclude each other")
        return {"due_time": at}
    if delay is None:
        return {}
    seconds = _validate.total_seconds(delay)
    if not isinstance(seconds, (int, float)) or isinstance(seconds, bool):
        raise _validate.wrong_type("delay", "a number of seconds or a timedelta", delay)
    if not 0 <= seconds <= _MAX_DELAY.total_seconds():
        raise ValueError(f"delay must be from 0 seconds to 100 years, not {delay}")
    return {"delay": timedelta(seconds=seconds)}


class _Copy(NamedTuple):
    payload: bytes
    headers: dict[str, str]
    type: str
    tags: tuple[str, ...]
    due: dict[str, Any]
    tombstone: int | None = None

    def encode(self) -> log_pb2.NewEntry:
        fields = self._asdict()
        due = fields.pop("due")
        return log_pb2.NewEntry(**fields, **due)


def encode_entry(entry: Payload, options: AppendOptions | None = None) -> log_pb2.NewEntry:
    """The message of a single entry."""
    return _copies([entry], options or {})[0].encode()


def _copies(entries: Sequence[Payload], options: AppendOptions) -> list[_Copy]:
    kind = _validate.text("type", options["type"]) if "type" in options else ""
    tags = _validate.texts("tags", options["tags"]) if "tags" in options else ()
    due = _due(options.get("delay"), options.get("at"))
    return [
        _copy(f"entries[{at}]" if len(entries) > 1 else "entry", one, kind, tags, due) for at, one in enumerate(entries)
    ]


def _copy(name: str, entry: Payload, kind: str, tags: tuple[str, ...], due: dict[str, Any]) -> _Copy:
    if not isinstance(entry, NewEntry):
        return _Copy(_validate.data(name, entry), {}, kind, tags, due)
    if not isinstance(entry.headers, Mapping):
        raise _validate.wrong_type(f"{name}.headers", "a dict", entry.headers)
    if entry.tombstone not in _TOMBSTONES:
        raise ValueError(f'{name}.tombstone must be "delete", "erase" or None, not {entry.tombstone!r}')
    headers = {
        _validate.text(f"a name in {name}.headers", key): _validate.text(f"{name}.headers[{key!r}]", value)
        for key, value in entry.headers.items()
    }
    return _Copy(
        _validate.data(f"{name}.payload", entry.payload),
        headers,
        _validate.text(f"{name}.type", entry.type) or kind,
        tuple(sorted({*_validate.texts(f"{name}.tags", entry.tags), *tags})),
        _due(entry.delay, entry.at) or due,
        _TOMBSTONES[entry.tombstone],
    )
