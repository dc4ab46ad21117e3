"""Cancellation, and the threads of a client."""

from __future__ import annotations

import logging
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import Context, ContextVar
from math import inf
from weakref import WeakSet

from synod._errors import SynodError

logger = logging.getLogger("synod")

#: Seconds after which an idle worker exits.
_IDLE = 5.0
#: Seconds that `close` waits for workers. Only one that runs the application's code can take this long.
_JOIN = 5.0


class Scope:
    """Cancels blocking operations, like Go's context. A scope is cancelled with its parents, and with their error."""

    def __init__(self, *parents: Scope | None) -> None:
        #: Why it was cancelled.
        self.error: SynodError | None = None
        #: Reentrant, because the garbage collector may leave an `on_cancel` block at any time.
        self._lock = threading.RLock()
        self._callbacks: list[Callable[[], object]] = []
        #: Weak, so that a stream that the application has dropped is released.
        self._children: WeakSet[Scope] | None = None
        #: Strong, so that the chain from the root stays intact.
        self._parents = [parent for parent in parents if parent is not None]
        for parent in self._parents:
            with parent._lock:
                if parent._children is None:
                    parent._children = WeakSet()
                parent._children.add(self)
            if parent.error is not None:
                self.cancel(parent.error)

    def cancel(self, error: SynodError) -> None:
        """Cancels the scope. Only the first error counts."""
        with self._lock:
            if self.error is not None:
                return
            self.error = error
            callbacks, children = list(self._callbacks), list(self._children or ())
        for child in children:
            child.cancel(error)
        for callback in callbacks:
            callback()

    def check(self) -> None:
        """Raises the error if the scope is cancelled."""
        if self.error is not None:
            raise self.error.with_traceback(None)

    @contextmanager
    def on_cancel(self, callback: Callable[[], object]) -> Iterator[None]:
        """Calls `callback` if the scope is cancelled before the block ends."""
        with self._lock:
            self._callbacks.append(callback)
            is_cancelled = self.error is not None
        try:
            if is_cancelled:
                callback()
            yield
        finally:
            with self._lock:
                self._callbacks.remove(callback)

    def sleep(self, seconds: float | None) -> None:
        """Sleeps, or raises the error as soon as the scope is cancelled."""
        cancelled = threading.Event()
        with self.on_cancel(cancelled.set):
            cancelled.wait(seconds)
        self.check()

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Makes this scope a parent of every request that the block makes."""
        token = current_scope.set(self)
        try:
            yield
        finally:
            current_scope.reset(token)


current_scope: ContextVar[Scope | None] = ContextVar("synod_scope", default=None)


class Workers:
    """A thread pool that grows on demand, so that no task waits for another.

    ThreadPoolExecutor does not fit: it never shrinks, and a task that waits for entries would keep the process alive."""

    def __init__(self) -> None:
        self._changed = threading.Condition(threading.Lock())
        self._tasks: deque[Callable[[], object]] = deque()
        self._threads: set[threading.Thread] = set()
        self._idle = 0
        self._is_closed = False

    def run(self, task: Callable[[], object]) -> None:
        """Starts a task, also after `close`."""
        with self._changed:
            self._tasks.append(task)
            if len(self._tasks) <= self._idle:
                return self._changed.notify()
            thread = threading.Thread(target=Context().run, args=(self._work,), name="synod-worker", daemon=True)
            thread.start()
            self._threads.add(thread)
            self._idle += 1

    def _work(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._tasks or self._is_closed, _IDLE)
                self._idle -= 1
                if not self._tasks:
                    if not self._is_closed:
                        self._threads.remove(threading.current_thread())
                    return
                task = self._tasks.popleft()
            try:
                task()
            except BaseException:
                logger.exception("a background task failed")
            del task
            with self._changed:
                self._idle += 1

    def close(self) -> None:
        """Ends the threads, and waits for them unless it is called by one."""
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()
            threads = list(self._threads)
        deadline = time.monotonic() + _JOIN
        if threading.current_thread() not in threads:
            for thread in threads:
                thread.join(max(deadline - time.monotonic(), 0))


class CallbackQueue:
    """Runs the application's callbacks in order, on a thread that the client does not depend on: they may block."""

    def __init__(self, workers: Workers) -> None:
        self._workers = workers
        self._lock = threading.Lock()
        #: The first one is running.
        self._callbacks: deque[Callable[[], object]] = deque()

    def put(self, callback: Callable[[], object]) -> None:
        with self._lock:
            self._callbacks.append(callback)
            if len(self._callbacks) == 1:
                self._workers.run(self._drain)

    def _drain(self) -> None:
        while True:
            try:
                self._callbacks[0]()
            except BaseException:
                logger.exception("a callback raised an exception")
            with self._lock:
                self._callbacks.popleft()
                if not self._callbacks:
                    return


class Alarm:
    """Calls a function when a deadline passes, until its scope is cancelled.

    A later deadline needs neither a lock nor a wakeup, so a stream can move the deadline with every message."""

    def __init__(self, workers: Workers, scope: Scope, ring: Callable[[], object]) -> None:
        self._deadline = self._wakes_at = inf
        self._moved = threading.Event()
        workers.run(lambda: self._run(scope, ring))

    def set(self, seconds: float) -> None:
        """Replaces the deadline."""
        self._deadline = deadline = time.monotonic() + seconds
        if deadline < self._wakes_at:
            self._moved.set()

    def clear(self) -> None:
        """Removes the deadline."""
        self._deadline = inf

    def _run(self, scope: Scope, ring: Callable[[], object]) -> None:
        rung = inf
        with scope.on_cancel(self._moved.set):
            while True:
                # In this order, `set` wakes the thread for every deadline that the lines below do not see.
                self._moved.clear()
                self._wakes_at = inf
                if scope.error is not None:
                    return
                deadline = self._deadline
                if deadline in (inf, rung):
                    self._moved.wait()
                elif (left := deadline - time.monotonic()) > 0:
                    self._wakes_at = deadline
                    self._moved.wait(left)
                else:
                    rung = deadline
                    ring()
