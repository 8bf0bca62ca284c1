from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class RaftKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    RAFT_KIND_UNSPECIFIED: _ClassVar[RaftKind]
    RAFT_KIND_APPEND: _ClassVar[RaftKind]
    RAFT_KIND_APPEND_RESPONSE: _ClassVar[RaftKind]
    RAFT_KIND_PRE_VOTE: _ClassVar[RaftKind]
    RAFT_KIND_PRE_VOTE_RESPONSE: _ClassVar[RaftKind]
    RAFT_KIND_VOTE: _ClassVar[RaftKind]
    RAFT_KIND_VOTE_RESPONSE: _ClassVar[RaftKind]
    RAFT_KIND_TIMEOUT_NOW: _ClassVar[RaftKind]
    RAFT_KIND_STEPPED_DOWN: _ClassVar[RaftKind]
    RAFT_KIND_CONFIRM_LEADER: _ClassVar[RaftKind]
    RAFT_KIND_CONFIRM_LEADER_RESPONSE: _ClassVar[RaftKind]
    RAFT_KIND_SNAPSHOT_OFFER: _ClassVar[RaftKind]
    RAFT_KIND_GONE: _ClassVar[RaftKind]

class StopPhase(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    STOP_PHASE_UNSPECIFIED: _ClassVar[StopPhase]
    STOP_PHASE_WAITING: _ClassVar[StopPhase]
    STOP_PHASE_CHECKING: _ClassVar[StopPhase]
    STOP_PHASE_STOPPING: _ClassVar[StopPhase]

class Confirmation(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CONFIRMATION_UNSPECIFIED: _ClassVar[Confirmation]
    CONFIRMATION_UNCHANGED: _ClassVar[Confirmation]
    CONFIRMATION_CHANGED: _ClassVar[Confirmation]
    CONFIRMATION_LOCKED: _ClassVar[Confirmation]
    CONFIRMATION_LOST: _ClassVar[Confirmation]
RAFT_KIND_UNSPECIFIED: RaftKind
RAFT_KIND_APPEND: RaftKind
RAFT_KIND_APPEND_RESPONSE: RaftKind
RAFT_KIND_PRE_VOTE: RaftKind
RAFT_KIND_PRE_VOTE_RESPONSE: RaftKind
RAFT_KIND_VOTE: RaftKind
RAFT_KIND_VOTE_RESPONSE: RaftKind
RAFT_KIND_TIMEOUT_NOW: RaftKind
RAFT_KIND_STEPPED_DOWN: RaftKind
RAFT_KIND_CONFIRM_LEADER: RaftKind
RAFT_KIND_CONFIRM_LEADER_RESPONSE: RaftKind
RAFT_KIND_SNAPSHOT_OFFER: RaftKind
RAFT_KIND_GONE: RaftKind
STOP_PHASE_UNSPECIFIED: StopPhase
STOP_PHASE_WAITING: StopPhase
STOP_PHASE_CHECKING: StopPhase
STOP_PHASE_STOPPING: StopPhase
CONFIRMATION_UNSPECIFIED: Confirmation
CONFIRMATION_UNCHANGED: Confirmation
CONFIRMATION_CHANGED: Confirmation
CONFIRMATION_LOCKED: Confirmation
CONFIRMATION_LOST: Confirmation

class Frame(_message.Message):
    __slots__ = ("requests", "replies", "number", "accepts_packed", "reads", "commands", "outcomes")
    REQUESTS_FIELD_NUMBER: _ClassVar[int]
    REPLIES_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    ACCEPTS_PACKED_FIELD_NUMBER: _ClassVar[int]
    READS_FIELD_NUMBER: _ClassVar[int]
    COMMANDS_FIELD_NUMBER: _ClassVar[int]
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    requests: _containers.RepeatedCompositeFieldContainer[Request]
    replies: _containers.RepeatedCompositeFieldContainer[Reply]
    number: int
    accepts_packed: bool
    reads: PackedReads
    commands: PackedCommands
    outcomes: PackedOutcomes
    def __init__(self, requests: _Optional[_Iterable[_Union[Request, _Mapping]]] = ..., replies: _Optional[_Iterable[_Union[Reply, _Mapping]]] = ..., number: _Optional[int] = ..., accepts_packed: bool = ..., reads: _Optional[_Union[PackedReads, _Mapping]] = ..., commands: _Optional[_Union[PackedCommands, _Mapping]] = ..., outcomes: _Optional[_Union[PackedOutcomes, _Mapping]] = ...) -> None: ...

class PackedReads(_message.Message):
    __slots__ = ("ids", "timeouts_ms", "groups", "keys")
    IDS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUTS_MS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    ids: _containers.RepeatedScalarFieldContainer[int]
    timeouts_ms: _containers.RepeatedScalarFieldContainer[int]
    groups: _containers.RepeatedScalarFieldContainer[int]
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, ids: _Optional[_Iterable[int]] = ..., timeouts_ms: _Optional[_Iterable[int]] = ..., groups: _Optional[_Iterable[int]] = ..., keys: _Optional[_Iterable[bytes]] = ...) -> None: ...

class PackedRows(_message.Message):
    __slots__ = ("ids", "rows", "terms", "log_times_ms", "versions_may_return")
    IDS_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    TERMS_FIELD_NUMBER: _ClassVar[int]
    LOG_TIMES_MS_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_MAY_RETURN_FIELD_NUMBER: _ClassVar[int]
    ids: _containers.RepeatedScalarFieldContainer[int]
    rows: _containers.RepeatedScalarFieldContainer[bytes]
    terms: _containers.RepeatedScalarFieldContainer[int]
    log_times_ms: _containers.RepeatedScalarFieldContainer[int]
    versions_may_return: _containers.RepeatedScalarFieldContainer[bool]
    def __init__(self, ids: _Optional[_Iterable[int]] = ..., rows: _Optional[_Iterable[bytes]] = ..., terms: _Optional[_Iterable[int]] = ..., log_times_ms: _Optional[_Iterable[int]] = ..., versions_may_return: _Optional[_Iterable[bool]] = ...) -> None: ...

class PackedCommands(_message.Message):
    __slots__ = ("ids", "timeouts_ms", "groups", "commands")
    IDS_FIELD_NUMBER: _ClassVar[int]
    TIMEOUTS_MS_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    COMMANDS_FIELD_NUMBER: _ClassVar[int]
    ids: _containers.RepeatedScalarFieldContainer[int]
    timeouts_ms: _containers.RepeatedScalarFieldContainer[int]
    groups: _containers.RepeatedScalarFieldContainer[int]
    commands: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, ids: _Optional[_Iterable[int]] = ..., timeouts_ms: _Optional[_Iterable[int]] = ..., groups: _Optional[_Iterable[int]] = ..., commands: _Optional[_Iterable[bytes]] = ...) -> None: ...

class PackedOutcomes(_message.Message):
    __slots__ = ("ids", "outcomes", "terms", "log_times_ms", "changed_bytes", "append_s", "sync_s", "apply_s")
    IDS_FIELD_NUMBER: _ClassVar[int]
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    TERMS_FIELD_NUMBER: _ClassVar[int]
    LOG_TIMES_MS_FIELD_NUMBER: _ClassVar[int]
    CHANGED_BYTES_FIELD_NUMBER: _ClassVar[int]
    APPEND_S_FIELD_NUMBER: _ClassVar[int]
    SYNC_S_FIELD_NUMBER: _ClassVar[int]
    APPLY_S_FIELD_NUMBER: _ClassVar[int]
    ids: _containers.RepeatedScalarFieldContainer[int]
    outcomes: _containers.RepeatedScalarFieldContainer[bytes]
    terms: _containers.RepeatedScalarFieldContainer[int]
    log_times_ms: _containers.RepeatedScalarFieldContainer[int]
    changed_bytes: _containers.RepeatedScalarFieldContainer[int]
    append_s: _containers.RepeatedScalarFieldContainer[float]
    sync_s: _containers.RepeatedScalarFieldContainer[float]
    apply_s: _containers.RepeatedScalarFieldContainer[float]
    def __init__(self, ids: _Optional[_Iterable[int]] = ..., outcomes: _Optional[_Iterable[bytes]] = ..., terms: _Optional[_Iterable[int]] = ..., log_times_ms: _Optional[_Iterable[int]] = ..., changed_bytes: _Optional[_Iterable[int]] = ..., append_s: _Optional[_Iterable[float]] = ..., sync_s: _Optional[_Iterable[float]] = ..., apply_s: _Optional[_Iterable[float]] = ...) -> None: ...

class RaftFrame(_message.Message):
    __slots__ = ("messages", "last_received_heartbeat", "number")
    MESSAGES_FIELD_NUMBER: _ClassVar[int]
    LAST_RECEIVED_HEARTBEAT_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    messages: _containers.RepeatedCompositeFieldContainer[RaftMessage]
    last_received_heartbeat: int
    number: int
    def __init__(self, messages: _Optional[_Iterable[_Union[RaftMessage, _Mapping]]] = ..., last_received_heartbeat: _Optional[int] = ..., number: _Optional[int] = ...) -> None: ...

class Heartbeat(_message.Message):
    __slots__ = ("generation", "number", "last_received", "last_received_generation", "support_epoch", "digest", "digest_differs", "refuses_leadership", "engine_id", "synced_batch", "disk_full", "position_checksum", "epoch_with_users", "last_frame", "last_raft_frame", "misses_requests", "misses_raft", "disk_room_for_reads", "disk_room_for_deletes", "may_rest", "clock_may_stop", "has_backlog", "has_write_queue", "needs_link_test", "offered_bytes_per_s", "usual_sync_us", "disk_stalled", "fallen_behind", "clock_readings", "wall_clock_ms", "has_no_clients")
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    LAST_RECEIVED_FIELD_NUMBER: _ClassVar[int]
    LAST_RECEIVED_GENERATION_FIELD_NUMBER: _ClassVar[int]
    SUPPORT_EPOCH_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    DIGEST_DIFFERS_FIELD_NUMBER: _ClassVar[int]
    REFUSES_LEADERSHIP_FIELD_NUMBER: _ClassVar[int]
    ENGINE_ID_FIELD_NUMBER: _ClassVar[int]
    SYNCED_BATCH_FIELD_NUMBER: _ClassVar[int]
    DISK_FULL_FIELD_NUMBER: _ClassVar[int]
    POSITION_CHECKSUM_FIELD_NUMBER: _ClassVar[int]
    EPOCH_WITH_USERS_FIELD_NUMBER: _ClassVar[int]
    LAST_FRAME_FIELD_NUMBER: _ClassVar[int]
    LAST_RAFT_FRAME_FIELD_NUMBER: _ClassVar[int]
    MISSES_REQUESTS_FIELD_NUMBER: _ClassVar[int]
    MISSES_RAFT_FIELD_NUMBER: _ClassVar[int]
    DISK_ROOM_FOR_READS_FIELD_NUMBER: _ClassVar[int]
    DISK_ROOM_FOR_DELETES_FIELD_NUMBER: _ClassVar[int]
    MAY_REST_FIELD_NUMBER: _ClassVar[int]
    CLOCK_MAY_STOP_FIELD_NUMBER: _ClassVar[int]
    HAS_BACKLOG_FIELD_NUMBER: _ClassVar[int]
    HAS_WRITE_QUEUE_FIELD_NUMBER: _ClassVar[int]
    NEEDS_LINK_TEST_FIELD_NUMBER: _ClassVar[int]
    OFFERED_BYTES_PER_S_FIELD_NUMBER: _ClassVar[int]
    USUAL_SYNC_US_FIELD_NUMBER: _ClassVar[int]
    DISK_STALLED_FIELD_NUMBER: _ClassVar[int]
    FALLEN_BEHIND_FIELD_NUMBER: _ClassVar[int]
    CLOCK_READINGS_FIELD_NUMBER: _ClassVar[int]
    WALL_CLOCK_MS_FIELD_NUMBER: _ClassVar[int]
    HAS_NO_CLIENTS_FIELD_NUMBER: _ClassVar[int]
    generation: int
    number: int
    last_received: int
    last_received_generation: int
    support_epoch: int
    digest: int
    digest_differs: bool
    refuses_leadership: bool
    engine_id: int
    synced_batch: int
    disk_full: bool
    position_checksum: bytes
    epoch_with_users: int
    last_frame: int
    last_raft_frame: int
    misses_requests: bool
    misses_raft: bool
    disk_room_for_reads: int
    disk_room_for_deletes: int
    may_rest: bool
    clock_may_stop: bool
    has_backlog: bool
    has_write_queue: bool
    needs_link_test: bool
    offered_bytes_per_s: int
    usual_sync_us: int
    disk_stalled: bool
    fallen_behind: bool
    clock_readings: bytes
    wall_clock_ms: int
    has_no_clients: bool
    def __init__(self, generation: _Optional[int] = ..., number: _Optional[int] = ..., last_received: _Optional[int] = ..., last_received_generation: _Optional[int] = ..., support_epoch: _Optional[int] = ..., digest: _Optional[int] = ..., digest_differs: bool = ..., refuses_leadership: bool = ..., engine_id: _Optional[int] = ..., synced_batch: _Optional[int] = ..., disk_full: bool = ..., position_checksum: _Optional[bytes] = ..., epoch_with_users: _Optional[int] = ..., last_frame: _Optional[int] = ..., last_raft_frame: _Optional[int] = ..., misses_requests: bool = ..., misses_raft: bool = ..., disk_room_for_reads: _Optional[int] = ..., disk_room_for_deletes: _Optional[int] = ..., may_rest: bool = ..., clock_may_stop: bool = ..., has_backlog: bool = ..., has_write_queue: bool = ..., needs_link_test: bool = ..., offered_bytes_per_s: _Optional[int] = ..., usual_sync_us: _Optional[int] = ..., disk_stalled: bool = ..., fallen_behind: bool = ..., clock_readings: _Optional[bytes] = ..., wall_clock_ms: _Optional[int] = ..., has_no_clients: bool = ...) -> None: ...

