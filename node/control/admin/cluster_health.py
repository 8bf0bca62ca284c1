"""Determines the health of the cluster from the descriptions of its nodes: a pure function.

Each problem has one of the reasons that are listed at `HealthProblem` in api/proto/ringhold/v1/cluster.proto and
explained in docs/reference/cli.md.
"""

from collections import Counter
from collections.abc import Collection, Container, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from math import ceil
from typing import TypeAlias

from google.protobuf.message import DecodeError

from ringhold.api.errors import format_key
from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import DescribeReply, TransferState
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.core.text.listing import count_text, listed
from ringhold.gossip.core.member import Member, MemberState
from ringhold.ring.node import first_process_name
from ringhold.ring.placement import ELIGIBLE_STATES
from ringhold.ring.topology import SYSTEM_GROUP, NodeRecord, NodeState, Topology, group_of_partition

from ...cluster.membership.standalone import expected_replicas
from ...cluster.replication.leader_transfer import DISK_FULL, DISK_SLOW, DISK_STALLED, DRAINING, LINK_SLOW, SYNC_STUCK
from ...cluster.scrub.differences import difference_text
from ...state.own_records.rebuilt_engine import LOST_DISKS_PAGE
from ...state.raft.configuration import is_quorum
from ...state.statemachine.dedupe import NEARLY_FULL_RATIO
from ...state.storage.replica_records import GONE
from ..backups.last_backup import reported_restore_points
from ..rebalance.healer import encode_healing
from ..rebalance.healing_rules import Obstacle, Wait, WaitReason, split_off_excused
from ..rebalance.hostnames import with_hostname_hint
from .hot_spots import hot_spot_problems
from .transfer_status import encode_transfer, node_name, reported_transfers, stall_text

STALLS_SHOWN_MAX = 3

CLOCK_SKEW_S_MAX = 10.0
"""A larger skew is reported. Synchronized clocks stay far below it, and credentials last far longer."""

OUTCOMES_DEGRADED_RATIO = 0.7
"""A table of outcomes refuses a single user's writes from 0.75 on, and its usage then varies around that."""

Problem: TypeAlias = tuple[cluster_pb2.ClusterHealth, str, str]
"""(health, reason for applications, message for people)."""

HEALTHY = cluster_pb2.CLUSTER_HEALTH_HEALTHY
DEGRADED = cluster_pb2.CLUSTER_HEALTH_DEGRADED
NOT_SERVING = cluster_pb2.CLUSTER_HEALTH_NOT_SERVING

RISKS = {
    1: "with a single copy of the data, losing one disk loses the data",
    2: "with two copies of the data, reads and writes stop if either node does",
}
"""The warning for a low number of replicas per partition."""

LEADERSHIP_BLOCKERS = {
    DRAINING: ("NODE_STOPPING", "stopping"),
    SYNC_STUCK: ("SYNC_STUCK", "waiting for the disk"),
}
"""By the blocker that a node reports: the reason of the problem, and what the node is doing."""


