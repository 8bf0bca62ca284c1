"""Counts what transactions hold and wait for in the partitions that this node leads. It names no key."""

from collections.abc import Iterable

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import TransactionCounts
from ringhold.api.proto.ringhold.v1.cluster_pb2 import WaitingTransactions
from ringhold.ring.topology import partition_of_group

from ...cluster.replication.replication import Replication
from ...state.statemachine.records import RecordStateMachine

OVERDUE_MS = 5_000
"""A prepared part ends within 3 s of its gateway's death, so an older one suggests that its home lacks a quorum."""


def count_transactions(replication: Replication, led: Iterable[int], timeout_factor: float) -> TransactionCounts:
    """Count prepared parts, decisions, claims and waiters. Ages are in log time, which stops without a leader."""
    groups, queues = replication.groups, replication.proposals.lock_queues.by_group.values()
    counts = TransactionCounts(
        waiting_commands=sum(len(queue.waiters) for queue in queues), waiting_reads=groups.waiting_reads
    )
    for group in led:
        if not isinstance(machine := groups.state_machine(group), RecordStateMachine):
            continue
        counts.decisions += len(machine.parts.decisions)
        counts.claims = min(counts.claims + machine.state.claims, 2**63)  # a snapshot may bring any number (P11)
        if parts := machine.parts.prepared.values():
            now_ms, oldest = groups.log_time_ms(group), min(parts, key=lambda part: part.log_time_ms)
            if (age_ms := max(0, now_ms - oldest.log_time_ms)) >= counts.oldest_age_ms:
                counts.oldest_age_ms, counts.oldest_partition = age_ms, partition_of_group(group)
                counts.oldest_home = max(0, partition_of_group(oldest.home))
            counts.prepared_parts += len(parts)
            due_ms = now_ms - OVERDUE_MS * timeout_factor
            counts.overdue_parts += sum(part.log_time_ms <= due_ms for part in parts)
    return counts


def encode_transactions(counts: TransactionCounts) -> WaitingTransactions:
    return WaitingTransactions(
        prepared_parts=counts.prepared_parts,
        overdue_parts=counts.overdue_parts,
        oldest_age_s=counts.oldest_age_ms / 1000,
        oldest_partition=counts.oldest_partition,
        oldest_home=counts.oldest_home,
        waiting_commands=counts.waiting_commands,
        waiting_reads=counts.waiting_reads,
        decisions=counts.decisions,
        claims=counts.claims,
    )
