"""Whether the member leads."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import grpc

from synod._connection import Connection, Pauses, Stream
from synod._errors import Failed, Reason, from_grpc
from synod.v1 import cluster_pb2


@dataclass(frozen=True)
class Leadership:
    """Whether the member that a client speaks to leads."""

    #: It leads: its application may act as the one that does. False also while the member does not answer.
    leads: bool
    #: The newest leadership that the member has applied. In one log it only grows. What the leader appends has it
    #: as its `fence`.
    fencing_epoch: int
    #: The id of the leader, if it is known.
    leader: int | None = None


class Leaderships(Stream[Leadership]):
    """The member's role: now, and whenever it changes. If the connection breaks, the member does not lead, and is asked
    again."""

    def __init__(self, connection: Connection) -> None:
        super().__init__()
        self._connection = connection
        self._last: Leadership | None = None
        self._items = self._watch()

    def _tell(self, now: Leadership) -> Iterator[Leadership]:
        if now != self._last:
            self._last = now
            yield now

    def _watch(self) -> Iterator[Leadership]:
        pauses = Pauses()
        while not self._closed.is_set():
            failed: Failed | None = None
            try:
                for message in self._begin(lambda: self._connection.cluster.WatchRole(cluster_pb2.WatchRoleRequest())):
                    pauses.reset()
                    # A member that was restarted has applied less at first.
                    # A leader keeps its own epoch: a lower one means that the log was replaced.
                    floor = self._last.fencing_epoch if self._last and not message.leads else 0
                    epoch = max(message.fencing_epoch, floor)
                    leader = message.leader if message.HasField("leader") else None
                    yield from self._tell(Leadership(message.leads, epoch, leader))
            except grpc.RpcError as error:
                failed = from_grpc(error)
            if self._closed.is_set():
                return
            # A member that takes no part does not lead.
            if failed is not None and not failed.is_resumable and failed.reason is not Reason.NOT_ACTIVE:
                raise failed.error()
            yield from self._tell(Leadership(False, self._last.fencing_epoch if self._last else 0))
            self._closed.wait(pauses.next())
