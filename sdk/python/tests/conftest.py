"""Tests without the marker `synod` share one cluster of three members, which takes an election timeout to start."""

import pytest

from synod.testing import Cluster


@pytest.fixture(scope="session")
def shared_cluster():
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def synod_cluster(request):
    if request.node.get_closest_marker("synod"):
        yield request.getfixturevalue("synod_cluster")
    else:
        yield (cluster := request.getfixturevalue("shared_cluster"))
        cluster.heal_all()
