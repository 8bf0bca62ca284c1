"""Detects calls that a transaction function makes through the client instead of through `txn`.

They are not part of the transaction, which is rarely what the application means. See docs/guide/transactions.md.
"""

from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from os.path import commonprefix
from typing import TYPE_CHECKING, Any

from ...errors import InvalidRequest, Reason, format_key
from ...proto.ringhold.v1.kv_pb2 import DeleteMatchesRequest, DeleteRangeRequest, TransactRequest
from .hints import warn_program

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


@dataclass(slots=True)
class FunctionRun:
    """One run of a transaction function."""

    reads: "ReadSet"
    routing: "Routing"
    overwritten: str = ""
    """Describes what the function has read through `txn` and then written without it."""

    def check_can_rerun(self) -> None:
        """A function that conflicts with its own write would repeat the write in every rerun."""
        if self.overwritten:
            raise InvalidRequest(
                Reason.TRANSACTION_INVALID,
                f"the transaction function read {self.overwritten} through txn, and then wrote there without txn. "
                "That write is not rolled back, and a rerun would repeat it. The writes through txn were not "
                "committed. Use txn.set, txn.patch, txn.increment or txn.delete",
            )

    def uses_cluster_of(self, routing: "Routing") -> bool:
        """A client that has not connected yet doesn't know its cluster, which may be the same one."""
        return routing.cluster_id in ("", self.routing.cluster_id)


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


def note_query() -> None:
    if current_run() is not None:
        warn_program(QUERY_OUTSIDE)


def note_writes(routing: "Routing", keys: Iterable[bytes]) -> None:
    """Outside of a transaction function, `keys` is not consumed."""
    run = current_run()
    if run is None:
        return
    written = list(keys)
    if written:
        warn_program(WRITE_OUTSIDE)
    overwritten = next(filter(run.reads.depends_on, written), None)
    if overwritten is not None and run.uses_cluster_of(routing):
        run.overwritten = format_key(overwritten)


def note_bulk_write(prefix: bytes) -> None:
    """The client doesn't learn which keys such a write changes, so every key with the prefix counts."""
    run = current_run()
    if run is None:
        return
    warn_program(WRITE_OUTSIDE)
    if run.reads.depends_on_prefix(prefix):
        run.overwritten = f"records under {format_key(prefix)}" if prefix else "records"


def note_bulk_request(request: Any) -> None:
    """For a request that deletes or patches all records that it selects."""
    if getattr(request, "dry_run", False):
        note_query()
    else:
        note_bulk_write(selected_prefix(request))


def selected_prefix(request: Any) -> bytes:
    """A prefix of all keys that a bulk request can change."""
    if isinstance(request, DeleteMatchesRequest):
        return request.key_prefix
    if isinstance(request, DeleteRangeRequest):
        keys = request.filtered if request.HasField("filtered") else request
        return keys.prefix or commonprefix([keys.range.start, keys.range.end])  # noqa: RUF071 - keys, not paths
    prefix: bytes = request.criteria.prefix
    return prefix


def written_keys(request: TransactRequest) -> Iterator[bytes]:
    for operation in (*request.then, *request.otherwise):
        kind = operation.WhichOneof("kind")
        if kind and kind != "get":
            yield getattr(operation, kind).key


def acting_on_matches(prefix: bytes, *, writes: bool) -> AbstractContextManager[None]:
    """Warns once for the whole action, instead of once for each request that it makes."""
    if writes:
        note_bulk_write(prefix)
    else:
        note_query()
    return running(None)
