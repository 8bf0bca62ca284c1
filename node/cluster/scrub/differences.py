"""A difference between the replicas of a partition, and the forms in which operators see it."""

from typing import Annotated, NamedTuple

import msgspec

from ringhold.api.errors import format_key
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import ReplicaDifference
from ringhold.ring.topology import partition_of_group

from ...state.own_records.topology_store import TopologyStore


class Difference(NamedTuple):
    """A key range in which replicas differ: both ends do, and the keys between may. The order of the fields is stored.

    `nodes` are the ids of the minority, or of all compared replicas if neither side has a majority of the voters.
    """

    group: Annotated[int, msgspec.Meta(ge=1, lt=2**32)]
    first_key: bytes
    last_key: bytes
    nodes: tuple[str, ...]
    is_minority: bool

    @property
    def minority(self) -> set[str]:
        return set(self.nodes) if self.is_minority else set()

    def replaces(self, other: "Difference") -> bool:
        """Whether it absorbs `other`. Not if it lacks a node: a voter may have been absent, or other keys differ."""
        overlaps = self.group == other.group and self.first_key <= other.last_key and other.first_key <= self.last_key
        return overlaps and self.minority >= other.minority

    def report(self, store: TopologyStore) -> ReplicaDifference:
        keys = f"key {format_key(self.first_key)}"
        if self.last_key != self.first_key:
            keys = f"keys {format_key(self.first_key)} to {format_key(self.last_key)}"
        return ReplicaDifference(
            partition=partition_of_group(self.group),
            keys=keys,
            nodes=sorted(map(store.node_name, self.nodes)),
            is_minority=self.is_minority,
        )

    def public_report(self, store: TopologyStore) -> ReplicaDifference:
        """The report for health and metrics, whose permissions do not reveal keys."""
        report = self.report(store)
        if store.current is None or store.current.access.users:
            report.keys = "the keys that `ringhold scrub` names"
        return report


def difference_text(report: ReplicaDifference) -> str:
    """Describe a difference for operators.

    >>> difference_text(ReplicaDifference(keys="key 'a'", nodes=["node-2"], is_minority=True))
    "node-2 differs from the majority in key 'a'"
    """
    nodes = " and ".join(report.nodes)
    if not report.is_minority:
        return f"{nodes} differ in {report.keys}, and there is no majority"
    verb = "differs" if len(report.nodes) == 1 else "differ"
    return f"{nodes} {verb} from the majority in {report.keys}"
