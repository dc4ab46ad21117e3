"""What the conformance suite cannot arrange: a race, errors of handlers, and a handler that hangs."""

import re
import threading
from concurrent.futures import wait

import pytest

from synod import Aggregate, Change, ConditionFailedError, NewEntry, Query, SynodError

pytestmark = pytest.mark.synod
COUNT = Aggregate(0, lambda count, _: count + 1)


def test_an_attempt_that_is_overtaken_after_its_lookup_gets_the_first_result(synod_log):
    stream = synod_log.stream("a")

    def overtaken(_):
        stream.append_many(["first", "attempt"], key="k")
        return ["second attempt"]

    appended = stream.decide(COUNT, overtaken, key="k").appended
    assert (appended.first_index, appended.last_index, appended.duplicate) == (1, 2, True)
    with pytest.raises(ValueError, match="fence is set both"):
        stream.decide(COUNT, lambda _: Change([""], fence=1), fence=2)


@pytest.mark.parametrize(("is_retrieved", "outcome"), [(False, "dead"), (True, "done")])
def test_a_failed_result_fails_its_job_unless_the_handler_has_seen_it(synod_log, is_retrieved, outcome):
    queue, stream, stop = synod_log.queue("q"), synod_log.stream("a"), threading.Event()
    queue.create(stream.query, max_attempts=1)
    stream.append("job")

    def handle(job):
        stop.set()
        wait([result := stream.submit([""], expected=0, ack=job)])
        if is_retrieved:
            assert isinstance(result.exception(), ConditionFailedError)

    queue.work(handle, stop=stop)
    assert queue.outcome(1) == outcome


def test_a_failed_job_keeps_the_type_and_the_place_of_its_exception(synod_log):
    queue, stop = synod_log.queue("q"), threading.Event()
    queue.create(Query(types=["job"]), max_attempts=1, dead_letter_ttl=3_600)
    synod_log.append("job", type="job")

    def send(_):
        stop.set()
        return {}["email"]

    queue.work(send, stop=stop)
    dead = queue.job(1)
    assert re.fullmatch(r"KeyError: 'email'\ntest_jobs\.py:\d+ in send", dead.error)
    assert (dead.next_time - dead.start_time).total_seconds() == pytest.approx(3_600, abs=1)


def test_a_job_that_fails_with_a_group_keeps_its_first_exception(synod_log):
    queue, stop = synod_log.queue("q"), threading.Event()
    queue.create(Query(types=["job"]), max_attempts=1)
    synod_log.append("job", type="job")

    def send(_):
        stop.set()
        raise ExceptionGroup("tasks", [ExceptionGroup("mail", [KeyError("email")]), OSError()])

    queue.work(send, stop=stop)
    assert queue.job(1).error.startswith("KeyError: 'email'\nin ExceptionGroup: mail")


def test_a_hung_job_does_not_return_to_its_worker(synod_log):
    queue, never, attempts = synod_log.queue("jobs"), threading.Event(), []
    queue.create(Query(types=["hangs"]), lease=2, job_timeout=3)
    synod_log.append("", type="hangs")

    def handle(job):
        attempts.append(job.attempt)
        never.wait()

    with pytest.raises(SynodError, match="has not stopped"):
        queue.work(handle, concurrency=2, stop=threading.Event())
    never.set()
    assert attempts == [1]


def test_a_hung_handler_ends_the_worker_after_its_healthy_jobs(synod_log):
    short, long, never, started = synod_log.queue("short"), synod_log.queue("long"), threading.Event(), []
    short.create(Query(types=["hangs"]), job_timeout=1, max_attempts=1)
    long.create(Query(types=["slow"]))
    synod_log.append_many([NewEntry("", type="slow"), NewEntry("", type="hangs")])

    def handle(job):
        started.append(job.queue)
        # The healthy job outlasts the timeout of the other, and the 5 s that its handler has to stop.
        never.wait(8 if job.queue == "long" else None)

    with pytest.raises(SynodError, match="job 2 in the queue short has not stopped"):
        synod_log.queue_set(["long", "short"]).work(handle, concurrency=2, stop=threading.Event())
    never.set()
    assert (sorted(started), long.outcome(1), short.outcome(2)) == (["long", "short"], "done", "dead")
