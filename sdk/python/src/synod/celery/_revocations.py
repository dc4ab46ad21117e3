"""Makes a revocation outlast the workers, which keep it only in memory.

Each task that waits in the log is replaced, in one append, by a copy that has expired. A worker discards that copy and
reports the task as revoked, so its result, its signals and its chord end as they do with any broker.

The later tasks of a chain, and callbacks, are not in the log yet. They are *successors* in the body of the task before
them, so that task, if it is delayed, is replaced by a copy in which they have expired.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from collections.abc import Callable, Collection, Iterator
from datetime import UTC, datetime, timedelta
from hashlib import sha256
from typing import Any

from kombu.utils import json

from synod._errors import Reason, Resource, SynodError
from synod.celery._broker import Broker, RawMessage, decode_message, due_time, queue_path

_LONG_AGO = "2000-01-01T00:00:00+00:00"
_MIN_DELAY = timedelta(seconds=10)
#: A task that would need more tags for its ids gets one tag instead, which every revocation searches.
_MAX_ID_TAGS = 16
_STAMPED, _MANY_IDS = "stamped", "many"


def task_tags(broker: Broker, message: RawMessage) -> list[str]:
    """The tags by which a revocation finds the task and its successors."""
    ids = [message["headers"].get("id"), *(options["task_id"] for options in _successors(_embedded_body(message)))]
    tags = {broker.task_tag(str(task_id)) for task_id in ids}
    if len(tags) > _MAX_ID_TAGS:
        tags = {broker.task_group_tag(_MANY_IDS)}
    if message["headers"].get("stamps"):
        tags.add(broker.task_group_tag(_STAMPED))
    return sorted(tags)


def _body(message: RawMessage) -> bytes:
    is_base64 = message["properties"].get("body_encoding") == "base64"
    return b64decode(message["body"]) if is_base64 else str(message["body"]).encode()


def _embedded_body(message: RawMessage) -> list[Any]:
    """The arguments, the keyword arguments and the successors of a task; empty if it has no successor that can be read."""
    is_plain_json = message["content-type"] == "application/json" and not message["headers"].get("compression")
    if not is_plain_json or b'"task_id"' not in (body := _body(message)):
        return []
    parts = json.loads(body)
    return parts if isinstance(parts, list) else []


def _successors(body: list[Any]) -> Iterator[dict[str, Any]]:
    """The options of each signature that has an id, also within groups and chords."""
    pending = body[2:]
    while pending:
        node = pending.pop()
        if isinstance(node, dict):
            if "task" in node and isinstance(options := node.get("options"), dict) and options.get("task_id"):
                yield options
            pending += node.values()
        elif isinstance(node, list):
            pending += node


def follow_command(broker: Broker, message: RawMessage) -> None:
    """Withdraws the tasks that a message of remote control revokes, if it revokes any."""
    if message["content-type"] != "application/json":
        return
    command = json.loads(_body(message))
    # A revocation for some workers leaves the task to the others.
    if command.get("destination"):
        return
    if command.get("method") == "revoke":
        ids = set(map(str, _as_list(command["arguments"].get("task_id") or [])))
        tags = {*map(broker.task_tag, ids), broker.task_group_tag(_MANY_IDS)}
        _revoke(broker, tags, lambda headers: str(headers.get("id")) in ids, ids)
    elif command.get("method") == "revoke_by_stamped_headers":
        stamps = _parse_stamps(command["arguments"].get("headers") or {})
        _revoke(broker, [broker.task_group_tag(_STAMPED)], lambda headers: _has_stamp(headers, stamps), ())


def _as_list(value: object) -> list[Any]:
    return value if isinstance(value, list) else [value]


def _parse_stamps(headers: Any) -> dict[str, Any]:
    """Celery's command line sends them as texts of the form NAME=VALUE."""
    if isinstance(headers, dict):
        return headers
    return {name: value for name, _, value in (text.partition("=") for text in _as_list(headers))}


