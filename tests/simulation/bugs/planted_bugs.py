"""Planted bugs. Each is a context manager in which the product is broken; the simulator must detect every one."""

import asyncio
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from heapq import merge
from typing import Any, TypeAlias

from support.memory_engine import MemoryEngine

from ringhold.node.cluster.peers.exchange import RequestLost, RequestNotSent
from ringhold.node.cluster.replication.groups import Groups
from ringhold.node.cluster.replication.pending import ReadAnswer
from ringhold.node.requests.query.leader.local_query import LocalQueries, NodeAnswer
from ringhold.node.requests.router.retries import Attempts
from ringhold.node.requests.router.router import Router
from ringhold.node.state.statemachine.dedupe import DedupeTable
from ringhold.node.state.statemachine.encoding import ROW
from ringhold.node.state.statemachine.operations import SET, parse_command
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import Bounds, Kind

from ..world import seams
from ..world.patches import patched
from .backup_bugs import BACKUP_BUGS
from .build_bugs import BUILD_BUGS
from .copy_bugs import COPY_BUGS
from .index_bugs import INDEX_BUGS
from .journal_bugs import JOURNAL_BUGS, STANDBY_BUGS
from .queue_bugs import QUEUE_BUGS
from .raft_bugs import RAFT_BUGS, RARE_RAFT_BUGS
from .rebalance_bugs import RARE_REBALANCE_BUGS, REBALANCE_BUGS
from .resolve_bugs import RESOLVE_BUGS
from .retry_bugs import RETRY_BUGS
from .shortcut_bugs import RARE_SHORTCUT_BUGS, SHORTCUT_BUGS
from .storage_bugs import RARE_STORAGE_BUGS, STORAGE_BUGS
from .transaction_bugs import TRANSACTION_BUGS
from .validation_bugs import VALIDATION_BUGS

INDEX_LAG_S = 0.02
CACHE_ENTRIES_MAX = 64


@contextmanager
def dedupe_table_ignored() -> Iterator[None]:
    """The dedupe table is written but never read, so a repeated mutation is applied again."""

    def make(_: Any) -> Any:
        return lambda self, key, command, staged: None

    def keep_count(_: Any) -> Any:
        def record(self: DedupeTable, key: bytes, outcome: bytes, owner: bytes | None, staged: Any) -> None:
            self._state.dedupe_records += staged.get(key) is None
            staged.changes[key] = b""

        return record

    with patched(seams.DEDUPE_TABLE_FIND_OUTCOME, make), patched(seams.DEDUPE_TABLE_RECORD, keep_count):
        yield


@contextmanager
def index_written_later() -> Iterator[None]:
    """Index entries are written a moment after their record, in a separate batch."""
    index = bytes([Kind.INDEX])

    def make(original: Any) -> Any:
        def write(self: MemoryEngine, batch: WriteBatch) -> None:
            late = WriteBatch({key: value for key, value in batch.changes.items() if key[:1] == index and value == b""})
            for key in late.changes:
                del batch.changes[key]
            original(self, batch)
            if late:
                asyncio.get_running_loop().call_later(INDEX_LAG_S, original, self, late)

        return write

    with patched(seams.MEMORY_ENGINE_WRITE, make):
        yield


@contextmanager
def sync_skipped() -> Iterator[None]:
    """The log is not synced, so acknowledged writes can be lost in a crash."""

    def make(_: Any) -> Any:
        async def sync(self: MemoryEngine) -> None:
            await asyncio.sleep(0)

        return sync

    with patched(seams.MEMORY_ENGINE_SYNC, make), patched(seams.MEMORY_ENGINE_TRY_SYNC, lambda _: lambda *_: True):
        yield


@contextmanager
def reads_served_from_stale_cache() -> Iterator[None]:
    """A gateway answers reads from a cache that is never invalidated."""

    def make(original: Any) -> Any:
        async def read(
            self: Router, group: int, keys: Sequence[bytes], deadline: float, bytes_max: int = 0
        ) -> ReadAnswer:
            cache: dict[Any, ReadAnswer] = self.__dict__.setdefault("cache", {})
            if len(cache) > CACHE_ENTRIES_MAX:
                cache.clear()
            if (group, *keys) not in cache:
                cache[group, *keys] = await original(self, group, keys, deadline)
            return cache[group, *keys]

        return read

    with patched(seams.ROUTER_READ, make):
        yield


@contextmanager
def page_merged_past_cut() -> Iterator[None]:
    """A page is merged beyond the last entry of a truncated result."""

    def make(_: Any) -> Any:
        def up_to_first_cut(answers: Any, cut: Any, *, descending: bool) -> Any:
            return merge(*(answer.matches for answer in answers), key=lambda match: match[0], reverse=descending)

        return up_to_first_cut

    with patched(seams.MERGE_UP_TO_FIRST_CUT, make):
        yield


