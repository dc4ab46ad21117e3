"""A leased job of a queue."""

from __future__ import annotations

import threading
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import Any

from synod._connection import Connection
from synod._reads import Entry, decode_entry
from synod.v1 import queues_pb2

#: Maximum number of receipts in a request, and of jobs in a response.
MAX_JOBS = 1_000


@dataclass(frozen=True, eq=False)
class Job:
    """An entry that a queue has leased to this client."""

    #: The queue's name.
    queue: str
    entry: Entry
    #: 1 for the first delivery, then one more each.
    attempt: int
    #: An opaque fencing token that settles this attempt. It is valid until the job is settled or claimed again.
    receipt: str
    #: The length of the lease, in seconds.
    lease: float
    #: `Queue.work` sets it when the lease is lost, or could not be extended and is about to expire. The handler must
    #: then stop, because another worker may get the job.
    lease_lost: threading.Event = field(default_factory=threading.Event, repr=False)
    #: The appends that have it as `ack`.
    _appends: list[Future[Any]] = field(default_factory=list, repr=False)

    def _is_acked(self) -> bool:
        """Whether an append that acknowledges it has succeeded."""
        return any(sent.done() and not (sent.cancelled() or sent.exception()) for sent in self._appends)

    def _may_be_acked(self) -> bool:
        """Whether an append that acknowledges it has succeeded, or is in flight."""
        return any(not sent.done() or not (sent.cancelled() or sent.exception()) for sent in self._appends)


def decode_jobs(connection: Connection, queue: str, response: queues_pb2.ClaimResponse) -> list[Job]:
    """The jobs of a response."""
    lease = response.lease.ToTimedelta().total_seconds()
    connection.observe(max((job.entry.index for job in response.jobs), default=0))
    return [Job(queue, decode_entry(job.entry), job.attempt, job.receipt, lease) for job in response.jobs]
