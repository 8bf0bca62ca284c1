"""The topology: the nodes of the cluster and the target nodes of each partition, as an immutable value with an epoch.

It is stored in the system group and changes only by committed commands. Readers use the stored targets and never
compute them. The constructors validate their arguments, so every object is valid. See docs/internals/cluster.md.
"""

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import astuple, dataclass, fields, replace
from enum import StrEnum
from operator import attrgetter
from typing import TypeAlias

import msgspec

from .access import AccessRules
from .hashing import check_partition_count
from .node import NodeDescriptor, is_plain_text

SYSTEM_GROUP = 0
FEATURE_LEVEL = 10
"""The highest feature level that this release supports. feature_levels.py says what it enables."""
FEATURE_LEVEL_MIN = 9
"""The lowest level of the nodes that this release runs beside. A node uses its features whatever the topology says."""

SYSTEM_VOTER_COUNTS = (1, 3, 5)
EPOCH_MAX = 2**63 - 1
EPOCH_JUMP_MAX = 2**32
"""How many changes a node can have missed. Without a limit, one wrong topology could use up all epochs."""

FEATURE_LEVEL_MAX = 2**31 - 1
QUOTAS_MAX = 100
"""Each replica keeps a usage counter for each quota, and nodes exchange those of their leaders."""

QUOTA_PREFIX_BYTES_MAX = 256
QUOTA_BYTES_MAX = 2**53 - 1
HEAL_AFTER_S_DEFAULT = 600
"""The setting of a new cluster: longer than a machine needs to reboot."""

HEAL_AFTER_S_MAX = 30 * 86_400
HISTORY_S_RANGE = (60, 30 * 86_400)
HISTORY_BYTES_RANGE = (2**20, 2**40)
"""The lowest and the highest value of the settings `history_s` and `history_bytes`."""

NODES_MAX = 4_096
REPLICATION_FACTOR_MAX = 9
TEXT_CHARACTERS_MAX = 256
TOPOLOGY_BYTES_MAX = 8 * 1024 * 1024

Targets: TypeAlias = tuple[tuple[str, ...], ...]
"""The ids of the target nodes of each partition, the preferred leader first."""

MovingGroups: TypeAlias = tuple[tuple[int, tuple[str, ...]], ...]
"""(group, ids of the nodes that may still hold it), in ascending order of groups."""


NO_ACCESS_RULES = AccessRules()
"""There are no users, and everything is allowed."""


class InvalidTopology(ValueError):
    """A topology, or a part of it, is invalid. The message names the rule."""


class NodeState(StrEnum):
    """Determines whether a node gets replicas: JOINING and NORMAL nodes do, the others don't.

    A VACATED node was dead for so long that the cluster has moved its replicas to others. It is still a member.
    """

    JOINING = "JOINING"
    NORMAL = "NORMAL"
    LEAVING = "LEAVING"
    REMOVED = "REMOVED"
    VACATED = "VACATED"


def group_of_partition(partition: int) -> int:
    """The Raft group of a partition. Group 0 is the system group."""
    return partition + 1


def partition_of_group(group: int) -> int:
    """The partition of a group. The group must not be the system group."""
    assert group > SYSTEM_GROUP, group
    return group - 1


@dataclass(frozen=True, slots=True)
class NodeRecord(NodeDescriptor):
    """A node in the topology. A `cordoned` node keeps its replicas and gets no new ones."""

    state: NodeState
    cordoned: bool = False

    @staticmethod
    def of(node: NodeDescriptor, state: NodeState) -> "NodeRecord":
        """The record of a node that is new in the topology."""
        return NodeRecord(**{name: getattr(node, name) for name in NodeDescriptor.__slots__}, state=state)


@dataclass(frozen=True, slots=True)
class Quota:
    """Records under `prefix` may grow until they have `bytes_max` together. Raises InvalidTopology."""

    prefix: bytes
    bytes_max: int

    def __post_init__(self) -> None:
        _check_range("the size of a quota's prefix", len(self.prefix), 0, QUOTA_PREFIX_BYTES_MAX)
        _check_range("the bytes of a quota", self.bytes_max, 0, QUOTA_BYTES_MAX)


