"""Timers and schedules after all clocks have been ahead."""

import socket
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from synod import NewEntry, Query
from synod.testing import Cluster

pytestmark = pytest.mark.synod


def correct_clock(cluster):
    """Takes back `advance_time` for the wall clock of the only member."""
    Path(cluster.directory, "clock-offset").write_text("0")
    with socket.socket(socket.AF_UNIX) as link:
        link.connect(f"{cluster.directory}/clock-dev-0")
        link.sendall(b"POST /wall-clock HTTP/1.0\r\n\r\n")
        assert b" 200 " in link.recv(99)


def test_new_delays_are_right_again_and_schedules_can_be_reset():
    with Cluster(1) as cluster, cluster.client() as log:
        queue, schedule = log.queue("timers"), log.schedule("ticks")
        queue.create(Query(types=["timer"]))
        log.append("fires early", type="timer", delay=3600)
        cluster.advance_time(timedelta(days=30))
        schedule.put("* * * * * *", NewEntry("tick"))
        queue.ack(queue.claim(wait=60))
        correct_clock(cluster)

        log.append("in two hours", type="timer", delay=7200)
        assert not queue.claim()
        tomorrow = datetime.now(UTC) + timedelta(days=1)
        assert schedule.get().next_time > tomorrow
        subprocess.run([cluster.program, "admin", "reset-clock", f"--data-dir={cluster.directory}/dev-0"], check=True)
        assert schedule.get().next_time < tomorrow

        cluster.advance_time(timedelta(hours=3))
        assert [job.entry.text for job in queue.claim(10)] == ["in two hours"]
