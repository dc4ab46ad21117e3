"""Follows the advice of errors literally, in a log with a finished job and a live reader.

A remedy that repeats or loses work must say so. The errors of queues, leases, locks and keys are in
tests/process/streams/advice.rs.
"""

import re
import subprocess
import time

import pytest

from synod import Aggregate, Condition, Query, SynodError
from synod.v1 import log_pb2

TRUNCATED = {"maxAge": "1h", "rules": [{"category": "click", "truncate": True}], "gracePeriod": "0s"}
TEXTS = Aggregate("", lambda state, entry: state + entry.text)
PAYMENTS = Query(types=["paid"])

pytestmark = pytest.mark.synod


@pytest.fixture
def log(synod_log):
    """Entry 1 is a finished job. No remedy may repeat it, lose the next job, or disturb their reader."""
    mails, queue = Query(categories=["mail"]), synod_log.queue("mails")
    queue.create(mails)
    with synod_log.subscribe(1, query=mails) as reader:
        synod_log.stream("mail:1").append("finished")
        queue.ack(queue.claim(1, wait=60))
        yield synod_log
        synod_log.stream("mail:2").append("next")
        assert texts(job.entry for job in queue.claim(9, wait=60)) == ["next"]
        assert texts(reader.next(timeout=60) for _ in range(2)) == ["finished", "next"]


def texts(entries):
    return [entry.text for entry in entries]


def advice(pattern, request):
    """Checks that the request fails with this message. Returns the number that the pattern captures, if any."""
    with pytest.raises(SynodError, match=pattern) as raised:
        request()
    return next(map(int, re.search(pattern, str(raised.value)).groups()), None)


def admin(cluster, *arguments):
    command = [cluster.program, "admin", *arguments, "--data-dir", cluster.directory / "dev-0"]
    subprocess.run(command, check=True, timeout=60)


