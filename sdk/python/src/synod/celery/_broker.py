"""How queues, exchanges and bindings are stored in the log. With the namespace `celery`:

| Celery                             | the log                                                          |
|------------------------------------|------------------------------------------------------------------|
| a message                          | a transient entry, whose due time is its ETA                     |
| a queue, for each step of priority | the queue `celery/NAME/STEP` of the tag `celery:queue/NAME/STEP` |
| an exchange                        | the tag `celery:exchange/NAME`, to which temporary queues listen |
| its bindings of durable queues     | the stream `celery.bindings:NAME`                                |
| a task's id                        | the tag `celery:task/HASH`, by which a revocation finds the task |
| a task's stamps                    | the tag `celery:task/stamped`, likewise                          |
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator, Sequence
from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote
from uuid import uuid4
from zlib import crc32

from kombu.utils import json

from synod._errors import Reason, Resource, SynodError
from synod._threads import logger
from synod.celery._http import HttpClient

#: A message as kombu's virtual transports have it: its body, headers and properties.
RawMessage = dict[str, Any]
#: A routing key, the pattern for it in a topic exchange, and a queue.
Binding = tuple[str, str | None, str]

#: Maximum number of jobs in a request. Their receipts must fit into a URL.
MAX_JOBS = 100
#: Celery has its own time limits and retries, so the log's apply only to a task that keeps crashing its workers.
_QUEUE_OPTIONS = {"timeout_ms": 30 * 86_400_000, "max_attempts": 1_000, "max_backoff_ms": 10_000}
#: The property in which a message keeps its idempotency key after a failed publication.
_RETRY_KEY = "synod_retry_key"
#: The log's limit. A member closes the connection during a much larger request, which would look like an outage.
_MAX_MESSAGE_BYTES = 1 << 20
#: Tasks share so many tags for their ids. A tag for each would make a stream of every task.
_TASK_TAGS = 256
#: The log removes entries of this type after an hour, unless they are unfinished jobs. It does so from this format level on.
TRANSIENT_TYPE, _TRANSIENT_LEVEL = "synod.transient", 13
#: Seconds between a worker's attempts to declare something on a full disk.
_DECLARATION_INTERVAL = 5


def queue_path(name: str) -> str:
    """The path of one of the log's queues."""
    return f"queues/{quote(name, safe='')}"


def decode_message(entry: dict[str, Any]) -> RawMessage | None:
    """The message in an entry; None for a tombstone, or for what another program has appended."""
    try:
        message: RawMessage = json.loads(entry["text"])
        return message if "routing_key" in message["properties"]["delivery_info"] else None
    except ValueError, KeyError, TypeError:
        return None


def due_time(message: RawMessage) -> datetime | None:
    """A future ETA. One without a time zone is in UTC, as it is for the worker."""
    try:
        eta = datetime.fromisoformat(message["headers"]["eta"])
    except ValueError, KeyError, TypeError:
        return None
    if eta.tzinfo is None:
        eta = eta.replace(tzinfo=UTC)
    return eta.astimezone(UTC) if eta > datetime.now(UTC) else None


