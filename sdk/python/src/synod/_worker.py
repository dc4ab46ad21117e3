"""The worker loop of a queue: claim, run the handler, extend its lease, settle."""

from __future__ import annotations

import threading
import time
import traceback
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from pathlib import PurePath
from typing import Any

from synod import _validate
from synod._claims import Claim, ClaimSources
from synod._connection import Connection, next_timeout
from synod._errors import (
    AttemptError,
    NotAppendedError,
    OutcomeUnknownError,
    PermanentError,
    Reason,
    Resource,
    Snooze,
    SynodError,
    is_final,
)
from synod._job import MAX_JOBS, Job, decode_jobs
from synod._retry import Backoff
from synod._threads import logger
from synod.v1 import queues_pb2

#: Seconds that a claim waits. A worker that stops waits for the response.
_CLAIM_WAIT = 1
_CLAIM_TIMEOUT = 5.0
#: Characters that are sent of each end of a long error.
_ERROR_END_LENGTH = 4_096
#: The part of a lease that a handler may use. The rest is its time to stop, and covers the drift of the clocks.
_USABLE_LEASE = 0.9
#: Seconds before a job is released after an outage, so that it does not run in a tight loop.
_OUTAGE_PAUSE = 1.0
#: After its timeout, a handler has the length of a lease to return, and at least so many seconds.
_STOP_TIME = 5.0
#: The innermost frames of a traceback that a job keeps.
_ERROR_FRAMES = 3

#: How to settle a job: the action of a SettleRequest, or empty for not at all.
_Action = dict[str, Any]
#: Gives a job back without using an attempt.
_RELEASE: _Action = {"release": {}}


