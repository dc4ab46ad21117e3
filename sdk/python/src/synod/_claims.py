"""The queues from which a worker claims jobs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import timedelta

from synod import _validate
from synod._job import WORKER_NAME
from synod.v1 import queues_pb2

_MAX_QUEUES = 32
_MAX_WEIGHT = (1 << 32) - 1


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
