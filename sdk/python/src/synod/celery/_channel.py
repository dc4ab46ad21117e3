"""A channel of kombu: declarations, routing and acknowledgements.

A durable queue consists of the log's queues. A temporary one (exclusive, or deleted automatically) is only a position in
this process, from which it subscribes, so a worker that dies leaves nothing behind.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from queue import Empty
from typing import Any

from celery import current_app
from celery.utils.nodenames import WORKER_DIRECT_EXCHANGE, worker_direct
from kombu.transport import virtual

from synod._errors import Reason, SynodError, is_final
from synod.celery import _revocations
from synod.celery._broker import Binding, Broker, RawMessage, decode_message
from synod.celery._consumer import Consumer
from synod.celery._leases import Action
from synod.celery._listener import Listener


def _is_dispensable(exchange: str, routing_key: str, error: SynodError) -> bool:
    """Whether to drop a monitoring event that the log has not taken.

    Celery would block its event loop to retry a heartbeat, and collect all events in memory while the disk is full.
    """
    if exchange != current_app.conf.event_exchange or is_final(error):
        return False
    return routing_key.startswith("worker.") or error.reason is Reason.DISK_FULL


class Channel(virtual.Channel):
    """Only the thread that uses the connection calls its methods, except those that start and settle a message."""

    supports_fanout = True
    #: Unacknowledged messages are still jobs, and must not be published again.
    do_restore = False

    def __init__(self, connection: Any, **options: Any) -> None:
        super().__init__(connection, **options)
        self._broker: Broker = connection.broker
        self._positions: dict[str, int] = connection.positions
        self._temporary: set[str] = connection.temporary_queues
        self._process = os.getpid()
        self._consumer: Consumer | None = None
        self._listeners: dict[str, Listener] = {}
        self._no_ack: dict[str, bool] = {}

    def _new_queue(self, queue: str, auto_delete: bool = False, exclusive: bool = False, **_: Any) -> None:
        # With `control_queue_durable` and `event_queue_durable`, Celery relies on the broker to expire these queues.
        expires = queue.endswith(".pidbox") or queue.startswith(f"{current_app.conf.event_queue_prefix}.")
        if auto_delete or exclusive or expires or queue in self._temporary:
            self._temporary.add(queue)
            self._position(queue)
        else:
            self._broker.create_queue(queue)

    def _position(self, queue: str) -> int:
        """The index up to which a temporary queue has delivered. A new one starts at the end of the log."""
        position = self._positions.get(queue)
        return self._positions.setdefault(queue, self._broker.tail()) if position is None else position

    def _has_queue(self, queue: str, **_: Any) -> bool:
        return queue in self._temporary or self._broker.has_queue(queue)

    def _size(self, queue: str) -> int:
        return 0 if queue in self._temporary else self._broker.size(queue)

    def _purge(self, queue: str) -> int:
        if queue not in self._temporary:
            return self._broker.purge(queue)
        self._positions[queue] = self._broker.tail()
        return 0

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> None:
        if queue in self._temporary:
            self._positions.pop(queue, None)
        elif self._broker.delete_queue(queue, if_empty):
            # Otherwise kombu would skip the queue's next declaration.
            self.connection.client.declared_entities.clear()
        else:
            return
        for exchange, routing_key, arguments in list(self.state.queue_bindings(queue)):
            self.queue_unbind(queue, exchange, routing_key, arguments)

    def _queue_bind(self, exchange: str, routing_key: str, pattern: str | None, queue: str) -> None:
        if queue not in self._temporary:
            self._store_binding(exchange, (routing_key, pattern, queue), True)
        elif queue in self._listeners:
            self._listen(queue)

    def queue_unbind(self, queue: str, exchange: str, routing_key: str = "", arguments: Any = None, **_: Any) -> None:
        super().queue_unbind(queue, exchange, routing_key, arguments)
        if queue not in self._temporary:
            binding = self.typeof(exchange).prepare_bind(queue, exchange, routing_key, arguments)
            self._store_binding(exchange, binding, False)

    def _store_binding(self, exchange: str, binding: Binding, is_bound: bool) -> None:
        if exchange == WORKER_DIRECT_EXCHANGE.name:
            # The queue follows from the routing key. A record for each worker's name would be kept forever.
            return
        routing_key, pattern, queue = binding
        if self.typeof(exchange).type == "fanout":
            # For a producer that does not know the exchange's type.
            pattern = ".*"
        self._broker.set_binding(exchange, (routing_key, pattern, queue), is_bound)

    def basic_publish(self, message: RawMessage, exchange: str, routing_key: str, **_: Any) -> None:
        self._inplace_augment_message(message, exchange, routing_key)
        try:
            self._publish(message, exchange, routing_key)
        except SynodError as error:
            if not _is_dispensable(exchange, routing_key, error):
                raise

    def _publish(self, message: RawMessage, exchange: str, routing_key: str) -> None:
        is_task = "task" in message["headers"]
        queues = self._durable_queues(exchange, routing_key, is_task) if exchange else {routing_key}
        priority = self._get_message_priority(message)
        tags = [self._broker.queue_tag(queue, priority) for queue in queues]
        if exchange:
            tags.append(self._broker.exchange_tag(exchange))
        if is_task and queues:
            tags += _revocations.task_tags(self._broker, message)
        # Any other message may be a reply to a temporary queue of another process, which must not become durable.
        required = queues - self._temporary if is_task else queues & self._broker.declared
        self._broker.publish(message, tags, required, priority)
        is_command = exchange.endswith(".pidbox") and not exchange.startswith("reply.") if exchange else False
        if is_command:
            _revocations.follow_command(self._broker, message)

    def _durable_queues(self, exchange: str, routing_key: str, is_task: bool) -> set[str]:
        if exchange == WORKER_DIRECT_EXCHANGE.name:
            return {worker_direct(routing_key).name}
        # A task must not miss a queue whose binding has expired. Remote control and events go to temporary queues, whose
        # bindings are not stored, so they keep working.
        stored = self._broker.all_bindings(exchange) if is_task else self._broker.bindings(exchange)
        declared = self.state.exchanges.get(exchange, {})
        bindings: set[Binding] = set(declared.get("table", ())) | stored
        # A producer need not have declared the exchange. Only the bindings of a direct exchange lack patterns.
        kind = self.typeof(exchange, "topic" if any(pattern for _, pattern, _ in bindings) else "direct")
        return set(kind.lookup(bindings, exchange, routing_key, None)) - self._temporary

    def basic_consume(
        self, queue: str, no_ack: bool, callback: Callable[[Any], None], consumer_tag: str, **options: Any
    ) -> None:
        super().basic_consume(queue, no_ack, callback, consumer_tag, **options)
        self._no_ack[queue] = no_ack
        if queue in self._temporary:
            self._listen(queue)
        else:
            self._update_consumer()

    def basic_cancel(self, consumer_tag: str) -> None:
        queue = self._tag_to_queue.get(consumer_tag)
        super().basic_cancel(consumer_tag)
        if queue in self._listeners:
            self._listeners.pop(queue).close()
            self._positions.pop(queue, None)
        elif self._consumer is not None:
            self._update_consumer()

    def _ensure_consumer(self) -> Consumer:
        if self._consumer is None:
            self._consumer = Consumer(
                self._broker, self.qos.prefetch_count, self.connection.order, self.connection.wake
            )
        return self._consumer

    def _update_consumer(self) -> None:
        self.connection.wake()
        queues = [queue for queue in dict.fromkeys(self._active_queues) if queue not in self._temporary]
        self._ensure_consumer().set_queues(queues)

    def _listen(self, queue: str) -> None:
        if queue in self._listeners:
            self._listeners[queue].close()
        after = self._position(queue)
        self._listeners[queue] = Listener(self._broker.http, self._tags(queue), after, self.connection.wake)

    def _tags(self, queue: str) -> list[str]:
        """The tags of the messages that a temporary queue may get."""
        exchanges = {self._broker.exchange_tag(binding.exchange) for binding in self.state.queue_bindings(queue)}
        return [*exchanges, *(self._broker.queue_tag(queue, step) for step in self._broker.steps)]

    def _receive(self, queue: str, entry: dict[str, Any]) -> RawMessage | None:
        """Moves a temporary queue past an entry, and returns the message if it is routed to that queue."""
        if entry["index"] <= self._positions.get(queue, 0):
            return None
        self._positions[queue] = entry["index"]
        if (message := decode_message(entry)) is None:
            return None
        route = message["properties"]["delivery_info"]
        route["temporary_queue"] = queue
        return message if queue in self._lookup(route["exchange"], route["routing_key"]) else None

    def deliver_next(self) -> bool:
        """Passes one message to its consumer. Returns False if none has arrived."""
        if self._consumer is not None:
            self._consumer.start()
        for queue, listener in self._listeners.items():
            while (entry := listener.take()) is not None:
                if (message := self._receive(queue, entry)) is not None:
                    self.connection._deliver(message, queue)
                    return True
        if self._consumer is None or (taken := self._consumer.take()) is None:
            return False
        queue, message = taken
        if self._no_ack[queue]:
            message["properties"]["delivery_info"]["no_ack"] = True
            self._settle(message["properties"]["delivery_tag"], "ack")
        self.connection._deliver(message, queue)
        return True

    def _get(self, queue: str, timeout: float | None = None) -> RawMessage:
        if queue in self._temporary:
            for entry in self._broker.read(self._tags(queue), self._position(queue)):
                if (message := self._receive(queue, entry)) is not None:
                    return message
        elif (message := self._ensure_consumer().get(queue)) is not None:
            return message
        raise Empty

    def basic_get(self, queue: str, no_ack: bool = False, **options: Any) -> Any:
        message = super().basic_get(queue, no_ack, **options)
        if message is not None and no_ack:
            self._settle(message.delivery_tag, "ack")
        return message

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        super().basic_qos(prefetch_size, prefetch_count, apply_global)
        if self._consumer is not None:
            self._consumer.set_prefetch(prefetch_count)

    def confirm_or_release(self, message: Any) -> bool:
        """Whether the task in a delivered message may start now. If not, it goes back to its queue."""
        has_no_lease = "temporary_queue" in message.delivery_info or "no_ack" in message.delivery_info
        if has_no_lease or (self._consumer is not None and self._consumer.may_start(message.delivery_tag)):
            return True
        self._settle(message.delivery_tag, "release")
        self.qos.ack(message.delivery_tag)
        return False

    def wait_for_acks(self) -> None:
        if self._consumer is not None:
            self._consumer.leases.wait_for_acks()

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        self._settle(delivery_tag, "ack")
        super().basic_ack(delivery_tag)

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        if not requeue:
            self._settle(delivery_tag, "ack")
        super().basic_reject(delivery_tag, requeue)

    def _restore(self, message: Any) -> None:
        """Requeues a message. For a temporary queue that means to publish it again, to that queue alone."""
        if (queue := message.delivery_info.get("temporary_queue")) is None:
            self._settle(message.delivery_tag, "fail")
            return
        again = message.serializable()
        again["properties"]["delivery_info"].update(exchange="", routing_key=queue, redelivered=True)
        self._broker.publish(again, [self._broker.queue_tag(queue, 0)])

    def _settle(self, delivery_tag: str, action: Action) -> None:
        if self._consumer is not None:
            self._consumer.settle(delivery_tag, action)

    def close(self) -> None:
        if self._process != os.getpid():
            # The leases, threads and subscriptions belong to the parent process.
            self._consumer, self._listeners = None, {}
        super().close()
        if self._consumer is not None:
            self._consumer.close()
            self._consumer = None
