"""Recorders of aggregates, notifications and tracking.

The library numbers the events of each aggregate, whereas the version of a stream is an index of the log. So each entry
has its number in a header, and an append requires that the numbers of each of its streams rise. The tracking records
of an upstream application are such a stream too, numbered by their notification ids.
"""

from __future__ import annotations

import operator
from collections.abc import Sequence
from functools import reduce
from typing import Any
from uuid import UUID

from eventsourcing.persistence import (
    AggregateRecorder,
    ApplicationRecorder,
    IntegrityError,
    Notification,
    OperationalError,
    ProcessRecorder,
    StoredEvent,
    Subscription,
    Tracking,
    TrackingRecorder,
)

from synod import Client, Condition, ConditionFailedError, Consistency, Entry, NewEntry, Query
from synod.eventsourcing._errors import translated_errors
from synod.eventsourcing._follower import Follower

_NUMBER, _ID_TYPE = "number", "id-type"
#: Maximum number of alternatives in a query.
_MAX_ITEMS = 128
#: How often an append is checked again because other writers came first.
_MAX_ATTEMPTS = 32


def _number(entry: Entry | NewEntry) -> int:
    return int(entry.headers[_NUMBER])


def _any_of(tags: Sequence[str]) -> Query:
    """A query for these streams, or for their whole categories if they are too many."""
    if len(tags) <= _MAX_ITEMS:
        return reduce(operator.or_, (Query(tags=[tag]) for tag in tags))
    return reduce(operator.or_, (Query(categories=[name]) for name in {tag.partition(":")[0] for tag in tags}))


class _NumberedStreams:
    def __init__(self, client: Client, category: str) -> None:
        self.client, self.category = client, category

    def _last_number(self, tag: str, consistency: Consistency = "linearizable") -> int | None:
        with self.client.stream(tag).read(reverse=True, limit=1, state=True, consistency=consistency) as entries:
            return next(map(_number, entries), None)

    @translated_errors()
    def _append(self, entries: Sequence[NewEntry]) -> range:
        """Appends entries with one tag each, and returns their indexes. Raises IntegrityError unless their numbers rise."""
        if not entries:
            return range(0)
        for _ in range(_MAX_ATTEMPTS):
            # The sequential reads include this index, and the condition covers what follows it.
            through = self.client.tail()
            numbers: dict[str, int | None] = {}
            for entry in entries:
                (tag,) = entry.tags
                last = numbers[tag] if tag in numbers else self._last_number(tag, "sequential")
                if last is not None and _number(entry) <= last:
                    raise IntegrityError(f"{tag} is at {last}, so {_number(entry)} cannot be recorded")
                numbers[tag] = _number(entry)
            try:
                appended = self.client.append_many(entries, condition=Condition(_any_of(list(numbers)), through))
            except ConditionFailedError:
                continue
            return range(appended.first_index, appended.last_index + 1)
        raise OperationalError(
            f"other writers came first {_MAX_ATTEMPTS} times: retry, or save fewer aggregates at once"
        )


class SynodAggregateRecorder(_NumberedStreams, AggregateRecorder):
    """Stores each aggregate in the stream CATEGORY:ID. The topic of an event is the type of its entry."""

    def insert_events(self, stored_events: Sequence[StoredEvent], **kwargs: Any) -> Sequence[int] | None:
        self._append([self._encode(event) for event in stored_events])
        return None

    @translated_errors()
    def select_events(
        self,
        originator_id: UUID | str,
        *,
        gt: int | None = None,
        lte: int | None = None,
        desc: bool = False,
        limit: int | None = None,
    ) -> Sequence[StoredEvent]:
        def is_selected(entry: Entry) -> bool:
            return (gt is None or _number(entry) > gt) and (lte is None or _number(entry) <= lte)

        stream = self.client.stream(self._tag(originator_id))
        if gt is None and not desc:
            return [self._decode(entry) for entry in stream.load().entries if is_selected(entry)][:limit]
        # The newest snapshot, and the events after it, are at the end. Read more of the end until it has them all.
        count = limit if desc and limit else 16
        while True:
            newest = list(stream.read(reverse=True, limit=count, state=True))
            events = [self._decode(entry) for entry in newest if is_selected(entry)]
            has_reached_start = len(newest) < count or (gt is not None and _number(newest[-1]) <= gt)
            if has_reached_start or (desc and limit is not None and len(events) >= limit):
                return (events if desc else events[::-1])[:limit]
            count *= 8

    def _tag(self, originator_id: UUID | str) -> str:
        return f"{self.category}:{originator_id}"

    def _encode(self, event: StoredEvent) -> NewEntry:
        id_type = "uuid" if isinstance(event.originator_id, UUID) else "str"
        headers = {_NUMBER: str(event.originator_version), _ID_TYPE: id_type}
        return NewEntry(event.state, headers, type=event.topic, tags=[self._tag(event.originator_id)])

    def _decode(self, entry: Entry) -> StoredEvent:
        text = entry.id_of(self.category) or ""
        originator_id = UUID(text) if entry.headers[_ID_TYPE] == "uuid" else text
        return StoredEvent(originator_id, _number(entry), entry.type, entry.payload)