class RaftMessage(_message.Message):
    __slots__ = ("kind", "group", "term", "source_replica", "target_replica", "index", "log_term", "commit", "entries", "rejected", "hint", "support_epoch", "round", "transfer", "replicated_index", "without_lease", "commit_only", "needs_snapshot", "loss_generation", "last_index", "clock_reading")
    KIND_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    SOURCE_REPLICA_FIELD_NUMBER: _ClassVar[int]
    TARGET_REPLICA_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    LOG_TERM_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    REJECTED_FIELD_NUMBER: _ClassVar[int]
    HINT_FIELD_NUMBER: _ClassVar[int]
    SUPPORT_EPOCH_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    TRANSFER_FIELD_NUMBER: _ClassVar[int]
    REPLICATED_INDEX_FIELD_NUMBER: _ClassVar[int]
    WITHOUT_LEASE_FIELD_NUMBER: _ClassVar[int]
    COMMIT_ONLY_FIELD_NUMBER: _ClassVar[int]
    NEEDS_SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    LOSS_GENERATION_FIELD_NUMBER: _ClassVar[int]
    LAST_INDEX_FIELD_NUMBER: _ClassVar[int]
    CLOCK_READING_FIELD_NUMBER: _ClassVar[int]
    kind: RaftKind
    group: int
    term: int
    source_replica: int
    target_replica: int
    index: int
    log_term: int
    commit: int
    entries: _containers.RepeatedScalarFieldContainer[bytes]
    rejected: bool
    hint: int
    support_epoch: int
    round: int
    transfer: bool
    replicated_index: int
    without_lease: bool
    commit_only: bool
    needs_snapshot: bool
    loss_generation: int
    last_index: int
    clock_reading: bytes
    def __init__(self, kind: _Optional[_Union[RaftKind, str]] = ..., group: _Optional[int] = ..., term: _Optional[int] = ..., source_replica: _Optional[int] = ..., target_replica: _Optional[int] = ..., index: _Optional[int] = ..., log_term: _Optional[int] = ..., commit: _Optional[int] = ..., entries: _Optional[_Iterable[bytes]] = ..., rejected: bool = ..., hint: _Optional[int] = ..., support_epoch: _Optional[int] = ..., round: _Optional[int] = ..., transfer: bool = ..., replicated_index: _Optional[int] = ..., without_lease: bool = ..., commit_only: bool = ..., needs_snapshot: bool = ..., loss_generation: _Optional[int] = ..., last_index: _Optional[int] = ..., clock_reading: _Optional[bytes] = ...) -> None: ...

class Hello(_message.Message):
    __slots__ = ("cluster_id", "node_id", "generation", "target_node_id", "nonce", "engine_id", "opened_batch", "reported_position", "earlier_start", "feature_level_min")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    TARGET_NODE_ID_FIELD_NUMBER: _ClassVar[int]
    NONCE_FIELD_NUMBER: _ClassVar[int]
    ENGINE_ID_FIELD_NUMBER: _ClassVar[int]
    OPENED_BATCH_FIELD_NUMBER: _ClassVar[int]
    REPORTED_POSITION_FIELD_NUMBER: _ClassVar[int]
    EARLIER_START_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_MIN_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    node_id: str
    generation: int
    target_node_id: str
    nonce: int
    engine_id: int
    opened_batch: int
    reported_position: ReportedPosition
    earlier_start: EarlierStart
    feature_level_min: int
    def __init__(self, cluster_id: _Optional[str] = ..., node_id: _Optional[str] = ..., generation: _Optional[int] = ..., target_node_id: _Optional[str] = ..., nonce: _Optional[int] = ..., engine_id: _Optional[int] = ..., opened_batch: _Optional[int] = ..., reported_position: _Optional[_Union[ReportedPosition, _Mapping]] = ..., earlier_start: _Optional[_Union[EarlierStart, _Mapping]] = ..., feature_level_min: _Optional[int] = ...) -> None: ...

class EarlierStart(_message.Message):
    __slots__ = ("generation", "nonce", "last_batch")
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    NONCE_FIELD_NUMBER: _ClassVar[int]
    LAST_BATCH_FIELD_NUMBER: _ClassVar[int]
    generation: int
    nonce: int
    last_batch: int
    def __init__(self, generation: _Optional[int] = ..., nonce: _Optional[int] = ..., last_batch: _Optional[int] = ...) -> None: ...

class ReportedPosition(_message.Message):
    __slots__ = ("generation", "nonce", "engine_id", "synced_batch", "checksum")
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    NONCE_FIELD_NUMBER: _ClassVar[int]
    ENGINE_ID_FIELD_NUMBER: _ClassVar[int]
    SYNCED_BATCH_FIELD_NUMBER: _ClassVar[int]
    CHECKSUM_FIELD_NUMBER: _ClassVar[int]
    generation: int
    nonce: int
    engine_id: int
    synced_batch: int
    checksum: bytes
    def __init__(self, generation: _Optional[int] = ..., nonce: _Optional[int] = ..., engine_id: _Optional[int] = ..., synced_batch: _Optional[int] = ..., checksum: _Optional[bytes] = ...) -> None: ...

class SnapshotRequest(_message.Message):
    __slots__ = ("group", "replica_id", "transfer_id", "after_checksum", "is_release", "is_repair_only", "table_engine")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    REPLICA_ID_FIELD_NUMBER: _ClassVar[int]
    TRANSFER_ID_FIELD_NUMBER: _ClassVar[int]
    AFTER_CHECKSUM_FIELD_NUMBER: _ClassVar[int]
    IS_RELEASE_FIELD_NUMBER: _ClassVar[int]
    IS_REPAIR_ONLY_FIELD_NUMBER: _ClassVar[int]
    TABLE_ENGINE_FIELD_NUMBER: _ClassVar[int]
    group: int
    replica_id: int
    transfer_id: int
    after_checksum: int
    is_release: bool
    is_repair_only: bool
    table_engine: str
    def __init__(self, group: _Optional[int] = ..., replica_id: _Optional[int] = ..., transfer_id: _Optional[int] = ..., after_checksum: _Optional[int] = ..., is_release: bool = ..., is_repair_only: bool = ..., table_engine: _Optional[str] = ...) -> None: ...

class SnapshotChunk(_message.Message):
    __slots__ = ("transfer_id", "state", "is_last", "checksum", "changes", "is_urgent", "disk_bytes", "remaining_bytes", "is_outrun", "table_part", "file_share")
    TRANSFER_ID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    IS_LAST_FIELD_NUMBER: _ClassVar[int]
    CHECKSUM_FIELD_NUMBER: _ClassVar[int]
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    IS_URGENT_FIELD_NUMBER: _ClassVar[int]
    DISK_BYTES_FIELD_NUMBER: _ClassVar[int]
    REMAINING_BYTES_FIELD_NUMBER: _ClassVar[int]
    IS_OUTRUN_FIELD_NUMBER: _ClassVar[int]
    TABLE_PART_FIELD_NUMBER: _ClassVar[int]
    FILE_SHARE_FIELD_NUMBER: _ClassVar[int]
    transfer_id: int
    state: bytes
    is_last: bool
    checksum: int
    changes: bytes
    is_urgent: bool
    disk_bytes: int
    remaining_bytes: int
    is_outrun: bool
    table_part: bytes
    file_share: FileShare
    def __init__(self, transfer_id: _Optional[int] = ..., state: _Optional[bytes] = ..., is_last: bool = ..., checksum: _Optional[int] = ..., changes: _Optional[bytes] = ..., is_urgent: bool = ..., disk_bytes: _Optional[int] = ..., remaining_bytes: _Optional[int] = ..., is_outrun: bool = ..., table_part: _Optional[bytes] = ..., file_share: _Optional[_Union[FileShare, _Mapping]] = ...) -> None: ...

class FileShare(_message.Message):
    __slots__ = ("engine", "bytes")
    ENGINE_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    engine: str
    bytes: int
    def __init__(self, engine: _Optional[str] = ..., bytes: _Optional[int] = ...) -> None: ...

class RowChanges(_message.Message):
    __slots__ = ("keys", "values", "deleted_keys", "deleted_starts", "deleted_ends")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    DELETED_KEYS_FIELD_NUMBER: _ClassVar[int]
    DELETED_STARTS_FIELD_NUMBER: _ClassVar[int]
    DELETED_ENDS_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    values: _containers.RepeatedScalarFieldContainer[bytes]
    deleted_keys: _containers.RepeatedScalarFieldContainer[bytes]
    deleted_starts: _containers.RepeatedScalarFieldContainer[bytes]
    deleted_ends: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, keys: _Optional[_Iterable[bytes]] = ..., values: _Optional[_Iterable[bytes]] = ..., deleted_keys: _Optional[_Iterable[bytes]] = ..., deleted_starts: _Optional[_Iterable[bytes]] = ..., deleted_ends: _Optional[_Iterable[bytes]] = ...) -> None: ...

