"""State reads: what streams are now. The member decides whether a copy is still valid, and the reader obeys its resets."""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

from synod import _reads, _validate
from synod._batcher import Batcher
from synod._connection import Connection
from synod._errors import CompactedError, Reason, SynodError
from synod._query import Query, encode_query
from synod._reads import Consistency, Entry
from synod.v1 import log_pb2

#: How often a read begins before it gives up on streams that keep changing.
_MAX_ATTEMPTS = 8


class Loaded(NamedTuple):
    """The result of one pass over the pages."""

    entries: list[Entry]
    #: The index at which they were current.
    through: int = 0
    #: The lowest index from which the query can be read.
    first_index: int = 1
    #: If set, the earlier pages or the caller's copy are out of date, and the other fields are empty.
    reset: int = log_pb2.RESET_UNSPECIFIED
    #: The state token that all pages had, or else 0.
    token: int = 0


class StateReader:
    """The state reads of one query."""

    def __init__(self, batcher: Batcher, query: Query, consistency: Consistency, timeout: float | None) -> None:
        self.batcher, self._connection = batcher, batcher.connection
        self._query, self.timeout = encode_query("query", query), self._connection.timeout(timeout)
        self._consistency: Consistency = consistency

    def read_pages(self, start: int, seen: int | None, page: log_pb2.ReadResponse | None = None) -> Loaded:
        """Reads all pages once. `seen` is the index at which the caller's copy of the earlier matches was current, and
        `page` the first page if the caller has it."""
        connection = self._connection
        consistency = _reads.consistency_of(self._consistency, connection)
        # The whole log is no stream, and has no state.
        request = log_pb2.ReadRequest(
            query=self._query, state=bool(self._query.items), seen=seen, consistency=consistency
        )
        entries: list[Entry] = []
        token = None
        while True:
            setattr(request, "from", start)
            page = page or self.batcher.page(request, self.timeout)
            token = page.state_token if token in (None, page.state_token) else 0
            connection.observe(page.last_index)
            if page.reset:
                return Loaded([], reset=page.reset)
            entries += _reads.decode(connection, page.entries, start, allows_gaps=True)
            if page.next > page.last_index:
                return Loaded(entries, page.through, page.first_index, token=token)
            start, request.resume_token = page.next, page.resume_token
            request.ClearField("seen")
            request.consistency.CopyFrom(_reads.sequential(page.last_index))
            page = None

    def load(self, start: int = 1, first_page: log_pb2.ReadResponse | None = None) -> Loaded:
        """All matches from `start` on. After a reset it begins again, unless the caller has the earlier matches."""
        seen = start - 1 if _validate.integer("start", start, 1) > 1 else None
        for _ in range(_MAX_ATTEMPTS):
            loaded, first_page = self.read_pages(start, seen, first_page), None
            if not loaded.reset:
                return loaded
            if seen is not None:
                message = (
                    "entries may have been deleted, redacted or expired since the start of this load: discard your copy, "
                    "and load from index 1"
                )
                raise CompactedError(Reason.COMPACTED, message)
        raise _reads.changed_during_read()

    def version_before(self, start: int, through: int) -> int:
        """The version of a stream that has no entry from `start` up to `through`, the last index of the log."""
        check_start(start, through)
        if start == 1:
            return 0
        request = log_pb2.ReadRequest(query=self._query, state=True, consistency=_reads.sequential(through))
        setattr(request, "from", start - 1)
        with suppress(CompactedError):
            if head := start_of_last(self._connection, request, 1, self.timeout):
                return head
        # If the stream has ended between the two reads, this raises. The copy must not get the version of a new stream.
        return min(self.load(start).first_index - 1, through)


def check_start(start: int, tail: int) -> None:
    """Raises if a copy that ends before `start` cannot be from a log that ends at `tail`."""
    if start - 1 > tail:
        message = f"the log ends at index {tail}: load from {tail + 1} or earlier"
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
                if not error.first_index:
                    raise
                # The default retention has removed all earlier entries.
                return oldest
            connection.observe(page.last_index)
            if page.reset:
                break
            if page.entries:
                oldest, left = page.entries[-1].index, left - len(page.entries)
            if left == 0 or page.next == 0:
                return oldest
            setattr(request, "from", page.next)
            request.resume_token = page.resume_token
            request.consistency.CopyFrom(_reads.sequential(page.last_index))
    raise _reads.changed_during_read()
