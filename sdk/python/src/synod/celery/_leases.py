"""The jobs that a channel has claimed and not yet settled."""

from __future__ import annotations

import _thread
import sys
import time
from collections import defaultdict, deque
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from math import inf
from typing import Any, Literal

from synod._errors import Reason, SynodError, is_final
from synod._retry import Backoff
from synod._threads import logger
from synod.celery._broker import MAX_JOBS, queue_path
from synod.celery._http import HttpClient

#: What to do with a job, as the last part of the request's path.
Action = Literal["extend", "ack", "fail", "release", "dead-letter"]
_PARAMETERS: dict[Action, dict[str, Any]] = {
    "fail": {"delay_ms": 0, "error": "the worker has requeued the message"},
    "dead-letter": {"error": "the entry is no message of Celery"},
}
#: A task starts only if the log has responded within so many seconds.
_MAX_SILENCE = 0.1
#: Seconds for which the start of a task waits for its early acknowledgement.
_ACK_TIMEOUT = 1
#: Seconds for which a channel that closes tries to send its settlements.
_CLOSE_TIMEOUT = 30
#: So many warnings wait for `log_warnings`. Older ones are dropped.
_MAX_WARNINGS = 100


def _native(name: str) -> Any:
    """A function of `_thread`, as it was before gevent or eventlet replaced it."""
    if monkey := sys.modules.get("gevent.monkey"):
        return monkey.get_original("_thread", name)
    if patcher := sys.modules.get("eventlet.patcher"):
        return getattr(patcher.original("_thread"), name)
    return getattr(_thread, name)


def _wait_until(condition: Callable[[], bool], timeout: float) -> None:
    """Polls, because a greenlet that waited for a native lock would stop all others."""
    deadline, backoff = time.monotonic() + timeout, Backoff(0.0005, 0.05)
    while not condition() and time.monotonic() < deadline:
        time.sleep(backoff.next())


@dataclass(eq=False)
class Lease:
    queue: str
    receipt: str
    is_redelivery: bool
    seconds: float
    #: By `time.monotonic`. The log has started or extended the lease no earlier.
    renewed_at: float
    #: The end of the queue's `timeout`, beyond which no extension lasts.
    deadline: float

    def is_valid(self) -> bool:
        """Whether it certainly lasts long enough for another request."""
        return time.monotonic() < min(self.renewed_at + 0.9 * self.seconds, self.deadline)