class Broker:
    """The requests of one namespace."""

    def __init__(self, http: HttpClient, namespace: str, steps: Sequence[int], lease: float) -> None:
        self.http, self.namespace, self.steps, self._lease = http, namespace, sorted(steps), lease
        #: The durable queues that this connection has declared.
        self.declared: set[str] = set()
        #: A worker must start on a full disk, because only finished tasks free space.
        self.is_worker = False
        #: A worker's declarations that a full disk has rejected, by queue or by exchange and binding.
        self._postponed: dict[object, Callable[[], object]] = {}
        self._declare_at = 0.0
        self._message_type: str | None = None

    def message_type(self) -> str:
        """The type of new messages. They are transient, unless the log has a retention rule for this namespace."""
        if self._message_type is None:
            status, own_type = self.http.request("GET", "status"), f"{self.namespace}.message"
            rules = status["retention_rules"]
            has_rule = any(own_type in rule["types"] or rule.get("category") == self.namespace for rule in rules)
            can_be_transient = status["settings"].get("format_level", 0) >= _TRANSIENT_LEVEL
            self._message_type = TRANSIENT_TYPE if can_be_transient and not has_rule else own_type
        return self._message_type

    def queue_name(self, queue: str, step: int) -> str:
        return f"{self.namespace}/{queue}/{step}"

    def _step(self, priority: int) -> int:
        return max((step for step in self.steps if step <= priority), default=self.steps[0])

    def queue_tag(self, queue: str, priority: int) -> str:
        return f"{self.namespace}:queue/{queue}/{self._step(priority)}"

    def tag_of_step(self, name: str) -> str:
        """The tag of the log's queue with this name."""
        return f"{self.namespace}:queue/{name.removeprefix(f'{self.namespace}/')}"

    def task_tag(self, task_id: str) -> str:
        return f"{self.namespace}:task/{crc32(task_id.encode()) % _TASK_TAGS}"

    def task_group_tag(self, group: str) -> str:
        return f"{self.namespace}:task/{group}"

    def exchange_tag(self, exchange: str) -> str:
        return f"{self.namespace}:exchange/{exchange}"

    def tail(self) -> int:
        return int(self.http.request("GET", "tail")["last_index"])

    def publish(
        self, message: RawMessage, tags: Sequence[str], queues: Collection[str] = (), priority: int = 0
    ) -> None:
        """Appends a message once, also if the request has to be retried. Those of `queues` that are missing are created.

        Their existence is a precondition of the append, because a new queue skips all earlier entries.
        """
        parameters: dict[str, Any] = {"type": self.message_type(), "tags": tags}
        parameters["required_queues"] = [self.queue_name(queue, self._step(priority)) for queue in queues]
        if (due := due_time(message)) is not None:
            parameters["due_time"] = due.isoformat()
        key = message["properties"].pop(_RETRY_KEY, None) or uuid4().hex
        body = json.dumps(message).encode()
        if len(body) > _MAX_MESSAGE_BYTES:
            raise SynodError(
                Reason.TOO_LARGE,
                f"the message has {len(body)} bytes, and the limit is 1 MiB: store the data elsewhere, and pass its name",
            )
        try:
            while not self._append(body, key, parameters):
                for queue in queues:
                    self._create_steps(queue)
        except SynodError:
            # kombu retries on a new connection, but with the same dictionary of properties.
            message["properties"][_RETRY_KEY] = key
            raise

    def _append(self, body: bytes, key: str, parameters: dict[str, Any]) -> bool:
        """Returns False if a queue is missing."""
        # Only finished tasks free a full disk, so a task that sends another uses the space that the log keeps for workers.
        queues = parameters["required_queues"]
        as_worker = {"ack.queue": queues[0], "ack.keep_leases": "true"} if queues else None
        try:
            self.http.request("POST", "entries", body, key, as_worker, **parameters)
        except SynodError as error:
            if (error.reason, error.resource) == (Reason.NOT_FOUND, Resource.QUEUE):
                return False
            # A conflict means that an earlier publication has succeeded, which differed in its delivery tag.
            if (error.reason, error.resource) != (Reason.CONFLICT, Resource.KEY):
                raise
        return True

    def read(self, tags: Sequence[str], after: int, retained_only: bool = True) -> Iterator[dict[str, Any]]:
        """The entries that have any of these tags. Without `retained_only`, raises if some may have expired."""
        parameters = selection(tags, after + 1, retained_only)
        while True:
            page = self.http.request("GET", "entries", **parameters)
            yield from page["entries"]
            if not page["more"]:
                return
            parameters |= {"from": 0, "position": page["position"]}

    def _status(self, queue: str, step: int) -> dict[str, Any] | None:
        """The counts of one of the log's queues; None if it does not exist."""
        try:
            return dict(self.http.request("GET", queue_path(self.queue_name(queue, step)))["queue"])
        except SynodError as error:
            if error.reason is Reason.NOT_FOUND:
                return None
            raise

    def _statuses(self, queue: str) -> list[dict[str, Any]]:
        return [status for step in self.steps if (status := self._status(queue, step)) is not None]

    def _exists(self, queue: str, step: int) -> bool:
        try:
            # Unlike the status, a job beyond the end of the log needs no tag index, which a full disk can stop.
            self.http.request("GET", f"{queue_path(self.queue_name(queue, step))}/job", index=2**53)
        except SynodError as error:
            if error.reason is Reason.NOT_FOUND:
                return False
            raise
        return True

    def has_queue(self, queue: str) -> bool:
        return any(self._exists(queue, step) for step in self.steps)

    def size(self, queue: str) -> int:
        """The number of messages that wait for a worker."""
        try:
            return sum(status["backlog"] - status["leased"] for status in self._statuses(queue))
        except SynodError as error:
            # kombu asks with each declaration, but a worker does not use the result.
            if self.is_worker and error.reason is Reason.BEHIND:
                return 0
            raise

    def has_unfinished_messages(self, queue: str) -> bool:
        return any(
            status["backlog"] or status["scheduled"] or status["dead_letters"] for status in self._statuses(queue)
        )

    def queues(self) -> set[str]:
        """The namespace's durable queues."""
        prefix = f"{self.namespace}/"
        names = (queue["name"] for queue in self.http.request("GET", "queues")["queues"])
        return {name.removeprefix(prefix).rpartition("/")[0] for name in names if name.startswith(prefix)}

    def _declare(self, subject: object, declare: Callable[[], object]) -> None:
        try:
            declare()
            self._postponed.pop(subject, None)
        except SynodError as error:
            if not self.is_worker or error.reason is not Reason.DISK_FULL:
                raise
            if subject not in self._postponed:
                logger.warning("the worker will declare %s when the log has space: %s", subject, error)
            self._postponed[subject] = declare

    def declare_postponed(self) -> None:
        if self._postponed and time.monotonic() >= self._declare_at:
            self._declare_at = time.monotonic() + _DECLARATION_INTERVAL
            for subject, declare in list(self._postponed.items()):
                self._declare(subject, declare)

    def is_postponed(self, queue: str) -> bool:
        return queue in self._postponed

    def create_queue(self, queue: str) -> None:
        self._declare(queue, lambda: self._create_steps(queue))
        self.declared.add(queue)

    def _create_steps(self, queue: str) -> None:
        """Creates what is missing. A queue that exists keeps the options that an administrator has given it."""
        options: dict[str, Any] = {"lease_ms": round(self._lease * 1_000), **_QUEUE_OPTIONS}
        for step in self.steps:
            if not self._exists(queue, step):
                # Earlier tasks belong to a queue of this name that was deleted, and may have finished.
                config = {"query": _any_of([self.queue_tag(queue, step)]), **options}
                body = json.dumps({"config": config, "after": self.tail()}).encode()
                self.http.request("PUT", queue_path(self.queue_name(queue, step)), body)

    def delete_queue(self, queue: str, if_empty: bool) -> bool:
        """Returns False if `if_empty` has kept the queue."""
        if if_empty and self.has_unfinished_messages(queue):
            return False
        try:
            for step in self.steps:
                self.http.request("DELETE", queue_path(self.queue_name(queue, step)), if_empty=json.dumps(if_empty))
        except SynodError as error:
            if error.reason is Reason.CONFLICT:
                # A task has just arrived. The steps that are gone were empty, and return when they are needed.
                return False
            raise
        self.declared.discard(queue)
        self._postponed.pop(queue, None)
        return True

    def purge(self, queue: str) -> int:
        """Cancels the messages so far that no worker has, delayed ones included, and returns their number."""
        count, end = 0, self.tail()
        for step in self.steps:
            path = queue_path(self.queue_name(queue, step))
            after = 0 if self._exists(queue, step) else end
            while after < end:
                page = self.http.request("GET", f"{path}/jobs", after=after, limit=MAX_JOBS)
                if waiting := [job["entry"]["index"] for job in page["jobs"] if job["state"] != "leased"]:
                    count += self.http.request("POST", f"{path}/cancel", indexes=waiting)["count"]
                after = page["next"] or end
        return count

    def bindings(self, exchange: str, retained_only: bool = True) -> set[Binding]:
        """The bindings that any process has declared."""
        is_bound: dict[Binding, bool] = {}
        for entry in self.read([self._bindings_tag(exchange)], 0, retained_only):
            if not entry.get("tombstone"):
                change = json.loads(entry["text"])
                is_bound[tuple(change["binding"])] = change["bound"]
        return {binding for binding in is_bound if is_bound[binding]}

    def all_bindings(self, exchange: str) -> set[Binding]:
        """Like `bindings`, but raises if the default retention may have removed one."""
        try:
            return self.bindings(exchange, retained_only=False)
        except SynodError as error:
            if error.reason is not Reason.COMPACTED:
                raise
            category = f"{self.namespace}.bindings"
            raise SynodError(
                Reason.COMPACTED,
                f"the bindings of the exchange {exchange} may have expired: add the retention rule "
                f"{{category: {category}, keep: forever}}, restart the workers, "
                f"and run `synod admin accept-loss --category {category}`",
            ) from error

    def set_binding(self, exchange: str, binding: Binding, is_bound: bool) -> None:
        self._declare((exchange, binding), lambda: self._record_binding(exchange, binding, is_bound))

    def _record_binding(self, exchange: str, binding: Binding, is_bound: bool) -> None:
        if (binding in self.bindings(exchange)) != is_bound:
            change = json.dumps({"binding": binding, "bound": is_bound}).encode()
            self.http.request("POST", "entries", change, uuid4().hex, tags=self._bindings_tag(exchange))

    def _bindings_tag(self, exchange: str) -> str:
        return f"{self.namespace}.bindings:{exchange}"


def _any_of(tags: Sequence[str]) -> dict[str, Any]:
    return {"items": [{"tags": [tag]} for tag in tags]}


def selection(tags: Sequence[str], start: int, retained_only: bool = True) -> dict[str, Any]:
    """The parameters of a read or a subscription of the entries that have any of these tags."""
    query = json.dumps(_any_of(tags))
    return {"from": start, "query": query, "mode": "events", "retained_only": json.dumps(retained_only)}
