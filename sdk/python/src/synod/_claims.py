"""The queues from which a worker claims jobs."""

from __future__ import annotations

import secrets
import threading
from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Self

from synod import _validate
from synod._connection import Connection
from synod._job import WORKER_NAME
from synod.v1 import log_pb2, queues_pb2

_MAX_QUEUES = 256
_MAX_WEIGHT = (1 << 32) - 1
_declaring = threading.Lock()


def declare(connection: Connection, queue: str, added: log_pb2.Query) -> None:
    """Adds to what the client has declared for this queue, as a creation adds to the queue's query."""
    with _declaring:
        former = connection.declarations.get(queue, added)
        items = [*former.items, *(item for item in added.items if item not in former.items)]
        # A query without items matches everything.
        connection.declarations[queue] = log_pb2.Query(items=items if former.items and added.items else [])


class ClaimSources:
    """A validated copy of names in the order of their priority, or of weights by name."""

    def __init__(self, queues: Sequence[str] | Mapping[str, int]) -> None:
        if not isinstance(queues, (Sequence, Mapping)) or isinstance(queues, (str, bytes)):
            raise _validate.wrong_type("queues", "a list of names or a dict of weights", queues)
        self._queues = [_validate.text("the name of a queue", name) for name in queues]
        if len(set(queues)) != len(queues) or not 1 <= len(queues) <= _MAX_QUEUES:
            raise ValueError(f"queues must have 1 to {_MAX_QUEUES} different names")
        weights = queues.items() if isinstance(queues, Mapping) else ()
        self._weights = [_validate.integer(f"the weight of {name}", weight, 1, _MAX_WEIGHT) for name, weight in weights]
        self.names = ", ".join(queues)

    def request(self, count: int, wait: float) -> queues_pb2.ClaimRequest:
        """A claim of up to `count` jobs."""
        return queues_pb2.ClaimRequest(
            queues=self._queues, weights=self._weights, max=count, wait=timedelta(seconds=wait), worker=WORKER_NAME
        )


class Claim:
    """The requests that share an id, so that a retry gets the jobs of a lost response. Leaving its `with` block gives
    those jobs back."""

    def __init__(self, connection: Connection, sources: ClaimSources) -> None:
        self._connection, self._sources = connection, sources
        self._id, self._unanswered = secrets.token_hex(16), 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._unanswered:
            request = self.request(0, 0)
            request.cancel = True
            self._connection.withdraw(self._connection.queues.Claim, request)

    def request(self, count: int, wait: float) -> queues_pb2.ClaimRequest:
        """The next request, for up to `count` jobs."""
        request = self._sources.request(count, wait)
        request.id = self._id
        if declarations := self._connection.declarations:
            request.queries.extend(declarations.get(name, log_pb2.Query()) for name in request.queues)
        self._unanswered += 1
        return request

    def note_response(self, response: queues_pb2.ClaimResponse) -> None:
        """Takes a new id if this one is used."""
        self._unanswered -= 1
        if response.id_used:
            self._id, self._unanswered = secrets.token_hex(16), 0
