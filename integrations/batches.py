"""Splits any number of mutations into batches that a node accepts."""

from collections.abc import Iterable, Iterator, Sequence

from ..api.client import Delete, Reason, RingholdError, Set, Touch

BATCH_OPERATIONS_MAX = 200
BATCH_VALUE_BYTES_MAX = 2 * 1024 * 1024
"""With 200 keys of 4 KiB, a batch stays below the 3 MiB that nodes accept by default."""
TOO_LARGE = (Reason.VALUE_TOO_LARGE, Reason.BATCH_TOO_LARGE, Reason.MESSAGE_TOO_LARGE)


def in_batches(mutations: Iterable[Set | Delete | Touch]) -> Iterator[list[Set | Delete | Touch]]:
    """Yields batches in order. Values must be bytes or ASCII, because their length is taken for their size."""
    batch: list[Set | Delete | Touch] = []
    batch_bytes = 0
    for mutation in mutations:
        size = len(mutation.value) if isinstance(mutation, Set) else 0
        if batch and (len(batch) == BATCH_OPERATIONS_MAX or batch_bytes + size > BATCH_VALUE_BYTES_MAX):
            yield batch
            batch, batch_bytes = [], 0
        batch.append(mutation)
        batch_bytes += size
    if batch:
        yield batch


def raise_first_error(results: Sequence[object], *, but: tuple[type[RingholdError], ...] = ()) -> None:
    """Raises the first error in a batch's results, other than those in `but`. Frameworks expect exceptions."""
    for result in results:
        if isinstance(result, RingholdError) and not isinstance(result, but):
            raise result
