"""Distributed locks with fencing tokens, and leader elections."""

from __future__ import annotations

import math
import secrets
import socket
import threading
import time
from collections.abc import MutableMapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Self

from synod import _validate
from synod._connection import ATTEMPT_TIMEOUT, Connection, next_timeout
from synod._errors import AttemptError, Reason, SynodError, closed, is_final, is_retryable
from synod._reads import Consistency, consistency_of
from synod._retry import Backoff
from synod._stream import Link, Page, Source, Stream
from synod._threads import logger
from synod._watch import follow
from synod.v1 import locks_pb2

#: Seconds that one request waits for a lock; well below the timeout of an attempt.
_WAIT_ROUND = 5.0
#: The part of a TTL that a holder may use. The rest is its time to stop, and covers the drift of the clocks.
_USABLE_TTL = 0.9
#: The longest TTL of an acquisition, and of a renewal.
_FIRST_TTL, _MAX_TTL = timedelta(seconds=15), timedelta(hours=24)
#: The part of a holder's id that names its host, which on Kubernetes is the pod. An id has at most 64 bytes.
_HOST = "".join(letter for letter in socket.gethostname() if "!" <= letter <= "~")[:47]


@dataclass(frozen=True)
class LockInfo:
    """The state of a lock."""

    name: str
    #: The holder's fencing token; 0 if the lock is free.
    token: int
    #: The holder's value.
    value: bytes
    #: The holder's TTL, in seconds.
    ttl: float
    #: The number of clients that wait for it.
    waiters: int
    #: Only in `Lock.watch`: the member is unreachable or cut off from the leader, and this is the last state known.
    stale: bool = False
    #: Only in a `LockUpdate`: this holder has released the lock, or has expired.
    ended: bool = False
    #: The holder's id. The SDKs begin it with the name of their host and a slash.
    holder: str = ""
    #: The ids of the waiters, in the order in which they get the lock. Watches leave it empty.
    waiter_ids: tuple[str, ...] = ()


@dataclass(frozen=True)
class LockUpdate:
    """What a copy of the holders of many locks needs to be current."""

    #: Discard the copy first, because `locks` are all holders.
    reset: bool
    #: Holders that have arrived, changed their values or ended, in this order.
    locks: Sequence[LockInfo]
    #: The member is unreachable or cut off from the leader, so the copy may be out of date until the next update.
    stale: bool = False

    def apply_to(self, holders: MutableMapping[str, LockInfo]) -> None:
        """Updates a copy of the holders, by the names of their locks."""
        if self.reset:
            holders.clear()
        for lock in self.locks:
            if lock.ended:
                holders.pop(lock.name, None)
            else:
                holders[lock.name] = lock


@dataclass(eq=False)
class LockToken:
    """One acquisition of a lock, as the option `lock` of an append takes it."""

    #: The lock's name.
    name: str
    #: The fencing token. It is higher than that of every earlier acquisition of any lock, so other systems can reject
    #: a former holder by it.
    token: int


