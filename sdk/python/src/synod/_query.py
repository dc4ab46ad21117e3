"""Queries, which select entries by type and tags, and the conditions of appends."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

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
        item = _validate.texts("types", types), _encode_tags(tags, categories)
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
        return " | ".join(_describe(types, tags) for types, tags in self._items) or "Query.all()"


#: The types and the tags of each alternative, as a request has them. Without one, every entry matches.
_Items = tuple[tuple[tuple[str, ...], tuple[str, ...]], ...]


def _is_wildcard(tag: str) -> bool:
    """Whether this tag stands for a whole category in a request's query, as "order:*" does."""
    category, _, rest = tag.partition(":")
    return category != "" and rest == "*"


def _encode_tags(tags: Collection[str], categories: Collection[str]) -> tuple[str, ...]:
    encoded = list(_validate.texts("tags", tags))
    for tag in encoded:
        # It may contain a user's input, which must not select the streams of other users.
        if _is_wildcard(tag):
            raise ValueError(
                f'{tag!r} is not a stream, because the id "*" is reserved: '
                "Query(categories=[...]) selects all streams of a category"
            )
    for category in _validate.texts("categories", categories):
        if not category or ":" in category:
            raise ValueError(f"a category must not be empty or have a colon, as {category!r} does")
        encoded.append(f"{category}:*")
    return tuple(sorted(encoded))


def _describe(types: tuple[str, ...], tags: tuple[str, ...]) -> str:
    arguments = f"types={list(types)}, tags={[tag for tag in tags if not _is_wildcard(tag)]}"
    if categories := [tag.removesuffix(":*") for tag in tags if _is_wildcard(tag)]:
        arguments += f", categories={categories}"
    return f"Query({arguments})"


def _limited(items: _Items) -> _Items:
    terms = sum(len(types) + len(tags) for types, tags in items)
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
    return log_pb2.Query(items=[log_pb2.QueryItem(types=types, tags=tags) for types, tags in query._items])


def matches(query: Query, entry: log_pb2.NewEntry) -> bool:
    """Whether the query selects this entry."""
    terms = {*entry.tags, *(f"{tag.partition(':')[0]}:*" for tag in entry.tags if ":" in tag)}
    return not query._items or any(
        (not types or entry.type in types) and terms.issuperset(tags) for types, tags in query._items
    )


def decode_query(wire: log_pb2.Query) -> Query:
    """The query of a response."""
    return Query._of(tuple((tuple(item.types), tuple(item.tags)) for item in wire.items))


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
    return log_pb2.Condition(
        fail_if=encode_query("condition.fail_if", condition.fail_if),
        after=_validate.integer("condition.after", condition.after),
        retained_only=_validate.flag("condition.retained_only", condition.retained_only),
        exact=_validate.flag("condition.exact", condition.exact),
    )
