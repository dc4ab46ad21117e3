"""Entries, consistency levels, and reads page by page."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from typing import Any, Literal

from synod import _validate
from synod._connection import Connection
from synod._errors import CompactedError, Reason, SynodError
from synod._stream import Page, Source, Stream
from synod.v1 import log_pb2

EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
#: Maximum number of entries in a page.
_PAGE_ENTRIES = 4_096


@dataclass(frozen=True)
class StaleBounded:
    """The consistency of a read that includes every append acknowledged at least `seconds` before it."""

    seconds: float

    def __post_init__(self) -> None:
        _validate.seconds("the seconds of StaleBounded", self.seconds, allow_zero=True)


#: How fresh a read must be. "linearizable" includes every append that any member acknowledged before the request.
#: "sequential" is what this member has applied, but never less than this client has seen; it works without a leader.
Consistency = Literal["linearizable", "sequential"] | StaleBounded


@dataclass(frozen=True)
class Entry:
    """An entry of the log."""

    #: Its position, from 1, without gaps.
    index: int
    #: What was appended.
    payload: bytes
    #: When it was proposed, by the leader's wall clock.
    time: datetime | None = None
    #: What was appended beside the payload, by name.
    headers: dict[str, str] = field(default_factory=dict)

    @property
    def text(self) -> str:
        """The payload as UTF-8. Raises UnicodeDecodeError, a ValueError, if it is not."""
        return self.payload.decode()


def decode(connection: Connection, page: Sequence[log_pb2.Entry], due: int | None, step: int = 1) -> list[Entry]:
    """The entries of a page that starts at `due`. A gap or a duplicate must never reach the application."""
    entries = []
    for wire in page:
        if due is not None and wire.index != due:
            raise SynodError(Reason.OUT_OF_ORDER, f"the member sent entry {wire.index} and not the next one, {due}")
        due, time = wire.index + step, None
        if wire.HasField("time"):
            time = EPOCH + timedelta(seconds=wire.time.seconds, microseconds=wire.time.nanos // 1000)
        entries.append(Entry(wire.index, wire.payload, time, dict(wire.headers)))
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
        return _sequential(connection.seen)
    raise ValueError(f'consistency must be "linearizable", "sequential" or a StaleBounded, not {consistency!r}')


def _sequential(at_least: int) -> log_pb2.Consistency:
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
    limit: int | None,
    reverse: bool,
    consistency: Consistency,
    timeout: float | None,
) -> Stream[Entry]:
    """A lazy read with these options."""
    _validate.optional_integer("start", start, 1)
    _validate.optional_integer("limit", limit)
    consistency_of(consistency, connection)
    pages = _backward if _validate.flag("reverse", reverse) else _forward
    seconds = connection.timeout(timeout)
    return Stream(connection, lambda _: pages(connection, start, limit, consistency, seconds))


def _page(connection: Connection, start: int, limit: int | None, timeout: float, **fields: Any) -> Any:
    request = log_pb2.ReadRequest(limit=min(limit or 0, _PAGE_ENTRIES), **fields)
    setattr(request, "from", start)
    return connection.request(connection.log.Read, request, timeout)


def _forward(
    connection: Connection, start: int | None, limit: int | None, consistency: Consistency, timeout: float
) -> Source[Entry]:
    """Pages up to the limit, or to the tail that the first page reports."""
    if limit == 0:
        return
    due, fresh = start or 1, consistency_of(consistency, connection)
    while True:
        try:
            page = _page(connection, due, limit, timeout, consistency=fresh)
            break
        except CompactedError as error:
            if start is not None or error.first_index <= due:
                raise
            due = error.first_index
    last = page.last_index if limit is None else min(page.last_index, due + limit - 1)
    while True:
        entries = decode(connection, page.entries, due)
        due += len(entries)
        yield Page(entries, is_last=not entries or due > last)
        page = _page(connection, due, last - due + 1, timeout, consistency=_sequential(last))


def _backward(
    connection: Connection, start: int | None, limit: int | None, consistency: Consistency, timeout: float
) -> Source[Entry]:
    due, fresh = None, consistency_of(consistency, connection)
    while limit != 0:
        page = _page(connection, due or start or 0, limit, timeout, consistency=fresh, reverse=True)
        entries = decode(connection, page.entries, due, -1)
        yield Page(entries, is_last=not entries or not page.next)
        limit = None if limit is None else limit - len(entries)
        due, fresh = entries[-1].index - 1, _sequential(page.next)