@dataclass(frozen=True)
class ClusterReport:
    """What the nodes have reported for one status request.

    `descriptions` has the nodes that answered, and `members` those that gossip knows, both by node id. `led` has the
    groups whose leaders serve requests. `voters` has the current voters of the groups that are not at their targets,
    and `joint_halves` the old and the new voters of those in a joint configuration, which needs a majority of both.
    A *blocker* is a reason that a node reports for not accepting leaderships.
    """

    topology: Topology
    descriptions: Mapping[str, DescribeReply]
    led: Collection[int]
    members: Mapping[str, Member] = field(default_factory=dict)
    voters: Mapping[int, Sequence[str]] = field(default_factory=dict)
    missing_space: Mapping[str, int] = field(default_factory=dict)
    """By node id, the bytes that moves to it wait for."""
    joint_halves: Mapping[int, Sequence[Sequence[str]]] = field(default_factory=dict)
    is_standalone: bool = False

    @cached_property
    def unhealthy(self) -> frozenset[tuple[str, int]]:
        """The (node id, group) of each replica that serves no requests until it is rebuilt."""
        return frozenset(
            (node, replica.group) for node, each in self.descriptions.items() for replica in each.unhealthy_replicas
        )

    @cached_property
    def lagging(self) -> Mapping[tuple[str, int], int]:
        """By (node id, group), the committed entries that a voter which is catching up still has to apply.

        These are the verdicts of `Replica.standing_of` on the voter's own node and on its leader. The number is 0 if it
        is unknown: the leader has just changed, or its release doesn't report a commit index.
        """
        leaders = {led.group: led for each in self.descriptions.values() for led in each.led_groups}
        lagging = {(node, group): count for group, led in leaders.items() for node, count in led.voters_behind.items()}
        for node, described in self.descriptions.items():
            for group, applied_index in described.catching_up.items():
                led = leaders.get(group)
                if led is None or not led.HasField("commit_index"):
                    lagging[node, group] = 0
                elif applied_index < led.commit_index:
                    lagging[node, group] = led.commit_index - applied_index
        storing = self.descriptions.keys() - self.stalled  # the other nodes have problems of their own
        return {
            (node, group): count
            for (node, group), count in lagging.items()
            if node in storing and group in self.led
            if node in self.voters_of(group) and (node, group) not in self.unhealthy
        }

    @cached_property
    def entries_behind(self) -> Counter[str]:
        """The sum of `lagging` for each node in it."""
        entries: Counter[str] = Counter()
        for (node, _), count in self.lagging.items():
            entries[node] += count
        return entries

    @cached_property
    def stalled(self) -> frozenset[str]:
        """The ids of the nodes that answer, but store nothing."""
        return frozenset(node for node, each in self.descriptions.items() if DISK_STALLED in each.leadership_blockers)

    @cached_property
    def unavailable_partitions(self) -> list[int]:
        """The partitions without a leader."""
        return [number for number in range(self.topology.partitions) if group_of_partition(number) not in self.led]

    @cached_property
    def lost_partitions(self) -> list[int]:
        """The unavailable partitions without a healthy replica. A node that did not answer may have one."""
        return [
            number
            for number in self.unavailable_partitions
            if all((node, group_of_partition(number)) in self.unhealthy for node in self.topology.targets[number])
        ]

    @cached_property
    def lost_majorities(self) -> Mapping[int, frozenset[str]]:
        """The groups that can elect no leader even if all nodes run, with the nodes that have lost their replicas.

        A replica with damaged rows still votes, so only one that is GONE counts. The voters of a moving group are
        unknown without its leader, so both its old and its new nodes must lack a majority.
        """
        gone = {
            (node, replica.group)
            for node, described in self.descriptions.items()
            for replica in described.unhealthy_replicas
            if replica.status == GONE
        }
        emptied = {node.id for _, node in self.namesakes if node.id not in self.descriptions}  # the whole directory
        holders = dict(self.topology.moving)
        lost = {}
        for group in set(self.topology.groups).difference(self.led):
            targets = self.topology.targets_of(group)
            empty = frozenset(node for node in targets if node in emptied or (node, group) in gone)
            possible_voters = (targets, holders.get(group) or targets)
            if all(2 * len(empty.intersection(voters)) >= len(voters) for voters in possible_voters):
                lost[group] = empty
        return lost

    @cached_property
    def namesakes(self) -> list[tuple[Member, NodeRecord]]:
        """The live nodes that are not admitted because another node has their name, each with that node."""
        return [
            (member, namesake)
            for member in self.members.values()
            if member.state is MemberState.ALIVE and self.topology.node(member.node.id) is None
            if (namesake := self.topology.node_by_name(member.node.name)) is not None
        ]

    @cached_property
    def working_replicas(self) -> Counter[int]:
        """The number of partitions by the number of their working replicas, in the weaker half if they have two."""
        storing = self.descriptions.keys() - self.stalled
        unusable: dict[int, set[str]] = {}
        for node, group in (*self.unhealthy, *self.lagging):
            unusable.setdefault(group, set()).add(node)
        counts: Counter[int] = Counter()
        for group in map(group_of_partition, range(self.topology.partitions)):
            working = storing - unusable[group] if group in unusable else storing
            counts[min(map(len, map(working.intersection, self.halves_of(group))))] += 1
        return counts

    @cached_property
    def rebuilding(self) -> Counter[str]:
        """The number of damaged voters on each node. A learner that is being copied is a move, not damage."""
        return Counter(node for node, group in self.unhealthy if node in self.voters_of(group))

    @cached_property
    def partitions_without_space(self) -> list[int]:
        """The partitions that refuse Sets, because the disk of the leader or of too many voters is full."""
        full = {node for node, each in self.descriptions.items() if DISK_FULL in each.leadership_blockers}
        led_there = {led.group for node in full for led in self.descriptions[node].led_groups}
        with_space = self.descriptions.keys() - full - self.stalled
        return [
            number
            for number, group in enumerate(range(group_of_partition(0), group_of_partition(self.topology.partitions)))
            if group in led_there
            or (not full.isdisjoint(self.voters_of(group)) and not self._is_quorum(with_space, group))
        ]

    @cached_property
    def stalled_partitions(self) -> list[int]:
        """The partitions that commit nothing, because their majority needs a stalled disk."""
        storing = self.descriptions.keys() - self.stalled
        return [
            number
            for number, group in enumerate(map(group_of_partition, range(self.topology.partitions)))
            if not self.stalled.isdisjoint(self.voters_of(group)) and not self._is_quorum(storing, group)
        ]

    @cached_property
    def healing(self) -> cluster_pb2.Healing:
        """What the cluster does about dead nodes."""
        return describe_healing(self.topology, self.descriptions, self.members, self.stalled)

    @cached_property
    def transfers(self) -> Mapping[tuple[str, int], TransferState]:
        """The snapshots that nodes receive or wait for, by (node id, group)."""
        return reported_transfers(self.topology, self.descriptions)

    def voters_of(self, group: int) -> Sequence[str]:
        """The nodes with a voter of the group."""
        return self.voters.get(group, self.topology.targets_of(group))

    def halves_of(self, group: int) -> Sequence[Sequence[str]]:
        """The sets of voters of which a quorum needs a majority each."""
        return self.joint_halves.get(group) or [self.voters_of(group)]

    def _is_quorum(self, nodes: set[str], group: int) -> bool:
        return is_quorum(nodes.__contains__, *self.halves_of(group))


