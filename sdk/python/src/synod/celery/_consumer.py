"""Prefetches the messages of a channel's durable queues."""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from synod._errors import Reason, SynodError, is_final
from synod._job import WORKER_NAME
from synod._retry import Backoff
from synod._threads import logger
from synod.celery._broker import MAX_JOBS, Broker, RawMessage, decode_message, queue_path
from synod.celery._leases import Action, Lease, Leases

#: A claim returns as soon as there is a job. It is never abandoned, because its jobs would then wait for their leases to
#: expire. So this bounds the time to stop, and to notice a new queue.
_CLAIM_WAIT_MS = 1_000
#: Maximum number of the log's queues in a claim.
_MAX_SOURCES = 32


class Consumer:
    """Claims jobs on a thread while the prefetch limit has room, and calls `wake` when `take` has something."""

    def __init__(self, broker: Broker, prefetch: int, wake: Callable[[], None]) -> None:
        self._broker, self._prefetch, self._wake = broker, prefetch, wake
        self._leases = Leases(broker.http)
        self._changed = threading.Condition()
        self._queues: deque[str] = deque()
        self._inbox: deque[tuple[str, RawMessage]] = deque()
        #: By delivery tag: the messages in the inbox, and those that the worker has not acknowledged.
        self._unsettled: dict[str, Lease] = {}
        self._error: Exception | None = None
        self._is_closed = False
        self._thread = threading.Thread(target=self._run, name="synod-claims", daemon=True)
        self._thread.start()

    def set_prefetch(self, count: int) -> None:
        with self._changed:
            self._prefetch = count
            self._changed.notify()

    def set_queues(self, queues: Sequence[str]) -> None:
        if len(queues) * len(self._broker.steps) > _MAX_SOURCES:
            raise ValueError(
                f"a worker's queues times the priority_steps must be at most {_MAX_SOURCES}: use fewer steps"
            )
        with self._changed:
            self._queues = deque(queues)
            waiting, self._inbox = list(self._inbox), deque()
            self._accept(waiting)
            self._changed.notify()

    def take(self) -> tuple[str, RawMessage] | None:
        """The next message and its queue. Raises the error that has ended the claims."""
        with self._changed:
            if self._error is not None:
                raise self._error
            self._changed.notify()
            return self._inbox.popleft() if self._inbox else None

    def settle(self, delivery_tag: str, action: Action) -> None:
        with self._changed:
            if (lease := self._unsettled.pop(delivery_tag, None)) is not None:
                self._leases.settle(lease, action)
                self._changed.notify()

    def close(self) -> None:
        """Gives back all messages that are not acknowledged."""
        self._is_closed = True
        self.set_queues([])
        self._thread.join()
        # These may have started, so their next delivery must count as a redelivery.
        for delivery_tag in list(self._unsettled):
            self.settle(delivery_tag, "fail")
        self._leases.close()

    def claim(self, queues: Sequence[str], count: int, wait_ms: int) -> list[tuple[str, RawMessage]]:
        """One attempt to lease messages: by priority, and then in the order of `queues`."""
        sources = {self._broker.queue_name(queue, step): queue for step in self._broker.steps for queue in queues}
        first, *others = sources
        parameters: dict[str, Any] = {"queues": others, "max": count, "wait_ms": wait_ms, "worker": WORKER_NAME}
        claimed = self._broker.http.attempt("POST", f"{queue_path(first)}/claim", **parameters)
        messages = []
        for job in claimed["jobs"]:
            lease = Lease(claimed["queue"], job["receipt"], is_redelivery=job["attempt"] > 1)
            if (message := decode_message(job["entry"])) is None:
                self._leases.settle(lease, "dead-letter")
                continue
            # The publisher's tag would be the same for each delivery, and in each queue.
            message["properties"]["delivery_tag"] = delivery_tag = f"{lease.queue}/{lease.receipt}"
            message["properties"]["delivery_info"]["redelivered"] = lease.is_redelivery
            self._leases.add(lease, claimed["lease_ms"] / 1_000)
            with self._changed:
                self._unsettled[delivery_tag] = lease
            messages.append((sources[lease.queue], message))
        return messages

    def _accept(self, messages: Sequence[tuple[str, RawMessage]]) -> None:
        """Puts messages into the inbox, unless their queue's consumer was cancelled meanwhile."""
        with self._changed:
            for queue, message in messages:
                if queue in self._queues:
                    self._inbox.append((queue, message))
                else:
                    self.settle(message["properties"]["delivery_tag"], "release")

    def _room(self) -> int:
        room = MAX_JOBS - len(self._inbox) if self._queues else 0
        return min(room, self._prefetch - len(self._unsettled)) if self._prefetch else room

    def _fill_inbox(self, queues: Sequence[str], count: int) -> None:
        try:
            self._accept(self.claim(queues, count, _CLAIM_WAIT_MS))
        except SynodError as error:
            if error.reason is not Reason.NOT_FOUND:
                raise
            # After an error Celery would reconnect, which repeats the running tasks of its other queues.
            with self._changed:
                still_consumed = list(self._queues)
            for queue in still_consumed:
                self._broker.create_queue(queue)

    def _run(self) -> None:
        backoff = Backoff()
        while self._error is None:
            with self._changed:
                self._changed.wait_for(lambda: self._is_closed or self._room() > 0)
                if self._is_closed:
                    return
                queues, count = list(self._queues), self._room()
                # The queues take turns.
                self._queues.rotate(-1)
            try:
                self._fill_inbox(queues, count)
                backoff.reset()
            except Exception as error:
                if isinstance(error, SynodError) and not is_final(error):
                    logger.warning("cannot claim tasks, retrying: %s", error)
                    time.sleep(backoff.next())
                else:
                    self._error = error
            if self._inbox or self._error:
                self._wake()
