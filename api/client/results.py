"""The results of client methods, as frozen dataclasses.

The fields have the names and meanings of those in api/proto/ringhold/v1, except that nodes are referred to by name.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, StrEnum
from typing import Any, Generic, NamedTuple

from typing_extensions import TypeVar

from ...ring.node import NodeDescriptor
from .._internal.indexes.index_values import CompoundValue, IndexValue, decode_index_value
from ..errors import RingholdError

Value = TypeVar("Value", default=bytes, covariant=True)  # noqa: PLC0105 (programs see the name)
"""The type of `Record.value`: bytes, unless a codec has decoded it."""

Key = TypeVar("Key", default=bytes, covariant=True)  # noqa: PLC0105 (programs see the name)
"""The type of `Record.key`: bytes, unless a collection has a `key_type`."""


@dataclass(frozen=True, slots=True)
class Record(Generic[Value, Key]):
    """A key with its value and index entries.

    `version` and `create_version` are the revisions of the partition at the last change and at the creation of the key.
    `indexes` maps the name of each index to the record's values, in the order in which they were set.

    `stale` is true if the record comes from a read with consistency="stale". Then it includes every write that was
    acknowledged at least `behind_ms` before the call. `behind_ms` is None if the replica does not know how far it is
    behind, and 0 if `stale` is false.

    `ttl_s` is the time from the read until the record expires, None if it does not.
    """

    key: Key
    value: Value
    version: int
    create_version: int
    indexes: Mapping[str, list[bytes]] = field(default_factory=dict)
    stale: bool = False
    behind_ms: int | None = 0
    ttl_s: float | None = None

    @property
    def decoded_indexes(self) -> dict[str, list[IndexValue | CompoundValue]]:
        """`indexes` with the values that `decode_index_value` returns."""
        return {name: list(map(decode_index_value, values)) for name, values in self.indexes.items()}


Found = TypeVar("Found", bound=Record[Any] | None, default=Record, covariant=True)  # noqa: PLC0105 (programs see the name)
"""The type of `Match.record`: `Record`, or None if the query was made with with_records=False."""


@dataclass(frozen=True, slots=True)
class Match(Generic[Found]):
    """A key that a query found under `index_value`. `record` is None if the query was made with with_records=False.

    `stale` and `behind_ms` are those of the page; see `Record`.
    """

    key: bytes
    index_value: bytes
    record: Found
    stale: bool = False
    behind_ms: int | None = 0

    @property
    def decoded_index_value(self) -> IndexValue | CompoundValue:
        """The value that `decode_index_value` returns, such as a number."""
        return decode_index_value(self.index_value)


class ValueCount(NamedTuple):
    """A decoded index value, None for null, and the number of matches that have it."""

    value: IndexValue | CompoundValue | None
    matches: int


class WithPrevious(NamedTuple):
    """The result of a mutation with return_previous=True: what it returns otherwise, and the record before it."""

    result: int
    previous: Record | None


class Holder(NamedTuple):
    """The holder of a lock or the leader of an election, with its fencing token."""

    name: bytes
    token: int


class ChangeKind(StrEnum):
    """What has happened to a record. An increment or a patch is a SET."""

    SET = "set"
    DELETE = "delete"
    EXPIRE = "expire"


@dataclass(frozen=True, slots=True)
class Change(Generic[Value, Key]):
    """What a watch reports. `version` is the revision of the `partition`.

    `record` is None unless the kind is SET. `previous` is None if there was no record, or if it was not requested.
    """

    kind: ChangeKind
    key: Key
    partition: int
    version: int
    record: Record[Value, Key] | None
    previous: Record[Value, Key] | None


@dataclass(frozen=True, slots=True)
class IndexSize:
    """The number of entries of an index, and their size in one replica before compression."""

    entries: int
    size_bytes: int


@dataclass(frozen=True, slots=True)
class NodeWork:
    """One answer of a node to a query, and the time from the gateway's request to it."""

    node: str
    partitions: int
    examined: int
    matches: int
    elapsed_ms: float