def judge_health(report: ClusterReport) -> tuple[cluster_pb2.ClusterHealth, list[cluster_pb2.HealthProblem]]:
    """The health of the cluster, and its problems, the worst first.

    Moves and nodes that are joining, leaving or cordoned are no problem while every partition has its replicas.
    """
    problems = sorted(find_problems(report), key=lambda problem: -problem[0])  # worse health has a higher number
    health = problems[0][0] if problems else HEALTHY
    return health, [cluster_pb2.HealthProblem(reason=reason, message=message) for _, reason, message in problems]


def find_problems(report: ClusterReport) -> Iterator[Problem]:
    yield from majority_problems(report)
    yield from partition_problems(report)
    yield from node_problems(report)
    yield from refusal_problems(report)
    yield from replica_problems(report)
    yield from lag_problems(report)
    yield from transfer_problems(report)
    yield from healing_problems(report)
    yield from move_problems(report)
    yield from transaction_problems(report)
    yield from outcome_problems(report)
    yield from difference_problems(report)
    yield from duplicate_problems(report)
    yield from failed_index_problems(report)
    yield from restore_problems(report)
    yield from mode_problems(report)
    yield from abandoned_snapshot_problems(report)
    for reason, message in hot_spot_problems(report.topology, report.descriptions):
        yield HEALTHY, reason, message  # every request is served, and an upgrade must not wait for hot keys
    yield from system_group_problems(report)
    yield from clock_problems(report)


def system_group_problems(report: ClusterReport) -> Iterator[Problem]:
    """A system group without a leader, and nodes that refuse requests because it does not confirm their access rules.

    An election alone only degrades the cluster, because the nodes' leases on the rules outlast it.
    """
    refusing = [
        node.name
        for node in report.topology.nodes
        if (described := report.descriptions.get(node.id)) and described.has_outdated_rules
    ]
    refuse = count_text(len(refusing), "node refuses", "nodes refuse")
    refusal = f"{refuse} all requests for data, because the system group does not confirm the access rules"
    refusal += f": {listed(refusing)}"
    if SYSTEM_GROUP not in report.led:
        # Without a leader no lease is renewed, so a node that does not report its lease is taken to refuse, too.
        is_any_serving = any(map(has_current_rules, report.descriptions.values()))
        health = NOT_SERVING if refusing and not is_any_serving else DEGRADED
        if refusing:
            yield health, "RULES_OUTDATED", refusal
        leaderless = "the system group has no leader: the cluster can't be changed"
        yield health, "NO_SYSTEM_LEADER", f"{leaderless} ({system_voters_text(report)})"
    elif refusing:
        health = NOT_SERVING if len(refusing) == len(report.descriptions) else DEGRADED
        yield health, "RULES_OUTDATED", f"{refusal} ({system_voters_text(report)})"


