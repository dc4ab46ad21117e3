"""The pytest fixtures of `synod.testing`. Nothing is started or imported before a test asks for one."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from synod import Client
    from synod.testing import Cluster


@pytest.fixture(scope="session")
def _synod_cluster() -> Iterator[Cluster]:
    from synod.testing import Cluster

    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def synod_cluster(_synod_cluster: Cluster) -> Iterator[Cluster]:
    """A cluster of three members for the whole run. After each test all faults are healed; the log stays."""
    yield _synod_cluster
    _synod_cluster.heal_all()


@pytest.fixture
def synod_log(synod_cluster: Cluster) -> Iterator[Client]:
    """A client of the cluster's member 0."""
    with synod_cluster.client() as log:
        yield log