@dataclass(frozen=True, slots=True)
class QueryExplanation:
    """How the first page of a query was found.

    `route` is CLAIM for a lookup of a unique value, ONE_PARTITION for a hash tag, or ALL_PARTITIONS.

    `fields` are those of a declared index. Each of `partitions` has read `ranges` of index values. The gateway has
    waited `gather_ms` for the `nodes`, and built the page in `merge_ms`. For a user who may not read all keys, `nodes`
    is empty, and `examined` and the times are 0.

    `index` is the one that `query` has chosen, and empty if it scans. If the branches of an `$or` have their own,
    `indexes` has all of them. `advice` may say how it could read less, and why it uses no index.
    `sorted_by` is the order if the nodes have sorted, and `skipped` the number of matches before the offset.
    """

    fields: tuple[str, ...]
    ranges: int
    partitions: int
    matches: int
    examined: int
    nodes: tuple[NodeWork, ...]
    gather_ms: float
    merge_ms: float
    route: str = "ALL_PARTITIONS"
    index: str = ""
    advice: str = ""
    indexes: tuple[str, ...] = ()
    sorted_by: tuple[str, ...] = ()
    skipped: int = 0


class RequestOutcome(Enum):
    """The final outcome of a mutation request."""

    APPLIED = "applied"
    """The request was applied, exactly once."""

    ABORTED = "aborted"
    """The request was not applied and never will be."""

    UNKNOWN = "unknown"
    """The request is too old: its outcome is no longer stored. It will not be applied from now on."""


@dataclass(frozen=True, slots=True)
class MutationResult:
    """The result of one mutation.

    `version` is the version that it created, 0 for a Delete of a key that did not exist. `existed` says whether the key
    existed before. `number` is the new number after an Increment. `error` says why the mutation changed nothing, for
    example ConditionNotMet.
    """

    version: int
    existed: bool
    number: int = 0
    error: RingholdError | None = None


@dataclass(frozen=True, slots=True)
class Resolution:
    """The answer of `Client.resolve`. `results` is empty unless the outcome is APPLIED.

    For a single mutation it has one result. For a mutation of a batch it has the results of the whole command: all
    mutations in the same partition that use the request_id of the batch, at most 96.

    For a transaction, `succeeded` says whether its comparisons held. If its last result has an error, it has changed
    nothing.
    """

    outcome: RequestOutcome
    results: tuple[MutationResult, ...] = ()
    succeeded: bool | None = None


@dataclass(frozen=True, slots=True)
class TransactionResult(Generic[Value]):
    """Whether all comparisons held, and the result of each operation that was executed.

    That of a Get is a Record or None, that of an Increment the new number, that of other mutations a version.
    """

    succeeded: bool
    results: tuple[Record[Value] | int | None, ...]


@dataclass(frozen=True, slots=True)
class Node(NodeDescriptor):
    """A node of the cluster, as the answering node knows it.

    `state` comes from the topology: JOINING, NORMAL, LEAVING or REMOVED. `liveness` comes from gossip: ALIVE, SUSPECT,
    DEAD or LEFT. Either is UNSPECIFIED if it is unknown. A `cordoned` node keeps its replicas and gets no new ones.
    A `vacated` one was dead for so long that its replicas were given to others. One `in_maintenance` is never vacated.
    """

    state: str
    liveness: str
    cordoned: bool = False
    vacated: bool = False
    in_maintenance: bool = False


@dataclass(frozen=True, slots=True)
class Partition:
    """The replicas of a partition.

    `replicas` and `leader` are names of nodes; the first replica is the preferred leader. `leader` is None and
    `log_time_ms` is 0 if they are unknown to the node that answered. The leader was elected in `term`, and the node
    learned of it `leader_age_ms` before the answer.
    """

    number: int
    replicas: tuple[str, ...]
    leader: str | None
    log_time_ms: int
    term: int = 0
    leader_age_ms: int | None = None


@dataclass(frozen=True, slots=True)
class ClusterTopology:
    """The nodes and the partitions of the cluster. The index in `partitions` is the partition number."""

    cluster_name: str
    cluster_id: str
    epoch: int
    replication_factor: int
    nodes: tuple[Node, ...]
    partitions: tuple[Partition, ...]


