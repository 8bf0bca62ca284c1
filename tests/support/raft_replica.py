"""One Raft replica, and the messages that other replicas would send it, for tests that control each event."""

import random
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, RaftKind, RaftMessage
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import HardState, LogEntry
from ringhold.node.state.raft.configuration import Configuration, ReplicaDescriptor
from ringhold.node.state.raft.log import Entry, EntryUnavailable, Log, new_entry
from ringhold.node.state.raft.messages import (
    APPEND,
    APPEND_RESPONSE,
    PRE_VOTE_RESPONSE,
    SNAPSHOT_OFFER,
    VOTE_RESPONSE,
    Outbound,
)
from ringhold.node.state.raft.replica import Replica
from ringhold.node.state.raft.states import LogBounds, Ready, RecoveredReplica, ReplicaConfig, Writes
from ringhold.node.state.raft.support import Support


def initial_configuration(node_ids: Sequence[str]) -> Configuration:
    """The configuration of a new group: all nodes vote, and the first one should lead."""
    return Configuration(tuple(ReplicaDescriptor(node_id, 0) for node_id in node_ids))


THREE = initial_configuration(["n1", "n2", "n3"])
FIVE = initial_configuration(["n1", "n2", "n3", "n4", "n5"])


def entry(index: int, term: int, *commands: bytes, configuration: Configuration | None = None) -> Entry:
    content = LogEntry(term=term, log_time_ms=index, commands=commands)
    if configuration is not None:
        content.configuration.CopyFrom(configuration.encode())
    return new_entry(index, content)


def read_nothing(first: int, last: int, bytes_max: int) -> Sequence[Entry]:
    """Replaces storage, which has none of the entries."""
    raise EntryUnavailable


def log_of(terms: Sequence[int], configurations: dict[int, Configuration] | None = None) -> Log:
    """A log with entries 1, 2, … of these terms. `configurations`: by the index of their entries."""
    named = configurations or {}
    log = Log(terms=[(0, 0)], last_index=0, tail=[], read_entries=read_nothing)
    for index, term in enumerate(terms, 1):
        log.append(entry(index, term, configuration=named.get(index)))
    log.take_unwritten()
    log.persisted(log.last_index, log.last_term)
    return log


