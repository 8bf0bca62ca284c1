# Written by `make client` from _async/read_validation.py: change that module instead.
"""Checks that a transaction function without writes has read a consistent snapshot, usually without a log entry.

See "Read-only transactions" in docs/internals/transactions.md.
"""

from collections.abc import Iterable, Sequence
from typing import Protocol

from ..._internal.arguments import Duration
from ...errors import InDoubt, InvalidRequest, Reason
from .._core.read_sets import ReadSet, Records
from .._core.retry_state import without_doubt
from ..results import Record
from .transact import Transaction


class Reader(Protocol):
    """The methods of the client that validation uses."""

    def get_many(
        self, keys: Iterable[bytes], *, atomic: bool = False, timeout: Duration | None = None
    ) -> list[Record | None]: ...

    def transact(self) -> Transaction: ...


def validate_reads(client: Reader, reads: ReadSet, timeout: Duration | None) -> Records | None:
    """Checks that a function has read a consistent snapshot, usually without a log entry. Returns None if it has.

    Otherwise it returns a snapshot for the next run, which may be empty. See "Read-only transactions" in
    docs/internals/transactions.md.
    """
    if reads.is_of_one_instant:
        return None
    # If all keys need a transaction anyway, an atomic read validates them and also provides the next snapshot.
    is_checked_first = reads.can_be_reread or reads.has_queries
    try:
        if is_checked_first and are_consistent(client, reads, timeout):
            return None
        if reads.has_queries:
            return {}
        if (snapshot := read_snapshot(client, reads, timeout)) is not None:
            return None if reads.agrees_with(snapshot) else snapshot
        return None if not is_checked_first and are_consistent(client, reads, timeout) else {}
    except InDoubt as error:
        raise without_doubt(error) from error
    except InvalidRequest as error:
        if error.reason != Reason.ANSWER_TOO_LARGE:  # then the records have grown
            raise
        return {}


def are_consistent(client: Reader, reads: ReadSet, timeout: Duration | None) -> bool:
    compared, reread = reads.split_for_validation()
    # The order matters: the moment of the comparison must lie between the two reads of every other record.
    have_held = hold_together(client, reads, compared, timeout)
    return have_held and are_unchanged(client, reads, reread, timeout)


def read_snapshot(client: Reader, reads: ReadSet, timeout: Duration | None) -> Records | None:
    """Reads all keys atomically. Returns None if the records are too large for that."""
    try:
        records = client.get_many(reads.read, atomic=True, timeout=timeout)
    except InvalidRequest as error:
        if error.reason != Reason.ANSWER_TOO_LARGE:
            raise
        return None
    return dict(zip(reads.read, records, strict=True))


def hold_together(client: Reader, reads: ReadSet, keys: Sequence[bytes], timeout: Duration | None) -> bool:
    """Whether these keys and all queries have, at a single moment, the results that the function has seen."""
    if len(keys) <= 1 and not reads.has_queries:
        return are_unchanged(client, reads, keys, timeout)
    done = client.transact().when(*reads.comparisons(keys)).commit(timeout=timeout)
    return done.succeeded


def are_unchanged(client: Reader, reads: ReadSet, keys: Sequence[bytes], timeout: Duration | None) -> bool:
    """Whether the keys are unchanged. It reads them again, each at its own moment."""
    if not keys:
        return True
    records = client.get_many(keys, timeout=timeout)
    return reads.agrees_with(dict(zip(keys, records, strict=True)))
