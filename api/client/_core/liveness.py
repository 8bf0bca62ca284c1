"""The rules that tell a slow node from one that will not answer. No I/O. See docs/internals/network.md."""

from ...proto.ringhold.v1.cluster_pb2 import TopologyResponse

PING_SHARE = 0.25
"""A connection is pinged when it has been quiet for this fraction of an attempt's `silence_s`."""

STANDSTILL_S_MIN = 0.25
"""A wait that ends later than planned by this much shows that the process has stood still, as in a laptop's sleep."""


def standstill_s(due_at: float, now: float) -> float:
    """How long this process has stood still during a wait until `due_at`, at least.

    >>> standstill_s(5.0, 5.1), standstill_s(5.0, 65.0)
    (0.0, 60.0)
    """
    return now - due_at if now - due_at >= STANDSTILL_S_MIN else 0.0


def is_silent(silence_s: float, *, quiet_s: float, ping_age_s: float) -> bool:
    """Whether to abandon an attempt. If this process was too busy to ping in time, the node gets longer.

    >>> is_silent(1.0, quiet_s=1.0, ping_age_s=0.75), is_silent(1.0, quiet_s=5.0, ping_age_s=0.1)
    (True, False)
    """
    return quiet_s >= silence_s and ping_age_s >= silence_s / 2


def leaderless_partitions(topology: TopologyResponse) -> set[int]:
    """The partitions for which the reporting node knows no leader."""
    return {number for number, partition in enumerate(topology.partitions) if not partition.HasField("leader")}


def reached_leaders(topology: TopologyResponse) -> dict[int, str]:
    """The ids of the leaders that have just answered the reporting node, by partition."""
    return {
        number: topology.nodes[partition.leader].id
        for number, partition in enumerate(topology.partitions)
        if partition.log_time_ms and partition.leader < len(topology.nodes)
    }


def lacks_leader(own: TopologyResponse, other: TopologyResponse) -> bool:
    """Whether the node that reported `own` is cut off from a leader that the other node reaches.

    If it reaches that leader for another partition, it has only been asked in the middle of a leadership transfer.
    """
    leaders = reached_leaders(other)
    missing = {leaders[partition] for partition in leaderless_partitions(own) & leaders.keys()}
    return not missing.issubset(reached_leaders(own).values())
