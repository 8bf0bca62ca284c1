"""The results of client methods, as frozen dataclasses.

The fields have the names and meanings of those in api/proto/ringhold/v1, except that nodes are referred to by name.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from enum import Enum, StrEnum
from typing import Any, Generic, NamedTuple, TypeVar

from google.protobuf.message import Message

from ...core.language.indexes.index_values import CompoundValue, IndexValue, decode_index_value
from ...ring.node import NodeDescriptor
from ..errors import RingholdError

Value = TypeVar("Value", default=bytes, covariant=True)  # noqa: PLC0105 (the name is public)
"""The type of `Record.value`: bytes, unless a codec has decoded it."""

Key = TypeVar("Key", default=bytes, covariant=True)  # noqa: PLC0105 (the name is public)
"""The type of `Record.key`: bytes, unless a collection has a `key_type`."""


@dataclass(frozen=True, slots=True)
class Record(Generic[Value, Key]):
    """A key with its value, index entries and metadata.

    * `version`, `create_version`: the partition's revision when the record was last changed, and when it was created.
    * `indexes`: maps each index name to the record's values, in the order in which they were set.
    * `stale`: whether the record was read with `consistency="stale"`.
    * `behind_ms`: the replication lag. The record includes every write acknowledged at least this long before the call.
      It is None if the replica does not know its lag, and 0 if `stale` is false.
    * `ttl_s`: the seconds from the read until the record expires, or None if it has no TTL.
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
        """`indexes`, with each value decoded by `decode_index_value`."""
        return {name: list(map(decode_index_value, values)) for name, values in self.indexes.items()}


Found = TypeVar("Found", bound=Record[Any] | None, default=Record, covariant=True)  # noqa: PLC0105 (the name is public)
"""The type of `Match.record`: `Record`, or None if the query was made with with_records=False."""


@dataclass(frozen=True, slots=True)
class Match(Generic[Found]):
    """An index entry returned by `find`. `record` is None if you passed `with_records=False`.

    `stale` and `behind_ms` describe the page that contained the match; see `Record`.
    """

    key: bytes
    index_value: bytes
    record: Found
    stale: bool = False
    behind_ms: int | None = 0

    @property
    def decoded_index_value(self) -> IndexValue | CompoundValue:
        """`index_value`, decoded by `decode_index_value` into a Python value such as a number."""
        return decode_index_value(self.index_value)


class ValueCount(NamedTuple):
    """A decoded index value (None for null) and its number of matches."""

    value: IndexValue | CompoundValue | None
    matches: int