class Request(_message.Message):
    __slots__ = ("id", "timeout_ms", "stages_from_us", "traceparent", "read", "propose", "query", "describe", "placement", "change_replicas", "membership", "change_topology", "change_access", "witness", "relay", "history", "epoch", "catalog", "hold", "release", "backup", "instant_page", "activity_limit", "attempts", "observe", "confirm", "usage", "quota_tallies", "change_quota", "claims", "lookup", "free_claims", "padding", "snapshot_advice", "digest", "purge")
    ID_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_MS_FIELD_NUMBER: _ClassVar[int]
    STAGES_FROM_US_FIELD_NUMBER: _ClassVar[int]
    TRACEPARENT_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    PROPOSE_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    DESCRIBE_FIELD_NUMBER: _ClassVar[int]
    PLACEMENT_FIELD_NUMBER: _ClassVar[int]
    CHANGE_REPLICAS_FIELD_NUMBER: _ClassVar[int]
    MEMBERSHIP_FIELD_NUMBER: _ClassVar[int]
    CHANGE_TOPOLOGY_FIELD_NUMBER: _ClassVar[int]
    CHANGE_ACCESS_FIELD_NUMBER: _ClassVar[int]
    WITNESS_FIELD_NUMBER: _ClassVar[int]
    RELAY_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    CATALOG_FIELD_NUMBER: _ClassVar[int]
    HOLD_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    BACKUP_FIELD_NUMBER: _ClassVar[int]
    INSTANT_PAGE_FIELD_NUMBER: _ClassVar[int]
    ACTIVITY_LIMIT_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    OBSERVE_FIELD_NUMBER: _ClassVar[int]
    CONFIRM_FIELD_NUMBER: _ClassVar[int]
    USAGE_FIELD_NUMBER: _ClassVar[int]
    QUOTA_TALLIES_FIELD_NUMBER: _ClassVar[int]
    CHANGE_QUOTA_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_FIELD_NUMBER: _ClassVar[int]
    LOOKUP_FIELD_NUMBER: _ClassVar[int]
    FREE_CLAIMS_FIELD_NUMBER: _ClassVar[int]
    PADDING_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_ADVICE_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    PURGE_FIELD_NUMBER: _ClassVar[int]
    id: int
    timeout_ms: int
    stages_from_us: int
    traceparent: str
    read: ReadRequest
    propose: ProposeRequest
    query: QueryRequest
    describe: DescribeRequest
    placement: PlacementRequest
    change_replicas: ChangeReplicasRequest
    membership: MembershipRequest
    change_topology: ChangeTopologyRequest
    change_access: ChangeAccessRequest
    witness: WitnessRequest
    relay: RelayRequest
    history: HistoryRequest
    epoch: EpochRequest
    catalog: CatalogRequest
    hold: HoldRequest
    release: ReleaseRequest
    backup: BackupRequest
    instant_page: InstantPageRequest
    activity_limit: int
    attempts: Attempts
    observe: ObserveRequest
    confirm: ConfirmRequest
    usage: UsageRequest
    quota_tallies: bool
    change_quota: ChangeQuotaRequest
    claims: ClaimsRequest
    lookup: LookupRequest
    free_claims: FreeClaimsRequest
    padding: bytes
    snapshot_advice: SnapshotAdvice
    digest: DigestRequest
    purge: PurgeRequest
    def __init__(self, id: _Optional[int] = ..., timeout_ms: _Optional[int] = ..., stages_from_us: _Optional[int] = ..., traceparent: _Optional[str] = ..., read: _Optional[_Union[ReadRequest, _Mapping]] = ..., propose: _Optional[_Union[ProposeRequest, _Mapping]] = ..., query: _Optional[_Union[QueryRequest, _Mapping]] = ..., describe: _Optional[_Union[DescribeRequest, _Mapping]] = ..., placement: _Optional[_Union[PlacementRequest, _Mapping]] = ..., change_replicas: _Optional[_Union[ChangeReplicasRequest, _Mapping]] = ..., membership: _Optional[_Union[MembershipRequest, _Mapping]] = ..., change_topology: _Optional[_Union[ChangeTopologyRequest, _Mapping]] = ..., change_access: _Optional[_Union[ChangeAccessRequest, _Mapping]] = ..., witness: _Optional[_Union[WitnessRequest, _Mapping]] = ..., relay: _Optional[_Union[RelayRequest, _Mapping]] = ..., history: _Optional[_Union[HistoryRequest, _Mapping]] = ..., epoch: _Optional[_Union[EpochRequest, _Mapping]] = ..., catalog: _Optional[_Union[CatalogRequest, _Mapping]] = ..., hold: _Optional[_Union[HoldRequest, _Mapping]] = ..., release: _Optional[_Union[ReleaseRequest, _Mapping]] = ..., backup: _Optional[_Union[BackupRequest, _Mapping]] = ..., instant_page: _Optional[_Union[InstantPageRequest, _Mapping]] = ..., activity_limit: _Optional[int] = ..., attempts: _Optional[_Union[Attempts, _Mapping]] = ..., observe: _Optional[_Union[ObserveRequest, _Mapping]] = ..., confirm: _Optional[_Union[ConfirmRequest, _Mapping]] = ..., usage: _Optional[_Union[UsageRequest, _Mapping]] = ..., quota_tallies: bool = ..., change_quota: _Optional[_Union[ChangeQuotaRequest, _Mapping]] = ..., claims: _Optional[_Union[ClaimsRequest, _Mapping]] = ..., lookup: _Optional[_Union[LookupRequest, _Mapping]] = ..., free_claims: _Optional[_Union[FreeClaimsRequest, _Mapping]] = ..., padding: _Optional[bytes] = ..., snapshot_advice: _Optional[_Union[SnapshotAdvice, _Mapping]] = ..., digest: _Optional[_Union[DigestRequest, _Mapping]] = ..., purge: _Optional[_Union[PurgeRequest, _Mapping]] = ...) -> None: ...

class PurgeRequest(_message.Message):
    __slots__ = ("id", "stage", "task", "marks")
    class Task(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        TASK_UNSPECIFIED: _ClassVar[PurgeRequest.Task]
        TASK_SURVEY: _ClassVar[PurgeRequest.Task]
        TASK_SETTLE: _ClassVar[PurgeRequest.Task]
        TASK_CLAIMS: _ClassVar[PurgeRequest.Task]
        TASK_CATCH_UP: _ClassVar[PurgeRequest.Task]
        TASK_FORGET: _ClassVar[PurgeRequest.Task]
        TASK_FILES: _ClassVar[PurgeRequest.Task]
    TASK_UNSPECIFIED: PurgeRequest.Task
    TASK_SURVEY: PurgeRequest.Task
    TASK_SETTLE: PurgeRequest.Task
    TASK_CLAIMS: PurgeRequest.Task
    TASK_CATCH_UP: PurgeRequest.Task
    TASK_FORGET: PurgeRequest.Task
    TASK_FILES: PurgeRequest.Task
    ID_FIELD_NUMBER: _ClassVar[int]
    STAGE_FIELD_NUMBER: _ClassVar[int]
    TASK_FIELD_NUMBER: _ClassVar[int]
    MARKS_FIELD_NUMBER: _ClassVar[int]
    id: bytes
    stage: int
    task: PurgeRequest.Task
    marks: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, id: _Optional[bytes] = ..., stage: _Optional[int] = ..., task: _Optional[_Union[PurgeRequest.Task, str]] = ..., marks: _Optional[_Iterable[int]] = ...) -> None: ...

class PurgeReply(_message.Message):
    __slots__ = ("obstacle", "waiting_for", "marks", "is_done", "share_done", "epoch", "history_changes", "lagging_watchers")
    class MarksEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    OBSTACLE_FIELD_NUMBER: _ClassVar[int]
    WAITING_FOR_FIELD_NUMBER: _ClassVar[int]
    MARKS_FIELD_NUMBER: _ClassVar[int]
    IS_DONE_FIELD_NUMBER: _ClassVar[int]
    SHARE_DONE_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    HISTORY_CHANGES_FIELD_NUMBER: _ClassVar[int]
    LAGGING_WATCHERS_FIELD_NUMBER: _ClassVar[int]
    obstacle: str
    waiting_for: _containers.RepeatedScalarFieldContainer[str]
    marks: _containers.ScalarMap[int, int]
    is_done: bool
    share_done: float
    epoch: int
    history_changes: int
    lagging_watchers: int
    def __init__(self, obstacle: _Optional[str] = ..., waiting_for: _Optional[_Iterable[str]] = ..., marks: _Optional[_Mapping[int, int]] = ..., is_done: bool = ..., share_done: _Optional[float] = ..., epoch: _Optional[int] = ..., history_changes: _Optional[int] = ..., lagging_watchers: _Optional[int] = ...) -> None: ...

class SnapshotAdvice(_message.Message):
    __slots__ = ("group", "leader", "disk_bytes", "table_engine")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    DISK_BYTES_FIELD_NUMBER: _ClassVar[int]
    TABLE_ENGINE_FIELD_NUMBER: _ClassVar[int]
    group: int
    leader: str
    disk_bytes: int
    table_engine: str
    def __init__(self, group: _Optional[int] = ..., leader: _Optional[str] = ..., disk_bytes: _Optional[int] = ..., table_engine: _Optional[str] = ...) -> None: ...

class RelayRequest(_message.Message):
    __slots__ = ("node_id", "request")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    request: Request
    def __init__(self, node_id: _Optional[str] = ..., request: _Optional[_Union[Request, _Mapping]] = ...) -> None: ...

class Reply(_message.Message):
    __slots__ = ("id", "stages_us", "read", "propose", "query", "describe", "failure", "placement", "change_replicas", "membership", "change_topology", "change_access", "witness", "history", "epoch", "catalog", "hold", "release", "backup", "instant_page", "activity", "attempts", "observe", "confirm", "usage", "quota_tallies", "change_quota", "claims", "lookup", "free_claims", "digest", "purge", "packed_rows")
    ID_FIELD_NUMBER: _ClassVar[int]
    STAGES_US_FIELD_NUMBER: _ClassVar[int]
    READ_FIELD_NUMBER: _ClassVar[int]
    PROPOSE_FIELD_NUMBER: _ClassVar[int]
    QUERY_FIELD_NUMBER: _ClassVar[int]
    DESCRIBE_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    PLACEMENT_FIELD_NUMBER: _ClassVar[int]
    CHANGE_REPLICAS_FIELD_NUMBER: _ClassVar[int]
    MEMBERSHIP_FIELD_NUMBER: _ClassVar[int]
    CHANGE_TOPOLOGY_FIELD_NUMBER: _ClassVar[int]
    CHANGE_ACCESS_FIELD_NUMBER: _ClassVar[int]
    WITNESS_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    CATALOG_FIELD_NUMBER: _ClassVar[int]
    HOLD_FIELD_NUMBER: _ClassVar[int]
    RELEASE_FIELD_NUMBER: _ClassVar[int]
    BACKUP_FIELD_NUMBER: _ClassVar[int]
    INSTANT_PAGE_FIELD_NUMBER: _ClassVar[int]
    ACTIVITY_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    OBSERVE_FIELD_NUMBER: _ClassVar[int]
    CONFIRM_FIELD_NUMBER: _ClassVar[int]
    USAGE_FIELD_NUMBER: _ClassVar[int]
    QUOTA_TALLIES_FIELD_NUMBER: _ClassVar[int]
    CHANGE_QUOTA_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_FIELD_NUMBER: _ClassVar[int]
    LOOKUP_FIELD_NUMBER: _ClassVar[int]
    FREE_CLAIMS_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    PURGE_FIELD_NUMBER: _ClassVar[int]
    PACKED_ROWS_FIELD_NUMBER: _ClassVar[int]
    id: int
    stages_us: _containers.RepeatedScalarFieldContainer[int]
    read: ReadReply
    propose: ProposeReply
    query: QueryReply
    describe: DescribeReply
    failure: Failure
    placement: PlacementReply
    change_replicas: ChangeReplicasReply
    membership: MembershipReply
    change_topology: ChangeTopologyReply
    change_access: ChangeAccessReply
    witness: WitnessReply
    history: HistoryReply
    epoch: EpochReply
    catalog: CatalogReply
    hold: HoldReply
    release: ReleaseReply
    backup: BackupReply
    instant_page: InstantPageReply
    activity: bytes
    attempts: Attempts
    observe: ObserveReply
    confirm: Confirmation
    usage: UsageReply
    quota_tallies: UsageCountersReply
    change_quota: int
    claims: ClaimsReply
    lookup: LookupReply
    free_claims: FreeClaimsReply
    digest: DigestReply
    purge: PurgeReply
    packed_rows: PackedRows
    def __init__(self, id: _Optional[int] = ..., stages_us: _Optional[_Iterable[int]] = ..., read: _Optional[_Union[ReadReply, _Mapping]] = ..., propose: _Optional[_Union[ProposeReply, _Mapping]] = ..., query: _Optional[_Union[QueryReply, _Mapping]] = ..., describe: _Optional[_Union[DescribeReply, _Mapping]] = ..., failure: _Optional[_Union[Failure, _Mapping]] = ..., placement: _Optional[_Union[PlacementReply, _Mapping]] = ..., change_replicas: _Optional[_Union[ChangeReplicasReply, _Mapping]] = ..., membership: _Optional[_Union[MembershipReply, _Mapping]] = ..., change_topology: _Optional[_Union[ChangeTopologyReply, _Mapping]] = ..., change_access: _Optional[_Union[ChangeAccessReply, _Mapping]] = ..., witness: _Optional[_Union[WitnessReply, _Mapping]] = ..., history: _Optional[_Union[HistoryReply, _Mapping]] = ..., epoch: _Optional[_Union[EpochReply, _Mapping]] = ..., catalog: _Optional[_Union[CatalogReply, _Mapping]] = ..., hold: _Optional[_Union[HoldReply, _Mapping]] = ..., release: _Optional[_Union[ReleaseReply, _Mapping]] = ..., backup: _Optional[_Union[BackupReply, _Mapping]] = ..., instant_page: _Optional[_Union[InstantPageReply, _Mapping]] = ..., activity: _Optional[bytes] = ..., attempts: _Optional[_Union[Attempts, _Mapping]] = ..., observe: _Optional[_Union[ObserveReply, _Mapping]] = ..., confirm: _Optional[_Union[Confirmation, str]] = ..., usage: _Optional[_Union[UsageReply, _Mapping]] = ..., quota_tallies: _Optional[_Union[UsageCountersReply, _Mapping]] = ..., change_quota: _Optional[int] = ..., claims: _Optional[_Union[ClaimsReply, _Mapping]] = ..., lookup: _Optional[_Union[LookupReply, _Mapping]] = ..., free_claims: _Optional[_Union[FreeClaimsReply, _Mapping]] = ..., digest: _Optional[_Union[DigestReply, _Mapping]] = ..., purge: _Optional[_Union[PurgeReply, _Mapping]] = ..., packed_rows: _Optional[_Union[PackedRows, _Mapping]] = ...) -> None: ...