def _has_stamp(headers: dict[str, Any], revoked: dict[str, Any]) -> bool:
    stamps = headers.get("stamps") or {}
    names = stamps.keys() & revoked.keys()
    return any(value in _as_list(revoked[name]) for name in names for value in _as_list(stamps[name]))


def _revoke(
    broker: Broker, tags: Collection[str], is_revoked: Callable[[dict[str, Any]], bool], ids: Collection[str]
) -> None:
    """Among the unfinished tasks with one of these tags, withdraws those whose headers match, and the successors with `ids`."""
    for queue in broker.http.request("GET", "queues")["queues"]:
        if not queue["name"].startswith(f"{broker.namespace}/") or not (queue["backlog"] or queue["scheduled"]):
            continue
        try:
            for job in (job for tag in tags for job in _jobs(broker, queue["name"], tag)):
                if (message := decode_message(job["entry"])) is None:
                    continue
                if is_revoked(message["headers"]):
                    _withdraw(broker, queue["name"], job, message)
                elif _is_far_from_due(job, message) and _expire_successors(message, ids):
                    own_tags = [broker.tag_of_step(queue["name"]), *task_tags(broker, message)]
                    _replace(broker, queue["name"], job, message, own_tags)
        except SynodError as error:
            if (error.reason, error.resource) == (Reason.CONFLICT, Resource.KEY):
                # Another revocation has just replaced the task in another way, so this one must change that copy.
                _revoke(broker, tags, is_revoked, ids)
                return
            # The queue was deleted meanwhile.
            if error.reason is not Reason.NOT_FOUND:
                raise


def _jobs(broker: Broker, queue: str, tag: str) -> Iterator[dict[str, Any]]:
    after = 0
    while True:
        page = broker.http.request("GET", f"{queue_path(queue)}/jobs", stream=tag, after=after, limit=1_000)
        yield from page["jobs"]
        if not (after := page["next"]):
            return


def _withdraw(broker: Broker, queue: str, job: dict[str, Any], message: RawMessage) -> None:
    index = job["entry"]["index"]
    if job["state"] == "leased":
        # Its worker has got the revocation, and reports it. If that worker stops first, no other may get the task.
        broker.http.request("POST", f"{queue_path(queue)}/cancel", indexes=[index])
        return
    message["headers"].update(eta=None, expires=_LONG_AGO)
    _replace(broker, queue, job, message, tags=[broker.tag_of_step(queue)])


def _is_far_from_due(job: dict[str, Any], message: RawMessage) -> bool:
    """A task that a worker could claim before it is replaced would run twice."""
    due = due_time(message)
    return job["state"] == "scheduled" and due is not None and due - datetime.now(UTC) > _MIN_DELAY


def _expire_successors(message: RawMessage, ids: Collection[str]) -> bool:
    """Returns whether that has changed the message."""
    body = _embedded_body(message)
    revoked = [one for one in _successors(body) if str(one["task_id"]) in ids and one.get("expires") != _LONG_AGO]
    for options in revoked:
        options["expires"] = _LONG_AGO
    if revoked:
        message["body"], message["properties"]["body_encoding"] = (
            b64encode(json.dumps(body).encode()).decode(),
            "base64",
        )
    return bool(revoked)


def _replace(broker: Broker, queue: str, job: dict[str, Any], message: RawMessage, tags: list[str]) -> None:
    index = job["entry"]["index"]
    parameters = {"type": job["entry"]["type"], "tags": tags, "cancel.queue": queue, "cancel.indexes": [index]}
    if (due := due_time(message)) is not None:
        parameters["due_time"] = due.isoformat()
    # Two clients that revoke the same task append one copy.
    key = sha256(f"revoke/{index}/{queue}".encode()).hexdigest()
    broker.http.request("POST", "entries", json.dumps(message).encode(), key, **parameters)
