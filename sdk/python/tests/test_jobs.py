"""What the conformance suite cannot arrange: a race, and an error that nobody has retrieved."""

import threading
from concurrent.futures import wait

import pytest

from synod import Aggregate, Change, ConditionFailedError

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
