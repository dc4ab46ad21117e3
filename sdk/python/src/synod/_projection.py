"""Projections: batches of entries, each with the position to store."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import NamedTuple

from synod import _validate
from synod._consumers import Consumers
from synod._errors import CompactedError, Reason, SynodError, is_final
from synod._reads import Entry
from synod._stream import time_left
from synod._subscription import Subscription
from synod._threads import logger

_BATCH_ENTRIES = 500
#: Seconds for which a batch waits for more entries after its first.
_LINGER = 0.01
#: Seconds after which a projection without matches checks whether its position has moved.
_IDLE_INTERVAL = 1.0
#: Seconds before a projection is rebuilt, and between the attempts during an outage.
_REBUILD_DELAY = 0.2


class Position(NamedTuple):
    """How far a projection has come. Store it in the same transaction as the projection's data."""

    #: The log that the index belongs to.
    log_id: str
    #: Every match up to this index is in the projection.
    index: int  # type: ignore[assignment]


def validate_position(
    position: tuple[str, int] | None,
    get_log_id: Callable[[], str],
    continues: Callable[[str], bool],
    tail: Callable[..., int],
) -> Position:
    """A stored position, or the start of the log."""
    if position is not None and not (isinstance(position, Sequence) and len(position) == 2):
        raise _validate.wrong_type("position", "a log id and an index", position)
    index = 0 if position is None else _validate.integer("the index of position", position[1])
    log_id = get_log_id()
    if position is not None and position[0] != log_id and not continues(position[0]):
        raise SynodError(Reason.OTHER_LOG, "the position belongs to another log: rebuild your copy, without a position")
    # The first read needs no leader. The second tells a member that lags from a log that has lost entries.
    if index > 0 and tail(consistency="sequential") < index and tail() < index:
        raise SynodError(
            Reason.OTHER_LOG,
            "the position is beyond the end of the log, which was rolled back: rebuild your copy, without a position",
        )
    return Position(log_id, index)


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
    """The steps of `Client.project` before and after the application's functions."""

    def __init__(
        self,
        subscribe: Callable[[int], Subscription],
        position: Position,
        consumers: Consumers,
        name: str | None,
        *,
        can_reset: bool,
        redaction_markers: bool,
    ) -> None:
        self.position, self.has_ended = position, False
        #: The application must delete its data before the next batch.
        self.must_reset = False
        self._subscribe, self._consumers, self._name = subscribe, consumers, name
        self._can_reset, self._passes_markers = can_reset, redaction_markers
        #: None while the projection is out of date.
        self._subscription: Subscription | None = None
        try:
            self._open(position.index)
        except CompactedError as error:
            self._invalidate(error)

    def close(self) -> None:
        if self._subscription is not None:
            self._subscription.close()
            self._subscription = None

    def _open(self, index: int) -> None:
        self._subscription = self._subscribe(index + 1)
        try:
            self._recorded = 0 if self._name is None else _register(self._consumers, self._name, is_rebuild=index == 0)
        except BaseException:
            self.close()
            raise

    def _invalidate(self, error: CompactedError) -> None:
        if not self._can_reset:
            raise error
        logger.warning("the projection is out of date: %s", error)
        self.close()
        self.has_ended = False

    def _begin_rebuild(self) -> None:
        """Subscribes before the application resets: data that the log cannot rebuild must not be deleted."""
        time.sleep(_REBUILD_DELAY)
        try:
            self._open(0)
        except SynodError as error:
            if is_final(error):
                raise
            logger.warning("the projection waits for the log: %s", error)
            return
        self.position, self.must_reset = Position(self.position.log_id, 0), True

    def next_batch(self) -> list[Entry] | None:
        """The next entries, or None if the position has not moved forward. Check `must_reset` then."""
        self.must_reset = False
        if self._subscription is None:
            self._begin_rebuild()
            return None
        try:
            return self._receive(self._subscription)
        except CompactedError as error:
            self._invalidate(error)
            return None

    def _receive(self, subscription: Subscription) -> list[Entry] | None:
        entries: list[Entry] = []
        deadline = time.monotonic() + _IDLE_INTERVAL
        try:
            while len(entries) < _BATCH_ENTRIES:
                if (entry := subscription.next(timeout=time_left(deadline))) is None:
                    self.has_ended = True
                    break
                if not entries:
                    deadline = time.monotonic() + _LINGER
                entries.append(entry)
        except SynodError as error:
            if error.reason is not Reason.DEADLINE:
                raise
        if not self._passes_markers and any(entry.redaction_marker for entry in entries):
            message = (
                "an erasure has redacted entries that the projection may have: rebuild it, or handle redaction markers"
            )
            raise CompactedError(Reason.COMPACTED, message)
        if (through := subscription.through) <= self.position.index:
            return None
        self.position = Position(self.position.log_id, through)
        return entries

    def advance_consumer(self) -> None:
        if self._subscription is not None and self._name is not None and self._recorded < self.position.index:
            try:
                self._recorded = self._consumers.advance(self._name, self.position.index)
            except CompactedError as error:
                self._invalidate(error)
            except SynodError as error:
                if is_final(error):
                    raise
                logger.warning("the consumer will be advanced later: %s", error)
