"""Listing streams and types."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Any

from synod import _validate
from synod._connection import Connection
from synod._errors import CompactedError
from synod._reads import Consistency, consistency_of, decode_time
from synod.v1 import log_pb2

#: Maximum number of names in a page.
_PAGE_NAMES = 1_000


@dataclass(frozen=True)
class StreamInfo:
    """A stream that has entries."""

    #: Its tag.
    name: str
    #: The index of its last entry.
    version: int
    #: The time of that entry.
    time: datetime


def list_streams(
    connection: Connection,
    category: str | None,
    after: str,
    limit: int | None,
    consistency: Consistency,
    timeout: float | None,
) -> list[StreamInfo]:
    """Requests pages up to the limit or the end."""
    if category is not None and not _validate.text("category", category):
        raise ValueError("category must not be empty: omit it to list all streams")
    request = log_pb2.ListStreamsRequest(
        category=category,
        after=_validate.text("after", after),
        consistency=consistency_of(consistency, connection),
    )
    streams = [
        StreamInfo(wire.name, wire.version, decode_time(wire.time))
        for page in list_pages(connection, connection.log.ListStreams, request, "streams", limit, timeout)
        for wire in page.streams
    ]
    connection.observe(max((stream.version for stream in streams), default=0))
    return streams


def list_pages(
    connection: Connection, method: Any, request: Any, field: str, limit: int | None, timeout: float | None
) -> list[Any]:
    """The pages of a list of streams or rows, with up to `limit` items in `field`. They show the log at one index."""
    _validate.optional_integer("limit", limit)
    after = request.after

    def attempt() -> list[Any]:
        pages, count = [], 0
        request.after, request.position = after, ""
        while limit is None or count < limit:
            request.limit = _PAGE_NAMES if limit is None else min(limit - count, _PAGE_NAMES)
            pages.append(page := connection.request(method, request, timeout))
            count += len(getattr(page, field))
            if not page.next:
                break
            request.after, request.position = page.next, page.position
        return pages

    try:
        return attempt()
    except CompactedError:
        # The log may have removed a part of the state that the first page showed.
        return attempt()


def list_types(connection: Connection, consistency: Consistency, timeout: float | None) -> list[str]:
    """Requests all pages."""
    request = log_pb2.ListTypesRequest(limit=_PAGE_NAMES, consistency=consistency_of(consistency, connection))
    types: list[str] = []
    while True:
        page = connection.request(connection.log.ListTypes, request, timeout)
        types += page.types
        if not page.next:
            return types
        request.after = page.next
