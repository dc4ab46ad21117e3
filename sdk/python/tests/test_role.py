"""Fencing epochs of a member whose log is replaced."""

from itertools import islice
from unittest.mock import Mock

from synod._role import Leaderships
from synod.v1 import cluster_pb2


def test_leader_keeps_its_own_epoch() -> None:
    recovered = (511 << 44) + 7
    sent = [(True, recovered), (False, 3), (True, 5)]
    connection = Mock()
    connection.cluster.WatchRole.return_value = [
        cluster_pb2.WatchRoleResponse(leads=leads, fencing_epoch=n) for leads, n in sent
    ]
    assert [role.fencing_epoch for role in islice(Leaderships(connection), 3)] == [recovered, recovered, 5]
