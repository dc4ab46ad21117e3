"""Whether the member leads."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from synod._errors import AttemptError, Reason
from synod._retry import Backoff
from synod._stream import Link, Page, Source
from synod.v1 import cluster_pb2


@dataclass(frozen=True)
class Leadership:
    """Whether the client's member leads."""

    #: It leads. False also while the member cannot be reached.
    leads: bool
    #: The newest leadership that the member has applied; it only grows. The leader passes it as the `fence` of appends.
    fencing_epoch: int
    #: The id of the leader, if it is known.
    leader: int | None = None
    #: The member serves this client through its client port, so it never leads. False while there is no connection.
    remote: bool = False


def role_changes(link: Link) -> Source[Leadership]:
    """The member's role, and each change of it."""
    last = None
    for role in _roles(link):
        if last is not None and not role.leads:
            # A member that has restarted has applied less at first.
            role = Leadership(False, max(role.fencing_epoch, last.fencing_epoch), role.leader, role.remote)
        if role != last:
            last = role
            yield Page([role])


def _roles(link: Link) -> Iterator[Leadership]:
    connection, backoff, is_accepted = link.connection, Backoff(), False
    while True:
        try:
            with connection.stream(
                link.scope, connection.cluster.WatchRole, cluster_pb2.WatchRoleRequest()
            ) as messages:
                for message in messages:
                    is_accepted = True
                    backoff.reset()
                    leader = message.leader if message.HasField("leader") else None
                    yield Leadership(message.leads, message.fencing_epoch, leader, message.remote)
        except AttemptError as failure:
            link.failure = failure
            if failure.reason is Reason.NOT_ACTIVE:
                # That is a role, too: such a member does not lead.
                is_accepted = True
            elif failure.is_final or not (is_accepted or failure.is_retryable):
                raise failure.error() from None
        if is_accepted:
            yield Leadership(False, 0)
        link.scope.sleep(backoff.next())