class ReadRequest(_message.Message):
    __slots__ = ("group", "keys", "stale", "bytes_max")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    STALE_FIELD_NUMBER: _ClassVar[int]
    BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    group: int
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    stale: bool
    bytes_max: int
    def __init__(self, group: _Optional[int] = ..., keys: _Optional[_Iterable[bytes]] = ..., stale: bool = ..., bytes_max: _Optional[int] = ...) -> None: ...

class ReadReply(_message.Message):
    __slots__ = ("rows", "term", "log_time_ms", "behind_ms", "has_more", "versions_may_return")
    ROWS_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    LOG_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    BEHIND_MS_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_MAY_RETURN_FIELD_NUMBER: _ClassVar[int]
    rows: _containers.RepeatedScalarFieldContainer[bytes]
    term: int
    log_time_ms: int
    behind_ms: int
    has_more: bool
    versions_may_return: bool
    def __init__(self, rows: _Optional[_Iterable[bytes]] = ..., term: _Optional[int] = ..., log_time_ms: _Optional[int] = ..., behind_ms: _Optional[int] = ..., has_more: bool = ..., versions_may_return: bool = ...) -> None: ...

class ProposeRequest(_message.Message):
    __slots__ = ("groups", "commands", "in_order")
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    COMMANDS_FIELD_NUMBER: _ClassVar[int]
    IN_ORDER_FIELD_NUMBER: _ClassVar[int]
    groups: _containers.RepeatedScalarFieldContainer[int]
    commands: _containers.RepeatedScalarFieldContainer[bytes]
    in_order: bool
    def __init__(self, groups: _Optional[_Iterable[int]] = ..., commands: _Optional[_Iterable[bytes]] = ..., in_order: bool = ...) -> None: ...

class ProposeReply(_message.Message):
    __slots__ = ("outcomes", "terms", "log_times_ms", "failures", "changed_bytes")
    class FailuresEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: Failure
        def __init__(self, key: _Optional[int] = ..., value: _Optional[_Union[Failure, _Mapping]] = ...) -> None: ...
    class ChangedBytesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    TERMS_FIELD_NUMBER: _ClassVar[int]
    LOG_TIMES_MS_FIELD_NUMBER: _ClassVar[int]
    FAILURES_FIELD_NUMBER: _ClassVar[int]
    CHANGED_BYTES_FIELD_NUMBER: _ClassVar[int]
    outcomes: _containers.RepeatedScalarFieldContainer[bytes]
    terms: _containers.RepeatedScalarFieldContainer[int]
    log_times_ms: _containers.RepeatedScalarFieldContainer[int]
    failures: _containers.MessageMap[int, Failure]
    changed_bytes: _containers.ScalarMap[int, int]
    def __init__(self, outcomes: _Optional[_Iterable[bytes]] = ..., terms: _Optional[_Iterable[int]] = ..., log_times_ms: _Optional[_Iterable[int]] = ..., failures: _Optional[_Mapping[int, Failure]] = ..., changed_bytes: _Optional[_Mapping[int, int]] = ...) -> None: ...

class QueryRequest(_message.Message):
    __slots__ = ("groups", "index", "start", "end", "descending", "limit", "with_records", "bytes_max", "stale", "count_only", "where", "examined_max", "all_indexes", "key_prefixes", "ranges", "hash_tag", "declared", "counted_fields", "fields", "once", "filter", "once_last", "merged_fields", "united", "order_fields", "outdated_from", "aggregate", "count_mark", "count_last", "count_prefix", "sort", "is_covered", "entries_max", "needs_gapless_index", "small_slices", "joint_slices_max", "began_at", "rivals")
    class DeclaredEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    DESCENDING_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    WITH_RECORDS_FIELD_NUMBER: _ClassVar[int]
    BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    STALE_FIELD_NUMBER: _ClassVar[int]
    COUNT_ONLY_FIELD_NUMBER: _ClassVar[int]
    WHERE_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_MAX_FIELD_NUMBER: _ClassVar[int]
    ALL_INDEXES_FIELD_NUMBER: _ClassVar[int]
    KEY_PREFIXES_FIELD_NUMBER: _ClassVar[int]
    RANGES_FIELD_NUMBER: _ClassVar[int]
    HASH_TAG_FIELD_NUMBER: _ClassVar[int]
    DECLARED_FIELD_NUMBER: _ClassVar[int]
    COUNTED_FIELDS_FIELD_NUMBER: _ClassVar[int]
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    ONCE_FIELD_NUMBER: _ClassVar[int]
    FILTER_FIELD_NUMBER: _ClassVar[int]
    ONCE_LAST_FIELD_NUMBER: _ClassVar[int]
    MERGED_FIELDS_FIELD_NUMBER: _ClassVar[int]
    UNITED_FIELD_NUMBER: _ClassVar[int]
    ORDER_FIELDS_FIELD_NUMBER: _ClassVar[int]
    OUTDATED_FROM_FIELD_NUMBER: _ClassVar[int]
    AGGREGATE_FIELD_NUMBER: _ClassVar[int]
    COUNT_MARK_FIELD_NUMBER: _ClassVar[int]
    COUNT_LAST_FIELD_NUMBER: _ClassVar[int]
    COUNT_PREFIX_FIELD_NUMBER: _ClassVar[int]
    SORT_FIELD_NUMBER: _ClassVar[int]
    IS_COVERED_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_MAX_FIELD_NUMBER: _ClassVar[int]
    NEEDS_GAPLESS_INDEX_FIELD_NUMBER: _ClassVar[int]
    SMALL_SLICES_FIELD_NUMBER: _ClassVar[int]
    JOINT_SLICES_MAX_FIELD_NUMBER: _ClassVar[int]
    BEGAN_AT_FIELD_NUMBER: _ClassVar[int]
    RIVALS_FIELD_NUMBER: _ClassVar[int]
    groups: _containers.RepeatedScalarFieldContainer[int]
    index: str
    start: bytes
    end: bytes
    descending: bool
    limit: int
    with_records: bool
    bytes_max: int
    stale: bool
    count_only: bool
    where: _containers.RepeatedCompositeFieldContainer[EntryRange]
    examined_max: int
    all_indexes: bool
    key_prefixes: _containers.RepeatedScalarFieldContainer[bytes]
    ranges: _containers.RepeatedCompositeFieldContainer[EntryRange]
    hash_tag: bytes
    declared: _containers.ScalarMap[str, int]
    counted_fields: int
    fields: _containers.RepeatedScalarFieldContainer[str]
    once: bool
    filter: str
    once_last: bool
    merged_fields: int
    united: _containers.RepeatedCompositeFieldContainer[UnitedIndex]
    order_fields: int
    outdated_from: int
    aggregate: AggregateQuery
    count_mark: bytes
    count_last: bytes
    count_prefix: bytes
    sort: SortQuery
    is_covered: bool
    entries_max: int
    needs_gapless_index: bool
    small_slices: int
    joint_slices_max: int
    began_at: float
    rivals: Rivals
    def __init__(self, groups: _Optional[_Iterable[int]] = ..., index: _Optional[str] = ..., start: _Optional[bytes] = ..., end: _Optional[bytes] = ..., descending: bool = ..., limit: _Optional[int] = ..., with_records: bool = ..., bytes_max: _Optional[int] = ..., stale: bool = ..., count_only: bool = ..., where: _Optional[_Iterable[_Union[EntryRange, _Mapping]]] = ..., examined_max: _Optional[int] = ..., all_indexes: bool = ..., key_prefixes: _Optional[_Iterable[bytes]] = ..., ranges: _Optional[_Iterable[_Union[EntryRange, _Mapping]]] = ..., hash_tag: _Optional[bytes] = ..., declared: _Optional[_Mapping[str, int]] = ..., counted_fields: _Optional[int] = ..., fields: _Optional[_Iterable[str]] = ..., once: bool = ..., filter: _Optional[str] = ..., once_last: bool = ..., merged_fields: _Optional[int] = ..., united: _Optional[_Iterable[_Union[UnitedIndex, _Mapping]]] = ..., order_fields: _Optional[int] = ..., outdated_from: _Optional[int] = ..., aggregate: _Optional[_Union[AggregateQuery, _Mapping]] = ..., count_mark: _Optional[bytes] = ..., count_last: _Optional[bytes] = ..., count_prefix: _Optional[bytes] = ..., sort: _Optional[_Union[SortQuery, _Mapping]] = ..., is_covered: bool = ..., entries_max: _Optional[int] = ..., needs_gapless_index: bool = ..., small_slices: _Optional[int] = ..., joint_slices_max: _Optional[int] = ..., began_at: _Optional[float] = ..., rivals: _Optional[_Union[Rivals, _Mapping]] = ...) -> None: ...

class Rivals(_message.Message):
    __slots__ = ("indexes", "key_prefix", "groups", "planned_value", "sort_index")
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    KEY_PREFIX_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    PLANNED_VALUE_FIELD_NUMBER: _ClassVar[int]
    SORT_INDEX_FIELD_NUMBER: _ClassVar[int]
    indexes: _containers.RepeatedScalarFieldContainer[int]
    key_prefix: bytes
    groups: int
    planned_value: bytes
    sort_index: int
    def __init__(self, indexes: _Optional[_Iterable[int]] = ..., key_prefix: _Optional[bytes] = ..., groups: _Optional[int] = ..., planned_value: _Optional[bytes] = ..., sort_index: _Optional[int] = ...) -> None: ...

class SortQuery(_message.Message):
    __slots__ = ("fields", "inverted", "descending", "examined_max", "start", "end", "sort_id", "index")
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    INVERTED_FIELD_NUMBER: _ClassVar[int]
    DESCENDING_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_MAX_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    SORT_ID_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    fields: _containers.RepeatedScalarFieldContainer[str]
    inverted: _containers.RepeatedScalarFieldContainer[int]
    descending: bool
    examined_max: int
    start: bytes
    end: bytes
    sort_id: bytes
    index: SortIndex
    def __init__(self, fields: _Optional[_Iterable[str]] = ..., inverted: _Optional[_Iterable[int]] = ..., descending: bool = ..., examined_max: _Optional[int] = ..., start: _Optional[bytes] = ..., end: _Optional[bytes] = ..., sort_id: _Optional[bytes] = ..., index: _Optional[_Union[SortIndex, _Mapping]] = ...) -> None: ...

class SortIndex(_message.Message):
    __slots__ = ("key_prefix", "fields", "shared_fields", "descending")
    KEY_PREFIX_FIELD_NUMBER: _ClassVar[int]
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    SHARED_FIELDS_FIELD_NUMBER: _ClassVar[int]
    DESCENDING_FIELD_NUMBER: _ClassVar[int]
    key_prefix: bytes
    fields: int
    shared_fields: int
    descending: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, key_prefix: _Optional[bytes] = ..., fields: _Optional[int] = ..., shared_fields: _Optional[int] = ..., descending: _Optional[_Iterable[int]] = ...) -> None: ...

class AggregateQuery(_message.Message):
    __slots__ = ("aggregation", "prefix", "hash_tag", "after", "indexes")
    class AfterEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: bytes
        def __init__(self, key: _Optional[int] = ..., value: _Optional[bytes] = ...) -> None: ...
    AGGREGATION_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    HASH_TAG_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    aggregation: bytes
    prefix: bytes
    hash_tag: bytes
    after: _containers.ScalarMap[int, bytes]
    indexes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, aggregation: _Optional[bytes] = ..., prefix: _Optional[bytes] = ..., hash_tag: _Optional[bytes] = ..., after: _Optional[_Mapping[int, bytes]] = ..., indexes: _Optional[_Iterable[int]] = ...) -> None: ...

