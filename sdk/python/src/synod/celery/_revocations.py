"""Makes a revocation outlast the workers, which keep it only in memory.

Each task that waits in the log is replaced, in one append, by a copy that has expired. A worker discards that copy and
reports the task as revoked, so its result, its signals and its chord end as they do with any broker.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Collection, Iterator
from hashlib import sha256
from typing import Any

from kombu.utils import json

from synod._errors import Reason, SynodError
from synod.celery._broker import Broker, RawMessage, decode_message, queue_path

_LONG_AGO = "2000-01-01T00:00:00+00:00"


def revoked_ids(message: RawMessage) -> set[str]:
    """The tasks that a message of remote control revokes; none if it does something else."""
    if message["content-type"] != "application/json":
        return set()
    is_base64 = message["properties"].get("body_encoding") == "base64"
    command = json.loads(b64decode(message["body"]) if is_base64 else message["body"])
    # A revocation for some workers leaves the task to the others.
    if command.get("method") != "revoke" or command.get("destination"):
        return set()
    ids = command["arguments"].get("task_id") or []
    return set(map(str, ids)) if isinstance(ids, list) else {str(ids)}


def revoke(broker: Broker, ids: Collection[str]) -> None:
    """Withdraws the unfinished tasks with these ids from all queues of the namespace."""
    tags = {broker.task_tag(task_id) for task_id in ids}
    for queue in broker.http.request("GET", "queues")["queues"]:
        if not queue["name"].startswith(f"{broker.namespace}/") or not (queue["backlog"] or queue["scheduled"]):
            continue
        try:
            for job in (job for tag in tags for job in _jobs(broker, queue["name"], tag)):
                message = decode_message(job["entry"])
                if message is not None and str(message["headers"].get("id")) in ids:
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
