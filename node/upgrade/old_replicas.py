"""Finds the final log of a format 1 group by Raft's rule for elections, and the rows that it can be applied to.

The most recent log of a majority contains every committed entry (Raft paper, section 5.4.1). Its other entries have not
been answered, so they may take effect, as they would under a new leader.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from ...api.proto.ringhold.storage.v1.records_pb2 import Configuration, GroupState, LogEntry, ReplicaRecord
from ..state.storage import keyspace
from ..state.storage.checksums import Damaged, decode_message
from ..state.storage.replica_records import GONE, HEALTHY
from .directories import UpgradeRefused
from .old_nodes import OldNode


@dataclass(frozen=True, slots=True)
class OldReplica:
    """A replica with a complete log. `terms` are those of its entries from `first_index` on.

    `state` describes its rows, or the rows that it had if not `has_rows`. `configuration` is the newest in its log.
    """

    node: OldNode
    group: int
    replica_id: int
    has_rows: bool
    state: GroupState
    configuration: Configuration
    first_index: int
    terms: Sequence[int]

    @property
    def last_index(self) -> int:
        return self.first_index + len(self.terms) - 1

    def term_at(self, index: int) -> int | None:
        """The term of the entry at `index`; None if it is unknown."""
        if self.first_index <= index <= self.last_index:
            return self.terms[index - self.first_index]
        return self.state.applied_term if index == self.state.applied_index else None

    def entries(self, first: int, last: int) -> Iterator[LogEntry]:
        """The stored log entries from `first` to `last`. Raises Damaged."""
        for _, stored in self.node.engine.rows(*keyspace.log_range(self.group, first, last)):
            yield decode_message(LogEntry, stored)


@dataclass(frozen=True, slots=True)
class RecordSource:
    """The rows of `base`, and the entries that follow: its own up to `shared_index`, then those of `newest`."""

    base: OldReplica
    newest: OldReplica
    shared_index: int

    def unapplied_entries(self) -> Iterator[LogEntry]:
        """The entries that the rows of `base` lack, in order. Raises Damaged."""
        yield from self.base.entries(self.base.state.applied_index + 1, self.shared_index)
        yield from self.newest.entries(self.shared_index + 1, self.newest.last_index)


def read_replica(node: OldNode, group: int) -> OldReplica | None:
    """Read a node's replica of a group; None if it has none. Raises Damaged if the replica has lost its log."""
    stored = node.engine.get(keyspace.replica_key(group))
    record = None if stored is None else decode_message(ReplicaRecord, stored)
    if record is None or record.status == GONE:
        return None
    state = record.last_valid_state
    if record.status == HEALTHY:
        state = decode_message(GroupState, node.engine.get(keyspace.state_key(group)) or b"")
    applied, configuration = state.applied_index, state.configuration
    first, terms = 1, list[int]()
    for key, stored in node.engine.rows(*keyspace.kind_range(keyspace.Kind.LOG, group)):
        _, index = keyspace.split_log_key(key)
        if index > max(first + len(terms), applied + 1):
            raise Damaged(f"its log has a gap before entry {index}")
        try:
            entry = decode_message(LogEntry, stored)
        except Damaged:
            if index > applied:
                raise
            continue
        if index != first + len(terms):  # the entries before a gap are applied, and count as compacted
            first, terms = index, []
        terms.append(entry.term)
        if index > applied and entry.HasField("configuration"):
            configuration = entry.configuration
    if first + len(terms) <= applied:
        first, terms = applied + 1, []
    return OldReplica(node, group, record.replica_id, record.status == HEALTHY, state, configuration, first, terms)


def newest_replica(replicas: Sequence[OldReplica]) -> OldReplica:
    return max(replicas, key=lambda each: (each.term_at(each.last_index) or 0, each.last_index, each.has_rows))


def absent_majority(newest: OldReplica, replicas: Sequence[OldReplica]) -> list[str] | None:
    """The node ids of the absent voters, if they may have committed more than `newest` has; otherwise None.

    Half of the voters are not enough, because the other half may have changed the configuration.
    """
    present = {(each.node.id, each.replica_id) for each in replicas}
    voters = newest.configuration.voters
    absent = [voter.node_id for voter in voters if (voter.node_id, voter.replica_id) not in present]
    return absent if 2 * len(absent) >= len(voters) else None


def record_sources(newest: OldReplica, replicas: Sequence[OldReplica]) -> list[RecordSource]:
    """All ways to the final records of a group, the shortest first. Raises UpgradeRefused."""
    sources = []
    for base in sorted(replicas, key=lambda each: -each.state.applied_index):
        applied = base.state.applied_index
        if applied > newest.last_index or newest.term_at(applied) not in (None, base.state.applied_term):
            raise UpgradeRefused(
                f"{base.node.name} and {newest.node.name} have committed different writes: their directories come "
                "from different copies of the cluster"
            )
        unapplied = range(applied + 1, base.last_index + 1)
        shared = max((index for index in unapplied if base.term_at(index) == newest.term_at(index)), default=applied)
        if base.has_rows and shared + 1 >= newest.first_index:
            sources.append(RecordSource(base, newest, shared))
    return sources