class UnitedIndex(_message.Message):
    __slots__ = ("index", "ranges", "is_compound", "merged_fields", "narrowed_place", "narrow_ranges")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    RANGES_FIELD_NUMBER: _ClassVar[int]
    IS_COMPOUND_FIELD_NUMBER: _ClassVar[int]
    MERGED_FIELDS_FIELD_NUMBER: _ClassVar[int]
    NARROWED_PLACE_FIELD_NUMBER: _ClassVar[int]
    NARROW_RANGES_FIELD_NUMBER: _ClassVar[int]
    index: str
    ranges: _containers.RepeatedCompositeFieldContainer[EntryRange]
    is_compound: bool
    merged_fields: int
    narrowed_place: int
    narrow_ranges: _containers.RepeatedCompositeFieldContainer[EntryRange]
    def __init__(self, index: _Optional[str] = ..., ranges: _Optional[_Iterable[_Union[EntryRange, _Mapping]]] = ..., is_compound: bool = ..., merged_fields: _Optional[int] = ..., narrowed_place: _Optional[int] = ..., narrow_ranges: _Optional[_Iterable[_Union[EntryRange, _Mapping]]] = ...) -> None: ...

class EntryRange(_message.Message):
    __slots__ = ("start", "end", "alternatives")
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    ALTERNATIVES_FIELD_NUMBER: _ClassVar[int]
    start: bytes
    end: bytes
    alternatives: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, start: _Optional[bytes] = ..., end: _Optional[bytes] = ..., alternatives: _Optional[_Iterable[bytes]] = ...) -> None: ...

class IndexCount(_message.Message):
    __slots__ = ("name", "entries", "bytes")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    name: str
    entries: int
    bytes: int
    def __init__(self, name: _Optional[str] = ..., entries: _Optional[int] = ..., bytes: _Optional[int] = ...) -> None: ...

class GroupCount(_message.Message):
    __slots__ = ("group", "pairs", "last", "indexes", "values", "value_counts", "mark")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    PAIRS_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    VALUES_FIELD_NUMBER: _ClassVar[int]
    VALUE_COUNTS_FIELD_NUMBER: _ClassVar[int]
    MARK_FIELD_NUMBER: _ClassVar[int]
    group: int
    pairs: int
    last: bytes
    indexes: _containers.RepeatedCompositeFieldContainer[IndexCount]
    values: _containers.RepeatedScalarFieldContainer[bytes]
    value_counts: _containers.RepeatedScalarFieldContainer[int]
    mark: bytes
    def __init__(self, group: _Optional[int] = ..., pairs: _Optional[int] = ..., last: _Optional[bytes] = ..., indexes: _Optional[_Iterable[_Union[IndexCount, _Mapping]]] = ..., values: _Optional[_Iterable[bytes]] = ..., value_counts: _Optional[_Iterable[int]] = ..., mark: _Optional[bytes] = ...) -> None: ...

class QueryReply(_message.Message):
    __slots__ = ("pairs", "rows", "has_more", "refused_groups", "leader_hints", "behind_ms", "lost_groups", "counts", "examined", "read_until", "catalog", "is_narrowed", "sort_work", "sort_ties", "absent_sort_fields", "is_sorting", "index_has_all_matches", "next_in_time", "slices", "is_stopped", "shortcuts", "examined_besides")
    class ShortcutsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    PAIRS_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_NUMBER: _ClassVar[int]
    REFUSED_GROUPS_FIELD_NUMBER: _ClassVar[int]
    LEADER_HINTS_FIELD_NUMBER: _ClassVar[int]
    BEHIND_MS_FIELD_NUMBER: _ClassVar[int]
    LOST_GROUPS_FIELD_NUMBER: _ClassVar[int]
    COUNTS_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_FIELD_NUMBER: _ClassVar[int]
    READ_UNTIL_FIELD_NUMBER: _ClassVar[int]
    CATALOG_FIELD_NUMBER: _ClassVar[int]
    IS_NARROWED_FIELD_NUMBER: _ClassVar[int]
    SORT_WORK_FIELD_NUMBER: _ClassVar[int]
    SORT_TIES_FIELD_NUMBER: _ClassVar[int]
    ABSENT_SORT_FIELDS_FIELD_NUMBER: _ClassVar[int]
    IS_SORTING_FIELD_NUMBER: _ClassVar[int]
    INDEX_HAS_ALL_MATCHES_FIELD_NUMBER: _ClassVar[int]
    NEXT_IN_TIME_FIELD_NUMBER: _ClassVar[int]
    SLICES_FIELD_NUMBER: _ClassVar[int]
    IS_STOPPED_FIELD_NUMBER: _ClassVar[int]
    SHORTCUTS_FIELD_NUMBER: _ClassVar[int]
    EXAMINED_BESIDES_FIELD_NUMBER: _ClassVar[int]
    pairs: _containers.RepeatedScalarFieldContainer[bytes]
    rows: _containers.RepeatedScalarFieldContainer[bytes]
    has_more: bool
    refused_groups: _containers.RepeatedScalarFieldContainer[int]
    leader_hints: _containers.RepeatedScalarFieldContainer[str]
    behind_ms: int
    lost_groups: _containers.RepeatedScalarFieldContainer[int]
    counts: _containers.RepeatedCompositeFieldContainer[GroupCount]
    examined: int
    read_until: bytes
    catalog: bytes
    is_narrowed: bool
    sort_work: int
    sort_ties: int
    absent_sort_fields: int
    is_sorting: bool
    index_has_all_matches: bool
    next_in_time: _containers.RepeatedScalarFieldContainer[bytes]
    slices: int
    is_stopped: bool
    shortcuts: _containers.ScalarMap[str, int]
    examined_besides: int
    def __init__(self, pairs: _Optional[_Iterable[bytes]] = ..., rows: _Optional[_Iterable[bytes]] = ..., has_more: bool = ..., refused_groups: _Optional[_Iterable[int]] = ..., leader_hints: _Optional[_Iterable[str]] = ..., behind_ms: _Optional[int] = ..., lost_groups: _Optional[_Iterable[int]] = ..., counts: _Optional[_Iterable[_Union[GroupCount, _Mapping]]] = ..., examined: _Optional[int] = ..., read_until: _Optional[bytes] = ..., catalog: _Optional[bytes] = ..., is_narrowed: bool = ..., sort_work: _Optional[int] = ..., sort_ties: _Optional[int] = ..., absent_sort_fields: _Optional[int] = ..., is_sorting: bool = ..., index_has_all_matches: bool = ..., next_in_time: _Optional[_Iterable[bytes]] = ..., slices: _Optional[int] = ..., is_stopped: bool = ..., shortcuts: _Optional[_Mapping[str, int]] = ..., examined_besides: _Optional[int] = ...) -> None: ...

class HistoryRequest(_message.Message):
    __slots__ = ("groups", "after", "wait")
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    WAIT_FIELD_NUMBER: _ClassVar[int]
    groups: _containers.RepeatedScalarFieldContainer[int]
    after: _containers.RepeatedScalarFieldContainer[int]
    wait: bool
    def __init__(self, groups: _Optional[_Iterable[int]] = ..., after: _Optional[_Iterable[int]] = ..., wait: bool = ...) -> None: ...

class GroupHistory(_message.Message):
    __slots__ = ("group", "revision", "compacted", "changes", "catalogs_adopted", "end", "log_time_ms")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    COMPACTED_FIELD_NUMBER: _ClassVar[int]
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    CATALOGS_ADOPTED_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    LOG_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    group: int
    revision: int
    compacted: int
    changes: _containers.RepeatedScalarFieldContainer[bytes]
    catalogs_adopted: int
    end: int
    log_time_ms: int
    def __init__(self, group: _Optional[int] = ..., revision: _Optional[int] = ..., compacted: _Optional[int] = ..., changes: _Optional[_Iterable[bytes]] = ..., catalogs_adopted: _Optional[int] = ..., end: _Optional[int] = ..., log_time_ms: _Optional[int] = ...) -> None: ...

class HistoryReply(_message.Message):
    __slots__ = ("groups", "leader_hints")
    class LeaderHintsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: str
        def __init__(self, key: _Optional[int] = ..., value: _Optional[str] = ...) -> None: ...
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    LEADER_HINTS_FIELD_NUMBER: _ClassVar[int]
    groups: _containers.RepeatedCompositeFieldContainer[GroupHistory]
    leader_hints: _containers.ScalarMap[int, str]
    def __init__(self, groups: _Optional[_Iterable[_Union[GroupHistory, _Mapping]]] = ..., leader_hints: _Optional[_Mapping[int, str]] = ...) -> None: ...

class CatalogRequest(_message.Message):
    __slots__ = ("group", "catalog", "expected_version", "name")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    CATALOG_FIELD_NUMBER: _ClassVar[int]
    EXPECTED_VERSION_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    group: int
    catalog: bytes
    expected_version: int
    name: str
    def __init__(self, group: _Optional[int] = ..., catalog: _Optional[bytes] = ..., expected_version: _Optional[int] = ..., name: _Optional[str] = ...) -> None: ...

class CatalogReply(_message.Message):
    __slots__ = ("catalog", "has_entries", "key_with_entry")
    CATALOG_FIELD_NUMBER: _ClassVar[int]
    HAS_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    KEY_WITH_ENTRY_FIELD_NUMBER: _ClassVar[int]
    catalog: bytes
    has_entries: bool
    key_with_entry: bytes
    def __init__(self, catalog: _Optional[bytes] = ..., has_entries: bool = ..., key_with_entry: _Optional[bytes] = ...) -> None: ...

class ClaimsRequest(_message.Message):
    __slots__ = ("entries", "keys")
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedScalarFieldContainer[bytes]
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, entries: _Optional[_Iterable[bytes]] = ..., keys: _Optional[_Iterable[bytes]] = ...) -> None: ...

class ClaimsReply(_message.Message):
    __slots__ = ("doubtful", "leader_hints")
    class LeaderHintsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: str
        def __init__(self, key: _Optional[int] = ..., value: _Optional[str] = ...) -> None: ...
    DOUBTFUL_FIELD_NUMBER: _ClassVar[int]
    LEADER_HINTS_FIELD_NUMBER: _ClassVar[int]
    doubtful: _containers.RepeatedScalarFieldContainer[int]
    leader_hints: _containers.ScalarMap[int, str]
    def __init__(self, doubtful: _Optional[_Iterable[int]] = ..., leader_hints: _Optional[_Mapping[int, str]] = ...) -> None: ...

class FreeClaimsRequest(_message.Message):
    __slots__ = ("group", "entries", "keys")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    group: int
    entries: _containers.RepeatedScalarFieldContainer[bytes]
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, group: _Optional[int] = ..., entries: _Optional[_Iterable[bytes]] = ..., keys: _Optional[_Iterable[bytes]] = ...) -> None: ...

class FreeClaimsReply(_message.Message):
    __slots__ = ("is_doubtful",)
    IS_DOUBTFUL_FIELD_NUMBER: _ClassVar[int]
    is_doubtful: bytes
    def __init__(self, is_doubtful: _Optional[bytes] = ...) -> None: ...

class LookupRequest(_message.Message):
    __slots__ = ("entry", "index_ids", "key_prefixes")
    class IndexIdsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    ENTRY_FIELD_NUMBER: _ClassVar[int]
    INDEX_IDS_FIELD_NUMBER: _ClassVar[int]
    KEY_PREFIXES_FIELD_NUMBER: _ClassVar[int]
    entry: bytes
    index_ids: _containers.ScalarMap[str, int]
    key_prefixes: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, entry: _Optional[bytes] = ..., index_ids: _Optional[_Mapping[str, int]] = ..., key_prefixes: _Optional[_Iterable[bytes]] = ...) -> None: ...

class LookupReply(_message.Message):
    __slots__ = ("key", "row", "partitions", "catalog_version")
    KEY_FIELD_NUMBER: _ClassVar[int]
    ROW_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    CATALOG_VERSION_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    row: bytes
    partitions: int
    catalog_version: int
    def __init__(self, key: _Optional[bytes] = ..., row: _Optional[bytes] = ..., partitions: _Optional[int] = ..., catalog_version: _Optional[int] = ...) -> None: ...

class HoldRequest(_message.Message):
    __slots__ = ("groups", "stretch", "attempt")
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    STRETCH_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    groups: _containers.RepeatedScalarFieldContainer[int]
    stretch: int
    attempt: int
    def __init__(self, groups: _Optional[_Iterable[int]] = ..., stretch: _Optional[int] = ..., attempt: _Optional[int] = ...) -> None: ...

class HoldReply(_message.Message):
    __slots__ = ("number", "committed")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    COMMITTED_FIELD_NUMBER: _ClassVar[int]
    number: int
    committed: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, number: _Optional[int] = ..., committed: _Optional[_Iterable[bytes]] = ...) -> None: ...

