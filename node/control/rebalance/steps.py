"""Decides the next steps that bring every group to its targets: a pure function of topology and reports.

No state is kept between calls, so any node can continue where another one stopped, and a change can be reverted at any
time. Two rebalancers at once do no harm, because each step names the configuration that it is based on. See
docs/internals/cluster.md.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial

from ringhold.ring.topology import Topology

from ...cluster.replication.spread import Spread
from .room import Host, TransferRoom, host_in

TRANSFERS_PER_TARGET_MAX = 4
"""Learners on one node at a time. With more, snapshots wait for the node's installer. With fewer, the installer is idle
between two rounds."""

TRANSFERS_PER_SOURCE_MAX = 4
"""Learners of groups with the same leader at a time."""

REMOVALS_PER_ROUND_MAX = 16


@dataclass(frozen=True, slots=True)
class Placement:
    """The members of a group, as reported by its leader.

    `is_committed`: whether the newest configuration is committed, and not joint. `removable_voters`: each voter without
    which a majority of the others is live and has caught up. `waiting_learners` have caught up, and can become voters
    only together with another one. `joint_halves`: the incoming and the outgoing voters of a joint configuration.
    """

    group: int
    leader: str
    configuration_index: int
    is_committed: bool
    voters: tuple[str, ...]
    learners: tuple[str, ...] = ()
    removable_voters: frozenset[str] = frozenset()
    waiting_learners: frozenset[str] = frozenset()
    joint_halves: tuple[tuple[str, ...], ...] = ()

    @property
    def receiving_learners(self) -> list[str]:
        return [node for node in self.learners if node not in self.waiting_learners]

    @property
    def members(self) -> frozenset[str]:
        return frozenset((*self.voters, *self.learners))


@dataclass(frozen=True, slots=True)
class MembershipStep:
    """A change for the leader to make, if the configuration at `configuration_index` is still the newest."""

    group: int
    leader: str
    configuration_index: int
    node: str


class AddLearner(MembershipStep):
    """The leader is to add `node` to the group as a learner."""


class RemoveMember(MembershipStep):
    """The leader is to remove `node` from the group."""


def next_steps(
    topology: Topology,
    placements: Mapping[int, Placement],
    is_alive: Callable[[str], bool],
    room: TransferRoom | None = None,
) -> list[MembershipStep]:
    """The steps that can be taken now, at most one for each group. Groups with a dead voter come first.

    `placements` has the groups whose leaders have replied; other groups wait. `is_alive` says whether a node runs and
    can store. It orders and delays steps, but does not determine targets. New learners claim their part of `room`.
    """
    transfers = RunningTransfers((), room=room)
    removals = 0
    steps: list[MembershipStep] = []
    for tier in _by_urgency(topology, placements, is_alive):
        transfers.count_running(tier)  # less urgent transfers do not count yet, because writes may outrun them forever
        for placement in tier:
            targets, needed = topology.targets_of(placement.group), _needed_voters(topology, placement, is_alive)
            step = next_step(targets, placement, is_alive, transfers, partial(host_in, topology), needed_voters=needed)
            if isinstance(step, AddLearner):
                transfers.add(step)
            elif step is not None:
                removals += 1
                if removals > REMOVALS_PER_ROUND_MAX:
                    continue
            if step is not None:
                steps.append(step)
    return steps


def _by_urgency(
    topology: Topology, placements: Mapping[int, Placement], is_alive: Callable[[str], bool]
) -> list[list[Placement]]:
    """The groups with a dead voter, those with too few voters, and the rest."""
    degraded, short, complete = [], [], []
    for group, placement in sorted(placements.items()):
        if not all(map(is_alive, placement.voters)):
            degraded.append(placement)
        elif len(placement.voters) < len(topology.targets_of(group)):
            short.append(placement)
        else:
            complete.append(placement)
    return [degraded, short, complete]


def _needed_voters(topology: Topology, placement: Placement, is_alive: Callable[[str], bool]) -> list[str]:
    """The surplus voters that must stay until the group has a new one, or it would depend on one host or zone."""
    targets = topology.targets_of(placement.group)
    if len(placement.voters) <= len(targets):
        return []
    spread = Spread(topology=topology, group=placement.group, voters=placement.voters, is_able=is_alive)
    return [node for node in placement.voters if node not in targets and spread.removal(node) is None]


def next_step(
    targets: tuple[str, ...],
    placement: Placement,
    is_alive: Callable[[str], bool],
    transfers: "RunningTransfers",
    host_of: Callable[[str], Host],
    *,
    needed_voters: Collection[str] = (),
) -> MembershipStep | None:
    """The next step for one group, or None if it must wait.

    There is one change at a time (Ongaro, section 4.1), and a new replica becomes a voter before an old one is removed.
    The order of the steps keeps the voters on different hosts and in different zones, also between two steps.
    """
    if not placement.is_committed:
        return None
    extra_learners = [node for node in placement.learners if node not in targets]
    extra_voters = [node for node in placement.voters if node not in targets and node not in needed_voters]
    if extra_learners:
        return _removal(placement, extra_learners[0])
    if any(map(is_alive, placement.receiving_learners)):
        return None  # the leader makes the learner a voter when it has caught up
    missing = [node for node in targets if node not in placement.members]
    if extra_voters and len(placement.voters) > len(targets):
        removal = _first_removal(placement, extra_voters, missing, is_alive, host_of)
        # Beside dead voters that must stay, the live ones may become removable only with a new voter.
        if removal is not None or all(map(is_alive, needed_voters)):
            return removal
    if missing:
        # A host or zone without a voter comes first: that addition lets a voter go whose place gets another one.
        able = [node for node in missing if is_alive(node) and transfers.has_disk_space(placement.group, node)]
        neighbours = {
            node: _count_neighbours(node, [*placement.voters, *placement.waiting_learners], host_of) for node in able
        }
        best = [node for node, count in neighbours.items() if count == min(neighbours.values())]
        node = next((node for node in best if transfers.has_room(placement.leader, node)), None)
        return (
            None if node is None else AddLearner(placement.group, placement.leader, placement.configuration_index, node)
        )
    return _first_removal(placement, extra_voters, missing, is_alive, host_of) if not placement.learners else None


def _first_removal(
    placement: Placement,
    extra_voters: Collection[str],
    missing: Collection[str],
    is_alive: Callable[[str], bool],
    host_of: Callable[[str], Host],
) -> MembershipStep | None:
    """Choose a voter to remove: first by most voters on its host, then if dead, then if its host gets another.

    Zones count likewise. Among equals the leader is removed last, because it must transfer its leadership before.
    """
    crowding = {node: _count_neighbours(node, placement.voters, host_of) for node in extra_voters}

    def rank(node: str) -> tuple[int, ...]:
        on_host, _ = crowding[node]
        coming_to_host, coming_to_zone = _count_neighbours(node, missing, host_of)
        return -on_host, is_alive(node), -coming_to_host, -coming_to_zone, node == placement.leader

    # While the other hosts lag, only their voters are removable. That would leave the majority on the crowded host.
    wanted = [node for node in extra_voters if crowding[node] == max(crowding.values()) or not is_alive(node)]
    removable = [node for node in wanted if node in placement.removable_voters]
    return _removal(placement, min(removable, key=rank)) if removable else None


def _count_neighbours(node: str, others: Iterable[str], host_of: Callable[[str], Host]) -> tuple[int, int]:
    """How many of the others are on the node's host, and how many in its zone."""
    own, hosts = host_of(node), [*map(host_of, others)]
    return hosts.count(own), sum(each.zone == own.zone for each in hosts)


