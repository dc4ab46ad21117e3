"""Reads that continue past deleted streams.

The log tells a reader that has missed a deletion to start again. The library cannot do that, and ignores deletions.
A read of the state skips them, but unlike `retained_only` it still fails if the default retention has removed events.
"""

from __future__ import annotations

from collections import deque

from synod import Client, CompactedError, Entry, Matches, Query, Subscription

#: Maximum number of entries that a follower reads ahead while it has no subscription.
_CATCH_UP_ENTRIES = 1_000


def read_remaining(client: Client, query: Query, after: int, limit: int | None = None) -> Matches:
    """The entries after an index that are not deleted, and the index up to which they are complete."""
    tail = client.tail()
    entries = list(client.read(after + 1, query=query, limit=limit, state=True))
    last = entries[-1].index if entries else after
    return Matches(entries, last if len(entries) == limit else max(last, tail))


class Follower:
    """A subscription without tombstones. Any thread may close it."""

    def __init__(self, client: Client, query: Query, after: int) -> None:
        self._client, self._query, self._after = client, query, after
        self._unread: deque[Entry] = deque()
        self._subscription: Subscription | None = None
        self._is_closed = False
        self._fetch()

    def __next__(self) -> Entry:
        while not self._is_closed:
            if self._unread:
                return self._unread.popleft()
            self._fetch()
        # `close` may have missed a subscription that was being opened.
        self.close()
        raise StopIteration

    def _fetch(self) -> None:
        """Opens the subscription, or waits for its next entry. Reads instead if it has missed a deletion."""
        try:
            if self._subscription is None:
                self._subscription = self._client.subscribe(self._after + 1, query=self._query)
                return
            entry = next(self._subscription)
            entries, self._after = [entry], entry.index
        except CompactedError:
            self._subscription = None
            entries, self._after = read_remaining(self._client, self._query, self._after, _CATCH_UP_ENTRIES)
        self._unread.extend(entry for entry in entries if not entry.tombstone)

    def close(self) -> None:
        self._is_closed = True
        if (subscription := self._subscription) is not None:
            subscription.close()