class ReleaseRequest(_message.Message):
    __slots__ = ("instant", "groups", "number", "lease_ms", "committed", "begins_journal", "kept_from")
    INSTANT_FIELD_NUMBER: _ClassVar[int]
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    COMMITTED_FIELD_NUMBER: _ClassVar[int]
    BEGINS_JOURNAL_FIELD_NUMBER: _ClassVar[int]
    KEPT_FROM_FIELD_NUMBER: _ClassVar[int]
    instant: bytes
    groups: _containers.RepeatedScalarFieldContainer[int]
    number: int
    lease_ms: int
    committed: _containers.RepeatedScalarFieldContainer[bytes]
    begins_journal: bool
    kept_from: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, instant: _Optional[bytes] = ..., groups: _Optional[_Iterable[int]] = ..., number: _Optional[int] = ..., lease_ms: _Optional[int] = ..., committed: _Optional[_Iterable[bytes]] = ..., begins_journal: bool = ..., kept_from: _Optional[_Iterable[int]] = ...) -> None: ...

class ReleaseReply(_message.Message):
    __slots__ = ("part", "definition_ids", "ready_ids")
    PART_FIELD_NUMBER: _ClassVar[int]
    DEFINITION_IDS_FIELD_NUMBER: _ClassVar[int]
    READY_IDS_FIELD_NUMBER: _ClassVar[int]
    part: bytes
    definition_ids: _containers.RepeatedScalarFieldContainer[int]
    ready_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, part: _Optional[bytes] = ..., definition_ids: _Optional[_Iterable[int]] = ..., ready_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class BackupRequest(_message.Message):
    __slots__ = ("group", "instant", "command", "wants_whole_point_ms")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    INSTANT_FIELD_NUMBER: _ClassVar[int]
    COMMAND_FIELD_NUMBER: _ClassVar[int]
    WANTS_WHOLE_POINT_MS_FIELD_NUMBER: _ClassVar[int]
    group: int
    instant: bytes
    command: bytes
    wants_whole_point_ms: int
    def __init__(self, group: _Optional[int] = ..., instant: _Optional[bytes] = ..., command: _Optional[bytes] = ..., wants_whole_point_ms: _Optional[int] = ...) -> None: ...

class BackupReply(_message.Message):
    __slots__ = ("is_kept", "has_room", "has_room_for_journal", "first_interval", "current_interval", "mode", "lasting_keys", "is_whole_point_awaited", "journals_by_slot")
    class JournalsBySlotEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: bytes
        def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...
    IS_KEPT_FIELD_NUMBER: _ClassVar[int]
    HAS_ROOM_FIELD_NUMBER: _ClassVar[int]
    HAS_ROOM_FOR_JOURNAL_FIELD_NUMBER: _ClassVar[int]
    FIRST_INTERVAL_FIELD_NUMBER: _ClassVar[int]
    CURRENT_INTERVAL_FIELD_NUMBER: _ClassVar[int]
    MODE_FIELD_NUMBER: _ClassVar[int]
    LASTING_KEYS_FIELD_NUMBER: _ClassVar[int]
    IS_WHOLE_POINT_AWAITED_FIELD_NUMBER: _ClassVar[int]
    JOURNALS_BY_SLOT_FIELD_NUMBER: _ClassVar[int]
    is_kept: bool
    has_room: bool
    has_room_for_journal: bool
    first_interval: int
    current_interval: int
    mode: bytes
    lasting_keys: int
    is_whole_point_awaited: bool
    journals_by_slot: _containers.ScalarMap[str, bytes]
    def __init__(self, is_kept: bool = ..., has_room: bool = ..., has_room_for_journal: bool = ..., first_interval: _Optional[int] = ..., current_interval: _Optional[int] = ..., mode: _Optional[bytes] = ..., lasting_keys: _Optional[int] = ..., is_whole_point_awaited: bool = ..., journals_by_slot: _Optional[_Mapping[str, bytes]] = ...) -> None: ...

class InstantPageRequest(_message.Message):
    __slots__ = ("request", "interval")
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    INTERVAL_FIELD_NUMBER: _ClassVar[int]
    request: bytes
    interval: int
    def __init__(self, request: _Optional[bytes] = ..., interval: _Optional[int] = ...) -> None: ...

class InstantPageReply(_message.Message):
    __slots__ = ("page",)
    PAGE_FIELD_NUMBER: _ClassVar[int]
    page: bytes
    def __init__(self, page: _Optional[bytes] = ...) -> None: ...

class DescribeRequest(_message.Message):
    __slots__ = ("leaders_only",)
    LEADERS_ONLY_FIELD_NUMBER: _ClassVar[int]
    leaders_only: bool
    def __init__(self, leaders_only: bool = ...) -> None: ...

class LedGroup(_message.Message):
    __slots__ = ("group", "term", "log_time_ms", "bytes", "commit_index", "voters_behind")
    class VotersBehindEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    GROUP_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    LOG_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    COMMIT_INDEX_FIELD_NUMBER: _ClassVar[int]
    VOTERS_BEHIND_FIELD_NUMBER: _ClassVar[int]
    group: int
    term: int
    log_time_ms: int
    bytes: int
    commit_index: int
    voters_behind: _containers.ScalarMap[str, int]
    def __init__(self, group: _Optional[int] = ..., term: _Optional[int] = ..., log_time_ms: _Optional[int] = ..., bytes: _Optional[int] = ..., commit_index: _Optional[int] = ..., voters_behind: _Optional[_Mapping[str, int]] = ...) -> None: ...

class KeyLoad(_message.Message):
    __slots__ = ("operations_per_s", "partitions_per_s", "hash_tags")
    class PartitionsPerSEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: float
        def __init__(self, key: _Optional[int] = ..., value: _Optional[float] = ...) -> None: ...
    OPERATIONS_PER_S_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_PER_S_FIELD_NUMBER: _ClassVar[int]
    HASH_TAGS_FIELD_NUMBER: _ClassVar[int]
    operations_per_s: float
    partitions_per_s: _containers.ScalarMap[int, float]
    hash_tags: _containers.RepeatedCompositeFieldContainer[HashTagLoad]
    def __init__(self, operations_per_s: _Optional[float] = ..., partitions_per_s: _Optional[_Mapping[int, float]] = ..., hash_tags: _Optional[_Iterable[_Union[HashTagLoad, _Mapping]]] = ...) -> None: ...

class HashTagLoad(_message.Message):
    __slots__ = ("tag", "operations_per_s")
    TAG_FIELD_NUMBER: _ClassVar[int]
    OPERATIONS_PER_S_FIELD_NUMBER: _ClassVar[int]
    tag: bytes
    operations_per_s: float
    def __init__(self, tag: _Optional[bytes] = ..., operations_per_s: _Optional[float] = ...) -> None: ...

class DescribeReply(_message.Message):
    __slots__ = ("led_groups", "replicas", "keys", "bytes", "engine", "version", "uptime_s", "topology_epoch", "leadership_blockers", "unhealthy_replicas", "catching_up", "copies", "scrub", "unreachable_peers", "certificate_expires_in_s", "authority_expires_in_s", "certificate_lacks_host", "certificate_error", "insecure", "is_open", "feature_level_max", "healing", "healing_shortage", "outcomes", "outcome_bytes", "fullest_outcomes_ratio", "fullest_outcomes_partition", "fullest_outcomes_user", "last_backup", "last_backup_index", "unfinished_restores", "abandoned_instants", "continuous_backup", "journal_bytes", "read_only_partitions", "failed_indexes", "failed_rebuilds", "transactions", "load", "usual_sync_s", "peers_sync_s", "has_outdated_rules", "clock_skew_s", "stop_phase", "is_decommission_refused", "history")
    class CatchingUpEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    class JournalBytesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    LED_GROUPS_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    ENGINE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    UPTIME_S_FIELD_NUMBER: _ClassVar[int]
    TOPOLOGY_EPOCH_FIELD_NUMBER: _ClassVar[int]
    LEADERSHIP_BLOCKERS_FIELD_NUMBER: _ClassVar[int]
    UNHEALTHY_REPLICAS_FIELD_NUMBER: _ClassVar[int]
    CATCHING_UP_FIELD_NUMBER: _ClassVar[int]
    COPIES_FIELD_NUMBER: _ClassVar[int]
    SCRUB_FIELD_NUMBER: _ClassVar[int]
    UNREACHABLE_PEERS_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_EXPIRES_IN_S_FIELD_NUMBER: _ClassVar[int]
    AUTHORITY_EXPIRES_IN_S_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_LACKS_HOST_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_ERROR_FIELD_NUMBER: _ClassVar[int]
    INSECURE_FIELD_NUMBER: _ClassVar[int]
    IS_OPEN_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_MAX_FIELD_NUMBER: _ClassVar[int]
    HEALING_FIELD_NUMBER: _ClassVar[int]
    HEALING_SHORTAGE_FIELD_NUMBER: _ClassVar[int]
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    OUTCOME_BYTES_FIELD_NUMBER: _ClassVar[int]
    FULLEST_OUTCOMES_RATIO_FIELD_NUMBER: _ClassVar[int]
    FULLEST_OUTCOMES_PARTITION_FIELD_NUMBER: _ClassVar[int]
    FULLEST_OUTCOMES_USER_FIELD_NUMBER: _ClassVar[int]
    LAST_BACKUP_FIELD_NUMBER: _ClassVar[int]
    LAST_BACKUP_INDEX_FIELD_NUMBER: _ClassVar[int]
    UNFINISHED_RESTORES_FIELD_NUMBER: _ClassVar[int]
    ABANDONED_INSTANTS_FIELD_NUMBER: _ClassVar[int]
    CONTINUOUS_BACKUP_FIELD_NUMBER: _ClassVar[int]
    JOURNAL_BYTES_FIELD_NUMBER: _ClassVar[int]
    READ_ONLY_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    FAILED_INDEXES_FIELD_NUMBER: _ClassVar[int]
    FAILED_REBUILDS_FIELD_NUMBER: _ClassVar[int]
    TRANSACTIONS_FIELD_NUMBER: _ClassVar[int]
    LOAD_FIELD_NUMBER: _ClassVar[int]
    USUAL_SYNC_S_FIELD_NUMBER: _ClassVar[int]
    PEERS_SYNC_S_FIELD_NUMBER: _ClassVar[int]
    HAS_OUTDATED_RULES_FIELD_NUMBER: _ClassVar[int]
    CLOCK_SKEW_S_FIELD_NUMBER: _ClassVar[int]
    STOP_PHASE_FIELD_NUMBER: _ClassVar[int]
    IS_DECOMMISSION_REFUSED_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    led_groups: _containers.RepeatedCompositeFieldContainer[LedGroup]
    replicas: int
    keys: int
    bytes: int
    engine: str
    version: str
    uptime_s: float
    topology_epoch: int
    leadership_blockers: _containers.RepeatedScalarFieldContainer[str]
    unhealthy_replicas: _containers.RepeatedCompositeFieldContainer[UnhealthyReplica]
    catching_up: _containers.ScalarMap[int, int]
    copies: _containers.RepeatedCompositeFieldContainer[TransferState]
    scrub: ScrubState
    unreachable_peers: _containers.RepeatedCompositeFieldContainer[UnreachablePeer]
    certificate_expires_in_s: float
    authority_expires_in_s: float
    certificate_lacks_host: bool
    certificate_error: str
    insecure: bool
    is_open: bool
    feature_level_max: int
    healing: bytes
    healing_shortage: str
    outcomes: int
    outcome_bytes: int
    fullest_outcomes_ratio: float
    fullest_outcomes_partition: int
    fullest_outcomes_user: str
    last_backup: bytes
    last_backup_index: int
    unfinished_restores: _containers.RepeatedCompositeFieldContainer[UnfinishedRestore]
    abandoned_instants: _containers.RepeatedCompositeFieldContainer[AbandonedInstant]
    continuous_backup: bytes
    journal_bytes: _containers.ScalarMap[str, int]
    read_only_partitions: int
    failed_indexes: _containers.RepeatedScalarFieldContainer[str]
    failed_rebuilds: _containers.RepeatedScalarFieldContainer[str]
    transactions: TransactionCounts
    load: KeyLoad
    usual_sync_s: float
    peers_sync_s: float
    has_outdated_rules: bool
    clock_skew_s: float
    stop_phase: StopPhase
    is_decommission_refused: bool
    history: bytes
    def __init__(self, led_groups: _Optional[_Iterable[_Union[LedGroup, _Mapping]]] = ..., replicas: _Optional[int] = ..., keys: _Optional[int] = ..., bytes: _Optional[int] = ..., engine: _Optional[str] = ..., version: _Optional[str] = ..., uptime_s: _Optional[float] = ..., topology_epoch: _Optional[int] = ..., leadership_blockers: _Optional[_Iterable[str]] = ..., unhealthy_replicas: _Optional[_Iterable[_Union[UnhealthyReplica, _Mapping]]] = ..., catching_up: _Optional[_Mapping[int, int]] = ..., copies: _Optional[_Iterable[_Union[TransferState, _Mapping]]] = ..., scrub: _Optional[_Union[ScrubState, _Mapping]] = ..., unreachable_peers: _Optional[_Iterable[_Union[UnreachablePeer, _Mapping]]] = ..., certificate_expires_in_s: _Optional[float] = ..., authority_expires_in_s: _Optional[float] = ..., certificate_lacks_host: bool = ..., certificate_error: _Optional[str] = ..., insecure: bool = ..., is_open: bool = ..., feature_level_max: _Optional[int] = ..., healing: _Optional[bytes] = ..., healing_shortage: _Optional[str] = ..., outcomes: _Optional[int] = ..., outcome_bytes: _Optional[int] = ..., fullest_outcomes_ratio: _Optional[float] = ..., fullest_outcomes_partition: _Optional[int] = ..., fullest_outcomes_user: _Optional[str] = ..., last_backup: _Optional[bytes] = ..., last_backup_index: _Optional[int] = ..., unfinished_restores: _Optional[_Iterable[_Union[UnfinishedRestore, _Mapping]]] = ..., abandoned_instants: _Optional[_Iterable[_Union[AbandonedInstant, _Mapping]]] = ..., continuous_backup: _Optional[bytes] = ..., journal_bytes: _Optional[_Mapping[str, int]] = ..., read_only_partitions: _Optional[int] = ..., failed_indexes: _Optional[_Iterable[str]] = ..., failed_rebuilds: _Optional[_Iterable[str]] = ..., transactions: _Optional[_Union[TransactionCounts, _Mapping]] = ..., load: _Optional[_Union[KeyLoad, _Mapping]] = ..., usual_sync_s: _Optional[float] = ..., peers_sync_s: _Optional[float] = ..., has_outdated_rules: bool = ..., clock_skew_s: _Optional[float] = ..., stop_phase: _Optional[_Union[StopPhase, str]] = ..., is_decommission_refused: bool = ..., history: _Optional[bytes] = ...) -> None: ...

