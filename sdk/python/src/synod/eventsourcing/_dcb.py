"""The recorder for dynamic consistency boundaries, whose queries and conditions are those of the log."""

from __future__ import annotations

import operator
from collections.abc import Sequence
from functools import reduce
from typing import Any

from eventsourcing.dcb.api import (
    DCBAppendCondition,
    DCBEvent,
    DCBQuery,
    DCBQueryItem,
    DCBReadResponse,
    DCBRecorder,
    DCBSequencedEvent,
    DCBSubscription,
)
from eventsourcing.dcb.popo import SimpleDCBReadResponse
from eventsourcing.persistence import ProgrammingError

from synod import AppendOptions, Client, CompactedError, Condition, Entry, NewEntry, Query
from synod.eventsourcing._errors import translated_errors
from synod.eventsourcing._follower import Follower, read_remaining

#: The log sorts tags. This header has the position of each of the event's tags among the sorted ones.
_TAG_ORDER = "tag-order"


class SynodDCBRecorder(DCBRecorder):
    """Stores an event's tags as CATEGORY:TAG, so that applications can share a log. An event without tags has CATEGORY:."""

    def __init__(self, client: Client, category: str) -> None:
        self.client, self.category = client, category

    @translated_errors()
    def read(
        self, query: DCBQuery | None = None, *, after: int | None = None, limit: int | None = None
    ) -> DCBReadResponse:
        start = (after or 0) + 1
        if limit is None:
            try:
                entries, head = self.client.load(self._query(query), start=start)
            except CompactedError:
                entries, head = read_remaining(self.client, self._query(query), after or 0)
        else:
            entries = list(self.client.read(start, query=self._query(query), limit=limit, state=True)) if limit else []
            head = entries[-1].index if entries else 0
        return SimpleDCBReadResponse(map(self._decode, entries), head or None)

    @translated_errors()
    def append(self, events: Sequence[DCBEvent], condition: DCBAppendCondition | None = None) -> int:
        if not events:
            raise ProgrammingError("an append needs at least one event")
        options: AppendOptions = {}
        if condition is not None:
            options["condition"] = Condition(self._query(condition.fail_if_events_match), condition.after or 0)
        return self.client.append_many([self._encode(event) for event in events], **options).last_index

    @translated_errors()
    def subscribe(self, query: DCBQuery | None = None, *, after: int | None = None) -> DCBSubscription[Any]:
        return _Events(self, query, after)

    def _tags(self, tags: Sequence[str]) -> list[str]:
        return [f"{self.category}:{tag}" for tag in tags]

    def _query(self, query: DCBQuery | None) -> Query:
        def scoped(item: DCBQueryItem) -> Query:
            return Query(types=item.types, tags=self._tags(item.tags), categories=[] if item.tags else [self.category])

        return reduce(operator.or_, map(scoped, query.items if query and query.items else [DCBQueryItem()]))

    def _encode(self, event: DCBEvent) -> NewEntry:
        stored = sorted(set(event.tags))
        order = " ".join(str(stored.index(tag)) for tag in event.tags)
        return NewEntry(event.data, {_TAG_ORDER: order}, type=event.type, tags=self._tags(stored or [""]))

    def _decode(self, entry: Entry) -> DCBSequencedEvent:
        tags = [tag.partition(":")[2] for tag in entry.tags]
        order = [int(position) for position in entry.headers.get(_TAG_ORDER, "").split()]
        # The positions are out of date if a deletion has taken a tag from the entry.
        if tags == [""] or len(set(order)) == len(tags):
            tags = [tags[position] for position in order]
        return DCBSequencedEvent(DCBEvent(entry.type, entry.payload, tags), entry.index)


class _Events(DCBSubscription[SynodDCBRecorder]):
    def __init__(self, recorder: SynodDCBRecorder, query: DCBQuery | None, after: int | None) -> None:
        super().__init__(recorder, query, after)
        self._entries = Follower(recorder.client, recorder._query(query), after or 0)

    def __next__(self) -> DCBSequencedEvent:
        with translated_errors():
            return self._recorder._decode(next(self._entries))

    def stop(self) -> None:
        super().stop()
        self._entries.close()
