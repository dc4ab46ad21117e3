"""Listing streams and types."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from synod import _validate
from synod._connection import Connection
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
    _validate.optional_integer("limit", limit)
    streams: list[StreamInfo] = []
    while limit is None or len(streams) < limit:
        request.limit = _PAGE_NAMES if limit is None else min(limit - len(streams), _PAGE_NAMES)
        page = connection.request(connection.log.ListStreams, request, timeout)
        for wire in page.streams:
            connection.observe(wire.version)
            streams.append(StreamInfo(wire.name, wire.version, decode_time(wire.time)))
        if not page.next:
            break
        request.after = page.next
    return streams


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