class SynodSnapshotRecorder(SynodAggregateRecorder):
    """Stores a snapshot only if it is newer than the last one. Concurrent commands can take theirs in any order."""

    def insert_events(self, stored_events: Sequence[StoredEvent], **kwargs: Any) -> None:
        for snapshot in stored_events:
            try:
                super().insert_events([snapshot])
            except IntegrityError:
                continue


class SynodApplicationRecorder(SynodAggregateRecorder, ApplicationRecorder):
    """Also reads all events of the category in order. A notification's id is the index of its entry, so ids have gaps."""

    def insert_events(self, stored_events: Sequence[StoredEvent], **kwargs: Any) -> Sequence[int]:
        return list(self._append([self._encode(event) for event in stored_events]))

    @translated_errors()
    def select_notifications(
        self,
        start: int | None,
        limit: int,
        stop: int | None = None,
        topics: Sequence[str] = (),
        *,
        inclusive_of_start: bool = True,
    ) -> Sequence[Notification]:
        if limit == 0:
            return []
        first = max((start or 0) + (0 if inclusive_of_start else 1), 1)
        entries = self.client.read(first, query=self._query(topics), limit=limit, state=True)
        return [self._notification(entry) for entry in entries if stop is None or entry.index <= stop]

    @translated_errors()
    def max_notification_id(self) -> int | None:
        with self.client.read(query=self._query(()), reverse=True, limit=1, state=True) as entries:
            return next((entry.index for entry in entries), None)

    @translated_errors()
    def subscribe(self, gt: int | None = None, topics: Sequence[str] = ()) -> Subscription[ApplicationRecorder]:
        return _Notifications(self, gt, topics)

    def _query(self, topics: Sequence[str]) -> Query:
        return Query(types=topics, categories=[self.category])

    def _notification(self, entry: Entry) -> Notification:
        return Notification(**vars(self._decode(entry)), id=entry.index)


class _Notifications(Subscription[SynodApplicationRecorder]):
    def __init__(self, recorder: SynodApplicationRecorder, gt: int | None, topics: Sequence[str]) -> None:
        super().__init__(recorder, gt, topics)
        self._entries = Follower(recorder.client, recorder._query(topics), gt or 0)

    def __next__(self) -> Notification:
        with translated_errors():
            return self._recorder._notification(next(self._entries))

    def stop(self) -> None:
        super().stop()
        self._entries.close()


class SynodTrackingRecorder(_NumberedStreams, TrackingRecorder):
    """Stores the position in each upstream application in the stream CATEGORY.tracking:NAME."""

    def insert_tracking(self, tracking: Tracking) -> None:
        self._append([self._encode_tracking(tracking)])

    @translated_errors()
    def max_tracking_id(self, application_name: str) -> int | None:
        return self._last_number(self._tracking_tag(application_name))

    def _tracking_tag(self, application_name: str) -> str:
        return f"{self.category}.tracking:{application_name}"

    def _encode_tracking(self, tracking: Tracking) -> NewEntry:
        tag = self._tracking_tag(tracking.application_name)
        return NewEntry(b"", {_NUMBER: str(tracking.notification_id)}, tags=[tag])


class SynodProcessRecorder(SynodTrackingRecorder, SynodApplicationRecorder, ProcessRecorder):
    """Stores events and the tracking record of their cause in one append."""

    def insert_events(self, stored_events: Sequence[StoredEvent], **kwargs: Any) -> Sequence[int]:
        entries = [self._encode(event) for event in stored_events]
        if (tracking := kwargs.get("tracking")) is not None:
            entries.append(self._encode_tracking(tracking))
        return list(self._append(entries)[: len(stored_events)])
