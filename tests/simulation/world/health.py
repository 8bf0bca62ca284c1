"""Whether all replicas of a machine are healthy voters that have applied everything committed."""

from collections.abc import Iterator, Sequence

from ringhold.node.state.raft.replica import Replica
from ringhold.node.state.storage.replica_records import HEALTHY
from ringhold.ring.topology import Topology

from .machines import Machine

VOTERS_MIN = 3


def why_unhealthy(machine: Machine, machines: Sequence[Machine]) -> str | None:
    """Why the machine is not healthy; None if it is, so that any other machine may fail."""
    node = machine.node
    if node is None or not node.is_ready:
        return f"{machine.name} is not ready"
    return next(
        filter(None, (replica_problem(machine, machines, group) for group in expected_groups(machine, machines))), None
    )


def underreplicated_group(machines: Sequence[Machine]) -> str | None:
    """A group that could lose its quorum with one more disk, because a lost replica has not been replaced yet."""
    topology = next((machine.node.topology_store.current for machine in machines if machine.node is not None), None)
    for group in topology.groups if topology is not None else ():
        leader = leader_of(group, machines)
        if leader is None or len(leader.configuration.voters) < VOTERS_MIN:
            return f"group {group} has no leader or too few voters"
    return None


def expected_groups(machine: Machine, machines: Sequence[Machine]) -> Iterator[int]:
    """The groups that should have a replica on the machine, or whose configuration has one."""
    assert machine.node is not None
    topology: Topology = machine.node.topology_store.topology
    for group in topology.groups:
        leader = leader_of(group, machines)
        counts = leader is None or machine.node_id in leader.configuration.members
        if machine.node_id in topology.targets_of(group) or counts:
            yield group


def replica_problem(machine: Machine, machines: Sequence[Machine], group: int) -> str | None:
    assert machine.node is not None
    replication = machine.node.replication
    replica, record = replication._replicas.get(group), replication.replica_set.records.get(group)
    leader = leader_of(group, machines)
    if replica is None or record is None or record.status != HEALTHY or not replica.is_healthy:
        return f"{machine.name} has no healthy replica of group {group}: {record}"
    if leader is None:
        return f"group {group} has no leader with a lease"
    if leader.commit_index < leader.configuration_index:
        return f"the configuration of group {group} is not committed"
    own = leader.configuration.members.get(machine.node_id)
    if own not in leader.configuration.voters or own is None or own.replica_id != replica.replica_id:
        return f"{machine.name} does not vote as replica {replica.replica_id} of group {group}: {leader.configuration}"
    if leader.match_index(machine.node_id) < leader.commit_index:
        return f"{machine.name} lags behind in group {group}"
    return None


def leader_of(group: int, machines: Sequence[Machine]) -> "Replica[object] | None":
    """The replica that is the group's leader, has a lease, and knows the commit index."""
    for machine in machines:
        if machine.node is not None:
            replica = machine.node.groups._replicas.get(group)
            if replica is not None and replica.has_current_commit_index(machine.clock.now()):
                return replica  # type: ignore[return-value]
    return None