class Worker:
    """One run of `Queue.work`. `on_lost` is called with each job whose lease is lost."""

    def __init__(
        self,
        connection: Connection,
        sources: ClaimSources,
        handler: Callable[[Job], object],
        concurrency: int,
        on_lost: Callable[[Job], object] = lambda _: None,
    ) -> None:
        self._connection, self._sources, self._handler, self._on_lost = connection, sources, handler, on_lost
        self._concurrency = _validate.integer("concurrency", concurrency, 1)
        self._running = 0
        self._finished = threading.Condition()
        self._should_stop: Callable[[], bool] = lambda: False
        #: The error for a handler that has not returned after its timeout.
        self._hang: SynodError | None = None

    def run(self, should_stop: Callable[[], bool]) -> None:
        """Works until it should stop, a claim fails permanently or a handler hangs, then waits for the other handlers."""
        self._should_stop = lambda: self._hang is not None or should_stop()
        try:
            with Claim(self._connection, self._sources) as claim:
                self._claim_until_stopped(claim)
        finally:
            self._should_stop = lambda: True
            with self._finished:
                self._finished.wait_for(lambda: not self._running)
        if self._hang is not None:
            raise self._hang

    def _claim_until_stopped(self, claim: Claim) -> None:
        connection, scope, backoff, is_failing = self._connection, self._connection.scope(), Backoff(), False
        timeout = _CLAIM_TIMEOUT
        while True:
            with self._finished:
                self._finished.wait_for(lambda: self._running < self._concurrency)
                free = min(self._concurrency - self._running, MAX_JOBS)
            if self._should_stop():
                return
            request = claim.request(free, _CLAIM_WAIT)
            sent_at = time.monotonic()
            try:
                response = connection.attempt(scope, connection.queues.Claim, request, timeout)[0]
            except AttemptError as failed:
                timeout = next_timeout(timeout, failed.reason)
                if failed.is_final:
                    raise failed.error() from None
                if not is_failing:
                    logger.warning(
                        "cannot claim jobs of the queue %s, retrying: %s", self._sources.names, failed.error()
                    )
                is_failing = True
                scope.sleep(backoff.next(failed.retry_after))
                continue
            backoff, is_failing = Backoff(), False
            claim.note_response(response)
            leased_at = sent_at + response.waited.ToTimedelta().total_seconds()
            for job in decode_jobs(connection, response):
                with self._finished:
                    connection.workers.run(partial(self._process, job, leased_at))
                    self._running += 1

    def _process(self, job: Job, leased_at: float) -> None:
        """`leased_at` is the earliest start of the job's lease."""
        action: _Action = {}
        finish = partial(self._finish, job, threading.Lock())
        try:
            if is_late := time.monotonic() >= leased_at + job.lease * _USABLE_LEASE:
                logger.warning("job %d in the queue %s arrived too late for its lease", job.entry.index, job.queue)
            action = _RELEASE if is_late or self._should_stop() else self._run_leased(job, leased_at, finish)
        finally:
            finish(action)

    def _finish(self, job: Job, once: threading.Lock, action: _Action) -> None:
        """Settles a job and frees its slot. A handler that returns after it was given up finds `once` taken."""
        if not once.acquire(blocking=False):
            return
        try:
            if action and not job._is_acked():
                self._settle(job, action)
        finally:
            with self._finished:
                self._running -= 1
                self._finished.notify()

    def _run_leased(self, job: Job, leased_at: float, finish: Callable[[_Action], None]) -> _Action:
        """Runs the handler while another thread extends the lease. That thread calls `finish` if the handler hangs."""
        done = threading.Event()
        after_loss: _Action = {}

        def keep_lease() -> None:
            after_loss.update(self._keep_lease(job, leased_at, done))
            if not done.is_set() and not job._is_acked():
                job.lease_lost.set()
                self._on_lost(job)
                logger.warning("job %d in the queue %s has lost its lease", job.entry.index, job.queue)
            if not done.wait(leased_at + job.timeout + max(job.lease, _STOP_TIME) - time.monotonic()):
                self._stop_for_hang(job)
                finish(after_loss)

        self._connection.workers.run(keep_lease)
        try:
            action = self._handle(job)
        finally:
            done.set()
        # A handler that was told to stop may return without having done the job.
        return after_loss if job.lease_lost.is_set() else action

    def _stop_for_hang(self, job: Job) -> None:
        """Only the end of the process stops a thread, and each further attempt at the job would take another slot."""
        text = f"the handler of job {job.entry.index} in the queue {job.queue} has not stopped after its timeout"
        logger.error("%s, so the worker ends when its other jobs are finished", text)
        self._hang = SynodError(Reason.LEASE_LOST, f"{text}: restart the process", resource=Resource.JOB)

    def _handle(self, job: Job) -> _Action:
        """Runs the handler, and returns how to settle the job."""
        try:
            try:
                self._handler(job)
            finally:
                unseen_error = job._wait_for_acks()
            # The handler has not waited for the append of its result. The job must not be acknowledged without it.
            if unseen_error is not None:
                raise unseen_error
        except Snooze as snooze:
            return {"release": {"delay": snooze.delay}}
        except BaseException as error:
            if not job.lease_lost.is_set():
                text = "attempt %d of job %d in the queue %s failed"
                logger.warning(text, job.attempt, job.entry.index, job.queue, exc_info=True)
            if not isinstance(error, PermanentError) and any(map(_is_outage, (error, error.__cause__))):
                time.sleep(_OUTAGE_PAUSE)
                return _RELEASE
            message = shorten_error(_describe(error)).encode(errors="replace").decode()
            return {"dead_letter" if isinstance(error, PermanentError) else "fail": {"error": message}}
        return {"ack": {}}

    def _keep_lease(self, job: Job, leased_at: float, done: threading.Event) -> _Action:
        """Extends the lease until the job is done or times out, or the lease is lost or about to expire."""
        extend, usable = {"extend": {"lease": timedelta(seconds=job.lease)}}, job.lease * _USABLE_LEASE
        backoff, due, has_tried = Backoff(), leased_at + job.lease / 3, False
        end = leased_at + job.timeout - min(job.lease, job.timeout) * (1 - _USABLE_LEASE)
        while not done.wait(min(due, leased_at + usable, end) - time.monotonic()) and not job._is_acked():
            sent_at = time.monotonic()
            if sent_at >= end:
                return {"fail": {"error": "the attempt timed out"}}
            if sent_at >= leased_at + usable:
                # If this process has stalled, the job may be the cause, so its attempt counts.
                return _RELEASE if has_tried else {}
            try:
                if self._send(job, extend, min(leased_at + usable, end) - sent_at):
                    leased_at, backoff, due, has_tried = sent_at, Backoff(), sent_at + job.lease / 3, False
                    continue
                # An append that acknowledges the job also invalidates its receipt.
                if not job._may_be_acked():
                    # The group of a cancelled job waits for this.
                    return _RELEASE
            except SynodError as error:
                if is_final(error):
                    break
            due, has_tried = time.monotonic() + backoff.next(), True
        return {}

    def _settle(self, job: Job, action: _Action) -> None:
        """Retries until the worker stops: a receipt outlives its lease."""
        backoff = Backoff()
        while True:
            try:
                self._send(job, action, None)
                return
            except SynodError as error:
                if is_final(error) or self._should_stop():
                    text = "cannot settle job %d in the queue %s, so it may be delivered again: %s"
                    logger.warning(text, job.entry.index, job.queue, error)
                    return
            time.sleep(backoff.next())

    def _send(self, job: Job, action: _Action, timeout: float | None) -> bool:
        """Returns whether the receipt was valid."""
        request = queues_pb2.SettleRequest(queue=job.queue, receipts=[job.receipt], **action)
        return not self._connection.request(self._connection.queues.Settle, request, timeout).lost


def _describe(error: BaseException) -> str:
    """The type and the message of an exception, and a line for each of the innermost frames of the application."""
    name, message = type(error).__name__, str(error)
    if isinstance(error, PermanentError):
        return message or name
    if isinstance(error, BaseExceptionGroup):
        # The message of a group, such as "unhandled errors in a TaskGroup", does not say what has failed.
        return f"{_describe(error.exceptions[0])}\nin {name}: {message}"
    frames = [
        f"{PurePath(frame.f_code.co_filename).name}:{line} in {frame.f_code.co_name}"
        for frame, line in traceback.walk_tb(error.__traceback__)
        if not str(frame.f_globals.get("__name__")).startswith(("synod.", "concurrent.futures."))
    ]
    return "\n".join([f"{name}: {message}" if message else name, *frames[-_ERROR_FRAMES:]])


def shorten_error(text: str) -> str:
    """Both ends of a long error. The member chooses the lines to keep."""
    start, rest = text[:_ERROR_END_LENGTH], text[_ERROR_END_LENGTH:]
    return start + rest[-_ERROR_END_LENGTH:]


def _is_outage(error: BaseException | None) -> bool:
    """Whether an append failed because the log could not take it now."""
    return isinstance(error, (NotAppendedError, OutcomeUnknownError)) and not is_final(error)
