"""Detects calls that a transaction function makes through the client instead of through `txn`.

They are not part of the transaction, which is rarely what the application means. See docs/guide/transactions.md.
A context variable names the current *run* of the function. The client passes its queries and writes to the `note`
functions, which warn and record the writes. Before a rerun, the transaction fails if it conflicts with those itself.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

from ..._internal.application_warnings import warn_application
from ..._internal.arguments import to_bytes
from ..._internal.keys import prefix_end
from ..._internal.wire.transactions import written_and_read_keys
from ...errors import InDoubt, InvalidRequest, Reason, RingholdError, format_key
from ...proto.ringhold.v1.kv_pb2 import DeleteMatchesRequest, DeleteRangeRequest, TouchRequest, TransactRequest
from ..operations import Mutation, Operation, Touch
from .calls import Call, Effect, Event, Fail, Finish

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
    "or move the call out of the function. To write outside on purpose, use a second client"
)


Result = TypeVar("Result")

KeyRange: TypeAlias = tuple[bytes, bytes | None]
"""The first key, and the key after the last. None stands for no upper bound."""


@dataclass(slots=True)
class OutsideWrite:
    """The keys that one call may have changed. Until its outcome is known, these are all that it writes."""

    routing: "Routing"
    """Identifies the client that made the call."""
    keys: list[bytes]
    key_range: KeyRange | None = None
    """The key range of a bulk write. The client doesn't learn which keys it changes, so all of them count."""

    def conflicting_key(self, reads: "ReadSet", is_read: Callable[[bytes], bool]) -> bytes | None:
        written = self.keys
        if self.key_range is not None:
            start, end = self.key_range
            candidates = [start, *reads.seen_keys]  # `start` may be in a queried shard
            written = [key for key in candidates if start <= key and (end is None or key < end)]
        return next(filter(is_read, written), None)


@dataclass(slots=True)
class SelfConflicts:
    """Counts the runs of one transaction whose queries or reads a second client has invalidated."""

    runs: int = 0
    unproven: list[OutsideWrite] = field(default_factory=list)
    """The previous run's writes, unless it is counted. Only the next query shows which have entered an index range."""

    def add_run(self, reads: "ReadSet", writes: list[OutsideWrite]) -> bytes | None:
        """Returns the key of a conflict if there has been one in an earlier run, too."""
        earlier_key = first_conflict(self.unproven, reads, reads.has_examined)
        key = first_conflict(writes, reads, reads.is_known_to_depend_on)
        self.runs += (earlier_key is not None) + (key is not None)
        # The keys of a bulk write are unknown, so a record that someone else adds to its range would prove nothing.
        self.unproven = [each for each in writes if each.key_range is None] if key is None else []
        if self.runs < 2:
            return None
        return earlier_key if key is None else key


def first_conflict(writes: Iterable[OutsideWrite], reads: "ReadSet", is_read: Callable[[bytes], bool]) -> bytes | None:
    keys = (each.conflicting_key(reads, is_read) for each in writes)
    return next((key for key in keys if key is not None), None)


