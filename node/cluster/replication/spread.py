"""Chooses the steps by which a group moves to its target nodes, so that no step lets one more host or zone stop it.

A *place* is a zone or a host. It is *vital* to a set of voters if it has at least half of them, because the others are
then no majority. A set of voters is *spread* if each of its vital places is also vital to the present voters or to the
*targets*, the nodes that the topology wants for the group. Every step must lead to a spread set.

Usually a step changes one voter. But take voters on the hosts A, B and C, and a move between two nodes of A:

    A1 B C  ->  A1 A2 B C  ->  A2 B C      With two of the four voters, A would be vital in between.
    A1 B C  ->  A2 B C                     So A2 joins and A1 leaves in one *joint* change.

See docs/internals/cluster.md, "Changing several voters at once".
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
    """Finds the smallest next change of a group's voters that leaves them spread.

    The targets themselves always count as spread, so a group can reach them. `is_able` says whether a member works.
    """

    def __init__(
        self, *, topology: Topology, group: int, voters: Sequence[str], is_able: Callable[[str], bool]
    ) -> None:
        self._topology = topology
        self._targets = topology.targets_of(group)
        self._voters = frozenset(voters)
        self._is_able = is_able
        self._surplus_voters = sorted((node for node in voters if node not in self._targets), key=is_able)
        """The voters that must leave in the end. Those that do not work come first."""
        self._voters_min = min(len(voters), len(self._targets))
        """No joint change leaves fewer voters than this."""
        self._allowed_vital_places = vital_places(topology, voters) | vital_places(topology, self._targets)

    def promotion(self, learners: Sequence[str]) -> VoterChange | None:
        """A change that promotes some of these learners. None if they must wait for another one."""
        for learner in learners:
            if self._may_change_alone(learner):
                return VoterChange(promoted=(learner,))
        wanted = [node for node in learners if node in self._targets]
        for at, learner in enumerate(wanted):
            partners = [*wanted[at + 1 :], *self._surplus_voters]  # the earlier learners were tried with this one
            if change := self._joint_change(learner, partners):
                return change
        return None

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
        """Lets the node join or leave the voters, together with as few of the others as possible.

        Each changed node switches sides: a learner is promoted, and a voter is removed.
        """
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
        """Whether most of these voters work. Otherwise the change could not be committed."""
        return is_quorum(self._is_able, voters)


def vital_places(topology: Topology, voters: Collection[str]) -> set[Place]:
    """The zones and hosts without which these voters have no majority."""
    nodes = filter(None, map(topology.node, voters))
    counts: Counter[Place] = Counter(place for node in nodes for place in ((node.zone,), (node.zone, node.host)))
    return {place for place, count in counts.items() if 2 * count >= len(voters)}
