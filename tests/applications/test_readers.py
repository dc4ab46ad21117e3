"""A removal disturbs only the readers that it concerns, and every reader sees one state and whole appends."""

import itertools
import re
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace

import httpx
import pytest
from support import DAY, HOUR, age_until, eventually, free_port, wait_for_purge

from synod import Aggregate, CompactedError, Condition, NewEntry, Query, SynodError
from synod._batcher import Batcher
from synod.machine import Machine, Replica
from synod.testing import Cluster

COUNT = Aggregate(0, lambda count, _: count + 1)
ORDERS = Query(categories=["order"])


def retention(*rules, **default):
    return pytest.mark.synod(retention={"rules": rules, **default})


@pytest.fixture
def log(synod_log):
    return synod_log


def fill(log, entries):
    while part := list(itertools.islice(entries, 2_000)):
        log.append_many(part)


def tombstone(tag):
    return NewEntry(b"", tags=[tag], tombstone="delete")


@contextmanager
def in_background(function):
    """Runs a function, which gets an event that tells it to stop."""
    with ThreadPoolExecutor() as pool:
        running = pool.submit(function, stop := threading.Event())
        try:
            yield
        finally:
            stop.set()
            running.result()


def every(seconds, function):
    def repeat(stop):
        for number in itertools.takewhile(lambda _: not stop.wait(seconds), itertools.count()):
            function(number)

    return in_background(repeat)


class Total:
    """The sum of the payloads. It has no way to tell an entry that it has counted before."""

    def __init__(self):
        self.stored, self.total, self.transaction = "", 0, threading.Lock()
        self.committed, self.redacted, self.resets, self.conflicts = [], [], 0, 0

    def position(self):
        return self.stored

    def apply(self, batch):
        with self.transaction:
            if batch.previous != self.stored:
                self.conflicts += 1
                return False
            self.stored = batch.position
            self.total += sum(int(entry.text or 0) for entry in batch.entries)
            self.committed.append(self.total)
            return True

    def redact(self, entries):
        self.redacted += [entry.tags for entry in entries]

    def reset(self, _):
        self.stored, self.total, self.resets = "", 0, self.resets + 1
        return True

    def catch_up(self, log, query, consumer="total"):
        log.project(query, self, consumer=consumer, until="tail")
        return self.total

    def follow(self, log):
        return in_background(lambda stop: log.project(ORDERS, self, consumer="total", stop=stop))


@retention({"types": ["click"], "maxAge": "1d"})
def test_an_erasure_leaves_an_unrelated_projection_alone(synod_cluster, log):
    clicks, model = Query(types=["click"]), Total()
    log.append_many(["1"] * 1_000, type="click")
    model.catch_up(log, clicks)
    synod_cluster.advance_time(3 * DAY)
    age_until(synod_cluster, lambda: not list(log.read(query=clicks)))
    log.append_many(["1"] * 5, type="click")
    log.append("an address", type="addressed", tags=["order:4", "user:17"])
    log.stream("user:17").delete(erase=True)
    assert model.catch_up(log, clicks) == 1_005
    wait_for_purge(synod_cluster)
    assert (model.catch_up(log, clicks), model.resets, model.redacted) == (1_005, 0, [])


@retention({"category": "order", "maxAge": "1d"})
def test_a_model_that_the_log_cannot_rebuild_is_not_reset(synod_cluster, log):
    log.stream("order:1").append("10")
    (model := Total()).catch_up(log, ORDERS, consumer=None)
    log.stream("order:2").append("5")
    log.stream("order:3").delete()
    wait_for_purge(synod_cluster)
    age_until(synod_cluster, lambda: not any(entry.payload for entry in log.read(query=ORDERS)))
    with pytest.raises(CompactedError):
        model.catch_up(log, ORDERS, consumer=None)
    assert (model.total, model.resets) == (10, 0)


