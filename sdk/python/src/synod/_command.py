"""One call of `decide`. It is a coroutine, so that the blocking API and asyncio share it: they differ in their `Runtime`."""

from __future__ import annotations

import inspect
import time
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import Future, wait
from dataclasses import dataclass, field
from functools import partial, reduce
from typing import Any, Generic, TypeVar, cast

from synod import _turns
from synod._aggregate import Aggregate, Attempts, Decision, S, Snapshot, check_arguments, fold, initial_state
from synod._append_request import AppendOptions, AppendRequest, Payload, stream_options
from synod._appends import Appender, AppendFuture
from synod._batcher import Batcher
from synod._errors import NotAppendedError, Reason, SynodError, is_retryable
from synod._ordered import Appended, Stored
from synod._query import Query
from synod._reads import decode_entry
from synod._state import Loaded, StateReader
from synod._stream_cache import StreamCache, StreamCopy

T = TypeVar("T")

#: A stream of up to so many entries is loaded again as a whole, because such loads are batched.
_SHORT_STREAM = 64
#: A fold of more entries would block an event loop for too long.
_INLINE_ENTRIES = 1_024


class Runtime:
    """How a command or a projection waits. This one blocks the thread, and so never suspends."""

    async def call(self, work: Callable[[], T]) -> T:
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


def run_blocking(coroutine: Coroutine[Any, Any, T]) -> T:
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
    batcher: Batcher
    cache: StreamCache
    turns: _turns.Turns = field(default_factory=_turns.Turns)


class Command(Generic[S]):
    """Decides until an attempt has no conflict."""

    def __init__(
        self, context: CommandContext, runtime: Runtime, tag: str, aggregate: Aggregate[S], attempts: Attempts[S]
    ) -> None:
        self._context, self._runtime, self._connection = context, runtime, context.batcher.connection
        self._tag, self._aggregate, self._attempts = tag, aggregate, attempts
        #: The entries that the state is built from, unless it continues a snapshot of the application.
        self._known = StreamCopy()
        #: Whether they go to the cache afterwards.
        self._should_keep = False
        #: The log has rejected an append that was decided on the remembered entries.
        self._was_stale = False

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
            return await self._decide(await self._continue_snapshot(snapshot), self._continue_snapshot)
        finally:
            if self._should_keep:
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
        self._known, is_trusted, self._should_keep = cache.take(self._tag)
        was_cached, version = self._known.is_cacheable, self._known.version
        # A command with a key must not be decided if the key was used, which only a read can tell.
        if is_trusted and self._attempts.key is None and (decision := await self._speculate()):
            cache.record(was_current=True)
            return decision
        current = await self._reload(None)
        if was_cached:
            cache.record(was_current=self._known.is_cacheable and version == current.version and not self._was_stale)
        return await self._decide(current, self._reload)

    async def _speculate(self) -> Decision[S] | None:
        """Makes an attempt on the remembered entries. The condition protects only a decision that is appended, so any
        other result is discarded, even an exception: a stale state may be its cause."""
        try:
            current = await self._fold(None, 0)
            entries, options = self._attempts.decide(current.state)
            if not entries or options.get("conditions"):
                return None
            request = self._request(current, entries, options)
        except Exception:
            return None
        try:
            return Decision(current, await self._append(request))
        except NotAppendedError as error:
            if is_retryable(error):
                raise
            self._was_stale = error.reason == Reason.CONDITION_FAILED
            return None

    async def _decide(
        self, current: Snapshot[S], reload: Callable[[Snapshot[S]], Coroutine[Any, Any, Snapshot[S]]]
    ) -> Decision[S]:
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
            # The position may have been the cause, and a state that was just read needs none.
            self._should_keep = self._known.is_cacheable = False
            current = await reload(current)

    def _reader(self) -> StateReader:
        return StateReader(self._context.batcher, Query(tags=[self._tag]), "linearizable", self._attempts.timeout)

    async def _continue_snapshot(self, snapshot: Snapshot[S]) -> Snapshot[S]:
        return await self._runtime.call(partial(fold, self._aggregate, snapshot, self._reader()))

    async def _reload(self, previous: Snapshot[S] | None) -> Snapshot[S]:
        """The current state, by a linearizable read. `previous` is that of the known entries."""
        reader, old, self._known = self._reader(), self._known, StreamCopy()
        kept = len(old.entries)
        if kept > _SHORT_STREAM and await self._runtime.call(partial(_extend, old, reader)):
            self._known = old
            return await self._fold(previous, kept if previous else 0)
        loaded = await self._runtime.load(reader, self._tag)
        self._known = StreamCopy(loaded.entries, loaded.through, loaded.position, loaded.is_cacheable)
        return await self._fold(None, 0)

    async def _fold(self, previous: Snapshot[S] | None, position: int) -> Snapshot[S]:
        """Applies the known entries from a position on."""
        known, state = self._known, previous.state if previous else initial_state(self._aggregate)
        is_shared = known.headers or (self._should_keep and known.is_cacheable)
        entries = (known.lend() if is_shared else known.entries)[position:]

        def evolve() -> S:
            return reduce(self._aggregate.evolve, entries, state)

        result = evolve() if len(entries) <= _INLINE_ENTRIES else await self._runtime.call(evolve)
        return Snapshot(result, known.version, known.position)

    def _request(self, current: Snapshot[S], entries: Sequence[Payload], options: AppendOptions) -> AppendRequest:
        request = AppendRequest("decide", entries, stream_options(self._tag, {**options, "expected": current.version}))
        # A position needs the stream's version as the only condition.
        self._should_keep = self._should_keep and not options.get("conditions")
        if self._should_keep and self._known.is_cacheable:
            request.fields["conditions"][0].position = self._known.position
        return request

    async def _append(self, request: AppendRequest) -> Appended:
        """Appends, and updates the copy. That is lost if the outcome is unknown, also after a cancellation."""
        known, self._known = self._known, StreamCopy()
        try:
            done = await self._runtime.appended(self._context.appender.submit(request, self._attempts.timeout))
        except NotAppendedError:
            self._known = known
            raise
        if not isinstance(done, Stored):
            return done
        if not done.duplicate and not any(entry.tombstone for entry in done.entries):
            known.entries.extend(map(decode_entry, done.entries))
            known.through, self._known = done.last_index, known
        return Appended(done.first_index, done.last_index, done.duplicate)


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
