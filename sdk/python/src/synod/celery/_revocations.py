"""Makes a revocation outlast the workers, which keep it only in memory.

Each task that waits in the log is replaced, in one append, by a copy that has expired. A worker discards that copy and
reports the task as revoked, so its result, its signals and its chord end as they do with any broker.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Callable, Collection, Iterator
from hashlib import sha256
from typing import Any

from kombu.utils import json

from synod._errors import Reason, SynodError
from synod.celery._broker import Broker, RawMessage, decode_message, queue_path

_LONG_AGO = "2000-01-01T00:00:00+00:00"


def follow_command(broker: Broker, message: RawMessage) -> None:
    """Withdraws the tasks that a message of remote control revokes, if it revokes any."""
    if message["content-type"] != "application/json":
        return
    is_base64 = message["properties"].get("body_encoding") == "base64"
    command = json.loads(b64decode(message["body"]) if is_base64 else message["body"])
    # A revocation for some workers leaves the task to the others.
    if command.get("destination"):
        return
    if command.get("method") == "revoke":
        ids = set(map(str, _as_list(command["arguments"].get("task_id") or [])))
        _revoke(broker, set(map(broker.task_tag, ids)), lambda headers: str(headers.get("id")) in ids)
    elif command.get("method") == "revoke_by_stamped_headers":
        stamps = _parse_stamps(command["arguments"].get("headers") or {})
        _revoke(broker, [broker.stamped_tag()], lambda headers: _has_stamp(headers, stamps))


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


def _revoke(broker: Broker, tags: Collection[str], is_revoked: Callable[[dict[str, Any]], bool]) -> None:
    """Withdraws the unfinished tasks that have one of these tags, and whose headers match, from the namespace's queues."""
    for queue in broker.http.request("GET", "queues")["queues"]:
        if not queue["name"].startswith(f"{broker.namespace}/") or not (queue["backlog"] or queue["scheduled"]):
            continue
        try:
            for job in (job for tag in tags for job in _jobs(broker, queue["name"], tag)):
                message = decode_message(job["entry"])
                if message is not None and is_revoked(message["headers"]):
                    _withdraw(broker, queue["name"], job, message)
        except SynodError as error:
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
    parameters = {
        "type": job["entry"]["type"],
        "tags": [broker.tag_of_step(queue)],
        "cancel.queue": queue,
        "cancel.indexes": [index],
    }
    # Two clients that revoke the same task append one copy.
    key = sha256(f"revoke/{index}/{queue}".encode()).hexdigest()
    broker.http.request("POST", "entries", json.dumps(message).encode(), key, **parameters)