@dataclass(frozen=True, slots=True)
class UnhealthyReplica:
    """A replica that can't serve until it is rebuilt. `partition` is None for the system group.

    `health` is DAMAGED (waits for a snapshot), INSTALLING (receives one) or GONE (will be replaced by a new replica).
    """

    partition: int | None
    health: str
    reason: str


@dataclass(frozen=True, slots=True)
class UnreachableNode:
    """A node that another node is not connected to. `error` is empty if the other node is the one that dials."""

    name: str
    address: str
    error: str


@dataclass(frozen=True, slots=True)
class OutcomeTables:
    """The stored outcomes of recent requests in the partitions of a node. `bytes` counts from feature level 2 on.

    The table of `fullest_partition` uses `fullest_ratio` of its limits; from 0.5 on, requests may fail with
    DEDUPE_FULL. `largest_user` holds most of it. The name is empty if less than a quarter is used.
    """

    count: int = 0
    bytes: int = 0
    fullest_ratio: float = 0.0
    fullest_partition: int = 0
    largest_user: str = ""


@dataclass(frozen=True, slots=True)
class WaitingTransactions:
    """What transactions hold in the partitions that a node leads, and what waits for their locks.

    `overdue_parts` are those of the `prepared_parts` that have locked their keys for five seconds. If there is a part,
    the oldest is in `oldest_partition`, and the partition `oldest_home` decides it. `decisions` are those whose parts
    are not known to be finished. `claims` counts the values of unique indexes.
    """

    prepared_parts: int = 0
    overdue_parts: int = 0
    oldest_age_s: float = 0.0
    oldest_partition: int = 0
    oldest_home: int = 0
    waiting_commands: int = 0
    waiting_reads: int = 0
    decisions: int = 0
    claims: int = 0


@dataclass(frozen=True, slots=True)
class NodeStatus:
    """The health and the load of a node. If it is not `reachable`, the other fields have no meaning.

    `keys` and `bytes` count the records of the partitions that the node leads. `leadership_blockers` has the reasons
    why the node does not accept leaderships, such as "disk full". `scrub_age_s` is the time since the last complete
    scrub, None if there was none; `damage_found` counts the damaged records since the process started.
    `unreachable` has the nodes that this node is not connected to. `certificate_expires_in_s` is None without TLS;
    `insecure` is true if other machines can connect without TLS. `feature_level_max` is the highest feature level that
    its release supports, 0 if the node that was asked does not report levels. `outcomes` and `transactions` are
    None if either node has a release that does not report them.
    """

    node: Node
    reachable: bool
    partitions_led: int
    replicas: int
    keys: int
    bytes: int
    engine: str
    version: str
    uptime_s: float
    leadership_blockers: tuple[str, ...] = ()
    unhealthy: tuple[UnhealthyReplica, ...] = ()
    scrub_age_s: float | None = None
    damage_found: int = 0
    unreachable: tuple[UnreachableNode, ...] = ()
    certificate_expires_in_s: float | None = None
    insecure: bool = False
    feature_level_max: int = 0
    outcomes: OutcomeTables | None = None
    transactions: WaitingTransactions | None = None


@dataclass(frozen=True, slots=True)
class Move:
    """A group whose replicas are moving to other nodes. `partition` is None for the system group.

    `adding` and `removing` are names of nodes. `step` is WAITING (queued), COPYING (the new replicas install a snapshot
    or catch up), REMOVING (the new replicas vote, the old ones are being removed) or UNKNOWN (the leader did not
    answer). `bytes_total` is an estimate.
    """

    partition: int | None
    adding: tuple[str, ...]
    removing: tuple[str, ...]
    step: str
    bytes_done: int = 0
    bytes_total: int = 0


