"""Decides whether dead nodes are vacated, and whether vacated ones get replicas again: a pure function.

Moves are safe whatever their reason, so a wrong decision loses no data. These rules keep the cluster from copying in
vain, from filling its disks, and from giving up the spread of its replicas. See docs/internals/cluster.md, "Healing".
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import cached_property
from typing import NamedTuple

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import WitnessReply
from ringhold.core.text.durations import duration_text
from ringhold.core.text.listing import listed
from ringhold.ring.changes import TopologyChangeRefused, forget_vacating, reinstate, vacate
from ringhold.ring.placement import ELIGIBLE_STATES
from ringhold.ring.topology import NodeRecord, NodeState, Topology

from .hostnames import with_hostname_hint
from .moves import blocked_moves, overfilled_by, voters_of_moving_groups
from .rebalancer import CollectedPlacements

RETURN_S = 60
"""How long a vacated node must be back before it gets its share; `heal_after_s` if that is shorter."""

RETURN_FACTOR = 4
"""Each time that a node is vacated again, it must be back this much longer. So a flapping node soon stays vacated."""

RETURN_S_MAX = 86_400
FORGET_S = 2 * RETURN_S_MAX
"""After a node has run for this long, it no longer counts that it was vacated."""

SILENT_HOSTS_SHARE = 3
"""With several hosts silent, and more than one in this many, the cause is likely the network or the power."""

PLACEMENTS_MAX = 3
"""Attempts to find a placement that fits on the disks. Each leaves out the nodes that the last one would overfill."""


class WaitReason(StrEnum):
    """Why healing waits. See `HealingWait` in cluster.proto, and docs/operate/troubleshoot.md."""

    NOT_DUE = "NOT_DUE"
    OFF = "OFF"
    MAINTENANCE = "MAINTENANCE"
    RETURNING = "RETURNING"
    OTHER_HOST_FIRST = "OTHER_HOST_FIRST"
    MANY_NODES_SILENT = "MANY_NODES_SILENT"
    ZONE_SILENT = "ZONE_SILENT"
    NO_LEADER = "NO_LEADER"
    UPGRADE = "UPGRADE"
    TOO_FEW_NODES = "TOO_FEW_NODES"
    TOO_FEW_HOSTS = "TOO_FEW_HOSTS"
    NO_ROOM = "NO_ROOM"


BLOCKING_REASONS = (
    WaitReason.MANY_NODES_SILENT,
    WaitReason.ZONE_SILENT,
    WaitReason.NO_LEADER,
    WaitReason.UPGRADE,
    WaitReason.TOO_FEW_NODES,
    WaitReason.TOO_FEW_HOSTS,
    WaitReason.NO_ROOM,
)
"""The reasons that do not pass by themselves, and that no operator has chosen."""


class Obstacle(NamedTuple):
    """Why a change is not made now. `cause` is for people."""

    reason: WaitReason
    cause: str


@dataclass(frozen=True, slots=True)
class Wait:
    """Nodes that keep their replicas although they are dead, or have none although they are back."""

    nodes: Sequence[NodeRecord]
    obstacle: Obstacle
    remaining_s: float | None = None
    """The time until the change is due; None if no time is running."""

    @property
    def is_blocked(self) -> bool:
        return self.remaining_s == 0 and self.obstacle.reason in BLOCKING_REASONS

    @property
    def message(self) -> str:
        are_back = self.nodes[0].state is NodeState.VACATED
        what = "giving replicas back to" if are_back else "rebuilding the replicas of"
        return f"{what} {names(self.nodes)} waits: {self.obstacle.cause}"


@dataclass(frozen=True, slots=True)
class Decision:
    """The result of one round. `after` is the next topology, or the present one if nothing is to be committed."""

    after: Topology
    waits: Sequence[Wait] = ()
    vacated: Sequence[NodeRecord] = ()
    reinstated: Sequence[NodeRecord] = ()


@dataclass(frozen=True)
class Evidence:
    """What the nodes have answered in one round. `witnesses` has those that did, by node id."""

    placements: CollectedPlacements
    witnesses: Mapping[str, WitnessReply]

    @property
    def topology(self) -> Topology:
        return self.placements.topology

    @cached_property
    def present(self) -> list[NodeRecord]:
        """The nodes that the cluster relies on."""
        return [node for node in self.topology.nodes if node.state not in (NodeState.REMOVED, NodeState.VACATED)]

    @cached_property
    def without_answer(self) -> set[str]:
        """The ids of the nodes that did not answer, perhaps only this once."""
        return {node.id for node in self.topology.nodes if node.id not in self.witnesses}

    @cached_property
    def silent(self) -> list[NodeRecord]:
        """The present nodes that did not answer, and that another one misses."""
        missed = {node_id for witness in self.witnesses.values() for node_id in witness.silent_ms}
        return [node for node in self.present if node.id in missed and node.id in self.without_answer]

    @property
    def has_majority(self) -> bool:
        """Whether more than half of the present nodes are not silent. Otherwise no witness counts any silence."""
        return 2 * len(self.silent) < len(self.present)

    def silent_s(self, node: NodeRecord) -> float:
        """The seconds for which a majority of the present nodes has heard nothing of the node."""
        return self._agreed_s({by: each.silent_ms.get(node.id, 0) for by, each in self.witnesses.items()})

    def alive_s(self, node: NodeRecord) -> float:
        """The seconds for which a majority of the present nodes has seen the same process of the node."""
        return self._agreed_s({by: each.alive_ms.get(node.id, 0) for by, each in self.witnesses.items()})

    def _agreed_s(self, milliseconds: Mapping[str, int]) -> float:
        longest_first = sorted((milliseconds.get(each.id, 0) for each in self.present), reverse=True)
        return longest_first[len(longest_first) // 2] / 1000 if longest_first else 0.0  # what a majority reaches


def decide(evidence: Evidence) -> Decision:
    """Choose at most one change. Returned nodes come first, because they make room for the replicas of dead ones.

    Raises TopologyChangeRefused and InvalidTopology if no valid topology has the change.
    """
    about_dead = decide_about_dead(evidence)
    about_returned = decide_about_returned(evidence, are_needed=are_returned_needed(evidence, about_dead))
    waits = [*about_dead.waits, *about_returned.waits]
    if about_returned.reinstated or not about_dead.vacated:
        return replace(about_returned, waits=waits)
    return replace(about_dead, waits=waits)


def are_returned_needed(evidence: Evidence, about_dead: Decision) -> bool:
    """Whether a dead node could be vacated if those that are back had their share, and can't otherwise."""
    topology = evidence.topology
    stranded = count_stranded(about_dead)
    vacated = {node.id for node in topology.nodes if node.state is NodeState.VACATED}
    back = sorted(vacated.difference(evidence.without_answer, topology.healing.maintenance))
    if not stranded or not back:
        return False
    placements = replace(evidence.placements, topology=reinstate(topology, back, evidence.without_answer))
    return count_stranded(decide_about_dead(Evidence(placements, evidence.witnesses))) < stranded