def has_current_rules(described: DescribeReply) -> bool:
    return described.HasField("has_outdated_rules") and not described.has_outdated_rules


def system_voters_text(report: ClusterReport) -> str:
    """The voters of the system group, and those of them that are missing from its quorum."""
    voters = {node for half in report.halves_of(SYSTEM_GROUP) for node in half}
    unable = {
        "not answering": voters - report.descriptions.keys(),
        "with a stalled disk": voters & report.stalled,
        "rebuilding": {node for node in voters if (node, SYSTEM_GROUP) in report.unhealthy},
    }

    def names(nodes: set[str]) -> str:
        return ", ".join(sorted(node_name(report.topology, node) for node in nodes))

    causes = [f"{cause}: {names(nodes)}" for cause, nodes in unable.items() if nodes]
    return "; ".join([f"its voters are {names(voters)}", *causes])


def clock_problems(report: ClusterReport) -> Iterator[Problem]:
    """Wall clocks that differ from the others. The cluster stays healthy, because its data does not need them (P7)."""
    skewed = [
        f"{node.name} ({skew_text(described.clock_skew_s)})"
        for node in report.topology.nodes
        if (described := report.descriptions.get(node.id)) and abs(described.clock_skew_s) > CLOCK_SKEW_S_MAX
    ]
    if skewed:
        have = count_text(len(skewed), "node has", "nodes have")
        effects = "tokens, console sessions and certificates expire at the wrong time there, and logs are misdated"
        yield HEALTHY, "CLOCK_SKEW", f"{have} a clock skew, so {effects}: {listed(skewed)}"


def skew_text(skew_s: float) -> str:
    """
    >>> skew_text(45), skew_text(-600), skew_text(3_599.8), skew_text(-19_800), skew_text(400 * 86_400)
    ('45 s ahead', '10 min behind', '1 h ahead', '5.5 h behind', '400 days ahead')
    """
    seconds, direction = abs(skew_s), "ahead" if skew_s > 0 else "behind"
    if seconds < 120:
        return f"{seconds:.0f} s {direction}"
    if seconds < 59 * 60:
        return f"{seconds / 60:.0f} min {direction}"
    if seconds < 48 * 3_600:
        return f"{seconds / 3_600:.2g} h {direction}"
    return f"{seconds / 86_400:.0f} days {direction}"


def majority_problems(report: ClusterReport) -> Iterator[Problem]:
    """Groups that only a recovery can help. The message has the way out, because `status` prints no advice."""
    lost = report.lost_majorities
    if not lost:
        return
    names = sorted({node_name(report.topology, node) for nodes in lost.values() for node in nodes})
    partitions = [group for group in lost if group != SYSTEM_GROUP]
    groups = [count_text(len(partitions), "partition")] if partitions else []
    if SYSTEM_GROUP in lost:
        groups.append("the system group")
    run = count_text(len(names), "node runs without its data", "nodes run without their data")
    message = f"{run}, so {' and '.join(groups)} can't elect a leader: {listed(names)}"
    yield NOT_SERVING if partitions else DEGRADED, "MAJORITY_LOST", f"{message}; follow {LOST_DISKS_PAGE}"


def partition_problems(report: ClusterReport) -> Iterator[Problem]:
    lost = report.lost_partitions
    leaderless = sorted({*report.unavailable_partitions}.difference(lost))
    if lost:
        have = count_text(len(lost), "partition has", "partitions have")
        yield NOT_SERVING, "NO_HEALTHY_REPLICA", f"{have} no healthy replica and must be restored: {listed(lost)}"
    if leaderless:
        have = count_text(len(leaderless), "partition has", "partitions have")
        yield NOT_SERVING, "NO_LEADER", f"{have} no leader and can't be read or written: {listed(leaderless)}"


