"""Fencing epochs of a member that restarts."""

from contextlib import nullcontext
from itertools import islice
from unittest.mock import Mock

from synod._role import role_changes
from synod.v1 import cluster_pb2


def test_leader_keeps_its_own_epoch() -> None:
    recovered = (511 << 44) + 7
    sent = [(True, recovered), (False, 3), (True, 5)]
    link = Mock()
    messages = [cluster_pb2.WatchRoleResponse(leads=leads, fencing_epoch=epoch) for leads, epoch in sent]
    link.connection.stream.return_value = nullcontext(messages)
    assert [page.items[0].fencing_epoch for page in islice(role_changes(link), 3)] == [recovered, recovered, 5]
