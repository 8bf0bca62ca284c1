"""The arguments and the result of `set_many`, which clients, views and collections send as one batch.

A list that needs several chunks is *sorted*. A chunk then has full commands for a few partitions, each with
neighbouring keys. Random keys would make it a small command for every partition, and rewrite far more pages on disk.
"""

from array import array
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, TypeVar

from ringhold.core.language.arguments import Duration, Text, to_bytes, to_ttl_ms, wrong_type
from ringhold.core.wire.commands import MUTATIONS_PER_COMMAND_MAX
from ringhold.ring.hashing import partition_of

from ...errors import BatchFailed, Reason, RingholdError, format_key
from ..operations import AnyKey, Indexes, Set
from .split_batch import NODE_LIMITS

# Mapping is invariant in its keys, so a type checker would not take a dict[str, ...] for a Mapping[Text, ...].
TextKey = TypeVar("TextKey", bound=Text)
CollectionKey = TypeVar("CollectionKey", bound=AnyKey)

NAMED_KEYS_MAX = 10
"""The number of failed keys in the message of the error. Its `errors_by_key` has all of them."""


class SetMany:
    """One call of `set_many`. Send its `operations` as a batch, and pass the results to `versions`.

    `whole_key` adds the prefix to a key, and `encode` converts a whole key and a value to the bytes to store.
    """

    def __init__(
        self,
        *,
        values: Mapping[Any, Any] | Iterable[Sequence[Any]],
        ttl: Duration | None,
        whole_key: Callable[[Any], bytes],
        encode: Callable[[bytes, Any], Text],
    ) -> None:
        if ttl is not None:
            to_ttl_ms(ttl)  # raises even if there are no values
        self._given_keys: list[Any] = []
        self._writes: list[Set] = []
        no_indexes: Indexes = {}  # shared, because a dict for each write would add a fifth to the memory
        # Each value is encoded before the next is taken, because a generator may change and yield one object again.
        for key, value in pairs_in(values):
            whole = whole_key(key)
            self._writes.append(Set(whole, encode(whole, value), no_indexes, ttl=ttl))
            self._given_keys.append(key)
        self.operations = self._writes
        self._order: Sequence[int] = range(len(self._writes))  # the position of each of `operations` among the pairs

    @property
    def is_long(self) -> bool:
        return len(self._writes) > NODE_LIMITS.batch_operations_max

    def sort(self, partition_count: int) -> None:
        self._order = sending_order([to_bytes("key", each.key) for each in self._writes], partition_count)
        self.operations = [self._writes[position] for position in self._order]

    def versions(self, sent_results: Sequence[Any]) -> list[int]:
        """Returns the results of the batch in the order of the pairs, or raises BatchFailed if any is an error."""
        results: list[Any] = [None] * len(self._order)
        for position, result in zip(self._order, sent_results, strict=True):
            results[position] = result
        errors = {position: each for position, each in enumerate(results) if isinstance(each, RingholdError)}
        if not errors:
            return results
        first = next(iter(errors.values()))
        named = [format_key(to_bytes("key", self._writes[at].key)) for at in islice(errors, NAMED_KEYS_MAX)]
        others = f" and {len(errors) - len(named):,} more" if len(errors) > len(named) else ""
        message = (
            f"{len(errors):,} of {len(results):,} writes failed ({', '.join(named)}{others}), the first with: {first}"
        )
        failure = BatchFailed(Reason.BATCH_FAILED, message)
        failure.results, failure.errors = results, errors
        failure.errors_by_key = {self._given_keys[position]: error for position, error in errors.items()}
        raise failure from first


def sending_order(keys: Sequence[bytes], partition_count: int) -> Sequence[int]:
    """The positions of the keys in the order in which to write them. Equal keys keep their order.

    The partitions take turns, each with as many of its next keys as a command holds, so that all leaders have work.
    """
    by_partition: defaultdict[int, array[int]] = defaultdict(lambda: array("Q"))
    for position in sorted(range(len(keys)), key=keys.__getitem__):
        by_partition[partition_of(keys[position], partition_count)].append(position)
    order, left, start = array("Q"), list(by_partition.values()), 0
    while left := [each for each in left if len(each) > start]:
        for positions in left:
            order += positions[start : start + MUTATIONS_PER_COMMAND_MAX]
        start += MUTATIONS_PER_COMMAND_MAX
    return order


def pairs_in(values: Mapping[Any, Any] | Iterable[Sequence[Any]]) -> Iterator[Sequence[Any]]:
    if isinstance(values, Mapping):
        yield from values.items()
        return
    if isinstance(values, str | bytes) or not isinstance(values, Iterable):
        raise wrong_type("values", "a mapping, or an iterable of (key, value) pairs", values)
    for pair in values:
        # Unpacking alone would also accept a string of two characters, or the names in a dict with two fields.
        if type(pair) is not tuple and (isinstance(pair, str | bytes) or not isinstance(pair, Sequence)):
            raise wrong_type("each item of values", "a (key, value) pair", pair)
        if len(pair) != 2:
            raise TypeError(f"each item of values must be a (key, value) pair, not a sequence of {len(pair)}")
        yield pair