@dataclass(frozen=True, slots=True)
class HealingRules:
    """When the cluster vacates a dead node. Ids of nodes are in ascending order, and may be those of REMOVED ones."""

    after_s: int = 0
    """How long a node must have been dead. 0 turns healing off."""
    maintenance: tuple[str, ...] = ()
    """The nodes that are never vacated."""
    times_vacated: tuple[tuple[str, int], ...] = ()
    """How often each node was vacated, unless it has run for long since."""


NO_HEALING = HealingRules()


@dataclass(frozen=True, slots=True)
class HistoryRules:
    """How much of its changes each partition keeps for watchers. 0 stands for the default. Raises InvalidTopology."""

    kept_s: int = 0
    """For how long changes are recorded after the last watcher."""
    bytes_max: int = 0
    """The size of the newest changes that are kept."""

    def __post_init__(self) -> None:
        if self.kept_s:
            _check_range("history_s", self.kept_s, *HISTORY_S_RANGE)
        if self.bytes_max:
            _check_range("history_bytes", self.bytes_max, *HISTORY_BYTES_RANGE)


DEFAULT_HISTORY = HistoryRules()


@dataclass(frozen=True, slots=True)
class Topology:
    """One epoch of the topology. `nodes` are in ascending order of their ids.

    `moving` has the groups whose replicas may not be on their targets yet, with the nodes that may still hold them.
    `access` has the users of the cluster and their permissions.

    Raises InvalidTopology for a number out of range, nodes that are not in order, a name that two nodes have (except
    REMOVED ones), and targets that are missing, duplicate or not among the nodes.
    """

    cluster_name: str
    cluster_id: str
    epoch: int
    feature_level: int
    partitions: int
    replication_factor: int
    nodes: tuple[NodeRecord, ...]
    targets: Targets
    system_voters: tuple[str, ...]
    moving: MovingGroups = ()
    access: AccessRules = NO_ACCESS_RULES
    quotas: tuple[Quota, ...] = ()
    """The quotas, in ascending order of their prefixes."""
    healing: HealingRules = NO_HEALING
    history: HistoryRules = DEFAULT_HISTORY

    def __post_init__(self) -> None:
        _check_text("the cluster's name", self.cluster_name, characters_min=1)
        _check_text("the cluster's id", self.cluster_id, characters_min=1)
        _check_range("the epoch", self.epoch, 1, EPOCH_MAX)
        _check_range("the feature level", self.feature_level, 1, FEATURE_LEVEL_MAX)
        _check_range("the replication factor", self.replication_factor, 1, REPLICATION_FACTOR_MAX)
        try:
            check_partition_count(self.partitions)
        except ValueError as error:
            raise InvalidTopology(str(error)) from error
        _check_range("the number of nodes", len(self.nodes), 1, NODES_MAX)
        ids = [node.id for node in self.nodes]
        if ids != sorted(set(ids)):
            raise InvalidTopology("the nodes are not in ascending order of their ids, or not unique")
        _check_distinct("a node's name", [node.name for node in self.nodes if node.state is not NodeState.REMOVED])
        _check_quotas(self)
        _check_targets(self)
        _check_healing(self)
        _check_size(self)

    def node(self, node_id: str) -> NodeRecord | None:
        at = bisect_left(self.nodes, node_id, key=attrgetter("id"))
        return self.nodes[at] if at < len(self.nodes) and self.nodes[at].id == node_id else None

    def node_by_name(self, name: str) -> NodeRecord | None:
        """The node with this name. None if there is none. Ignores REMOVED nodes."""
        return next((n for n in self.nodes if n.name == name and n.state is not NodeState.REMOVED), None)

    @property
    def is_settled(self) -> bool:
        """Whether all replicas are on their targets, and no node is JOINING or LEAVING."""
        return not self.moving and all(node.state in _SETTLED_STATES for node in self.nodes)

    def may_have_only_copy(self, node_id: str, group: int) -> bool:
        """Whether the group may have no complete replica but that of this node. False for an unknown group."""
        if group not in self.groups:
            return False
        targets, holders = self.targets_of(group), dict(self.moving).get(group, ())
        if self.replication_factor == 1:
            return node_id in (*targets, *holders)
        return targets == (node_id,) or (node_id in holders and len(holders) < self.replication_factor)

    def targets_of(self, group: int) -> tuple[str, ...]:
        """The ids of the target nodes of a group, the preferred leader first."""
        return self.system_voters if group == SYSTEM_GROUP else self.targets[partition_of_group(group)]

    @property
    def preferred_leaders(self) -> dict[int, str]:
        return {group: self.targets_of(group)[0] for group in self.groups}

    @property
    def effective_level(self) -> int:
        """The feature level that nodes use and report. The stored one is lower until an old cluster has raised it."""
        return max(self.feature_level, FEATURE_LEVEL_MIN)

    @property
    def groups(self) -> range:
        """The numbers of all groups: the system group, and one for each partition."""
        return range(self.partitions + 1)

    def as_single_epoch(self, after: "Topology") -> "Topology":
        """Combines several changes into one epoch, given their result. Returns this topology if nothing changed."""
        is_changed = replace(after, epoch=self.epoch) != self
        return replace(after, epoch=self.epoch + 1) if is_changed else self

    def check_successor(self, later: "Topology") -> None:
        """Raises InvalidTopology if no sequence of changes leads from this topology to one with a higher epoch."""
        for name in ("cluster_name", "cluster_id", "partitions"):
            if getattr(later, name) != getattr(self, name):
                raise InvalidTopology(f"{name} has changed to {getattr(later, name)}")
        _check_range("the epoch", later.epoch, self.epoch + 1, self.epoch + EPOCH_JUMP_MAX)
        _check_range("the feature level", later.feature_level, self.feature_level, FEATURE_LEVEL_MAX)
        for node in self.nodes:
            known = later.node(node.id)
            if known is None or (node.state is NodeState.REMOVED and known != node):
                raise InvalidTopology(f"the node {node.name} is missing, or has changed after its removal")

    def to_json(self) -> bytes:
        """Canonical JSON, with sorted keys and no spaces. Targets, voters and holders are indexes into `nodes`."""
        position = {node.id: at for at, node in enumerate(self.nodes)}
        document = {
            **{field.name: getattr(self, field.name) for field in fields(self)},
            "targets": [[position[node_id] for node_id in replicas] for replicas in self.targets],
            "access": self.access.document(),
            "system_voters": [position[node_id] for node_id in self.system_voters],
            "moving": [[group, [position[node_id] for node_id in holders]] for group, holders in self.moving],
        }
        if not self.quotas:
            del document["quotas"]
        if self.healing == NO_HEALING:
            del document["healing"]
        if self.history == DEFAULT_HISTORY:
            del document["history"]
        return msgspec.json.encode(document, order="sorted")

    @staticmethod
    def from_json(document: bytes) -> "Topology":
        """Decodes the result of `to_json`. Raises InvalidTopology for anything else."""
        if len(document) > TOPOLOGY_BYTES_MAX:
            raise InvalidTopology(f"a topology has at most {TOPOLOGY_BYTES_MAX} bytes, not {len(document)}")
        try:
            values = msgspec.json.decode(document)
            ids = [node["id"] for node in values["nodes"]]
            values["targets"] = [[ids[at] for at in replicas] for replicas in values["targets"]]
            values["system_voters"] = [ids[at] for at in values["system_voters"]]
            values["moving"] = [(group, [ids[at] for at in holders]) for group, holders in values["moving"]]
            topology = msgspec.convert(values, Topology)
        except (msgspec.DecodeError, ValueError, TypeError, LookupError, RecursionError) as error:
            raise InvalidTopology(f"not a topology: {error}") from error
        if topology.to_json() != document:
            raise InvalidTopology("not a topology: its encoding is not canonical, or it has unknown fields")
        return topology


