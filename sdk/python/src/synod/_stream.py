"""The iterator behind reads, subscriptions and role watches."""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Self

from synod import _validate
from synod._connection import Connection
from synod._errors import AttemptError, Reason, SynodError, closed
from synod._threads import Scope


@dataclass
class Page[T]:
    """What a source yields."""

    items: Sequence[T]
    #: Nothing follows.
    is_last: bool = False
    #: Everything that the log had at the start is in this page or in earlier ones.
    caught_up: bool = False
    #: Every matching entry up to this index is in this page or in earlier ones.
    through: int = 0


type Source[T] = Generator[Page[T]]


@dataclass
class Link:
    """What a stream shares with its source. The source has no reference to the stream, so dropping that ends the RPC."""

    connection: Connection
    scope: Scope
    #: Why the last attempt failed.
    failure: AttemptError | None = None
    #: Whether a watch or subscription may be missing changes, and is trying to resume.
    is_stale: bool = False


class Stream[T]:
    """An iterator that can be closed from another thread, and that repeats its error once it has failed.

    A worker fetches the next page while a caller waits, and only then. A caller that stops waiting therefore loses
    nothing, and a stream that nobody waits for needs no thread."""

    def __init__(self, connection: Connection, source: Callable[[Link], Source[T]]) -> None:
        self._link = Link(connection, connection.scope())
        self._source = source(self._link)
        self._lock = threading.Lock()
        self._items: deque[T] = deque()
        self._waiters: list[Callable[[], object]] = []
        self._error: BaseException | None = None
        self._is_fetching = self._is_accepted = self._is_exhausted = False
        #: The number of items that have been returned, and the number at which it has caught up, once that is known.
        self._returned = 0
        self._backlog: int | None = None
        #: That of the pages that were fetched.
        self._through = 0

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        item = self.next()
        if item is None:
            raise StopIteration
        return item

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def next(self, *, timeout: float | None = None) -> T | None:
        """The next item, or None at the end. Waits without a limit unless `timeout` is given, in seconds; then it raises
        SynodError with the reason DEADLINE, and the stream stays usable."""
        deadline = deadline_of(timeout)
        while True:
            is_ready, item = self._poll()
            if is_ready:
                return item
            if not self._wait(deadline):
                raise wait_timeout()

    def close(self) -> None:
        """Ends the stream without an error, also while another thread waits for it."""
        with self._lock:
            self._discard()
            self._is_exhausted = True
        self._link.scope.cancel(closed("stream").error())

    def _discard(self) -> None:
        """Drops the items that were not returned. Called with the lock."""
        self._items.clear()

    def _poll(self) -> tuple[bool, T | None]:
        """Whether `next` can return, and what."""
        with self._lock:
            if self._is_exhausted and not self._items and self._error is None:
                return True, None
            self._raise_error()
            if not self._items:
                return False, None
            self._returned += 1
            return True, self._items.popleft()

    def _raise_error(self) -> None:
        if self._error is not None:
            raise self._error.with_traceback(None)
        self._link.scope.check()

    @contextmanager
    def _notifying(self, wake: Callable[[], object]) -> Iterator[None]:
        """Fetches a page if none is there, and calls `wake` when it is worth polling again."""
        with self._lock:
            self._waiters.append(wake)
            if self._items or self._is_exhausted:
                wake()
            elif not self._is_fetching:
                self._is_fetching = True
                self._start_fetch()
        try:
            with self._link.scope.on_cancel(wake):
                yield
        finally:
            with self._lock:
                self._waiters.remove(wake)

    def _wait(self, deadline: float | None) -> bool:
        woken = threading.Event()
        with self._notifying(woken.set):
            return woken.wait(time_left(deadline))

    def _start_fetch(self) -> None:
        self._link.connection.workers.run(self._fetch)

    def _fetch(self) -> None:
        error = None
        try:
            page = next(self._source, None) or Page([], is_last=True)
        except BaseException as raised:
            page, error = Page([], is_last=True), raised
        if page.is_last:
            self._source.close()
        self._store(page, error)

    def _store(self, page: Page[T], error: BaseException | None) -> None:
        with self._lock:
            if not self._is_exhausted:
                self._items.extend(page.items)
                self._error, self._is_exhausted = error, page.is_last
                self._is_accepted |= error is None
                self._through = max(self._through, page.through)
                if page.caught_up and self._backlog is None:
                    self._backlog = self._returned + len(self._items)
            self._is_fetching = False
            for wake in self._waiters:
                wake()

    @contextmanager
    def _opening(self) -> Iterator[None]:
        """Surrounds the wait for the first page. Unless that arrives, it closes the stream and raises an error."""
        try:
            yield
            with self._lock:
                if self._is_accepted:
                    return
                self._raise_error()
            timeout = AttemptError(Reason.DEADLINE, "the member did not accept the request before the deadline")
            raise (self._link.failure or timeout).error()
        except BaseException:
            self.close()
            raise

    def _open(self, timeout: float) -> Self:
        with self._opening():
            self._wait(time.monotonic() + timeout)
        return self


def deadline_of(timeout: float | None) -> float | None:
    """The end of a wait whose timeout may be 0, or None for no limit."""
    return None if timeout is None else time.monotonic() + _validate.seconds("timeout", timeout, allow_zero=True)


def time_left(deadline: float | None) -> float | None:
    """The seconds until a deadline."""
    return None if deadline is None else max(deadline - time.monotonic(), 0.0)


def wait_timeout() -> SynodError:
    """The error of a wait that can be repeated."""
    return SynodError(Reason.DEADLINE, "nothing arrived before the timeout; you can wait again")