class HeldLock(LockToken):
    """A lock that a thread of the client renews. Leaving its `with` block releases it."""

    def __init__(self, connection: Connection, lock: LockInfo, start: float) -> None:
        super().__init__(lock.name, lock.token)
        #: Set before the lock can pass to another client: when it could not be renewed, was released, or the client was
        #: closed. The work must then stop. `resume` can clear it.
        self.lost = threading.Event()
        self._connection, self._scope, self._ttl = connection, connection.scope(), lock.ttl
        #: Orders a release and the restart of the renewals.
        self._mutex = threading.Lock()
        self._is_released = False
        self._start_renewals(start)

    def _start_renewals(self, start: float) -> None:
        ended: Future[None] = Future()
        #: Completes when the renewals have stopped.
        self._ended = ended

        def keep() -> None:
            try:
                with suppress(SynodError):
                    self._renew(self._ttl, start)
            finally:
                self.lost.set()
                ended.set_result(None)

        self._connection.workers.run(keep)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._release_or_warn()

    def release(self, *, timeout: float | None = None) -> None:
        """Stops the renewals, and passes the lock on. It succeeds if the lock is already lost or released. If it fails,
        the lock expires after its TTL."""
        timeout = self._connection.timeout(timeout)
        with self._mutex:
            self._is_released = True
            self.lost.set()
        self._scope.cancel(closed("lock").error())
        request = locks_pb2.ReleaseLockRequest(name=self.name, token=self.token)
        self._connection.request(self._connection.locks.ReleaseLock, request, timeout)

    def resume(self, *, timeout: float | None = None) -> bool:
        """After `lost`, waits until the log says whether it still has the lock for this holder, as it has after an
        outage. If so, nobody else has held it meanwhile: `lost` is cleared, and the lock is renewed again with the same
        token. `timeout` is when to fail with the cause of an outage; by default never."""
        deadline = time.monotonic() + (math.inf if timeout is None else self._connection.timeout(timeout))
        while self.lost.is_set():
            if self._is_released or (start := self._renew_by(deadline)) is None:
                return False
            with self._mutex:
                # If too little of the TTL is certain to be left, the next request restarts it.
                if time.monotonic() - start < self._ttl * 2 / 3 and self.lost.is_set() and not self._is_released:
                    self.lost.clear()
                    self._start_renewals(start)
        return True

    def _renew_by(self, deadline: float) -> float | None:
        """Returns when the successful request was sent; None if the log no longer has the lock for this holder."""
        connection, request = self._connection, locks_pb2.RenewLockRequest(name=self.name, token=self.token)
        backoff = Backoff()
        while True:
            sent_at = time.monotonic()
            try:
                timeout = min(max(deadline - sent_at, 0.001), ATTEMPT_TIMEOUT)
                connection.attempt(connection.scope(), connection.locks.RenewLock, request, timeout)
                return sent_at
            except AttemptError as failed:
                if failed.reason is Reason.LEASE_LOST or self._is_released:
                    return None
                delay = backoff.next(failed.retry_after)
                if failed.is_final or time.monotonic() + delay >= deadline:
                    raise failed.error() from None
                connection.scope().sleep(delay)

    def set_value(self, value: bytes | str, *, timeout: float | None = None) -> None:
        """Replaces the value that others see; at most 1 KiB. The token stays, and watches get the new value. It fails
        with LEASE_LOST if the lock has expired or is released."""
        request = locks_pb2.RenewLockRequest(name=self.name, token=self.token, value=_validate.data("value", value))
        self._connection.request(self._connection.locks.RenewLock, request, timeout)

    def _release_or_warn(self) -> None:
        try:
            self.release()
        except SynodError as error:
            logger.warning("cannot release the lock %s, so it expires after its TTL: %s", self.name, error)

    def _renew(self, ttl: float, start: float) -> None:
        """Runs until the lock is released, lost or about to expire. The TTL began no earlier than `start`."""
        connection, request = self._connection, locks_pb2.RenewLockRequest(name=self.name, token=self.token)
        backoff, due = Backoff(), start + ttl / 3
        while True:
            deadline = start + ttl * _USABLE_TTL
            self._scope.sleep(min(due, deadline) - time.monotonic())
            if (sent_at := time.monotonic()) >= deadline:
                return
            try:
                connection.attempt(
                    self._scope, connection.locks.RenewLock, request, min(deadline - sent_at, ATTEMPT_TIMEOUT)
                )
                start, backoff, due = sent_at, Backoff(), sent_at + ttl / 3
            except AttemptError as failed:
                if failed.is_final:
                    return
                due = time.monotonic() + backoff.next(failed.retry_after)


