"""State reads: what streams are now. The member decides whether a copy is still valid, and the reader obeys its resets."""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

from synod import _reads, _validate
from synod._batcher import Batchers
from synod._connection import Connection
from synod._errors import CompactedError, Reason, SynodError
from synod._query import Query, encode_query
from synod._reads import Consistency, Entry
from synod.v1 import log_pb2

#: A read begins again once, if the log has removed a part of the state that its first page showed.
_MAX_ATTEMPTS = 2


class Loaded(NamedTuple):
    """The result of one pass over the pages."""

    entries: list[Entry]
    #: The index at which they were current.
    through: int = 0
    #: The lowest index from which the query can be read.
    first_index: int = 1
    #: The position of the last page.
    position: str = ""
    is_cacheable: bool = False


def is_out_of_date(error: CompactedError) -> bool:
    """Whether a read has failed because its earlier pages, or the caller's copy, are out of date."""
    return "can_reload" in error.metadata


def _changed_during_read() -> CompactedError:
    return CompactedError(Reason.COMPACTED, "entries were deleted, redacted or expired during the read: begin it again")


class StateReader:
    """The state reads of one query."""

    def __init__(self, batchers: Batchers, query: Query, consistency: Consistency, timeout: float | None) -> None:
        self.batcher = batchers.sequential if consistency == "sequential" else batchers.linearizable
        self._connection = batchers.connection
        self._query, self.timeout = encode_query("query", query), self._connection.timeout(timeout)
        self._consistency: Consistency = consistency

    def read_pages(self, start: int, position: str = "", page: log_pb2.ReadResponse | None = None) -> Loaded:
        """Reads all pages once. A start after 1 continues the caller's copy, which may have a `position`.
        `page` is the first page if the caller has it."""
        connection = self._connection
        consistency = _reads.consistency_of(self._consistency, connection)
        request = log_pb2.ReadRequest(
            query=self._query, mode=log_pb2.READ_MODE_STATE, position=position, consistency=consistency
        )
        entries: list[Entry] = []
        while True:
            setattr(request, "from", start)
            page = page or self.batcher.page(request, self.timeout)
            connection.observe(page.last_index)
            entries += _reads.decode(connection, page.entries, start, allows_gaps=True)
            if not page.more:
                return Loaded(entries, page.through, page.first_index, page.position, page.cacheable)
            start, request.position = page.next, page.position
            request.consistency.CopyFrom(_reads.sequential(page.last_index))
            page = None

    def load(self, start: int = 1, first_page: log_pb2.ReadResponse | None = None) -> Loaded:
        """All matches from `start` on. After a reset it begins again, unless the caller has the earlier matches."""
        _validate.integer("start", start, 1)
        for _ in range(_MAX_ATTEMPTS):
            try:
                return self.read_pages(start, page=first_page)
            except CompactedError as error:
                if start > 1 or not is_out_of_date(error):
                    raise
            first_page = None
        raise _changed_during_read()

    def version_before(self, start: int, through: int) -> int:
        """The version of a stream that has no entry from `start` up to `through`, the last index of the log."""
        check_start(start, through)
        if start == 1:
            return 0
        request = log_pb2.ReadRequest(query=self._query, consistency=_reads.sequential(through))
        setattr(request, "from", start - 1)
        with suppress(CompactedError):
            if head := start_of_last(self._connection, request, 1, self.timeout):
                return head
        # If the stream has ended between the two reads, this raises. The copy must not get the version of a new stream.
        return min(self.load(start).first_index - 1, through)


def check_start(start: int, tail: int) -> None:
    """Raises if a copy that ends before `start` cannot be from a log that ends at `tail`."""
    if start - 1 > tail:
        message = f"the log ends at index {tail}: if it was rolled back, discard your copy and load from the beginning"
        raise SynodError(Reason.BEYOND_TAIL, message, metadata={"tail": tail})


def start_of_last(connection: Connection, first: log_pb2.ReadRequest, count: int, timeout: float) -> int | None:
    """The index of the oldest of the last `count` matches of a request."""
    for _ in range(_MAX_ATTEMPTS):
        request, left, oldest = log_pb2.ReadRequest(reverse=True), count, None
        request.MergeFrom(first)
        while True:
            request.limit = min(left, _reads.PAGE_ENTRIES)
            try:
                page = connection.request(connection.log.Read, request, timeout)
            except CompactedError as error:
                if is_out_of_date(error):
                    break
                if not error.first_index:
                    raise
                # The default retention has removed all earlier entries.
                return oldest
            connection.observe(page.last_index)
            if page.entries:
                oldest, left = page.entries[-1].index, left - len(page.entries)
            if left == 0 or page.next == 0:
                return oldest
            setattr(request, "from", page.next)
            request.position = page.position
            request.consistency.CopyFrom(_reads.sequential(page.last_index))
    raise _changed_during_read()
