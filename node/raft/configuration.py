"""The members of a group: which replicas it has, and which of them vote (dissertation, chapter 4)."""

from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from ...api.proto.ringhold.storage.v1 import records_pb2 as stored


class ReplicaDescriptor(NamedTuple):
    """A replica of a group.

    `replica_id` is the index of the log entry that added the replica, and 0 for the first replicas of a group. It is
    never used again. `loss_generation` is set if the replica replaces a lost one: the generation of its node when the
    node reported the loss. Otherwise it is 0.
    """

    node_id: str
    replica_id: int
    loss_generation: int = 0


class Promotion(NamedTuple):
    """How a learner becomes a voter. The leader removes the voter on the node `replaces` directly afterwards."""

    replaces: str | None = None


def promote_at_once(_group: int, _learner: str, _now: float) -> Promotion | None:
    return Promotion()


@dataclass(frozen=True)
class Configuration:
    """The members of a group. Voters are listed in the order in which they should lead; learners only get the log."""

    voters: tuple[ReplicaDescriptor, ...]
    learners: tuple[ReplicaDescriptor, ...] = ()

    @cached_property
    def voting_nodes(self) -> tuple[str, ...]:
        return tuple(replica.node_id for replica in self.voters)

    @cached_property
    def quorum(self) -> int:
        """The number of voters that are a majority."""
        return len(self.voters) // 2 + 1

    @cached_property
    def replica_ids(self) -> dict[str, int]:
        """The replica id of each member, by node."""
        return {node_id: each.replica_id for node_id, each in self.members.items()}

    @cached_property
    def members(self) -> dict[str, ReplicaDescriptor]:
        """Voters and learners, by node."""
        return {each.node_id: each for each in (*self.voters, *self.learners)}

    def leader_rank(self, node_id: str) -> int:
        """The position of a voter in the order in which they should lead; the number of voters for any other node."""
        nodes = self.voting_nodes
        return nodes.index(node_id) if node_id in nodes else len(nodes)

    def differs_by_one_voter(self, other: "Configuration") -> bool:
        """Whether at most one voter differs, so that any two majorities share a voter (section 4.1)."""
        return len(set(self.voters) ^ set(other.voters)) <= 1 and len(self.voters) > 0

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
        """Removes the member on this node."""
        voters, learners = (
            tuple(each for each in some if each.node_id != node_id) for some in (self.voters, self.learners)
        )
        return Configuration(voters, learners)

    def with_promoted(self, learner: ReplicaDescriptor) -> "Configuration":
        """Makes a learner a voter, the last one in the order in which they should lead."""
        return Configuration((*self.voters, learner), tuple(each for each in self.learners if each != learner))

    def encode(self) -> stored.Configuration:
        return stored.Configuration(voters=encode_replicas(self.voters), learners=encode_replicas(self.learners))

    @staticmethod
    def decode(configuration: stored.Configuration) -> "Configuration":
        return Configuration(decode_replicas(configuration.voters), decode_replicas(configuration.learners))


def encode_replicas(replicas: Iterable[ReplicaDescriptor]) -> list[stored.Member]:
    return [
        stored.Member(node_id=each.node_id, replica_id=each.replica_id, loss_generation=each.loss_generation)
        for each in replicas
    ]


def decode_replicas(members: Iterable[stored.Member]) -> tuple[ReplicaDescriptor, ...]:
    return tuple(ReplicaDescriptor(each.node_id, each.replica_id, each.loss_generation) for each in members)


def quorum_value(values: Iterable[float], quorum: int) -> float:
    """The largest value that at least `quorum` of the values reach.

    >>> quorum_value([5, 9, 7], 2), quorum_value([5], 1)
    (7, 5)
    """
    return sorted(values, reverse=True)[quorum - 1]