def node_problems(report: ClusterReport) -> Iterator[Problem]:
    """At most one problem for each reason, with the names of the affected nodes."""
    unreachable: list[str] = []
    suspect: list[str] = []
    for node in sorted(report.topology.nodes, key=lambda node: (len(node.name), node.name)):
        if node.state is NodeState.REMOVED or (node.state is NodeState.VACATED and node.id not in report.descriptions):
            continue
        member = report.members.get(node.id)
        liveness = MemberState.ALIVE if member is None else member.state
        name = node.name if liveness is MemberState.ALIVE else f"{node.name} ({liveness.name})"
        if node.id not in report.descriptions:
            unreachable.append(name)
        elif liveness is not MemberState.ALIVE:
            suspect.append(name)
    if unreachable:
        yield (
            DEGRADED,
            "NODE_DOWN",
            f"{count_text(len(unreachable), 'node does', 'nodes do')} not answer: {listed(unreachable)}",
        )
    if suspect:
        answer = count_text(len(suspect), "node answers", "nodes answer")
        yield DEGRADED, "NODE_SUSPECT", f"{answer} requests but not gossip: {listed(suspect)}"
    if names := waiting_nodes(report):
        wait = count_text(len(names), "new node waits", "new nodes wait")
        yield DEGRADED, "NAME_TAKEN", f"{wait} for the place of another one with the same name: {listed(names)}"
    yield from disk_problems(report)
    yield from slow_disk_problems(report)
    yield from leadership_problems(report)


def refusal_problems(report: ClusterReport) -> Iterator[Problem]:
    """Pods that were scaled away and must stay. They serve, but Kubernetes will kill them, and with them quorums."""
    refused = {node for node, each in report.descriptions.items() if each.is_decommission_refused}
    if names := sorted(node.name for node in report.topology.nodes if node.id in refused):
        are = count_text(len(names), "node is", "nodes are")
        needed = f"needed for the replication factor of {report.topology.replication_factor}"
        message = f"{are} {needed}, but terminating, and will be killed when the grace period ends: {listed(names)}"
        yield DEGRADED, "DECOMMISSION_REFUSED", message


def leadership_problems(report: ClusterReport) -> Iterator[Problem]:
    for blocker, (reason, doing) in LEADERSHIP_BLOCKERS.items():
        if names := nodes_with_blocker(report, blocker):
            yield DEGRADED, reason, f"{count_text(len(names), 'node is', 'nodes are')} {doing}: {listed(names)}"
    if names := nodes_with_blocker(report, LINK_SLOW):  # it still votes, so a rolling restart need not wait for it
        lack = count_text(len(names), "node lacks", "nodes lack")
        yield HEALTHY, "LINK_SLOW", f"{lack} the bandwidth to lead: {listed(names)}"


def waiting_nodes(report: ClusterReport) -> list[str]:
    """The names and addresses of live nodes that are not admitted, because other nodes have their names."""
    return [f"{member.node.name} at {member.node.grpc_address}" for member, _ in report.namesakes]


def disk_problems(report: ClusterReport) -> Iterator[Problem]:
    """Full disks. A partition refuses to store more data if its leader has one, or too few voters have space."""
    names = nodes_with_blocker(report, DISK_FULL)
    if not names:
        return
    full = f"{count_text(len(names), 'node has', 'nodes have')} a full disk: {listed(names)}"
    if refusing := report.partitions_without_space:
        partitions = count_text(len(refusing), "partition")
        yield NOT_SERVING, "DISK_FULL", f"{full}; {partitions} can't store more data"
    else:
        yield DEGRADED, "DISK_FULL", full


def slow_disk_problems(report: ClusterReport) -> Iterator[Problem]:
    """Stalled and slow disks. A stalled node stops degrading the cluster once it is vacated, as a dead node does."""
    nodes = [node for node in report.topology.nodes if node.state is not NodeState.REMOVED]
    if stalled := [node for node in nodes if node.id in report.stalled]:
        health = HEALTHY if all(node.state is NodeState.VACATED for node in stalled) else DEGRADED
        answer = count_text(len(stalled), "node answers but stores", "nodes answer but store")
        message = f"{answer} nothing, because syncs hang: {listed([node.name for node in stalled])}"
        if stopped := report.stalled_partitions:
            health = NOT_SERVING
            message += f"; {count_text(len(stopped), 'partition')} can't be written"
        yield health, "DISK_STALLED", message
    slow = [
        f"{node.name} ({each.usual_sync_s * 1000:.0f} ms a sync, others {each.peers_sync_s * 1000:.1f} ms)"
        for node in nodes
        if (each := report.descriptions.get(node.id)) and DISK_SLOW in each.leadership_blockers
    ]
    if slow:
        avoid = count_text(len(slow), "node avoids", "nodes avoid")
        yield DEGRADED, "DISK_SLOW", f"{avoid} leading because of a slow disk: {listed(slow)}"


