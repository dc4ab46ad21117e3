"""A server stream that is opened again when it breaks."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from synod._errors import AttemptError, Reason
from synod._retry import Backoff
from synod._stream import Link


def follow(link: Link, method: Any, request: Any) -> Iterator[Any]:
    """Yields the messages, and None after each break. The caller may change `request`. Raises final errors."""
    backoff, is_accepted, has_failed = Backoff(), False, False
    while True:
        hint, has_no_leader = None, False
        try:
            with link.connection.stream(link.scope, method, request) as messages:
                for message in messages:
                    is_accepted, has_failed, link.is_stale = True, False, False
                    backoff.reset()
                    yield message
        except AttemptError as failure:
            link.failure, hint = failure, failure.retry_after
            has_no_leader = failure.reason is Reason.NO_LEADER
            if failure.is_final or not (is_accepted or failure.is_retryable):
                raise failure.error() from None
        # One broken stream is routine, as when a token is renewed.
        link.is_stale |= has_failed or has_no_leader
        has_failed = True
        yield None
        link.scope.sleep(backoff.next(hint))
