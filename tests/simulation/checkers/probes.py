"""Counts how often runs take rare paths of the product, as FoundationDB's code probes do."""

from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any

from support.shortcuts import kind_of

from ringhold.node.cluster.peers.exchange import RequestLost, RequestNotSent
from ringhold.node.cluster.replication.pending import AnchorOutOfRange, NotLeader
from ringhold.node.requests.query.execution.scatter_gather import PageQuestion
from ringhold.node.requests.query.leader.way_choice import WayChoice
from ringhold.node.requests.router.retries import Attempts
from ringhold.node.state.statemachine.dedupe import DedupeTable
from ringhold.node.state.statemachine.encoding import Verdict

from ..world import seams
from ..world.machines import PARTITIONS
from ..world.patches import CountPath, Probe, Replace, patched
from .raft_probes import RAFT_PROBES
from .rebalance_probes import REBALANCE_PATHS, REBALANCE_PROBES
from .storage_probes import DESTROYED_BY, ROWS_DAMAGED_BY, STORAGE_PROBES

WAY_PATHS = (
    *(f"way of {read}: {way}" for read in ("a page", "a count", "an aggregate") for way in ("listed", "followed")),
    "way of a sort: listed",
    "way of a sort: in order",
    "way changed within a read",
    "count proved by entries",
    "extremes sought in an index",
)

RARE_PATHS = (
    *WAY_PATHS,
    *DESTROYED_BY.values(),
    *REBALANCE_PATHS,
    *ROWS_DAMAGED_BY.values(),
    "anchor refused",
    "attempt lost",
    "attempt not sent",
    "candidate lost",
    "check-quorum step-down",
    "crash during bootstrap",
    "command of a deposed leader",
    "commit of an earlier term's entry",
    "conflicting entries truncated",
    "crash with lost writes",
    "dedupe table hit",
    "dedupe records evicted",
    "outcome learnt by retry",
    "resolved: aborted",
    "resolved: applied",
    "resolved: unknown",
    "first attempt at a settled leader",
    "follower caught up from storage",
    "quiesced group woken",
    "leadership transferred because of a stuck sync",
    "outcome unknown",
    "lease expired",
    "log dropped",
    "log replayed",
    "node joined",
    "page continued",
    "page merged from truncated results",
    "partial page",
    "support outlived its epoch",
    "query retried",
    "ReadIndex round confirmed",
    "redirect",
    "retry answered from dedupe table",
    "retry expired",
    "retry of an aborted request",
    "leadership returned to the preferred leader",
    "session lost",
    "shares merged by a client",
    "stale response with bound",
    "stale response without bound",
    "node stopped by disk failure",
    "support lapsed",
    "sync outlasted the wait",
    "sync waited for",
    "leadership transfer",
    "vote refused after a restart",
    "vote refused because of support",
    "batch number below the mark",
    "copied disk refused",
    "damage repaired from memory",
    "engine rebuilt",
    "generation forgotten",
    "snapshot interrupted by a crash",
    "learner promoted",
    "log compacted past a member",
    "damaged machine recovered",
    "member replaced",
    "restored disk refused",
    "replica opened without rows",
    "snapshot given up",
    "snapshot installed",
    "snapshot offered",
    "snapshot resumed",
    "snapshot restarted",
    "changed row sent again",
    "changed keys compressed",
    "lost chunks sent again",
    "writers waited for a copy",
    "copy of a view sent",
    "part of a table sent",
    "copy ended by a follower",
    "slow copy ended under writes",
    "tombstone reported",
)
"""Every one of these must occur in `SEEDS_TO_MEET_ALL` seeds (report.py), or in its script (script_tables.py)."""

FAULTS = (
    "degraded network",
    "clock drift",
    "cold start",
    "crash",
    "crash between steps",
    "crash of all",
    "failed read",
    "failed sync",
    "failed write",
    "full disk",
    "only heartbeats blocked",
    "only raft blocked",
    "slow node",
    "only requests blocked",
    "partition, isolated",
    "partition, no incoming",
    "partition, from clients",
    "partition, halves",
    "partition, bridge",
    "partition, no outgoing",
    "partition, one way",
    "partition, to clients",
    "pause",
    "pause between steps",
    "restart",
    "sessions cut",
    "short disks",
    "slow disk",
    "stuck sync",
    "suspension of all",
    "suspension of one",
    "bit flips",
    "bit flips while down",
    "copied disk",
    "rows deleted",
    "lost disk",
    "synced batches lost",
    "restored disk",
    "snapshot interrupted",
    "wiped engine",
    "cordon",
    "long outage",
    "hung disk",
    "decommission",
    "recommission",
    "node added",
    "replication factor",
)


