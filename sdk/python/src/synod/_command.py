"""One call of `decide`. It is a coroutine, so that the blocking API and asyncio share it: they differ in their `Runtime`."""

from __future__ import annotations

import inspect
import time
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import Future, wait
from dataclasses import dataclass, field
from functools import partial, reduce
from typing import Any, cast

from synod import _turns
from synod._aggregate import (
    Aggregate,
    Attempts,
    Decision,
    Snapshot,
    check_arguments,
    fold,
    initial_state,
    is_conflict,
)
from synod._append_request import AppendOptions, AppendRequest, Payload, stream_options
from synod._appends import Appender, AppendFuture
from synod._batcher import Batchers
from synod._errors import CompactedError, NotAppendedError, Reason, SynodError, is_retryable
from synod._ordered import Appended
from synod._query import Query
from synod._reads import Consistency
from synod._state import Loaded, StateReader
from synod._stream_cache import SHORT_STREAM, StreamCache, StreamCopy

#: The attempts on the state of the client's own member. If that member lags, the first one conflicts, and the second has
#: the entry that it lacked.
_LOCAL_ATTEMPTS = 2
#: A fold of more entries would block an event loop for too long.
_INLINE_ENTRIES = 1_024


class Runtime:
    """How a command or a projection waits. This one blocks the thread, and so never suspends."""

    async def call[T](self, work: Callable[[], T]) -> T:
        """Runs a blocking function."""
        return work()

    async def wait(self, future: Future[Any], timeout: float) -> None:
        """Waits until the future is done, or the timeout has passed."""
        wait([future], timeout)

    async def finish(self, name: str, result: object) -> object:
        """Completes a call of the application's function `name`, which has returned `result`."""
        if inspect.isawaitable(result) or inspect.isgenerator(result):
            raise TypeError(f"{name} returned before it did its work: it must be synchronous")
        return result

    async def load(self, reader: StateReader, tag: str) -> Loaded:
        """Loads a whole stream."""
        return reader.load()

    async def appended(self, future: AppendFuture) -> Appended:
        """Waits for an append."""
        try:
            return future.result()
        finally:
            # After a KeyboardInterrupt nobody waits for it.
            future.cancel()