def replica_problems(report: ClusterReport) -> Iterator[Problem]:
    wanted = expected_replicas(report.topology, is_standalone=report.is_standalone)
    short = [(number, count) for number, count in sorted(report.working_replicas.items()) if number < wanted]
    if short:
        each = (f"{count_text(count, 'partition has', 'partitions have')} {number}" for number, count in short)
        yield DEGRADED, "UNDER_REPLICATED", f"{', '.join(each)} of {wanted} replicas"
    yield from missing_nodes(report.topology, wanted)
    yield from unused_machines(report.topology)
    yield from missing_hosts(report.topology)
    rebuilding = report.rebuilding
    names = [f"{node.name} ({rebuilding[node.id]})" for node in report.topology.nodes if rebuilding[node.id]]
    if names:
        yield (
            DEGRADED,
            "REBUILDING",
            f"{count_text(len(names), 'node is', 'nodes are')} rebuilding replicas: {listed(names)}",
        )


def lag_problems(report: ClusterReport) -> Iterator[Problem]:
    """Nodes that are catching up. If another node stopped now, writes would wait for them."""
    entries, full = report.entries_behind, nodes_with_blocker(report, DISK_FULL)
    names = []
    for node in report.topology.nodes:
        if node.name in full:  # waiting does not help it
            continue
        if entries[node.id]:
            behind = count_text(entries[node.id], "log entry", "log entries")
            names.append(f"{node.name} ({behind} behind)")
        elif node.id in entries:
            names.append(node.name)
    if names:
        yield DEGRADED, "CATCHING_UP", f"{count_text(len(names), 'node is', 'nodes are')} catching up: {listed(names)}"


def transfer_problems(report: ClusterReport) -> Iterator[Problem]:
    """Stalled snapshot transfers. A stalled move is healthy: no replica is missing, and an upgrade may end it."""
    stalled = [(node, transfer) for (node, _), transfer in report.transfers.items() if transfer.is_stalled]
    if stalled:
        health = DEGRADED if any(node in report.voters_of(transfer.group) for node, transfer in stalled) else HEALTHY
        texts = [stall_text(encode_transfer(report.topology, node, transfer)) for node, transfer in stalled]
        are = count_text(len(stalled), "copy is", "copies are")
        yield health, "COPY_STALLED", f"{are} stalled: {listed(texts, STALLS_SHOWN_MAX)}"


def healing_problems(report: ClusterReport) -> Iterator[Problem]:
    """Blocked healing and vacated nodes. A vacated node is no degradation, but its missing replicas are."""
    for wait in report.healing.waits:
        if wait.is_blocked:
            yield DEGRADED, "HEALING_BLOCKED", wait.message
    if shortage := max((each.healing_shortage for each in report.descriptions.values()), default=""):
        yield HEALTHY, "NO_ROOM_TO_HEAL", shortage
    vacated = (node for node in report.topology.nodes if node.state is NodeState.VACATED)
    if names := sorted(node.name for node in vacated if node.id not in report.descriptions):
        are = count_text(len(names), "node is", "nodes are")
        yield HEALTHY, "NODE_VACATED", f"{are} dead and vacated, so other nodes take the replicas: {listed(names)}"


def move_problems(report: ClusterReport) -> Iterator[Problem]:
    """Moves that wait for disk space. The cluster stays healthy, so that a restart to enlarge a disk need not wait."""
    missing = report.missing_space
    full = (node for node in report.topology.nodes if node.id in missing)
    if names := sorted(f"{node.name} ({ceil(missing[node.id] / MIB):,} MiB more)" for node in full):
        yield HEALTHY, "MOVE_BLOCKED", f"moves wait for disk space on {listed(names)}"


def transaction_problems(report: ClusterReport) -> Iterator[Problem]:
    stuck = [each.transactions for each in report.descriptions.values() if each.transactions.overdue_parts]
    if stuck:
        count, oldest = sum(each.overdue_parts for each in stuck), max(stuck, key=lambda each: each.oldest_age_ms)
        keep = "1 part of a transaction keeps" if count == 1 else f"{count} parts of transactions keep"
        waits = f"the oldest, in partition {oldest.oldest_partition}, waits for partition {oldest.oldest_home}"
        yield DEGRADED, "TRANSACTIONS_STUCK", f"{keep} keys locked: {waits}"


