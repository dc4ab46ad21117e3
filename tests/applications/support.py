"""Waiting, and the passage of time."""

import socket
import time

HOUR, DAY = 3_600, 86_400


def eventually(observe, expected=True, *, meanwhile=lambda: None):
    deadline = time.monotonic() + 120
    while (found := observe()) != expected:
        assert time.monotonic() < deadline, f"{found} is not {expected}"
        meanwhile()
        time.sleep(0.2)


def age_until(cluster, holds):
    """Waits for the log's background work, which follows its clock."""
    eventually(holds, meanwhile=lambda: cluster.advance_time(HOUR))


def wait_for_purge(cluster, days=7):
    """Lets the log purge all deletions so far, at their deadline."""

    def is_purged():
        purge = log._connection.retry(log._connection.status, None)[0].history.purge
        return purge.purged_through >= purge.deleted_through

    cluster.advance_time(days * DAY)
    with cluster.client() as log:
        # The status is the member's own. After a linearizable read, it has all deletions.
        log.tail()
        age_until(cluster, is_purged)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]
