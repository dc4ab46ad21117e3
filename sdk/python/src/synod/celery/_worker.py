"""What a worker needs beyond the transport."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from celery import bootsteps
from celery.concurrency import prefork
from celery.utils.nodenames import worker_direct
from celery.worker.consumer import Connection, Mingle
from kombu.exceptions import OperationalError

from synod._errors import SynodError
from synod._threads import logger
from synod.celery import _pools
from synod.celery._broker import TRANSIENT_TYPE, Broker
from synod.celery._transport import Transport


@contextmanager
def _optional(activity: str) -> Iterator[None]:
    """Lets the worker start although an activity fails, as on a full disk."""
    try:
        yield
    except (OperationalError, SynodError) as error:
        logger.warning("the worker starts without %s: %s", activity, error)


def check_retention(broker: Broker) -> None:
    """Warns unless the namespace's messages expire. Even an idle worker sends a heartbeat every two seconds."""
    status, message_type = broker.http.request("GET", "status"), broker.message_type()
    rules = status["retention_rules"]
    # The rule for the type decides, then that for the category, and then that for all categories.
    applicable = [rule for rule in rules if message_type in rule["types"]]
    for category in (broker.namespace, None):
        applicable += [rule for rule in rules if not rule["types"] and rule.get("category") == category]
    if message_type == TRANSIENT_TYPE and not applicable:
        return
    rule = applicable[0] if applicable else {}
    default_limits = status["settings"].get("retention", {}).keys() & {"entries", "bytes", "age_ms"}
    if "max_age_ms" in rule or "keep_last" in rule or (rule.get("truncate") and default_limits):
        return
    logger.warning(
        "the log keeps finished tasks and heartbeats forever, so its disk will fill up: add the retention rule "
        "{types: [%s], maxAge: 1h} to the log's other rules; it removes no unfinished task",
        message_type,
    )


def _delete_abandoned_direct_queues(broker: Broker, app: Any, hostname: str) -> None:
    """Pods get new names, so their `worker_direct` queues would use up the log's.

    Deleting an empty queue is safe even if its worker was only too busy to reply: the next task or claim creates it again.
    """
    suffix = worker_direct("").name
    others = {queue for queue in broker.queues() if queue.endswith(suffix)} - {worker_direct(hostname).name}
    if others:
        in_use = {worker_direct(name).name for reply in app.control.ping() for name in reply}
        for queue in others - in_use:
            broker.delete_queue(queue, if_empty=True)


class WorkerStep(bootsteps.StartStopStep):
    """A step of Celery's consumer. It does nothing with another broker."""

    requires = (Connection,)

    def __init__(self, consumer: Any, **options: Any) -> None:
        super().__init__(consumer, **options)
        self.enabled = isinstance(consumer.conninfo.transport, Transport)
        self._is_prefork = isinstance(consumer.pool, prefork.TaskPool)
        self._has_started = False

    def create(self, consumer: Any) -> None:
        # Celery leaves acknowledgements to its event loop, which a task of the solo pool blocks. Ours are thread-safe.
        consumer.call_soon_ack = lambda settle, *args, **kwargs: settle(*args, **kwargs)
        if not self._is_prefork:
            _pools.guard_in_process_pool(consumer.pool)

    def include(self, consumer: Any) -> bool:
        """Puts this step right after the connection. A step cannot declare that others depend on it."""
        if not super().include(consumer):
            return False
        position = next(number for number, step in enumerate(consumer.steps) if isinstance(step, Connection))
        consumer.steps.insert(position + 1, consumer.steps.pop())
        return True

    def start(self, consumer: Any) -> None:
        """Runs for each connection."""
        broker = consumer.connection.transport.broker
        broker.is_worker = True
        if self._has_started:
            return
        self._has_started = True
        if self._is_prefork and consumer.hub is not None:
            _pools.keep_sent_jobs(consumer.pool)
        for step in consumer.steps:
            if isinstance(step, Mingle):
                step.sync = _optional("the other workers' lists of revoked tasks")(step.sync)
        with _optional("checking the retention rules"):
            check_retention(broker)
        if consumer.app.conf.worker_direct:
            with _optional("deleting the direct queues of former workers"):
                _delete_abandoned_direct_queues(broker, consumer.app, consumer.hostname)

    def register_with_event_loop(self, consumer: Any, hub: Any) -> None:
        if self._is_prefork:
            _pools.guard_prefork_pool(consumer.pool, hub, consumer.controller.semaphore)