def count_stranded(about_dead: Decision) -> int:
    """The dead nodes whose healing is blocked for lack of other nodes."""
    others = (WaitReason.NO_LEADER, WaitReason.UPGRADE)
    return sum(len(wait.nodes) for wait in about_dead.waits if wait.is_blocked and wait.obstacle.reason not in others)


def decide_about_dead(evidence: Evidence) -> Decision:
    """Vacate the silent nodes of at most one host, longest silent first, and say why each other host waits."""
    topology, after_s = evidence.topology, evidence.topology.healing.after_s
    waits, dead = split_off_excused(topology, [node for node in evidence.silent if node.state in ELIGIBLE_STATES])
    hosts: dict[tuple[str, str], list[NodeRecord]] = {}
    for node in sorted(dead, key=evidence.silent_s, reverse=True):
        hosts.setdefault(host_of(node), []).append(node)
    chosen = Decision(topology)
    for of_host in hosts.values():
        # The processes of a machine are missed at slightly different times, and are vacated in one change.
        together = [node for node in of_host if evidence.silent_s(node) >= evidence.silent_s(of_host[0]) - after_s / 2]
        remaining_s = max(0.0, after_s - evidence.silent_s(together[-1]))
        if chosen.vacated:
            waits.append(Wait(of_host, after_others(chosen.vacated), remaining_s))
            continue
        outcome = cluster_obstacle(evidence, together) or vacated_with_room(evidence, together)
        is_measuring = bool(evidence.placements.space.unmeasured)
        if isinstance(outcome, Obstacle) and not (is_measuring and outcome.reason is WaitReason.NO_ROOM):
            waits.append(Wait(of_host, outcome, remaining_s if evidence.has_majority else None))
        elif remaining_s:
            cause = f"it begins in {duration_text(remaining_s)} (heal_after_s is {after_s})"
            waits.append(Wait(of_host, Obstacle(WaitReason.NOT_DUE, cause), remaining_s))
        elif is_measuring:
            waits.append(Wait(of_host, Obstacle(WaitReason.NOT_DUE, "their sizes are being measured"), remaining_s))
        elif unfinished := being_vacated(evidence):
            waits.append(Wait(of_host, after_others(unfinished), remaining_s))
        else:
            assert isinstance(outcome, Topology)
            chosen = Decision(outcome, vacated=together)
    return replace(chosen, waits=merge_by_obstacle(waits))


