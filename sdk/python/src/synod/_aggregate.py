"""Aggregates: load a stream, decide, and append unless it has changed."""

from __future__ import annotations

import inspect
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum
from functools import reduce
from typing import Any, Unpack

from synod import _validate
from synod._append_request import AppendOptions, AppendRequest, Payload
from synod._connection import Connection
from synod._errors import NotAppendedError, Reason, Resource, SynodError
from synod._ordered import Appended
from synod._reads import Entry, sequential
from synod._retry import Backoff
from synod._state import Loaded, StateReader, check_start
from synod.v1 import log_pb2

#: The initial states that streams can share.
_IMMUTABLE = (type(None), int, float, str, bytes, Enum)


@dataclass(frozen=True)
class Aggregate[S]:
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
class Snapshot[S]:
    """The state of a stream at a version. Store it anywhere, and pass it back to read only the later entries."""

    state: S
    #: The index of its last entry; 0 if there is none.
    version: int
    #: Where the stream was read: an opaque text, by which the log tells whether the state is still valid.
    position: str

    def __post_init__(self) -> None:
        _validate.integer("version", self.version)
        _validate.text("position", self.position)


@dataclass(frozen=True)
class Decision[S]:
    """The result of `EventStream.decide`."""

    #: The state on which the decision was made, without the new entries. For a duplicate, it may be any later state.
    snapshot: Snapshot[S]
    #: None if the decision had no entries.
    appended: Appended | None


class Change:
    """The entries of a decision, with the options of their append that depend on the state, such as `cancel`, `ack` or
    `lock`. The key and the timeout belong to the call of `decide`."""

    def __init__(self, entries: Sequence[Payload], **options: Unpack[AppendOptions]) -> None:
        if not isinstance(entries, (list, tuple)):
            raise _validate.wrong_type("the result of decide", "a list of entries, or a Change with one", entries)
        for name in options:
            if name in ("condition", "expected", "key", "minted_at", "timeout"):
                raise TypeError(f"a change has no option {name!r}")
            if not entries:
                raise ValueError(f"a change with {name} needs at least one entry")
        self.entries: Sequence[Payload] = entries
        self.options = options


def check_synchronous(name: str, function: Any) -> None:
    """Rejects anything but a plain function."""
    if not callable(function) or inspect.iscoroutinefunction(function):
        raise TypeError(f"{name} must be a function, and not async")


def check_arguments[S](aggregate: Aggregate[S], snapshot: Snapshot[S] | None) -> None:
    """Rejects values of other types."""
    if not isinstance(aggregate, Aggregate):
        raise _validate.wrong_type("aggregate", "an Aggregate", aggregate)
    if snapshot is not None and not isinstance(snapshot, Snapshot):
        raise _validate.wrong_type("snapshot", "a Snapshot", snapshot)


def initial_state[S](aggregate: Aggregate[S]) -> S:
    """A new state for a stream without entries."""
    return aggregate.initial() if callable(aggregate.initial) else aggregate.initial


def fold[S](aggregate: Aggregate[S], snapshot: Snapshot[S] | None, reader: StateReader) -> Snapshot[S]:
    """The current state of a stream. An application's snapshot may be the only record of expired entries, so it is
    not discarded after an expiry."""
    check_arguments(aggregate, snapshot)
    if snapshot is not None and snapshot.position and snapshot.version > 0:
        try:
            loaded = reader.read_pages(snapshot.version + 1, snapshot.position)
        except SynodError as error:
            if error.reason is not Reason.OTHER_LOG and not error.metadata.get("can_reload"):
                raise
        else:
            check_start(snapshot.version + 1, loaded.through)
            return _advance(aggregate, snapshot, loaded)
    return _advance(aggregate, Snapshot(initial_state(aggregate), 0, ""), reader.load())


def _advance[S](aggregate: Aggregate[S], old: Snapshot[S], loaded: Loaded) -> Snapshot[S]:
    version = loaded.entries[-1].index if loaded.entries else old.version
    return Snapshot(reduce(aggregate.evolve, loaded.entries, old.state), version, loaded.position)


def is_conflict(error: NotAppendedError) -> bool:
    """Whether an append may succeed after another read."""
    # With CONFLICT/KEY, a concurrent attempt of this command came first. The next lookup finds it.
    return error.reason in (Reason.CONDITION_FAILED, Reason.COMPACTED) or (
        (error.reason, error.resource) == (Reason.CONFLICT, Resource.KEY)
    )


class Attempts[S]:
    """The function and the options of a call of `decide`, and when it tries again."""

    def __init__(
        self, decide: Callable[[S], Sequence[Payload] | Change], options: AppendOptions, timeout: float
    ) -> None:
        check_synchronous("decide", decide)
        if "condition" in options or "expected" in options:
            raise ValueError("decide sets the condition itself: remove condition and expected")
        # The options are validated even if nothing will be appended.
        self.key = AppendRequest("decide", [b""], options).key if options else None
        self.timeout, self._has_failed = timeout, False
        self._options, self.has_conditions = options, bool(options.get("conditions"))
        self._decide, self.deadline, self._backoff = decide, time.monotonic() + timeout, Backoff(0.002, 0.2)

    def first_result(self, connection: Connection, tag: str) -> Appended | None:
        """The append that has used the command's key. The lookup includes all that the client has read, so the command
        is never decided on a state that has its own entries."""
        timeout = self._options.get("timeout")
        request = log_pb2.LookupKeyRequest(key=self.key, stream=tag, consistency=sequential(connection.seen))
        response = connection.request(connection.log.LookupKey, request, timeout)
        if not response.HasField("appended"):
            return None
        connection.observe(response.appended.last_index)
        return Appended(response.appended.first_index, response.appended.last_index, duplicate=True)

    def decide(self, state: S) -> tuple[Sequence[Payload], AppendOptions]:
        """The entries for a state, and all options of their append."""
        result = self._decide(state)
        change = result if isinstance(result, Change) else Change(result)
        for name in change.options.keys() & self._options.keys():
            raise ValueError(f"{name} is set both in the call and in the change")
        return change.entries, {**self._options, **change.options}

    def delay(self, error: NotAppendedError) -> float:
        """The seconds until the next attempt. Raises the error if there is to be none."""
        if not is_conflict(error) or time.monotonic() >= self.deadline:
            raise error
        delay = self._backoff.next() if self._has_failed else 0.0
        self._has_failed = True
        return delay