def run_blocking[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return cast(T, end.value)
    except RuntimeError as error:
        # Python wraps a StopIteration of the application's functions when it leaves a coroutine.
        if error.__cause__ is not None and error.args == ("coroutine raised StopIteration",):
            raise error.__cause__ from None
        raise
    raise AssertionError("a blocking command has suspended")


@dataclass
class CommandContext:
    """What the commands of a client share."""

    appender: Appender
    batchers: Batchers
    cache: StreamCache
    turns: _turns.Turns = field(default_factory=_turns.Turns)


@dataclass
class _Unproven[S]:
    """The result of an attempt that has appended nothing, and so may be due to a state that was out of date."""

    #: The revision of the entries on which it was decided.
    basis: tuple[int, int]
    #: An exception, or the state of a decision without entries.
    result: Exception | Snapshot[S]

    def confirm(self) -> Decision[S]:
        """Returns or raises the result, now that its state has proved to be current."""
        if isinstance(self.result, Exception):
            raise self.result
        return Decision(self.result, None)


class Command[S]:
    """Decides until an attempt has no conflict."""

    def __init__(
        self, context: CommandContext, runtime: Runtime, tag: str, aggregate: Aggregate[S], attempts: Attempts[S]
    ) -> None:
        self._context, self._runtime, self._connection = context, runtime, context.batchers.connection
        self._tag, self._aggregate, self._attempts = tag, aggregate, attempts
        #: The entries that the state is built from, unless it continues a snapshot of the application.
        self._known = StreamCopy()

    async def run(self, snapshot: Snapshot[S] | None) -> Decision[S]:
        """Runs the command in its turn."""
        check_arguments(self._aggregate, snapshot)
        # After a fork, the locks may be held.
        if (failed := self._connection.fork_error()) is not None:
            raise failed.error()
        turn = self._context.turns.join(self._tag)
        try:
            await self._wait_for(turn)
            if snapshot is None:
                return await self._run_with_cache()
            # The copy may have erased entries.
            self._context.cache.take(self._tag)
            return await self._decide(await self._continue_snapshot(snapshot), self._continue_snapshot)
        finally:
            self._context.cache.put(self._tag, self._known)
            self._context.turns.leave(turn)

    async def _wait_for(self, turn: _turns.Turn) -> None:
        while turn.ready is not None and not turn.ready.done():
            if (left := self._attempts.deadline - time.monotonic()) <= 0:
                message = "the deadline passed while earlier decisions on the stream were in progress"
                raise SynodError(Reason.DEADLINE, message)
            await self._runtime.wait(turn.ready, min(left, _turns.LEASE))
            self._context.turns.expire(self._tag)

    async def _run_with_cache(self) -> Decision[S]:
        cache = self._context.cache
        self._known, earlier = cache.take(self._tag), None
        # A command with a key must not be decided if the key was used, which only a linearizable read can tell.
        is_plain = self._attempts.key is None and not self._attempts.has_conditions
        if is_plain and cache.capacity > 0 and not self._known.can_expire:
            earlier = await self._attempt_locally()
        if isinstance(earlier, Decision):
            return earlier
        await self._refresh("linearizable")
        if earlier is not None and earlier.basis == self._known.revision():
            return earlier.confirm()
        return await self._decide(await self._fold(None, 0), self._reload)

    async def _attempt_locally(self) -> Decision[S] | _Unproven[S] | None:
        """Decides on the state that the client's own member has, which costs no round trip between members. That state may
        be out of date, and only an append proves that it was not. Without one, the command needs a linearizable read."""
        for attempt in range(_LOCAL_ATTEMPTS):
            before = self._known.version
            try:
                await self._refresh("sequential")
            except CompactedError:
                return None
            # No condition notices that an entry has expired.
            if not self._known.is_cacheable:
                self._known = StreamCopy()
                return None
            # The position has caused the conflict, and may do so again while other streams are being deleted.
            if attempt > 0 and self._known.version == before:
                return None
            try:
                current = await self._fold(None, 0)
                entries, options = self._attempts.decide(current.state)
                if not entries:
                    return _Unproven(self._known.revision(), current)
                # A position needs the stream's version as the only condition.
                if options.get("conditions"):
                    return None
                request = self._request(current, entries, options)
            except Exception as error:
                return _Unproven(self._known.revision(), error)
            request.fields["conditions"][0].position = current.position
            try:
                return Decision(current, await self._append(request))
            except NotAppendedError as error:
                if is_conflict(error):
                    continue
                if is_retryable(error):
                    raise
                return _Unproven(self._known.revision(), error)
        return None

    async def _decide(
        self, current: Snapshot[S], reload: Callable[[Snapshot[S]], Coroutine[Any, Any, Snapshot[S]]]
    ) -> Decision[S]:
        """Decides on states that were read linearizably, and so need no position."""
        attempts, runtime = self._attempts, self._runtime
        while True:
            lookup = partial(attempts.first_result, self._connection, self._tag)
            if attempts.key and (first := await runtime.call(lookup)):
                return Decision(current, first)
            entries, options = attempts.decide(current.state)
            if not entries:
                return Decision(current, None)
            try:
                return Decision(current, await self._append(self._request(current, entries, options)))
            except NotAppendedError as error:
                if delay := attempts.delay(error):
                    await runtime.wait(Future(), delay)
            current = await reload(current)

    def _reader(self, consistency: Consistency) -> StateReader:
        return StateReader(self._context.batchers, Query(tags=[self._tag]), consistency, self._attempts.timeout)

    async def _continue_snapshot(self, snapshot: Snapshot[S]) -> Snapshot[S]:
        return await self._runtime.call(partial(fold, self._aggregate, snapshot, self._reader("linearizable")))

    async def _reload(self, previous: Snapshot[S]) -> Snapshot[S]:
        """The current state. `previous` is that of the known entries."""
        kept = await self._refresh("linearizable")
        return await self._fold(previous if kept else None, kept)

    async def _refresh(self, consistency: Consistency) -> int:
        """Reads the stream, and returns how many of the known entries it has kept."""
        reader, old, self._known = self._reader(consistency), self._known, StreamCopy()
        kept = len(old.entries)
        if kept > SHORT_STREAM and await self._runtime.call(partial(_extend, old, reader)):
            self._known = old
            return kept
        loaded = await self._runtime.load(reader, self._tag)
        self._known = StreamCopy(loaded.entries, loaded.through, loaded.position, loaded.is_cacheable)
        return 0

    async def _fold(self, previous: Snapshot[S] | None, position: int) -> Snapshot[S]:
        """Applies the known entries from a position on."""
        known, state = self._known, previous.state if previous else initial_state(self._aggregate)
        entries = (known.lend() if self._context.cache.wants(known) else known.entries)[position:]

        def evolve() -> S:
            return reduce(self._aggregate.evolve, entries, state)

        result = evolve() if len(entries) <= _INLINE_ENTRIES else await self._runtime.call(evolve)
        return Snapshot(result, known.version, known.position)

    def _request(self, current: Snapshot[S], entries: Sequence[Payload], options: AppendOptions) -> AppendRequest:
        return AppendRequest("decide", entries, stream_options(self._tag, {**options, "expected": current.version}))

    async def _append(self, request: AppendRequest) -> Appended:
        return await self._runtime.appended(self._context.appender.submit(request, self._attempts.timeout))


def _extend(copy: StreamCopy, reader: StateReader) -> bool:
    """Adds the later entries to a copy. Returns False if the stream must be loaded from its start."""
    try:
        later = reader.read_pages(copy.through + 1, copy.position)
    except SynodError as error:
        if error.reason in (Reason.COMPACTED, Reason.BEYOND_TAIL):
            return False
        raise
    # A copy that is not cacheable was read during this call, so only a reset invalidates it.
    if (copy.is_cacheable and not later.is_cacheable) or later.through < copy.through:
        return False
    copy.entries += later.entries
    copy.through, copy.position = later.through, later.position
    return True
