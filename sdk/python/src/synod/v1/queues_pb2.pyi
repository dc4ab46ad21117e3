import datetime

from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from synod.v1 import log_pb2 as _log_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class OnDeadLetter(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ON_DEAD_LETTER_UNSPECIFIED: _ClassVar[OnDeadLetter]
    ON_DEAD_LETTER_CONTINUE: _ClassVar[OnDeadLetter]
    ON_DEAD_LETTER_BLOCK: _ClassVar[OnDeadLetter]

class JobState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    JOB_STATE_UNSPECIFIED: _ClassVar[JobState]
    JOB_STATE_AVAILABLE: _ClassVar[JobState]
    JOB_STATE_SCHEDULED: _ClassVar[JobState]
    JOB_STATE_LEASED: _ClassVar[JobState]
    JOB_STATE_RETRYING: _ClassVar[JobState]
    JOB_STATE_BLOCKED: _ClassVar[JobState]
    JOB_STATE_DEAD: _ClassVar[JobState]

class JobOutcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    JOB_OUTCOME_UNSPECIFIED: _ClassVar[JobOutcome]
    JOB_OUTCOME_DONE: _ClassVar[JobOutcome]
    JOB_OUTCOME_DEAD: _ClassVar[JobOutcome]
    JOB_OUTCOME_CANCELLED: _ClassVar[JobOutcome]
    JOB_OUTCOME_UNKNOWN: _ClassVar[JobOutcome]
ON_DEAD_LETTER_UNSPECIFIED: OnDeadLetter
ON_DEAD_LETTER_CONTINUE: OnDeadLetter
ON_DEAD_LETTER_BLOCK: OnDeadLetter
JOB_STATE_UNSPECIFIED: JobState
JOB_STATE_AVAILABLE: JobState
JOB_STATE_SCHEDULED: JobState
JOB_STATE_LEASED: JobState
JOB_STATE_RETRYING: JobState
JOB_STATE_BLOCKED: JobState
JOB_STATE_DEAD: JobState
JOB_OUTCOME_UNSPECIFIED: JobOutcome
JOB_OUTCOME_DONE: JobOutcome
JOB_OUTCOME_DEAD: JobOutcome
JOB_OUTCOME_CANCELLED: JobOutcome
JOB_OUTCOME_UNKNOWN: JobOutcome

class QueueConfig(_message.Message):
    __slots__ = ("query", "lease", "max_attempts", "backoff", "max_backoff", "order_by", "max_in_flight", "max_dead_letters", "timeout", "max_leased", "rate", "on_dead_letter", "run_redacted", "max_per_group", "dead_letter_type", "all_entries", "dead_letter_ttl")
    QUERY_FIELD_NUMBER: _ClassVar[int]
    LEASE_FIELD_NUMBER: _ClassVar[int]
    MAX_ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    BACKOFF_FIELD_NUMBER: _ClassVar[int]
    MAX_BACKOFF_FIELD_NUMBER: _ClassVar[int]
    ORDER_BY_FIELD_NUMBER: _ClassVar[int]
    MAX_IN_FLIGHT_FIELD_NUMBER: _ClassVar[int]
    MAX_DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    MAX_LEASED_FIELD_NUMBER: _ClassVar[int]
    RATE_FIELD_NUMBER: _ClassVar[int]
    ON_DEAD_LETTER_FIELD_NUMBER: _ClassVar[int]
    RUN_REDACTED_FIELD_NUMBER: _ClassVar[int]
    MAX_PER_GROUP_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTER_TYPE_FIELD_NUMBER: _ClassVar[int]
    ALL_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTER_TTL_FIELD_NUMBER: _ClassVar[int]
    query: _log_pb2.Query
    lease: _duration_pb2.Duration
    max_attempts: int
    backoff: _duration_pb2.Duration
    max_backoff: _duration_pb2.Duration
    order_by: str
    max_in_flight: int
    max_dead_letters: int
    timeout: _duration_pb2.Duration
    max_leased: int
    rate: float
    on_dead_letter: OnDeadLetter
    run_redacted: bool
    max_per_group: int
    dead_letter_type: str
    all_entries: bool
    dead_letter_ttl: _duration_pb2.Duration
    def __init__(self, query: _Optional[_Union[_log_pb2.Query, _Mapping]] = ..., lease: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., max_attempts: _Optional[int] = ..., backoff: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., max_backoff: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., order_by: _Optional[str] = ..., max_in_flight: _Optional[int] = ..., max_dead_letters: _Optional[int] = ..., timeout: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., max_leased: _Optional[int] = ..., rate: _Optional[float] = ..., on_dead_letter: _Optional[_Union[OnDeadLetter, str]] = ..., run_redacted: _Optional[bool] = ..., max_per_group: _Optional[int] = ..., dead_letter_type: _Optional[str] = ..., all_entries: _Optional[bool] = ..., dead_letter_ttl: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...

class CreateQueueRequest(_message.Message):
    __slots__ = ("name", "config", "after")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CONFIG_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    name: str
    config: QueueConfig
    after: int
    def __init__(self, name: _Optional[str] = ..., config: _Optional[_Union[QueueConfig, _Mapping]] = ..., after: _Optional[int] = ...) -> None: ...

class CreateQueueResponse(_message.Message):
    __slots__ = ("created",)
    CREATED_FIELD_NUMBER: _ClassVar[int]
    created: bool
    def __init__(self, created: _Optional[bool] = ...) -> None: ...

class UpdateQueueRequest(_message.Message):
    __slots__ = ("name", "config", "paused", "after", "skip_expired", "update_mask")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CONFIG_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    SKIP_EXPIRED_FIELD_NUMBER: _ClassVar[int]
    UPDATE_MASK_FIELD_NUMBER: _ClassVar[int]
    name: str
    config: QueueConfig
    paused: bool
    after: int
    skip_expired: bool
    update_mask: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., config: _Optional[_Union[QueueConfig, _Mapping]] = ..., paused: _Optional[bool] = ..., after: _Optional[int] = ..., skip_expired: _Optional[bool] = ..., update_mask: _Optional[_Iterable[str]] = ...) -> None: ...

class UpdateQueueResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ClaimRequest(_message.Message):
    __slots__ = ("queues", "max", "wait", "worker", "weights", "id", "cancel", "queries")
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    MAX_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    WEIGHTS_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    QUERIES_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedScalarFieldContainer[str]
    max: int
    wait: _duration_pb2.Duration
    worker: str
    weights: _containers.RepeatedScalarFieldContainer[int]
    id: str
    cancel: bool
    queries: _containers.RepeatedCompositeFieldContainer[_log_pb2.Query]
    def __init__(self, queues: _Optional[_Iterable[str]] = ..., max: _Optional[int] = ..., wait: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., worker: _Optional[str] = ..., weights: _Optional[_Iterable[int]] = ..., id: _Optional[str] = ..., cancel: _Optional[bool] = ..., queries: _Optional[_Iterable[_Union[_log_pb2.Query, _Mapping]]] = ...) -> None: ...

class ClaimResponse(_message.Message):
    __slots__ = ("jobs", "lease", "waited", "timeout", "queue", "id_used")
    JOBS_FIELD_NUMBER: _ClassVar[int]
    LEASE_FIELD_NUMBER: _ClassVar[int]
    WAITED_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_FIELD_NUMBER: _ClassVar[int]
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    ID_USED_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedCompositeFieldContainer[Job]
    lease: _duration_pb2.Duration
    waited: _duration_pb2.Duration
    timeout: _duration_pb2.Duration
    queue: str
    id_used: bool
    def __init__(self, jobs: _Optional[_Iterable[_Union[Job, _Mapping]]] = ..., lease: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., waited: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., timeout: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., queue: _Optional[str] = ..., id_used: _Optional[bool] = ...) -> None: ...

class Job(_message.Message):
    __slots__ = ("entry", "attempt", "receipt", "stream_ended")
    ENTRY_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    RECEIPT_FIELD_NUMBER: _ClassVar[int]
    STREAM_ENDED_FIELD_NUMBER: _ClassVar[int]
    entry: _log_pb2.Entry
    attempt: int
    receipt: str
    stream_ended: bool
    def __init__(self, entry: _Optional[_Union[_log_pb2.Entry, _Mapping]] = ..., attempt: _Optional[int] = ..., receipt: _Optional[str] = ..., stream_ended: _Optional[bool] = ...) -> None: ...

class SettleRequest(_message.Message):
    __slots__ = ("queue", "receipts", "ack", "fail", "extend", "dead_letter", "release")
    class Ack(_message.Message):
        __slots__ = ()
        def __init__(self) -> None: ...
    class Fail(_message.Message):
        __slots__ = ("delay", "error")
        DELAY_FIELD_NUMBER: _ClassVar[int]
        ERROR_FIELD_NUMBER: _ClassVar[int]
        delay: _duration_pb2.Duration
        error: str
        def __init__(self, delay: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., error: _Optional[str] = ...) -> None: ...
    class Release(_message.Message):
        __slots__ = ("delay",)
        DELAY_FIELD_NUMBER: _ClassVar[int]
        delay: _duration_pb2.Duration
        def __init__(self, delay: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...
    class Extend(_message.Message):
        __slots__ = ("lease",)
        LEASE_FIELD_NUMBER: _ClassVar[int]
        lease: _duration_pb2.Duration
        def __init__(self, lease: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ...) -> None: ...
    class DeadLetter(_message.Message):
        __slots__ = ("error",)
        ERROR_FIELD_NUMBER: _ClassVar[int]
        error: str
        def __init__(self, error: _Optional[str] = ...) -> None: ...
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    RECEIPTS_FIELD_NUMBER: _ClassVar[int]
    ACK_FIELD_NUMBER: _ClassVar[int]
    FAIL_FIELD_NUMBER: _ClassVar[int]
    EXTEND_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTER_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    queue: str
    receipts: _containers.RepeatedScalarFieldContainer[str]
    ack: SettleRequest.Ack
    fail: SettleRequest.Fail
    extend: SettleRequest.Extend
    dead_letter: SettleRequest.DeadLetter
    release: SettleRequest.Release
    def __init__(self, queue: _Optional[str] = ..., receipts: _Optional[_Iterable[str]] = ..., ack: _Optional[_Union[SettleRequest.Ack, _Mapping]] = ..., fail: _Optional[_Union[SettleRequest.Fail, _Mapping]] = ..., extend: _Optional[_Union[SettleRequest.Extend, _Mapping]] = ..., dead_letter: _Optional[_Union[SettleRequest.DeadLetter, _Mapping]] = ..., release: _Optional[_Union[SettleRequest.Release, _Mapping]] = ...) -> None: ...

class SettleResponse(_message.Message):
    __slots__ = ("lost",)
    LOST_FIELD_NUMBER: _ClassVar[int]
    lost: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, lost: _Optional[_Iterable[str]] = ...) -> None: ...

class GetQueueRequest(_message.Message):
    __slots__ = ("name", "consistency")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    name: str
    consistency: _log_pb2.Consistency
    def __init__(self, name: _Optional[str] = ..., consistency: _Optional[_Union[_log_pb2.Consistency, _Mapping]] = ...) -> None: ...

class GetQueueResponse(_message.Message):
    __slots__ = ("queue",)
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    queue: Queue
    def __init__(self, queue: _Optional[_Union[Queue, _Mapping]] = ...) -> None: ...

class ListQueuesRequest(_message.Message):
    __slots__ = ("consistency",)
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    consistency: _log_pb2.Consistency
    def __init__(self, consistency: _Optional[_Union[_log_pb2.Consistency, _Mapping]] = ...) -> None: ...

class ListQueuesResponse(_message.Message):
    __slots__ = ("queues",)
    QUEUES_FIELD_NUMBER: _ClassVar[int]
    queues: _containers.RepeatedCompositeFieldContainer[Queue]
    def __init__(self, queues: _Optional[_Iterable[_Union[Queue, _Mapping]]] = ...) -> None: ...

class Queue(_message.Message):
    __slots__ = ("name", "config", "backlog", "leased", "dead_letters", "acknowledged", "scanned", "oldest_index", "oldest_time", "stalled", "paused", "scheduled", "cancelled", "retrying", "estimated", "outcomes_from", "records", "record_limit", "expired_dead_letters", "undeclared_jobs", "undeclared_type")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CONFIG_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_FIELD_NUMBER: _ClassVar[int]
    LEASED_FIELD_NUMBER: _ClassVar[int]
    DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    SCANNED_FIELD_NUMBER: _ClassVar[int]
    OLDEST_INDEX_FIELD_NUMBER: _ClassVar[int]
    OLDEST_TIME_FIELD_NUMBER: _ClassVar[int]
    STALLED_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    SCHEDULED_FIELD_NUMBER: _ClassVar[int]
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    RETRYING_FIELD_NUMBER: _ClassVar[int]
    ESTIMATED_FIELD_NUMBER: _ClassVar[int]
    OUTCOMES_FROM_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    RECORD_LIMIT_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_DEAD_LETTERS_FIELD_NUMBER: _ClassVar[int]
    UNDECLARED_JOBS_FIELD_NUMBER: _ClassVar[int]
    UNDECLARED_TYPE_FIELD_NUMBER: _ClassVar[int]
    name: str
    config: QueueConfig
    backlog: int
    leased: int
    dead_letters: int
    acknowledged: int
    scanned: int
    oldest_index: int
    oldest_time: _timestamp_pb2.Timestamp
    stalled: str
    paused: bool
    scheduled: int
    cancelled: int
    retrying: int
    estimated: bool
    outcomes_from: int
    records: int
    record_limit: int
    expired_dead_letters: int
    undeclared_jobs: int
    undeclared_type: str
    def __init__(self, name: _Optional[str] = ..., config: _Optional[_Union[QueueConfig, _Mapping]] = ..., backlog: _Optional[int] = ..., leased: _Optional[int] = ..., dead_letters: _Optional[int] = ..., acknowledged: _Optional[int] = ..., scanned: _Optional[int] = ..., oldest_index: _Optional[int] = ..., oldest_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., stalled: _Optional[str] = ..., paused: _Optional[bool] = ..., scheduled: _Optional[int] = ..., cancelled: _Optional[int] = ..., retrying: _Optional[int] = ..., estimated: _Optional[bool] = ..., outcomes_from: _Optional[int] = ..., records: _Optional[int] = ..., record_limit: _Optional[int] = ..., expired_dead_letters: _Optional[int] = ..., undeclared_jobs: _Optional[int] = ..., undeclared_type: _Optional[str] = ...) -> None: ...

class DeleteQueueRequest(_message.Message):
    __slots__ = ("name", "if_empty")
    NAME_FIELD_NUMBER: _ClassVar[int]
    IF_EMPTY_FIELD_NUMBER: _ClassVar[int]
    name: str
    if_empty: bool
    def __init__(self, name: _Optional[str] = ..., if_empty: _Optional[bool] = ...) -> None: ...

class DeleteQueueResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class JobInfo(_message.Message):
    __slots__ = ("entry", "state", "attempts", "error", "worker", "start_time", "next_time", "error_summary")
    ENTRY_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    START_TIME_FIELD_NUMBER: _ClassVar[int]
    NEXT_TIME_FIELD_NUMBER: _ClassVar[int]
    ERROR_SUMMARY_FIELD_NUMBER: _ClassVar[int]
    entry: _log_pb2.Entry
    state: JobState
    attempts: int
    error: str
    worker: str
    start_time: _timestamp_pb2.Timestamp
    next_time: _timestamp_pb2.Timestamp
    error_summary: str
    def __init__(self, entry: _Optional[_Union[_log_pb2.Entry, _Mapping]] = ..., state: _Optional[_Union[JobState, str]] = ..., attempts: _Optional[int] = ..., error: _Optional[str] = ..., worker: _Optional[str] = ..., start_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., next_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., error_summary: _Optional[str] = ...) -> None: ...

class ListJobsRequest(_message.Message):
    __slots__ = ("queue", "state", "after", "limit", "consistency", "stream")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    STREAM_FIELD_NUMBER: _ClassVar[int]
    queue: str
    state: JobState
    after: int
    limit: int
    consistency: _log_pb2.Consistency
    stream: str
    def __init__(self, queue: _Optional[str] = ..., state: _Optional[_Union[JobState, str]] = ..., after: _Optional[int] = ..., limit: _Optional[int] = ..., consistency: _Optional[_Union[_log_pb2.Consistency, _Mapping]] = ..., stream: _Optional[str] = ...) -> None: ...

class ListJobsResponse(_message.Message):
    __slots__ = ("jobs", "next")
    JOBS_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedCompositeFieldContainer[JobInfo]
    next: int
    def __init__(self, jobs: _Optional[_Iterable[_Union[JobInfo, _Mapping]]] = ..., next: _Optional[int] = ...) -> None: ...

class GetJobRequest(_message.Message):
    __slots__ = ("queue", "index", "consistency")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    queue: str
    index: int
    consistency: _log_pb2.Consistency
    def __init__(self, queue: _Optional[str] = ..., index: _Optional[int] = ..., consistency: _Optional[_Union[_log_pb2.Consistency, _Mapping]] = ...) -> None: ...

class GetJobResponse(_message.Message):
    __slots__ = ("job", "outcome")
    JOB_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    job: JobInfo
    outcome: JobOutcome
    def __init__(self, job: _Optional[_Union[JobInfo, _Mapping]] = ..., outcome: _Optional[_Union[JobOutcome, str]] = ...) -> None: ...

class JobsInState(_message.Message):
    __slots__ = ("indexes", "state")
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    indexes: _containers.RepeatedScalarFieldContainer[int]
    state: JobState
    def __init__(self, indexes: _Optional[_Iterable[int]] = ..., state: _Optional[_Union[JobState, str]] = ...) -> None: ...

class CancelJobsRequest(_message.Message):
    __slots__ = ("queue", "indexes", "all_dead", "in_state", "all_dead_if_at_most")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    ALL_DEAD_FIELD_NUMBER: _ClassVar[int]
    IN_STATE_FIELD_NUMBER: _ClassVar[int]
    ALL_DEAD_IF_AT_MOST_FIELD_NUMBER: _ClassVar[int]
    queue: str
    indexes: _containers.RepeatedScalarFieldContainer[int]
    all_dead: bool
    in_state: JobsInState
    all_dead_if_at_most: int
    def __init__(self, queue: _Optional[str] = ..., indexes: _Optional[_Iterable[int]] = ..., all_dead: _Optional[bool] = ..., in_state: _Optional[_Union[JobsInState, _Mapping]] = ..., all_dead_if_at_most: _Optional[int] = ...) -> None: ...

class CancelJobsResponse(_message.Message):
    __slots__ = ("count",)
    COUNT_FIELD_NUMBER: _ClassVar[int]
    count: int
    def __init__(self, count: _Optional[int] = ...) -> None: ...

class RetryJobsRequest(_message.Message):
    __slots__ = ("queue", "indexes", "all_dead", "in_state", "all_dead_if_at_most")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    ALL_DEAD_FIELD_NUMBER: _ClassVar[int]
    IN_STATE_FIELD_NUMBER: _ClassVar[int]
    ALL_DEAD_IF_AT_MOST_FIELD_NUMBER: _ClassVar[int]
    queue: str
    indexes: _containers.RepeatedScalarFieldContainer[int]
    all_dead: bool
    in_state: JobsInState
    all_dead_if_at_most: int
    def __init__(self, queue: _Optional[str] = ..., indexes: _Optional[_Iterable[int]] = ..., all_dead: _Optional[bool] = ..., in_state: _Optional[_Union[JobsInState, _Mapping]] = ..., all_dead_if_at_most: _Optional[int] = ...) -> None: ...

class RetryJobsResponse(_message.Message):
    __slots__ = ("count",)
    COUNT_FIELD_NUMBER: _ClassVar[int]
    count: int
    def __init__(self, count: _Optional[int] = ...) -> None: ...
