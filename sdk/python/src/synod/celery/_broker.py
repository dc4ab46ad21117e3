"""How queues, exchanges and bindings are stored in the log. With the namespace `celery`:

| Celery                             | the log                                                          |
|------------------------------------|------------------------------------------------------------------|
| a message                          | an entry of the type `celery.message`, whose due time is its ETA |
| a queue, for each step of priority | the queue `celery/NAME/STEP` of the tag `celery:queue/NAME/STEP` |
| an exchange                        | the tag `celery:exchange/NAME`, to which temporary queues listen |
| its bindings of durable queues     | the stream `celery.bindings:NAME`                                |
| the steps that a queue has had     | the stream `celery.bindings:queue/NAME`                          |
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime, timezone
from typing import Any
from urllib.parse import quote
from uuid import uuid4

from kombu.utils import json

from synod._errors import Reason, Resource, SynodError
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


def queue_path(name: str) -> str:
    """The path of one of the log's queues."""
    return f"queues/{quote(name, safe='')}"


def decode_message(entry: dict[str, Any]) -> RawMessage | None:
    """The message in an entry; None for a tombstone, or for what another program has appended."""
    try:
        message: RawMessage = json.loads(entry["text"])
        return message if "routing_key" in message["properties"]["delivery_info"] else None
    except (ValueError, KeyError, TypeError):
        return None


def _due_time(message: RawMessage) -> datetime | None:
    """A future ETA. One without a time zone is in UTC, as it is for the worker."""
    try:
        eta = datetime.fromisoformat(message["headers"]["eta"])
    except (ValueError, KeyError, TypeError):
        return None
    if eta.tzinfo is None:
        eta = eta.replace(tzinfo=timezone.utc)
    return eta.astimezone(timezone.utc) if eta > datetime.now(timezone.utc) else None


class Broker:
    """The requests of one namespace."""

    def __init__(self, http: HttpClient, namespace: str, steps: Sequence[int], lease: float) -> None:
        self.http, self.namespace, self.steps, self._lease = http, namespace, sorted(steps), lease
        #: The durable queues that this connection has declared.
        self._declared: set[str] = set()

    def queue_name(self, queue: str, step: int) -> str:
        return f"{self.namespace}/{queue}/{step}"

    def _step(self, priority: int) -> int:
        return max((step for step in self.steps if step <= priority), default=self.steps[0])

    def queue_tag(self, queue: str, priority: int) -> str:
        return f"{self.namespace}:queue/{queue}/{self._step(priority)}"

    def exchange_tag(self, exchange: str) -> str:
        return f"{self.namespace}:exchange/{exchange}"

    def tail(self) -> int:
        return int(self.http.request("GET", "tail")["last_index"])

    def publish(self, message: RawMessage, tags: Sequence[str]) -> None:
        """Appends a message once, also if the request has to be retried."""
        parameters: dict[str, Any] = {"type": f"{self.namespace}.message", "tags": tags}
        if (due := _due_time(message)) is not None:
            parameters["due_time"] = due.isoformat()
        key = message["properties"].pop(_RETRY_KEY, None) or uuid4().hex
        try:
            self.http.request("POST", "entries", json.dumps(message).encode(), key, **parameters)
        except SynodError as error:
            if (error.reason, error.resource) == (Reason.CONFLICT, Resource.KEY):
                # The earlier publication has succeeded. This one differs from it in its delivery tag.
                return
            # kombu retries on a new connection, but with the same dictionary of properties.
            message["properties"][_RETRY_KEY] = key
            raise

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

    def has_queue(self, queue: str) -> bool:
        return self._status(queue, self.steps[0]) is not None

    def size(self, queue: str) -> int:
        """The number of messages that wait for a worker."""
        return sum(status["backlog"] - status["leased"] for status in self._statuses(queue))

    def has_unfinished_messages(self, queue: str) -> bool:
        return any(
            status["backlog"] or status["scheduled"] or status["dead_letters"] for status in self._statuses(queue)
        )

    def create_queue(self, queue: str) -> None:
        """Creates what is missing. A queue that exists keeps the options that an administrator has given it."""
        options: dict[str, Any] = {"lease_ms": round(self._lease * 1_000), **_QUEUE_OPTIONS}
        steps_tag = self._bindings_tag(f"queue/{queue}")
        records = (entry for entry in self.read([steps_tag], 0) if not entry.get("tombstone"))
        former_steps = {step for entry in records for step in json.loads(entry["text"])}
        for step in self.steps:
            if self._status(queue, step) is None:
                # A new queue gets the messages that were sent before its declaration. One that was deleted has
                # forgotten which messages are finished, so it must skip them all.
                start: dict[str, Any] = {"after": self.tail()} if step in former_steps else {}
                path = queue_path(self.queue_name(queue, step))
                config = {"query": _any_of([self.queue_tag(queue, step)]), **options}
                self.http.request("PUT", path, json.dumps({"config": config, **start}).encode())
        self._declared.add(queue)
        if not former_steps.issuperset(self.steps):
            self.http.request("POST", "entries", json.dumps(self.steps).encode(), uuid4().hex, tags=steps_tag)

    def recreate_if_deleted(self, queue: str, priority: int) -> None:
        """Celery declares a queue once for each connection, and would not notice that its tasks go nowhere.

        The result must not be cached: a queue that is created again skips every earlier task.
        """
        if queue not in self._declared:
            return
        step = self._step(priority)
        try:
            # Unlike a request for the status, one for a job beyond the end of the log reads no entry.
            self.http.request("GET", f"{queue_path(self.queue_name(queue, step))}/job", index=2**53)
        except SynodError as error:
            if error.reason is not Reason.NOT_FOUND:
                raise
            self.create_queue(queue)

    def delete_queue(self, queue: str) -> None:
        for step in self.steps:
            self.http.request("DELETE", queue_path(self.queue_name(queue, step)))
        self._declared.discard(queue)

    def purge(self, queue: str) -> int:
        """Cancels the messages so far that no worker has, delayed ones included, and returns their number."""
        count, end = 0, self.tail()
        for step in self.steps:
            path = queue_path(self.queue_name(queue, step))
            after = end if self._status(queue, step) is None else 0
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