@dataclass
class Harness:
    """Replica n1 of group 7 with its own time. Collects its messages and the outcomes of reads and commands."""

    replica: Replica[str]
    now: float = 1000.0
    sent: list[Outbound] = field(default_factory=list)
    confirmed_reads: list[str] = field(default_factory=list)
    rejected_reads: list[str] = field(default_factory=list)
    rejected_commands: list[str] = field(default_factory=list)
    unknown_commands: list[str] = field(default_factory=list)
    snapshot_offered_by: str | None = None

    @property
    def support(self) -> Support:
        return self.replica.support

    def carry_out(self, ready: Ready[str] | None) -> Writes | None:
        """Collects what an event has caused; the writes, if there are some."""
        if ready is None:
            return None
        self.sent += ready.messages
        self.confirmed_reads += ready.confirmed_reads
        self.rejected_reads += ready.rejected_reads
        self.rejected_commands += ready.rejected_commands
        self.unknown_commands += ready.unknown_commands
        self.snapshot_offered_by = ready.snapshot_offered_by or self.snapshot_offered_by
        return ready.writes

    def write(self) -> Writes | None:
        """Takes the pending writes, and collects the messages that may be sent before their sync."""
        return self.carry_out(self.replica.write(self.now, 100, 10_000))

    def persist(self, writes: Writes) -> None:
        self.carry_out(self.replica.persisted(writes, self.now))

    def persist_and_apply(self) -> list[str]:
        """Stores, syncs and applies everything; the commands that were applied."""
        applied_commands: list[str] = []
        while True:
            writes = self.write()
            if writes is not None:
                self.persist(writes)
            all_committed = self.replica.take_committed()
            for committed in all_committed:
                applied_commands += committed.pending
                self.carry_out(self.replica.applied(committed.entry.index, self.now))
            if writes is None and not all_committed:
                return applied_commands

    def step(self, source: str, kind: RaftKind, *, term: int | None = None, **fields: Any) -> list[RaftMessage]:
        """Receives a message, then stores, syncs and applies; the messages that were sent back to the source."""
        self.receive(source, kind, term=term, **fields)
        self.persist_and_apply()
        return self.take_sent_to(source)

    def receive(self, source: str, kind: RaftKind, *, term: int | None = None, **fields: Any) -> None:
        """Receives a message. Stores nothing. Acknowledged entries count as sent, so that tests can leave that out."""
        progress = self.replica._progress_of(source)
        if kind == APPEND_RESPONSE and progress is not None:
            progress.sent_index = self.replica.log.last_index
        replica_ids = {
            "source_replica": self.replica.configuration.replica_ids.get(source, 0),
            "target_replica": self.replica.replica_id,
        }
        if kind == SNAPSHOT_OFFER:
            fields.setdefault("commit", max(fields.get("index", 0), self.replica.replica_id))
        message = RaftMessage(
            kind=kind, group=7, term=self.replica.term if term is None else term, **{**replica_ids, **fields}
        )
        self.carry_out(self.replica.step(source, message, self.now))

    def take_sent_to(self, target: str) -> list[RaftMessage]:
        """The messages to a node since the last call."""
        found = [each.message for each in self.sent if each.target == target]
        self.sent = [each for each in self.sent if each.target != target]
        return found

    def append(self, source: str, *entries: Entry, after: tuple[int, int], term: int, commit: int = 0) -> RaftMessage:
        """The response to an APPEND with these entries after (index, term)."""
        index, log_term = after
        encoded = [each.encoded for each in entries]
        responses = self.step(source, APPEND, term=term, index=index, log_term=log_term, commit=commit, entries=encoded)
        return responses[-1]

    def become_leader(self, *, epoch: int = 1) -> None:
        """Wins an election with the fewest votes, and commits and applies the first entry of the term."""
        self.win_election()
        for node in self.quorum_peers():
            self.step(node, APPEND_RESPONSE, index=self.replica.log.last_index, support_epoch=epoch)
        self.sent.clear()

    def win_election(self) -> None:
        """Wins an election. No member has acknowledged an entry yet."""
        self.campaign()
        self.persist_and_apply()
        for node in self.quorum_peers():
            self.step(node, PRE_VOTE_RESPONSE, term=self.replica.term + 1)
        for node in self.quorum_peers():
            self.step(node, VOTE_RESPONSE)
        assert self.replica.is_leader
        self.sent.clear()

    def propose_configuration(self, configuration: Configuration, expected_index: int) -> bool:
        """False if the change is not allowed now."""
        ready = self.replica.propose_configuration(configuration, expected_index, self.now)
        self.carry_out(ready)
        return ready is not None

    def campaign(self) -> None:
        self.carry_out(self.replica.campaign(self.now))

    def quorum_peers(self) -> list[str]:
        voting = self.replica.configuration.voting_nodes
        return [node for node in voting if node != "n1"][: len(voting) // 2]

    def receive_heartbeat(
        self, peer: str, *, epoch: int = 1, generation: int = 1, last_received: int | None = None
    ) -> None:
        """A heartbeat of a peer. `last_received` is the newest heartbeat of n1 if it is not given."""
        if last_received is None:
            last_received = self.support.make_heartbeat(peer, self.now).number
        heartbeat = Heartbeat(
            generation=generation,
            number=self.support.last_received_heartbeat(peer) + 1,
            last_received=last_received,
            last_received_generation=1,
            support_epoch=epoch,
        )
        if self.support.receive_heartbeat(peer, heartbeat, self.now):
            self.replica.peer_restarted(peer, self.now)

    def pass_time(self, seconds: float) -> None:
        """Advances the time and calls `tick` once."""
        self.now += seconds
        self.carry_out(self.replica.tick(self.now))


def harness(
    terms: Sequence[int] = (),
    *,
    configuration: Configuration = THREE,
    term: int | None = None,
    voted_for: str = "",
    applied: int = 0,
    unapplied_configurations: dict[int, Configuration] | None = None,
    replica_id: int = 0,
    may_vote_from: float = 0.0,
    use_leases: bool = True,
    is_healthy: bool = True,
    bounds: LogBounds | None = None,
) -> Harness:
    """Replica n1 after a start, with entries 1, 2, … of these terms in its log.

    `unapplied_configurations`: configurations in the log, by the index of their entries.
    """
    log = log_of(terms, unapplied_configurations)
    recovered = RecoveredReplica(
        replica_id=replica_id,
        hard_state=HardState(term=log.last_term if term is None else term, voted_for=voted_for),
        applied_index=applied,
        log_time_ms=log.last_index,
        log=log,
        configurations=[(0, configuration), *sorted((unapplied_configurations or {}).items())],
        is_healthy=is_healthy,
    )
    replica: Replica[str] = Replica(
        group=7,
        node_id="n1",
        recovered=recovered,
        support=Support(1),
        rng=random.Random(1),
        may_vote_from=may_vote_from,
        config=ReplicaConfig(use_leases, bounds or LogBounds()),
    )
    return Harness(replica)