class UnfinishedRestore(_message.Message):
    __slots__ = ("description", "makes_copies")
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    MAKES_COPIES_FIELD_NUMBER: _ClassVar[int]
    description: str
    makes_copies: bool
    def __init__(self, description: _Optional[str] = ..., makes_copies: bool = ...) -> None: ...

class AbandonedInstant(_message.Message):
    __slots__ = ("id", "lease_left_ms")
    ID_FIELD_NUMBER: _ClassVar[int]
    LEASE_LEFT_MS_FIELD_NUMBER: _ClassVar[int]
    id: bytes
    lease_left_ms: int
    def __init__(self, id: _Optional[bytes] = ..., lease_left_ms: _Optional[int] = ...) -> None: ...

class TransactionCounts(_message.Message):
    __slots__ = ("prepared_parts", "overdue_parts", "oldest_age_ms", "oldest_partition", "oldest_home", "waiting_commands", "waiting_reads", "decisions", "claims")
    PREPARED_PARTS_FIELD_NUMBER: _ClassVar[int]
    OVERDUE_PARTS_FIELD_NUMBER: _ClassVar[int]
    OLDEST_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    OLDEST_PARTITION_FIELD_NUMBER: _ClassVar[int]
    OLDEST_HOME_FIELD_NUMBER: _ClassVar[int]
    WAITING_COMMANDS_FIELD_NUMBER: _ClassVar[int]
    WAITING_READS_FIELD_NUMBER: _ClassVar[int]
    DECISIONS_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_FIELD_NUMBER: _ClassVar[int]
    prepared_parts: int
    overdue_parts: int
    oldest_age_ms: int
    oldest_partition: int
    oldest_home: int
    waiting_commands: int
    waiting_reads: int
    decisions: int
    claims: int
    def __init__(self, prepared_parts: _Optional[int] = ..., overdue_parts: _Optional[int] = ..., oldest_age_ms: _Optional[int] = ..., oldest_partition: _Optional[int] = ..., oldest_home: _Optional[int] = ..., waiting_commands: _Optional[int] = ..., waiting_reads: _Optional[int] = ..., decisions: _Optional[int] = ..., claims: _Optional[int] = ...) -> None: ...

class UnreachablePeer(_message.Message):
    __slots__ = ("node_id", "address", "error")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    address: str
    error: str
    def __init__(self, node_id: _Optional[str] = ..., address: _Optional[str] = ..., error: _Optional[str] = ...) -> None: ...

class UnhealthyReplica(_message.Message):
    __slots__ = ("group", "status", "reason")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    group: int
    status: int
    reason: str
    def __init__(self, group: _Optional[int] = ..., status: _Optional[int] = ..., reason: _Optional[str] = ...) -> None: ...

class TransferState(_message.Message):
    __slots__ = ("group", "source_id", "is_running", "bytes_done", "bytes_total", "bytes_per_s", "remaining_s", "attempts", "is_stalled", "reason", "message")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    SOURCE_ID_FIELD_NUMBER: _ClassVar[int]
    IS_RUNNING_FIELD_NUMBER: _ClassVar[int]
    BYTES_DONE_FIELD_NUMBER: _ClassVar[int]
    BYTES_TOTAL_FIELD_NUMBER: _ClassVar[int]
    BYTES_PER_S_FIELD_NUMBER: _ClassVar[int]
    REMAINING_S_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    IS_STALLED_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    group: int
    source_id: str
    is_running: bool
    bytes_done: int
    bytes_total: int
    bytes_per_s: int
    remaining_s: int
    attempts: int
    is_stalled: bool
    reason: str
    message: str
    def __init__(self, group: _Optional[int] = ..., source_id: _Optional[str] = ..., is_running: bool = ..., bytes_done: _Optional[int] = ..., bytes_total: _Optional[int] = ..., bytes_per_s: _Optional[int] = ..., remaining_s: _Optional[int] = ..., attempts: _Optional[int] = ..., is_stalled: bool = ..., reason: _Optional[str] = ..., message: _Optional[str] = ...) -> None: ...

class ScrubState(_message.Message):
    __slots__ = ("age_s", "bytes", "damage_found", "is_running", "indexes_with_duplicates", "differences")
    AGE_S_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    DAMAGE_FOUND_FIELD_NUMBER: _ClassVar[int]
    IS_RUNNING_FIELD_NUMBER: _ClassVar[int]
    INDEXES_WITH_DUPLICATES_FIELD_NUMBER: _ClassVar[int]
    DIFFERENCES_FIELD_NUMBER: _ClassVar[int]
    age_s: float
    bytes: int
    damage_found: int
    is_running: bool
    indexes_with_duplicates: _containers.RepeatedScalarFieldContainer[str]
    differences: _containers.RepeatedCompositeFieldContainer[ReplicaDifference]
    def __init__(self, age_s: _Optional[float] = ..., bytes: _Optional[int] = ..., damage_found: _Optional[int] = ..., is_running: bool = ..., indexes_with_duplicates: _Optional[_Iterable[str]] = ..., differences: _Optional[_Iterable[_Union[ReplicaDifference, _Mapping]]] = ...) -> None: ...

class ReplicaDifference(_message.Message):
    __slots__ = ("partition", "keys", "nodes", "is_minority")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    IS_MINORITY_FIELD_NUMBER: _ClassVar[int]
    partition: int
    keys: str
    nodes: _containers.RepeatedScalarFieldContainer[str]
    is_minority: bool
    def __init__(self, partition: _Optional[int] = ..., keys: _Optional[str] = ..., nodes: _Optional[_Iterable[str]] = ..., is_minority: bool = ...) -> None: ...

class DigestRequest(_message.Message):
    __slots__ = ("group", "start", "end", "index_min", "is_requested")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    INDEX_MIN_FIELD_NUMBER: _ClassVar[int]
    IS_REQUESTED_FIELD_NUMBER: _ClassVar[int]
    group: int
    start: bytes
    end: bytes
    index_min: int
    is_requested: bool
    def __init__(self, group: _Optional[int] = ..., start: _Optional[bytes] = ..., end: _Optional[bytes] = ..., index_min: _Optional[int] = ..., is_requested: bool = ...) -> None: ...

class DigestReply(_message.Message):
    __slots__ = ("index", "digest", "rows", "middle_key", "known_minorities")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    DIGEST_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    MIDDLE_KEY_FIELD_NUMBER: _ClassVar[int]
    KNOWN_MINORITIES_FIELD_NUMBER: _ClassVar[int]
    index: int
    digest: int
    rows: int
    middle_key: bytes
    known_minorities: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, index: _Optional[int] = ..., digest: _Optional[int] = ..., rows: _Optional[int] = ..., middle_key: _Optional[bytes] = ..., known_minorities: _Optional[_Iterable[str]] = ...) -> None: ...

class WitnessRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class WitnessReply(_message.Message):
    __slots__ = ("silent_ms", "alive_ms", "room_bytes", "version", "feature_level_max", "disk_stalled")
    class SilentMsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    class AliveMsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    SILENT_MS_FIELD_NUMBER: _ClassVar[int]
    ALIVE_MS_FIELD_NUMBER: _ClassVar[int]
    ROOM_BYTES_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_MAX_FIELD_NUMBER: _ClassVar[int]
    DISK_STALLED_FIELD_NUMBER: _ClassVar[int]
    silent_ms: _containers.ScalarMap[str, int]
    alive_ms: _containers.ScalarMap[str, int]
    room_bytes: int
    version: str
    feature_level_max: int
    disk_stalled: bool
    def __init__(self, silent_ms: _Optional[_Mapping[str, int]] = ..., alive_ms: _Optional[_Mapping[str, int]] = ..., room_bytes: _Optional[int] = ..., version: _Optional[str] = ..., feature_level_max: _Optional[int] = ..., disk_stalled: bool = ...) -> None: ...

class PlacementRequest(_message.Message):
    __slots__ = ("with_all_sizes",)
    WITH_ALL_SIZES_FIELD_NUMBER: _ClassVar[int]
    with_all_sizes: bool
    def __init__(self, with_all_sizes: bool = ...) -> None: ...

class PlacementReply(_message.Message):
    __slots__ = ("epoch", "settled_groups", "unsettled_groups", "bytes", "installing", "disk_bytes", "unmeasured_groups", "room", "file_shares")
    class DiskBytesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: int
        def __init__(self, key: _Optional[int] = ..., value: _Optional[int] = ...) -> None: ...
    class FileSharesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: FileShare
        def __init__(self, key: _Optional[int] = ..., value: _Optional[_Union[FileShare, _Mapping]] = ...) -> None: ...
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    SETTLED_GROUPS_FIELD_NUMBER: _ClassVar[int]
    UNSETTLED_GROUPS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    INSTALLING_FIELD_NUMBER: _ClassVar[int]
    DISK_BYTES_FIELD_NUMBER: _ClassVar[int]
    UNMEASURED_GROUPS_FIELD_NUMBER: _ClassVar[int]
    ROOM_FIELD_NUMBER: _ClassVar[int]
    FILE_SHARES_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    settled_groups: _containers.RepeatedScalarFieldContainer[int]
    unsettled_groups: _containers.RepeatedCompositeFieldContainer[GroupPlacement]
    bytes: _containers.RepeatedScalarFieldContainer[int]
    installing: _containers.RepeatedCompositeFieldContainer[InstallState]
    disk_bytes: _containers.ScalarMap[int, int]
    unmeasured_groups: _containers.RepeatedScalarFieldContainer[int]
    room: RoomReport
    file_shares: _containers.MessageMap[int, FileShare]
    def __init__(self, epoch: _Optional[int] = ..., settled_groups: _Optional[_Iterable[int]] = ..., unsettled_groups: _Optional[_Iterable[_Union[GroupPlacement, _Mapping]]] = ..., bytes: _Optional[_Iterable[int]] = ..., installing: _Optional[_Iterable[_Union[InstallState, _Mapping]]] = ..., disk_bytes: _Optional[_Mapping[int, int]] = ..., unmeasured_groups: _Optional[_Iterable[int]] = ..., room: _Optional[_Union[RoomReport, _Mapping]] = ..., file_shares: _Optional[_Mapping[int, FileShare]] = ...) -> None: ...

