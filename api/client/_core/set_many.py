"""The arguments and the result of `set_many`, which clients, views and collections send as one batch."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, TypeVar

from ..._internal.arguments import Duration, Text, to_bytes, to_ttl_ms, wrong_type
from ...errors import BatchFailed, Reason, RingholdError, format_key
from ..operations import AnyKey, Set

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
        encode: Callable[[bytes, Any], bytes],
    ) -> None:
        if ttl is not None:
            to_ttl_ms(ttl)  # raises even if there are no values
        self._given_keys: list[Any] = []
        self.operations: list[Set] = []
        # Each value is encoded before the next is taken, because a generator may change and yield one object again.
        for key, value in pairs_in(values):
            whole = whole_key(key)
            self.operations.append(Set(whole, encode(whole, value), ttl=ttl))
            self._given_keys.append(key)

    def versions(self, results: Sequence[Any]) -> list[int]:
        """Returns the results of the batch, or raises BatchFailed if any of them is an error."""
        errors = {position: each for position, each in enumerate(results) if isinstance(each, RingholdError)}
        if not errors:
            return list(results)
        first = next(iter(errors.values()))
        named = [format_key(to_bytes("key", self.operations[at].key)) for at in islice(errors, NAMED_KEYS_MAX)]
        others = f" and {len(errors) - len(named):,} more" if len(errors) > len(named) else ""
        message = (
            f"{len(errors):,} of {len(results):,} writes failed ({', '.join(named)}{others}), the first with: {first}"
        )
        failure = BatchFailed(Reason.BATCH_FAILED, message)
        failure.results, failure.errors = results, errors
        failure.errors_by_key = {self._given_keys[position]: error for position, error in errors.items()}
        raise failure from first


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