def _removal(placement: Placement, node: str) -> RemoveMember:
    return RemoveMember(placement.group, placement.leader, placement.configuration_index, node)


class RunningTransfers:
    """Counts the replicas that are being copied to and from each node."""

    def __init__(self, placements: Iterable[Placement], *, room: TransferRoom | None = None) -> None:
        self._room = room
        self._to: Counter[str] = Counter()
        self._from: Counter[str] = Counter()
        self.count_running(placements)

    def count_running(self, placements: Iterable[Placement]) -> None:
        for placement in placements:
            for node in placement.receiving_learners:
                self._count(placement.leader, node)

    def has_room(self, source: str, target: str) -> bool:
        """Whether another transfer from `source` to `target` can start."""
        return self._to[target] < TRANSFERS_PER_TARGET_MAX and self._from[source] < TRANSFERS_PER_SOURCE_MAX

    def has_disk_space(self, group: int, target: str) -> bool:
        """Whether a replica of the group is known to fit on `target`."""
        return self._room is None or (self._room.is_measured(group) and not self._room.missing_bytes(group, target))

    def add(self, step: AddLearner) -> None:
        if self._room is not None:
            self._room.claim(step.group, step.node)
        self._count(step.leader, step.node)

    def _count(self, source: str, target: str) -> None:
        self._to[target] += 1
        self._from[source] += 1


def settled_members(placements: Iterable[Placement]) -> Iterator[tuple[int, frozenset[str]]]:
    """Each group whose configuration is committed and has no learners, with the nodes of its voters."""
    for placement in placements:
        if placement.is_committed and not placement.learners:
            yield placement.group, frozenset(placement.voters)
