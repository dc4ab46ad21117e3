import datetime

from google.protobuf import duration_pb2 as _duration_pb2
from synod.v1 import cluster_pb2 as _cluster_pb2
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Reason(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    REASON_UNSPECIFIED: _ClassVar[Reason]
    REASON_NO_LEADER: _ClassVar[Reason]
    REASON_OUTCOME_UNKNOWN: _ClassVar[Reason]
    REASON_DEADLINE: _ClassVar[Reason]
    REASON_BEHIND: _ClassVar[Reason]
    REASON_SEQUENCE_GAP: _ClassVar[Reason]
    REASON_NOT_ACTIVE: _ClassVar[Reason]
    REASON_COMPACTED: _ClassVar[Reason]
    REASON_BEYOND_TAIL: _ClassVar[Reason]
    REASON_BACKPRESSURE: _ClassVar[Reason]
    REASON_DISK_FULL: _ClassVar[Reason]
    REASON_INVALID: _ClassVar[Reason]
    REASON_DAMAGED: _ClassVar[Reason]
    REASON_INTERNAL: _ClassVar[Reason]
    REASON_TRANSPORT: _ClassVar[Reason]
    REASON_OTHER_LOG: _ClassVar[Reason]
    REASON_FENCED: _ClassVar[Reason]
    REASON_CLOSED: _ClassVar[Reason]
    REASON_UNAUTHENTICATED: _ClassVar[Reason]
    REASON_PERMISSION_DENIED: _ClassVar[Reason]
    REASON_CONDITION_FAILED: _ClassVar[Reason]
    REASON_LEASE_LOST: _ClassVar[Reason]
    REASON_DEMOTED: _ClassVar[Reason]
    REASON_QUOTA_EXCEEDED: _ClassVar[Reason]
    REASON_LOG_MOVED: _ClassVar[Reason]
    REASON_UNAVAILABLE: _ClassVar[Reason]
    REASON_INTERRUPTED: _ClassVar[Reason]
    REASON_NO_CAPACITY: _ClassVar[Reason]
    REASON_FORGOTTEN: _ClassVar[Reason]
    REASON_NOT_FOUND: _ClassVar[Reason]
    REASON_CONFLICT: _ClassVar[Reason]
    REASON_TOO_MANY: _ClassVar[Reason]
    REASON_TOO_LARGE: _ClassVar[Reason]
    REASON_DIVERGED: _ClassVar[Reason]

class Resource(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    RESOURCE_UNSPECIFIED: _ClassVar[Resource]
    RESOURCE_REQUEST: _ClassVar[Resource]
    RESOURCE_ENTRY: _ClassVar[Resource]
    RESOURCE_INDEX: _ClassVar[Resource]
    RESOURCE_KEY: _ClassVar[Resource]
    RESOURCE_SESSION: _ClassVar[Resource]
    RESOURCE_SEQUENCE: _ClassVar[Resource]
    RESOURCE_SUBSCRIPTION: _ClassVar[Resource]
    RESOURCE_CONSUMER: _ClassVar[Resource]
    RESOURCE_QUEUE: _ClassVar[Resource]
    RESOURCE_JOB: _ClassVar[Resource]
    RESOURCE_LOCK: _ClassVar[Resource]
    RESOURCE_SCHEDULE: _ClassVar[Resource]
    RESOURCE_CHECKPOINT: _ClassVar[Resource]
    RESOURCE_TRANSFER: _ClassVar[Resource]
    RESOURCE_CONNECTION: _ClassVar[Resource]
    RESOURCE_TOKEN: _ClassVar[Resource]
    RESOURCE_DISK: _ClassVar[Resource]
    RESOURCE_MEMBER: _ClassVar[Resource]
    RESOURCE_LEARNER: _ClassVar[Resource]
    RESOURCE_LEADERSHIP: _ClassVar[Resource]
    RESOURCE_CONFIGURATION: _ClassVar[Resource]
    RESOURCE_PENDING_CHANGE: _ClassVar[Resource]
    RESOURCE_SETTINGS: _ClassVar[Resource]
    RESOURCE_FORMAT_LEVEL: _ClassVar[Resource]
    RESOURCE_DEMOTION: _ClassVar[Resource]
    RESOURCE_MACHINE: _ClassVar[Resource]

class Outcome(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    OUTCOME_UNSPECIFIED: _ClassVar[Outcome]
    OUTCOME_NOT_APPENDED: _ClassVar[Outcome]
    OUTCOME_UNKNOWN: _ClassVar[Outcome]
REASON_UNSPECIFIED: Reason
REASON_NO_LEADER: Reason
REASON_OUTCOME_UNKNOWN: Reason
REASON_DEADLINE: Reason
REASON_BEHIND: Reason
REASON_SEQUENCE_GAP: Reason
REASON_NOT_ACTIVE: Reason
REASON_COMPACTED: Reason
REASON_BEYOND_TAIL: Reason
REASON_BACKPRESSURE: Reason
REASON_DISK_FULL: Reason
REASON_INVALID: Reason
REASON_DAMAGED: Reason
REASON_INTERNAL: Reason
REASON_TRANSPORT: Reason
REASON_OTHER_LOG: Reason
REASON_FENCED: Reason
REASON_CLOSED: Reason
REASON_UNAUTHENTICATED: Reason
REASON_PERMISSION_DENIED: Reason
REASON_CONDITION_FAILED: Reason
REASON_LEASE_LOST: Reason
REASON_DEMOTED: Reason
REASON_QUOTA_EXCEEDED: Reason
REASON_LOG_MOVED: Reason
REASON_UNAVAILABLE: Reason
REASON_INTERRUPTED: Reason
REASON_NO_CAPACITY: Reason
REASON_FORGOTTEN: Reason
REASON_NOT_FOUND: Reason
REASON_CONFLICT: Reason
REASON_TOO_MANY: Reason
REASON_TOO_LARGE: Reason
REASON_DIVERGED: Reason
RESOURCE_UNSPECIFIED: Resource
RESOURCE_REQUEST: Resource
RESOURCE_ENTRY: Resource
RESOURCE_INDEX: Resource
RESOURCE_KEY: Resource
RESOURCE_SESSION: Resource
RESOURCE_SEQUENCE: Resource
RESOURCE_SUBSCRIPTION: Resource
RESOURCE_CONSUMER: Resource
RESOURCE_QUEUE: Resource
RESOURCE_JOB: Resource
RESOURCE_LOCK: Resource
RESOURCE_SCHEDULE: Resource
RESOURCE_CHECKPOINT: Resource
RESOURCE_TRANSFER: Resource
RESOURCE_CONNECTION: Resource
RESOURCE_TOKEN: Resource
RESOURCE_DISK: Resource
RESOURCE_MEMBER: Resource
RESOURCE_LEARNER: Resource
RESOURCE_LEADERSHIP: Resource
RESOURCE_CONFIGURATION: Resource
RESOURCE_PENDING_CHANGE: Resource
RESOURCE_SETTINGS: Resource
RESOURCE_FORMAT_LEVEL: Resource
RESOURCE_DEMOTION: Resource
RESOURCE_MACHINE: Resource
OUTCOME_UNSPECIFIED: Outcome
OUTCOME_NOT_APPENDED: Outcome
OUTCOME_UNKNOWN: Outcome

class Failure(_message.Message):
    __slots__ = ("code", "message", "tail", "first_index", "expected_sequence", "checkpoint", "reason", "outcome", "retry_after", "state", "next", "fencing_epoch", "conflict", "resource", "can_reload")
    CODE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    TAIL_FIELD_NUMBER: _ClassVar[int]
    FIRST_INDEX_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    CHECKPOINT_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    NEXT_FIELD_NUMBER: _ClassVar[int]
    FENCING_EPOCH_FIELD_NUMBER: _ClassVar[int]
    CONFLICT_FIELD_NUMBER: _ClassVar[int]
    RESOURCE_FIELD_NUMBER: _ClassVar[int]
    CAN_RELOAD_FIELD_NUMBER: _ClassVar[int]
    code: int
    message: str
    tail: int
    first_index: int
    expected_sequence: int
    checkpoint: int
    reason: Reason
    outcome: Outcome
    retry_after: _duration_pb2.Duration
    state: _cluster_pb2.MemberState
    next: int
    fencing_epoch: int
    conflict: int
    resource: Resource
    can_reload: bool
    def __init__(self, code: _Optional[int] = ..., message: _Optional[str] = ..., tail: _Optional[int] = ..., first_index: _Optional[int] = ..., expected_sequence: _Optional[int] = ..., checkpoint: _Optional[int] = ..., reason: _Optional[_Union[Reason, str]] = ..., outcome: _Optional[_Union[Outcome, str]] = ..., retry_after: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., state: _Optional[_Union[_cluster_pb2.MemberState, str]] = ..., next: _Optional[int] = ..., fencing_epoch: _Optional[int] = ..., conflict: _Optional[int] = ..., resource: _Optional[_Union[Resource, str]] = ..., can_reload: _Optional[bool] = ...) -> None: ...
