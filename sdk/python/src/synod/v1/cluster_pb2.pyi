import datetime

from google.protobuf import duration_pb2 as _duration_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class MemberState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    MEMBER_STATE_UNSPECIFIED: _ClassVar[MemberState]
    MEMBER_STATE_UNINITIALIZED: _ClassVar[MemberState]
    MEMBER_STATE_JOINING: _ClassVar[MemberState]
    MEMBER_STATE_RECOVERING: _ClassVar[MemberState]
    MEMBER_STATE_ACTIVE: _ClassVar[MemberState]
    MEMBER_STATE_QUARANTINED: _ClassVar[MemberState]
    MEMBER_STATE_REMOVED: _ClassVar[MemberState]
    MEMBER_STATE_HALTED: _ClassVar[MemberState]

class Role(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ROLE_UNSPECIFIED: _ClassVar[Role]
    ROLE_NONE: _ClassVar[Role]
    ROLE_LEARNER: _ClassVar[Role]
    ROLE_FOLLOWER: _ClassVar[Role]
    ROLE_CANDIDATE: _ClassVar[Role]
    ROLE_LEADER: _ClassVar[Role]

class NotReadyCause(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    NOT_READY_CAUSE_UNSPECIFIED: _ClassVar[NotReadyCause]
    NOT_READY_CAUSE_OTHER: _ClassVar[NotReadyCause]
    NOT_READY_CAUSE_DIVERGED: _ClassVar[NotReadyCause]
    NOT_READY_CAUSE_RESTORED_COPY: _ClassVar[NotReadyCause]
    NOT_READY_CAUSE_UNDECIDED: _ClassVar[NotReadyCause]

class SpaceLevel(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    SPACE_LEVEL_UNSPECIFIED: _ClassVar[SpaceLevel]
    SPACE_LEVEL_PLENTY: _ClassVar[SpaceLevel]
    SPACE_LEVEL_LOW: _ClassVar[SpaceLevel]
    SPACE_LEVEL_FULL: _ClassVar[SpaceLevel]
    SPACE_LEVEL_SPENT: _ClassVar[SpaceLevel]
MEMBER_STATE_UNSPECIFIED: MemberState
MEMBER_STATE_UNINITIALIZED: MemberState
MEMBER_STATE_JOINING: MemberState
MEMBER_STATE_RECOVERING: MemberState
MEMBER_STATE_ACTIVE: MemberState
MEMBER_STATE_QUARANTINED: MemberState
MEMBER_STATE_REMOVED: MemberState
MEMBER_STATE_HALTED: MemberState
ROLE_UNSPECIFIED: Role
ROLE_NONE: Role
ROLE_LEARNER: Role
ROLE_FOLLOWER: Role
ROLE_CANDIDATE: Role
ROLE_LEADER: Role
NOT_READY_CAUSE_UNSPECIFIED: NotReadyCause
NOT_READY_CAUSE_OTHER: NotReadyCause
NOT_READY_CAUSE_DIVERGED: NotReadyCause
NOT_READY_CAUSE_RESTORED_COPY: NotReadyCause
NOT_READY_CAUSE_UNDECIDED: NotReadyCause
SPACE_LEVEL_UNSPECIFIED: SpaceLevel
SPACE_LEVEL_PLENTY: SpaceLevel
SPACE_LEVEL_LOW: SpaceLevel
SPACE_LEVEL_FULL: SpaceLevel
SPACE_LEVEL_SPENT: SpaceLevel

class Ballot(_message.Message):
    __slots__ = ("round", "member")
    ROUND_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    round: int
    member: int
    def __init__(self, round: _Optional[int] = ..., member: _Optional[int] = ...) -> None: ...

class ConfiguredMember(_message.Message):
    __slots__ = ("member", "name", "voter")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    VOTER_FIELD_NUMBER: _ClassVar[int]
    member: int
    name: str
    voter: bool
    def __init__(self, member: _Optional[int] = ..., name: _Optional[str] = ..., voter: _Optional[bool] = ...) -> None: ...

class Configuration(_message.Message):
    __slots__ = ("version", "slot", "effective_from", "members", "operation_id")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    SLOT_FIELD_NUMBER: _ClassVar[int]
    EFFECTIVE_FROM_FIELD_NUMBER: _ClassVar[int]
    MEMBERS_FIELD_NUMBER: _ClassVar[int]
    OPERATION_ID_FIELD_NUMBER: _ClassVar[int]
    version: int
    slot: int
    effective_from: int
    members: _containers.RepeatedCompositeFieldContainer[ConfiguredMember]
    operation_id: bytes
    def __init__(self, version: _Optional[int] = ..., slot: _Optional[int] = ..., effective_from: _Optional[int] = ..., members: _Optional[_Iterable[_Union[ConfiguredMember, _Mapping]]] = ..., operation_id: _Optional[bytes] = ...) -> None: ...

class PeerStatus(_message.Message):
    __slots__ = ("member", "name", "incarnation", "connected", "durable_through", "silent_ms", "caught_up", "round_trip", "lag_entries", "lag", "gave_up_leadership")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    CONNECTED_FIELD_NUMBER: _ClassVar[int]
    DURABLE_THROUGH_FIELD_NUMBER: _ClassVar[int]
    SILENT_MS_FIELD_NUMBER: _ClassVar[int]
    CAUGHT_UP_FIELD_NUMBER: _ClassVar[int]
    ROUND_TRIP_FIELD_NUMBER: _ClassVar[int]
    LAG_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    LAG_FIELD_NUMBER: _ClassVar[int]
    GAVE_UP_LEADERSHIP_FIELD_NUMBER: _ClassVar[int]
    member: int
    name: str
    incarnation: int
    connected: bool
    durable_through: int
    silent_ms: int
    caught_up: bool
    round_trip: _duration_pb2.Duration
    lag_entries: int
    lag: _duration_pb2.Duration
    gave_up_leadership: bool
    def __init__(self, member: _Optional[int] = ..., name: _Optional[str] = ..., incarnation: _Optional[int] = ..., connected: _Optional[bool] = ..., durable_through: _Optional[int] = ..., silent_ms: _Optional[int] = ..., caught_up: _Optional[bool] = ..., round_trip: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., lag_entries: _Optional[int] = ..., lag: _Optional[_Union[datetime.timedelta, _duration_pb2.Duration, _Mapping]] = ..., gave_up_leadership: _Optional[bool] = ...) -> None: ...

class RemovedMember(_message.Message):
    __slots__ = ("member", "name", "version", "retired")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    RETIRED_FIELD_NUMBER: _ClassVar[int]
    member: int
    name: str
    version: int
    retired: bool
    def __init__(self, member: _Optional[int] = ..., name: _Optional[str] = ..., version: _Optional[int] = ..., retired: _Optional[bool] = ...) -> None: ...

class StatusRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class StatusResponse(_message.Message):
    __slots__ = ("member", "name", "incarnation", "state", "cluster_id", "genesis_digest", "role", "promised", "leader", "leader_ballot", "fencing_epoch", "trim_through", "chosen_through", "durable_through", "applied_slot", "last_index", "configuration", "configuration_in_force", "peers", "removed", "ready", "reason", "version", "settings", "lease", "reads_under_lease", "disk", "access_version", "demoted", "damage", "history", "unreachable_leader", "behind", "retention_rules", "cause")
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    INCARNATION_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    GENESIS_DIGEST_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    PROMISED_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    LEADER_BALLOT_FIELD_NUMBER: _ClassVar[int]
    FENCING_EPOCH_FIELD_NUMBER: _ClassVar[int]
    TRIM_THROUGH_FIELD_NUMBER: _ClassVar[int]
    CHOSEN_THROUGH_FIELD_NUMBER: _ClassVar[int]
    DURABLE_THROUGH_FIELD_NUMBER: _ClassVar[int]
    APPLIED_SLOT_FIELD_NUMBER: _ClassVar[int]
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_IN_FORCE_FIELD_NUMBER: _ClassVar[int]
    PEERS_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    READY_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    LEASE_FIELD_NUMBER: _ClassVar[int]
    READS_UNDER_LEASE_FIELD_NUMBER: _ClassVar[int]
    DISK_FIELD_NUMBER: _ClassVar[int]
    ACCESS_VERSION_FIELD_NUMBER: _ClassVar[int]
    DEMOTED_FIELD_NUMBER: _ClassVar[int]
    DAMAGE_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    UNREACHABLE_LEADER_FIELD_NUMBER: _ClassVar[int]
    BEHIND_FIELD_NUMBER: _ClassVar[int]
    RETENTION_RULES_FIELD_NUMBER: _ClassVar[int]
    CAUSE_FIELD_NUMBER: _ClassVar[int]
    member: int
    name: str
    incarnation: int
    state: MemberState
    cluster_id: bytes
    genesis_digest: bytes
    role: Role
    promised: Ballot
    leader: int
    leader_ballot: Ballot
    fencing_epoch: int
    trim_through: int
    chosen_through: int
    durable_through: int
    applied_slot: int
    last_index: int
    configuration: Configuration
    configuration_in_force: bool
    peers: _containers.RepeatedCompositeFieldContainer[PeerStatus]
    removed: _containers.RepeatedCompositeFieldContainer[RemovedMember]
    ready: bool
    reason: str
    version: str
    settings: Settings
    lease: bool
    reads_under_lease: int
    disk: Disk
    access_version: str
    demoted: bool
    damage: str
    history: HistoryStatus
    unreachable_leader: int
    behind: bool
    retention_rules: _containers.RepeatedCompositeFieldContainer[RetentionRule]
    cause: NotReadyCause
    def __init__(self, member: _Optional[int] = ..., name: _Optional[str] = ..., incarnation: _Optional[int] = ..., state: _Optional[_Union[MemberState, str]] = ..., cluster_id: _Optional[bytes] = ..., genesis_digest: _Optional[bytes] = ..., role: _Optional[_Union[Role, str]] = ..., promised: _Optional[_Union[Ballot, _Mapping]] = ..., leader: _Optional[int] = ..., leader_ballot: _Optional[_Union[Ballot, _Mapping]] = ..., fencing_epoch: _Optional[int] = ..., trim_through: _Optional[int] = ..., chosen_through: _Optional[int] = ..., durable_through: _Optional[int] = ..., applied_slot: _Optional[int] = ..., last_index: _Optional[int] = ..., configuration: _Optional[_Union[Configuration, _Mapping]] = ..., configuration_in_force: _Optional[bool] = ..., peers: _Optional[_Iterable[_Union[PeerStatus, _Mapping]]] = ..., removed: _Optional[_Iterable[_Union[RemovedMember, _Mapping]]] = ..., ready: _Optional[bool] = ..., reason: _Optional[str] = ..., version: _Optional[str] = ..., settings: _Optional[_Union[Settings, _Mapping]] = ..., lease: _Optional[bool] = ..., reads_under_lease: _Optional[int] = ..., disk: _Optional[_Union[Disk, _Mapping]] = ..., access_version: _Optional[str] = ..., demoted: _Optional[bool] = ..., damage: _Optional[str] = ..., history: _Optional[_Union[HistoryStatus, _Mapping]] = ..., unreachable_leader: _Optional[int] = ..., behind: _Optional[bool] = ..., retention_rules: _Optional[_Iterable[_Union[RetentionRule, _Mapping]]] = ..., cause: _Optional[_Union[NotReadyCause, str]] = ...) -> None: ...

class HistoryStatus(_message.Message):
    __slots__ = ("files", "bytes", "sealed_through", "compacted_through", "removed_through", "policy", "grace_left_ms", "purge", "missing_files", "tiering", "streams_exceed_retention")
    FILES_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    SEALED_THROUGH_FIELD_NUMBER: _ClassVar[int]
    COMPACTED_THROUGH_FIELD_NUMBER: _ClassVar[int]
    REMOVED_THROUGH_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    GRACE_LEFT_MS_FIELD_NUMBER: _ClassVar[int]
    PURGE_FIELD_NUMBER: _ClassVar[int]
    MISSING_FILES_FIELD_NUMBER: _ClassVar[int]
    TIERING_FIELD_NUMBER: _ClassVar[int]
    STREAMS_EXCEED_RETENTION_FIELD_NUMBER: _ClassVar[int]
    files: int
    bytes: int
    sealed_through: int
    compacted_through: int
    removed_through: int
    policy: RetentionPolicy
    grace_left_ms: int
    purge: PurgeStatus
    missing_files: _containers.RepeatedCompositeFieldContainer[MissingFile]
    tiering: TieringStatus
    streams_exceed_retention: bool
    def __init__(self, files: _Optional[int] = ..., bytes: _Optional[int] = ..., sealed_through: _Optional[int] = ..., compacted_through: _Optional[int] = ..., removed_through: _Optional[int] = ..., policy: _Optional[_Union[RetentionPolicy, _Mapping]] = ..., grace_left_ms: _Optional[int] = ..., purge: _Optional[_Union[PurgeStatus, _Mapping]] = ..., missing_files: _Optional[_Iterable[_Union[MissingFile, _Mapping]]] = ..., tiering: _Optional[_Union[TieringStatus, _Mapping]] = ..., streams_exceed_retention: _Optional[bool] = ...) -> None: ...

class TieringStatus(_message.Message):
    __slots__ = ("enabled", "local_bytes_limit", "local_files", "local_bytes", "remote_files", "remote_bytes", "unverified_bytes", "recalling", "depends_on_archive", "damaged_files", "table_bytes", "evicted_bytes")
    ENABLED_FIELD_NUMBER: _ClassVar[int]
    LOCAL_BYTES_LIMIT_FIELD_NUMBER: _ClassVar[int]
    LOCAL_FILES_FIELD_NUMBER: _ClassVar[int]
    LOCAL_BYTES_FIELD_NUMBER: _ClassVar[int]
    REMOTE_FILES_FIELD_NUMBER: _ClassVar[int]
    REMOTE_BYTES_FIELD_NUMBER: _ClassVar[int]
    UNVERIFIED_BYTES_FIELD_NUMBER: _ClassVar[int]
    RECALLING_FIELD_NUMBER: _ClassVar[int]
    DEPENDS_ON_ARCHIVE_FIELD_NUMBER: _ClassVar[int]
    DAMAGED_FILES_FIELD_NUMBER: _ClassVar[int]
    TABLE_BYTES_FIELD_NUMBER: _ClassVar[int]
    EVICTED_BYTES_FIELD_NUMBER: _ClassVar[int]
    enabled: bool
    local_bytes_limit: int
    local_files: int
    local_bytes: int
    remote_files: int
    remote_bytes: int
    unverified_bytes: int
    recalling: bool
    depends_on_archive: bool
    damaged_files: _containers.RepeatedCompositeFieldContainer[MissingFile]
    table_bytes: int
    evicted_bytes: int
    def __init__(self, enabled: _Optional[bool] = ..., local_bytes_limit: _Optional[int] = ..., local_files: _Optional[int] = ..., local_bytes: _Optional[int] = ..., remote_files: _Optional[int] = ..., remote_bytes: _Optional[int] = ..., unverified_bytes: _Optional[int] = ..., recalling: _Optional[bool] = ..., depends_on_archive: _Optional[bool] = ..., damaged_files: _Optional[_Iterable[_Union[MissingFile, _Mapping]]] = ..., table_bytes: _Optional[int] = ..., evicted_bytes: _Optional[int] = ...) -> None: ...

class MissingFile(_message.Message):
    __slots__ = ("name", "first_index", "last_index")
    NAME_FIELD_NUMBER: _ClassVar[int]
    FIRST_INDEX_FIELD_NUMBER: _ClassVar[int]
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    name: str
    first_index: int
    last_index: int
    def __init__(self, name: _Optional[str] = ..., first_index: _Optional[int] = ..., last_index: _Optional[int] = ...) -> None: ...

class PurgeStatus(_message.Message):
    __slots__ = ("deleted_through", "purged_through", "waits_for", "overdue", "archive_purged_through", "copies")
    DELETED_THROUGH_FIELD_NUMBER: _ClassVar[int]
    PURGED_THROUGH_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_FIELD_NUMBER: _ClassVar[int]
    OVERDUE_FIELD_NUMBER: _ClassVar[int]
    ARCHIVE_PURGED_THROUGH_FIELD_NUMBER: _ClassVar[int]
    COPIES_FIELD_NUMBER: _ClassVar[int]
    deleted_through: int
    purged_through: int
    waits_for: _containers.RepeatedScalarFieldContainer[str]
    overdue: bool
    archive_purged_through: int
    copies: _containers.RepeatedCompositeFieldContainer[CopyStatus]
    def __init__(self, deleted_through: _Optional[int] = ..., purged_through: _Optional[int] = ..., waits_for: _Optional[_Iterable[str]] = ..., overdue: _Optional[bool] = ..., archive_purged_through: _Optional[int] = ..., copies: _Optional[_Iterable[_Union[CopyStatus, _Mapping]]] = ...) -> None: ...

class CopyStatus(_message.Message):
    __slots__ = ("kind", "name", "clean_through", "unknown", "waits_for", "due_in_ms")
    KIND_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CLEAN_THROUGH_FIELD_NUMBER: _ClassVar[int]
    UNKNOWN_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_FIELD_NUMBER: _ClassVar[int]
    DUE_IN_MS_FIELD_NUMBER: _ClassVar[int]
    kind: str
    name: str
    clean_through: int
    unknown: bool
    waits_for: str
    due_in_ms: int
    def __init__(self, kind: _Optional[str] = ..., name: _Optional[str] = ..., clean_through: _Optional[int] = ..., unknown: _Optional[bool] = ..., waits_for: _Optional[str] = ..., due_in_ms: _Optional[int] = ...) -> None: ...

class RetentionPolicy(_message.Message):
    __slots__ = ("rules", "grace_period_ms", "purge_within_ms")
    RULES_FIELD_NUMBER: _ClassVar[int]
    GRACE_PERIOD_MS_FIELD_NUMBER: _ClassVar[int]
    PURGE_WITHIN_MS_FIELD_NUMBER: _ClassVar[int]
    rules: _containers.RepeatedCompositeFieldContainer[RetentionRule]
    grace_period_ms: int
    purge_within_ms: int
    def __init__(self, rules: _Optional[_Iterable[_Union[RetentionRule, _Mapping]]] = ..., grace_period_ms: _Optional[int] = ..., purge_within_ms: _Optional[int] = ...) -> None: ...

class RetentionRule(_message.Message):
    __slots__ = ("types", "category", "max_age_ms", "max_idle_ms", "keep_last", "forever", "truncate")
    TYPES_FIELD_NUMBER: _ClassVar[int]
    CATEGORY_FIELD_NUMBER: _ClassVar[int]
    MAX_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    MAX_IDLE_MS_FIELD_NUMBER: _ClassVar[int]
    KEEP_LAST_FIELD_NUMBER: _ClassVar[int]
    FOREVER_FIELD_NUMBER: _ClassVar[int]
    TRUNCATE_FIELD_NUMBER: _ClassVar[int]
    types: _containers.RepeatedScalarFieldContainer[str]
    category: str
    max_age_ms: int
    max_idle_ms: int
    keep_last: int
    forever: bool
    truncate: bool
    def __init__(self, types: _Optional[_Iterable[str]] = ..., category: _Optional[str] = ..., max_age_ms: _Optional[int] = ..., max_idle_ms: _Optional[int] = ..., keep_last: _Optional[int] = ..., forever: _Optional[bool] = ..., truncate: _Optional[bool] = ...) -> None: ...

class Disk(_message.Message):
    __slots__ = ("free_bytes", "reserve_bytes", "space_level", "total_bytes", "stalled")
    FREE_BYTES_FIELD_NUMBER: _ClassVar[int]
    RESERVE_BYTES_FIELD_NUMBER: _ClassVar[int]
    SPACE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    TOTAL_BYTES_FIELD_NUMBER: _ClassVar[int]
    STALLED_FIELD_NUMBER: _ClassVar[int]
    free_bytes: int
    reserve_bytes: int
    space_level: SpaceLevel
    total_bytes: int
    stalled: bool
    def __init__(self, free_bytes: _Optional[int] = ..., reserve_bytes: _Optional[int] = ..., space_level: _Optional[_Union[SpaceLevel, str]] = ..., total_bytes: _Optional[int] = ..., stalled: _Optional[bool] = ...) -> None: ...

class HistoryRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class LeadershipRecord(_message.Message):
    __slots__ = ("fencing_epoch", "ballot")
    FENCING_EPOCH_FIELD_NUMBER: _ClassVar[int]
    BALLOT_FIELD_NUMBER: _ClassVar[int]
    fencing_epoch: int
    ballot: Ballot
    def __init__(self, fencing_epoch: _Optional[int] = ..., ballot: _Optional[_Union[Ballot, _Mapping]] = ...) -> None: ...

class HistoryResponse(_message.Message):
    __slots__ = ("configurations", "leaders")
    CONFIGURATIONS_FIELD_NUMBER: _ClassVar[int]
    LEADERS_FIELD_NUMBER: _ClassVar[int]
    configurations: _containers.RepeatedCompositeFieldContainer[Configuration]
    leaders: _containers.RepeatedCompositeFieldContainer[LeadershipRecord]
    def __init__(self, configurations: _Optional[_Iterable[_Union[Configuration, _Mapping]]] = ..., leaders: _Optional[_Iterable[_Union[LeadershipRecord, _Mapping]]] = ...) -> None: ...

class Settings(_message.Message):
    __slots__ = ("version", "election", "reads", "limits", "retention", "format_level", "seal_bytes")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    ELECTION_FIELD_NUMBER: _ClassVar[int]
    READS_FIELD_NUMBER: _ClassVar[int]
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    RETENTION_FIELD_NUMBER: _ClassVar[int]
    FORMAT_LEVEL_FIELD_NUMBER: _ClassVar[int]
    SEAL_BYTES_FIELD_NUMBER: _ClassVar[int]
    version: int
    election: Election
    reads: Reads
    limits: Limits
    retention: Retention
    format_level: int
    seal_bytes: int
    def __init__(self, version: _Optional[int] = ..., election: _Optional[_Union[Election, _Mapping]] = ..., reads: _Optional[_Union[Reads, _Mapping]] = ..., limits: _Optional[_Union[Limits, _Mapping]] = ..., retention: _Optional[_Union[Retention, _Mapping]] = ..., format_level: _Optional[int] = ..., seal_bytes: _Optional[int] = ...) -> None: ...

class Election(_message.Message):
    __slots__ = ("heartbeat_ms", "timeout_ms")
    HEARTBEAT_MS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    heartbeat_ms: int
    timeout_ms: int
    def __init__(self, heartbeat_ms: _Optional[int] = ..., timeout_ms: _Optional[int] = ...) -> None: ...

class Reads(_message.Message):
    __slots__ = ("leases", "clock_drift_percent")
    LEASES_FIELD_NUMBER: _ClassVar[int]
    CLOCK_DRIFT_PERCENT_FIELD_NUMBER: _ClassVar[int]
    leases: bool
    clock_drift_percent: int
    def __init__(self, leases: _Optional[bool] = ..., clock_drift_percent: _Optional[int] = ...) -> None: ...

class Limits(_message.Message):
    __slots__ = ("entry_bytes", "request_bytes", "session_rows", "session_idle_ms")
    ENTRY_BYTES_FIELD_NUMBER: _ClassVar[int]
    REQUEST_BYTES_FIELD_NUMBER: _ClassVar[int]
    SESSION_ROWS_FIELD_NUMBER: _ClassVar[int]
    SESSION_IDLE_MS_FIELD_NUMBER: _ClassVar[int]
    entry_bytes: int
    request_bytes: int
    session_rows: int
    session_idle_ms: int
    def __init__(self, entry_bytes: _Optional[int] = ..., request_bytes: _Optional[int] = ..., session_rows: _Optional[int] = ..., session_idle_ms: _Optional[int] = ...) -> None: ...

class Retention(_message.Message):
    __slots__ = ("entries", "bytes", "age_ms", "deduplication_window_ms")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    AGE_MS_FIELD_NUMBER: _ClassVar[int]
    DEDUPLICATION_WINDOW_MS_FIELD_NUMBER: _ClassVar[int]
    entries: int
    bytes: int
    age_ms: int
    deduplication_window_ms: int
    def __init__(self, entries: _Optional[int] = ..., bytes: _Optional[int] = ..., age_ms: _Optional[int] = ..., deduplication_window_ms: _Optional[int] = ...) -> None: ...

class WatchRoleRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class WatchRoleResponse(_message.Message):
    __slots__ = ("role", "leads", "fencing_epoch", "leader", "remote")
    ROLE_FIELD_NUMBER: _ClassVar[int]
    LEADS_FIELD_NUMBER: _ClassVar[int]
    FENCING_EPOCH_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    REMOTE_FIELD_NUMBER: _ClassVar[int]
    role: Role
    leads: bool
    fencing_epoch: int
    leader: int
    remote: bool
    def __init__(self, role: _Optional[_Union[Role, str]] = ..., leads: _Optional[bool] = ..., fencing_epoch: _Optional[int] = ..., leader: _Optional[int] = ..., remote: _Optional[bool] = ...) -> None: ...

class ServerInfoRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ServerInfoResponse(_message.Message):
    __slots__ = ("version", "features", "limits", "reads_format_level", "log", "state", "succession")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    FEATURES_FIELD_NUMBER: _ClassVar[int]
    LIMITS_FIELD_NUMBER: _ClassVar[int]
    READS_FORMAT_LEVEL_FIELD_NUMBER: _ClassVar[int]
    LOG_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    SUCCESSION_FIELD_NUMBER: _ClassVar[int]
    version: str
    features: _containers.RepeatedScalarFieldContainer[str]
    limits: ServerLimits
    reads_format_level: int
    log: str
    state: MemberState
    succession: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, version: _Optional[str] = ..., features: _Optional[_Iterable[str]] = ..., limits: _Optional[_Union[ServerLimits, _Mapping]] = ..., reads_format_level: _Optional[int] = ..., log: _Optional[str] = ..., state: _Optional[_Union[MemberState, str]] = ..., succession: _Optional[_Iterable[str]] = ...) -> None: ...

class ServerLimits(_message.Message):
    __slots__ = ("entry_bytes", "request_bytes", "request_entries", "key_bytes", "name_bytes", "consumers", "checkpoints", "headers", "request_headers", "header_name_bytes", "header_value_bytes")
    ENTRY_BYTES_FIELD_NUMBER: _ClassVar[int]
    REQUEST_BYTES_FIELD_NUMBER: _ClassVar[int]
    REQUEST_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    KEY_BYTES_FIELD_NUMBER: _ClassVar[int]
    NAME_BYTES_FIELD_NUMBER: _ClassVar[int]
    CONSUMERS_FIELD_NUMBER: _ClassVar[int]
    CHECKPOINTS_FIELD_NUMBER: _ClassVar[int]
    HEADERS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_HEADERS_FIELD_NUMBER: _ClassVar[int]
    HEADER_NAME_BYTES_FIELD_NUMBER: _ClassVar[int]
    HEADER_VALUE_BYTES_FIELD_NUMBER: _ClassVar[int]
    entry_bytes: int
    request_bytes: int
    request_entries: int
    key_bytes: int
    name_bytes: int
    consumers: int
    checkpoints: int
    headers: int
    request_headers: int
    header_name_bytes: int
    header_value_bytes: int
    def __init__(self, entry_bytes: _Optional[int] = ..., request_bytes: _Optional[int] = ..., request_entries: _Optional[int] = ..., key_bytes: _Optional[int] = ..., name_bytes: _Optional[int] = ..., consumers: _Optional[int] = ..., checkpoints: _Optional[int] = ..., headers: _Optional[int] = ..., request_headers: _Optional[int] = ..., header_name_bytes: _Optional[int] = ..., header_value_bytes: _Optional[int] = ...) -> None: ...
