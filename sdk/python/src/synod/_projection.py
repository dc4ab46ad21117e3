"""Projections: batches of entries, each with the position to store."""

from __future__ import annotations

import logging
import time
from typing import NamedTuple

from synod._consumers import Consumers
from synod._errors import CompactedError, Reason, SynodError, is_final
from synod._reads import Entry
from synod._stream import time_left
from synod._subscription import Subscription

_BATCH_ENTRIES = 500
#: Seconds for which a batch waits for more entries after its first.
_LINGER = 0.01
#: Seconds after which a projection without matches checks whether its position has moved.
_IDLE_INTERVAL = 1.0


class Position(NamedTuple):
    """How far a projection has come. Store it in the same transaction as the projection's data."""

    #: The log that the index belongs to.
    log_id: str
    #: Every match up to this index is in the projection.
    index: int  # type: ignore[assignment]


def _register(consumers: Consumers, name: str, *, is_rebuild: bool) -> int:
    """Returns the consumer's index. A rebuild moves it back to the log's start, so that what it had missed no longer counts."""
    registered = consumers.register(name)
    if registered.created or not is_rebuild:
        return registered.index
    try:
        return consumers.seek(name, 0)
    except CompactedError as error:
        return consumers.seek(name, error.first_index - 1)


class Projection:
    """The steps of `Client.project` before and after the application's function."""

    def __init__(self, subscription: Subscription, position: Position, consumers: Consumers, name: str | None) -> None:
        self.subscription, self.position, self.has_ended = subscription, position, False
        self._consumers, self._name = consumers, name
        try:
            self._recorded = 0 if name is None else _register(consumers, name, is_rebuild=position.index == 0)
        except BaseException:
            subscription.close()
            raise

    def next_batch(self) -> list[Entry] | None:
        """The next entries, or None if the position has not moved."""
        entries: list[Entry] = []
        deadline = time.monotonic() + _IDLE_INTERVAL
        try:
            while len(entries) < _BATCH_ENTRIES:
                if (entry := self.subscription.next(timeout=time_left(deadline))) is None:
                    self.has_ended = True
                    break
                if not entries:
                    deadline = time.monotonic() + _LINGER
                entries.append(entry)
        except SynodError as error:
            if error.reason is not Reason.DEADLINE:
                raise
        if (through := self.subscription.through) <= self.position.index:
            return None
        self.position = Position(self.position.log_id, through)
        return entries

    def advance_consumer(self) -> None:
        if self._name is not None and self._recorded < self.position.index:
            try:
                self._recorded = self._consumers.advance(self._name, self.position.index)
            except SynodError as error:
                if is_final(error):
                    raise
                logging.getLogger("synod").warning("the consumer will be advanced later: %s", error)
