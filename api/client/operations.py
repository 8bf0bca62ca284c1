"""The operations of `Client.batch` and `Client.transact`, and the types of arguments.

A mutation with `if_absent`, `if_present` or `if_version` takes effect only if there is no record, if there is one, or
if it has this version. Otherwise its result is ConditionNotMet.

Keys and values are bytes, or str, which is encoded as UTF-8. Index values can have more types: see index_values.py.
"""

from collections.abc import Iterable, Mapping
from dataclasses import KW_ONLY, dataclass, field
from typing import Generic, Literal, TypeAlias, TypedDict

from typing_extensions import TypeVar

from ..arguments import Duration, Text
from ..index_values import IndexValue

Indexes: TypeAlias = Mapping[str, IndexValue | Iterable[IndexValue]]

Written_co = TypeVar("Written_co", default=Text, covariant=True)
"""The type of a value in an operation: bytes or str, unless a view encodes it."""

Consistency: TypeAlias = Literal["linearizable", "stale"]
"""Which writes a read must include: every write acknowledged before the call, or those that any one replica has."""


@dataclass(frozen=True, slots=True)
class Get:
    """Reads a record. The result is a `Record`."""

    key: Text
    consistency: Consistency = "linearizable"


@dataclass(frozen=True, slots=True, kw_only=True)
class Conditional:
    """The condition of a mutation. At most one of the three may be given."""

    if_absent: bool = False
    if_present: bool = False
    if_version: int | None = None


UNCONDITIONAL = Conditional()


def condition_of(if_absent: bool, if_present: bool, if_version: int | None) -> Conditional:
    """The condition of a mutation. Most have none, and need no new object."""
    if if_version is None and if_absent is False and if_present is False:
        return UNCONDITIONAL
    return Conditional(if_absent=if_absent, if_present=if_present, if_version=if_version)


@dataclass(frozen=True, slots=True)
class Set(Conditional, Generic[Written_co]):
    """Creates a record, or replaces its value and all index entries. The result is the new version.

    `request_id` and `anchor` are needed only to retry a mutation that failed with InDoubt. Without them the mutation
    uses the request_id of the batch. See `Client.set` for `ttl` and `keep_ttl`.
    """

    key: Text
    value: Written_co
    indexes: Indexes = field(default_factory=dict)
    request_id: bytes | None = None
    anchor: int | None = None
    ttl: Duration | None = None
    keep_ttl: bool = field(default=False, kw_only=True)


@dataclass(frozen=True, slots=True)
class Delete(Conditional):
    """Removes a key. The result is the version of the removal, 0 if the key did not exist."""

    key: Text
    request_id: bytes | None = None
    anchor: int | None = None


@dataclass(frozen=True, slots=True)
class Increment(Conditional):
    """Adds `by` to the number in a record. The result is the new number. See `Client.increment`."""

    key: Text
    by: int = 1
    request_id: bytes | None = None
    anchor: int | None = None
    ttl: Duration | None = field(default=None, kw_only=True)


@dataclass(frozen=True, slots=True)
class Touch(Conditional):
    """Replaces the TTL of a record, or removes it if `ttl` is None. The result is its version. See `Client.touch`."""

    key: Text
    ttl: Duration | None
    request_id: bytes | None = None
    anchor: int | None = None


@dataclass(frozen=True, slots=True)
class Compare(Generic[Written_co]):
    """What a transaction expects of a record: whether it `exists`, or its `version`, or its `value`."""

    key: Text
    _: KW_ONLY
    exists: bool | None = None
    version: int | None = None
    value: Written_co | None = None


Mutation: TypeAlias = Set | Delete | Increment | Touch
Operation: TypeAlias = Get | Mutation


@dataclass(frozen=True, slots=True)
class Between:
    """Selects the index values with start <= value < end, or <= end with `include_end`. None means unbounded."""

    start: IndexValue | None = None
    end: IndexValue | None = None
    include_end: bool = field(default=False, kw_only=True)


@dataclass(frozen=True, slots=True)
class StartsWith:
    """Selects the index values with a prefix."""

    prefix: Text


IndexSelection: TypeAlias = IndexValue | Between | StartsWith
Where: TypeAlias = Mapping[str, IndexSelection]
"""Further conditions of a query, by the name of their index. A record must have a matching entry in each."""


class MutationOptions(TypedDict, total=False):
    """The options of every mutation."""

    if_version: int | None
    request_id: bytes | None
    anchor: int | None
    timeout: Duration | None


class DeleteOptions(MutationOptions, total=False):
    """The options of `Client.delete` that do not determine the type of its result."""

    if_present: bool


class IncrementOptions(DeleteOptions, total=False):
    """The same for `Client.increment`."""

    if_absent: bool
    ttl: Duration | None


class SetOptions(IncrementOptions, total=False):
    """The same for `Client.set`."""

    keep_ttl: bool


class UpdateOptions(TypedDict, total=False):
    """The options of `Client.update` that do not depend on the type of the value."""

    ttl: Duration | None
    timeout: Duration | None


class CommitOptions(TypedDict, total=False):
    """The options of `Transaction.commit`."""

    request_id: bytes | None
    anchor: int | None
    timeout: Duration | None


class ReadOptions(TypedDict, total=False):
    """The options of a read of single keys."""

    consistency: Consistency
    timeout: Duration | None


class RangeOptions(TypedDict, total=False):
    """The options of every method for a range of keys."""

    prefix: Text | None
    start: Text | None
    end: Text | None
    timeout: Duration | None


class WatchOptions(TypedDict, total=False):
    """The options of `Client.watch` that select no keys."""

    index: tuple[str, IndexValue] | None
    token: bytes | None
    with_previous: bool
    with_present: bool
    timeout: Duration | None


class ScanOptions(RangeOptions, total=False):
    """The options of `Client.scan` that do not determine the type of its result."""

    descending: bool
    limit: int | None
    allow_partial: bool
    page_size: int
    consistency: Consistency
    segment: tuple[int, int] | None
    page_token: str | None


class MatchOptions(TypedDict, total=False):
    """The options of `Client.count_matches`."""

    prefix: Text | None
    start: IndexValue | None
    end: IndexValue | None
    where: Where | None
    timeout: Duration | None


class FindOptions(MatchOptions, total=False):
    """The options of `Client.find` that do not determine the type of its result."""

    limit: int | None
    descending: bool
    allow_partial: bool
    page_size: int
    page_token: str | None
    consistency: Consistency