class WithPrevious(NamedTuple):
    """The result of a write with `return_previous=True`: its usual result, and the previous record or None."""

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
    """An event reported by a watch. `version` is the partition's revision at the change.

    `record` is None unless `kind` is SET. `previous` is None if the record is new or you did not pass `with_previous`.
    Their `ttl_s` count from the change. If one has a TTL, `age_s` says how old the change was when the node sent it.
    """

    kind: ChangeKind
    key: Key
    partition: int
    version: int
    record: Record[Value, Key] | None
    previous: Record[Value, Key] | None
    age_s: float = field(default=0.0, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class IndexSize:
    """The number of entries of an index, and their size in one replica before compression."""

    entries: int
    size_bytes: int


@dataclass(frozen=True, slots=True)
class NodeWork:
    """The work behind one node's response to a query. `elapsed_ms` is measured from the gateway's request."""

    node: str
    partitions: int
    examined: int
    matches: int
    elapsed_ms: float


@dataclass(frozen=True, slots=True)
class QueryExplanation:
    """The plan and statistics of a query. `explain_query` covers one page, and `explain` sums the pages it reads.

    * `route`: CLAIM for a lookup of a unique value, ONE_PARTITION for a hash tag, or ALL_PARTITIONS.
    * `index`: the index that `query` has read, or empty for a scan. If the nodes or the branches of an `$or` have read
      different ones, `indexes` lists them all.
    * `fields`: the fields of a declared index.
    * `partitions`, `ranges`: how many partitions were read, and how many ranges of index values in each.
    * `gather_ms`, `merge_ms`: how long the gateway waited for the `nodes`, and how long it took to build the page.
    * `advice`: may explain how the query could read less, or why it uses no index.
    * `sorted_by`: the sort order, if the nodes had to sort.
    * `skipped`: the number of matches skipped by the offset.

    For a user without permission to read all keys, `nodes` is empty and the timings are 0. If the planned index has
    such keys, `examined` is 0 too, and `index` names that index whichever was read.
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
    """The result of one write.

    `version` is the version that it created, or 0 for a Delete of a missing key. `existed` tells whether the key
    existed before, and `number` is the result of an Increment. If the write failed and changed nothing, `error` is the
    cause, such as ConditionNotMet.
    """

    version: int
    existed: bool
    number: int = 0
    error: RingholdError | None = None


@dataclass(frozen=True, slots=True)
class Resolution:
    """The result of `Client.resolve`. `results` is empty unless the outcome is APPLIED.

    A single write has one result. In a batch, writes to the same partition that have no `request_id` of their own are
    applied together, up to 96 at a time, and share an outcome. Resolving one of them returns the results of all.

    For a transaction, `succeeded` tells whether the changes in `then` were made. If it is false,
    either the last result has the error of a refused operation and nothing has changed, or a comparison failed and
    `otherwise` has run. For a transaction across partitions, `results` may be empty near the end of the five minutes
    for which outcomes are stored.
    """

    outcome: RequestOutcome
    results: tuple[MutationResult, ...] = ()
    succeeded: bool | None = None


@dataclass(frozen=True, slots=True)
class TransactionResult(Generic[Value]):
    """Whether all comparisons held, and the result of each operation that was executed.

    A Get returns a Record or None, an Increment returns the new number, and other writes return a version. The
    result is true only if it has `succeeded`.
    """

    succeeded: bool
    results: tuple[Record[Value] | int | None, ...]

    def __bool__(self) -> bool:
        return self.succeeded


@dataclass(frozen=True, slots=True)
class Node(NodeDescriptor):
    """A member of the cluster, as known to the responding node.

    * `state`: JOINING, NORMAL, LEAVING or REMOVED according to the topology, or UNSPECIFIED if unknown.
    * `liveness`: ALIVE, SUSPECT, DEAD or LEFT according to gossip, or UNSPECIFIED if unknown.
    * `cordoned`: the node keeps its replicas but receives no new ones.
    * `vacated`: the node was dead for so long that its replicas were reassigned.
    * `in_maintenance`: the node will not be vacated.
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
    """A peer to which the reporting node has no connection.

    `error` is empty if the peer is responsible for opening the connection.
    """

    name: str
    address: str
    error: str


@dataclass(frozen=True, slots=True)
class OutcomeTables:
    """The size of the tables in which a node's partitions store recent request outcomes to deduplicate retries.

    The table of `fullest_partition` is at `fullest_ratio` of its limits. At 0.5 or above, requests may fail with
    DEDUPE_FULL. `largest_user` is the user with the largest share of that table, or empty if it is less than a quarter
    full.
    """

    count: int = 0
    bytes: int = 0
    fullest_ratio: float = 0.0
    fullest_partition: int = 0
    largest_user: str = ""


@dataclass(frozen=True, slots=True)
class WaitingTransactions:
    """Transaction locks and waiting requests in the partitions that a node leads.

    * `prepared_parts`: the transaction parts that hold locks. `overdue_parts` have held them for five seconds or more.
    * `oldest_partition`, `oldest_home`: the partition with the oldest part, if any, and the partition that decides it.
    * `waiting_commands`, `waiting_reads`: the requests that are waiting for locks.
    * `decisions`: the decided transactions whose parts are not yet known to have finished.
    * `claims`: the number of values claimed in unique indexes.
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
    """The health and load of a node. If `reachable` is false, the other fields are meaningless.

    * `keys`, `bytes`: the records in the partitions that the node leads.
    * `leadership_blockers`: the reasons why the node declines leadership, such as "disk full".
    * `scrub_age_s`: the time since the last complete scrub, or None if there has been none.
    * `damage_found`: the number of damaged records found since the process started.
    * `unreachable`: the nodes to which this node has no connection.
    * `certificate_expires_in_s`: the time until the certificate expires, or None without TLS.
    * `insecure`: whether other machines can connect without TLS.
    * `feature_level_max`: the highest feature level that the node supports.
    * `entries_behind`: the committed log entries that the node's voting replicas are known to lack, ignoring ordinary
      lag of a few seconds.
    * `is_open`: whether the node serves other machines without a token or a certificate, with or without TLS.
    * `authority_expires_in_s`: the time until a CA in the certificate's chain expires, which also makes the certificate
      useless. It is None without TLS, and if this node or the responding node is too old to report it.
    * `certificate_lacks_host`: whether clients reject the certificate at the node's gRPC address.
    * `certificate_error`: why the node cannot use its changed TLS files, or empty.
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
    entries_behind: int | None = None
    is_open: bool | None = None
    authority_expires_in_s: float | None = None
    certificate_lacks_host: bool = False
    certificate_error: str = ""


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
    """A running or queued snapshot transfer from `source` to `target`. `partition` is None for the system group.

    `bytes_total` and `remaining_s` are estimates, and `remaining_s` is None unless the transfer is making progress.
    `is_stalled` is true after a minute without progress, or once `attempts` reaches three. If something is blocking the
    transfer, `reason` is a code such as "NO_ROOM" and `message` explains it. Otherwise both are empty.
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
    """A reason why the cluster is not healthy. `reason` is a code such as "NODE_DOWN", and `message` explains it."""

    reason: str
    message: str


@dataclass(frozen=True, slots=True)
class HealingWait:
    """Why healing has not yet moved replicas off dead `nodes`, or back onto nodes that have returned.

    `reason` is a code such as "NOT_DUE" or "NO_ROOM"; docs/operate/troubleshoot.md lists them. `remaining_s` is None if
    no timer is running. If `is_blocked` is true, the delay has passed, but the cluster cannot act until the cause is
    fixed.
    """

    nodes: tuple[str, ...]
    reason: str
    message: str
    remaining_s: float | None = None
    is_blocked: bool = False


@dataclass(frozen=True, slots=True)
class Healing:
    """The state of automatic healing. A dead node's replicas are rebuilt after `after_s`, or never if it is 0."""

    after_s: int = 0
    waits: tuple[HealingWait, ...] = ()


@dataclass(frozen=True, slots=True)
class ChangeHistory:
    """The changes that partitions keep for watches. It covers the partitions whose leader has responded.

    * `kept_s`, `bytes_max`: the cluster settings `history_s` and `history_bytes`.
    * `partitions`: how many partitions record their changes.
    * `bytes`, `largest_bytes`: the size of their histories together, and of the largest one.
    * `reach_s`: each of these partitions has all its changes of this many seconds, and `shortest_partition` has no
      more. Both are None if no partition records changes.
    """

    kept_s: int = 0
    bytes_max: int = 0
    partitions: int = 0
    bytes: int = 0
    largest_bytes: int = 0
    reach_s: float | None = None
    shortest_partition: int | None = None


@dataclass(frozen=True, slots=True)
class CompletedBackup:
    """A backup, as reported by the client that made it. `completed_at_ms` is Unix time on that client's clock."""

    name: str
    completed_at_ms: int
    records: int
    bytes: int


@dataclass(frozen=True, slots=True)
class BackupSlot:
    """One destination of a continuous backup. Each replica retains at most `bytes` of changes for it."""

    name: str
    last_point_ms: int
    bytes: int


@dataclass(frozen=True, slots=True)
class ContinuousBackup:
    """The latest restore points, as Unix time on the clock of `ringhold backup follow`.

    `last_point_ms` is this cluster's latest stored restore point, or 0 if it has no continuous backup.
    `standby_point_ms` is the latest restore point that a standby has fully received, or 0 during its initial copy.
    """

    last_point_ms: int = 0
    is_standby: bool = False
    standby_point_ms: int = 0
    slots: tuple[BackupSlot, ...] = ()


@dataclass(frozen=True, slots=True)
class ExpiringUser:
    """A user whose last token expires in `expires_in_s`, which is negative if it has expired."""

    name: str
    expires_in_s: float


@dataclass(frozen=True, slots=True)
class ClusterStatus:
    """The health and load of the cluster and its nodes.

    * `health`: HEALTHY, DEGRADED (all keys are available, but the cluster tolerates fewer failures than configured
      or may refuse writes), NOT_SERVING (some keys cannot be read or written) or UNSPECIFIED. `problems` lists the
      reasons, most severe first.
    * `unavailable_partitions`: the partitions without a reachable leader.
    * `lost_partitions`: the unavailable partitions that have no healthy replica on any node.
    * `is_settled`: whether all replicas are on their target nodes and no node is JOINING or LEAVING. If not, `moves`
      lists the groups that are still moving.
    * `copies`: the snapshot transfers for moves, repairs and returning nodes, stalled ones first and then running ones.
    * `effective_replication_factor`: the lowest number of working replicas of any partition.
    * `feature_level`: determines which features the cluster uses.
    * `last_backup`: the latest known backup, or None.
    * `healing`: what automatic healing is waiting for.
    * `continuous_backup`: None unless the cluster has a continuous backup or is a standby.
    * `system_voters`: the target nodes of the system group, or empty if the responding node is too old to report them.
    * `expiring_users`: the users whose last token expires within 14 days, or has expired in the last 14.
    * `history`: the changes that are kept for watches, or None if the responding node is too old to report them.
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
    system_voters: tuple[str, ...] = ()
    expiring_users: tuple[ExpiringUser, ...] = ()
    history: ChangeHistory | None = None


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
class PurgePlan:
    """What a purge covers, and what watchers lose.

    * `nodes`: the number of nodes.
    * `history_changes`: the changes that are dropped from the history. A watcher that has not read one of them by then
      gets Compacted.
    * `lagging_watchers`: by the name of a node, the number of its connected watchers that are behind.
    """

    nodes: int
    history_changes: int
    lagging_watchers: Mapping[str, int]


@dataclass(frozen=True, slots=True)
class PurgeProgress:
    """How far a purge has come.

    * `stage`: the current stage, from 1 to `stages`. `activity` describes it.
    * `share_done`: how much of the stage is done, from 0 to 1.
    * `waiting_for`: some of the things that the stage waits for, such as a node or a running backup.
    """

    stage: int
    stages: int
    activity: str
    share_done: float
    waiting_for: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class ClusterChange:
    """The effect of a cluster change.

    * `epoch`: the epoch of the new topology, or the current epoch in a dry run.
    * `bytes`: the total amount of data to copy.
    * `seconds`: the minimum time for copying it at the configured snapshot rate, or 0 if the rate is unlimited or
      moves wait for nodes that are down.
    * `warnings`: messages about goals that the new topology does not meet.
    * `effective_replication_factor`: the lowest number of replicas of any partition after the change.
    * `feature_level`: the feature level after the change.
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
    """A node's counters since its process started. `operations` counts each operation in a batch separately.

    `latency_counts` is a non-cumulative histogram with the upper bounds `latency_bounds_s` and a final bucket for
    slower requests. `keys` and `stored_bytes` cover the partitions that the node leads. `sync_s` is the median duration
    of its recent disk syncs.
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
    """A node that did not report its activity. `is_outdated` is always false."""

    name: str
    is_outdated: bool


@dataclass(frozen=True, slots=True)
class RequestStages:
    """Where the time of a request went. See docs/operate/monitor.md."""

    queue_s: float
    forward_s: float
    append_s: float
    sync_s: float
    apply_s: float
    other_s: float


@dataclass(frozen=True, slots=True)
class SlowRequest:
    """A slow request that finished `age_s` seconds ago at the gateway `node`.

    `key` is empty if the request has no key or `is_key_hidden` is true. A lookup by index has the `index`, and unless
    it failed, the number of `matches` in its response.
    """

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
    index: str = ""
    matches: int | None = None


@dataclass(frozen=True, slots=True)
class HotKey:
    """A frequently accessed key, truncated to 256 bytes, with its read and write rates."""

    key: bytes
    reads_per_s: float
    writes_per_s: float


@dataclass(frozen=True, slots=True)
class HeavyCaller:
    """A user with a high request rate, or a host if the cluster has no users."""

    caller: str
    operations_per_s: float


@dataclass(frozen=True, slots=True)
class ClusterActivity:
    """The cluster's current activity. Lists start with the newest or busiest entry, and omit the `silent_nodes`."""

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
    `indexes` lists both explicit and declared index entries.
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


def result_of[Result](kind: type[Result], message: Message, **given: Any) -> Result:
    """Converts a message to the dataclass that has fields of the same names; `given` has those that differ.

    Repeated fields become tuples, enumerations the names of their values. An optional field that is not set is None.
    """
    names = {field.name for field in fields(kind)} - given.keys()  # type: ignore[arg-type]
    copied = {field.name: _value_of(message, field) for field in message.DESCRIPTOR.fields if field.name in names}
    return kind(**copied, **given)


def _value_of(message: Message, field: Any) -> object:
    value = getattr(message, field.name)
    if field.has_presence and not message.HasField(field.name):
        return None
    if field.enum_type:
        known = field.enum_type.values_by_number  # a newer node may send others
        # Value 0 is named PREFIX_UNSPECIFIED, which gives the prefix to remove.
        return known.get(value, known[0]).name.removeprefix(known[0].name.removesuffix("UNSPECIFIED"))
    if field.message_type:
        kind = NESTED[field.message_type.name]
        return tuple(result_of(kind, each) for each in value) if field.is_repeated else result_of(kind, value)
    return tuple(value) if field.is_repeated else value


NESTED: Mapping[str, type[Any]] = {
    kind.__name__: kind
    for kind in (
        BackupSlot,
        ChangeHistory,
        CompletedBackup,
        ContinuousBackup,
        ExpiringUser,
        Healing,
        HealingWait,
        HealthProblem,
        HeavyCaller,
        HotKey,
        Move,
        Node,
        NodeActivity,
        NodeLoad,
        NodeStatus,
        NodeWork,
        OutcomeTables,
        PlannedMove,
        ReplicaCopy,
        RequestStages,
        SilentNode,
        SlowRequest,
        UnhealthyReplica,
        UnreachableNode,
        WaitingTransactions,
    )
}
"""The dataclasses of nested messages, by the name that they share with their message."""