def split_off_excused(topology: Topology, dead: Sequence[NodeRecord]) -> tuple[list[Wait], list[NodeRecord]]:
    """The waits of the dead nodes that an operator wants to keep their replicas, and the other dead nodes."""
    if not dead:
        return [], []
    if not topology.healing.after_s:
        advice = "healing is off; see `ringhold cluster set heal_after_s=600`"
        return [Wait(dead, Obstacle(WaitReason.OFF, advice))], []
    marked = [node for node in dead if node.id in topology.healing.maintenance]
    return ([in_maintenance(marked)] if marked else []), [node for node in dead if node not in marked]


def in_maintenance(nodes: Sequence[NodeRecord]) -> Wait:
    return Wait(nodes, Obstacle(WaitReason.MAINTENANCE, "the maintenance has not ended"))


def after_others(nodes: Sequence[NodeRecord]) -> Obstacle:
    return Obstacle(WaitReason.OTHER_HOST_FIRST, f"the replicas of {names(nodes)} are rebuilt first")


def merge_by_obstacle(waits: Iterable[Wait]) -> list[Wait]:
    """One wait for all hosts that have the same obstacle. It is due as soon as one of them is."""
    by_obstacle: dict[Obstacle, Wait] = {}
    for wait in waits:  # the host that has been silent longest comes first
        first = by_obstacle.get(wait.obstacle)
        by_obstacle[wait.obstacle] = wait if first is None else replace(first, nodes=[*first.nodes, *wait.nodes])
    return list(by_obstacle.values())


def cluster_obstacle(evidence: Evidence, dead: Sequence[NodeRecord]) -> Obstacle | None:
    """What is wrong with the cluster beyond the loss of these nodes, which have one host."""
    topology, present, silent = evidence.topology, evidence.present, evidence.silent
    zone = dead[0].zone
    in_zone = [node for node in present if node.zone == zone]
    # A zone of one host is judged like any host, by the spread that remains.
    if len(hosts_of(in_zone)) > 1 and len(in_zone) < len(present) and all(node in silent for node in in_zone):
        return Obstacle(WaitReason.ZONE_SILENT, f"the whole zone {zone!r} is silent")
    silent_hosts = len(hosts_of(silent))
    are_many_hosts = silent_hosts > 1 and SILENT_HOSTS_SHARE * silent_hosts > len(hosts_of(present))
    if are_many_hosts or not evidence.has_majority:
        return Obstacle(WaitReason.MANY_NODES_SILENT, f"{len(silent)} of {len(present)} nodes are silent")
    placements = evidence.placements
    if leaderless := set(topology.groups).difference(placements.settled_groups, placements.unsettled):
        return Obstacle(WaitReason.NO_LEADER, f"{len(leaderless)} of {len(topology.groups)} groups have no leader")
    witnesses = evidence.witnesses.values()
    if len({each.version for each in witnesses}) > 1:
        return Obstacle(WaitReason.UPGRADE, "the nodes run different versions")
    if any(each.feature_level_max > topology.feature_level for each in witnesses):
        return Obstacle(WaitReason.UPGRADE, "an upgrade is not complete until `ringhold cluster upgrade`")
    return None


def being_vacated(evidence: Evidence) -> list[NodeRecord]:
    """The VACATED nodes whose replicas are being rebuilt. A move to a silent or full node may never end."""
    topology, blocked = evidence.topology, blocked_moves(evidence.placements)
    holders = {
        node_id
        for group, voters in voters_of_moving_groups(evidence.placements).items()
        if evidence.without_answer.isdisjoint(topology.targets_of(group)) and group not in blocked
        for node_id in voters
    }
    return [node for node in topology.nodes if node.state is NodeState.VACATED and node.id in holders]


def vacated_with_room(evidence: Evidence, dead: Sequence[NodeRecord]) -> Topology | Obstacle:
    """The next epoch, with the replicas of the dead nodes on nodes that answer and have room."""
    before = evidence.topology
    full: list[NodeRecord] = []
    for _ in range(PLACEMENTS_MAX):
        try:
            after = vacate(before, [node.id for node in dead], evidence.without_answer.union(node.id for node in full))
            obstacle = spread_obstacle(before, after)
        except TopologyChangeRefused:
            obstacle = Obstacle(WaitReason.TOO_FEW_NODES, "no other node can take them")
        if obstacle is not None:
            return no_room(full) if full else obstacle
        if not (overfilled := overfilled_nodes(evidence, after)):
            return after
        full += overfilled
    return no_room(full)