@dataclass(slots=True)
class FunctionRun:
    """One run of a transaction function, and what it has written without `txn`. Transactions can be nested."""

    reads: "ReadSet"
    routing: "Routing"
    outer: "FunctionRun | None"
    writes: list[OutsideWrite] = field(default_factory=list)
    has_ended: bool = False
    """Set after the commit. Until then, a task that the function has left running can make it conflict."""

    def check_can_rerun(self, conflicts: SelfConflicts) -> None:
        """Raises InvalidRequest if the function would conflict with its own write, and repeat it, in every run.

        A second client writes outside on purpose, so only proven conflicts count against it. It may cause one, because
        that is how applications test their retries.
        """
        writes = [each for each in self.writes if each.routing.cluster_id == self.routing.cluster_id]
        own = [each for each in writes if each.routing is self.routing]
        key = first_conflict(own, self.reads, self.reads.depends_on)
        if key is None:
            key = conflicts.add_run(self.reads, [each for each in writes if each.routing is not self.routing])
        if key is not None:
            raise InvalidRequest(
                Reason.TRANSACTION_INVALID,
                f"the transaction function depends on {format_key(key)}, and also made a write without txn that "
                "covers this key. That write is not rolled back, and a rerun would repeat it. The writes through "
                "txn were not committed. Use txn.set, txn.patch, txn.increment or txn.delete",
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
    # A task that the function has started keeps its context after the run.
    return None if run is None or run.has_ended else run


def enclosing_runs() -> Iterator[FunctionRun]:
    run = current_run()
    while run is not None:
        yield run
        run = run.outer


def warn_if_own_client(routing: "Routing", message: str) -> None:
    """Warns if the call uses the client of an enclosing transaction. A second client signals that it is intended."""
    if any(run.routing is routing for run in enclosing_runs()):
        warn_application(message)


def note_query(routing: "Routing") -> None:
    if current_run() is not None:
        warn_if_own_client(routing, QUERY_OUTSIDE)


def note_write(write: OutsideWrite, *, only_creates: bool = False) -> OutsideWrite:
    if write.keys or write.key_range:
        warn_if_own_client(write.routing, WRITE_OUTSIDE)
    for run in enclosing_runs():
        # Creating a missing record before reading it causes no conflict, and a rerun doesn't create it again.
        if not only_creates or write.conflicting_key(run.reads, run.reads.depends_on) is not None:
            run.writes.append(write)
    return write


def is_refusal(outcome: object) -> bool:
    return isinstance(outcome, RingholdError) and not isinstance(outcome, InDoubt)


def noted(routing: "Routing", request: Any, call: Call[Result]) -> Call[Result]:
    """Returns the call of a mutation or a transaction. Inside a transaction function, notes what it changes."""
    if current_run() is None:
        return call
    if isinstance(request, TouchRequest):  # it keeps the record's version, so it causes no conflict
        warn_if_own_client(routing, WRITE_OUTSIDE)
        return call
    if isinstance(request, TransactRequest):
        keys, _ = written_and_read_keys([*request.then, *request.otherwise])
        write = note_write(OutsideWrite(routing, keys))
    else:
        only_creates = request.condition.absent or request.condition.wrapped.absent
        write = note_write(OutsideWrite(routing, [request.key]), only_creates=only_creates)
    handle = call.handle

    def handle_and_note(event: Event, now: float) -> Effect[Any]:
        effect: Effect[Any] = handle(event, now)
        if isinstance(effect, Fail) and is_refusal(effect.error):
            write.keys = []
        elif isinstance(effect, Finish) and isinstance(request, TransactRequest):
            branch = request.then if effect.result.succeeded else request.otherwise
            write.keys, _ = written_and_read_keys(each for each in branch if not each.HasField("touch"))
        return effect

    # Only this rare call pays for the hook, and it keeps its class, by which the client routes and traces it.
    call.handle = handle_and_note  # type: ignore[method-assign]
    return call


def note_batch(routing: "Routing", operations: Sequence[Operation]) -> OutsideWrite | None:
    return None if current_run() is None else note_write(OutsideWrite(routing, mutated_keys(operations)))


def note_batch_results(write: OutsideWrite, operations: Sequence[Operation], results: Sequence[object]) -> None:
    applied = [each for each, result in zip(operations, results, strict=True) if not is_refusal(result)]
    write.keys = mutated_keys(each for each in applied if not isinstance(each, Touch))


def mutated_keys(operations: Iterable[Operation]) -> list[bytes]:
    return [to_bytes("key", each.key) for each in operations if isinstance(each, Mutation)]


def note_bulk_request(routing: "Routing", request: Any) -> None:
    """Notes a request that deletes or patches all records that it selects. A dry run counts as a query."""
    if getattr(request, "dry_run", False):
        note_query(routing)
    else:
        note_write(OutsideWrite(routing, [], selected_range(request)))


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


def acting_on_matches(routing: "Routing", prefix: bytes, *, writes: bool) -> AbstractContextManager[None]:
    """Warns once for the whole action, instead of once for each request that it makes."""
    if writes:
        note_write(OutsideWrite(routing, [], range_of(prefix)))
    else:
        note_query(routing)
    return running(None)