class Lock:
    """A distributed lock with a fencing token. It is not reentrant. An election is a lock whose value is the leader's
    address. Durations are seconds. A remote client needs the permission "lock"."""

    def __init__(self, connection: Connection, name: str) -> None:
        self._connection = connection
        #: 1 to 253 bytes.
        self.name = _validate.text("name", name)

    def acquire(
        self, *, value: bytes | str = b"", ttl: float | timedelta | None = None, timeout: float | None = None
    ) -> HeldLock:
        """Waits for the lock, also while the cluster is unavailable. Waiters are served in the order of their arrival.

        - `value`: what others see while the lock is held; at most 1 KiB.
        - `ttl`: how long the lock stays with a holder that has stopped responding; 1 s to 24 h, by default 15 s.
        - `timeout`: when to fail with DEADLINE, or with the cause of an outage; by default never."""
        timeout = math.inf if timeout is None else self._connection.timeout(timeout)
        held = self._acquire(value, ttl, math.inf, timeout)
        assert held is not None, "an unlimited wait ends with the lock or an error"
        return held

    def try_acquire(
        self,
        *,
        wait: float = 0,
        value: bytes | str = b"",
        ttl: float | timedelta | None = None,
        timeout: float | None = None,
    ) -> HeldLock | None:
        """Like `acquire`, but returns None if another client still has the lock after `wait`. `timeout` includes the
        wait; by default it is `wait` plus the client's."""
        wait = _validate.seconds("wait", wait, allow_zero=True)
        return self._acquire(value, ttl, wait, self._connection.timeout(timeout) + (wait if timeout is None else 0))

    def _acquire(
        self, value: bytes | str, ttl: float | timedelta | None, wait: float, timeout: float
    ) -> HeldLock | None:
        connection, holder = self._connection, f"{_HOST}/{secrets.token_hex(8)}"
        request = locks_pb2.AcquireLockRequest(
            name=self.name, holder=holder, value=_validate.data("value", value), ttl=_validate.duration("ttl", ttl)
        )
        # An invalid TTL stays in the acquisition, so that it is rejected before the wait.
        long_ttl = None
        if _FIRST_TTL < request.ttl.ToTimedelta() <= _MAX_TTL:
            long_ttl = request.ttl.ToTimedelta()
            request.ClearField("ttl")
        connection.scope().check()
        try:
            return self._poll(request, long_ttl, time.monotonic() + wait, time.monotonic() + timeout)
        except BaseException:
            # The request may have taken effect.
            connection.withdraw(
                connection.locks.ReleaseLock, locks_pb2.ReleaseLockRequest(name=self.name, holder=holder)
            )
            raise

    def _poll(
        self, request: locks_pb2.AcquireLockRequest, long_ttl: timedelta | None, end: float, deadline: float
    ) -> HeldLock | None:
        """Repeats a long poll. The holder's id keeps its position among the waiters."""
        connection, backoff, limit = self._connection, Backoff(), ATTEMPT_TIMEOUT
        while (sent_at := time.monotonic()) < deadline:
            request.keep_waiting = end - sent_at > _WAIT_ROUND
            request.wait.FromTimedelta(timedelta(seconds=max(min(end - sent_at, _WAIT_ROUND), 0)))
            try:
                response = connection.request(connection.locks.AcquireLock, request, min(deadline - sent_at, limit))
                if response.acquired and long_ttl is not None:
                    if (left := min(deadline - time.monotonic(), limit)) <= 0:
                        break
                    renewal = locks_pb2.RenewLockRequest(name=self.name, token=response.lock.token, ttl=long_ttl)
                    response.lock.ttl.CopyFrom(connection.request(connection.locks.RenewLock, renewal, left).ttl)
            except SynodError as error:
                if error.reason == Reason.LEASE_LOST:
                    continue  # The first TTL ended before the renewal.
                limit = next_timeout(limit, error.reason)
                delay, is_over = backoff.next(), is_final(error) if end == math.inf else not is_retryable(error)
                if is_over or time.monotonic() + delay >= deadline:
                    raise
                connection.scope().sleep(delay)
                continue
            lock, start = _info(response.lock), sent_at + response.waited.ToTimedelta().total_seconds()
            # If too little of the TTL is certain to be left, the next request restarts it.
            if response.acquired and time.monotonic() - start < lock.ttl * 2 / 3:
                return HeldLock(connection, lock, start)
            if not response.acquired and not request.keep_waiting:
                return None
        raise SynodError(Reason.DEADLINE, f"the lock {self.name} was not acquired before the timeout")

    def get(self, *, consistency: Consistency = "linearizable", timeout: float | None = None) -> LockInfo:
        """The lock's state."""
        request = locks_pb2.GetLockRequest(name=self.name, consistency=consistency_of(consistency, self._connection))
        return _info(self._connection.request(self._connection.locks.GetLock, request, timeout).lock)

    def watch(self, *, timeout: float | None = None) -> Stream[LockInfo]:
        """The lock's state, now and when its holder or value changes. Returns when the first has arrived, within
        `timeout`. It reconnects by itself, and may miss holders."""
        timeout = self._connection.timeout(timeout)
        return Stream(self._connection, self._changes)._open(timeout)

    def _changes(self, link: Link) -> Source[LockInfo]:
        last: LockInfo | None = None
        for message in follow(link, link.connection.locks.WatchLock, locks_pb2.WatchLockRequest(name=self.name)):
            known = None if last is None or last.stale else (last.token, last.value)
            if message is not None and (message.lock.token, message.lock.value) != known:
                last = _info(message.lock)
                yield Page([last])
            elif link.is_stale and last is not None and not last.stale:
                last = replace(last, stale=True)
                yield Page([last])


def watch_locks(connection: Connection, prefix: str, timeout: float | None) -> Stream[LockUpdate]:
    """Returns when the first update has arrived."""
    request = locks_pb2.WatchLocksRequest(prefix=_validate.text("prefix", prefix))
    timeout = connection.timeout(timeout)
    return Stream(connection, lambda link: _updates(link, request))._open(timeout)


def _updates(link: Link, request: locks_pb2.WatchLocksRequest) -> Source[LockUpdate]:
    # The holders so far, while a list is incomplete.
    snapshot: dict[str, LockInfo] | None = None
    is_current = False
    for message in follow(link, link.connection.locks.WatchLocks, request):
        if message is None:
            if is_current and link.is_stale:
                is_current = False
                yield Page([LockUpdate(reset=False, locks=[], stale=True)])
            continue
        update = LockUpdate(reset=False, locks=[replace(_info(one.lock), ended=one.ended) for one in message.changes])
        if message.restart:
            snapshot = {}
        if snapshot is not None:
            update.apply_to(snapshot)
            if not message.complete:
                continue
            update = LockUpdate(reset=True, locks=[snapshot[name] for name in sorted(snapshot)])
            snapshot, is_current = None, True
        if update.reset or update.locks:
            yield Page([update])


def list_locks(connection: Connection, prefix: str, consistency: Consistency, timeout: float | None) -> list[LockInfo]:
    """Requests all pages."""
    request, locks = locks_pb2.ListLocksRequest(consistency=consistency_of(consistency, connection)), list[LockInfo]()
    request.prefix = _validate.text("prefix", prefix)
    while True:
        page = connection.request(connection.locks.ListLocks, request, timeout)
        locks += map(_info, page.locks)
        if not page.next:
            return locks
        request.after = page.next


def _info(wire: locks_pb2.Lock) -> LockInfo:
    ttl, waiter_ids = wire.ttl.ToTimedelta().total_seconds(), tuple(wire.waiter_ids)
    return LockInfo(wire.name, wire.token, wire.value, ttl, wire.waiters, holder=wire.holder, waiter_ids=waiter_ids)
