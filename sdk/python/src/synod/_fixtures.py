"""The pytest fixtures of `synod.testing`. Nothing is started or imported before a test asks for one."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from synod import Client
    from synod.testing import Cluster


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "synod(replicas=1, retention=None, args=()): the settings of synod_cluster")


@pytest.fixture
def synod_cluster(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """A new cluster with an empty log, to which `synod.Client()` connects. The marker `synod` has its settings."""
    from synod.testing import Cluster

    settings: dict[str, Any] = {"replicas": 1}
    for marker in reversed(list(request.node.iter_markers("synod"))):
        if marker.args:
            raise TypeError("the marker synod takes only keyword arguments, such as replicas=3")
        settings.update(marker.kwargs)
    with Cluster(**settings) as cluster:
        # It takes precedence, and may name a real log.
        monkeypatch.delenv("SYNOD_ENDPOINT", raising=False)
        monkeypatch.setenv("SYNOD_SOCKET", cluster.sockets[0])
        yield cluster


@pytest.fixture
def synod_log(synod_cluster: Cluster) -> Iterator[Client]:
    """A client of the cluster's member 0."""
    with synod_cluster.client() as log:
        yield log