class RoomReport(_message.Message):
    __slots__ = ("room_bytes", "reserved_bytes", "begun_groups", "engine", "engine_bytes")
    ROOM_BYTES_FIELD_NUMBER: _ClassVar[int]
    RESERVED_BYTES_FIELD_NUMBER: _ClassVar[int]
    BEGUN_GROUPS_FIELD_NUMBER: _ClassVar[int]
    ENGINE_FIELD_NUMBER: _ClassVar[int]
    ENGINE_BYTES_FIELD_NUMBER: _ClassVar[int]
    room_bytes: int
    reserved_bytes: int
    begun_groups: _containers.RepeatedScalarFieldContainer[int]
    engine: str
    engine_bytes: int
    def __init__(self, room_bytes: _Optional[int] = ..., reserved_bytes: _Optional[int] = ..., begun_groups: _Optional[_Iterable[int]] = ..., engine: _Optional[str] = ..., engine_bytes: _Optional[int] = ...) -> None: ...

class InstallState(_message.Message):
    __slots__ = ("group", "bytes")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    group: int
    bytes: int
    def __init__(self, group: _Optional[int] = ..., bytes: _Optional[int] = ...) -> None: ...

class GroupPlacement(_message.Message):
    __slots__ = ("group", "configuration_index", "is_committed", "voters", "learners", "removable_voters", "waiting_learners", "incoming_voters", "outgoing_voters")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_INDEX_FIELD_NUMBER: _ClassVar[int]
    IS_COMMITTED_FIELD_NUMBER: _ClassVar[int]
    VOTERS_FIELD_NUMBER: _ClassVar[int]
    LEARNERS_FIELD_NUMBER: _ClassVar[int]
    REMOVABLE_VOTERS_FIELD_NUMBER: _ClassVar[int]
    WAITING_LEARNERS_FIELD_NUMBER: _ClassVar[int]
    INCOMING_VOTERS_FIELD_NUMBER: _ClassVar[int]
    OUTGOING_VOTERS_FIELD_NUMBER: _ClassVar[int]
    group: int
    configuration_index: int
    is_committed: bool
    voters: _containers.RepeatedScalarFieldContainer[str]
    learners: _containers.RepeatedScalarFieldContainer[str]
    removable_voters: _containers.RepeatedScalarFieldContainer[str]
    waiting_learners: _containers.RepeatedScalarFieldContainer[str]
    incoming_voters: _containers.RepeatedScalarFieldContainer[str]
    outgoing_voters: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, group: _Optional[int] = ..., configuration_index: _Optional[int] = ..., is_committed: bool = ..., voters: _Optional[_Iterable[str]] = ..., learners: _Optional[_Iterable[str]] = ..., removable_voters: _Optional[_Iterable[str]] = ..., waiting_learners: _Optional[_Iterable[str]] = ..., incoming_voters: _Optional[_Iterable[str]] = ..., outgoing_voters: _Optional[_Iterable[str]] = ...) -> None: ...

class ChangeReplicasRequest(_message.Message):
    __slots__ = ("group", "epoch", "configuration_index", "add", "remove")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_INDEX_FIELD_NUMBER: _ClassVar[int]
    ADD_FIELD_NUMBER: _ClassVar[int]
    REMOVE_FIELD_NUMBER: _ClassVar[int]
    group: int
    epoch: int
    configuration_index: int
    add: str
    remove: str
    def __init__(self, group: _Optional[int] = ..., epoch: _Optional[int] = ..., configuration_index: _Optional[int] = ..., add: _Optional[str] = ..., remove: _Optional[str] = ...) -> None: ...

class ChangeReplicasReply(_message.Message):
    __slots__ = ("is_appended", "message")
    IS_APPENDED_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    is_appended: bool
    message: str
    def __init__(self, is_appended: bool = ..., message: _Optional[str] = ...) -> None: ...

class MembershipRequest(_message.Message):
    __slots__ = ("group", "node_id", "replica_id")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    REPLICA_ID_FIELD_NUMBER: _ClassVar[int]
    group: int
    node_id: str
    replica_id: int
    def __init__(self, group: _Optional[int] = ..., node_id: _Optional[str] = ..., replica_id: _Optional[int] = ...) -> None: ...

class MembershipReply(_message.Message):
    __slots__ = ("is_removed", "configuration_index")
    IS_REMOVED_FIELD_NUMBER: _ClassVar[int]
    CONFIGURATION_INDEX_FIELD_NUMBER: _ClassVar[int]
    is_removed: bool
    configuration_index: int
    def __init__(self, is_removed: bool = ..., configuration_index: _Optional[int] = ...) -> None: ...

class EpochRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class EpochReply(_message.Message):
    __slots__ = ("epoch",)
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    def __init__(self, epoch: _Optional[int] = ...) -> None: ...

class Author(_message.Message):
    __slots__ = ("user", "token_id")
    USER_FIELD_NUMBER: _ClassVar[int]
    TOKEN_ID_FIELD_NUMBER: _ClassVar[int]
    user: str
    token_id: str
    def __init__(self, user: _Optional[str] = ..., token_id: _Optional[str] = ...) -> None: ...

class ChangeTopologyRequest(_message.Message):
    __slots__ = ("change", "author")
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    AUTHOR_FIELD_NUMBER: _ClassVar[int]
    change: bytes
    author: Author
    def __init__(self, change: _Optional[bytes] = ..., author: _Optional[_Union[Author, _Mapping]] = ...) -> None: ...

class ChangeTopologyReply(_message.Message):
    __slots__ = ("answer",)
    ANSWER_FIELD_NUMBER: _ClassVar[int]
    answer: bytes
    def __init__(self, answer: _Optional[bytes] = ...) -> None: ...

class ChangeAccessRequest(_message.Message):
    __slots__ = ("change", "author")
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    AUTHOR_FIELD_NUMBER: _ClassVar[int]
    change: bytes
    author: Author
    def __init__(self, change: _Optional[bytes] = ..., author: _Optional[_Union[Author, _Mapping]] = ...) -> None: ...

class ChangeAccessReply(_message.Message):
    __slots__ = ("epoch",)
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    def __init__(self, epoch: _Optional[int] = ...) -> None: ...

class UsageRequest(_message.Message):
    __slots__ = ("groups", "starts", "root", "scope", "separators", "depth", "prefix_bytes_max")
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    STARTS_FIELD_NUMBER: _ClassVar[int]
    ROOT_FIELD_NUMBER: _ClassVar[int]
    SCOPE_FIELD_NUMBER: _ClassVar[int]
    SEPARATORS_FIELD_NUMBER: _ClassVar[int]
    DEPTH_FIELD_NUMBER: _ClassVar[int]
    PREFIX_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    groups: _containers.RepeatedScalarFieldContainer[int]
    starts: _containers.RepeatedScalarFieldContainer[bytes]
    root: bytes
    scope: bytes
    separators: bytes
    depth: int
    prefix_bytes_max: int
    def __init__(self, groups: _Optional[_Iterable[int]] = ..., starts: _Optional[_Iterable[bytes]] = ..., root: _Optional[bytes] = ..., scope: _Optional[bytes] = ..., separators: _Optional[bytes] = ..., depth: _Optional[int] = ..., prefix_bytes_max: _Optional[int] = ...) -> None: ...

class UsageReply(_message.Message):
    __slots__ = ("pages", "leader_hints")
    PAGES_FIELD_NUMBER: _ClassVar[int]
    LEADER_HINTS_FIELD_NUMBER: _ClassVar[int]
    pages: _containers.RepeatedCompositeFieldContainer[UsagePage]
    leader_hints: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, pages: _Optional[_Iterable[_Union[UsagePage, _Mapping]]] = ..., leader_hints: _Optional[_Iterable[str]] = ...) -> None: ...

class UsagePage(_message.Message):
    __slots__ = ("group", "next_key", "prefixes", "totals")
    GROUP_FIELD_NUMBER: _ClassVar[int]
    NEXT_KEY_FIELD_NUMBER: _ClassVar[int]
    PREFIXES_FIELD_NUMBER: _ClassVar[int]
    TOTALS_FIELD_NUMBER: _ClassVar[int]
    group: int
    next_key: bytes
    prefixes: _containers.RepeatedScalarFieldContainer[bytes]
    totals: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, group: _Optional[int] = ..., next_key: _Optional[bytes] = ..., prefixes: _Optional[_Iterable[bytes]] = ..., totals: _Optional[_Iterable[int]] = ...) -> None: ...

class UsageCountersReply(_message.Message):
    __slots__ = ("groups", "tallies")
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    TALLIES_FIELD_NUMBER: _ClassVar[int]
    groups: _containers.RepeatedScalarFieldContainer[int]
    tallies: _containers.RepeatedCompositeFieldContainer[CountedUsage]
    def __init__(self, groups: _Optional[_Iterable[int]] = ..., tallies: _Optional[_Iterable[_Union[CountedUsage, _Mapping]]] = ...) -> None: ...

class CountedUsage(_message.Message):
    __slots__ = ("prefix", "used_bytes", "uncounted_groups")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    USED_BYTES_FIELD_NUMBER: _ClassVar[int]
    UNCOUNTED_GROUPS_FIELD_NUMBER: _ClassVar[int]
    prefix: bytes
    used_bytes: _containers.RepeatedScalarFieldContainer[int]
    uncounted_groups: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, prefix: _Optional[bytes] = ..., used_bytes: _Optional[_Iterable[int]] = ..., uncounted_groups: _Optional[_Iterable[int]] = ...) -> None: ...

class ChangeQuotaRequest(_message.Message):
    __slots__ = ("prefix", "bytes_max", "author")
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    AUTHOR_FIELD_NUMBER: _ClassVar[int]
    prefix: bytes
    bytes_max: int
    author: Author
    def __init__(self, prefix: _Optional[bytes] = ..., bytes_max: _Optional[int] = ..., author: _Optional[_Union[Author, _Mapping]] = ...) -> None: ...

class Failure(_message.Message):
    __slots__ = ("reason", "message", "metadata")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    reason: str
    message: str
    metadata: _containers.ScalarMap[str, str]
    def __init__(self, reason: _Optional[str] = ..., message: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ...) -> None: ...

class Attempts(_message.Message):
    __slots__ = ("ids",)
    IDS_FIELD_NUMBER: _ClassVar[int]
    ids: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, ids: _Optional[_Iterable[bytes]] = ...) -> None: ...

class ObserveRequest(_message.Message):
    __slots__ = ("groups", "read_tokens", "keys", "is_slow")
    GROUPS_FIELD_NUMBER: _ClassVar[int]
    READ_TOKENS_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    IS_SLOW_FIELD_NUMBER: _ClassVar[int]
    groups: _containers.RepeatedScalarFieldContainer[int]
    read_tokens: _containers.RepeatedScalarFieldContainer[bytes]
    keys: _containers.RepeatedScalarFieldContainer[bytes]
    is_slow: bool
    def __init__(self, groups: _Optional[_Iterable[int]] = ..., read_tokens: _Optional[_Iterable[bytes]] = ..., keys: _Optional[_Iterable[bytes]] = ..., is_slow: bool = ...) -> None: ...

class ObserveReply(_message.Message):
    __slots__ = ("refused", "observer", "digests", "versions", "is_not_comparable")
    class RefusedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: str
        def __init__(self, key: _Optional[int] = ..., value: _Optional[str] = ...) -> None: ...
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    OBSERVER_FIELD_NUMBER: _ClassVar[int]
    DIGESTS_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    IS_NOT_COMPARABLE_FIELD_NUMBER: _ClassVar[int]
    refused: _containers.ScalarMap[int, str]
    observer: bytes
    digests: _containers.RepeatedScalarFieldContainer[bytes]
    versions: _containers.RepeatedScalarFieldContainer[int]
    is_not_comparable: bool
    def __init__(self, refused: _Optional[_Mapping[int, str]] = ..., observer: _Optional[bytes] = ..., digests: _Optional[_Iterable[bytes]] = ..., versions: _Optional[_Iterable[int]] = ..., is_not_comparable: bool = ...) -> None: ...

class ConfirmRequest(_message.Message):
    __slots__ = ("observer", "attempt")
    OBSERVER_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    observer: bytes
    attempt: bytes
    def __init__(self, observer: _Optional[bytes] = ..., attempt: _Optional[bytes] = ...) -> None: ...
