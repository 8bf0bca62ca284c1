"""Checks the calls that a transaction function makes through a client instead of through `txn`.

They are not part of the transaction; see docs/guide/transactions.md. A context variable names the current *run* of the
function, and clients pass their calls to the functions here. The transaction's own client may only read by key, and
the run must not write what it knows only from such a read. A second client may do anything, but its writes are noted,
so that a function which conflicts with them in every run fails instead of repeating them.

Only proven conflicts count. Rejected writes and `touch` change nothing, and an `if_absent` write before the function
reads its key takes effect only once. A write that creates a new match of an index query is noticed one run later, and
may be missed if the query has examined more than 1,000 records.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypeAlias

from ringhold.core.language.arguments import Text, to_bytes
from ringhold.core.language.keys import prefix_end
from ringhold.core.wire.transactions import written_and_read_keys

from ...errors import InDoubt, InvalidRequest, KeyNotFound, Reason, RingholdError, format_key
from ...proto.ringhold.v1.kv_pb2 import DeleteMatchesRequest, DeleteRangeRequest, TouchRequest, TransactRequest
from ..operations import Get, Mutation, Operation, Touch
from ..results import Record, TransactionResult
from .calls import Call, Effect, Event, Fail, Finish

if TYPE_CHECKING:
    from .read_sets import ReadSet
    from .routing import Routing

QUERY_OUTSIDE = (
    "this query is not part of the transaction whose function makes it, so the commit would miss a change of its "
    "result: use txn.query(...), or make the query before the transaction and read its keys with txn.get. "
    "To query outside on purpose, use a second client"
)

WRITE_OUTSIDE = (
    "this write is not part of the transaction whose function makes it, so each rerun would repeat it, and a failure "
    "would not roll it back: use txn.set, txn.patch, txn.increment or txn.delete, or move the call out of the "
    "function. To write outside on purpose, use a second client"
)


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
    """One run of a transaction function, and what it has done without `txn`. Transactions can be nested."""

    reads: "ReadSet"
    routing: "Routing"
    outer: "FunctionRun | None"
    writes: list[OutsideWrite] = field(default_factory=list)
    """The writes of other clients."""
    direct_reads: dict[bytes, set[int]] = field(default_factory=dict)
    """The versions that reads through the own client have seen. 0 is a missing record; a comparison sees none."""
    has_ended: bool = False
    """Set after the commit. Until then, a task that the function has left running can make it conflict."""

    def check_direct_reads(self) -> None:
        """Raises InvalidRequest if the run writes a key that it has read only directly, which could lose an update."""
        for key in self.direct_reads:
            if key in self.reads.writes and self.reads.version_read(key) is None:
                raise InvalidRequest(
                    Reason.TRANSACTION_INVALID,
                    f"the transaction function writes {format_key(key)}, but has read it through the client, so the "
                    "commit could overwrite a change made in between. Nothing was written. Read it with txn.get",
                )

    @property
    def has_torn_read(self) -> bool:
        """Whether a written key had another version in a direct read than in `txn`, whose version the commit checks."""
        written = self.direct_reads.keys() & self.reads.writes.keys()
        return any(self.direct_reads[key] - {self.reads.version_read(key)} for key in written)

    def check_can_rerun(self, conflicts: SelfConflicts) -> None:
        """Raises InvalidRequest if the function would conflict with its own write, and repeat it, in every run.

        A second client writes outside on purpose, so only proven conflicts count against it. It may cause one, because
        that is how applications test their retries.
        """
        writes = [each for each in self.writes if each.routing.cluster_id == self.routing.cluster_id]
        if (key := conflicts.add_run(self.reads, writes)) is not None:
            raise InvalidRequest(
                Reason.TRANSACTION_INVALID,
                f"the transaction function depends on {format_key(key)}, and a second client made a write in it that "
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


def refuse_own_client(routing: "Routing", message: str) -> None:
    """Refuses a call on the client of an enclosing transaction. A second client signals that it is intended."""
    if any(run.routing is routing for run in enclosing_runs()):
        raise InvalidRequest(Reason.TRANSACTION_INVALID, message)


def note_query(routing: "Routing") -> None:
    if current_run() is not None:
        refuse_own_client(routing, QUERY_OUTSIDE)


def note_read(routing: "Routing", key: Text, found: object) -> None:
    """Notes a read by key, with its Record, or None for a missing one. Anything else reveals no version."""
    if _RUNNING.get() is None:
        return
    for run in enclosing_runs():
        if run.routing is routing:
            versions = run.direct_reads.setdefault(to_bytes("key", key), set())
            if isinstance(found, Record | None):
                versions.add(found.version if found else 0)


def note_nested_reads(run: FunctionRun) -> None:
    """Notes what a finished run has read. To an enclosing transaction, those are direct reads."""
    if run.outer is not None:
        for key, record in run.reads.records_read.items():
            note_read(run.routing, key, record)


def note_write(write: OutsideWrite, *, only_creates: bool = False) -> OutsideWrite:
    if write.keys or write.key_range:
        refuse_own_client(write.routing, WRITE_OUTSIDE)
    for run in enclosing_runs():
        # Creating a missing record before reading it causes no conflict, and a rerun doesn't create it again.
        if not only_creates or write.conflicting_key(run.reads, run.reads.depends_on) is not None:
            run.writes.append(write)
    return write


def is_refusal(outcome: object) -> bool:
    return isinstance(outcome, RingholdError) and not isinstance(outcome, InDoubt)


def noted[Result](routing: "Routing", request: Any, call: Call[Result]) -> Call[Result]:
    """Returns the call of a mutation or a transaction. Inside a transaction function, notes what it changes."""
    if current_run() is None:
        return call
    if isinstance(request, TouchRequest):  # it keeps the record's version, so it causes no conflict
        refuse_own_client(routing, WRITE_OUTSIDE)
        return call
    if isinstance(request, TransactRequest):
        keys, _ = written_and_read_keys([*request.then, *request.otherwise])
        write = note_write(OutsideWrite(routing, keys))
    else:
        write = note_write(OutsideWrite(routing, [request.key]), only_creates=request.condition.absent)
    handle = call.handle

    def handle_and_note(event: Event, now: float) -> Effect[Any]:
        effect: Effect[Any] = handle(event, now)
        if isinstance(effect, Fail) and is_refusal(effect.error):
            write.keys = []
        elif isinstance(effect, Finish) and isinstance(request, TransactRequest):
            note_transaction_reads(routing, request, effect.result)
            branch = request.then if effect.result.succeeded else request.otherwise
            write.keys, _ = written_and_read_keys(each for each in branch if not each.HasField("touch"))
        return effect

    # Only this rare call pays for the hook, and it keeps its class, by which the client routes and traces it.
    call.handle = handle_and_note  # type: ignore[method-assign]
    return call


def note_transaction_reads(routing: "Routing", request: TransactRequest, done: TransactionResult) -> None:
    for comparison in request.when:
        note_read(routing, comparison.key, comparison)
    for operation, result in zip(request.then if done.succeeded else request.otherwise, done.results, strict=True):
        if operation.HasField("get"):
            note_read(routing, operation.get.key, result)


def note_batch(routing: "Routing", operations: Sequence[Operation]) -> OutsideWrite | None:
    return None if current_run() is None else note_write(OutsideWrite(routing, mutated_keys(operations)))


def note_batch_results(write: OutsideWrite, operations: Sequence[Operation], results: Sequence[object]) -> None:
    for operation, result in zip(operations, results, strict=True):
        if isinstance(operation, Get) and isinstance(result, Record | KeyNotFound):
            note_read(write.routing, operation.key, result if isinstance(result, Record) else None)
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
    """Checks the action as a whole, and hides the queries and writes of which it consists."""
    if writes:
        note_write(OutsideWrite(routing, [], range_of(prefix)))
    else:
        note_query(routing)
    return running(None)
