"""Aggregates: load a stream, decide, and append unless it has changed."""

from __future__ import annotations

import inspect
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum
from functools import reduce
from typing import Any, Generic, TypeVar

from synod import _validate
from synod._append_request import AppendOptions, AppendRequest, Payload
from synod._errors import ConditionFailedError
from synod._ordered import Appended
from synod._reads import Entry
from synod._retry import Backoff

S = TypeVar("S")

#: The initial states that streams can share.
_IMMUTABLE = (type(None), int, float, str, bytes, Enum)


@dataclass(frozen=True)
class Aggregate(Generic[S]):
    """How a state is derived from the entries of a stream."""

    #: Returns the state of a stream without entries, such as `dict`. None, a number, a str, bytes or an enum member can
    #: be given as it is.
    initial: Callable[[], S] | S
    #: Returns the state after an entry. It must not change the state that it gets.
    evolve: Callable[[S, Entry], S]

    def __post_init__(self) -> None:
        if not isinstance(self.initial, _IMMUTABLE):
            if not callable(self.initial):
                raise _validate.wrong_type("initial", "a function that returns a new state, such as dict", self.initial)
            check_synchronous("initial", self.initial)
        check_synchronous("evolve", self.evolve)


@dataclass(frozen=True)
class Snapshot(Generic[S]):
    """The state of a stream at a version. Store it anywhere, and pass it back to read only the later entries."""

    state: S
    #: The index of its last entry; 0 if there is none.
    version: int
    #: The log that the version belongs to.
    log_id: str

    def __post_init__(self) -> None:
        _validate.integer("version", self.version)
        _validate.text("log_id", self.log_id)


@dataclass(frozen=True)
class Decision(Generic[S]):
    """The result of `EventStream.decide`."""

    #: The state on which the decision was made, without the new entries.
    snapshot: Snapshot[S]
    #: None if the decision had no entries.
    appended: Appended | None


def check_synchronous(name: str, function: Any) -> None:
    """Rejects anything but a plain function."""
    if not callable(function) or inspect.iscoroutinefunction(function):
        raise TypeError(f"{name} must be a function, and not async")


def fold(
    aggregate: Aggregate[S],
    snapshot: Snapshot[S] | None,
    get_log_id: Callable[[], str],
    load: Callable[[int], tuple[list[Entry], int]],
) -> Snapshot[S]:
    """The current state of the stream that `load` reads from an index."""
    if not isinstance(aggregate, Aggregate):
        raise _validate.wrong_type("aggregate", "an Aggregate", aggregate)
    if snapshot is not None and not isinstance(snapshot, Snapshot):
        raise _validate.wrong_type("snapshot", "a Snapshot", snapshot)
    log_id = get_log_id()
    if snapshot is not None and snapshot.log_id == log_id and snapshot.version > 0:
        entries, version = load(snapshot.version)
        # Its last entry proves that the stream was not deleted, even if the tombstone has been purged.
        if entries and entries[0].index == snapshot.version:
            return Snapshot(reduce(aggregate.evolve, entries[1:], snapshot.state), version, log_id)
    entries, version = load(1)
    initial = aggregate.initial() if callable(aggregate.initial) else aggregate.initial
    return Snapshot(reduce(aggregate.evolve, entries, initial), version, log_id)


class Attempts(Generic[S]):
    """The part of `decide` that has no I/O."""

    def __init__(self, decide: Callable[[S], Sequence[Payload]], options: AppendOptions, timeout: float) -> None:
        check_synchronous("decide", decide)
        if "condition" in options or "expected" in options:
            raise ValueError("decide sets the condition itself: remove condition and expected")
        # The options are validated even if nothing will be appended.
        AppendRequest("decide", [b""], options)
        self._decide, self._deadline, self._backoff = decide, time.monotonic() + timeout, Backoff(0.002, 0.2)

    def entries(self, state: S) -> Sequence[Payload]:
        if not isinstance(entries := self._decide(state), (list, tuple)):
            raise _validate.wrong_type("the result of decide", "a list of entries", entries)
        return entries

    def delay(self, conflict: ConditionFailedError) -> float:
        """The seconds until the next attempt. Raises the error if there is to be none."""
        if time.monotonic() >= self._deadline:
            raise conflict
        return self._backoff.next()