def pass_time_until(cluster, condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        cluster.advance_time(7200)
        time.sleep(0.1)


def expire(cluster, log, text):
    pass_time_until(cluster, lambda: text not in texts(log.read(1, retained_only=True)))


def call(log, method, timeout=60, **fields):
    """A request as from a client without an SDK."""
    connection, request = log._connection, getattr(log_pb2, f"{method}Request")(**fields)
    return connection.request(getattr(connection.log, method), request, timeout)


@pytest.mark.synod(retention=TRUNCATED)
def test_a_reader_and_a_condition_after_the_default_retention(synod_cluster, log):
    paid = log.append("removed", type="paid").last_index
    expire(synod_cluster, log, "removed")
    log.append("kept")
    first = advice(
        r"skip only them, set `retained_only`.*skip all earlier entries, read from index (\d+)",
        lambda: list(log.read(1)),
    )
    assert texts(log.read(1, retained_only=True)) == ["finished", "kept"]
    assert texts(log.read(first)) == ["kept"]

    def remind(**options):
        log.append("reminder", condition=Condition(PAYMENTS, **options))

    advice("as `after`, or set `retained_only`, which misses conflicts", lambda: remind(after=0))
    remind(after=paid)
    remind(after=0, retained_only=True)


@pytest.mark.synod(retention=TRUNCATED)
def test_a_reader_behind_a_checkpoint(synod_cluster, log):
    log.checkpoints.save(log.append("removed", type="paid").last_index, b"the state")
    expire(synod_cluster, log, "removed")
    log.append("kept")
    advice("checkpoint that covers them, read the entries after it", lambda: list(log.read(1)))
    checkpoint, state = log.checkpoints.fetch()
    assert (state, texts(log.read(checkpoint.index + 1))) == (b"the state", ["kept"])


@pytest.mark.synod(retention={"maxAge": "1h"})
def test_a_reader_of_a_log_without_streams(synod_cluster, synod_log):
    log = synod_log
    removed = log.append("removed").last_index
    expire(synod_cluster, log, "removed")
    log.append("kept")
    first = advice(r"begins at index (\d+).*without them, read from there", lambda: list(log.read(1)))
    assert texts(log.read(first)) == texts(log.read(1, retained_only=True)) == ["kept"]
    log.checkpoints.save(removed, b"the state")
    index = advice(r"load the checkpoint at index (\d+) and read the entries after it", lambda: list(log.read(1)))
    assert (log.checkpoints.fetch(index)[1], texts(log.read(index + 1))) == (b"the state", ["kept"])


@pytest.mark.synod(retention=TRUNCATED)
def test_a_truncated_stream(synod_cluster, log, tmp_path):
    stream = log.stream("click:1")
    version = stream.append("first").last_index
    advice("{category: click, keep: forever}.*`retained_only` skips", stream.load)
    advice("keep: forever}.*`retained_only` misses conflicts", lambda: stream.append("", expected=0))
    (rules := tmp_path / "retention.yaml").write_text("rules: [{category: click, keep: forever}]")
    admin(synod_cluster, "retention", "set", rules)
    stream.append("second", expected=version)
    assert texts(stream.load().entries) == ["first", "second"]


def test_a_reader_that_has_missed_a_deletion(synod_cluster, log):
    def read(**fields):
        return call(log, "Read", query={"items": [{"categories": ["order"]}]}, mode="READ_MODE_EVENTS", **fields)

    kept, _ = (log.stream(name).append("").last_index for name in ("order:1", "order:2"))
    position = read().position
    log.stream("order:2").delete()
    admin(synod_cluster, "purge")
    advice("index 1, which repeats.*`retained_only`.*keeps deleted data", lambda: read(position=position))
    assert [entry.index for entry in read(**{"from": 1}).entries] == [kept]
    assert not read(position=position, retained_only=True).entries


@pytest.mark.synod(retention={"rules": [{"category": "cart", "maxIdle": "1h"}]})
def test_a_snapshot_of_an_expired_stream(synod_cluster, log):
    cart = log.stream("cart:1")
    cart.append("old")
    snapshot = cart.fold(TEXTS)
    pass_time_until(synod_cluster, lambda: not cart.load().entries)
    cart.append("new")
    advice("read from the beginning", lambda: cart.fold(TEXTS, snapshot))
    assert cart.fold(TEXTS).state == "new"


def test_an_expired_consumer(synod_cluster, log):
    def consume():
        return texts(log.subscribe(consumer="report", query=PAYMENTS, until="tail"))

    processed = log.append("processed", type="paid").last_index
    log.consumers.register("report", processed, expiry=60)
    log.append("waiting", type="paid")
    pass_time_until(synod_cluster, lambda: not log.consumers.list())
    for index, expected in [(processed, ["waiting"]), (None, ["processed", "waiting"])]:
        advice(
            "give the last `index`.*or it gets all entries again", lambda: log.consumers.advance("report", processed)
        )
        log.consumers.register("report", index)
        assert consume() == expected
        log.consumers.delete("report")


def test_an_index_beyond_the_end(log):
    tail = advice(r"ends at index (\d+): give an index at or before it", lambda: log.consumers.register("report", 9))
    log.consumers.register("report", tail)
    stream = log.stream("mail:1")
    advice("load from the beginning", lambda: stream.load(start=9))
    assert texts(stream.load().entries) == ["finished"]
    log.append("next", type="paid")
    assert texts(log.subscribe(consumer="report", until="tail")) == ["next"]


def test_a_failed_condition(log):
    stream = log.stream("account:1")
    stream.append("first")
    advice("again", lambda: stream.append("second", expected=0))
    stream.append("second", expected=stream.load().version)
    assert texts(stream.load().entries) == ["first", "second"]


def test_a_gap_in_a_session_and_its_end(log):
    session = call(log, "OpenSession").session

    def send(sequence, timeout=60):
        entry = {"payload": b"%d" % sequence, "type": "paid"}
        call(log, "Append", timeout, entries=[entry], session={"session": session, "sequence": sequence})

    send(advice(r"sequence number (\d+): send that one first", lambda: send(2, timeout=3)))
    for sequence in (2, 2, 1):
        send(sequence)
    call(log, "CloseSession", session=session)
    advice("may or may not have been appended", lambda: send(2))
    assert texts(log.load(PAYMENTS).entries) == ["1", "2"]


def test_an_append_that_is_too_large(log):
    for name, entries in [("many:1", ["x"] * 5_000), ("large:1", ["x" * 600_000] * 2)]:
        stream, half = log.stream(name), len(entries) // 2
        with pytest.raises(SynodError, match=r"split it.*not atomic"):
            stream.append_many(entries, key=name)
        stream.append_many(entries[:half], key=name)
        stream.append_many(entries[half:], key=f"{name}/rest")
        assert texts(stream.load().entries) == entries


@pytest.mark.parametrize("kind", ["consumer", "checkpoint", "schedule"])
def test_a_full_table(log, kind):
    create, delete, loss = {
        "consumer": (log.consumers.register, log.consumers.delete, "loses its position"),
        "checkpoint": (
            lambda name: log.checkpoints.named(name).save(1, b""),
            lambda name: log.checkpoints.named(name).delete(),
            "loses its state",
        ),
        "schedule": (
            lambda name: log.schedule(name).put("0 0 29 2 *", ""),
            lambda name: log.schedule(name).delete(),
            "ends its ticks",
        ),
    }[kind]
    advice(f"delete an unused one, which {loss}", lambda: [create(f"name-{number}") for number in range(2_000)])
    delete("name-0")
    create("needed")


@pytest.mark.synod(replicas=3)
def test_an_unknown_outcome(synod_cluster, log):
    for member in (1, 2):
        synod_cluster.pause(member)
    advice("OUTCOME_UNKNOWN|NO_LEADER", lambda: log.append("once", type="paid", key="payment", timeout=1))
    synod_cluster.heal_all()
    log.append("once", type="paid", key="payment")
    assert texts(log.load(PAYMENTS).entries) == ["once"]