def outcome_problems(report: ClusterReport) -> Iterator[Problem]:
    """Tables of outcomes that are nearly full. Each node reports the fullest among the partitions that it leads."""
    ratios = {
        each.fullest_outcomes_partition: each.fullest_outcomes_ratio
        for each in report.descriptions.values()
        if each.fullest_outcomes_ratio >= NEARLY_FULL_RATIO
    }
    if not ratios:
        return
    shown = listed([f"partition {partition} ({ratio:.0%})" for partition, ratio in sorted(ratios.items())])
    message = f"writes may fail with DEDUPE_FULL, because the table of request outcomes is nearly full in {shown}"
    health = DEGRADED if max(ratios.values()) >= OUTCOMES_DEGRADED_RATIO else HEALTHY
    yield health, "OUTCOMES_NEARLY_FULL", message


def difference_problems(report: ClusterReport) -> Iterator[Problem]:
    differences = [difference for each in report.descriptions.values() for difference in each.scrub.differences]
    distinct = sorted({(each.partition, difference_text(each)) for each in differences})
    if distinct:
        yield DEGRADED, "REPLICAS_DIFFER", listed([f"partition {partition}: {text}" for partition, text in distinct])


def duplicate_problems(report: ClusterReport) -> Iterator[Problem]:
    names = sorted({name for each in report.descriptions.values() for name in each.scrub.indexes_with_duplicates})
    if names:
        have = count_text(len(names), "unique index has", "unique indexes have")
        yield DEGRADED, "INDEX_HAS_DUPLICATES", f"{have} a value in more than one record: {listed(names)}"


def failed_index_problems(report: ClusterReport) -> Iterator[Problem]:
    """Failed index builds. The cluster stays healthy, or one user's bad record would block, for example, an upgrade."""
    names = sorted({name for each in report.descriptions.values() for name in each.failed_indexes})
    if names:
        have = count_text(len(names), "index has", "indexes have")
        shown = listed([format_key(name.encode()) for name in names])
        yield HEALTHY, "INDEX_FAILED", f"{have} failed, and can't be queried or keep values unique: {shown}"
    if names := sorted({name for each in report.descriptions.values() for name in each.failed_rebuilds}):
        stay = count_text(len(names), "index stays as it was", "indexes stay as they were")
        shown = listed([format_key(name.encode()) for name in names])
        yield HEALTHY, "INDEX_REBUILD_FAILED", f"{stay}, because a rebuild has failed: {shown}"


def restore_problems(report: ClusterReport) -> Iterator[Problem]:
    restores = [restore for each in report.descriptions.values() for restore in each.unfinished_restores]
    if restores:
        shown = sorted({each.description for each in restores})
        health = HEALTHY if all(each.makes_copies for each in restores) else DEGRADED
        are = count_text(len(shown), "restore is", "restores are")
        yield health, "RESTORE_UNFINISHED", f"{are} running or interrupted, so records may be missing: {listed(shown)}"


def mode_problems(report: ClusterReport) -> Iterator[Problem]:
    points = reported_restore_points(report.descriptions.values())
    read_only = sum(each.read_only_partitions for each in report.descriptions.values())
    if points is not None and points.standby_point_ms:
        yield HEALTHY, "STANDBY", "this cluster is a standby: it serves reads, and refuses writes"
    elif points is not None and points.is_standby:
        yield DEGRADED, "STANDBY_INCOMPLETE", "this standby is being filled, so records may be missing"
    elif read_only and SYSTEM_GROUP in report.led:
        refused = f"writes are refused in {read_only} of {report.topology.partitions} partitions"
        yield DEGRADED, "FROZEN", f"this cluster is frozen: {refused}"


def abandoned_snapshot_problems(report: ClusterReport) -> Iterator[Problem]:
    """Abandoned consistent snapshots. The cluster stays healthy, because they only take space, and expire."""
    snapshots = [snapshot for each in report.descriptions.values() for snapshot in each.abandoned_instants]
    if snapshots:
        have = count_text(len({each.id for each in snapshots}), "backup or export has", "backups or exports have")
        left_s = max(each.lease_left_ms for each in snapshots) // 1000 + 1
        yield HEALTHY, "INSTANT_ABANDONED", f"{have} abandoned a snapshot, which takes space for up to {left_s} s more"


