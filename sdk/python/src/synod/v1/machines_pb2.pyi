import datetime

from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf import timestamp_pb2 as _timestamp_pb2
from synod.v1 import checkpoints_pb2 as _checkpoints_pb2
from synod.v1 import log_pb2 as _log_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Fingerprint(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    FINGERPRINT_UNSPECIFIED: _ClassVar[Fingerprint]
    FINGERPRINT_DIGEST: _ClassVar[Fingerprint]
    FINGERPRINT_SNAPSHOT: _ClassVar[Fingerprint]

class ReplicaFailure(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    REPLICA_FAILURE_UNSPECIFIED: _ClassVar[ReplicaFailure]
    REPLICA_FAILURE_APPLY: _ClassVar[ReplicaFailure]
    REPLICA_FAILURE_SNAPSHOT: _ClassVar[ReplicaFailure]
    REPLICA_FAILURE_RESTORE: _ClassVar[ReplicaFailure]
    REPLICA_FAILURE_DIGEST: _ClassVar[ReplicaFailure]
    REPLICA_FAILURE_TRANSFER: _ClassVar[ReplicaFailure]

class ReplicaState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    REPLICA_STATE_UNSPECIFIED: _ClassVar[ReplicaState]
    REPLICA_STATE_AGREED: _ClassVar[ReplicaState]
    REPLICA_STATE_UNVERIFIED: _ClassVar[ReplicaState]
    REPLICA_STATE_DIFFERS: _ClassVar[ReplicaState]
    REPLICA_STATE_STOPPED: _ClassVar[ReplicaState]
FINGERPRINT_UNSPECIFIED: Fingerprint
FINGERPRINT_DIGEST: Fingerprint
FINGERPRINT_SNAPSHOT: Fingerprint
REPLICA_FAILURE_UNSPECIFIED: ReplicaFailure
REPLICA_FAILURE_APPLY: ReplicaFailure
REPLICA_FAILURE_SNAPSHOT: ReplicaFailure
REPLICA_FAILURE_RESTORE: ReplicaFailure
REPLICA_FAILURE_DIGEST: ReplicaFailure
REPLICA_FAILURE_TRANSFER: ReplicaFailure
REPLICA_STATE_UNSPECIFIED: ReplicaState
REPLICA_STATE_AGREED: ReplicaState
REPLICA_STATE_UNVERIFIED: ReplicaState
REPLICA_STATE_DIFFERS: ReplicaState
REPLICA_STATE_STOPPED: ReplicaState

class FollowMachineRequest(_message.Message):
    __slots__ = ("name", "replica", "release", "host", "query", "tombstones", "applied", "stored", "started", "checkpoint_every", "checkpoint_interval", "has_digest", "has_scratch", "skipped")
    NAME_FIELD_NUMBER: _ClassVar[int]
    REPLICA_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    HOST_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONES_FIELD_NUMBER: _ClassVar[int]
    APPLIED_FIELD_NUMBER: _ClassVar[int]
    STORED_FIELD_NUMBER: _ClassVar[int]
    STARTED_FIELD_NUMBER: _ClassVar[int]
    CHECKPOINT_EVERY_FIELD_NUMBER: _ClassVar[int]
    CHECKPOINT_INTERVAL_FIELD_NUMBER: _ClassVar[int]
    HAS_DIGEST_FIELD_NUMBER: _ClassVar[int]
    HAS_SCRATCH_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    name: str
    replica: int
    release: str
    host: str
    query: _log_pb2.Query
    tombstones: _containers.RepeatedScalarFieldContainer[str]
    applied: int
    stored: StoredPosition
    started: bool
    checkpoint_every: int
    checkpoint_interval: _duration_pb2.Duration
    has_digest: bool
    has_scratch: bool
    skipped: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, name: _Optional[str] = ..., replica: _Optional[int] = ..., release: _Optional[str] = ..., host: _Optional[str] = ..., query: _Optional[_Union[_log_pb2.Query, _Mapping]] = ..., tombstones: _Optional[_Iterable[str]] = ..., applied: _Optional[int] = ..., stored: _Optional[_Union[StoredPosition, _Mapping]] = ..., started: _Optional[bool] = ..., checkpoint_every: _Optional[int] = ..., checkpoint_interval: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., has_digest: _Optional[bool] = ..., has_scratch: _Optional[bool] = ..., skipped: _Optional[_Iterable[int]] = ...) -> None: ...

class StoredPosition(_message.Message):
    __slots__ = ("log_id", "time")
    LOG_ID_FIELD_NUMBER: _ClassVar[int]
    TIME_FIELD_NUMBER: _ClassVar[int]
    log_id: str
    time: _timestamp_pb2.Timestamp
    def __init__(self, log_id: _Optional[str] = ..., time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ...) -> None: ...

class FollowMachineResponse(_message.Message):
    __slots__ = ("id", "restore", "entries", "compare", "save", "test", "status")
    ID_FIELD_NUMBER: _ClassVar[int]
    RESTORE_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    COMPARE_FIELD_NUMBER: _ClassVar[int]
    SAVE_FIELD_NUMBER: _ClassVar[int]
    TEST_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    id: int
    restore: RestoreCheckpoint
    entries: ApplyEntries
    compare: CompareState
    save: SaveState
    test: TestSnapshot
    status: ReplicaStatus
    def __init__(self, id: _Optional[int] = ..., restore: _Optional[_Union[RestoreCheckpoint, _Mapping]] = ..., entries: _Optional[_Union[ApplyEntries, _Mapping]] = ..., compare: _Optional[_Union[CompareState, _Mapping]] = ..., save: _Optional[_Union[SaveState, _Mapping]] = ..., test: _Optional[_Union[TestSnapshot, _Mapping]] = ..., status: _Optional[_Union[ReplicaStatus, _Mapping]] = ...) -> None: ...

class RestoreCheckpoint(_message.Message):
    __slots__ = ("checkpoint", "fingerprint")
    CHECKPOINT_FIELD_NUMBER: _ClassVar[int]
    FINGERPRINT_FIELD_NUMBER: _ClassVar[int]
    checkpoint: _checkpoints_pb2.Checkpoint
    fingerprint: Fingerprint
    def __init__(self, checkpoint: _Optional[_Union[_checkpoints_pb2.Checkpoint, _Mapping]] = ..., fingerprint: _Optional[_Union[Fingerprint, str]] = ...) -> None: ...

class ApplyEntries(_message.Message):
    __slots__ = ("entries", "invalid", "through")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    INVALID_FIELD_NUMBER: _ClassVar[int]
    THROUGH_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[_log_pb2.Entry]
    invalid: _containers.RepeatedScalarFieldContainer[int]
    through: int
    def __init__(self, entries: _Optional[_Iterable[_Union[_log_pb2.Entry, _Mapping]]] = ..., invalid: _Optional[_Iterable[int]] = ..., through: _Optional[int] = ...) -> None: ...

class CompareState(_message.Message):
    __slots__ = ("fingerprint",)
    FINGERPRINT_FIELD_NUMBER: _ClassVar[int]
    fingerprint: Fingerprint
    def __init__(self, fingerprint: _Optional[_Union[Fingerprint, str]] = ...) -> None: ...

class SaveState(_message.Message):
    __slots__ = ("ticket",)
    TICKET_FIELD_NUMBER: _ClassVar[int]
    ticket: bytes
    def __init__(self, ticket: _Optional[bytes] = ...) -> None: ...

class TestSnapshot(_message.Message):
    __slots__ = ("checkpoint",)
    CHECKPOINT_FIELD_NUMBER: _ClassVar[int]
    checkpoint: _checkpoints_pb2.Checkpoint
    def __init__(self, checkpoint: _Optional[_Union[_checkpoints_pb2.Checkpoint, _Mapping]] = ...) -> None: ...

class ReplicaStatus(_message.Message):
    __slots__ = ("caught_up", "cut_off", "checkpoint", "needs_admission", "warning", "ticket")
    CAUGHT_UP_FIELD_NUMBER: _ClassVar[int]
    CUT_OFF_FIELD_NUMBER: _ClassVar[int]
    CHECKPOINT_FIELD_NUMBER: _ClassVar[int]
    NEEDS_ADMISSION_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    TICKET_FIELD_NUMBER: _ClassVar[int]
    caught_up: bool
    cut_off: bool
    checkpoint: int
    needs_admission: bool
    warning: str
    ticket: bytes
    def __init__(self, caught_up: _Optional[bool] = ..., cut_off: _Optional[bool] = ..., checkpoint: _Optional[int] = ..., needs_admission: _Optional[bool] = ..., warning: _Optional[str] = ..., ticket: _Optional[bytes] = ...) -> None: ...

class ReportReplicaRequest(_message.Message):
    __slots__ = ("name", "replica", "id", "fingerprint", "took", "restored_fingerprint", "checkpoint_fingerprint", "skipped", "failure", "failed_at")
    NAME_FIELD_NUMBER: _ClassVar[int]
    REPLICA_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    FINGERPRINT_FIELD_NUMBER: _ClassVar[int]
    TOOK_FIELD_NUMBER: _ClassVar[int]
    RESTORED_FINGERPRINT_FIELD_NUMBER: _ClassVar[int]
    CHECKPOINT_FINGERPRINT_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    FAILED_AT_FIELD_NUMBER: _ClassVar[int]
    name: str
    replica: int
    id: int
    fingerprint: bytes
    took: _duration_pb2.Duration
    restored_fingerprint: bytes
    checkpoint_fingerprint: bytes
    skipped: _containers.RepeatedScalarFieldContainer[int]
    failure: ReplicaFailure
    failed_at: int
    def __init__(self, name: _Optional[str] = ..., replica: _Optional[int] = ..., id: _Optional[int] = ..., fingerprint: _Optional[bytes] = ..., took: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., restored_fingerprint: _Optional[bytes] = ..., checkpoint_fingerprint: _Optional[bytes] = ..., skipped: _Optional[_Iterable[int]] = ..., failure: _Optional[_Union[ReplicaFailure, str]] = ..., failed_at: _Optional[int] = ...) -> None: ...

class ReportReplicaResponse(_message.Message):
    __slots__ = ("continues", "skip_through")
    CONTINUES_FIELD_NUMBER: _ClassVar[int]
    SKIP_THROUGH_FIELD_NUMBER: _ClassVar[int]
    continues: bool
    skip_through: int
    def __init__(self, continues: _Optional[bool] = ..., skip_through: _Optional[int] = ...) -> None: ...

class SyncReplicaRequest(_message.Message):
    __slots__ = ("name", "replica")
    NAME_FIELD_NUMBER: _ClassVar[int]
    REPLICA_FIELD_NUMBER: _ClassVar[int]
    name: str
    replica: int
    def __init__(self, name: _Optional[str] = ..., replica: _Optional[int] = ...) -> None: ...

class SyncReplicaResponse(_message.Message):
    __slots__ = ("index",)
    INDEX_FIELD_NUMBER: _ClassVar[int]
    index: int
    def __init__(self, index: _Optional[int] = ...) -> None: ...

class AdmitCommandRequest(_message.Message):
    __slots__ = ("name", "type", "tags")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    TAGS_FIELD_NUMBER: _ClassVar[int]
    name: str
    type: str
    tags: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., type: _Optional[str] = ..., tags: _Optional[_Iterable[str]] = ...) -> None: ...

class AdmitCommandResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListMachinesRequest(_message.Message):
    __slots__ = ("consistency",)
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    consistency: _log_pb2.Consistency
    def __init__(self, consistency: _Optional[_Union[_log_pb2.Consistency, _Mapping]] = ...) -> None: ...

class ListMachinesResponse(_message.Message):
    __slots__ = ("machines", "unchecked")
    MACHINES_FIELD_NUMBER: _ClassVar[int]
    UNCHECKED_FIELD_NUMBER: _ClassVar[int]
    machines: _containers.RepeatedCompositeFieldContainer[MachineInfo]
    unchecked: str
    def __init__(self, machines: _Optional[_Iterable[_Union[MachineInfo, _Mapping]]] = ..., unchecked: _Optional[str] = ...) -> None: ...

class MachineInfo(_message.Message):
    __slots__ = ("name", "query", "tombstones", "all_tombstones", "checkpoint", "checkpoint_time", "valid_through", "replicas", "blocked_releases")
    NAME_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONES_FIELD_NUMBER: _ClassVar[int]
    ALL_TOMBSTONES_FIELD_NUMBER: _ClassVar[int]
    CHECKPOINT_FIELD_NUMBER: _ClassVar[int]
    CHECKPOINT_TIME_FIELD_NUMBER: _ClassVar[int]
    VALID_THROUGH_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    BLOCKED_RELEASES_FIELD_NUMBER: _ClassVar[int]
    name: str
    query: _log_pb2.Query
    tombstones: _containers.RepeatedScalarFieldContainer[str]
    all_tombstones: bool
    checkpoint: _checkpoints_pb2.Checkpoint
    checkpoint_time: _timestamp_pb2.Timestamp
    valid_through: int
    replicas: _containers.RepeatedCompositeFieldContainer[ReplicaInfo]
    blocked_releases: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, name: _Optional[str] = ..., query: _Optional[_Union[_log_pb2.Query, _Mapping]] = ..., tombstones: _Optional[_Iterable[str]] = ..., all_tombstones: _Optional[bool] = ..., checkpoint: _Optional[_Union[_checkpoints_pb2.Checkpoint, _Mapping]] = ..., checkpoint_time: _Optional[_Union[datetime.datetime, _timestamp_pb2.Timestamp, _Mapping]] = ..., valid_through: _Optional[int] = ..., replicas: _Optional[_Iterable[_Union[ReplicaInfo, _Mapping]]] = ..., blocked_releases: _Optional[_Iterable[str]] = ...) -> None: ...

