import datetime

from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from synod.v1 import errors_pb2 as _errors_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Tombstone(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    TOMBSTONE_UNSPECIFIED: _ClassVar[Tombstone]
    TOMBSTONE_DELETE: _ClassVar[Tombstone]
    TOMBSTONE_ERASE: _ClassVar[Tombstone]
    TOMBSTONE_IDLE: _ClassVar[Tombstone]

class ReadMode(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    READ_MODE_UNSPECIFIED: _ClassVar[ReadMode]
    READ_MODE_STATE: _ClassVar[ReadMode]
    READ_MODE_EVENTS: _ClassVar[ReadMode]
    READ_MODE_CHANGES: _ClassVar[ReadMode]
    READ_MODE_RAW: _ClassVar[ReadMode]
TOMBSTONE_UNSPECIFIED: Tombstone
TOMBSTONE_DELETE: Tombstone
TOMBSTONE_ERASE: Tombstone
TOMBSTONE_IDLE: Tombstone
READ_MODE_UNSPECIFIED: ReadMode
READ_MODE_STATE: ReadMode
READ_MODE_EVENTS: ReadMode
READ_MODE_CHANGES: ReadMode
READ_MODE_RAW: ReadMode

class Consistency(_message.Message):
    __slots__ = ("linearizable", "sequential", "stale_bounded")
    LINEARIZABLE_FIELD_NUMBER: _ClassVar[int]
    SEQUENTIAL_FIELD_NUMBER: _ClassVar[int]
    STALE_BOUNDED_FIELD_NUMBER: _ClassVar[int]
    linearizable: Linearizable
    sequential: Sequential
    stale_bounded: StaleBounded
    def __init__(self, linearizable: _Optional[_Union[Linearizable, _Mapping]] = ..., sequential: _Optional[_Union[Sequential, _Mapping]] = ..., stale_bounded: _Optional[_Union[StaleBounded, _Mapping]] = ...) -> None: ...

class Linearizable(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Sequential(_message.Message):
    __slots__ = ("at_least",)
    AT_LEAST_FIELD_NUMBER: _ClassVar[int]
    at_least: int
    def __init__(self, at_least: _Optional[int] = ...) -> None: ...

class StaleBounded(_message.Message):
    __slots__ = ("max", "at_least")
    MAX_FIELD_NUMBER: _ClassVar[int]
    AT_LEAST_FIELD_NUMBER: _ClassVar[int]
    max: _duration_pb2.Duration
    at_least: int
    def __init__(self, max: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., at_least: _Optional[int] = ...) -> None: ...

class AppendRequest(_message.Message):
    __slots__ = ("entries", "conditions", "ack", "cancel", "fence", "lock", "table", "required_queues", "session", "key")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    CONDITIONS_FIELD_NUMBER: _ClassVar[int]
    ACK_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    FENCE_FIELD_NUMBER: _ClassVar[int]
    LOCK_FIELD_NUMBER: _ClassVar[int]
    TABLE_FIELD_NUMBER: _ClassVar[int]
    REQUIRED_QUEUES_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[NewEntry]
    conditions: _containers.RepeatedCompositeFieldContainer[Condition]
    ack: Acknowledgement
    cancel: Cancellation
    fence: int
    lock: LockToken
    table: str
    required_queues: _containers.RepeatedScalarFieldContainer[str]
    session: SessionCall
    key: IdempotencyKey
    def __init__(self, entries: _Optional[_Iterable[_Union[NewEntry, _Mapping]]] = ..., conditions: _Optional[_Iterable[_Union[Condition, _Mapping]]] = ..., ack: _Optional[_Union[Acknowledgement, _Mapping]] = ..., cancel: _Optional[_Union[Cancellation, _Mapping]] = ..., fence: _Optional[int] = ..., lock: _Optional[_Union[LockToken, _Mapping]] = ..., table: _Optional[str] = ..., required_queues: _Optional[_Iterable[str]] = ..., session: _Optional[_Union[SessionCall, _Mapping]] = ..., key: _Optional[_Union[IdempotencyKey, _Mapping]] = ...) -> None: ...

class NewEntry(_message.Message):
    __slots__ = ("payload", "headers", "type", "tags", "tombstone", "delay", "due_time")
    class HeadersEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONE_FIELD_NUMBER: _ClassVar[int]
    DELAY_FIELD_NUMBER: _ClassVar[int]
    DUE_TIME_FIELD_NUMBER: _ClassVar[int]
    payload: bytes
    headers: _containers.ScalarMap[str, str]
    type: str
    tags: _containers.RepeatedScalarFieldContainer[str]
    tombstone: Tombstone
    delay: _duration_pb2.Duration
    due_time: _timestamp_pb2.Timestamp
    def __init__(self, payload: _Optional[bytes] = ..., headers: _Optional[_Mapping[str, str]] = ..., type: _Optional[str] = ..., tags: _Optional[_Iterable[str]] = ..., tombstone: _Optional[_Union[Tombstone, str]] = ..., delay: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., due_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class Query(_message.Message):
    __slots__ = ("items",)
    ITEMS_FIELD_NUMBER: _ClassVar[int]
    items: _containers.RepeatedCompositeFieldContainer[QueryItem]
    def __init__(self, items: _Optional[_Iterable[_Union[QueryItem, _Mapping]]] = ...) -> None: ...

class QueryItem(_message.Message):
    __slots__ = ("types", "tags", "categories")
    TYPES_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    CATEGORIES_FIELD_NUMBER: _ClassVar[int]
    types: _containers.RepeatedScalarFieldContainer[str]
    tags: _containers.RepeatedScalarFieldContainer[str]
    categories: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, types: _Optional[_Iterable[str]] = ..., tags: _Optional[_Iterable[str]] = ..., categories: _Optional[_Iterable[str]] = ...) -> None: ...

class Condition(_message.Message):
    __slots__ = ("stream", "version", "fail_if", "position", "after", "retained_only")
    STREAM_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    FAIL_IF_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    RETAINED_ONLY_FIELD_NUMBER: _ClassVar[int]
    stream: str
    version: int
    fail_if: Query
    position: str
    after: int
    retained_only: bool
    def __init__(self, stream: _Optional[str] = ..., version: _Optional[int] = ..., fail_if: _Optional[_Union[Query, _Mapping]] = ..., position: _Optional[str] = ..., after: _Optional[int] = ..., retained_only: _Optional[bool] = ...) -> None: ...

class Acknowledgement(_message.Message):
    __slots__ = ("queue", "receipts", "keep_leases")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    RECEIPTS_FIELD_NUMBER: _ClassVar[int]
    KEEP_LEASES_FIELD_NUMBER: _ClassVar[int]
    queue: str
    receipts: _containers.RepeatedScalarFieldContainer[str]
    keep_leases: bool
    def __init__(self, queue: _Optional[str] = ..., receipts: _Optional[_Iterable[str]] = ..., keep_leases: _Optional[bool] = ...) -> None: ...

class Cancellation(_message.Message):
    __slots__ = ("queue", "indexes")
    QUEUE_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    queue: str
    indexes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, queue: _Optional[str] = ..., indexes: _Optional[_Iterable[int]] = ...) -> None: ...

class LockToken(_message.Message):
    __slots__ = ("name", "token")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    name: str
    token: int
    def __init__(self, name: _Optional[str] = ..., token: _Optional[int] = ...) -> None: ...

class SessionCall(_message.Message):
    __slots__ = ("session", "sequence", "acknowledged")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    ACKNOWLEDGED_FIELD_NUMBER: _ClassVar[int]
    session: int
    sequence: int
    acknowledged: int
    def __init__(self, session: _Optional[int] = ..., sequence: _Optional[int] = ..., acknowledged: _Optional[int] = ...) -> None: ...

class IdempotencyKey(_message.Message):
    __slots__ = ("key", "minted_at")
    KEY_FIELD_NUMBER: _ClassVar[int]
    MINTED_AT_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    minted_at: int
    def __init__(self, key: _Optional[bytes] = ..., minted_at: _Optional[int] = ...) -> None: ...

class AppendResponse(_message.Message):
    __slots__ = ("first_index", "last_index", "duplicate")
    FIRST_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    DUPLICATE_FIELD_NUMBER: _ClassVar[int]
    first_index: int
    last_index: int
    duplicate: bool
    def __init__(self, first_index: _Optional[int] = ..., last_index: _Optional[int] = ..., duplicate: _Optional[bool] = ...) -> None: ...

class LookupKeyRequest(_message.Message):
    __slots__ = ("key", "stream", "consistency")
    KEY_FIELD_NUMBER: _ClassVar[int]
    STREAM_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    key: IdempotencyKey
    stream: str
    consistency: Consistency
    def __init__(self, key: _Optional[_Union[IdempotencyKey, _Mapping]] = ..., stream: _Optional[str] = ..., consistency: _Optional[_Union[Consistency, _Mapping]] = ...) -> None: ...

class LookupKeyResponse(_message.Message):
    __slots__ = ("appended",)
    APPENDED_FIELD_NUMBER: _ClassVar[int]
    appended: AppendResponse
    def __init__(self, appended: _Optional[_Union[AppendResponse, _Mapping]] = ...) -> None: ...

class OpenSessionRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class OpenSessionResponse(_message.Message):
    __slots__ = ("session",)
    SESSION_FIELD_NUMBER: _ClassVar[int]
    session: int
    def __init__(self, session: _Optional[int] = ...) -> None: ...

class CloseSessionRequest(_message.Message):
    __slots__ = ("session",)
    SESSION_FIELD_NUMBER: _ClassVar[int]
    session: int
    def __init__(self, session: _Optional[int] = ...) -> None: ...

class CloseSessionResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class AppendStreamRequest(_message.Message):
    __slots__ = ("request_id", "timeout_ms", "appends")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    APPENDS_FIELD_NUMBER: _ClassVar[int]
    request_id: int
    timeout_ms: int
    appends: _containers.RepeatedCompositeFieldContainer[AppendRequest]
    def __init__(self, request_id: _Optional[int] = ..., timeout_ms: _Optional[int] = ..., appends: _Optional[_Iterable[_Union[AppendRequest, _Mapping]]] = ...) -> None: ...

class AppendStreamResponse(_message.Message):
    __slots__ = ("request_id", "failure", "outcomes")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    request_id: int
    failure: _errors_pb2.Failure
    outcomes: _containers.RepeatedCompositeFieldContainer[AppendOutcome]
    def __init__(self, request_id: _Optional[int] = ..., failure: _Optional[_Union[_errors_pb2.Failure, _Mapping]] = ..., outcomes: _Optional[_Iterable[_Union[AppendOutcome, _Mapping]]] = ...) -> None: ...

class AppendOutcome(_message.Message):
    __slots__ = ("appended", "failure", "stored")
    APPENDED_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    STORED_FIELD_NUMBER: _ClassVar[int]
    appended: AppendResponse
    failure: _errors_pb2.Failure
    stored: _containers.RepeatedCompositeFieldContainer[Entry]
    def __init__(self, appended: _Optional[_Union[AppendResponse, _Mapping]] = ..., failure: _Optional[_Union[_errors_pb2.Failure, _Mapping]] = ..., stored: _Optional[_Iterable[_Union[Entry, _Mapping]]] = ...) -> None: ...

class Entry(_message.Message):
    __slots__ = ("index", "payload", "time", "headers", "type", "tags", "grant", "tombstone", "redacted", "due_time", "system", "redaction_marker")
    class HeadersEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    INDEX_FIELD_NUMBER: _ClassVar[int]
    PAYLOAD_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    GRANT_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONE_FIELD_NUMBER: _ClassVar[int]
    REDACTED_FIELD_NUMBER: _ClassVar[int]
    DUE_TIME_FIELD_NUMBER: _ClassVar[int]
    SYSTEM_FIELD_NUMBER: _ClassVar[int]
    REDACTION_MARKER_FIELD_NUMBER: _ClassVar[int]
    index: int
    payload: bytes
    time: _timestamp_pb2.Timestamp
    headers: _containers.ScalarMap[str, str]
    type: str
    tags: _containers.RepeatedScalarFieldContainer[str]
    grant: str
    tombstone: Tombstone
    redacted: bool
    due_time: _timestamp_pb2.Timestamp
    system: bool
    redaction_marker: bool
    def __init__(self, index: _Optional[int] = ..., payload: _Optional[bytes] = ..., time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., headers: _Optional[_Mapping[str, str]] = ..., type: _Optional[str] = ..., tags: _Optional[_Iterable[str]] = ..., grant: _Optional[str] = ..., tombstone: _Optional[_Union[Tombstone, str]] = ..., redacted: _Optional[bool] = ..., due_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., system: _Optional[bool] = ..., redaction_marker: _Optional[bool] = ...) -> None: ...

class ReadRequest(_message.Message):
    __slots__ = ("stream", "query", "mode", "position", "reverse", "limit", "max_bytes", "consistency", "retained_only")
    STREAM_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    FROM_FIELD_NUMBER: _ClassVar[int]
    REVERSE_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    MAX_BYTES_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    RETAINED_ONLY_FIELD_NUMBER: _ClassVar[int]
    stream: str
    query: Query
    mode: ReadMode
    position: str
    reverse: bool
    limit: int
    max_bytes: int
    consistency: Consistency
    retained_only: bool
    def __init__(self, stream: _Optional[str] = ..., query: _Optional[_Union[Query, _Mapping]] = ..., mode: _Optional[_Union[ReadMode, str]] = ..., position: _Optional[str] = ..., reverse: _Optional[bool] = ..., limit: _Optional[int] = ..., max_bytes: _Optional[int] = ..., consistency: _Optional[_Union[Consistency, _Mapping]] = ..., retained_only: _Optional[bool] = ..., **kwargs) -> None: ...

class ReadStreamRequest(_message.Message):
    __slots__ = ("request_id", "consistency", "reads", "timeout_ms")
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    READS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    request_id: int
    consistency: Consistency
    reads: _containers.RepeatedCompositeFieldContainer[ReadRequest]
    timeout_ms: int
    def __init__(self, request_id: _Optional[int] = ..., consistency: _Optional[_Union[Consistency, _Mapping]] = ..., reads: _Optional[_Iterable[_Union[ReadRequest, _Mapping]]] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class ReadStreamResponse(_message.Message):
    __slots__ = ("pages", "request_id", "failure")
    PAGES_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ID_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    pages: _containers.RepeatedCompositeFieldContainer[ReadResponse]
    request_id: int
    failure: _errors_pb2.Failure
    def __init__(self, pages: _Optional[_Iterable[_Union[ReadResponse, _Mapping]]] = ..., request_id: _Optional[int] = ..., failure: _Optional[_Union[_errors_pb2.Failure, _Mapping]] = ...) -> None: ...

class ReadResponse(_message.Message):
    __slots__ = ("entries", "more", "position", "cacheable", "next", "first_index", "last_index", "through")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    MORE_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    CACHEABLE_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    FIRST_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    THROUGH_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[Entry]
    more: bool
    position: str
    cacheable: bool
    next: int
    first_index: int
    last_index: int
    through: int
    def __init__(self, entries: _Optional[_Iterable[_Union[Entry, _Mapping]]] = ..., more: _Optional[bool] = ..., position: _Optional[str] = ..., cacheable: _Optional[bool] = ..., next: _Optional[int] = ..., first_index: _Optional[int] = ..., last_index: _Optional[int] = ..., through: _Optional[int] = ...) -> None: ...

class SubscribeRequest(_message.Message):
    __slots__ = ("first_retained", "now", "time", "position", "consumer", "stream", "query", "mode", "retained_only", "require_leader", "until", "tail")
    FROM_FIELD_NUMBER: _ClassVar[int]
    FIRST_RETAINED_FIELD_NUMBER: _ClassVar[int]
    NOW_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    CONSUMER_FIELD_NUMBER: _ClassVar[int]
    STREAM_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    RETAINED_ONLY_FIELD_NUMBER: _ClassVar[int]
    REQUIRE_LEADER_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    TAIL_FIELD_NUMBER: _ClassVar[int]
    first_retained: FirstRetained
    now: Now
    time: _timestamp_pb2.Timestamp
    position: str
    consumer: str
    stream: str
    query: Query
    mode: ReadMode
    retained_only: bool
    require_leader: bool
    until: int
    tail: AtTail
    def __init__(self, first_retained: _Optional[_Union[FirstRetained, _Mapping]] = ..., now: _Optional[_Union[Now, _Mapping]] = ..., time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., position: _Optional[str] = ..., consumer: _Optional[str] = ..., stream: _Optional[str] = ..., query: _Optional[_Union[Query, _Mapping]] = ..., mode: _Optional[_Union[ReadMode, str]] = ..., retained_only: _Optional[bool] = ..., require_leader: _Optional[bool] = ..., until: _Optional[int] = ..., tail: _Optional[_Union[AtTail, _Mapping]] = ..., **kwargs) -> None: ...

class FirstRetained(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Now(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class AtTail(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class SubscribeResponse(_message.Message):
    __slots__ = ("entries", "redacted", "through", "position", "caught_up", "heartbeat")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    REDACTED_FIELD_NUMBER: _ClassVar[int]
    THROUGH_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    CAUGHT_UP_FIELD_NUMBER: _ClassVar[int]
    HEARTBEAT_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[Entry]
    redacted: _containers.RepeatedCompositeFieldContainer[Entry]
    through: int
    position: str
    caught_up: CaughtUp
    heartbeat: Heartbeat
    def __init__(self, entries: _Optional[_Iterable[_Union[Entry, _Mapping]]] = ..., redacted: _Optional[_Iterable[_Union[Entry, _Mapping]]] = ..., through: _Optional[int] = ..., position: _Optional[str] = ..., caught_up: _Optional[_Union[CaughtUp, _Mapping]] = ..., heartbeat: _Optional[_Union[Heartbeat, _Mapping]] = ...) -> None: ...

class CaughtUp(_message.Message):
    __slots__ = ("last_index",)
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    last_index: int
    def __init__(self, last_index: _Optional[int] = ...) -> None: ...

class Heartbeat(_message.Message):
    __slots__ = ("last_index",)
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    last_index: int
    def __init__(self, last_index: _Optional[int] = ...) -> None: ...

class TailRequest(_message.Message):
    __slots__ = ("consistency",)
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    consistency: Consistency
    def __init__(self, consistency: _Optional[_Union[Consistency, _Mapping]] = ...) -> None: ...

class TailResponse(_message.Message):
    __slots__ = ("last_index", "first_index", "position", "last_purged_tombstone")
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    FIRST_INDEX_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    LAST_PURGED_TOMBSTONE_FIELD_NUMBER: _ClassVar[int]
    last_index: int
    first_index: int
    position: str
    last_purged_tombstone: int
    def __init__(self, last_index: _Optional[int] = ..., first_index: _Optional[int] = ..., position: _Optional[str] = ..., last_purged_tombstone: _Optional[int] = ...) -> None: ...

class ListStreamsRequest(_message.Message):
    __slots__ = ("category", "after", "limit", "consistency", "position")
    CATEGORY_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    category: str
    after: str
    limit: int
    consistency: Consistency
    position: str
    def __init__(self, category: _Optional[str] = ..., after: _Optional[str] = ..., limit: _Optional[int] = ..., consistency: _Optional[_Union[Consistency, _Mapping]] = ..., position: _Optional[str] = ...) -> None: ...

class StreamInfo(_message.Message):
    __slots__ = ("name", "version", "time")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    name: str
    version: int
    time: _timestamp_pb2.Timestamp
    def __init__(self, name: _Optional[str] = ..., version: _Optional[int] = ..., time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class ListStreamsResponse(_message.Message):
    __slots__ = ("streams", "position", "next")
    STREAMS_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    streams: _containers.RepeatedCompositeFieldContainer[StreamInfo]
    position: str
    next: str
    def __init__(self, streams: _Optional[_Iterable[_Union[StreamInfo, _Mapping]]] = ..., position: _Optional[str] = ..., next: _Optional[str] = ...) -> None: ...

class ListTypesRequest(_message.Message):
    __slots__ = ("after", "limit", "consistency")
    AFTER_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    after: str
    limit: int
    consistency: Consistency
    def __init__(self, after: _Optional[str] = ..., limit: _Optional[int] = ..., consistency: _Optional[_Union[Consistency, _Mapping]] = ...) -> None: ...

class ListTypesResponse(_message.Message):
    __slots__ = ("types", "next")
    TYPES_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    types: _containers.RepeatedScalarFieldContainer[str]
    next: str
    def __init__(self, types: _Optional[_Iterable[str]] = ..., next: _Optional[str] = ...) -> None: ...
