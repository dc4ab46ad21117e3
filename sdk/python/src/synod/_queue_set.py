"""Claims and workers, on one queue or several."""

from __future__ import annotations

import inspect
import threading
import time
from collections.abc import Callable, Mapping, Sequence

from synod import _validate
from synod._claims import Claim, ClaimSources
from synod._connection import Connection
from synod._job import MAX_JOBS, Job, decode_jobs
from synod._signals import stop_on_signal
from synod._worker import Worker

#: Seconds that one request waits for a job; well below the timeout of an attempt.
_WAIT_ROUND = 5.0


class QueueSet:
    """Queues that share the slots of a worker: see `Client.queue_set`. A `Queue` is a set of one."""

    def __init__(self, connection: Connection, queues: Sequence[str] | Mapping[str, int]) -> None:
        self._connection = connection
        self._sources = ClaimSources(queues)

    def work(
        self, handler: Callable[[Job], object], *, concurrency: int = 1, stop: threading.Event | None = None
    ) -> None:
        """Calls `handler` for each job, on up to `concurrency` threads, and extends the leases meanwhile.

        A job is acknowledged when the handler returns. If it raises PermanentError the job becomes a dead letter; after
        any other exception it is retried. To have a result in the log exactly once, append it with `ack=job`. If the
        exception is that of an append which the log could not take, as on a full disk, the job has not used an attempt.
        Nor has it after `Snooze`.

        It returns when `stop` is set and the running handlers have finished. Without `stop`, on the main thread, SIGTERM
        and SIGINT do that. It waits for a cluster that is unavailable, and raises other errors, such as NOT_FOUND/QUEUE.
        If a handler does not return after its job's timeout, it finishes the other jobs and raises LEASE_LOST/JOB."""
        if not callable(handler) or inspect.iscoroutinefunction(handler):
            raise TypeError("handler must be a function, and not async: use synod.aio for that")
        if stop is not None and not isinstance(stop, threading.Event):
            raise _validate.wrong_type("stop", "a threading.Event", stop)

        def handle(job: Job) -> None:
            result = handler(job)
            if inspect.isawaitable(result) or inspect.isgenerator(result):
                raise TypeError("the handler returned before it did its work: it must be synchronous")

        worker = Worker(self._connection, self._sources, handle, concurrency)
        if stop is not None:
            return worker.run(stop.is_set)
        with stop_on_signal() as should_stop:
            return worker.run(should_stop)

    def claim(self, max: int = 1, *, wait: float = 0, timeout: float | None = None) -> Sequence[Job]:
        """Leases up to `max` jobs (1 to 1,000) of one queue. If there is none it waits for up to `wait`, and then returns
        an empty list. `timeout` includes the wait; by default it is `wait` plus the client's.

        A lost response uses no attempt of a job: the retry gets the same jobs."""
        count, wait = _validate.integer("max", max, 1, MAX_JOBS), _validate.seconds("wait", wait, allow_zero=True)
        timeout = self._connection.timeout(timeout) + (wait if timeout is None else 0)
        start, wait = time.monotonic(), min(wait, 0.9 * timeout)
        elapsed = 0.0
        with Claim(self._connection, self._sources) as claim:
            while True:
                request = claim.request(count, min(wait - min(elapsed, wait), _WAIT_ROUND))
                response = self._connection.request(self._connection.queues.Claim, request, timeout - elapsed)
                claim.note_response(response)
                elapsed = time.monotonic() - start
                # A used id says nothing about the jobs that are available.
                if response.jobs or elapsed >= (timeout if response.id_used else wait):
                    return decode_jobs(self._connection, response)