_SETTLED_STATES = (NodeState.NORMAL, NodeState.REMOVED, NodeState.VACATED)


def _check_text(what: str, text: str, characters_min: int) -> None:
    if not characters_min <= len(text) <= TEXT_CHARACTERS_MAX:
        raise InvalidTopology(f"{what} must have {characters_min} to {TEXT_CHARACTERS_MAX} characters, not {len(text)}")
    if not is_plain_text(text):
        raise InvalidTopology(f"{what} has unprintable characters: {text!a}")


def _check_range(what: str, number: int, lowest: int, highest: int) -> None:
    if not lowest <= number <= highest:
        raise InvalidTopology(f"{what} must be from {lowest} to {highest}, not {number}")


def _check_quotas(topology: Topology) -> None:
    prefixes = [quota.prefix for quota in topology.quotas]
    if len(prefixes) > QUOTAS_MAX:
        raise InvalidTopology(f"a cluster has at most {QUOTAS_MAX} quotas: remove one")
    if prefixes != sorted(set(prefixes)):
        raise InvalidTopology("the quotas are not in ascending order of their prefixes, or not unique")


def _check_targets(topology: Topology) -> None:
    if len(topology.targets) != topology.partitions:
        raise InvalidTopology(f"{topology.partitions} partitions have {len(topology.targets)} targets")
    if len(topology.system_voters) not in SYSTEM_VOTER_COUNTS:
        raise InvalidTopology(f"the system group has 1, 3 or 5 voters, not {len(topology.system_voters)}")
    known = {node.id for node in topology.nodes}
    for replicas in topology.targets:
        _check_range("the number of a partition's replicas", len(replicas), 1, topology.replication_factor)
        _check_replicas(replicas, known)
    _check_replicas(topology.system_voters, known)
    groups = [group for group, _ in topology.moving]
    if groups != sorted(set(groups)):
        raise InvalidTopology("the moving groups are not in ascending order, or not unique")
    for group, holders in topology.moving:
        _check_range("a moving group", group, SYSTEM_GROUP, topology.partitions)
        _check_replicas(holders, known)


