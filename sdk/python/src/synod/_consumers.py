"""Consumers: durable named positions that hold back trimming."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta

from synod import _validate
from synod._connection import Connection
from synod._reads import Consistency, consistency_of
from synod.v1 import consumers_pb2


@dataclass(frozen=True)
class Consumer:
    """A registered consumer."""

    name: str
    #: It has processed every entry up to this index.
    index: int
    #: How many entries are after it.
    lag: int
    #: It is removed after so many seconds without a request; None: never.
    expiry: float | None = None


@dataclass(frozen=True)
class Registered:
    """The position of a consumer that was registered."""

    #: It has processed every entry up to this index: the next one to read is the one after it.
    index: int
    #: This request registered it; otherwise it existed.
    created: bool


class Consumers:
    """Durable named positions in the log, the same at every member. The log is never trimmed past the slowest one, so a
    reader that continues after its position misses nothing, however long it was away.

    All requests are idempotent, and retried until their timeout. Remove a consumer that is no longer used: it prevents
    trimming."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._service = connection.consumers

    def register(
        self,
        name: str,
        index: int | None = None,
        *,
        expiry: float | timedelta | None = None,
        timeout: float | None = None,
    ) -> Registered:
        """Registers a consumer that has processed every entry up to `index`. Without an index a new one starts where the
        log starts, and an existing one stays where it is. It is removed after `expiry` seconds without a request, at
        least 10; 0 is never."""
        request = consumers_pb2.RegisterConsumerRequest(
            name=_validate.text("name", name),
            index=_validate.optional_integer("index", index),
            expiry=_validate.duration("expiry", expiry, allow_zero=True),
        )
        response = self._connection.request(self._service.RegisterConsumer, request, timeout)
        return Registered(response.index, response.created)

    def advance(self, name: str, index: int, *, timeout: float | None = None) -> int:
        """Records that the consumer has processed every entry up to `index`. Returns its position, which may be higher."""
        request = consumers_pb2.AdvanceConsumerRequest(
            name=_validate.text("name", name), index=_validate.integer("index", index)
        )
        return int(self._connection.request(self._service.AdvanceConsumer, request, timeout).index)

    def seek(self, name: str, index: int, *, timeout: float | None = None) -> int:
        """Moves a registered consumer to any position, also back. Returns its position."""
        request = consumers_pb2.SeekConsumerRequest(
            name=_validate.text("name", name), index=_validate.integer("index", index)
        )
        return int(self._connection.request(self._service.SeekConsumer, request, timeout).index)

    def delete(self, name: str, *, timeout: float | None = None) -> None:
        """Deletes a consumer, if it exists."""
        request = consumers_pb2.DeleteConsumerRequest(name=_validate.text("name", name))
        self._connection.request(self._service.DeleteConsumer, request, timeout)

    def get(self, name: str, *, consistency: Consistency = "linearizable", timeout: float | None = None) -> Consumer:
        """One consumer. If it does not exist, the error's reason is NOT_FOUND/CONSUMER."""
        request = consumers_pb2.GetConsumerRequest(
            name=_validate.text("name", name), consistency=consistency_of(consistency, self._connection)
        )
        return _consumer(self._connection.request(self._service.GetConsumer, request, timeout).consumer)

    def list(self, *, consistency: Consistency = "linearizable", timeout: float | None = None) -> Sequence[Consumer]:
        """All consumers, by name."""
        request = consumers_pb2.ListConsumersRequest(consistency=consistency_of(consistency, self._connection))
        response = self._connection.request(self._service.ListConsumers, request, timeout)
        return [_consumer(consumer) for consumer in response.consumers]


def _consumer(wire: consumers_pb2.Consumer) -> Consumer:
    expiry = wire.expiry.ToTimedelta().total_seconds() if wire.HasField("expiry") else None
    return Consumer(wire.name, wire.index, wire.lag, expiry)
