"""Checks a finished run: the results of all clients and the stored replicas must agree with one order of operations."""

from collections import Counter
from collections.abc import Iterator, Mapping

from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.statemachine.encoding import StoredRecord
from ringhold.node.state.storage.engine import Engine
from ringhold.node.state.storage.keyspace import Kind
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import SYSTEM_GROUP, group_of_partition

from ..world.machines import LOG, LOG_DROP_MIN, PARTITIONS
from .history import Completion, History, Read
from .linearizability import SearchAborted, check_key
from .queries import Timeline, check_page, timelines_of
from .stale_reads import check_stale_reads
from .stored_state import check_group, compare_replicas, rows_of_kind, stored_records

LOG_LENGTH_MAX = LOG.entries_max + LOG_DROP_MIN
"""How many log entries may remain when no operation is in progress."""


class RunChecker:
    """Runs all checkers on a history and on the final engines, which are given by group and machine."""

    def __init__(self, history: History, replicas: Mapping[int, dict[str, Engine]], now: float) -> None:
        self._history = history
        self._replicas = replicas
        self._now = now

    def check(self) -> None:
        """Add all violations to the history."""
        self._check_disks(self.check_history())

    def check_history(self) -> dict[bytes, Timeline]:
        """Add the violations that show without the engines. Returns the timeline of each key."""
        reads = [*self._history.reads, *self._history.stale_reads]
        timelines = timelines_of(self._history.mutations, reads)
        self._check_keys(timelines)
        self._check_pages(timelines)
        return timelines

    def _check_keys(self, timelines: dict[bytes, Timeline]) -> None:
        for key in self._history.all_keys():
            mutations = [one for one in self._history.mutations if one.key == key]
            reads = [one for one in self._history.reads if one.key == key]
            stale_reads = [one for one in self._history.stale_reads if one.key == key]
            try:
                complaint = check_key(mutations, reads, stale_reads)
            except SearchAborted as error:
                complaint = f"the check was aborted: {error}"
            if complaint is not None:
                self._history.add_violation(f"key {key!r}: {complaint}")
            for read in reads:
                if not timelines[key].explains(read, read.invoked, read.returned):
                    self._history.add_violation(f"{read} does not have the index entries that were set with the value")
            for wrong in check_stale_reads(stale_reads, timelines[key]):
                self._history.add_violation(wrong)

    def _check_pages(self, timelines: dict[bytes, Timeline]) -> None:
        for page in self._history.pages:
            missing = frozenset(key for key in timelines if partition_of(key, PARTITIONS) in page.missing)
            for wrong in check_page(page, timelines, missing):
                self._history.add_violation(
                    f"{page.query} after {page.after}, {page.invoked:.3f}-{page.returned:.3f}: {wrong}"
                )

    def _check_disks(self, timelines: dict[bytes, Timeline]) -> None:
        replicas = dict(self._replicas)
        for group, engines in replicas.items():
            for wrong in compare_replicas(engines, group):
                self._history.add_violation(wrong)
        del replicas[SYSTEM_GROUP]
        for group, engines in replicas.items():
            for name, engine in engines.items():
                for wrong in (*check_group(engine, group), *self._wrong_records(engine, group, timelines)):
                    self._history.add_violation(f"{name}: {wrong}")
        self._check_revisions({group: revision_of(engines, group) for group, engines in replicas.items()})

    def _wrong_records(self, engine: Engine, group: int, timelines: dict[bytes, Timeline]) -> Iterator[str]:
        """Records that differ from the last acknowledged write, or that no client wrote."""
        now, records = self._now, stored_records(engine, group)
        yield from (f"{key!r} was never set" for key in records.keys() - timelines.keys() - self._history.other_keys)
        for key, timeline in timelines.items():
            if group_of_partition(partition_of(key, PARTITIONS)) == group:
                row = records.get(key, StoredRecord(b"", 0, 0))
                entries = frozenset(row.indexes)
                found = Read(key, row.value if key in records else None, row.version, entries, now, now)
                if not timeline.explains(found, now, now):
                    yield f"the stored record is not the last acknowledged one: {found}"

    def _check_revisions(self, revisions: dict[int, int]) -> None:
        """The revision of a group counts its applied mutations. Those of unknown outcome may or may not be counted."""
        done: Counter[int] = Counter()
        unknown: Counter[int] = Counter()
        for mutation in self._history.mutations:
            group = group_of_partition(partition_of(mutation.key, PARTITIONS))
            done[group] += mutation.completion is Completion.OK and mutation.version != 0
            unknown[group] += mutation.completion is Completion.INFO
        shared = {group_of_partition(partition_of(key, PARTITIONS)) for key in self._history.other_keys}
        if (counted := self._history.changes_by_group) is not None:
            revisions, shared = {group: counted.get(group, 0) for group in revisions}, set()
        for group, revision in revisions.items():
            if group not in shared and not done[group] <= revision <= done[group] + unknown[group]:
                self._history.add_violation(
                    f"group {group} is at revision {revision}; {done[group]} mutations were acknowledged, "
                    f"{unknown[group]} have an unknown outcome"
                )


def long_logs(replicas: Mapping[int, dict[str, Engine]]) -> list[str]:
    """A complaint for each stored log that has more than `LOG_LENGTH_MAX` entries."""
    return [
        f"{name}: {length} entries of the log of group {group} are left"
        for group, engines in replicas.items()
        for name, engine in engines.items()
        if (length := len(rows_of_kind(engine, Kind.LOG, group))) > LOG_LENGTH_MAX
    ]


def revision_of(replicas: Mapping[str, Engine], group: int) -> int:
    """The highest revision among the replicas of a group."""
    return max(load_state(engine, group).revision for engine in replicas.values())
