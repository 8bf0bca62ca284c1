"""Detects calls that a transaction function makes through the client instead of through `txn`.

They are not part of the transaction, which is rarely what the application means. See docs/guide/transactions.md.
"""

from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypeAlias

from ..._internal.keys import prefix_end
from ...errors import InvalidRequest, Reason, format_key
from ...proto.ringhold.v1.kv_pb2 import DeleteMatchesRequest, DeleteRangeRequest, TransactRequest

if TYPE_CHECKING:
    from .read_sets import ReadSet
    from .routing import Routing

QUERY_OUTSIDE = (
    "this query is not part of the transaction whose function makes it, so the commit succeeds even if its result has "
    "changed: use txn.query(...), or make the query before the transaction and read its keys with txn.get"
)

WRITE_OUTSIDE = (
    "this call writes outside of the transaction whose function makes it, so it writes again each time the function "
    "is rerun, and is not rolled back if the transaction fails: use txn.set, txn.patch, txn.increment or txn.delete, "
    "or move the call out of the function"
)


KeyRange: TypeAlias = tuple[bytes, bytes | None]
"""The first key, and the key after the last. None stands for no upper bound."""


@dataclass(slots=True)
class FunctionRun:
    """One run of a transaction function, and what it has written without `txn`. Transactions can be nested."""

    reads: "ReadSet"
    routing: "Routing"
    outer: "FunctionRun | None"
    keys: list[bytes] = field(default_factory=list)
    ranges: list[KeyRange] = field(default_factory=list)
    """The client doesn't learn which keys a bulk write changes, so every key in its range counts."""

    def check_can_rerun(self) -> None:
        """A function that conflicts with its own write would repeat the write in every rerun."""
        written = list(self.keys)
        for start, end in self.ranges:
            candidates = [start, *self.reads.seen_keys]  # `start` may be in a queried shard
            written += [key for key in candidates if start <= key and (end is None or key < end)]
        key = next(filter(self.reads.depends_on, written), None)
        if key is not None:
            raise InvalidRequest(
                Reason.TRANSACTION_INVALID,
                f"the transaction function depends on {format_key(key)}, and also made a write without txn that "
                "covers this key. That write is not rolled back, and a rerun would repeat it. The writes through txn "
                "were not committed. Use txn.set, txn.patch, txn.increment or txn.delete",
            )


_RUNNING: ContextVar[FunctionRun | None] = ContextVar("ringhold_transaction", default=None)


@contextmanager
def running(run: FunctionRun | None) -> Iterator[None]:
    """Attributes the calls in the block to `run`. None hides the client's own calls."""
    token = _RUNNING.set(run)
    try:
        yield
    finally:
        _RUNNING.reset(token)


def current_run() -> FunctionRun | None:
    run = _RUNNING.get()
    # A task that the function has created keeps its context after the run.
    return None if run is None or run.reads.has_ended else run


def warn(message: str) -> None:
    from .hints import warn_program  # an application without warnings starts faster

    warn_program(message)


def note_query() -> None:
    if current_run() is not None:
        warn(QUERY_OUTSIDE)


def note_writes(routing: "Routing", keys: Iterable[bytes], *, only_creates: bool = False) -> None:
    """Outside of a transaction function, `keys` is not consumed."""
    run = current_run()
    if run is None:
        return
    written = list(keys)
    if written:
        warn(WRITE_OUTSIDE)
    while run is not None:
        # Creating a missing record before reading it causes no conflict, and a rerun doesn't create it again.
        is_harmless = only_creates and not any(map(run.reads.depends_on, written))
        # A client that has not connected yet doesn't know its cluster, which may be the same one.
        if not is_harmless and routing.cluster_id in ("", run.routing.cluster_id):
            run.keys.extend(written)
        run = run.outer


def note_mutation(routing: "Routing", request: Any) -> None:
    if current_run() is not None:
        only_creates = request.condition.absent or request.condition.wrapped.absent
        note_writes(routing, [request.key], only_creates=only_creates)


def note_bulk_write(keys: KeyRange) -> None:
    run = current_run()
    if run is not None:
        warn(WRITE_OUTSIDE)
    while run is not None:
        run.ranges.append(keys)
        run = run.outer


def note_bulk_request(request: Any) -> None:
    """For a request that deletes or patches all records that it selects."""
    if getattr(request, "dry_run", False):
        note_query()
    else:
        note_bulk_write(selected_range(request))


def selected_range(request: Any) -> KeyRange:
    if isinstance(request, DeleteMatchesRequest):
        return range_of(request.key_prefix)
    if not isinstance(request, DeleteRangeRequest):
        return range_of(request.criteria.prefix)
    keys = request.filtered if request.HasField("filtered") else request
    if keys.HasField("prefix"):
        return range_of(keys.prefix)
    return keys.range.start, keys.range.end if keys.range.HasField("end") else None


def range_of(prefix: bytes) -> KeyRange:
    return prefix, prefix_end(prefix) or None


def written_keys(request: TransactRequest) -> Iterator[bytes]:
    for operation in (*request.then, *request.otherwise):
        kind = operation.WhichOneof("kind")
        if kind and kind != "get":
            yield getattr(operation, kind).key


def acting_on_matches(prefix: bytes, *, writes: bool) -> AbstractContextManager[None]:
    """Warns once for the whole action, instead of once for each request that it makes."""
    if writes:
        note_bulk_write(range_of(prefix))
    else:
        note_query()
    return running(None)
