"""Prefetches the messages of a channel's durable queues."""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any
from uuid import uuid4

from synod._errors import Reason, SynodError, is_final
from synod._job import WORKER_NAME
from synod._retry import Backoff
from synod._threads import logger
from synod.celery._broker import MAX_JOBS, Broker, RawMessage, decode_message, queue_path
from synod.celery._http import HttpClient
from synod.celery._leases import Action, Lease, Leases

#: A claim returns as soon as there is a job. This bounds the time to stop, and to notice a new queue.
_CLAIM_WAIT_MS = 1_000
#: Seconds between two looks for warnings about leases, while the prefetch limit has no room.
_WARNING_POLL = 1


class _Claims:
    """One thread's claims. They share an id until it has leased jobs, so the next claim recovers a lost response."""

    def __init__(self, http: HttpClient) -> None:
        self._http, self._id = http, uuid4().hex
        #: The log's queues in which a failed request may have leased jobs.
        self._in_doubt: Sequence[str] = ()

    def _send(self, sources: Sequence[str], **fields: Any) -> Any:
        first, *others = sources
        return self._http.attempt("POST", f"{queue_path(first)}/claim", queues=others, id=self._id, **fields)

    def claim(self, sources: Sequence[str], count: int, wait_ms: int) -> Any:
        if not set(sources).issuperset(self._in_doubt):
            self.cancel()
        try:
            claimed = self._send(sources, max=count, wait_ms=wait_ms, worker=WORKER_NAME)
        except SynodError as error:
            if not is_final(error):
                self._in_doubt = sources
            raise
        if claimed["id_used"]:
            self._id, self._in_doubt = uuid4().hex, ()
        return claimed

    def cancel(self) -> None:
        """Gives back the jobs of a lost response. If this fails too, their leases expire."""
        if self._in_doubt:
            with suppress(SynodError):
                self._send(self._in_doubt, cancel="true")
            self._id, self._in_doubt = uuid4().hex, ()


class Consumer:
    """Claims jobs on a thread while the prefetch limit has room, and calls `wake` when `take` has something."""

    def __init__(self, broker: Broker, prefetch: int, order: str, wake: Callable[[], None]) -> None:
        self._broker, self._prefetch, self._order, self._wake = broker, prefetch, order, wake
        self.leases = Leases(broker.http)
        self._prefetches, self._gets = _Claims(broker.http), _Claims(broker.http)
        self._changed = threading.Condition()
        self._queues: deque[str] = deque()
        self._inbox: deque[tuple[str, RawMessage]] = deque()
        #: By delivery tag: the messages in the inbox, and those that the worker has not acknowledged.
        self._unsettled: dict[str, Lease] = {}
        self._error: Exception | None = None
        self._is_closed = False
        self._thread = threading.Thread(target=self._run, name="synod-claims", daemon=True)

    def start(self) -> None:
        """Called at each wait for messages. An earlier claim would know only the first queue, and not the prefetch limit."""
        if self._thread.ident is None:
            self._thread.start()

    def set_prefetch(self, count: int) -> None:
        with self._changed:
            self._prefetch = count
            self._changed.notify()

    def set_queues(self, queues: Sequence[str]) -> None:
        with self._changed:
            self._queues = deque(sorted(queues) if self._order == "sorted" else queues)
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
                self.leases.settle(lease, action)
                self._changed.notify()

    def may_start(self, delivery_tag: str) -> bool:
        lease = self._unsettled.get(delivery_tag)
        return lease is not None and self.leases.may_start(lease)

    def close(self) -> None:
        """Gives back all messages that are not acknowledged."""
        self._is_closed = True
        self.set_queues([])
        if self._thread.ident is not None:
            self._thread.join()
        self._prefetches.cancel()
        self._gets.cancel()
        # These may have started, so their next delivery must count as a redelivery.
        for delivery_tag in list(self._unsettled):
            self.settle(delivery_tag, "fail")
        self.leases.close()

    def get(self, queue: str) -> RawMessage | None:
        """Claims a message without waiting for one."""
        self.leases.log_warnings()
        claimed = self._claim(self._gets, [queue], 1, 0)
        return claimed[0][1] if claimed else None

    def _claim(self, claims: _Claims, queues: Sequence[str], count: int, wait_ms: int) -> list[tuple[str, RawMessage]]:
        """One attempt to lease messages: by priority, and then in the order of `queues`."""
        sources = {self._broker.queue_name(queue, step): queue for step in self._broker.steps for queue in queues}
        sent_at = time.monotonic()
        claimed = claims.claim(list(sources), count, wait_ms)
        messages = []
        for job in claimed["jobs"]:
            leased_at = sent_at + claimed["waited_ms"] / 1_000
            seconds, deadline = claimed["lease_ms"] / 1_000, leased_at + claimed["timeout_ms"] / 1_000
            lease = Lease(claimed["queue"], job["receipt"], job["attempt"] > 1, seconds, leased_at, deadline)
            if (message := decode_message(job["entry"])) is None:
                self.leases.settle(lease, "dead-letter")
                continue
            # The publisher's tag would be the same for each delivery, and in each queue.
            message["properties"]["delivery_tag"] = delivery_tag = f"{lease.queue}/{lease.receipt}"
            message["properties"]["delivery_info"]["redelivered"] = lease.is_redelivery
            self.leases.add(lease)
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
        self._broker.declare_postponed()
        queues = [queue for queue in queues if not self._broker.is_postponed(queue)]
        # After an outage the settlements go first, or this worker would claim the tasks that it has just run.
        if self.leases.is_cut_off or not queues:
            time.sleep(0.1)
            return
        try:
            self._accept(self._claim(self._prefetches, queues, count, _CLAIM_WAIT_MS))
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
            self.leases.log_warnings()
            with self._changed:
                if not self._changed.wait_for(lambda: self._is_closed or self._room() > 0, _WARNING_POLL):
                    continue
                if self._is_closed:
                    return
                queues, count = list(self._queues), self._room()
                if self._order == "round_robin":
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