def missing_nodes(topology: Topology, wanted: int) -> Iterator[Problem]:
    """The problem that there are fewer eligible nodes than the `wanted` number of replicas."""
    eligible = [node for node in topology.nodes if node.state in ELIGIBLE_STATES and not node.cordoned]
    if len(eligible) >= wanted or all(len(targets) == wanted for targets in topology.targets):
        return
    cordoned = [node.name for node in topology.nodes if node.state in ELIGIBLE_STATES and node.cordoned]
    suffix = f"; cordoned: {listed(cordoned)}" if cordoned else ""
    if risk := RISKS.get(planned_copies(topology)):
        suffix += f"; {risk}"
    factor, can = topology.replication_factor, count_text(len(eligible), "node can", "nodes can")
    yield DEGRADED, "TOO_FEW_NODES", f"the replication factor is {factor}, but only {can} hold replicas{suffix}"


def unused_machines(topology: Topology) -> Iterator[Problem]:
    """The problem that a cluster keeps one copy on several machines. It stays healthy, because that may be intended."""
    eligible = (node for node in topology.nodes if node.state in ELIGIBLE_STATES and not node.cordoned)
    machines = len({first_process_name(node.name) for node in eligible})
    if topology.replication_factor == 1 < machines:
        yield HEALTHY, "SINGLE_COPY", f"the replication factor is 1, although there are {machines} machines; {RISKS[1]}"


def planned_copies(topology: Topology) -> int:
    """The fewest replicas that a partition has once all moves are complete."""
    return min(map(len, topology.targets))


def missing_hosts(topology: Topology) -> Iterator[Problem]:
    """The problem that several processes of one machine hold so many replicas of a group that it needs that machine.

    The cluster stays healthy, because a cluster on one machine may be what the operator wants.
    """
    host_of = {node.id: (node.zone, node.host) for node in topology.nodes}
    shared = {host_of[node.id] for node in topology.nodes if node.name != first_process_name(node.name)}
    if not shared:
        return
    needed = {
        host
        for targets in map(topology.targets_of, topology.groups)
        for host, count in Counter(host_of[node_id] for node_id in targets).items()
        if host in shared and count > 1 and 2 * count >= len(targets)
    }
    if names := sorted(name for _, name in needed):
        which = "the host" if len(names) == 1 else "one of the hosts"
        risk = f"the loss of {which} {listed(names)} would stop a group, because half or more of its replicas are there"
        yield HEALTHY, "TOO_FEW_HOSTS", with_hostname_hint(risk, topology)


def nodes_with_blocker(report: ClusterReport, blocker: str) -> list[str]:
    """The names of the nodes that report this leadership blocker, except those that are stalled and vacated."""
    return [
        node.name
        for node in report.topology.nodes
        if node.state is not NodeState.REMOVED
        and node.id in report.descriptions
        and not (node.state is NodeState.VACATED and node.id in report.stalled)
        and blocker in report.descriptions[node.id].leadership_blockers
    ]


def describe_healing(
    topology: Topology,
    descriptions: Mapping[str, DescribeReply],
    members: Mapping[str, Member],
    stalled: Container[str],
) -> cluster_pb2.Healing:
    """What the cluster does about dead nodes, as the healer reports it.

    This node derives the waits itself if healing is off, or if the system group has no leader.
    """
    silent = [node for node in topology.nodes if node.state in ELIGIBLE_STATES and node.id not in descriptions]
    dead = [node for node in silent if node.id not in members or not members[node.id].is_reachable]
    dead += [node for node in topology.nodes if node.state in ELIGIBLE_STATES and node.id in stalled]
    waits, others = split_off_excused(topology, dead)
    reported = reported_healing(descriptions)
    if reported is None:
        if others:
            waits.append(Wait(others, Obstacle(WaitReason.NO_LEADER, "the system group has no leader")))
        healing = encode_healing(waits)
    elif topology.healing.after_s:
        healing = reported
    else:
        healing = encode_healing(waits)
        healing.waits.extend(wait for wait in reported.waits if wait.reason != WaitReason.OFF)
    healing.after_s = topology.healing.after_s
    return healing


def reported_healing(descriptions: Mapping[str, DescribeReply]) -> cluster_pb2.Healing | None:
    for described in descriptions.values():
        if described.HasField("healing"):
            with suppress(DecodeError):  # a faulty member must not make the status fail (P11)
                return cluster_pb2.Healing.FromString(described.healing)
    return None
