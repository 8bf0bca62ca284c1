from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class NodeState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    NODE_STATE_UNSPECIFIED: _ClassVar[NodeState]
    NODE_STATE_JOINING: _ClassVar[NodeState]
    NODE_STATE_NORMAL: _ClassVar[NodeState]
    NODE_STATE_LEAVING: _ClassVar[NodeState]
    NODE_STATE_REMOVED: _ClassVar[NodeState]

class Liveness(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    LIVENESS_UNSPECIFIED: _ClassVar[Liveness]
    LIVENESS_ALIVE: _ClassVar[Liveness]
    LIVENESS_SUSPECT: _ClassVar[Liveness]
    LIVENESS_DEAD: _ClassVar[Liveness]
    LIVENESS_LEFT: _ClassVar[Liveness]

class ReplicaHealth(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    REPLICA_HEALTH_UNSPECIFIED: _ClassVar[ReplicaHealth]
    REPLICA_HEALTH_DAMAGED: _ClassVar[ReplicaHealth]
    REPLICA_HEALTH_INSTALLING: _ClassVar[ReplicaHealth]
    REPLICA_HEALTH_GONE: _ClassVar[ReplicaHealth]

class ClusterHealth(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CLUSTER_HEALTH_UNSPECIFIED: _ClassVar[ClusterHealth]
    CLUSTER_HEALTH_HEALTHY: _ClassVar[ClusterHealth]
    CLUSTER_HEALTH_DEGRADED: _ClassVar[ClusterHealth]
    CLUSTER_HEALTH_NOT_SERVING: _ClassVar[ClusterHealth]

class MoveStep(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    MOVE_STEP_UNSPECIFIED: _ClassVar[MoveStep]
    MOVE_STEP_WAITING: _ClassVar[MoveStep]
    MOVE_STEP_COPYING: _ClassVar[MoveStep]
    MOVE_STEP_REMOVING: _ClassVar[MoveStep]
    MOVE_STEP_UNKNOWN: _ClassVar[MoveStep]
NODE_STATE_UNSPECIFIED: NodeState
NODE_STATE_JOINING: NodeState
NODE_STATE_NORMAL: NodeState
NODE_STATE_LEAVING: NodeState
NODE_STATE_REMOVED: NodeState
LIVENESS_UNSPECIFIED: Liveness
LIVENESS_ALIVE: Liveness
LIVENESS_SUSPECT: Liveness
LIVENESS_DEAD: Liveness
LIVENESS_LEFT: Liveness
REPLICA_HEALTH_UNSPECIFIED: ReplicaHealth
REPLICA_HEALTH_DAMAGED: ReplicaHealth
REPLICA_HEALTH_INSTALLING: ReplicaHealth
REPLICA_HEALTH_GONE: ReplicaHealth
CLUSTER_HEALTH_UNSPECIFIED: ClusterHealth
CLUSTER_HEALTH_HEALTHY: ClusterHealth
CLUSTER_HEALTH_DEGRADED: ClusterHealth
CLUSTER_HEALTH_NOT_SERVING: ClusterHealth
MOVE_STEP_UNSPECIFIED: MoveStep
MOVE_STEP_WAITING: MoveStep
MOVE_STEP_COPYING: MoveStep
MOVE_STEP_REMOVING: MoveStep
MOVE_STEP_UNKNOWN: MoveStep

class Node(_message.Message):
    __slots__ = ("id", "name", "grpc_address", "http_address", "host", "zone", "weight", "state", "liveness", "cordoned", "ip", "vacated", "in_maintenance")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    GRPC_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    HTTP_ADDRESS_FIELD_NUMBER: _ClassVar[int]
    HOST_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    WEIGHT_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    LIVENESS_FIELD_NUMBER: _ClassVar[int]
    CORDONED_FIELD_NUMBER: _ClassVar[int]
    IP_FIELD_NUMBER: _ClassVar[int]
    VACATED_FIELD_NUMBER: _ClassVar[int]
    IN_MAINTENANCE_FIELD_NUMBER: _ClassVar[int]
    id: str
    name: str
    grpc_address: str
    http_address: str
    host: str
    zone: str
    weight: int
    state: NodeState
    liveness: Liveness
    cordoned: bool
    ip: str
    vacated: bool
    in_maintenance: bool
    def __init__(self, id: _Optional[str] = ..., name: _Optional[str] = ..., grpc_address: _Optional[str] = ..., http_address: _Optional[str] = ..., host: _Optional[str] = ..., zone: _Optional[str] = ..., weight: _Optional[int] = ..., state: _Optional[_Union[NodeState, str]] = ..., liveness: _Optional[_Union[Liveness, str]] = ..., cordoned: bool = ..., ip: _Optional[str] = ..., vacated: bool = ..., in_maintenance: bool = ...) -> None: ...

class Partition(_message.Message):
    __slots__ = ("replicas", "leader", "log_time_ms", "term", "leader_age_ms")
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    LOG_TIME_MS_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    LEADER_AGE_MS_FIELD_NUMBER: _ClassVar[int]
    replicas: _containers.RepeatedScalarFieldContainer[int]
    leader: int
    log_time_ms: int
    term: int
    leader_age_ms: int
    def __init__(self, replicas: _Optional[_Iterable[int]] = ..., leader: _Optional[int] = ..., log_time_ms: _Optional[int] = ..., term: _Optional[int] = ..., leader_age_ms: _Optional[int] = ...) -> None: ...

class TopologyRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class TopologyResponse(_message.Message):
    __slots__ = ("cluster_name", "cluster_id", "epoch", "replication_factor", "nodes", "partitions", "feature_level", "batch_operations_max", "batch_bytes_max")
    CLUSTER_NAME_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    REPLICATION_FACTOR_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    BATCH_OPERATIONS_MAX_FIELD_NUMBER: _ClassVar[int]
    BATCH_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    cluster_name: str
    cluster_id: str
    epoch: int
    replication_factor: int
    nodes: _containers.RepeatedCompositeFieldContainer[Node]
    partitions: _containers.RepeatedCompositeFieldContainer[Partition]
    feature_level: int
    batch_operations_max: int
    batch_bytes_max: int
    def __init__(self, cluster_name: _Optional[str] = ..., cluster_id: _Optional[str] = ..., epoch: _Optional[int] = ..., replication_factor: _Optional[int] = ..., nodes: _Optional[_Iterable[_Union[Node, _Mapping]]] = ..., partitions: _Optional[_Iterable[_Union[Partition, _Mapping]]] = ..., feature_level: _Optional[int] = ..., batch_operations_max: _Optional[int] = ..., batch_bytes_max: _Optional[int] = ...) -> None: ...

class StatusRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class NodeStatus(_message.Message):
    __slots__ = ("node", "reachable", "partitions_led", "replicas", "keys", "bytes", "engine", "version", "uptime_s", "leadership_blockers", "unhealthy", "scrub_age_s", "damage_found", "unreachable", "certificate_expires_in_s", "authority_expires_in_s", "certificate_lacks_host", "certificate_error", "insecure", "is_open", "feature_level_max", "outcomes", "transactions", "entries_behind")
    NODE_FIELD_NUMBER: _ClassVar[int]
    REACHABLE_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_LED_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    ENGINE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    UPTIME_S_FIELD_NUMBER: _ClassVar[int]
    LEADERSHIP_BLOCKERS_FIELD_NUMBER: _ClassVar[int]
    UNHEALTHY_FIELD_NUMBER: _ClassVar[int]
    SCRUB_AGE_S_FIELD_NUMBER: _ClassVar[int]
    DAMAGE_FOUND_FIELD_NUMBER: _ClassVar[int]
    UNREACHABLE_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_EXPIRES_IN_S_FIELD_NUMBER: _ClassVar[int]
    AUTHORITY_EXPIRES_IN_S_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_LACKS_HOST_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATE_ERROR_FIELD_NUMBER: _ClassVar[int]
    INSECURE_FIELD_NUMBER: _ClassVar[int]
    IS_OPEN_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_MAX_FIELD_NUMBER: _ClassVar[int]
    OUTCOMES_FIELD_NUMBER: _ClassVar[int]
    TRANSACTIONS_FIELD_NUMBER: _ClassVar[int]
    ENTRIES_BEHIND_FIELD_NUMBER: _ClassVar[int]
    node: Node
    reachable: bool
    partitions_led: int
    replicas: int
    keys: int
    bytes: int
    engine: str
    version: str
    uptime_s: float
    leadership_blockers: _containers.RepeatedScalarFieldContainer[str]
    unhealthy: _containers.RepeatedCompositeFieldContainer[UnhealthyReplica]
    scrub_age_s: float
    damage_found: int
    unreachable: _containers.RepeatedCompositeFieldContainer[UnreachableNode]
    certificate_expires_in_s: float
    authority_expires_in_s: float
    certificate_lacks_host: bool
    certificate_error: str
    insecure: bool
    is_open: bool
    feature_level_max: int
    outcomes: OutcomeTables
    transactions: WaitingTransactions
    entries_behind: int
    def __init__(self, node: _Optional[_Union[Node, _Mapping]] = ..., reachable: bool = ..., partitions_led: _Optional[int] = ..., replicas: _Optional[int] = ..., keys: _Optional[int] = ..., bytes: _Optional[int] = ..., engine: _Optional[str] = ..., version: _Optional[str] = ..., uptime_s: _Optional[float] = ..., leadership_blockers: _Optional[_Iterable[str]] = ..., unhealthy: _Optional[_Iterable[_Union[UnhealthyReplica, _Mapping]]] = ..., scrub_age_s: _Optional[float] = ..., damage_found: _Optional[int] = ..., unreachable: _Optional[_Iterable[_Union[UnreachableNode, _Mapping]]] = ..., certificate_expires_in_s: _Optional[float] = ..., authority_expires_in_s: _Optional[float] = ..., certificate_lacks_host: bool = ..., certificate_error: _Optional[str] = ..., insecure: bool = ..., is_open: bool = ..., feature_level_max: _Optional[int] = ..., outcomes: _Optional[_Union[OutcomeTables, _Mapping]] = ..., transactions: _Optional[_Union[WaitingTransactions, _Mapping]] = ..., entries_behind: _Optional[int] = ...) -> None: ...

class OutcomeTables(_message.Message):
    __slots__ = ("count", "bytes", "fullest_ratio", "fullest_partition", "largest_user")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    FULLEST_RATIO_FIELD_NUMBER: _ClassVar[int]
    FULLEST_PARTITION_FIELD_NUMBER: _ClassVar[int]
    LARGEST_USER_FIELD_NUMBER: _ClassVar[int]
    count: int
    bytes: int
    fullest_ratio: float
    fullest_partition: int
    largest_user: str
    def __init__(self, count: _Optional[int] = ..., bytes: _Optional[int] = ..., fullest_ratio: _Optional[float] = ..., fullest_partition: _Optional[int] = ..., largest_user: _Optional[str] = ...) -> None: ...

class WaitingTransactions(_message.Message):
    __slots__ = ("prepared_parts", "overdue_parts", "oldest_age_s", "oldest_partition", "oldest_home", "waiting_commands", "waiting_reads", "decisions", "claims")
    PREPARED_PARTS_FIELD_NUMBER: _ClassVar[int]
    OVERDUE_PARTS_FIELD_NUMBER: _ClassVar[int]
    OLDEST_AGE_S_FIELD_NUMBER: _ClassVar[int]
    OLDEST_PARTITION_FIELD_NUMBER: _ClassVar[int]
    OLDEST_HOME_FIELD_NUMBER: _ClassVar[int]
    WAITING_COMMANDS_FIELD_NUMBER: _ClassVar[int]
    WAITING_READS_FIELD_NUMBER: _ClassVar[int]
    DECISIONS_FIELD_NUMBER: _ClassVar[int]
    CLAIMS_FIELD_NUMBER: _ClassVar[int]
    prepared_parts: int
    overdue_parts: int
    oldest_age_s: float
    oldest_partition: int
    oldest_home: int
    waiting_commands: int
    waiting_reads: int
    decisions: int
    claims: int
    def __init__(self, prepared_parts: _Optional[int] = ..., overdue_parts: _Optional[int] = ..., oldest_age_s: _Optional[float] = ..., oldest_partition: _Optional[int] = ..., oldest_home: _Optional[int] = ..., waiting_commands: _Optional[int] = ..., waiting_reads: _Optional[int] = ..., decisions: _Optional[int] = ..., claims: _Optional[int] = ...) -> None: ...

class UnreachableNode(_message.Message):
    __slots__ = ("name", "address", "error")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    name: str
    address: str
    error: str
    def __init__(self, name: _Optional[str] = ..., address: _Optional[str] = ..., error: _Optional[str] = ...) -> None: ...

class UnhealthyReplica(_message.Message):
    __slots__ = ("partition", "health", "reason")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    HEALTH_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    partition: int
    health: ReplicaHealth
    reason: str
    def __init__(self, partition: _Optional[int] = ..., health: _Optional[_Union[ReplicaHealth, str]] = ..., reason: _Optional[str] = ...) -> None: ...

class StatusResponse(_message.Message):
    __slots__ = ("cluster_name", "cluster_id", "epoch", "nodes", "unavailable_partitions", "lost_partitions", "replication_factor", "is_settled", "moves", "health", "problems", "effective_replication_factor", "feature_level", "last_backup", "continuous_backup", "healing", "copies", "system_voters", "expiring_users", "history")
    CLUSTER_NAME_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    UNAVAILABLE_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    LOST_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    REPLICATION_FACTOR_FIELD_NUMBER: _ClassVar[int]
    IS_SETTLED_FIELD_NUMBER: _ClassVar[int]
    MOVES_FIELD_NUMBER: _ClassVar[int]
    HEALTH_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    EFFECTIVE_REPLICATION_FACTOR_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    LAST_BACKUP_FIELD_NUMBER: _ClassVar[int]
    CONTINUOUS_BACKUP_FIELD_NUMBER: _ClassVar[int]
    HEALING_FIELD_NUMBER: _ClassVar[int]
    COPIES_FIELD_NUMBER: _ClassVar[int]
    SYSTEM_VOTERS_FIELD_NUMBER: _ClassVar[int]
    EXPIRING_USERS_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    cluster_name: str
    cluster_id: str
    epoch: int
    nodes: _containers.RepeatedCompositeFieldContainer[NodeStatus]
    unavailable_partitions: _containers.RepeatedScalarFieldContainer[int]
    lost_partitions: _containers.RepeatedScalarFieldContainer[int]
    replication_factor: int
    is_settled: bool
    moves: _containers.RepeatedCompositeFieldContainer[Move]
    health: ClusterHealth
    problems: _containers.RepeatedCompositeFieldContainer[HealthProblem]
    effective_replication_factor: int
    feature_level: int
    last_backup: CompletedBackup
    continuous_backup: ContinuousBackup
    healing: Healing
    copies: _containers.RepeatedCompositeFieldContainer[ReplicaCopy]
    system_voters: _containers.RepeatedScalarFieldContainer[str]
    expiring_users: _containers.RepeatedCompositeFieldContainer[ExpiringUser]
    history: ChangeHistory
    def __init__(self, cluster_name: _Optional[str] = ..., cluster_id: _Optional[str] = ..., epoch: _Optional[int] = ..., nodes: _Optional[_Iterable[_Union[NodeStatus, _Mapping]]] = ..., unavailable_partitions: _Optional[_Iterable[int]] = ..., lost_partitions: _Optional[_Iterable[int]] = ..., replication_factor: _Optional[int] = ..., is_settled: bool = ..., moves: _Optional[_Iterable[_Union[Move, _Mapping]]] = ..., health: _Optional[_Union[ClusterHealth, str]] = ..., problems: _Optional[_Iterable[_Union[HealthProblem, _Mapping]]] = ..., effective_replication_factor: _Optional[int] = ..., feature_level: _Optional[int] = ..., last_backup: _Optional[_Union[CompletedBackup, _Mapping]] = ..., continuous_backup: _Optional[_Union[ContinuousBackup, _Mapping]] = ..., healing: _Optional[_Union[Healing, _Mapping]] = ..., copies: _Optional[_Iterable[_Union[ReplicaCopy, _Mapping]]] = ..., system_voters: _Optional[_Iterable[str]] = ..., expiring_users: _Optional[_Iterable[_Union[ExpiringUser, _Mapping]]] = ..., history: _Optional[_Union[ChangeHistory, _Mapping]] = ...) -> None: ...

class ChangeHistory(_message.Message):
    __slots__ = ("kept_s", "bytes_max", "partitions", "bytes", "largest_bytes", "reach_s", "shortest_partition")
    KEPT_S_FIELD_NUMBER: _ClassVar[int]
    BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    LARGEST_BYTES_FIELD_NUMBER: _ClassVar[int]
    REACH_S_FIELD_NUMBER: _ClassVar[int]
    SHORTEST_PARTITION_FIELD_NUMBER: _ClassVar[int]
    kept_s: int
    bytes_max: int
    partitions: int
    bytes: int
    largest_bytes: int
    reach_s: float
    shortest_partition: int
    def __init__(self, kept_s: _Optional[int] = ..., bytes_max: _Optional[int] = ..., partitions: _Optional[int] = ..., bytes: _Optional[int] = ..., largest_bytes: _Optional[int] = ..., reach_s: _Optional[float] = ..., shortest_partition: _Optional[int] = ...) -> None: ...

class ExpiringUser(_message.Message):
    __slots__ = ("name", "expires_in_s")
    NAME_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_IN_S_FIELD_NUMBER: _ClassVar[int]
    name: str
    expires_in_s: float
    def __init__(self, name: _Optional[str] = ..., expires_in_s: _Optional[float] = ...) -> None: ...

class ReplicaCopy(_message.Message):
    __slots__ = ("partition", "target", "source", "is_running", "bytes_done", "bytes_total", "bytes_per_s", "remaining_s", "attempts", "is_stalled", "reason", "message")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    TARGET_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    IS_RUNNING_FIELD_NUMBER: _ClassVar[int]
    BYTES_DONE_FIELD_NUMBER: _ClassVar[int]
    BYTES_TOTAL_FIELD_NUMBER: _ClassVar[int]
    BYTES_PER_S_FIELD_NUMBER: _ClassVar[int]
    REMAINING_S_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    IS_STALLED_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    partition: int
    target: str
    source: str
    is_running: bool
    bytes_done: int
    bytes_total: int
    bytes_per_s: int
    remaining_s: int
    attempts: int
    is_stalled: bool
    reason: str
    message: str
    def __init__(self, partition: _Optional[int] = ..., target: _Optional[str] = ..., source: _Optional[str] = ..., is_running: bool = ..., bytes_done: _Optional[int] = ..., bytes_total: _Optional[int] = ..., bytes_per_s: _Optional[int] = ..., remaining_s: _Optional[int] = ..., attempts: _Optional[int] = ..., is_stalled: bool = ..., reason: _Optional[str] = ..., message: _Optional[str] = ...) -> None: ...

class Healing(_message.Message):
    __slots__ = ("after_s", "waits")
    AFTER_S_FIELD_NUMBER: _ClassVar[int]
    WAITS_FIELD_NUMBER: _ClassVar[int]
    after_s: int
    waits: _containers.RepeatedCompositeFieldContainer[HealingWait]
    def __init__(self, after_s: _Optional[int] = ..., waits: _Optional[_Iterable[_Union[HealingWait, _Mapping]]] = ...) -> None: ...

class HealingWait(_message.Message):
    __slots__ = ("nodes", "reason", "message", "remaining_s", "is_blocked")
    NODES_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    REMAINING_S_FIELD_NUMBER: _ClassVar[int]
    IS_BLOCKED_FIELD_NUMBER: _ClassVar[int]
    nodes: _containers.RepeatedScalarFieldContainer[str]
    reason: str
    message: str
    remaining_s: float
    is_blocked: bool
    def __init__(self, nodes: _Optional[_Iterable[str]] = ..., reason: _Optional[str] = ..., message: _Optional[str] = ..., remaining_s: _Optional[float] = ..., is_blocked: bool = ...) -> None: ...

class HealthProblem(_message.Message):
    __slots__ = ("reason", "message")
    REASON_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    reason: str
    message: str
    def __init__(self, reason: _Optional[str] = ..., message: _Optional[str] = ...) -> None: ...

class Move(_message.Message):
    __slots__ = ("partition", "adding", "removing", "step", "bytes_done", "bytes_total")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    ADDING_FIELD_NUMBER: _ClassVar[int]
    REMOVING_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    BYTES_DONE_FIELD_NUMBER: _ClassVar[int]
    BYTES_TOTAL_FIELD_NUMBER: _ClassVar[int]
    partition: int
    adding: _containers.RepeatedScalarFieldContainer[str]
    removing: _containers.RepeatedScalarFieldContainer[str]
    step: MoveStep
    bytes_done: int
    bytes_total: int
    def __init__(self, partition: _Optional[int] = ..., adding: _Optional[_Iterable[str]] = ..., removing: _Optional[_Iterable[str]] = ..., step: _Optional[_Union[MoveStep, str]] = ..., bytes_done: _Optional[int] = ..., bytes_total: _Optional[int] = ...) -> None: ...

class ChangeRequest(_message.Message):
    __slots__ = ("operations", "dry_run")
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    operations: _containers.RepeatedCompositeFieldContainer[ClusterOperation]
    dry_run: bool
    def __init__(self, operations: _Optional[_Iterable[_Union[ClusterOperation, _Mapping]]] = ..., dry_run: bool = ...) -> None: ...

class ClusterOperation(_message.Message):
    __slots__ = ("decommission", "recommission", "remove", "cordon", "uncordon", "replication_factor", "add_nodes", "raise_feature_level", "heal_after_s", "maintenance", "history_s", "history_bytes")
    DECOMMISSION_FIELD_NUMBER: _ClassVar[int]
    RECOMMISSION_FIELD_NUMBER: _ClassVar[int]
    REMOVE_FIELD_NUMBER: _ClassVar[int]
    CORDON_FIELD_NUMBER: _ClassVar[int]
    UNCORDON_FIELD_NUMBER: _ClassVar[int]
    REPLICATION_FACTOR_FIELD_NUMBER: _ClassVar[int]
    ADD_NODES_FIELD_NUMBER: _ClassVar[int]
    RAISE_FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    HEAL_AFTER_S_FIELD_NUMBER: _ClassVar[int]
    MAINTENANCE_FIELD_NUMBER: _ClassVar[int]
    HISTORY_S_FIELD_NUMBER: _ClassVar[int]
    HISTORY_BYTES_FIELD_NUMBER: _ClassVar[int]
    decommission: str
    recommission: str
    remove: str
    cordon: str
    uncordon: str
    replication_factor: int
    add_nodes: int
    raise_feature_level: bool
    heal_after_s: int
    maintenance: Maintenance
    history_s: int
    history_bytes: int
    def __init__(self, decommission: _Optional[str] = ..., recommission: _Optional[str] = ..., remove: _Optional[str] = ..., cordon: _Optional[str] = ..., uncordon: _Optional[str] = ..., replication_factor: _Optional[int] = ..., add_nodes: _Optional[int] = ..., raise_feature_level: bool = ..., heal_after_s: _Optional[int] = ..., maintenance: _Optional[_Union[Maintenance, _Mapping]] = ..., history_s: _Optional[int] = ..., history_bytes: _Optional[int] = ...) -> None: ...

class Maintenance(_message.Message):
    __slots__ = ("node", "host", "on")
    NODE_FIELD_NUMBER: _ClassVar[int]
    HOST_FIELD_NUMBER: _ClassVar[int]
    ON_FIELD_NUMBER: _ClassVar[int]
    node: str
    host: str
    on: bool
    def __init__(self, node: _Optional[str] = ..., host: _Optional[str] = ..., on: bool = ...) -> None: ...

class ChangeResponse(_message.Message):
    __slots__ = ("epoch", "moves", "loads", "bytes", "seconds", "warnings", "replication_factor", "effective_replication_factor", "feature_level")
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    MOVES_FIELD_NUMBER: _ClassVar[int]
    LOADS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    SECONDS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    REPLICATION_FACTOR_FIELD_NUMBER: _ClassVar[int]
    EFFECTIVE_REPLICATION_FACTOR_FIELD_NUMBER: _ClassVar[int]
    FEATURE_LEVEL_FIELD_NUMBER: _ClassVar[int]
    epoch: int
    moves: _containers.RepeatedCompositeFieldContainer[PlannedMove]
    loads: _containers.RepeatedCompositeFieldContainer[NodeLoad]
    bytes: int
    seconds: float
    warnings: _containers.RepeatedScalarFieldContainer[str]
    replication_factor: int
    effective_replication_factor: int
    feature_level: int
    def __init__(self, epoch: _Optional[int] = ..., moves: _Optional[_Iterable[_Union[PlannedMove, _Mapping]]] = ..., loads: _Optional[_Iterable[_Union[NodeLoad, _Mapping]]] = ..., bytes: _Optional[int] = ..., seconds: _Optional[float] = ..., warnings: _Optional[_Iterable[str]] = ..., replication_factor: _Optional[int] = ..., effective_replication_factor: _Optional[int] = ..., feature_level: _Optional[int] = ...) -> None: ...

class PlannedMove(_message.Message):
    __slots__ = ("partition", "adding", "removing", "bytes")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    ADDING_FIELD_NUMBER: _ClassVar[int]
    REMOVING_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    partition: int
    adding: _containers.RepeatedScalarFieldContainer[str]
    removing: _containers.RepeatedScalarFieldContainer[str]
    bytes: int
    def __init__(self, partition: _Optional[int] = ..., adding: _Optional[_Iterable[str]] = ..., removing: _Optional[_Iterable[str]] = ..., bytes: _Optional[int] = ...) -> None: ...

class NodeLoad(_message.Message):
    __slots__ = ("name", "host", "zone", "replicas_before", "replicas_after", "leaders_before", "leaders_after", "bytes_before", "bytes_after")
    NAME_FIELD_NUMBER: _ClassVar[int]
    HOST_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_BEFORE_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_AFTER_FIELD_NUMBER: _ClassVar[int]
    LEADERS_BEFORE_FIELD_NUMBER: _ClassVar[int]
    LEADERS_AFTER_FIELD_NUMBER: _ClassVar[int]
    BYTES_BEFORE_FIELD_NUMBER: _ClassVar[int]
    BYTES_AFTER_FIELD_NUMBER: _ClassVar[int]
    name: str
    host: str
    zone: str
    replicas_before: int
    replicas_after: int
    leaders_before: int
    leaders_after: int
    bytes_before: int
    bytes_after: int
    def __init__(self, name: _Optional[str] = ..., host: _Optional[str] = ..., zone: _Optional[str] = ..., replicas_before: _Optional[int] = ..., replicas_after: _Optional[int] = ..., leaders_before: _Optional[int] = ..., leaders_after: _Optional[int] = ..., bytes_before: _Optional[int] = ..., bytes_after: _Optional[int] = ...) -> None: ...

class ScrubRequest(_message.Message):
    __slots__ = ("node", "bytes_per_s", "rebuild")
    NODE_FIELD_NUMBER: _ClassVar[int]
    BYTES_PER_S_FIELD_NUMBER: _ClassVar[int]
    REBUILD_FIELD_NUMBER: _ClassVar[int]
    node: str
    bytes_per_s: int
    rebuild: bool
    def __init__(self, node: _Optional[str] = ..., bytes_per_s: _Optional[int] = ..., rebuild: bool = ...) -> None: ...

class ScrubProgress(_message.Message):
    __slots__ = ("node", "groups_done", "groups_total", "records", "bytes", "seconds", "damage", "is_done", "unhealthy", "groups_uncounted", "groups_uncompared", "replicas_uncompared", "comparison_failing_s")
    NODE_FIELD_NUMBER: _ClassVar[int]
    GROUPS_DONE_FIELD_NUMBER: _ClassVar[int]
    GROUPS_TOTAL_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    SECONDS_FIELD_NUMBER: _ClassVar[int]
    DAMAGE_FIELD_NUMBER: _ClassVar[int]
    IS_DONE_FIELD_NUMBER: _ClassVar[int]
    UNHEALTHY_FIELD_NUMBER: _ClassVar[int]
    GROUPS_UNCOUNTED_FIELD_NUMBER: _ClassVar[int]
    GROUPS_UNCOMPARED_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_UNCOMPARED_FIELD_NUMBER: _ClassVar[int]
    COMPARISON_FAILING_S_FIELD_NUMBER: _ClassVar[int]
    node: str
    groups_done: int
    groups_total: int
    records: int
    bytes: int
    seconds: float
    damage: _containers.RepeatedCompositeFieldContainer[Damage]
    is_done: bool
    unhealthy: _containers.RepeatedCompositeFieldContainer[UnhealthyReplica]
    groups_uncounted: int
    groups_uncompared: int
    replicas_uncompared: int
    comparison_failing_s: float
    def __init__(self, node: _Optional[str] = ..., groups_done: _Optional[int] = ..., groups_total: _Optional[int] = ..., records: _Optional[int] = ..., bytes: _Optional[int] = ..., seconds: _Optional[float] = ..., damage: _Optional[_Iterable[_Union[Damage, _Mapping]]] = ..., is_done: bool = ..., unhealthy: _Optional[_Iterable[_Union[UnhealthyReplica, _Mapping]]] = ..., groups_uncounted: _Optional[int] = ..., groups_uncompared: _Optional[int] = ..., replicas_uncompared: _Optional[int] = ..., comparison_failing_s: _Optional[float] = ...) -> None: ...

class BeginPurgeRequest(_message.Message):
    __slots__ = ("dry_run",)
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    dry_run: bool
    def __init__(self, dry_run: bool = ...) -> None: ...

class PurgePlan(_message.Message):
    __slots__ = ("nodes", "history_changes", "lagging_watchers", "token")
    class LaggingWatchersEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    NODES_FIELD_NUMBER: _ClassVar[int]
    HISTORY_CHANGES_FIELD_NUMBER: _ClassVar[int]
    LAGGING_WATCHERS_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    nodes: int
    history_changes: int
    lagging_watchers: _containers.ScalarMap[str, int]
    token: bytes
    def __init__(self, nodes: _Optional[int] = ..., history_changes: _Optional[int] = ..., lagging_watchers: _Optional[_Mapping[str, int]] = ..., token: _Optional[bytes] = ...) -> None: ...

class ContinuePurgeRequest(_message.Message):
    __slots__ = ("token",)
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    token: bytes
    def __init__(self, token: _Optional[bytes] = ...) -> None: ...

class PurgeProgress(_message.Message):
    __slots__ = ("stage", "stages", "activity", "share_done", "waiting_for", "is_done", "token")
    STAGE_FIELD_NUMBER: _ClassVar[int]
    STAGES_FIELD_NUMBER: _ClassVar[int]
    ACTIVITY_FIELD_NUMBER: _ClassVar[int]
    SHARE_DONE_FIELD_NUMBER: _ClassVar[int]
    WAITING_FOR_FIELD_NUMBER: _ClassVar[int]
    IS_DONE_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    stage: int
    stages: int
    activity: str
    share_done: float
    waiting_for: _containers.RepeatedScalarFieldContainer[str]
    is_done: bool
    token: bytes
    def __init__(self, stage: _Optional[int] = ..., stages: _Optional[int] = ..., activity: _Optional[str] = ..., share_done: _Optional[float] = ..., waiting_for: _Optional[_Iterable[str]] = ..., is_done: bool = ..., token: _Optional[bytes] = ...) -> None: ...

class Damage(_message.Message):
    __slots__ = ("partition", "is_node_record", "description", "action", "is_elsewhere")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    IS_NODE_RECORD_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTION_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    IS_ELSEWHERE_FIELD_NUMBER: _ClassVar[int]
    partition: int
    is_node_record: bool
    description: str
    action: str
    is_elsewhere: bool
    def __init__(self, partition: _Optional[int] = ..., is_node_record: bool = ..., description: _Optional[str] = ..., action: _Optional[str] = ..., is_elsewhere: bool = ...) -> None: ...

class ExplainRequest(_message.Message):
    __slots__ = ("key",)
    KEY_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    def __init__(self, key: _Optional[bytes] = ...) -> None: ...

class ExplainedEntry(_message.Message):
    __slots__ = ("name", "value")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    name: str
    value: bytes
    def __init__(self, name: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...

class ExplainResponse(_message.Message):
    __slots__ = ("hash", "partition", "replicas", "leader", "exists", "version", "create_version", "value_bytes", "indexes", "topology_epoch")
    HASH_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    EXISTS_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    CREATE_VERSION_FIELD_NUMBER: _ClassVar[int]
    VALUE_BYTES_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    TOPOLOGY_EPOCH_FIELD_NUMBER: _ClassVar[int]
    hash: int
    partition: int
    replicas: _containers.RepeatedScalarFieldContainer[str]
    leader: str
    exists: bool
    version: int
    create_version: int
    value_bytes: int
    indexes: _containers.RepeatedCompositeFieldContainer[ExplainedEntry]
    topology_epoch: int
    def __init__(self, hash: _Optional[int] = ..., partition: _Optional[int] = ..., replicas: _Optional[_Iterable[str]] = ..., leader: _Optional[str] = ..., exists: bool = ..., version: _Optional[int] = ..., create_version: _Optional[int] = ..., value_bytes: _Optional[int] = ..., indexes: _Optional[_Iterable[_Union[ExplainedEntry, _Mapping]]] = ..., topology_epoch: _Optional[int] = ...) -> None: ...

class ActivityRequest(_message.Message):
    __slots__ = ("limit",)
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    limit: int
    def __init__(self, limit: _Optional[int] = ...) -> None: ...

class ActivityResponse(_message.Message):
    __slots__ = ("nodes", "silent_nodes", "slow_requests", "hot_keys", "heavy_callers")
    NODES_FIELD_NUMBER: _ClassVar[int]
    SILENT_NODES_FIELD_NUMBER: _ClassVar[int]
    SLOW_REQUESTS_FIELD_NUMBER: _ClassVar[int]
    HOT_KEYS_FIELD_NUMBER: _ClassVar[int]
    HEAVY_CALLERS_FIELD_NUMBER: _ClassVar[int]
    nodes: _containers.RepeatedCompositeFieldContainer[NodeActivity]
    silent_nodes: _containers.RepeatedCompositeFieldContainer[SilentNode]
    slow_requests: _containers.RepeatedCompositeFieldContainer[SlowRequest]
    hot_keys: _containers.RepeatedCompositeFieldContainer[HotKey]
    heavy_callers: _containers.RepeatedCompositeFieldContainer[HeavyCaller]
    def __init__(self, nodes: _Optional[_Iterable[_Union[NodeActivity, _Mapping]]] = ..., silent_nodes: _Optional[_Iterable[_Union[SilentNode, _Mapping]]] = ..., slow_requests: _Optional[_Iterable[_Union[SlowRequest, _Mapping]]] = ..., hot_keys: _Optional[_Iterable[_Union[HotKey, _Mapping]]] = ..., heavy_callers: _Optional[_Iterable[_Union[HeavyCaller, _Mapping]]] = ...) -> None: ...

class SilentNode(_message.Message):
    __slots__ = ("name", "is_outdated")
    NAME_FIELD_NUMBER: _ClassVar[int]
    IS_OUTDATED_FIELD_NUMBER: _ClassVar[int]
    name: str
    is_outdated: bool
    def __init__(self, name: _Optional[str] = ..., is_outdated: bool = ...) -> None: ...

class NodeActivity(_message.Message):
    __slots__ = ("name", "uptime_s", "operations", "errors", "latency_bounds_s", "latency_counts", "keys", "stored_bytes", "disk_bytes", "slow_requests", "slow_request_s", "sync_s", "descriptors", "descriptors_max")
    NAME_FIELD_NUMBER: _ClassVar[int]
    UPTIME_S_FIELD_NUMBER: _ClassVar[int]
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    ERRORS_FIELD_NUMBER: _ClassVar[int]
    LATENCY_BOUNDS_S_FIELD_NUMBER: _ClassVar[int]
    LATENCY_COUNTS_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    STORED_BYTES_FIELD_NUMBER: _ClassVar[int]
    DISK_BYTES_FIELD_NUMBER: _ClassVar[int]
    SLOW_REQUESTS_FIELD_NUMBER: _ClassVar[int]
    SLOW_REQUEST_S_FIELD_NUMBER: _ClassVar[int]
    SYNC_S_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTORS_FIELD_NUMBER: _ClassVar[int]
    DESCRIPTORS_MAX_FIELD_NUMBER: _ClassVar[int]
    name: str
    uptime_s: float
    operations: int
    errors: int
    latency_bounds_s: _containers.RepeatedScalarFieldContainer[float]
    latency_counts: _containers.RepeatedScalarFieldContainer[int]
    keys: int
    stored_bytes: int
    disk_bytes: int
    slow_requests: int
    slow_request_s: float
    sync_s: float
    descriptors: int
    descriptors_max: int
    def __init__(self, name: _Optional[str] = ..., uptime_s: _Optional[float] = ..., operations: _Optional[int] = ..., errors: _Optional[int] = ..., latency_bounds_s: _Optional[_Iterable[float]] = ..., latency_counts: _Optional[_Iterable[int]] = ..., keys: _Optional[int] = ..., stored_bytes: _Optional[int] = ..., disk_bytes: _Optional[int] = ..., slow_requests: _Optional[int] = ..., slow_request_s: _Optional[float] = ..., sync_s: _Optional[float] = ..., descriptors: _Optional[int] = ..., descriptors_max: _Optional[int] = ...) -> None: ...

class RequestStages(_message.Message):
    __slots__ = ("queue_s", "forward_s", "append_s", "sync_s", "apply_s", "other_s")
    QUEUE_S_FIELD_NUMBER: _ClassVar[int]
    FORWARD_S_FIELD_NUMBER: _ClassVar[int]
    APPEND_S_FIELD_NUMBER: _ClassVar[int]
    SYNC_S_FIELD_NUMBER: _ClassVar[int]
    APPLY_S_FIELD_NUMBER: _ClassVar[int]
    OTHER_S_FIELD_NUMBER: _ClassVar[int]
    queue_s: float
    forward_s: float
    append_s: float
    sync_s: float
    apply_s: float
    other_s: float
    def __init__(self, queue_s: _Optional[float] = ..., forward_s: _Optional[float] = ..., append_s: _Optional[float] = ..., sync_s: _Optional[float] = ..., apply_s: _Optional[float] = ..., other_s: _Optional[float] = ...) -> None: ...

class SlowRequest(_message.Message):
    __slots__ = ("node", "age_s", "method", "caller", "key", "is_key_hidden", "reason", "duration_s", "stages", "leader", "index", "matches")
    NODE_FIELD_NUMBER: _ClassVar[int]
    AGE_S_FIELD_NUMBER: _ClassVar[int]
    METHOD_FIELD_NUMBER: _ClassVar[int]
    CALLER_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    IS_KEY_HIDDEN_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    DURATION_S_FIELD_NUMBER: _ClassVar[int]
    STAGES_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    MATCHES_FIELD_NUMBER: _ClassVar[int]
    node: str
    age_s: float
    method: str
    caller: str
    key: bytes
    is_key_hidden: bool
    reason: str
    duration_s: float
    stages: RequestStages
    leader: str
    index: str
    matches: int
    def __init__(self, node: _Optional[str] = ..., age_s: _Optional[float] = ..., method: _Optional[str] = ..., caller: _Optional[str] = ..., key: _Optional[bytes] = ..., is_key_hidden: bool = ..., reason: _Optional[str] = ..., duration_s: _Optional[float] = ..., stages: _Optional[_Union[RequestStages, _Mapping]] = ..., leader: _Optional[str] = ..., index: _Optional[str] = ..., matches: _Optional[int] = ...) -> None: ...

class HotKey(_message.Message):
    __slots__ = ("key", "reads_per_s", "writes_per_s")
    KEY_FIELD_NUMBER: _ClassVar[int]
    READS_PER_S_FIELD_NUMBER: _ClassVar[int]
    WRITES_PER_S_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    reads_per_s: float
    writes_per_s: float
    def __init__(self, key: _Optional[bytes] = ..., reads_per_s: _Optional[float] = ..., writes_per_s: _Optional[float] = ...) -> None: ...

class HeavyCaller(_message.Message):
    __slots__ = ("caller", "operations_per_s")
    CALLER_FIELD_NUMBER: _ClassVar[int]
    OPERATIONS_PER_S_FIELD_NUMBER: _ClassVar[int]
    caller: str
    operations_per_s: float
    def __init__(self, caller: _Optional[str] = ..., operations_per_s: _Optional[float] = ...) -> None: ...

class CompletedBackup(_message.Message):
    __slots__ = ("name", "completed_at_ms", "records", "bytes")
    NAME_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_AT_MS_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    name: str
    completed_at_ms: int
    records: int
    bytes: int
    def __init__(self, name: _Optional[str] = ..., completed_at_ms: _Optional[int] = ..., records: _Optional[int] = ..., bytes: _Optional[int] = ...) -> None: ...

class ContinuousBackup(_message.Message):
    __slots__ = ("last_point_ms", "is_standby", "standby_point_ms", "slots")
    LAST_POINT_MS_FIELD_NUMBER: _ClassVar[int]
    IS_STANDBY_FIELD_NUMBER: _ClassVar[int]
    STANDBY_POINT_MS_FIELD_NUMBER: _ClassVar[int]
    SLOTS_FIELD_NUMBER: _ClassVar[int]
    last_point_ms: int
    is_standby: bool
    standby_point_ms: int
    slots: _containers.RepeatedCompositeFieldContainer[BackupSlot]
    def __init__(self, last_point_ms: _Optional[int] = ..., is_standby: bool = ..., standby_point_ms: _Optional[int] = ..., slots: _Optional[_Iterable[_Union[BackupSlot, _Mapping]]] = ...) -> None: ...

class BackupSlot(_message.Message):
    __slots__ = ("name", "last_point_ms", "bytes", "journal")
    NAME_FIELD_NUMBER: _ClassVar[int]
    LAST_POINT_MS_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    JOURNAL_FIELD_NUMBER: _ClassVar[int]
    name: str
    last_point_ms: int
    bytes: int
    journal: str
    def __init__(self, name: _Optional[str] = ..., last_point_ms: _Optional[int] = ..., bytes: _Optional[int] = ..., journal: _Optional[str] = ...) -> None: ...
