"""Chooses changes of a group's voters that never let its quorum depend on one more host or zone.

On three hosts, one of them has two of any four voters. So a group skips that step, and changes several voters in a
joint configuration. See docs/internals/cluster.md, "Changing several voters at once".
"""

from collections import Counter
from collections.abc import Callable, Collection, Sequence
from itertools import combinations

from ringhold.ring.topology import Topology

from ...state.raft.configuration import VoterChange, is_quorum

TOLERANT_VOTERS_MIN = 3
"""A smaller group needs all its voters, wherever they are."""

Place = tuple[str, ...]
"""A zone, or a zone and a host in it."""


class Spread:
    """Finds the smallest next change of a group's voters that adds no *vital* place (see `vital_places`).

    Places that are vital to the present voters or to the targets are allowed, so a group can always reach its targets.
    `is_able` says whether a member works.
    """

    def __init__(
        self, *, topology: Topology, group: int, voters: Sequence[str], is_able: Callable[[str], bool]
    ) -> None:
        self._topology = topology
        self._targets = topology.targets_of(group)
        self._voters = frozenset(voters)
        self._is_able = is_able
        # Those that do not work come first.
        self._surplus_voters = sorted((node for node in voters if node not in self._targets), key=is_able)
        self._voters_min = min(len(voters), len(self._targets))
        self._allowed_vital_places = vital_places(topology, voters) | vital_places(topology, self._targets)

    def promotion(self, learners: Sequence[str]) -> VoterChange | None:
        """A change that promotes some of these learners. None if they must wait for another one."""
        for learner in learners:
            if self._may_change_alone(learner):
                return VoterChange(promoted=(learner,))
        wanted = [node for node in learners if node in self._targets]
        changes = (
            self._joint_change(node, [*wanted[at + 1 :], *self._surplus_voters]) for at, node in enumerate(wanted)
        )
        return next(filter(None, changes), None)

    def removal(self, member: str) -> VoterChange | None:
        """A change that removes this member. None if the group needs a new voter first."""
        if member not in self._voters or self._may_change_alone(member):
            return VoterChange(removed=(member,))
        return self._joint_change(member, [node for node in self._surplus_voters if node != member])

    def _may_change_alone(self, node: str) -> bool:
        if self._voters_min < TOLERANT_VOTERS_MIN:
            return True
        return self._is_spread(self._voters ^ {node})  # the voters after the node has joined or left

    def _joint_change(self, node: str, others: Sequence[str]) -> VoterChange | None:
        """Lets the node join or leave the voters, together with as few of the others as possible."""
        for count in range(1, len(others) + 1):
            for partners in combinations(others, count):
                changed = (node, *partners)
                after = self._voters.symmetric_difference(changed)
                if len(after) >= self._voters_min and self._is_spread(after) and self._has_majority(after):
                    return VoterChange(
                        promoted=tuple(each for each in changed if each in after),
                        removed=tuple(each for each in changed if each not in after),
                    )
        return None

    def _is_spread(self, voters: Collection[str]) -> bool:
        return vital_places(self._topology, voters) <= self._allowed_vital_places

    def _has_majority(self, voters: Collection[str]) -> bool:
        return is_quorum(self._is_able, voters)


def vital_places(topology: Topology, voters: Collection[str]) -> set[Place]:
    """The zones and hosts without which these voters have no majority."""
    nodes = filter(None, map(topology.node, voters))
    counts: Counter[Place] = Counter(place for node in nodes for place in ((node.zone,), (node.zone, node.host)))
    return {place for place, count in counts.items() if 2 * count >= len(voters)}