@pytest.mark.parametrize("query", [Query(tags=["chat:5"]), ORDERS], ids=["stream", "category"])
def test_a_projection_that_was_away_continues_after_an_unrelated_purge(synod_cluster, log, query):
    log.append("1", tags=["chat:5", "order:1"])
    (model := Total()).catch_up(log, query)
    log.stream("chat:6").append("bye")
    log.stream("chat:6").delete()
    wait_for_purge(synod_cluster)
    last = log.append("1", tags=["chat:5", "order:1"]).last_index
    assert (model.catch_up(log, query), model.resets, log.consumers.get("total").index) == (2, 0, last)


def test_a_release_can_add_a_type_to_a_projection(log):
    log.append("10", type="paid")
    (model := Total()).catch_up(log, Query(types=["paid"]))
    log.append("-3", type="refunded")
    assert model.catch_up(log, Query(types=["paid", "refunded"])) == 7


def test_a_type_that_an_old_pod_has_passed_is_not_skipped(log):
    log.append("-3", type="refunded")
    log.append("10", type="paid")
    (model := Total()).catch_up(log, Query(types=["paid"]))
    model.reset = None
    with pytest.raises(CompactedError, match="another query"):
        model.catch_up(log, Query(types=["paid", "refunded"]))
    del model.reset
    assert (model.catch_up(log, Query(types=["paid", "refunded"])), model.resets) == (7, 1)


@retention({"types": ["ping"], "maxAge": "1m"})
def test_a_long_stream_is_folded_while_the_jobs_of_another_expire(synod_cluster, log, monkeypatch):
    def after_a_job_has_expired(batcher, request, *rest):
        if "order:long" in str(request.query):
            positions.append(request.position)
            log.append_many([NewEntry("", type=name, tags=["order:other"]) for name in ("ping", "done")])
            age_until(synod_cluster, lambda: not list(log.read(query=Query(types=["ping"]))))
        return page(batcher, request, *rest)

    fill(log, (NewEntry("x", tags=["order:long"]) for _ in range(2_000)))
    page, positions = Batcher.page, []
    monkeypatch.setattr(Batcher, "page", after_a_job_has_expired)
    assert log.stream("order:long").fold(COUNT).state == 2_000
    assert len(positions) > 1 and positions.count("") == 1, "it has several pages, and has not begun again"


def test_a_stream_is_followed_from_its_version_after_another_was_purged(synod_cluster, log):
    mine, other = log.stream("chat:5"), log.stream("chat:6")
    mine.append("hello")
    other.append("bye")
    other.delete()
    wait_for_purge(synod_cluster)
    version = mine.load().version
    mine.append("again")
    assert [entry.text for entry in mine.subscribe(version + 1, until="tail")] == ["again"]
    assert [entry.text for entry in mine.load(start=version + 1).entries] == ["again"]


@retention({"types": ["send-mail"], "maxAge": "1h"}, {"category": "account", "maxAge": "365d"})
@pytest.mark.parametrize("category", ["order", "account"])
def test_a_snapshot_outlasts_the_erasure_of_another_customer(synod_cluster, log, category):
    log.stream("account:old").append("1")
    synod_cluster.advance_time(400 * DAY)
    age_until(synod_cluster, lambda: not log.streams("account"))
    mine, other = log.stream(f"{category}:1"), log.stream(f"{category}:2")
    mine.append("", type="placed")
    other.append("", type="send-mail")
    other.append("an address", tags=["user:2"])
    marked = replace(mine.fold(COUNT), state=100)
    for user in ("user:2", "user:3"):
        log.stream(user).delete(erase=True)
        wait_for_purge(synod_cluster)
        assert mine.fold(COUNT, marked).state == 100
    assert mine.decide(COUNT, lambda _: ["paid"], snapshot=marked).snapshot.state == 100


@retention({"types": ["mail"], "maxAge": "1d"})
def test_a_projection_learns_of_the_redaction_of_an_entry_that_has_expired_since(synod_cluster, log):
    log.append("1", type="mail", tags=["order:1", "user:1"])
    log.stream("order:1").append("2")
    (model := Total()).catch_up(log, ORDERS)
    log.stream("user:1").delete(erase=True)
    wait_for_purge(synod_cluster)
    age_until(synod_cluster, lambda: not list(log.read(query=Query(types=["mail"]))))
    assert (model.catch_up(log, ORDERS), [list(tags) for tags in model.redacted]) == (3, [["order:1"]])