class Leases:
    """Extends and settles leases in batches, on a native thread. A greenlet would stand still while a task blocks in C.

    That thread must not log. A log handler has a lock, and eventlet's locks cannot wake a greenlet of another thread: a
    greenlet that logged at the same moment would wait forever.
    """

    def __init__(self, http: HttpClient) -> None:
        self._http = http
        #: Whether the last request has failed. Until one succeeds, no task starts and none is claimed.
        self.is_cut_off = False
        self._responded_at = -inf
        #: Protects `_actions` and `_extend_at`. Its holder never yields to another greenlet.
        self._lock = _native("allocate_lock")()
        self._actions: dict[Lease, Action] = {}
        self._extend_at = inf
        #: Released to wake the thread.
        self._wakeup = _native("allocate_lock")()
        self._is_closed = False
        #: The arguments of each warning that the thread has for `log_warnings`.
        self._warnings: deque[tuple[Any, ...]] = deque(maxlen=_MAX_WARNINGS)
        _native("start_new_thread")(self._run, ())

    def _wake(self) -> None:
        # It raises if a wakeup is pending.
        with suppress(RuntimeError):
            self._wakeup.release()

    def add(self, lease: Lease) -> None:
        self._responded_at = max(self._responded_at, lease.renewed_at)
        with self._lock:
            self._actions[lease] = "extend"
            if (extend_at := lease.renewed_at + lease.seconds / 3) < self._extend_at:
                self._extend_at = extend_at
                self._wake()

    def settle(self, lease: Lease, action: Action) -> None:
        # One counted attempt marks a message as redelivered. Counting each requeue would make it a dead letter.
        if action == "fail" and lease.is_redelivery:
            action = "release"
        with self._lock:
            self._actions[lease] = action
        self._wake()

    def may_start(self, lease: Lease) -> bool:
        """Whether this worker still has the job, and can expect to acknowledge it. If not, the caller must release it.

        A valid lease is not enough: every task that starts in the first seconds of a long outage would run twice.
        """
        if not self.is_cut_off and time.monotonic() - self._responded_at > _MAX_SILENCE:
            try:
                self._http.attempt("GET", "tail")
                self._responded_at = time.monotonic()
            except SynodError:
                # The caller's release is the request whose success will end this state.
                self.is_cut_off = True
        return not self.is_cut_off and lease in self._actions and lease.is_valid()

    def wait_for_acks(self) -> None:
        """Waits briefly until the log has the acknowledgements so far."""
        with self._lock:
            pending = [lease for lease, action in self._actions.items() if action == "ack"]
        _wait_until(lambda: not any(lease in self._actions for lease in pending), _ACK_TIMEOUT)

    def log_warnings(self) -> None:
        """Logs the warnings of the native thread on the caller's."""
        with suppress(IndexError):
            while True:
                logger.warning(*self._warnings.popleft())

    def close(self) -> None:
        """Waits until the settlements are sent, or the log has been unavailable for too long."""
        _wait_until(lambda: not self._actions, _CLOSE_TIMEOUT)
        self._is_closed = True
        self._wake()
        self.log_warnings()

    def _warn(self, *message: Any) -> None:
        self._warnings.append(message)

    def _due_batches(self) -> dict[tuple[str, Action, float], list[Lease]]:
        batches, now = defaultdict(list), time.monotonic()
        with self._lock:
            if is_extension_due := now >= self._extend_at:
                self._extend_at = now + min((lease.seconds for lease in self._actions), default=inf) / 3
            for lease, action in self._actions.items():
                if action != "extend" or is_extension_due:
                    batches[lease.queue, action, lease.seconds].append(lease)
        return batches

    def _run(self) -> None:
        backoff, has_warned = Backoff(), False
        with closing(self._http.copy()) as http:
            while not self._is_closed:
                try:
                    self._send_due(http)
                except SynodError as error:
                    # On a full disk, the log may reject extensions while it still takes claims and acknowledgements.
                    self.is_cut_off = error.reason is not Reason.DISK_FULL
                    if not has_warned:
                        self._warn("cannot extend or settle tasks, so they may be delivered again: %s", error)
                    # A receipt outlives its lease, so it is worth trying for as long as the channel is open.
                    time.sleep(backoff.next())
                    with self._lock:
                        self._extend_at, has_warned = -inf, True
                else:
                    backoff, has_warned = Backoff(), False
                    self._wakeup.acquire(timeout=min(max(self._extend_at - time.monotonic(), 0), _thread.TIMEOUT_MAX))

    def _send_due(self, http: HttpClient) -> None:
        batches = self._due_batches()
        # Settlements come first, so that rejected extensions cannot hold them up.
        for (_, action, _), leases in sorted(batches.items(), key=lambda batch: batch[0][1] == "extend"):
            for start in range(0, len(leases), MAX_JOBS):
                self._send(http, action, leases[start : start + MAX_JOBS])
        if batches:
            self.is_cut_off, self._responded_at = False, time.monotonic()

    def _send(self, http: HttpClient, action: Action, leases: list[Lease]) -> None:
        """The leases have the same queue and length."""
        queue, receipts, sent_at = leases[0].queue, [lease.receipt for lease in leases], time.monotonic()
        parameters = _PARAMETERS.get(action, {})
        if action == "extend":
            # `is_valid` relies on this length, even if an administrator has shortened the queue's lease since.
            parameters = {"lease_ms": round(leases[0].seconds * 1_000)}
        try:
            lost = http.attempt("POST", f"{queue_path(queue)}/{action}", receipts=receipts, **parameters)["lost"]
        except SynodError as error:
            if not is_final(error):
                raise
            self._warn("the queue %s has rejected the request %s: %s", queue, action, error)
            lost = receipts
        if lost and action == "extend":
            self._warn("%d tasks of %s have lost their leases; those that have started may run twice", len(lost), queue)
        with self._lock:
            for lease in leases:
                if action == "extend" and lease.receipt not in lost:
                    lease.renewed_at = sent_at
                elif self._actions[lease] == action:
                    del self._actions[lease]
