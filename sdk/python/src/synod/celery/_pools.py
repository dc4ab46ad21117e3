"""Checks a task's lease at the moment when a pool starts it (docs: design/clients.md, "The Celery broker").

Celery has no hook for that moment, so this module wraps methods of the pool. It relies on private attributes of the
prefork pool, which is why the extra pins Celery's minor version.
"""

from __future__ import annotations

from typing import Any

from celery.worker import state

from synod._threads import logger


def _confirm_or_release(request: Any) -> bool:
    if request.message.channel.confirm_or_release(request.message):
        return True
    logger.info("task %s goes back to its queue, because this worker cannot confirm its lease", request.humaninfo())
    state.task_ready(request)
    return False


def guard_in_process_pool(pool: Any) -> None:
    """For solo, threads, gevent and eventlet, which call `accept_callback`, the target and `callback` in a row."""
    apply_async = pool.apply_async

    def apply_guarded(target: Any, *arguments: Any, **options: Any) -> Any:
        on_accepted, on_success = options.get("accept_callback"), options.get("callback")
        if on_accepted is None or on_success is None:
            # This is not a task.
            return apply_async(target, *arguments, **options)
        request, is_confirmed = on_accepted.__self__, False

        def accept(*details: Any) -> None:
            nonlocal is_confirmed
            if is_confirmed := _confirm_or_release(request):
                on_accepted(*details)

        def run(*args: Any, **kwargs: Any) -> Any:
            if not is_confirmed:
                return None
            if request.acknowledged:
                # The task may crash this process, or keep the GIL.
                request.message.channel.wait_for_acks()
            return target(*args, **kwargs)

        def finish(result: Any) -> None:
            if is_confirmed:
                on_success(result)

        return apply_async(run, *arguments, **{**options, "accept_callback": accept, "callback": finish})

    pool.apply_async = apply_guarded


def guard_prefork_pool(pool: Any, hub: Any, semaphore: Any) -> None:
    """Wraps the event loop's callback that sends waiting jobs to idle children. Celery sets it for each connection."""
    send_to_children, waiting = hub.consolidate_callback, pool._pool.outbound_buffer

    def send_confirmed(descriptors: Any) -> None:
        # Each child gets at most one job, from the front.
        confirmed = 0
        while confirmed < min(len(waiting), len(descriptors)):
            job = waiting[confirmed]
            if job._accept_callback is None or _confirm_or_release(job._accept_callback.__self__):
                confirmed += 1
            else:
                del waiting[confirmed]
                job.discard()
                # This may add the next prefetched task to `waiting`.
                semaphore.release()
        send_to_children(descriptors)

    hub.consolidate_callback = send_confirmed


def keep_sent_jobs(pool: Any) -> None:
    """Prevents a repeat at a warm shutdown of the prefork pool.

    `flush` forgets each job whose child has not yet reported its start. If the job is in the child's pipe, it runs all
    the same, and nobody acknowledges it. So such a job counts as accepted during the call.
    """
    flush, jobs = pool.flush, pool._pool._cache

    def flush_unsent() -> None:
        sent = [job for job in jobs.values() if job._write_to is not None and not job._accepted]
        for job in sent:
            job._accepted = True
        try:
            flush()
        finally:
            for job in sent:
                job._accepted = job._time_accepted is not None

    pool.flush = flush_unsent
