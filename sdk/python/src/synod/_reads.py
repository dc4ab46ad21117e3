"""Entries, consistency levels, and reads page by page."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, Literal, NamedTuple

from google.protobuf.timestamp_pb2 import Timestamp

from synod import _validate
from synod._connection import Connection
from synod._errors import CompactedError, Reason, Resource, SynodError
from synod._query import Query, encode_query
from synod._stream import Page, Source, Stream
from synod.v1 import log_pb2

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
#: Maximum number of entries in a page.
PAGE_ENTRIES = 4_096


@dataclass(frozen=True)
class StaleBounded:
    """The consistency of a read that includes every append acknowledged at least `seconds` before it."""

    seconds: float

    def __post_init__(self) -> None:
        _validate.seconds("the seconds of StaleBounded", self.seconds, allow_zero=True)


#: How fresh a read must be. "linearizable" includes every append that any member acknowledged before the request.
#: "sequential" is what this member has applied, but never less than this client has seen; it works without a leader.
Consistency = Literal["linearizable", "sequential"] | StaleBounded

#: How an entry ends its stream: by `EventStream.delete`, or because it has expired by its retention rule.
Tombstone = Literal["delete", "erase", "idle"]
_TOMBSTONES: dict[int, Tombstone] = {
    log_pb2.TOMBSTONE_DELETE: "delete",
    log_pb2.TOMBSTONE_ERASE: "erase",
    log_pb2.TOMBSTONE_IDLE: "idle",
}


@dataclass(frozen=True)
class Entry:
    """An entry of the log."""

    #: Its position, from 1. Removed entries leave gaps.
    index: int
    #: What was appended.
    payload: bytes
    #: When it was proposed, by the leader's wall clock.
    time: datetime | None = None
    #: What was appended beside the payload, by name.
    headers: dict[str, str] = field(default_factory=dict)
    #: What happened; empty if it has no type.
    type: str = ""
    #: The streams that it belongs to, sorted.
    tags: tuple[str, ...] = ()
    #: The grant that appended it; empty if it came through a member's own socket.
    grant: str = ""
    #: Set if it ends the stream of its only tag. It has no payload then.
    tombstone: Tombstone | None = None
    #: One of its streams was erased, so it has lost its payload and headers.
    redacted: bool = False
    #: When queues may deliver it; None if it has no delay.
    due_time: datetime | None = None
    #: The log has appended it for itself. Only raw reads, and queries for its type, return it.
    system: bool = False
    #: It reports that an erasure has redacted earlier entries of the stream in `tags`. Only raw reads return it.
    redaction_marker: bool = False

    @property
    def text(self) -> str:
        """The payload as UTF-8. Raises UnicodeDecodeError, a ValueError, if it is not."""
        return self.payload.decode()

    def tag_of(self, category: str) -> str | None:
        """Its tag of a category: "order:17" for "order". Of several, it is the first in sorted order."""
        return next((tag for tag in self.tags if tag.partition(":")[:2] == (category, ":")), None)

    def id_of(self, category: str) -> str | None:
        """Like `tag_of`, without the category: "17" for "order"."""
        tag = self.tag_of(category)
        return None if tag is None else tag.partition(":")[2]


class Matches(NamedTuple):
    """The result of `Client.load`."""

    #: The matching entries, oldest first.
    entries: list[Entry]
    #: The log was searched up to this index. Use it as a condition's `after`.
    through: int


def decode_time(wire: Timestamp) -> datetime:
    """The time of a response."""
    return EPOCH + timedelta(seconds=wire.seconds, microseconds=wire.nanos // 1000)


def optional_time(message: Any, name: str) -> datetime | None:
    """The time in a field that may be unset."""
    return decode_time(getattr(message, name)) if message.HasField(name) else None


def decode_entry(wire: log_pb2.Entry) -> Entry:
    """The entry of a response."""
    time, due = optional_time(wire, "time"), optional_time(wire, "due_time")
    # Iterating over a field of protobuf is slow even if it is empty, unlike a test for that or a slice.
    headers = dict(wire.headers) if wire.headers else {}
    tags, tombstone = tuple(wire.tags[:]), _TOMBSTONES.get(wire.tombstone)
    return Entry(
        wire.index,
        wire.payload,
        time,
        headers,
        wire.type,
        tags,
        wire.grant,
        tombstone,
        wire.redacted,
        due,
        wire.system,
        wire.redaction_marker,
    )


def decode(
    connection: Connection, page: Sequence[log_pb2.Entry], due: int | None, step: int = 1, *, allows_gaps: bool
) -> list[Entry]:
    """The entries of a page that starts at `due`. A duplicate must never reach the application, nor a gap in a
    raw read of all entries."""
    entries = []
    for wire in page:
        if due is not None and wire.index != due and not (allows_gaps and (wire.index - due) * step > 0):
            raise SynodError(
                Reason.INTERNAL,
                f"the member sent entry {wire.index} and not the next one, {due}",
                resource=Resource.INDEX,
            )
        due = wire.index + step
        entries.append(decode_entry(wire))
    if entries:
        connection.observe(max(entries[0].index, entries[-1].index))
    return entries


def consistency_of(consistency: Consistency, connection: Connection) -> log_pb2.Consistency | None:
    """The consistency as a request has it."""
    if isinstance(consistency, StaleBounded):
        bound = log_pb2.StaleBounded(at_least=connection.seen)
        bound.max.FromTimedelta(timedelta(seconds=consistency.seconds))
        return log_pb2.Consistency(stale_bounded=bound)
    if consistency == "linearizable":
        return None
    if consistency == "sequential":
        return sequential(connection.seen)
    raise ValueError(f'consistency must be "linearizable", "sequential" or a StaleBounded, not {consistency!r}')


def sequential(at_least: int) -> log_pb2.Consistency:
    return log_pb2.Consistency(sequential=log_pb2.Sequential(at_least=at_least))


def bounds(connection: Connection, consistency: Consistency, timeout: float | None) -> Any:
    """The response to a Tail request."""
    request = log_pb2.TailRequest(consistency=consistency_of(consistency, connection))
    response = connection.request(connection.log.Tail, request, timeout)
    connection.observe(response.last_index)
    return response


def read(
    connection: Connection,
    start: int | None,
    query: Query | None,
    limit: int | None,
    reverse: bool,
    consistency: Consistency,
    timeout: float | None,
    *,
    retained_only: bool,
    raw: bool,
    state: bool,
) -> Stream[Entry]:
    """A lazy read with these options."""
    _validate.optional_integer("start", start, 1)
    _validate.optional_integer("limit", limit)
    consistency_of(consistency, connection)
    wire = None if query is None else encode_query("query", query)
    reader = _Reader(connection, wire, consistency, connection.timeout(timeout))
    reader.retained_only = _validate.flag("retained_only", retained_only)
    if _validate.flag("raw", raw):
        reader.mode = log_pb2.READ_MODE_RAW
    if _validate.flag("state", state):
        if raw:
            raise ValueError("state and raw exclude each other")
        reader.mode = log_pb2.READ_MODE_STATE
    pages = reader.backward if _validate.flag("reverse", reverse) else reader.forward

    def source(_: object) -> Source[Entry]:
        if limit != 0:
            yield from pages(start, limit)

    return Stream(connection, source)


@dataclass
class _Reader:
    """The pages of one read. A page may be empty before the end."""

    connection: Connection
    query: log_pb2.Query | None
    consistency: Consistency
    timeout: float
    retained_only: bool = False
    mode: log_pb2.ReadMode = log_pb2.READ_MODE_EVENTS
    #: From the previous page. The member then reports a removal that has overtaken this read.
    position: str = ""

    @property
    def allows_gaps(self) -> bool:
        return self.query is not None or self.mode != log_pb2.READ_MODE_RAW

    def _page(self, start: int, limit: int | None, **fields: Any) -> Any:
        request = log_pb2.ReadRequest(limit=min(limit or 0, PAGE_ENTRIES), query=self.query, **fields)
        request.retained_only, request.mode = self.retained_only, self.mode
        setattr(request, "from", start)
        if self.mode == log_pb2.READ_MODE_STATE and start > 1 and not (self.position or request.reverse):
            # Unlike a load, this read skips the earlier entries, so their changes do not concern it.
            self.position = bounds(self.connection, self.consistency, self.timeout).position
        request.position = self.position
        page = self.connection.request(self.connection.log.Read, request, self.timeout)
        self.position = page.position
        return page

    def forward(self, start: int | None, limit: int | None) -> Iterator[Page[Entry]]:
        """Pages up to the limit, or to the tail that the first page reports."""
        due, fresh = start or 1, consistency_of(self.consistency, self.connection)
        while True:
            try:
                page = self._page(0 if start is None and due == 1 else due, limit, consistency=fresh)
                break
            except CompactedError as error:
                if start is not None or error.first_index <= due:
                    raise
                due = error.first_index
        last, allows_gaps = page.last_index, self.allows_gaps
        self.connection.observe(last)
        while True:
            entries = decode(self.connection, page.entries, due, allows_gaps=allows_gaps)
            entries = [entry for entry in entries if entry.index <= last]
            due = page.next if allows_gaps else due + len(entries)
            limit = None if limit is None else limit - len(entries)
            is_last = due > last or limit == 0 or not (entries or allows_gaps)
            yield Page(entries, is_last, through=min(due - 1, last))
            if is_last:
                return
            page = self._page(due, min(limit or last, last - due + 1), consistency=sequential(last))

    def backward(self, start: int | None, limit: int | None) -> Iterator[Page[Entry]]:
        """Pages down to the limit, or to the first retained entry."""
        due, fresh, allows_gaps = None, consistency_of(self.consistency, self.connection), self.allows_gaps
        while True:
            page = self._page(due or start or 0, limit, consistency=fresh, reverse=True)
            entries = decode(self.connection, page.entries, due, -1, allows_gaps=allows_gaps)
            limit = None if limit is None else limit - len(entries)
            is_last = not page.next or limit == 0 or not (entries or allows_gaps)
            yield Page(entries, is_last)
            if is_last:
                return
            due, fresh = page.next if allows_gaps else entries[-1].index - 1, sequential(page.next)