def test_a_rebuild_gets_no_stream_that_was_deleted_before_it(log):
    log.stream("order:1").append("1")
    log.stream("order:2").append("2")
    assert Total().catch_up(log, ORDERS) == 3
    log.stream("order:1").delete()
    assert Total().catch_up(log, ORDERS) == 2


def test_the_snapshot_of_a_remembered_stream_is_valid(log):
    stream = log.stream("order:1")
    snapshot = [stream.decide(COUNT, lambda _: ["x"]) for _ in range(3)][-1].snapshot
    assert stream.fold(COUNT, replace(snapshot, state=100)).state == 101
    stream.delete()
    stream.append("new")
    assert stream.fold(COUNT, snapshot).state == 1


def test_caches_work_beside_unrelated_deletions():
    port = free_port()

    def counter(name):
        metrics = httpx.get(f"http://127.0.0.1:{port}/metrics", trust_env=False).text
        return int(re.search(rf"^synod_stream_cache_{name}_total (\d+)", metrics, re.MULTILINE)[1])

    def rounds(count, request, *, deletes):
        """The hits and misses of the member's cache, with a write to a table for every 50 requests."""
        hits, misses = counter("hits"), counter("misses")
        for _ in range(count):
            log.table("login").put("a", "")
            if deletes:
                log.table("login").delete("a")
            for number in range(50):
                request(log.stream(f"order:{number}"), NewEntry("x", tags=[f"user:{number}"]))
        return counter("hits") - hits, counter("misses") - misses

    def load(order, _):
        order.load()

    def decide(order, event):
        order.decide(COUNT, lambda _: [event])

    with Cluster(1, args=["--health-port", str(port)]) as cluster, cluster.client() as log:
        rounds(3, decide, deletes=False)
        # The member's copies stay valid, so each command needs one load, and none reads the log.
        assert rounds(3, decide, deletes=True) == (150, 0)
        rounds(2, load, deletes=False)
        without, beside = (rounds(20, load, deletes=deletes)[0] for deletes in (False, True))
        print(f"cache hits in 1,000 loads: {without} without deletions, {beside} beside them")
        assert beside >= 0.95 * without > 900


def test_a_row_behind_deleted_rows_takes_one_request(log, monkeypatch):
    fill(log, (NewEntry("x", tags=[f"t:{number:04}"]) for number in range(501)))
    fill(log, (tombstone(f"t:{number:04}") for number in range(500)))
    requests, send = [], log._connection.request
    monkeypatch.setattr(log._connection, "request", lambda *arguments: requests.append(arguments) or send(*arguments))
    assert (log.table("t").list(limit=1)[0].key, len(requests)) == ("0500", 1)


@retention(
    {"category": "hold", "maxIdle": "15m"}, {"category": "role", "keepLast": 1}, {"category": "token", "maxAge": "15m"}
)
def test_the_state_of_a_category_is_that_of_its_streams(synod_cluster, log):
    for text, tag in [("seat 1", "hold:1"), ("a token", "token:1"), ("admin", "role:ada")]:
        log.append(text, tags=[tag, "user:ada", "user:bob"])
    log.table("role").put("ada", "revoked")
    # Before the purge, and after it.
    for user in ("user:ada", "user:bob"):
        age_until(synod_cluster, lambda: not log.streams("hold") and not log.streams("token"))
        states = [log.load(Query(categories=[name])).entries for name in ("hold", "role", "token")]
        assert [[entry.text for entry in state] for state in states] == [[], ["revoked"], []]
        no_hold = Condition(Query(categories=["hold"], tags=[user]), after=0)
        log.append("seat 2", tags=["hold:2", user], condition=no_hold)
        with pytest.raises(SynodError, match="CONDITION_FAILED"):
            log.append("seat 3", tags=["hold:3", user], condition=no_hold)
        log.stream("other:1").delete()
        wait_for_purge(synod_cluster, days=365)