def no_room(nodes: Sequence[NodeRecord]) -> Obstacle:
    return Obstacle(WaitReason.NO_ROOM, f"there is not enough disk space on {names(nodes)}")


def spread_obstacle(before: Topology, after: Topology) -> Obstacle | None:
    """The obstacle if a group would have fewer replicas, or have them on fewer hosts or in fewer zones.

    Such a group would no longer survive the loss of a host or zone after the dead node has returned, until all has
    moved back. And two replicas on one host do not help against the failure that is most likely to come next.
    """
    nodes = {node.id: node for node in before.nodes}
    changed = [
        ([nodes[each] for each in before.targets_of(group)], [nodes[each] for each in after.targets_of(group)])
        for group in before.groups
        if before.targets_of(group) != after.targets_of(group)
    ]
    if any(len(new) < len(old) for old, new in changed):
        return Obstacle(WaitReason.TOO_FEW_NODES, "no other node can take them")
    for old, new in changed:
        if len({node.zone for node in new}) < len({node.zone for node in old}):
            zone = min({node.zone for node in old} - {node.zone for node in new})
            return Obstacle(WaitReason.ZONE_SILENT, f"no node in the zone {zone!r} can take them")
    if any(len(hosts_of(new)) < len(hosts_of(old)) for old, new in changed):
        message = with_hostname_hint("two replicas of a partition would share a host", after)
        return Obstacle(WaitReason.TOO_FEW_HOSTS, message)
    return None


def overfilled_nodes(evidence: Evidence, after: Topology) -> list[NodeRecord]:
    room_of = {node_id: witness.room_bytes for node_id, witness in evidence.witnesses.items()}
    overfilled = overfilled_by(after, evidence.placements, room_of)
    return [node for node in after.nodes if node.id in overfilled]


def decide_about_returned(evidence: Evidence, *, are_needed: bool) -> Decision:
    """Decide which vacated nodes get replicas again. If they `are_needed`, earlier absences do not delay them."""
    topology = evidence.topology
    times = dict(topology.healing.times_vacated)
    answering = [node for node in topology.nodes if node.id in evidence.witnesses]
    waits: list[Wait] = []
    due: list[NodeRecord] = []
    for node in (each for each in answering if each.state is NodeState.VACATED):
        needed_s = return_s(topology.healing.after_s, 1 if are_needed else times.get(node.id, 1))
        remaining_s = max(0.0, needed_s - evidence.alive_s(node))
        if node.id in topology.healing.maintenance:
            waits.append(in_maintenance([node]))
        elif remaining_s:
            cause = f"it must keep running for {duration_text(remaining_s)} more"
            waits.append(Wait([node], Obstacle(WaitReason.RETURNING, cause), remaining_s))
        else:
            due.append(node)
    if not due:
        # Witnesses report only on the nodes that are remembered, so one that is still VACATED could never return.
        remembered = [node for node in answering if node.id in times and node.state is not NodeState.VACATED]
        steady = {node.id for node in remembered if evidence.alive_s(node) >= FORGET_S}
        return Decision(forget_vacating(topology, steady), waits)
    after = reinstate(topology, [node.id for node in due], evidence.without_answer)
    overfilled = {node.id for node in overfilled_nodes(evidence, after)}
    if full := [node for node in due if node.id in overfilled]:
        waits.append(Wait(full, no_room(full)))
        due = [node for node in due if node.id not in overfilled]
        after = reinstate(topology, [node.id for node in due], evidence.without_answer) if due else topology
    return Decision(after, waits, reinstated=due)


def return_s(heal_after_s: int, times_vacated: int) -> int:
    """How long a vacated node must be back before it gets its share.

    >>> [return_s(600, times) for times in (1, 2, 3, 7, 10**9)], return_s(5, 2), return_s(0, 1)
    ([60, 240, 960, 86400, 86400], 20, 60)
    """
    first_s = min(RETURN_S, heal_after_s or RETURN_S)
    repeats = min(times_vacated - 1, RETURN_S_MAX.bit_length())  # more would only make the power huge
    return min(RETURN_S_MAX, first_s * int(RETURN_FACTOR**repeats))


def host_of(node: NodeRecord) -> tuple[str, str]:
    return node.zone, node.host


def hosts_of(nodes: Iterable[NodeRecord]) -> set[tuple[str, str]]:
    return set(map(host_of, nodes))


def names(nodes: Collection[NodeRecord]) -> str:
    return listed(sorted(node.name for node in nodes))
