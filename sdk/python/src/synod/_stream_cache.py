"""What `decide` remembers: the entries of long streams, and not their states. So all aggregates can share them, and
the application never holds anything that a later decision depends on
(docs: design/clients.md, "Deciding on a stream")."""

from __future__ import annotations

import threading
from collections import OrderedDict
from dataclasses import dataclass, field

from synod._reads import Entry

DEFAULT_BYTES = 16 << 20
#: The approximate memory of an entry or a stream, and of a text, besides their bytes.
_ENTRY_OVERHEAD, _TEXT_OVERHEAD = 448, 64
#: A stream of up to so many entries is loaded again as a whole, because such loads are batched.
SHORT_STREAM = 64


def _with_headers(entry: Entry, headers: dict[str, str]) -> Entry:
    """A copy of an entry. Each command copies a whole stream, and `dataclasses.replace` takes six times as long."""
    copy = object.__new__(Entry)
    vars(copy).update(vars(entry), headers=headers)
    return copy


@dataclass
class StreamCopy:
    """All entries of a stream, as they were at the index `through`. It has one owner: the cache, or a call."""

    entries: list[Entry] = field(default_factory=list)
    through: int = 0
    #: The position of its last read.
    position: str = ""
    #: Whether the copy may outlive the call.
    is_cacheable: bool = False
    #: The copy is empty, and only notes that the stream's last load was not cacheable.
    can_expire: bool = False
    size: int = _ENTRY_OVERHEAD
    #: The headers of each entry that `size` includes. They are the only part that the application can change.
    headers: list[dict[str, str]] = field(default_factory=list)

    @property
    def version(self) -> int:
        """The index of its last entry; 0 if there is none."""
        return self.entries[-1].index if self.entries else 0

    def revision(self) -> tuple[int, int]:
        """Tells two states of a stream apart. Without a new version, entries can only vanish, lose tags or be redacted,
        and each of these lowers the number of parts."""
        parts = sum(len(entry.tags) + (1 if entry.redacted else 2) for entry in self.entries)
        return self.version, parts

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
            _with_headers(entry, headers.copy()) if headers or entry.headers else entry
            for entry, headers in zip(self.entries, self.headers, strict=True)
        ]


class StreamCache:
    """The most recently used copies. They need no log id, because a client is bound to one log permanently."""

    def __init__(self, capacity: int) -> None:
        self.capacity = capacity
        #: Reentrant, because the garbage collector may end an abandoned call at any time.
        self._lock = threading.RLock()
        self._copies: OrderedDict[str, StreamCopy] = OrderedDict()
        self._size = 0

    def wants(self, copy: StreamCopy) -> bool:
        """Whether a copy is worth keeping. A short one would be loaded again anyway."""
        return self.capacity > 0 and copy.is_cacheable and len(copy.entries) > SHORT_STREAM

    def take(self, tag: str) -> StreamCopy:
        """Removes and returns a stream's copy, which is empty if there is none."""
        with self._lock:
            return self._remove(tag) or StreamCopy()

    def _remove(self, tag: str) -> StreamCopy | None:
        if (copy := self._copies.pop(tag, None)) is not None:
            self._size -= copy.size
        return copy

    def put(self, tag: str, copy: StreamCopy) -> None:
        """Remembers a copy, if it is worth keeping."""
        if copy.through > 0 and not copy.is_cacheable:
            copy = StreamCopy(can_expire=True)
        elif not self.wants(copy):
            return
        copy.record_new_entries()
        # One stream must not evict all others.
        if copy.size > self.capacity // 2:
            return
        with self._lock:
            self._remove(tag)
            self._copies[tag] = copy
            self._size += copy.size
            while self._size > self.capacity:
                self._remove(next(iter(self._copies)))