@dataclass(frozen=True, slots=True)
class ReplicaCopy:
    """A snapshot that the node `target` receives from `source`, or waits for. `partition` is None for the system group.

    `bytes_total` and `remaining_s` are estimates; the time is None unless the copy is moving. It `is_stalled` after a
    minute without progress, and from the third of its `attempts` on. `reason` says for programs what holds it up, such
    as "NO_ROOM", and `message` for people. Both are empty if nothing does.
    """

    partition: int | None
    target: str
    source: str
    is_running: bool = False
    bytes_done: int = 0
    bytes_total: int = 0
    bytes_per_s: int = 0
    remaining_s: int | None = None
    attempts: int = 0
    is_stalled: bool = False
    reason: str = ""
    message: str = ""


@dataclass(frozen=True, slots=True)
class HealthProblem:
    """A reason why the cluster is not healthy. `reason` is for programs, such as "NODE_DOWN", `message` for people."""

    reason: str
    message: str


@dataclass(frozen=True, slots=True)
class HealingWait:
    """Why `nodes` keep their replicas although they are dead, or have none although they are back.

    `reason` is for programs, such as "NOT_DUE" or "NO_ROOM"; docs/operate/healing.md lists them. `remaining_s` is None
    if no time is running. If `is_blocked`, the time is over, and the cluster can't act until the reason is gone.
    """

    nodes: tuple[str, ...]
    reason: str
    message: str
    remaining_s: float | None = None
    is_blocked: bool = False


@dataclass(frozen=True, slots=True)
class Healing:
    """The replicas of a node that has been dead for `after_s` are rebuilt on others. 0 means never."""

    after_s: int = 0
    waits: tuple[HealingWait, ...] = ()


@dataclass(frozen=True, slots=True)
class CompletedBackup:
    """A backup as its client has reported it. `completed_at_ms` counts from the Unix epoch, by that client's clock."""

    name: str
    completed_at_ms: int
    records: int
    bytes: int


@dataclass(frozen=True, slots=True)
class BackupSlot:
    """One destination of a continuous backup. The nodes keep at most `bytes` of changes for it, in each replica."""

    name: str
    last_point_ms: int
    bytes: int


@dataclass(frozen=True, slots=True)
class ContinuousBackup:
    """The times of points since the Unix epoch, by the clock of `ringhold backup follow`.

    `last_point_ms` is the last point of this cluster that was stored, or 0 if it is not followed. `standby_point_ms` is
    the last one that a standby has received whole, or 0 while it is being filled.
    """

    last_point_ms: int = 0
    is_standby: bool = False
    standby_point_ms: int = 0
    slots: tuple[BackupSlot, ...] = ()


@dataclass(frozen=True, slots=True)
class ClusterStatus:
    """The health and the load of the cluster and its nodes.

    `unavailable_partitions` have no reachable leader. `lost_partitions` are those of them that have no healthy replica
    on any node. `is_settled` is true if all replicas are on their target nodes and no node is JOINING or LEAVING;
    otherwise `moves` has the groups that are still moving. `copies` has the snapshots of moves, repairs and returning
    nodes: the stalled ones first, then the running ones.

    `health` is HEALTHY, DEGRADED (all keys can be read and written, but the cluster tolerates fewer failures than
    configured), NOT_SERVING (some keys can't be read or written) or UNSPECIFIED. `problems` has the reasons, the most
    severe first. `effective_replication_factor` is the number of working replicas of the partition that has the fewest.
    `feature_level` determines which features the cluster uses; 0 if the node that was asked does not report it.
    `last_backup` is None if none is known, and `healing` if the node that was asked has a release without it.
    `continuous_backup` is None if the cluster is neither followed nor a standby.
    """

    cluster_name: str
    cluster_id: str
    epoch: int
    nodes: tuple[NodeStatus, ...]
    unavailable_partitions: tuple[int, ...]
    lost_partitions: tuple[int, ...] = ()
    replication_factor: int = 0
    is_settled: bool = False
    moves: tuple[Move, ...] = ()
    health: str = "UNSPECIFIED"
    problems: tuple[HealthProblem, ...] = ()
    effective_replication_factor: int = 0
    feature_level: int = 0
    last_backup: CompletedBackup | None = None
    healing: Healing | None = None
    continuous_backup: ContinuousBackup | None = None
    copies: tuple[ReplicaCopy, ...] = ()


