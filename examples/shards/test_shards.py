"""Each tenant's entries are in exactly one log, while shards are added and members are killed."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Barrier

import pytest
from shards import Router

from synod import Query
from synod.testing import Cluster


@pytest.fixture(scope="module")
def logs():
    with ExitStack() as stack:
        yield {name: stack.enter_context(stack.enter_context(Cluster(1)).client()) for name in "abc"}


def order(router: Router, tenant: str, item: str) -> None:
    router.log_of(tenant).stream(f"orders:{tenant}").append(item)


def orders(logs, tenant: str) -> dict[str, list[bytes]]:
    """The tenant's orders by shard, found without a router."""
    found = {name: log.load(Query(tags=[f"orders:{tenant}"])).entries for name, log in logs.items()}
    return {name: [entry.payload for entry in entries] for name, entries in found.items() if entries}


def test_a_new_shard_and_a_failover_move_no_tenant(logs):
    tenants = [f"shop-{number}" for number in range(40)]
    with Cluster() as cluster, cluster.client((cluster.leader() + 1) % 3) as directory:
        before = Router(directory, {name: logs[name] for name in "ab"}, ["a", "b"])
        for tenant in tenants[:20]:
            order(before, tenant, "kettle")
        cluster.kill(cluster.leader())
        after = Router(directory, logs, ["c"])
        for tenant in tenants:
            order(after, tenant, "cup")
        with pytest.raises(LookupError, match="in the shard c"):
            order(before, tenants[-1], "misplaced")
    # The directory is gone now, and known tenants do not need it.
    assert {before.shard_of(tenant) for tenant in tenants[:20]} == {"a", "b"}
    for tenant in tenants[:20]:
        assert orders(logs, tenant) == {before.shard_of(tenant): [b"kettle", b"cup"]}
    for tenant in tenants[20:]:
        assert orders(logs, tenant) == {"c": [b"cup"]}


def test_routers_that_choose_differently_agree(logs, synod_log):
    all_have_loaded = Barrier(len(logs), timeout=60)

    class RacingRouter(Router):
        def _choose(self, tenant):
            all_have_loaded.wait()
            return super()._choose(tenant)

    with ThreadPoolExecutor(len(logs)) as pool:
        list(pool.map(lambda name: order(RacingRouter(synod_log, logs, [name]), "contested", "cup"), logs))
    (placement,) = synod_log.stream("tenant:contested").load().entries
    assert orders(logs, "contested") == {placement.payload.decode(): [b"cup"] * 3}
