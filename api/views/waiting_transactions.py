"""What `status` and the console say about the transactions that hold locks or wait for them."""

from dataclasses import replace
from typing import TYPE_CHECKING

from ...core.text.listing import count_text

if TYPE_CHECKING:
    from ..client.results import ClusterStatus, WaitingTransactions

SUMMED = ("prepared_parts", "overdue_parts", "waiting_commands", "waiting_reads", "decisions", "claims")


def cluster_transactions(status: "ClusterStatus") -> "WaitingTransactions | None":
    """The sums of all nodes, with the oldest part of all. None if no node reports them."""
    reports = [each.transactions for each in status.nodes if each.transactions is not None]
    if not reports:
        return None
    oldest = max(reports, key=lambda each: (each.prepared_parts > 0, each.oldest_age_s))
    return replace(oldest, **{name: sum(getattr(each, name) for each in reports) for name in SUMMED})


def transactions_text(total: "WaitingTransactions") -> str:
    clauses = []
    if total.prepared_parts:
        place = f"in partition {total.oldest_partition} with the home {total.oldest_home}"
        clauses.append(
            f"{count_text(total.prepared_parts, 'prepared part')}, the oldest for {total.oldest_age_s:.1f} s {place}"
        )
    for count, noun in (
        (total.waiting_commands, "waiting command"),
        (total.waiting_reads, "waiting read"),
        (total.decisions, "open decision"),
        (total.claims, "claim"),
    ):
        if count:
            clauses.append(count_text(count, noun))
    return f"transactions: {'; '.join(clauses)}" if clauses else ""