def _check_healing(topology: Topology) -> None:
    rules = topology.healing
    _check_range("heal_after_s", rules.after_s, 0, HEAL_AFTER_S_MAX)
    for _, times in rules.times_vacated:
        _check_range("the number of times that a node was vacated", times, 1, EPOCH_MAX)
    for ids in (list(rules.maintenance), [node_id for node_id, _ in rules.times_vacated]):
        if ids != sorted(set(ids)) or not all(map(topology.node, ids)):
            raise InvalidTopology("the nodes in the rules of healing are unknown, not in order, or not unique")


def _check_replicas(replicas: Sequence[str], known: set[str]) -> None:
    _check_distinct("a replica's node", replicas)
    if not known.issuperset(replicas):
        raise InvalidTopology("a replica's node is not among the nodes")


def _check_size(topology: Topology) -> None:
    """Rejects a topology whose JSON might exceed the maximum. A character of a node's strings takes at most 2 bytes."""
    characters = sum(len(text) for node in topology.nodes for text in astuple(node) if isinstance(text, str))
    replicas = sum(map(len, topology.targets)) + sum(len(holders) + 3 for _, holders in topology.moving)
    # The constants estimate JSON's names, punctuation and numbers. An index of a node takes 4 digits and a comma.
    bound = 10_000 + 2 * characters + 200 * len(topology.nodes) + 5 * replicas + 3 * topology.partitions
    bound += topology.access.encoded_bytes
    bound += sum(100 + 2 * len(quota.prefix) for quota in topology.quotas)
    bound += 160 * (len(topology.healing.maintenance) + len(topology.healing.times_vacated))
    if bound > TOPOLOGY_BYTES_MAX:
        raise InvalidTopology(f"the topology may take {bound} bytes, at most {TOPOLOGY_BYTES_MAX} are allowed")


def _check_distinct(what: str, texts: Sequence[str]) -> None:
    if len(set(texts)) != len(texts):
        raise InvalidTopology(f"{what} is not unique")
