"""Key-value tables: a view of the streams of a category."""

from __future__ import annotations

from collections.abc import Callable, Generator, MutableMapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Unpack

from synod import _validate
from synod._append_request import AppendOptions, Payload, StreamAppendOptions, stream_options, tombstone
from synod._connection import Connection
from synod._errors import CompactedError
from synod._listing import list_pages
from synod._ordered import Appended
from synod._reads import Consistency, consistency_of, decode_time
from synod._stream import Link, Page, Source, Stream
from synod._watch import follow
from synod.v1 import tables_pb2


@dataclass(frozen=True)
class Row:
    """A key and its value."""

    key: str
    value: bytes
    #: The index of its last entry. Pass it as `expected`.
    version: int
    #: The time of that entry.
    time: datetime
    #: Only in a watch: the row was deleted.
    deleted: bool = False

    @property
    def text(self) -> str:
        """The value as UTF-8. Raises UnicodeDecodeError, a ValueError, if it is not."""
        return self.value.decode()


@dataclass(frozen=True)
class TableUpdate:
    """What a copy of a table needs to be current."""

    #: Discard the copy first, because `rows` are the whole table.
    reset: bool
    #: Rows to put or delete, in this order.
    rows: Sequence[Row]
    #: The member is unreachable or cut off from the leader, so the copy may be out of date until the next update.
    stale: bool = False
    #: The copy is then the table at this index.
    through: int = 0
    #: Store it with the copy, and pass it to `Table.watch` to resume.
    position: str = ""

    def apply_to(self, values: MutableMapping[str, bytes]) -> None:
        """Updates a copy of the table."""
        if self.reset:
            values.clear()
        for row in self.rows:
            if row.deleted:
                values.pop(row.key, None)
            else:
                values[row.key] = row.value


class Table:
    """A key-value view of a category: the row K of the table T is the last entry of the stream "T:K". Give the category a
    retention rule with `keepLast: 1`, so that old values are removed."""

    def __init__(self, connection: Connection, append: Callable[..., Appended], name: str) -> None:
        if not _validate.text("name", name) or ":" in name:
            raise ValueError(f"the name of a table must not be empty or have a colon, as {name!r} does")
        self._connection, self._append = connection, append
        #: It has at most 254 bytes together with a key.
        self.name = name

    def get(
        self, key: str, /, *, consistency: Consistency = "linearizable", timeout: float | None = None
    ) -> Row | None:
        """The row of a key, or None."""
        fresh = consistency_of(consistency, self._connection)
        request = tables_pb2.GetRowsRequest(table=self.name, keys=[_key(key)], consistency=fresh)
        response = self._connection.request(self._connection.tables.GetRows, request, timeout)
        self._connection.observe(response.through)
        return _row(response.rows[0]) if response.rows[0].version else None

    def put(self, row_key: str, value: Payload, /, **options: Unpack[StreamAppendOptions]) -> int:
        """Sets the value of a key, and returns the row's new version. It is an append, with the same options and errors.
        `expected` makes it a compare-and-swap; 0 expects that there is no such row."""
        return self._append(value, **self._put_options(row_key, options)).last_index

    def delete(self, row_key: str, /, **options: Unpack[StreamAppendOptions]) -> None:
        """Deletes a row, if it exists: see `EventStream.delete`. It takes `expected`."""
        self._append(tombstone(False), **self._options(row_key, options))

    def _put_options(self, key: str, options: StreamAppendOptions) -> AppendOptions:
        return {**self._options(key, options), "table": self.name}

    def _options(self, key: str, options: StreamAppendOptions) -> AppendOptions:
        return stream_options(f"{self.name}:{_key(key)}", options)

    def watch(
        self, prefix: str = "", *, position: str = "", after: int | None = None, timeout: float | None = None
    ) -> Stream[TableUpdate]:
        """Updates of the keys that begin with `prefix`. The first has all rows, and so has the next one after the watch
        fell behind retention. Returns when the first has arrived, within `timeout`. It reconnects by itself.

        With the `position` of an earlier update, or `after` a version, the first has only the later changes, provided
        that the log still has them. Only a position detects that the log was restored since, and fails with OTHER_LOG."""
        prefix, timeout = _validate.text("prefix", prefix), self._connection.timeout(timeout)
        position, after = _validate.text("position", position), _validate.optional_integer("after", after)
        # A request without `after` stands for a caller without a copy. The member prefers the position.
        start = (after or 0) if position else after

        def source(link: Link) -> Source[TableUpdate]:
            request = tables_pb2.WatchTableRequest(table=self.name, prefix=prefix, after=start, position=position)
            last = None
            while True:
                last = yield from _updates(link, request, last)
                request = tables_pb2.WatchTableRequest(table=self.name, prefix=prefix)

        return Stream(self._connection, source)._open(timeout)

    def list(
        self,
        prefix: str = "",
        *,
        after: str = "",
        limit: int | None = None,
        consistency: Consistency = "linearizable",
        timeout: float | None = None,
    ) -> Sequence[Row]:
        """The rows whose keys begin with `prefix` and follow `after`, in byte order. `timeout` applies to each page, and
        all pages show the table at one index."""
        request = tables_pb2.ListRowsRequest(
            table=self.name,
            prefix=_validate.text("prefix", prefix),
            after=_validate.text("after", after),
            consistency=consistency_of(consistency, self._connection),
        )
        rows: list[Row] = []
        for page in list_pages(self._connection, self._connection.tables.ListRows, request, "rows", limit, timeout):
            self._connection.observe(page.through)
            rows += map(_row, page.rows)
        return rows


def _updates(
    link: Link, request: tables_pb2.WatchTableRequest, last: TableUpdate | None
) -> Generator[Page[TableUpdate], None, TableUpdate | None]:
    """Ends when the watch has fallen behind retention. `last`, which it returns, is the last update without its rows."""
    rows, is_accepted, was_stale = list[Row](), request.HasField("after"), link.is_stale
    try:
        for message in follow(link, link.connection.tables.WatchTable, request):
            if message is None:
                rows = []
                if last is not None and link.is_stale and not was_stale:
                    was_stale = True
                    yield Page([replace(last, stale=True)])
                continue
            is_accepted = True
            rows += map(_row, message.rows)
            if message.HasField("through"):
                update = TableUpdate(not request.HasField("after"), rows, False, message.through, message.position)
                is_news = update.reset or bool(rows) or was_stale or last is None
                request.after, request.position = message.through, message.position
                last, rows = replace(update, reset=False, rows=[]), []
                link.connection.observe(message.through)
                if is_news:
                    was_stale = False
                    yield Page([update])
    except CompactedError:
        # Before any row of a list, it means that the log has lost rows, which another attempt cannot change.
        if not is_accepted:
            raise
    return last


def _key(key: str) -> str:
    if _validate.text("key", key) in ("", "*"):
        raise ValueError('key must not be empty or "*"')
    return key


def _row(wire: tables_pb2.Row) -> Row:
    return Row(wire.key, wire.value, wire.version, decode_time(wire.time), wire.deleted)
