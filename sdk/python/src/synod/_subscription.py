"""Subscriptions, which resume after a disconnect."""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Literal

from synod import _reads, _validate
from synod._connection import Connection
from synod._errors import AttemptError, transport
from synod._query import Query, encode_query
from synod._reads import EPOCH, Entry
from synod._retry import Backoff
from synod._state import start_of_last
from synod._stream import Link, Page, Source, Stream
from synod.v1 import log_pb2


@dataclass(frozen=True)
class Last:
    """The start of a subscription with the last `count` matches, at least 1, or all if there are fewer. With a query,
    tombstones and expired entries do not count."""

    count: int

    def __post_init__(self) -> None:
        _validate.integer("the count of Last", self.count, 1)


#: Where a subscription starts: at an index from 1, at the "first" retained entry, "now" (after everything that was
#: acknowledged before), at the first entry at or after a time, which must have a time zone, or with the `Last` entries.
Start = int | datetime | Last | Literal["first", "now"]
#: Where it ends: with the entry at an index, or with the last one that was acknowledged before it was made.
Until = int | Literal["tail"]


class Subscription(Stream[Entry]):
    """Entries from a fixed start, then new ones as they are appended. It resumes after a disconnect, and skips or
    repeats no entry."""

    @property
    def caught_up(self) -> bool:
        """Whether it has delivered what the log had at its start: true as soon as the last of those entries has been
        returned. If the connection breaks just then, it becomes true during the following wait."""
        return self._backlog is not None and self._returned >= self._backlog

    @property
    def through(self) -> int:
        """Every matching entry up to this index has been returned; 0 until that is known. With a query it also advances
        over entries that do not match, while you wait for the next one. Advance a consumer to it, or resume after it."""
        with self._lock:
            return self._returned_through()

    @property
    def stale(self) -> bool:
        """Whether it is disconnected and trying to resume. It changes while you wait for the next entry."""
        return self._link.is_stale

    def _returned_through(self) -> int:
        return self._items[0].index - 1 if self._items else self._through

    def _discard(self) -> None:
        self._through = self._returned_through()
        super()._discard()


def cursor_of(
    start: Start | None,
    consumer: str | None,
    query: Query | None,
    until: Until | None,
    give_up_after: float | None,
    *,
    retained_only: bool = False,
    raw: bool = False,
) -> Cursor:
    """Validates the options of a subscription."""
    request = _request(start, consumer)
    request.retained_only = _validate.flag("retained_only", retained_only)
    if _validate.flag("raw", raw):
        request.mode = log_pb2.READ_MODE_RAW
    if query is not None:
        request.query.CopyFrom(encode_query("query", query))
    if isinstance(until, str) and until != "tail":
        raise ValueError(f'until must be an index or "tail", not {until!r}')
    if until is not None and until != "tail":
        request.until = _validate.integer("until", until)
    if give_up_after is not None:
        _validate.seconds("give_up_after", give_up_after)
    return Cursor(request, until == "tail", give_up_after)


def _request(start: Start | None, consumer: str | None) -> log_pb2.SubscribeRequest:
    request = log_pb2.SubscribeRequest()
    if consumer is not None:
        if start is not None:
            raise ValueError("start and consumer exclude each other: a consumer's position is the start")
        request.consumer = _validate.text("consumer", consumer)
    elif start is None or start == "first":
        request.first_retained.SetInParent()
    elif start == "now" or isinstance(start, Last):
        request.now.SetInParent()
    elif isinstance(start, datetime):
        if start.utcoffset() is None:
            raise ValueError("start must have a time zone: use datetime.now(timezone.utc) or astimezone()")
        request.time.FromDatetime(max(start, EPOCH))
    elif isinstance(start, str):
        raise ValueError(f'start must be an index (int), "first", "now", Last(count) or a datetime, not {start!r}')
    else:
        setattr(request, "from", _validate.integer("start", start, 1))
    return request


