"""When a subscription has caught up, and where it resumes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime

import pytest

import synod
from synod._errors import AttemptError, transport
from synod.v1.log_pb2 import SubscribeResponse


def entries(*times: tuple[int, int | None]) -> SubscribeResponse:
    """A message with an entry for each index and time in seconds."""
    return SubscribeResponse(entries=[{"index": index, "time": at and {"seconds": at}} for index, at in times])


@contextmanager
def scripted(*streams: list[SubscribeResponse | AttemptError]) -> Iterator[tuple[synod.Client, list[int]]]:
    """A client that gets these streams, and the indexes at which it has opened them (0 for a time)."""
    starts: list[int] = []

    def messages(stream: list[SubscribeResponse | AttemptError]) -> Iterator[SubscribeResponse]:
        for message in stream:
            if isinstance(message, AttemptError):
                raise message
            yield message

    @contextmanager
    def open_stream(_scope, _method, request):
        starts.append(getattr(request, "from"))
        yield messages(streams[len(starts) - 1])

    with synod.Client("/nowhere") as log:
        log._connection.stream = open_stream
        yield log, starts


def test_it_has_caught_up_with_the_last_entry_of_the_backlog(synod_log: synod.Client) -> None:
    first = synod_log.append_many(["a", "b", "c"]).first_index
    # The backlog is what this member has applied, and a follower may acknowledge an append before it applies it.
    synod_log.tail()
    with synod_log.subscribe(first) as subscription:
        texts = []
        while not subscription.caught_up:
            texts.append(subscription.next(timeout=10).text)
        assert texts == ["a", "b", "c"]


def test_the_last_entry_is_delivered_before_the_error_of_its_stream() -> None:
    with scripted([entries((1, 1), (2, 1)), AttemptError(synod.Reason.COMPACTED, "trimmed")]) as (log, _):
        subscription = log.subscribe(1)
        assert [next(subscription).index, next(subscription).index] == [1, 2]
        with pytest.raises(synod.CompactedError):
            next(subscription)


def test_a_start_at_a_time_continues_from_an_index() -> None:
    with scripted(
        [SubscribeResponse(caught_up={"last_index": 4})],
        [entries((5, None), (6, 99)), transport("lost")],
        [entries((7, 99), (8, 100))],
    ) as (log, starts):
        subscription = log.subscribe(datetime.fromtimestamp(100, UTC))
        assert subscription.caught_up
        assert (next(subscription).index, starts) == (8, [0, 5, 7])
