"""What `decide` remembers: the entries of streams, and not their states. So all aggregates can share them, and the
application never holds anything that a later decision depends on (docs: design/sdks.md, "Deciding on a stream")."""

from __future__ import annotations

import threading
from collections import OrderedDict
from dataclasses import dataclass, field, replace

from synod._reads import Entry

DEFAULT_BYTES = 16 << 20
#: The approximate memory of an entry or a stream, and of a text, besides their bytes.
_ENTRY_OVERHEAD, _TEXT_OVERHEAD = 448, 64
#: A stale copy raises the staleness by the penalty, and a current one lowers it by 1. So copies stop being trusted when
#: more than a quarter are stale.
_STALE_PENALTY, _STALENESS_LIMIT = 3, 16
#: While they are not trusted, one in so many calls keeps its copy, to notice when that changes.
_SAMPLE_INTERVAL = 8


@dataclass
class StreamCopy:
    """All entries of a stream, as they were at the index `through`. It has one owner: the cache, or a call."""

    entries: list[Entry] = field(default_factory=list)
    through: int = 0
    #: The position of its last read.
    position: str = ""
    #: Whether the copy may outlive the call.
    is_cacheable: bool = False
    size: int = _ENTRY_OVERHEAD
    #: The headers of each entry that `size` includes. They are the only part that the application can change.
    headers: list[dict[str, str]] = field(default_factory=list)

    @property
    def version(self) -> int:
        """The index of its last entry; 0 if there is none."""
        return self.entries[-1].index if self.entries else 0

    def record_new_entries(self) -> None:
        """Updates `size` and `headers`."""
        for entry in self.entries[len(self.headers) :]:
            texts = (entry.type, *entry.tags, *entry.headers, *entry.headers.values())
            self.size += _ENTRY_OVERHEAD + len(entry.payload) + _TEXT_OVERHEAD * len(texts) + sum(map(len, texts))
            self.headers.append(entry.headers.copy())

    def lend(self) -> list[Entry]:
        """The entries as they were read, whatever the application has done with them since."""
        self.record_new_entries()
        return [
            replace(entry, headers=headers.copy()) if headers or entry.headers else entry
            for entry, headers in zip(self.entries, self.headers, strict=True)
        ]


class StreamCache:
    """The most recently used copies. They need no log id, because a client is bound to one log permanently."""

    def __init__(self, capacity: int) -> None:
        self._capacity = capacity
        #: Reentrant, because the garbage collector may end an abandoned call at any time.
        self._lock = threading.RLock()
        self._copies: OrderedDict[str, StreamCopy] = OrderedDict()
        self._size = self._staleness = self._calls = 0

    def take(self, tag: str) -> tuple[StreamCopy, bool, bool]:
        """Removes and returns a stream's copy, which is empty if there is none. It also returns whether the call may
        decide on it without a read, and whether the call should put a copy back."""
        with self._lock:
            self._calls += 1
            copy, is_useful = self._remove(tag), self._staleness < _STALENESS_LIMIT
            should_keep = self._capacity > 0 and (is_useful or self._calls % _SAMPLE_INTERVAL == 0)
        return copy or StreamCopy(), is_useful and copy is not None, should_keep

    def _remove(self, tag: str) -> StreamCopy | None:
        if (copy := self._copies.pop(tag, None)) is not None:
            self._size -= copy.size
        return copy

    def put(self, tag: str, copy: StreamCopy) -> None:
        """Remembers a copy, if it is cacheable."""
        if not copy.is_cacheable:
            return
        copy.record_new_entries()
        # One stream must not evict all others.
        if copy.size > self._capacity // 2:
            return
        with self._lock:
            self._remove(tag)
            self._copies[tag] = copy
            self._size += copy.size
            while self._size > self._capacity:
                self._remove(next(iter(self._copies)))

    def record(self, was_current: bool) -> None:
        """Notes whether a copy from the cache turned out to be current."""
        with self._lock:
            change = -1 if was_current else _STALE_PENALTY
            self._staleness = min(max(self._staleness + change, 0), 2 * _STALENESS_LIMIT)