@dataclass
class Cursor:
    """Turns the messages of a subscription's streams into pages, and decides when to reconnect. It has no I/O."""

    #: It always says where to resume.
    request: log_pb2.SubscribeRequest
    ends_at_tail: bool
    give_up_after: float | None
    caught_up: bool = False
    #: The last entry of a backlog is held back until the next message, which says whether the backlog ends with it.
    held: list[Entry] = field(default_factory=list)
    #: The start time, until an entry has reached it.
    since: datetime | None = None
    #: The member resolves a time among the entries that it still has. Only from an index does it report that entries were
    #: trimmed, so a stream from a time is replaced once it has caught up.
    must_reopen: bool = False
    is_accepted: bool = False
    #: Since when it is disconnected.
    lost_at: float | None = None
    backoff: Backoff = field(default_factory=Backoff)

    def page(self, connection: Connection, message: log_pb2.SubscribeResponse) -> Page[Entry]:
        request, self.is_accepted, self.lost_at = self.request, True, None
        self.backoff.reset()
        self.must_reopen = request.HasField("time") and message.HasField("caught_up")
        allows_gaps = request.HasField("query") or request.mode != log_pb2.READ_MODE_RAW
        entries = _reads.decode(connection, message.entries, getattr(request, "from") or None, allows_gaps=allows_gaps)
        if request.HasField("time"):
            self.since = request.time.ToDatetime(UTC)
        if entries:
            setattr(request, "from", entries[-1].index + 1)
        elif message.HasField("caught_up") and not request.HasField("from"):
            setattr(request, "from", message.caught_up.last_index + 1)
        if allows_gaps and message.through >= max(getattr(request, "from"), 1):
            setattr(request, "from", message.through + 1)
        # After a reconnect, it tells the member which removals had preceded the subscription.
        request.position = message.position
        if self.since is not None:
            entries = [entry for entry in entries if entry.time is not None and entry.time >= self.since]
            self.since = None if entries else self.since
        is_last = request.HasField("until") and getattr(request, "from") > request.until
        self.caught_up |= message.HasField("caught_up") or (is_last and self.ends_at_tail)
        items = self.release() + entries
        if items and not self.caught_up and not is_last:
            self.held = [items.pop()]
        return Page(items, is_last, self.caught_up, self.through)

    @property
    def through(self) -> int:
        """Every match up to this index is in a page."""
        through: int = (self.held[0].index if self.held else max(getattr(self.request, "from"), 1)) - 1
        return min(through, self.request.until) if self.request.HasField("until") else through

    def release(self) -> list[Entry]:
        """Takes the entry that is held back, if there is one."""
        held, self.held = self.held, []
        return held

    def last_page(self) -> Page[Entry]:
        """The page for a stream that the member has ended. Raises AttemptError unless the subscription has an end."""
        if not self.request.HasField("end"):
            raise transport("the member ended the stream")
        return Page(self.release(), is_last=True, caught_up=self.ends_at_tail, through=self.through)

    def reconnect_delay(self, failure: AttemptError) -> float:
        """The seconds until the next attempt. Raises the error if there is to be none."""
        if failure.is_final or not (self.is_accepted or failure.is_retryable):
            raise failure.error()
        now, delay = time.monotonic(), self.backoff.next(failure.retry_after)
        self.lost_at = self.lost_at or now
        if self.is_accepted and self.give_up_after is not None and now + delay >= self.lost_at + self.give_up_after:
            raise failure.error()
        return delay


def start_with_last(connection: Connection, cursor: Cursor, count: int, timeout: float) -> None:
    """Sets the start to the index at which the last `count` matches begin."""
    # The tail comes first, so that an entry that is appended meanwhile is not skipped.
    tail, request = _reads.bounds(connection, "linearizable", timeout), cursor.request
    # In the subscription's mode, the read ends where the subscription may begin.
    read = log_pb2.ReadRequest(query=request.query, retained_only=request.retained_only)
    if request.mode == log_pb2.READ_MODE_RAW:
        read.mode = request.mode
    setattr(request, "from", start_of_last(connection, read, count, timeout) or tail.last_index + 1)
    request.position = tail.position


def follow(link: Link, cursor: Cursor, timeout: float) -> Source[Entry]:
    """Yields a page for each message."""
    connection = link.connection
    if cursor.ends_at_tail:
        # As an index, the end stays the same after a reconnect.
        with link.scope.entered():
            cursor.request.until = _reads.bounds(connection, "linearizable", timeout).last_index
    while True:
        try:
            with connection.stream(link.scope, connection.log.Subscribe, cursor.request) as messages:
                for message in messages:
                    link.is_stale = False
                    yield cursor.page(connection, message)
                    if cursor.must_reopen:
                        break
                else:
                    yield cursor.last_page()
            continue
        except AttemptError as error:
            link.failure = failure = error
        link.is_stale = True
        if cursor.held:
            yield Page(cursor.release(), through=cursor.through)
        link.scope.sleep(cursor.reconnect_delay(failure))
