"""The fixtures that an application's tests get."""

import shutil
import subprocess
import sys
from datetime import timedelta

import pytest

from synod import Client, NewEntry, Query
from synod.testing import Cluster

pytestmark = pytest.mark.synod


@pytest.mark.parametrize("by", [7200, timedelta(hours=2)])
def test_each_test_has_its_own_log_and_time(synod_cluster, by):
    with Client() as log:
        queue = log.queue("timers")
        queue.create(Query(types=["timer"]))
        assert log.append("", type="timer", delay=4 * 3600).first_index == 1
        synod_cluster.advance_time(by)
        assert not queue.claim()
        synod_cluster.advance_time(by)
        [job] = queue.claim()
        assert log.append("after the session has expired", ack=job).first_index == 2


def test_a_schedule_follows_the_time(synod_cluster, synod_log):
    synod_log.schedule("yearly").put("0 0 1 1 *", NewEntry("tick"))
    synod_cluster.advance_time(timedelta(days=366))
    assert synod_log.subscribe(1).next(timeout=60).text == "tick"


def test_retention_reaches_the_log(capfd):
    with pytest.raises(RuntimeError, match="has ended"):
        Cluster(1, retention={"maxAge": "soon"})
    assert "maxAge" in capfd.readouterr().err


def test_the_cluster_ends_with_a_killed_test():
    script = "import os, synod.testing as t; c = t.Cluster(1); print(c.directory, flush=True); os.kill(os.getpid(), 9)"
    # The cluster and its member inherit standard error, so this returns only when both have ended.
    killed = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, timeout=120, check=False)
    assert killed.returncode == -9, killed.stderr
    shutil.rmtree(killed.stdout.strip())


def test_scale_and_wipe_keep_the_log(synod_cluster, synod_log):
    synod_log.append("kept")
    with pytest.raises(RuntimeError, match="quorum"):
        synod_cluster.wipe(0)
    synod_cluster.scale(3)
    synod_cluster.wipe(2)
    with synod_cluster.client(2) as log:
        assert [entry.text for entry in log.read()] == ["kept"]
