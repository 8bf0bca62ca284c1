"""The members of a group: which replicas it has, and which of them vote (dissertation, chapter 4)."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from ringhold.api.proto.ringhold.storage.v1 import records_pb2 as stored


class ReplicaDescriptor(NamedTuple):
    """A replica of a group.

    `replica_id` is the index of the log entry that added the replica, and 0 for the first replicas of a group. It is
    never used again. `loss_generation` is set if the replica replaces a lost one: the generation of its node when the
    node reported the loss. Otherwise it is 0.
    """

    node_id: str
    replica_id: int
    loss_generation: int = 0


class VoterChange(NamedTuple):
    """The nodes of the learners that become voters, and of the members that leave, in one step."""

    promoted: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()


def promote_first(_group: int, learners: Sequence[str], _now: float) -> VoterChange | None:
    """The default `ReplicaConfig.plan_promotion`: one learner at a time, wherever it is."""
    return VoterChange(promoted=(learners[0],))


@dataclass(frozen=True)
class Configuration:
    """The members of a group. Voters are listed in the order in which they should lead; learners only get the log.

    A joint configuration also has the voters of the previous one, as `outgoing`. A quorum is then a majority of
    `voters` together with a majority of `outgoing` (section 4.3).
    """

    voters: tuple[ReplicaDescriptor, ...]
    learners: tuple[ReplicaDescriptor, ...] = ()
    outgoing: tuple[ReplicaDescriptor, ...] = ()

    @property
    def is_joint(self) -> bool:
        return bool(self.outgoing)

    @cached_property
    def halves(self) -> tuple["Configuration", ...]:
        """The sets of voters of which a quorum needs a majority each: one, or the incoming and the outgoing ones."""
        incoming = Configuration(self.voters)
        return (incoming, Configuration(self.outgoing)) if self.outgoing else (incoming,)

    @cached_property
    def all_voters(self) -> tuple[ReplicaDescriptor, ...]:
        """The voters of both halves. Those that leave come last."""
        return (*self.voters, *(each for each in self.outgoing if each not in self.voters))

    @cached_property
    def voting_nodes(self) -> tuple[str, ...]:
        return tuple(replica.node_id for replica in self.all_voters)

    @cached_property
    def leaving_nodes(self) -> tuple[str, ...]:
        """The nodes that vote only until this joint configuration ends."""
        return self.voting_nodes[len(self.voters) :]

    @cached_property
    def quorum(self) -> int:
        assert not self.outgoing, "no number of voters is a quorum of a joint configuration"
        return len(self.voters) // 2 + 1

    def has_quorum(self, counts: Callable[[str], bool]) -> bool:
        """Whether the nodes that count are a quorum."""
        return all(sum(map(counts, half.voting_nodes)) >= half.quorum for half in self.halves)

    def quorum_value(self, value_of: Callable[[str], float]) -> float:
        """The largest value that all nodes of some quorum reach."""
        if self.outgoing:
            return min(half.quorum_value(value_of) for half in self.halves)
        return sorted(map(value_of, self.voting_nodes), reverse=True)[self.quorum - 1]

    @cached_property
    def replica_ids(self) -> dict[str, int]:
        return {node_id: each.replica_id for node_id, each in self.members.items()}

    @cached_property
    def members(self) -> dict[str, ReplicaDescriptor]:
        """Voters and learners, by node."""
        return {each.node_id: each for each in (*self.all_voters, *self.learners)}

    def leader_rank(self, node_id: str) -> int:
        """The position of a voter in the order in which they should lead; the number of voters for any other node."""
        nodes = self.voting_nodes
        return nodes.index(node_id) if node_id in nodes else len(nodes)

    def may_follow(self, previous: "Configuration") -> bool:
        """Whether every quorum of this configuration shares a voter with every quorum of the previous one.

        At most one voter differs (section 4.1), or a joint configuration begins or ends (section 4.3).
        """
        if not self.voters:
            return False
        if previous.is_joint:
            return self == previous.without_outgoing()
        if self.is_joint:
            return self.outgoing == previous.voters
        return len(set(self.voters) ^ set(previous.voters)) <= 1

    def with_change(self, change: VoterChange) -> "Configuration":
        """The configuration after a change. It is joint if more than one voter differs."""
        after = self
        for node_id in change.promoted:
            after = after.with_promoted(self.members[node_id])
        for node_id in change.removed:
            after = after.without(node_id)
        return after if after.may_follow(self) else Configuration(after.voters, after.learners, outgoing=self.voters)

    def without_outgoing(self) -> "Configuration":
        """The configuration that ends this joint one."""
        return Configuration(self.voters, self.learners)

    def with_replacement(self, lost: ReplicaDescriptor, replica_id: int, loss_generation: int) -> "Configuration":
        """Replaces a lost member by a learner on the same node: at most one voter differs (section 4.1)."""
        learners = [each for each in self.learners if each != lost]
        return Configuration(
            tuple(each for each in self.voters if each != lost),
            (*learners, ReplicaDescriptor(lost.node_id, replica_id, loss_generation)),
        )

    def with_learner(self, node_id: str, replica_id: int) -> "Configuration":
        return Configuration(self.voters, (*self.learners, ReplicaDescriptor(node_id, replica_id)))

    def without(self, node_id: str) -> "Configuration":
        voters, learners = (
            tuple(each for each in members if each.node_id != node_id) for members in (self.voters, self.learners)
        )
        return Configuration(voters, learners)

    def with_promoted(self, learner: ReplicaDescriptor) -> "Configuration":
        """Makes a learner a voter, the last one in the order in which they should lead."""
        return Configuration((*self.voters, learner), tuple(each for each in self.learners if each != learner))

    def encode(self) -> stored.Configuration:
        return stored.Configuration(
            voters=encode_replicas(self.voters),
            learners=encode_replicas(self.learners),
            outgoing=encode_replicas(self.outgoing),
        )

    @staticmethod
    def decode(configuration: stored.Configuration) -> "Configuration":
        return Configuration(
            decode_replicas(configuration.voters),
            decode_replicas(configuration.learners),
            decode_replicas(configuration.outgoing),
        )


def encode_replicas(replicas: Iterable[ReplicaDescriptor]) -> list[stored.Member]:
    return [
        stored.Member(node_id=each.node_id, replica_id=each.replica_id, loss_generation=each.loss_generation)
        for each in replicas
    ]


def decode_replicas(members: Iterable[stored.Member]) -> tuple[ReplicaDescriptor, ...]:
    return tuple(ReplicaDescriptor(each.node_id, each.replica_id, each.loss_generation) for each in members)


def is_quorum(counts: Callable[[str], bool], voters: Iterable[str], outgoing: Iterable[str] = ()) -> bool:
    """Whether the nodes that count are a quorum, for a caller that knows only the node ids of the voters."""
    incoming, leaving = (tuple(ReplicaDescriptor(node, 0) for node in half) for half in (voters, outgoing))
    return Configuration(incoming, outgoing=leaving).has_quorum(counts)
