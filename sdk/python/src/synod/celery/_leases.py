"""The jobs that a channel has claimed and not yet settled."""

from __future__ import annotations

import threading
import time
from collections import defaultdict
from math import inf
from typing import Any, Literal, NamedTuple

from synod._errors import SynodError, is_final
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


class Lease(NamedTuple):
    queue: str
    receipt: str
    is_redelivery: bool


class Leases:
    """Extends and settles leases on a thread, in batches, so that the worker's event loop never waits for the log."""

    def __init__(self, http: HttpClient) -> None:
        self._http = http
        self._changed = threading.Condition()
        self._actions: dict[Lease, Action] = {}
        #: A third of the shortest lease so far, and the time of the next extension.
        self._interval = self._extend_at = inf
        self._is_closed = False
        self._thread = threading.Thread(target=self._run, name="synod-leases", daemon=True)
        self._thread.start()

    def add(self, lease: Lease, seconds: float) -> None:
        with self._changed:
            self._actions[lease] = "extend"
            self._interval = min(self._interval, seconds / 3)
            self._extend_at = min(self._extend_at, time.monotonic() + self._interval)
            self._changed.notify()

    def settle(self, lease: Lease, action: Action) -> None:
        # One counted attempt marks a message as redelivered. Counting each requeue would make it a dead letter.
        if action == "fail" and lease.is_redelivery:
            action = "release"
        with self._changed:
            self._actions[lease] = action
            self._changed.notify()

    def close(self) -> None:
        """Waits until the settlements are sent, or the log has been unavailable for the timeout."""
        with self._changed:
            self._is_closed = True
            self._changed.notify()
        self._thread.join()

    def _next_batches(self) -> dict[tuple[str, Action], list[Lease]]:
        """Waits for something to send. It is empty once everything is settled after `close`."""
        with self._changed:
            while True:
                now = time.monotonic()
                if is_extension_due := now >= self._extend_at:
                    self._extend_at = now + self._interval if self._actions else inf
                batches = defaultdict(list)
                for lease, action in self._actions.items():
                    if action != "extend" or is_extension_due:
                        batches[lease.queue, action].append(lease)
                if batches or self._is_closed:
                    return batches
                self._changed.wait(None if self._extend_at == inf else self._extend_at - now)

    def _run(self) -> None:
        backoff = Backoff()
        while batches := self._next_batches():
            try:
                for (queue, action), leases in batches.items():
                    for start in range(0, len(leases), MAX_JOBS):
                        self._send(queue, action, leases[start : start + MAX_JOBS])
                backoff.reset()
            except SynodError as error:
                # A receipt outlives its lease, so it is worth trying for as long as the channel is open.
                logger.warning("cannot extend or settle tasks, so they may be delivered again: %s", error)
                if self._is_closed:
                    return
                time.sleep(backoff.next())
                with self._changed:
                    self._extend_at = 0

    def _send(self, queue: str, action: Action, leases: list[Lease]) -> None:
        path, receipts = f"{queue_path(queue)}/{action}", [lease.receipt for lease in leases]
        try:
            lost = self._http.request("POST", path, receipts=receipts, **_PARAMETERS.get(action, {}))["lost"]
        except SynodError as error:
            if not is_final(error):
                raise
            logger.warning("the queue %s has rejected the request %s: %s", queue, action, error)
            lost = receipts
        if lost and action == "extend":
            logger.warning("%d tasks of the queue %s have lost their leases, and may run twice", len(lost), queue)
        with self._changed:
            for lease in leases:
                if action != "extend" or lease.receipt in lost:
                    del self._actions[lease]
