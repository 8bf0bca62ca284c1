"""Checks the safety properties of Raft after each event of a simulated group (figure 3.2 of the dissertation)."""

from bisect import bisect_right
from typing import TYPE_CHECKING

from support.raft_disk import Snapshot, rows_after

from ringhold.node.state.raft.log import Entry
from ringhold.node.state.raft.replica import Replica
from ringhold.node.state.raft.states import Writes

if TYPE_CHECKING:
    from support.raft_group import RaftGroup
    from support.raft_node import Node


class SafetyChecker:
    """Records what has happened in the group. Raises AssertionError if a property is violated."""

    def __init__(self) -> None:
        self.leader_of_term: dict[int, str] = {}
        self.committed_entries: list[tuple[int, bytes]] = [(0, b"")]
        """(term, encoded) by index, of all entries that any replica has committed."""
        self.rows = [0]
        """By index: the digest of the rows after this entry is applied."""
        self.entries: dict[tuple[int, int], tuple[bytes, int]] = {}
        """By (index, term): the entry, and the term of the previous one."""
        self.outcomes: dict[int, str] = {}
        self.commands: set[int] = set()
        """The commands in committed entries."""
        self.reads_checked = 0
        self._checked: dict[str, int] = {}
        self._acknowledged = [(0.0, 0)]
        """(time, index): from this time on, all commands up to this index had been acknowledged."""
        self._reads: dict[int, int] = {}
        self._log_time_ms = 0

    def replica_opened(self, node_id: str, applied_index: int) -> None:
        self._checked[node_id] = applied_index

    def check_snapshot(self, node_id: str, replica: Replica[int], snapshot: Snapshot) -> None:
        """The rows of a snapshot equal those that its entries would produce."""
        index = snapshot.metadata.index
        assert index < len(self.committed_entries), f"a snapshot of {index} has uncommitted entries"
        assert snapshot.rows == self.rows[index], f"the rows of a snapshot of {index} differ from its entries"
        assert snapshot.metadata.term == self.committed_entries[index][0]
        self._checked[node_id] = max(self._checked[node_id], index)

    def check(self, group: "RaftGroup", node: "Node") -> None:
        """Called after an event has changed this node."""
        replica = node.running_replica
        if replica is None:
            return
        self._check_commits(node.node_id, replica)
        if replica.is_leader:
            self._check_leader(node.node_id, replica)
        self._check_leases(group)

    def _check_leader(self, node_id: str, replica: Replica[int]) -> None:
        if replica.term in self.leader_of_term:
            leader = self.leader_of_term[replica.term]
            assert leader == node_id, f"election safety: {leader} and {node_id} lead term {replica.term}"
            return
        self.leader_of_term[replica.term] = node_id
        for index, (term, encoded) in enumerate(self.committed_entries):
            if index > replica.log.first_index and term < replica.term:
                assert replica.log.term(index) == term, f"leader completeness: {node_id} lacks entry {index}"
                assert self.entries[index, term][0] == encoded

    def _check_commits(self, node_id: str, replica: Replica[int]) -> None:
        start = self._checked[node_id] + 1
        if replica.commit_index < start:
            return
        for index in range(start, replica.commit_index + 1):
            (entry,) = replica.log.entries(index, index, 0)
            assert entry.index == index
            self._check_committed(entry)
        self._checked[node_id] = replica.commit_index

    def _check_committed(self, entry: Entry) -> None:
        if entry.index < len(self.committed_entries):
            known = self.committed_entries[entry.index]
            assert known == (entry.term, entry.encoded), f"state machine safety: entry {entry.index} has changed"
            return
        assert entry.content.log_time_ms >= self._log_time_ms, "log time decreased"
        self._log_time_ms = entry.content.log_time_ms
        self.committed_entries.append((entry.term, entry.encoded))
        self.rows.append(rows_after(self.rows[-1], entry.encoded))
        for command in entry.content.commands:
            command_id = int.from_bytes(command, "big")
            assert command_id not in self.commands, f"command {command_id} is committed twice"
            assert self.outcomes.get(command_id) != "rejected", f"command {command_id} was rejected and is committed"
            self.commands.add(command_id)

    def _check_leases(self, group: "RaftGroup") -> None:
        leaders = group.leaders
        if len(leaders) < 2:
            return
        newest = max(node.replica.term for node in leaders)
        for node in leaders:
            if node.replica.term < newest and node.is_up:
                assert not node.replica.has_read_lease(group.now(node)), (
                    f"{node.node_id} has a lease, and there is a later leader"
                )

    def check_writes(self, node_id: str, replica: Replica[int], writes: Writes) -> None:
        """Log matching (section 3.5): an index and a term identify an entry and all entries before it."""
        for entry in writes.entries:
            previous_term = replica.log.term(entry.index - 1)
            known = self.entries.setdefault((entry.index, entry.term), (entry.encoded, previous_term or 0))
            assert known == (entry.encoded, previous_term), f"log matching: entry {entry.index} of {node_id} differs"

    def record_outcome(self, command_id: int, outcome: str) -> None:
        assert command_id not in self.outcomes, (
            f"command {command_id} is {outcome} after it was {self.outcomes[command_id]}"
        )
        assert outcome != "rejected" or command_id not in self.commands, (
            f"command {command_id} is rejected and committed"
        )
        self.outcomes[command_id] = outcome

    def record_applied(self, command_id: int, entry: Entry, time: float) -> None:
        self.record_outcome(command_id, "applied")
        assert command_id.to_bytes(4, "big") in entry.content.commands
        if entry.index > self._acknowledged[-1][1]:
            self._acknowledged.append((time, entry.index))

    def record_read(self, read_id: int) -> None:
        self._reads[read_id] = self._acknowledged[-1][1]

    def check_read(self, read_id: int, replica: Replica[int]) -> None:
        wanted = self._reads.pop(read_id)
        assert replica.applied_index >= wanted, (
            f"a read at {replica.node_id} sees entry {replica.applied_index}, but {wanted} was acknowledged before it"
        )
        self.reads_checked += 1

    def check_stale_read(self, as_of: float, replica: Replica[int]) -> None:
        """The replica has everything that was acknowledged before `as_of`."""
        position = bisect_right(self._acknowledged, (as_of, 0)) - 1
        wanted = self._acknowledged[max(0, position)][1]
        assert replica.applied_index >= wanted, f"{replica.node_id} lacks entry {wanted}, but reports a newer state"