class ReplicaInfo(_message.Message):
    __slots__ = ("pod", "release", "state", "lag", "reason")
    POD_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    LAG_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    pod: str
    release: str
    state: ReplicaState
    lag: int
    reason: str
    def __init__(self, pod: _Optional[str] = ..., release: _Optional[str] = ..., state: _Optional[_Union[ReplicaState, str]] = ..., lag: _Optional[int] = ..., reason: _Optional[str] = ...) -> None: ...

class UpdateMachineRequest(_message.Message):
    __slots__ = ("name", "query", "tombstones", "accept_release", "clear_stops", "unregister")
    NAME_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    TOMBSTONES_FIELD_NUMBER: _ClassVar[int]
    ACCEPT_RELEASE_FIELD_NUMBER: _ClassVar[int]
    CLEAR_STOPS_FIELD_NUMBER: _ClassVar[int]
    UNREGISTER_FIELD_NUMBER: _ClassVar[int]
    name: str
    query: _log_pb2.Query
    tombstones: TombstoneCategories
    accept_release: str
    clear_stops: bool
    unregister: bool
    def __init__(self, name: _Optional[str] = ..., query: _Optional[_Union[_log_pb2.Query, _Mapping]] = ..., tombstones: _Optional[_Union[TombstoneCategories, _Mapping]] = ..., accept_release: _Optional[str] = ..., clear_stops: _Optional[bool] = ..., unregister: _Optional[bool] = ...) -> None: ...

class TombstoneCategories(_message.Message):
    __slots__ = ("categories",)
    CATEGORIES_FIELD_NUMBER: _ClassVar[int]
    categories: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, categories: _Optional[_Iterable[str]] = ...) -> None: ...

class UpdateMachineResponse(_message.Message):
    __slots__ = ("machine",)
    MACHINE_FIELD_NUMBER: _ClassVar[int]
    machine: MachineInfo
    def __init__(self, machine: _Optional[_Union[MachineInfo, _Mapping]] = ...) -> None: ...