@contextmanager
def counting_paths() -> Iterator["Counter[str]"]:
    """Count the paths that are taken during the block."""
    counts: Counter[str] = Counter()

    def note(path: str) -> None:
        counts[path] += 1

    places: list[Probe] = [
        (seams.ATTEMPTS_HANDLE_FAILURE, count_failed_attempts),
        (seams.PROPOSALS_PROPOSE, count_refused_anchors),
        (seams.DEDUPE_TABLE_REPEATED, count_dedupe_hits),
        (seams.DEDUPE_TABLE_REFUSAL, count_expired),
        (seams.DEDUPE_TABLE_EVICT, count_evictions),
        (seams.PAGE_QUESTION_ASSIGN, count_asked_again),
        (seams.COVERAGE_MERGE_PAGE, count_cut_answers),
        (seams.ROUTING_SETTLED_PARTITION, partial(count_results, "first attempt at a settled leader")),
        (seams.PAGE_CALLS_MERGE_PARTIAL_RESULTS, partial(count_results, "shares merged by a client")),
        (seams.WAY_CHOICE_REPORTED, count_ways),
        (seams.LOCAL_QUERY_REFINED, count_covered_reads),
        *RAFT_PROBES,
        *STORAGE_PROBES,
        *REBALANCE_PROBES,
    ]
    with ExitStack() as stack:
        for seam, make in places:
            stack.enter_context(patched(seam, make(note)))
        yield counts


def count_ways(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def reported(choice: WayChoice, found: Any) -> Any:
            result = choice._spec.result
            reads = {"a sort": result.sorting, "an aggregate": result.aggregate, "a count": result.count_only}
            note(f"way of {next(filter(reads.get, reads), 'a page')}: {kind_of(choice._way)}")
            if choice._rows_before:
                note("way changed within a read")
            return original(choice, found)

        return reported

    return make


def count_covered_reads(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        async def refined(planned: Any, viewed: Any) -> Any:
            spec = await original(planned, viewed)
            if planned.test.filter and not planned.test.is_covered and not spec.test.filter:
                note("count proved by entries")
            if spec.result.aggregate and spec.result.aggregate.measured:
                note("extremes sought in an index")
            return spec

        return refined

    return make


def count_results(path: str, note: CountPath) -> Replace:
    """For a short cut, which returns None if it can't be taken."""

    def make(original: Any) -> Any:
        def counted(*arguments: Any) -> Any:
            if (result := original(*arguments)) is not None:
                note(path)
            return result

        return counted

    return make


def count_failed_attempts(note: CountPath) -> Replace:
    paths = {NotLeader: "redirect", RequestLost: "attempt lost", RequestNotSent: "attempt not sent"}

    def make(original: Any) -> Any:
        async def failed(self: Attempts, error: Exception, **named: Any) -> None:
            note(paths.get(type(error), "attempt refused"))
            await original(self, error, **named)

        return failed

    return make


def count_refused_anchors(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def propose(*arguments: Any, **named: Any) -> Any:
            try:
                return original(*arguments, **named)
            except AnchorOutOfRange:
                note("anchor refused")
                raise

        return propose

    return make


def count_dedupe_hits(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def repeated(*arguments: Any) -> Any:
            note("dedupe table hit")
            return original(*arguments)

        return repeated

    return make


def count_expired(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def refusal(self: DedupeTable, verdict: Verdict) -> Any:
            if verdict == Verdict.EXPIRED:
                note("command refused as expired")
            return original(self, verdict)

        return refusal

    return make


def count_evictions(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def evict(self: DedupeTable, *arguments: Any) -> None:
            before = self._state.dedupe_records
            original(self, *arguments)
            if self._state.dedupe_records < before:
                note("dedupe records evicted")

        return evict

    return make


def count_asked_again(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def assign(self: PageQuestion, groups: Any) -> Any:
            if not self.is_stale and len(groups) < PARTITIONS:
                note("query retried")
            return original(self, groups)

        return assign

    return make


def count_cut_answers(note: CountPath) -> Replace:
    def make(original: Any) -> Any:
        def merge_page(answers: Any, **settings: Any) -> Any:
            if len(answers) > 1 and any(answer.has_more for answer in answers):
                note("page merged from truncated results")
            return original(answers, **settings)

        return merge_page

    return make
