"""Detects calls that a transaction function makes through the client instead of through `txn`.

They are not part of the transaction, which is rarely what the application means. See docs/guide/transactions.md.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

from ..._internal.arguments import to_bytes
from ..._internal.keys import prefix_end
from ..._internal.wire.transactions import written_and_read_keys
from ...errors import InDoubt, InvalidRequest, Reason, RingholdError, format_key
from ...proto.ringhold.v1.kv_pb2 import DeleteMatchesRequest, DeleteRangeRequest, TransactRequest
from ..operations import Mutation, Operation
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
    "or move the call out of the function"
)


Result = TypeVar("Result")

KeyRange: TypeAlias = tuple[bytes, bytes | None]
"""The first key, and the key after the last. None stands for no upper bound."""


@dataclass(slots=True)
class OutsideWrite:
    """The keys that one call may have changed. Until its outcome is known, these are all that it writes."""

    keys: list[bytes]


@dataclass(slots=True)
class FunctionRun:
    """One run of a transaction function, and what it has written without `txn`. Transactions can be nested."""

    reads: "ReadSet"
    routing: "Routing"
    outer: "FunctionRun | None"
    writes: list[OutsideWrite] = field(default_factory=list)
    ranges: list[KeyRange] = field(default_factory=list)
    """The client doesn't learn which keys a bulk write changes, so every key in its range counts."""
    has_ended: bool = False
    """Set after the commit. Until then, a task or thread that the function has left running can make it conflict."""

    def check_can_rerun(self) -> None:
        """A function that conflicts with its own write would repeat the write in every rerun."""
        written = [key for write in self.writes for key in write.keys]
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
    # A task or thread that the function has started keeps its context after the run.
    return None if run is None or run.has_ended else run


def warn(message: str) -> None:
    from ..._internal.program_warnings import warn_program  # an application without warnings starts faster

    warn_program(message)


def note_query() -> None:
    if current_run() is not None:
        warn(QUERY_OUTSIDE)


def note_write(routing: "Routing", keys: list[bytes], *, only_creates: bool = False) -> OutsideWrite:
    write, run = OutsideWrite(keys), current_run()
    if keys:
        warn(WRITE_OUTSIDE)
    while run is not None:
        # Creating a missing record before reading it causes no conflict, and a rerun doesn't create it again.
        is_harmless = only_creates and not any(map(run.reads.depends_on, keys))
        # A client that has not connected yet doesn't know its cluster, which may be the same one.
        if not is_harmless and routing.cluster_id in ("", run.routing.cluster_id):
            run.writes.append(write)
        run = run.outer
    return write


def is_refusal(outcome: object) -> bool:
    return isinstance(outcome, RingholdError) and not isinstance(outcome, InDoubt)


def noted(routing: "Routing", request: Any, call: Call[Result]) -> Call[Result]:
    """Returns the call of a mutation or a transaction. Inside a transaction function, notes what it changes."""
    if current_run() is None:
        return call
    if isinstance(request, TransactRequest):
        write = note_write(routing, written_and_read_keys([*request.then, *request.otherwise])[0])
    else:
        only_creates = request.condition.absent or request.condition.wrapped.absent
        write = note_write(routing, [request.key], only_creates=only_creates)
    handle = call.handle

    def handle_and_note(event: Event, now: float) -> Effect[Any]:
        effect: Effect[Any] = handle(event, now)
        if isinstance(effect, Fail) and is_refusal(effect.error):
            write.keys = []
        elif isinstance(effect, Finish) and isinstance(request, TransactRequest):
            write.keys, _ = written_and_read_keys(request.then if effect.result.succeeded else request.otherwise)
        return effect

    # Only this rare call pays for the hook, and it keeps its class, by which the client routes and traces it.
    call.handle = handle_and_note  # type: ignore[method-assign]
    return call


def note_batch(routing: "Routing", operations: Sequence[Operation]) -> OutsideWrite | None:
    return None if current_run() is None else note_write(routing, mutated_keys(operations))


def note_batch_results(write: OutsideWrite, operations: Sequence[Operation], results: Sequence[object]) -> None:
    write.keys = mutated_keys(each for each, result in zip(operations, results, strict=True) if not is_refusal(result))


def mutated_keys(operations: Iterable[Operation]) -> list[bytes]:
    return [to_bytes("key", each.key) for each in operations if isinstance(each, Mutation)]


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


def acting_on_matches(prefix: bytes, *, writes: bool) -> AbstractContextManager[None]:
    """Warns once for the whole action, instead of once for each request that it makes."""
    if writes:
        note_bulk_write(range_of(prefix))
    else:
        note_query()
    return running(None)