@contextmanager
def lost_request_retried_with_new_id() -> Iterator[None]:
    """A request without a response is sent again under a new request id."""

    def make(original: Any) -> Any:
        async def failed(self: Attempts, error: Exception, **named: Any) -> None:
            if isinstance(error, RequestLost) and self._command is not None:
                self._command.request_id = self._policy._rng.randbytes(16)
                error = RequestNotSent("assumed not to have arrived")
            await original(self, error, **named)

        return failed

    with patched(seams.ATTEMPTS_HANDLE_FAILURE, make):
        yield


@contextmanager
def visible_before_commit() -> Iterator[None]:
    """A read sees commands that are in the log but not committed."""

    def make(original: Any) -> Any:
        def read(self: Groups, group: int, keys: Sequence[bytes], bytes_max: int = 0) -> ReadAnswer:
            answer: ReadAnswer = original(self, group, keys)
            newest = uncommitted(self, group)
            return ReadAnswer(
                [newest.get(key, row) for key, row in zip(keys, answer.rows, strict=True)],
                answer.term,
                answer.log_time_ms,
            )

        return read

    with patched(seams.GROUPS_READ, make):
        yield


def uncommitted(groups: Groups, group: int) -> dict[bytes, bytes | None]:
    """The rows after all appended commands."""
    rows: dict[bytes, bytes | None] = {}
    version = groups.state_machine(group).state.revision
    replica = groups._replicas[group]
    entries = replica.log.entries(replica.applied_index + 1, replica.log.last_index, 1 << 62)
    for command in (parse_command(encoded) for entry in entries for encoded in entry.content.commands):
        for kind, key, content in command.operations:
            version += 1
            rows[key] = ROW + 2 * version.to_bytes(8, "big") + content if kind == SET else None
    return rows


@contextmanager
def query_refusals_ignored() -> Iterator[None]:
    """A node that does not lead all requested groups returns a result that omits the others silently."""

    def make(original: Any) -> Any:
        async def query(self: LocalQueries, groups: Sequence[int], spec: Any, *timeout: float) -> NodeAnswer:
            answer: NodeAnswer = await original(self, groups, spec, *timeout)
            return answer._replace(refused=[])

        return query

    with patched(seams.LOCAL_QUERIES_QUERY, make):
        yield


@contextmanager
def shares_merged_without_a_partition() -> Iterator[None]:
    """A client merges the shares of the leaders that it knows, although another node leads a partition by now."""
    with patched(seams.PAGE_CALLS_HAS_EACH_PARTITION_ONCE, lambda _: lambda *_: True):
        yield


@contextmanager
def page_repeats_last_entry() -> Iterator[None]:
    """A page starts with the last entry of the previous page."""

    def make(original: Any) -> Any:
        def resumed(bounds: Bounds, last: bytes, *, descending: bool) -> Bounds:
            if descending:
                return Bounds(bounds.start, last + b"\x00")
            return Bounds(max(bounds.start, last), bounds.end)

        return resumed

    with patched(seams.INDEX_QUERY_BOUNDS_AFTER, make):
        yield


PlantedBug: TypeAlias = Callable[[], AbstractContextManager[None]]

BUGS: dict[str, PlantedBug] = {
    bug.__name__: bug
    for bug in (
        dedupe_table_ignored,
        index_written_later,
        sync_skipped,
        reads_served_from_stale_cache,
        page_merged_past_cut,
        lost_request_retried_with_new_id,
        visible_before_commit,
        query_refusals_ignored,
        page_repeats_last_entry,
        shares_merged_without_a_partition,
        *RAFT_BUGS,
        *STORAGE_BUGS,
        *COPY_BUGS,
        *REBALANCE_BUGS,
        *RESOLVE_BUGS,
        *INDEX_BUGS,
        *BUILD_BUGS,
        *SHORTCUT_BUGS,
        *BACKUP_BUGS,
        *JOURNAL_BUGS,
        *STANDBY_BUGS,
        *QUEUE_BUGS,
        *RETRY_BUGS,
    )
}

ALL_BUGS: dict[str, PlantedBug] = BUGS | {
    bug.__name__: bug
    for bug in (
        *RARE_RAFT_BUGS,
        *RARE_STORAGE_BUGS,
        *RARE_REBALANCE_BUGS,
        *RARE_SHORTCUT_BUGS,
        *TRANSACTION_BUGS,
        *VALIDATION_BUGS,
    )
}
"""Also those that are left to scripts and scenarios of Raft, because dozens of seeds may not detect them."""
