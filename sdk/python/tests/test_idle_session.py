"""A client whose session the log has forgotten."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from synod import Client, _appends
from synod.testing import Cluster


@pytest.mark.synod
def test_an_idle_client_survives_a_restart_of_its_member(
    synod_cluster: Cluster, synod_log: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = synod_log.append("before").first_index
    synod_cluster.advance_time(7200)
    # Only log time has passed.
    monkeypatch.setattr(_appends, "_MAX_SESSION_IDLE", 0.0)
    synod_cluster.pause(0)
    with ThreadPoolExecutor(1) as pool:
        appended = pool.submit(synod_log.append, "after", timeout=60)
        # The request is sent meanwhile, and gets no response.
        time.sleep(0.3)
        synod_cluster.kill(0)
        synod_cluster.start(0)
        assert appended.result().first_index == first + 1
