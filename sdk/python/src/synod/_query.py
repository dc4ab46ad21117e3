"""Queries, which select entries by type and tags, and the conditions of appends."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import NamedTuple

from synod import _validate
from synod.v1 import log_pb2

_MAX_ITEMS, _MAX_TERMS = 128, 1_024


class Query:
    """Selects the entries that have any of `types`, all of `tags`, and a tag of each of `categories`; at least one of
    them is required. The stream "order:17" is in the category "order".

    `a | b` selects what either selects. A query is immutable, and has at most 128 such alternatives, with 1,024 types
    and tags together. A tag names one stream: "order:*" raises ValueError."""

    __slots__ = ("_items",)

    def __init__(
        self, *, types: Collection[str] = (), tags: Collection[str] = (), categories: Collection[str] = ()
    ) -> None:
        item = _Item(_validate.texts("types", types), _valid_tags(tags), _valid_categories(categories))
        if not any(item):
            raise ValueError("a query needs a type, a tag or a category: Query.all() selects every entry")
        self._items = _limited((item,))

    @classmethod
    def all(cls) -> Query:
        """The query that selects every entry."""
        return cls._of(())

    @classmethod
    def _of(cls, items: _Items) -> Query:
        query = cls.__new__(cls)
        query._items = _limited(items)
        return query

    def __or__(self, other: Query) -> Query:
        if not isinstance(other, Query):
            return NotImplemented
        return Query._of(self._items + other._items if self._items and other._items else ())

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Query) and self._items == other._items

    def __hash__(self) -> int:
        return hash(self._items)

    def __repr__(self) -> str:
        return " | ".join(_describe(item) for item in self._items) or "Query.all()"


class _Item(NamedTuple):
    """One alternative of a query."""

    types: tuple[str, ...]
    tags: tuple[str, ...]
    categories: tuple[str, ...]


#: Without an alternative, every entry matches.
_Items = tuple[_Item, ...]


def _valid_tags(tags: Collection[str]) -> tuple[str, ...]:
    valid = tuple(sorted(_validate.texts("tags", tags)))
    for tag in valid:
        category, _, name = tag.partition(":")
        if category and name == "*":
            raise ValueError(
                f'{tag!r} is not a stream, because the id "*" is reserved: '
                "Query(categories=[...]) selects all streams of a category"
            )
    return valid


def _valid_categories(categories: Collection[str]) -> tuple[str, ...]:
    valid = tuple(sorted(_validate.texts("categories", categories)))
    for category in valid:
        if not category or ":" in category:
            raise ValueError(f"a category must not be empty or have a colon, as {category!r} does")
    return valid


def _describe(item: _Item) -> str:
    arguments = f"types={list(item.types)}, tags={list(item.tags)}"
    if item.categories:
        arguments += f", categories={list(item.categories)}"
    return f"Query({arguments})"


def _limited(items: _Items) -> _Items:
    terms = sum(len(names) for item in items for names in item)
    if len(items) > _MAX_ITEMS or terms > _MAX_TERMS:
        raise ValueError(
            f"the query has {len(items)} alternatives with {terms} types and tags; "
            f"the limits are {_MAX_ITEMS} and {_MAX_TERMS}"
        )
    return items


def encode_query(name: str, query: Query) -> log_pb2.Query:
    """The argument `name` as a request has it."""
    if not isinstance(query, Query):
        raise _validate.wrong_type(name, "a Query", query)
    return log_pb2.Query(items=[log_pb2.QueryItem(**item._asdict()) for item in query._items])


def matches(query: Query, entry: log_pb2.NewEntry) -> bool:
    """Whether the query selects this entry."""
    tags, categories = set(entry.tags), {tag.partition(":")[0] for tag in entry.tags if ":" in tag}
    for item in query._items:
        has_type = not item.types or entry.type in item.types
        if has_type and tags.issuperset(item.tags) and categories.issuperset(item.categories):
            return True
    return not query._items


def decode_query(wire: log_pb2.Query) -> Query:
    """The query of a response."""
    return Query._of(
        tuple(_Item(tuple(item.types), tuple(item.tags), tuple(sorted(item.categories))) for item in wire.items)
    )


@dataclass(frozen=True)
class Condition:
    """Makes an append fail with ConditionFailedError if an entry after the index `after` matches `fail_if`."""

    fail_if: Query
    #: The index up to which the caller has seen the matches: `through` of `Client.load`. With 0, no match may exist.
    #: The append fails with COMPACTED if entries after it were trimmed, and with BEYOND_TAIL if the log ends before it.
    after: int
    #: Consider only the entries that are still in the log, instead of failing with COMPACTED.
    retained_only: bool = False
    #: The entry at `after` must itself match `fail_if`, and be no tombstone, unless `after` is 0. Set it if `after` is a
    #: stream's version, and not if it is `through`.
    exact: bool = False

    @classmethod
    def version_is(cls, stream: str, version: int) -> Condition:
        """The condition that a stream, or the row `TABLE:KEY`, has this version; 0 if it must not exist."""
        return cls(Query(tags=[_validate.text("stream", stream)]), _validate.integer("version", version), exact=True)

    @classmethod
    def last_index_is(cls, index: int) -> Condition:
        """The condition that `index` is the last index of the log; 0 for an empty log. If the log is longer, the
        error's `conflict` is its last index."""
        return cls(Query.all(), _validate.integer("index", index))


def encode_condition(condition: Condition) -> log_pb2.Condition:
    """The condition as a request has it."""
    if not isinstance(condition, Condition):
        raise _validate.wrong_type("condition", "a Condition (omit it for an unconditional append)", condition)
    after = _validate.integer("condition.after", condition.after)
    is_exact = _validate.flag("condition.exact", condition.exact)
    return log_pb2.Condition(
        fail_if=encode_query("condition.fail_if", condition.fail_if),
        version=after if is_exact else None,
        after=0 if is_exact else after,
        retained_only=_validate.flag("condition.retained_only", condition.retained_only),
    )