@dataclass(frozen=True, slots=True)
class PlannedMove:
    """A group whose replicas will move. `partition` is None for the system group.

    `adding` and `removing` are names of nodes. `bytes` is the amount copied to all of `adding` together.
    """

    partition: int | None
    adding: tuple[str, ...]
    removing: tuple[str, ...]
    bytes: int


@dataclass(frozen=True, slots=True)
class NodeLoad:
    """The replicas, preferred leaderships and bytes of a node before and after a change."""

    name: str
    host: str
    zone: str
    replicas_before: int
    replicas_after: int
    leaders_before: int
    leaders_after: int
    bytes_before: int
    bytes_after: int


@dataclass(frozen=True, slots=True)
class ClusterChange:
    """The effect of a cluster change.

    `epoch` is that of the changed topology; in a dry run, the current one. `bytes` are copied in total, which takes at
    least `seconds` at the configured snapshot rate (0 if it is unlimited). `warnings` are for people: goals that the
    new topology does not reach. `effective_replication_factor` is the number of replicas of the partition that has the
    fewest after the change, and `feature_level` the level after it.
    """

    epoch: int
    moves: tuple[PlannedMove, ...]
    loads: tuple[NodeLoad, ...]
    bytes: int
    seconds: float
    warnings: tuple[str, ...]
    replication_factor: int = 0
    effective_replication_factor: int = 0
    feature_level: int = 0


@dataclass(frozen=True, slots=True)
class NodeActivity:
    """What a node has served since its process started. A batch counts once for each of its `operations`.

    `latency_counts` has the requests up to each of `latency_bounds_s` and above the one before, then the longer ones.
    `keys` and `stored_bytes` count the partitions that it leads. `sync_s` is the median of its latest syncs.
    """

    name: str
    uptime_s: float
    operations: int
    errors: int
    latency_bounds_s: tuple[float, ...]
    latency_counts: tuple[int, ...]
    keys: int
    stored_bytes: int
    disk_bytes: int
    slow_requests: int
    slow_request_s: float
    sync_s: float
    descriptors: int
    descriptors_max: int


@dataclass(frozen=True, slots=True)
class SilentNode:
    """A node that has not reported its activity. If it `is_outdated`, its release can't."""

    name: str
    is_outdated: bool


@dataclass(frozen=True, slots=True)
class RequestStages:
    """Where the time of a request went. See docs/operate/diagnose.md."""

    queue_s: float
    forward_s: float
    append_s: float
    sync_s: float
    apply_s: float
    other_s: float


@dataclass(frozen=True, slots=True)
class SlowRequest:
    """A request that ended `age_s` ago at the gateway `node`. `key` is empty if it has none, or `is_key_hidden`."""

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


@dataclass(frozen=True, slots=True)
class HotKey:
    """The first 256 bytes of a key with many operations."""

    key: bytes
    reads_per_s: float
    writes_per_s: float


@dataclass(frozen=True, slots=True)
class HeavyCaller:
    """A user with many operations, or a host if there are no users."""

    caller: str
    operations_per_s: float


@dataclass(frozen=True, slots=True)
class ClusterActivity:
    """What the nodes are busy with. The newest or the busiest come first. All lists lack the `silent_nodes`."""

    nodes: tuple[NodeActivity, ...]
    silent_nodes: tuple[SilentNode, ...]
    slow_requests: tuple[SlowRequest, ...]
    hot_keys: tuple[HotKey, ...]
    heavy_callers: tuple[HeavyCaller, ...]


@dataclass(frozen=True, slots=True)
class Explanation:
    """Where a key is stored, and the size and versions of its record.

    `hash` is the 64-bit XXH3 hash of the key. `replicas` and `leader` are names of nodes; the first replica is the
    preferred leader, and `leader` is None if it is unknown. If `exists` is false, the fields after it are empty.
    `indexes` has the explicit entries and those of declared indexes.
    """

    key: bytes
    hash: int
    partition: int
    replicas: tuple[str, ...]
    leader: str | None
    exists: bool
    version: int
    create_version: int
    value_bytes: int
    indexes: Mapping[str, list[bytes]]
    topology_epoch: int
