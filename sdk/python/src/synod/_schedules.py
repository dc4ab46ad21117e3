"""Schedules: entries that the log appends by a cron expression."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import Literal

from synod import _validate
from synod._append_request import NewEntry, Payload, encode_entry
from synod._connection import Connection
from synod._reads import Consistency, consistency_of, optional_time
from synod.v1 import schedules_pb2

#: Which of the ticks that are more than a minute late are appended: none, one in place of all, or all.
MissedTicks = Literal["skip", "once", "all"]
_MISSED: dict[schedules_pb2.MissedTicks, MissedTicks] = {
    schedules_pb2.MISSED_TICKS_SKIP: "skip",
    schedules_pb2.MISSED_TICKS_ONCE: "once",
    schedules_pb2.MISSED_TICKS_ALL: "all",
}


@dataclass(frozen=True)
class ScheduleInfo:
    """A schedule and its state: see `Schedule.put`."""

    name: str
    cron: str
    time_zone: str
    entry: NewEntry
    missed: MissedTicks
    skip_if_unfinished_in: str
    #: The times of the next and the last tick; None if there is none.
    next_time: datetime | None
    last_time: datetime | None
    #: The index of the last tick's entry; 0 if there is none.
    last_index: int


class Schedule:
    """Appends an entry for each tick of a cron expression, once, also across failovers. A queue that matches the entries
    makes them periodic jobs. A remote client needs the permission "schedule"."""

    def __init__(self, connection: Connection, name: str) -> None:
        self._connection = connection
        self._service = connection.schedules
        #: 1 to 253 bytes.
        self.name = _validate.text("name", name)

    def put(
        self,
        cron: str,
        entry: Payload,
        *,
        time_zone: str = "UTC",
        missed: MissedTicks = "once",
        skip_if_unfinished_in: str = "",
        timeout: float | None = None,
    ) -> bool:
        """Creates or replaces the schedule. Returns whether this request created it.

        - `cron`: five fields, as in "30 2 * * MON-FRI", or six with the second first.
        - `entry`: at most 8 KiB. Each tick adds the headers "schedule" and "tick".
        - `time_zone`: an IANA name, such as "Europe/Berlin".
        - `skip_if_unfinished_in`: an existing queue. A tick is skipped while the previous one is an unfinished job there.

        An invalid expression or time zone fails with INVALID."""
        config = schedules_pb2.ScheduleConfig(
            cron=_validate.text("cron", cron),
            time_zone=_validate.text("time_zone", time_zone),
            entry=encode_entry(entry),
            missed=_validate.choice("missed", missed, _MISSED),
            skip_if_unfinished_in=_validate.text("skip_if_unfinished_in", skip_if_unfinished_in),
        )
        request = schedules_pb2.PutScheduleRequest(name=self.name, config=config)
        return bool(self._connection.request(self._service.PutSchedule, request, timeout).created)

    def get(self, *, consistency: Consistency = "linearizable", timeout: float | None = None) -> ScheduleInfo:
        """The schedule's configuration and state. Fails with NOT_FOUND/SCHEDULE if there is none."""
        fresh = consistency_of(consistency, self._connection)
        request = schedules_pb2.GetScheduleRequest(name=self.name, consistency=fresh)
        return _info(self._connection.request(self._service.GetSchedule, request, timeout).schedule)

    def delete(self, *, timeout: float | None = None) -> None:
        """Deletes the schedule, if it exists. Its entries stay in the log."""
        self._connection.request(
            self._service.DeleteSchedule, schedules_pb2.DeleteScheduleRequest(name=self.name), timeout
        )


def list_schedules(connection: Connection, consistency: Consistency, timeout: float | None) -> list[ScheduleInfo]:
    """All schedules, by name."""
    request = schedules_pb2.ListSchedulesRequest(consistency=consistency_of(consistency, connection))
    return [
        _info(schedule)
        for schedule in connection.request(connection.schedules.ListSchedules, request, timeout).schedules
    ]


def _info(wire: schedules_pb2.Schedule) -> ScheduleInfo:
    entry = wire.config.entry
    return ScheduleInfo(
        name=wire.name,
        cron=wire.config.cron,
        time_zone=wire.config.time_zone,
        entry=NewEntry(entry.payload, dict(entry.headers), type=entry.type, tags=tuple(entry.tags)),
        missed=_MISSED[wire.config.missed],
        skip_if_unfinished_in=wire.config.skip_if_unfinished_in,
        next_time=optional_time(wire, "next_time"),
        last_time=optional_time(wire, "last_time"),
        last_index=wire.last_index,
    )
