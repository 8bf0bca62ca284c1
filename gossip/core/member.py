"""Members, and the total order in which a newer record of a member replaces an older one.

Because the order is total, merging is commutative, associative and idempotent: all nodes converge to the same record,
in whatever order updates arrive. See docs/internals/network.md, "Gossip".
"""

from dataclasses import dataclass, replace
from enum import IntEnum
from typing import Annotated, TypeAlias

from msgspec import Meta

from ...ring.node import PRINTABLE, NodeDescriptor

GENERATION_MAX = 2**30
"""The highest generation that a node accepts, of itself and of others. The epochs of support between nodes and the ids
of storage engines are 64-bit integers whose upper half is a generation."""

COUNT_MAX = 2**62
"""The maximum of other integers: adding one to an accepted value does not exceed 64 bits."""

INCARNATION_STEP_MAX = 2**24
"""How far an update may raise the incarnation of a known process. A node raises its incarnation by one for each new
topology and each refuted suspicion, so a larger step is a forged or damaged record. Raising this limit lets fewer
forged records use up all incarnations, after which a node can't refute a suspicion."""

Generation: TypeAlias = Annotated[int, Meta(ge=0, le=GENERATION_MAX)]
Count: TypeAlias = Annotated[int, Meta(ge=0, le=COUNT_MAX)]
OptionalNodeId: TypeAlias = Annotated[str, Meta(max_length=64, pattern=PRINTABLE)]
"""A node id, or an empty string."""

MergeRank: TypeAlias = tuple[int, int, int, int]
"""(generation, nonce, incarnation, state)."""


class MemberState(IntEnum):
    """A member's liveness. Within an incarnation the higher state wins. Only the member can start a new one."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2
    LEFT = 3


@dataclass(frozen=True, slots=True)
class Member:
    """A record of a node. Only the node itself changes it, each time with a higher incarnation; others change `state`.

    `generation` is incremented at each start. `nonce` is random for each start, so that processes on copies of one disk
    differ. `incarnation` is 1 or more for a running node, and 0 for a member that is only remembered from a former run.
    """

    node: NodeDescriptor
    generation: Generation
    nonce: Count
    incarnation: Count
    state: MemberState
    topology_epoch: Count

    @property
    def process_incarnation(self) -> tuple[int, int]:
        """(generation, nonce). It identifies one start of the node."""
        return self.generation, self.nonce

    @property
    def rank(self) -> MergeRank:
        return self.generation, self.nonce, self.incarnation, self.state

    @property
    def is_unseen(self) -> bool:
        """Whether the member has never answered this node. See `as_unseen`."""
        return self.generation == 0

    @property
    def is_reachable(self) -> bool:
        """Whether to send messages to the member: it is ALIVE or SUSPECT."""
        return self.state in {MemberState.ALIVE, MemberState.SUSPECT}


@dataclass(frozen=True, slots=True)
class MemberUpdate:
    """A record of a member, as it is sent to other nodes.

    `reported_by` is the id of the node that could not reach a SUSPECT member, or has declared a DEAD one dead. It is
    empty for other states. It is `From` in memberlist's suspect and dead messages.
    """

    member: Member
    reported_by: OptionalNodeId = ""


def merge_members(left: Member, right: Member) -> Member:
    """Returns the newer of two records of one node.

    Records of one rank are equal unless a node sends wrong data. Then the choice is arbitrary, but the same everywhere.
    """
    assert left.node.id == right.node.id, "records of different nodes can't be merged"
    return max(left, right, key=_total_order)


def as_reported(member: Member) -> Member:
    """The record to merge when another node has reported it: DEAD becomes SUSPECT.

    Each node waits for its own suspicion timeout before it declares a member dead.
    """
    if member.state is MemberState.DEAD:
        return replace(member, state=MemberState.SUSPECT)
    return member


def as_remembered(member: Member) -> Member:
    """The record of a member that was stored before a restart. Any record that the member itself sends replaces it."""
    return replace(member, incarnation=0, state=MemberState.SUSPECT)


def as_unseen(member: Member) -> Member:
    """The record of a member that others know, but that has never answered this node. Any of its processes is newer."""
    return replace(member, generation=0, nonce=0, incarnation=0, state=MemberState.SUSPECT, topology_epoch=0)


def may_replace(claimed: Member, known: Member) -> bool:
    """Whether a process may use the node id of a known member. If not, it runs on a copy of that member's disk."""
    return claimed.process_incarnation == known.process_incarnation or claimed.generation > known.generation


def has_plausible_incarnation(claimed: Member, known: Member) -> bool:
    """Whether the process can have raised its incarnation from the known one to the claimed one.

    The incarnation of a member that is only remembered is unknown, so any other one is plausible.
    """
    if claimed.process_incarnation != known.process_incarnation or known.incarnation == 0:
        return True
    return claimed.incarnation <= known.incarnation + INCARNATION_STEP_MAX


def _total_order(member: Member) -> tuple[MergeRank, NodeDescriptor, int]:
    return member.rank, member.node, member.topology_epoch
