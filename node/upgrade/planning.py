"""Reads all data of a format 1 cluster, and decides what each data directory will contain. Changes nothing.

The upgraded cluster is a new one with the same nodes: it has another id, starts at epoch 1, and all replicas of a group
are equal and have no log. Directories of different upgrades therefore never work together.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from xxhash import xxh3_128_intdigest

from ...api.limits import MIB, Limits
from ...core.text.addresses import is_loopback, parse_address
from ...ring.changes import TopologyChangeRefused, remove
from ...ring.hashing import partition_of
from ...ring.topology import (
    FEATURE_LEVEL,
    SYSTEM_GROUP,
    InvalidTopology,
    NodeState,
    Topology,
    group_of_partition,
    partition_of_group,
)
from ..cluster.replication.proposals import ANCHOR_AHEAD_MS_MAX
from ..state.datadir.directory import FORMAT, Identity
from ..state.datadir.disk_space import read_disk_space, reserve_in_bytes
from ..state.statemachine.dedupe import DEDUPE_WINDOW_MS
from ..state.statemachine.encoding import ROW_HEAD_BYTES, StoredRecord, split_indexes
from ..state.statemachine.records import record_bytes
from ..state.storage.checksums import Damaged, add_checksum
from ..state.storage.engine import Row
from ..state.storage.keyspace import Kind, prefix, row_key
from .directories import UpgradeDirectory, UpgradeRefused, size_on_disk
from .format_1 import decode_old_change
from .old_nodes import OldCluster
from .old_records import OldPartition
from .old_replicas import OldReplica, RecordSource, absent_majority, newest_replica, read_replica, record_sources

LOG_TIME_STEP_MS = ANCHOR_AHEAD_MS_MAX + 2 * DEDUPE_WINDOW_MS
"""Outcomes of requests are not kept: they don't name their keys, so they can't follow a key to another partition.
Instead the log time advances beyond all anchors, and a repeated request is refused as too old, not applied twice."""

ENGINE_BYTES_MIN = 32 * MIB
ROW_OVERHEAD_BYTES = 16
SPACE_FACTOR = 2
"""An engine needs at most about this multiple of its rows: pages are not full, and compactions make copies."""

RECOVER_FIRST = "run `ringhold recover` of the earlier release first, which shows what may be lost"


@dataclass(slots=True)
class RowTotals:
    """Describes a set of stored rows, in whatever order they are added."""

    rows: int = 0
    stored_bytes: int = 0
    digest: int = 0

    def add(self, key: bytes, value: bytes) -> None:
        self.rows += 1
        self.stored_bytes += len(key) + len(value)
        self.digest += xxh3_128_intdigest(value, seed=xxh3_128_intdigest(key) >> 64)


@dataclass(slots=True)
class PartitionTotals:
    """The content of a partition after the upgrade. `keys` and `bytes` are those of `GroupState`."""

    keys: int = 0
    bytes: int = 0
    rows: RowTotals = field(default_factory=RowTotals)

    def merge(self, other: "PartitionTotals") -> None:
        self.keys += other.keys
        self.bytes += other.bytes
        self.rows.rows += other.rows.rows
        self.rows.stored_bytes += other.rows.stored_bytes
        self.rows.digest += other.rows.digest


@dataclass(slots=True)
class UpgradePlan:
    """What an upgrade writes. `topology` is the new one. `sources` are by old group, `totals` by new group.

    `revision` is the highest of all partitions. Each continues from it, because a key may come from any other partition
    and may have been deleted there. `largest` has the highest size or count that occurs, by the name of its limit.
    """

    topology: Topology
    warnings: list[str]
    sources: dict[int, RecordSource] = field(default_factory=dict)
    totals: dict[int, PartitionTotals] = field(default_factory=dict)
    largest: Counter[str] = field(default_factory=Counter)
    revision: int = 0
    log_time_ms: int = 0
    moved_records: int = 0
    unapplied_writes: int = 0

    def groups_of(self, node_id: str) -> list[int]:
        """The groups of the partitions that a node gets."""
        return [group for group in self.topology.groups[1:] if node_id in self.topology.targets_of(group)]

    def needed_bytes(self, node_id: str) -> int:
        """An estimate of the space that the new files of a node need, on the high side."""
        rows = [self.totals[group].rows for group in self.groups_of(node_id)]
        return ENGINE_BYTES_MIN + SPACE_FACTOR * sum(
            each.stored_bytes + ROW_OVERHEAD_BYTES * each.rows for each in rows
        )

    def identity_of(self, old: Identity) -> Identity:
        """The identity of a node after the upgrade. If it was removed, its directory starts as a new node."""
        old = replace(old, format=FORMAT)
        if self.topology.node(old.node_id) is not None:
            return replace(old, cluster_id=self.topology.cluster_id, formed=True)
        return replace(old, cluster_id=self.topology.cluster_id, left=True) if old.cluster_id else old


def new_rows(key: bytes, record: StoredRecord, partitions: int) -> tuple[int, int, list[Row]]:
    """The group of a record after the upgrade, its size in `GroupState.bytes`, and its row and index keys."""
    group = group_of_partition(partition_of(key, partitions))
    payload = record.encode()
    content = payload[ROW_HEAD_BYTES:]
    rows = [(row_key(group, key), add_checksum(payload))]
    if record.indexes:
        rows += [(prefix(Kind.INDEX, group) + entry + key, b"") for entry in dict.fromkeys(split_indexes(content))]
    return group, record_bytes(key, content), rows


def plan_upgrade(
    directories: Sequence[UpgradeDirectory], cluster: OldCluster, cluster_id: str, progress: Callable[[float], None]
) -> UpgradePlan:
    """Read all data and plan the new cluster `cluster_id`. `progress` gets the fraction read. Raises UpgradeRefused."""
    names = {directory.identity.node_id: directory.identity.name for directory in directories}
    warnings = [f"the data of {names[node_id]} is not used: {loss}" for node_id, loss in cluster.losses.items()]
    known = [node.topology for node in cluster.nodes if node.topology is not None]
    if not known:
        if warnings:
            raise UpgradeRefused(f"{'; '.join(warnings)}. If no other node has data, {RECOVER_FIRST}")
        raise UpgradeRefused("no node has ever been in a cluster, so there is no data: delete the directories")
    old = max(known, key=lambda topology: topology.epoch)
    replicas = {group: list(_replicas(cluster, group, warnings)) for group in old.groups}
    _check_majorities(replicas, old, names, cluster.losses)
    old = _final_topology(old, newest_replica(replicas.pop(SYSTEM_GROUP)))
    left = {directory.identity.node_id for directory in directories if directory.identity.left}
    plan = UpgradePlan(_new_topology(old, cluster_id, names.keys() - left), warnings)
    plan.warnings += [
        f"the directory of {node.name} is not given: the node is removed, and can join again with an empty directory"
        for node in old.nodes
        if node.state is not NodeState.REMOVED and node.id not in names
    ]
    plan.totals = {group: PartitionTotals() for group in replicas}
    for group, found in replicas.items():
        _add_partition(plan, group, record_sources(newest_replica(found), found))
        progress(group / old.partitions)
    plan.warnings += _needed_settings(plan)
    return plan


def _replicas(cluster: OldCluster, group: int, warnings: list[str]) -> Iterator[OldReplica]:
    for node in cluster.nodes:
        try:
            if replica := read_replica(node, group):
                yield replica
        except Damaged as damage:
            warnings.append(f"the replica of {_group_name(group)} on {node.name} is not used: {damage}")


def _group_name(group: int) -> str:
    return "the system group" if group == SYSTEM_GROUP else f"partition {partition_of_group(group)}"


def _check_majorities(
    replicas: dict[int, list[OldReplica]], topology: Topology, given: dict[str, str], losses: dict[str, str]
) -> None:
    """Check that no acknowledged write can be only in replicas that are not there. Raises UpgradeRefused."""
    lacking = {}
    for group, found in replicas.items():
        absent = absent_majority(newest_replica(found), found) if found else list(topology.targets_of(group))
        if absent is not None:
            lacking[group] = absent
    if not lacking:
        return
    reasons = []
    for node_id in {node_id for absent in lacking.values() for node_id in absent}:
        node = topology.node(node_id)
        reason = losses.get(node_id, "its replica is lost" if node_id in given else "its directory is not given")
        reasons.append(f"{node.name if node else node_id} ({reason})")
    groups = _group_name(max(lacking)) + (f" and {len(lacking) - 1} other groups" if len(lacking) > 1 else "")
    raise UpgradeRefused(
        f"acknowledged writes could be lost, because no majority of the replicas of {groups} is there. Missing: "
        f"{', '.join(sorted(reasons))}. Give the directories of all nodes. If that is impossible, {RECOVER_FIRST}"
    )


def _final_topology(topology: Topology, newest: OldReplica) -> Topology:
    """Applies the changes that are only in the log of the system group. Each names the epoch that it applies to."""
    try:
        for entry in newest.entries(newest.first_index, newest.last_index):
            for change in map(decode_old_change, entry.commands):
                if change.epoch == topology.epoch:
                    with suppress(InvalidTopology):  # the state machine refuses it, too
                        topology = change.applied_to(topology)
    except Damaged as damage:
        raise UpgradeRefused(f"the log of the system group on {newest.node.name} can't be used: {damage}") from damage
    return topology


def _new_topology(old: Topology, cluster_id: str, present: set[str]) -> Topology:
    """Epoch 1 with the present nodes. Every replica is written at its target, which completes all moves."""
    try:
        for node in old.nodes:
            if node.state is not NodeState.REMOVED and node.id not in present:
                old = remove(old, node.id)
    except TopologyChangeRefused as error:
        raise UpgradeRefused(f"{error}: give the directories of all nodes") from error
    nodes = tuple(
        replace(node, state=NodeState.NORMAL) if node.state is NodeState.JOINING else node
        for node in old.nodes
        if node.state is not NodeState.REMOVED
    )
    return replace(old, cluster_id=cluster_id, epoch=1, feature_level=FEATURE_LEVEL, nodes=nodes, moving=())


def _add_partition(plan: UpgradePlan, group: int, sources: Sequence[RecordSource]) -> None:
    """Adds the records of the first source that is not damaged. Raises UpgradeRefused if there is none."""
    partitions, damages = plan.topology.partitions, []
    for source in sources:
        totals: dict[int, PartitionTotals] = {}
        try:
            partition = OldPartition(source)
            for key, record in partition.records(partitions):
                target, size, rows = new_rows(key, record, partitions)
                total = totals.get(target) or totals.setdefault(target, PartitionTotals())
                total.keys += 1
                total.bytes += size
                for row in rows:
                    total.rows.add(*row)
                for limit, amount in _limited_amounts(key, record):
                    plan.largest[limit] = max(plan.largest[limit], amount)
        except Damaged as damage:
            damages.append(f"the replica of {_group_name(group)} on {source.base.node.name} is damaged: {damage}")
            continue
        for target, total in totals.items():
            plan.totals[target].merge(total)
            plan.moved_records += total.keys if target != group else 0
        plan.sources[group] = source
        plan.revision = max(plan.revision, partition.revision)
        plan.log_time_ms = max(plan.log_time_ms, partition.log_time_ms + LOG_TIME_STEP_MS)
        plan.unapplied_writes += partition.unapplied_writes
        plan.warnings += [f"{damage}; that on {source.base.node.name} is used" for damage in damages]
        return
    raise UpgradeRefused(
        "; ".join([f"no given directory has all records of {_group_name(group)}", *damages])
        + f". Give the directories of all nodes, or let the earlier release repair it. Otherwise {RECOVER_FIRST}"
    )


def _limited_amounts(key: bytes, record: StoredRecord) -> Iterator[tuple[str, int]]:
    yield "key_bytes_max", len(key)
    yield "value_bytes_max", len(record.value)
    yield "index_entries_max", len(record.indexes)
    for name, value in record.indexes:
        yield "index_name_bytes_max", len(name.encode())
        yield "index_value_bytes_max", len(value)


def _needed_settings(plan: UpgradePlan) -> Iterator[str]:
    for limit, amount in plan.largest.items():
        if amount > getattr(Limits(), limit):
            yield f"a record needs limits.{limit} of at least {amount}: keep this setting on all nodes"
    if not all(is_loopback(parse_address(node.http_address)[0]) for node in plan.topology.nodes):
        yield "a node that other machines can reach now starts only with TLS or with --insecure"


def check_free_space(plan: UpgradePlan, directories: Sequence[UpgradeDirectory]) -> None:
    """Check that each device has room for its new files and the default reserve. Raises UpgradeRefused."""
    by_device: dict[int, list[UpgradeDirectory]] = {}
    for directory in directories:
        by_device.setdefault(directory.path.stat().st_dev, []).append(directory)
    for sharing in by_device.values():
        space = read_disk_space(sharing[0].path)
        free = space.free_bytes + sum(size_on_disk(directory.new_files) for directory in sharing)
        needed = sum(plan.needed_bytes(directory.identity.node_id) for directory in sharing)
        needed += reserve_in_bytes(None, space.total_bytes)
        if free < needed:
            raise UpgradeRefused(
                f"the device of {sharing[0].path} has {free // MIB} MiB free, but the upgrade needs {needed // MIB} "
                "MiB there, because it keeps the old data: free some space, or upgrade copies on a larger device"
            )