def test_each_load_of_a_category_is_a_snapshot_beside_deletions(synod_cluster, log):
    def cart(number):
        return NewEntry("x" * 200, tags=[f"cart:{number}"])

    def replace_cart(number):
        replaced.append(writer.append_many([tombstone(f"cart:{number}"), *[cart(5_000 + number)] * 4]).last_index)

    fill(log, (cart(number % 5_000) for number in range(20_000)))
    replaced, loads = [], []
    with synod_cluster.client() as writer, every(0.05, replace_cart):
        for _ in range(100):
            entries, through = log.load(Query(categories=["cart"]))
            carts = sorted(int(entry.id_of("cart")) for entry in entries)
            assert carts == [carts[0] + number // 4 for number in range(20_000)]
            loads.append((carts[0], through))
    print(f"100 loads beside {len(replaced)} deletions")
    assert loads[0][0] < loads[-1][0]
    for first_cart, through in loads:
        assert first_cart == sum(index <= through for index in replaced)


@retention({"category": "t", "keepLast": 1})
def test_a_list_and_a_first_update_are_snapshots_beside_renames(synod_cluster, log):
    def rename(number):
        old, new = "za" if number % 2 else "az"
        writer.append_many([tombstone(f"t:{old}"), NewEntry("x", tags=[f"t:{new}"])])

    fill(log, (NewEntry("x", tags=[f"t:m{number}"]) for number in range(1_500)))
    (table := log.table("t")).put("a", "x")
    with synod_cluster.client() as writer, every(0.01, rename):
        for _ in range(20):
            with table.watch() as watch:
                watch.next().apply_to(copy := {})
            assert (len(table.list()), len(copy)) == (1_501, 1_501)


def test_an_update_of_a_watch_has_whole_appends(log):
    with log.table("config").watch() as watch:
        watch.next()
        log.append_many([NewEntry("x" * 100_000, tags=[f"config:{number}"]) for number in range(5)])
        assert len(watch.next(timeout=60).rows) == 5


def test_balanced_transfers_have_the_sum_0_at_each_commit(synod_cluster, log):
    transfer = [NewEntry(amount, tags=[f"account:{amount}"]) for amount in ("-10", "9", "1")]
    for future in [log.submit([*transfer, NewEntry("", tags=["note:1"])]) for _ in range(900)]:
        future.result()
    # From the log, and then from files that have lost the last entry of each append.
    for _ in range(2):
        (model := Total()).catch_up(log, Query(categories=["account"]), consumer=None)
        assert len(model.committed) > 1 and set(model.committed) == {0}
        log.stream("note:1").delete()
        wait_for_purge(synod_cluster)


def test_two_pods_count_each_payment_once(log):
    model = Total()
    with ThreadPoolExecutor() as pool, model.follow(log):
        eventually(lambda: log.lock("total").get().token > 0)
        successor = pool.submit(log.project, ORDERS, model, consumer="total", until="tail")
        eventually(lambda: log.lock("total").get().waiters, 1)
        for number in range(10):
            log.stream(f"order:{number}").append("10")
        eventually(lambda: model.total, 100)
    successor.result()
    # Without a conflict, the successor has read the position only when it had the lock.
    assert (model.total, model.conflicts) == (100, 0)


def test_a_pod_that_was_suspended_does_not_write_again(synod_cluster, log):
    model = Total()

    def suspended_apply(batch):
        del model.apply
        synod_cluster.advance_time(HOUR)
        assert model.catch_up(log, ORDERS) == 10
        log.stream("order:2").append("5")
        return model.apply(batch)

    model.apply = suspended_apply
    log.stream("order:1").append("10")
    assert (model.catch_up(log, ORDERS), model.conflicts) == (15, 1)


def test_an_erasure_costs_a_projection_only_that_persons_entries(log):
    fill(log, (NewEntry("1", tags=[f"order:{number}", f"user:{number}"]) for number in range(2_000)))
    with (model := Total()).follow(log):
        eventually(lambda: model.total, 2_000)
        for number in range(3):
            log.stream(f"user:{number}").delete(erase=True)
            eventually(lambda: len(model.redacted), number + 1)
    assert (model.catch_up(log, ORDERS), model.resets) == (2_000, 0)
    assert model.redacted == [("order:0",), ("order:1",), ("order:2",)]


def test_a_consumer_gets_the_last_event_before_a_deletion(synod_cluster, log):
    log.consumers.register("away")
    with (live := Total()).follow(log):
        eventually(lambda: len(log.consumers.list()), 2)
        for number in range(100):
            log.stream(f"order:{number}").append("1")
            log.stream(f"order:{number}").delete()
        eventually(lambda: live.total, 100)
    log.stream("order:0").delete(erase=True)
    synod_cluster.advance_time(2 * DAY)
    assert log.load(ORDERS).entries == []
    assert [Total().catch_up(log, ORDERS, consumer) for consumer in ("away", "new")] == [99, 0]


@retention({"category": "job", "truncate": True}, maxAge="30d")
def test_the_default_retention_leaves_streams_and_tables_alone(synod_cluster, log):
    with pytest.raises(SynodError, match="INVALID"):
        log.stream("job:1").append("", expected=0)
    log.stream("order:1").append("kettle", expected=0)
    log.stream("job:1").append("")
    log.append("a click")
    synod_cluster.advance_time(40 * DAY)
    age_until(synod_cluster, lambda: [entry.text for entry in log.read(retained_only=True)] == ["kettle"])
    log.stream("order:2").append("teapot", expected=0)
    assert [entry.text for entry in log.load(ORDERS).entries] == ["kettle", "teapot"]
    (table := log.table("flag")).put("a", "on", expected=0)
    with table.watch() as watch:
        assert watch.next().rows == table.list() == [table.get("a")]
    assert table.get("b") is None


class Tickets(Machine):
    last = 0

    def apply(self, _entry):
        self.last += 1
        return self.last

    def snapshot(self):
        return str(self.last).encode()

    def restore(self, state):
        self.last = int(state)


@retention(maxAge="7d")
@pytest.mark.parametrize("earlier", [0, 1])
def test_a_replica_that_first_starts_after_a_removal_has_a_checkpoint(synod_cluster, log, earlier):
    # A log with a stream reads what it removes, and so knows that no command is missing.
    log.append("", type="take" if earlier else "opened", tags=["desk:1"])
    click = log.append("", type="click").first_index
    synod_cluster.advance_time(10 * DAY)
    age_until(synod_cluster, lambda: len(list(log.read(retained_only=True))) == 1)
    for ticket in (1, 2):
        with Replica(log, Tickets(), query=Query(types=["take"]), checkpoint_name="tickets") as replica:
            assert [checkpoint.index for checkpoint in log.checkpoints.named("tickets").list()] == [click]
            assert replica.propose("", type="take") == earlier + ticket
        synod_cluster.advance_time(10 * DAY)


@retention(maxAge="1m")
def test_a_replica_starts_after_an_unread_trim_once_the_loss_is_accepted(synod_cluster, log, tmp_path):
    def start():
        return Replica(log, Tickets(), query=Query(types=["take"]), checkpoint_name="tickets")

    def admin(*arguments):
        data_dir = synod_cluster.directory / "dev-0"
        subprocess.run([synod_cluster.program, "admin", *arguments, "--data-dir", data_dir], check=True)

    log.append("", type="click")
    # In small steps, so that the trim comes long before a seal is due.
    eventually(lambda: list(log.read(retained_only=True)), [], meanwhile=lambda: synod_cluster.advance_time(10))
    with pytest.raises(CompactedError):
        start()
    rules = tmp_path / "retention.yaml"
    rules.write_text("{maxAge: 1m, rules: [{types: [take], keep: forever}]}")
    admin("retention", "set", rules, "--yes")
    admin("accept-loss", "--type", "take")
    with start() as replica:
        assert replica.propose("", type="take") == 1
