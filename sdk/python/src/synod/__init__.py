"""The Python SDK for a Synod socket: a replicated log beside your application.

    with synod.Client() as log:
        print("appended at", log.append("hello").first_index)
        for entry in log.subscribe(until="tail"):
            print(entry.index, entry.text)

`synod.aio` has the same for asyncio, `synod.machine` replicated state machines, and `synod.testing` clusters for tests.
"""

from synod._aggregate import Aggregate, Change, Decision, Snapshot
from synod._append_request import AppendOptions, Cancellation, NewEntry, StreamAppendOptions
from synod._checkpoints import Checkpoint, Checkpoints
from synod._client import Bounds, Client, EventStream, History, Status
from synod._consumers import Consumer, Consumers, Registered
from synod._endpoint import Endpoint
from synod._errors import (
    CompactedError,
    ConditionFailedError,
    NotAppendedError,
    OutcomeUnknownError,
    PermanentError,
    Reason,
    Resource,
    Snooze,
    SynodError,
)
from synod._job import Job, JobInfo, JobOutcome, JobState
from synod._listing import StreamInfo
from synod._locks import HeldLock, Lock, LockInfo, LockToken, LockUpdate
from synod._ordered import Appended
from synod._projection import Batch, ReadModel
from synod._query import Condition, Query
from synod._queue_set import QueueSet
from synod._queues import Queue, QueueConfig, QueueInfo, QueueOptions
from synod._reads import Consistency, Entry, Matches, StaleBounded, Tombstone
from synod._role import Leadership
from synod._schedules import MissedTicks, Schedule, ScheduleInfo
from synod._stream import Stream
from synod._subscription import Last, Start, Subscription, Until
from synod._tables import Row, Table, TableUpdate

__version__ = "0.6.0"
__all__ = [
    "Aggregate",
    "AppendOptions",
    "Appended",
    "Batch",
    "Bounds",
    "Cancellation",
    "Change",
    "Checkpoint",
    "Checkpoints",
    "Client",
    "CompactedError",
    "Condition",
    "ConditionFailedError",
    "Consistency",
    "Consumer",
    "Consumers",
    "Decision",
    "Endpoint",
    "Entry",
    "EventStream",
    "HeldLock",
    "History",
    "Job",
    "JobInfo",
    "JobOutcome",
    "JobState",
    "Last",
    "Leadership",
    "Lock",
    "LockInfo",
    "LockToken",
    "LockUpdate",
    "Matches",
    "MissedTicks",
    "NewEntry",
    "NotAppendedError",
    "OutcomeUnknownError",
    "PermanentError",
    "Query",
    "Queue",
    "QueueConfig",
    "QueueInfo",
    "QueueOptions",
    "QueueSet",
    "ReadModel",
    "Reason",
    "Registered",
    "Resource",
    "Row",
    "Schedule",
    "ScheduleInfo",
    "Snapshot",
    "Snooze",
    "StaleBounded",
    "Start",
    "Status",
    "Stream",
    "StreamAppendOptions",
    "StreamInfo",
    "Subscription",
    "SynodError",
    "Table",
    "TableUpdate",
    "Tombstone",
    "Until",
]
