"""Groups of appends. A message costs far more than a small append, so the appends that wait share one. Each keeps its own
sequence number or key, and has its own outcome (docs: design/appends.md, "Groups of appends")."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from synod._errors import AttemptError, from_failure, transport
from synod._keyed import KeyedAppend
from synod._ordered import Appended
from synod.v1 import log_pb2

MAX_APPENDS, _MAX_BYTES = 256, 256 << 10
#: With this many messages in flight, appends wait for the next response, but at most for LINGER seconds. A message costs
#: about 300 us in gRPC's threads, and two in flight keep both the client and the member busy.
EAGER_GROUPS, LINGER = 2, 0.005


class Outgoing(NamedTuple):
    """One attempt of an append."""

    #: A sequence number of the session, or an append with a key.
    sender: int | KeyedAppend
    request: log_pb2.AppendRequest
    deadline: float
    size: int


def split(appends: Sequence[Outgoing], now: float) -> Iterator[list[Outgoing]]:
    """The appends of each message, in order."""
    group: list[Outgoing] = []
    size = 0
    for append in appends:
        size += append.size
        if group:
            # A group has the earliest deadline of its appends, which must not take much time from the others.
            first = group[0].deadline
            if len(group) == MAX_APPENDS or size > _MAX_BYTES or abs(append.deadline - first) > (first - now) / 16:
                yield group
                group, size = [], append.size
        group.append(append)
    if group:
        yield group


def encode(request_id: int, group: Sequence[Outgoing], now: float) -> log_pb2.AppendStreamRequest:
    """The message of a group."""
    deadline = min(append.deadline for append in group)
    left = max(1, min(int((deadline - now) * 1000), 0xFFFF_FFFF))
    return log_pb2.AppendStreamRequest(request_id=request_id, appends=[one.request for one in group], timeout_ms=left)


def decode(response: log_pb2.AppendStreamResponse, count: int) -> list[Appended | AttemptError]:
    """The outcomes of the `count` appends of a message."""
    if len(response.outcomes) == count:
        return [_decode_one(outcome) for outcome in response.outcomes]
    return [from_failure(response.failure) if response.HasField("failure") else _unknown()] * count


def _decode_one(outcome: log_pb2.AppendOutcome) -> Appended | AttemptError:
    if not outcome.HasField("appended"):
        return from_failure(outcome.failure) if outcome.HasField("failure") else _unknown()
    done = outcome.appended
    return Appended(done.first_index, done.last_index, done.duplicate)


def _unknown() -> AttemptError:
    return transport("the member sent a response that this version does not know")
