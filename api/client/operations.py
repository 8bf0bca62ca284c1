"""The operations on records, each with its wire form, and the types of arguments.

An operation names its protobuf request in `_request_type` and writes it in `_fill`, for a call of its own as for a
batch or a transaction.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from copy import copy
from dataclasses import KW_ONLY, dataclass, field
from datetime import date, datetime, timedelta
from decimal import Decimal
from time import time
from typing import Any, ClassVar, Generic, Literal, Self, TypeAlias, TypedDict, TypeVar
from uuid import UUID

from google.protobuf.message import Message

from ...core.language.arguments import (
    Duration,
    Text,
    check_anchor,
    check_bool,
    check_index_name,
    check_int,
    check_request_id,
    check_str,
    python_scalar,
    to_bytes,
    to_ttl_ms,
    value_bytes,
    wrong_type,
)
from ...core.language.documents.json_values import digits_of, encode_json
from ...core.language.documents.untyped_json import encode_untyped, limited_patch_depth
from ...core.language.indexes.index_values import (
    INDEX_VALUE,
    INDEX_VALUE_TYPES,
    CompoundValue,
    IndexValue,
    UntypedText,
    encode_index_range,
    encode_index_value,
    large_floats,
)
from ...core.language.indexes.selections import require_select
from ...core.text.wording import worded
from ...core.wire.transactions import OPERATOR_SIGNS, Operator
from ..errors import InvalidRequest, Reason
from ..limits import name_key
from ..proto.ringhold.v1 import kv_pb2

Indexes: TypeAlias = Mapping[str, IndexValue | Iterable[IndexValue]]

Fields: TypeAlias = Mapping[str, Any] | Text
"""A JSON Merge Patch: a mapping, which is written like the codec "json" does, or its JSON text."""

Sums: TypeAlias = Mapping[str, int | float | Decimal | str]
"""The numbers that a patch adds, by the dotted paths of their fields. The text of one creates a field as text."""

Elements: TypeAlias = Mapping[str, list[Any] | tuple[Any, ...] | AbstractSet[Any]]
"""The values that a patch puts into lists or takes out of them, by the dotted paths of the lists."""

ElementFilters: TypeAlias = Mapping[str, Mapping[str, Any] | str]
"""The filters for the elements that a patch removes, by the dotted paths of the lists."""

Bounds: TypeAlias = Mapping[str, int | float | Decimal | str | date | Mapping[str, str]]
"""The values of which a patch keeps the least or the greatest, by dotted paths. A mapping is Extended JSON."""

EDIT_NAMES = ("add", "remove", "remove_where", "append", "add_missing", "minimum", "maximum")
"""The arguments of a patch that change fields at dotted paths, in the order in which they do."""

Filter: TypeAlias = Mapping[str, Any] | str
"""Conditions on the fields of JSON records in MongoDB's notation, such as {"age": {"$gte": 18}}, or their JSON text."""

OrderBy: TypeAlias = str | Sequence[str | tuple[str, int | str]] | Mapping[str, int | str]
"""The fields that a query is sorted by, such as "name", or ["-year", "-title"] for a descending order."""

Written_co = TypeVar("Written_co", default=Text, covariant=True)
"""The type of a value in an operation: bytes or str, unless a view encodes it."""

AnyKey: TypeAlias = Text | int | UUID
"""A key of a collection. A number or a UUID stands for its text."""

Named_co = TypeVar("Named_co", Text, AnyKey, default=Text, covariant=True)
"""The type of the key of an operation. Only the batch of a collection takes `AnyKey`."""

OnLoss: TypeAlias = Literal["refuse", "allow"]
"""What a write does if it would lose a value, such as an excluded field."""

Consistency: TypeAlias = Literal["linearizable", "stale"]
"""Which writes a read must include: every write acknowledged before the call, or those that any one replica has."""


CONSISTENCIES: Mapping[str, kv_pb2.Consistency] = {
    "linearizable": kv_pb2.CONSISTENCY_UNSPECIFIED,
    "stale": kv_pb2.CONSISTENCY_STALE,
}

NUMBER_MIN, NUMBER_MAX = -(2**63), 2**63 - 1
"""The range of the numbers that `increment` can store."""

VERSION_MAX = 2**64 - 1


@dataclass(frozen=True, slots=True)
class Get(Generic[Named_co]):
    """Reads a record in a batch or a transaction. The result is a `Record`."""

    _request_type: ClassVar = kv_pb2.GetRequest

    key: Named_co
    consistency: Consistency = "linearizable"

    def _fill(self: "Get", request: kv_pb2.GetRequest) -> None:
        request.key = to_bytes("key", self.key)
        request.consistency = consistency_of(self.consistency)


@dataclass(frozen=True, slots=True, kw_only=True)
class Conditional:
    """The conditions of a write, of which you can set at most one. If it fails, the result is ConditionNotMet."""

    if_absent: bool = False
    """Takes effect only if there is no record."""
    if_present: bool = False
    """Takes effect only if there is a record."""
    if_version: int | None = None
    """Takes effect only if the record has this version."""


@dataclass(frozen=True, slots=True)
class Set(Conditional, Generic[Written_co, Named_co]):
    """Creates or replaces a record in a batch or a transaction. The result is the new version.

    You need `request_id` and `anchor` only to retry a write that failed with InDoubt. By default, the write uses the
    batch's request ID. See `Client.set` for the other arguments.
    """

    _request_type: ClassVar = kv_pb2.SetRequest

    key: Named_co
    value: Written_co
    indexes: Indexes = field(default_factory=dict)
    request_id: bytes | None = None
    anchor: int | None = None
    ttl: Duration | None = None
    keep_ttl: bool = field(default=False, kw_only=True)

    def _fill(self: "Set", request: kv_pb2.SetRequest) -> None:
        fill_set(request, self.key, self.value, self.indexes, self.ttl, self.keep_ttl)


@dataclass(frozen=True, slots=True)
class Delete(Conditional, Generic[Named_co]):
    """Deletes a key. The result is the version of the deletion, or 0 if the key did not exist. See also `Set`."""

    _request_type: ClassVar = kv_pb2.DeleteRequest

    key: Named_co
    request_id: bytes | None = None
    anchor: int | None = None

    def _fill(self: "Delete", request: kv_pb2.DeleteRequest) -> None:
        request.key = to_bytes("key", self.key)


@dataclass(frozen=True, slots=True)
class Increment(Conditional):
    """Adds `by` to the number in a record. The result is the new number. See `Client.increment`."""

    _request_type: ClassVar = kv_pb2.IncrementRequest

    key: Text
    by: int = 1
    request_id: bytes | None = None
    anchor: int | None = None
    ttl: Duration | None = field(default=None, kw_only=True)

    def _fill(self, request: kv_pb2.IncrementRequest) -> None:
        request.key = to_bytes("key", self.key)
        if not NUMBER_MIN <= check_int("by", self.by) <= NUMBER_MAX:
            raise InvalidRequest(Reason.ARGUMENT_INVALID, f"by is {self.by}, it must fit into 64 bits")
        request.delta = self.by
        if self.ttl is not None:
            request.ttl_ms = checked_ttl_ms(self.ttl)


@dataclass(frozen=True, slots=True)
class Touch(Conditional, Generic[Named_co]):
    """Replaces the TTL of a record, or removes it if `ttl` is None. The result is its version. See `Client.touch`."""

    _request_type: ClassVar = kv_pb2.TouchRequest

    key: Named_co
    ttl: Duration | None
    request_id: bytes | None = None
    anchor: int | None = None

    def _fill(self: "Touch", request: kv_pb2.TouchRequest) -> None:
        request.key = to_bytes("key", self.key)
        request.ttl_ms = 0 if self.ttl is None else checked_ttl_ms(self.ttl)


@dataclass(frozen=True, slots=True)
class Patch(Conditional):
    """Updates fields of a JSON record. The result is the new version. See `Client.patch`."""

    _request_type: ClassVar = kv_pb2.PatchRequest

    key: Text
    merge: Fields | None = None
    request_id: bytes | None = None
    anchor: int | None = None
    _: KW_ONLY
    add: Sums | None = None
    upsert: bool = False
    ttl: Duration | None = None
    append: Elements | None = None
    add_missing: Elements | None = None
    remove: Elements | None = None
    remove_where: ElementFilters | None = None
    minimum: Bounds | None = None
    maximum: Bounds | None = None
    keep_ttl: bool = True
    literal_names: bool = False
    if_matches: Filter | None = None
    """Takes effect only if the record matches this filter."""

    def _fill(self, request: kv_pb2.PatchRequest) -> None:
        request.key = to_bytes("key", self.key)
        if self.if_matches is not None:
            from ...core.language.filters.parsing import filter_text  # an application without filters starts faster

            request.condition.matches = to_bytes("if_matches", filter_text(self.if_matches, "if_matches")).decode()
        request.upsert = check_bool("upsert", self.upsert)
        if not isinstance(self.add, Mapping | None):
            raise wrong_type("add", 'a mapping like {"total": 5}', self.add)
        if self.ttl is not None and self.keep_ttl:
            request.ttl_ms = checked_ttl_ms(self.ttl)
        if self._has_edits():
            self._fill_edits(request.edits)
            return
        request.merge, request.literal_names = self._checked_merge(), self.literal_names
        for path, number in (self.add or {}).items():
            digits = digits_of(f"add[{path!r}]", number)
            request.add[to_bytes("a path in add", check_str("a path in add", path)).decode()] = digits

    def _checked_merge(self) -> bytes:
        merge = merge_text(self.merge)
        if not check_bool("literal_names", self.literal_names) and merge:
            from ...core.language.documents.patch_names import (
                check_names,  # an application without patches starts faster
            )

            check_names(merge)
        return merge

    def _has_edits(self) -> bool:
        """Whether the patch needs the `edits` message."""
        given = self.append, self.add_missing, self.remove, self.remove_where, self.minimum, self.maximum
        if given.count(None) < len(given) or self.keep_ttl is not True:
            return True
        return any(isinstance(amount, str) for amount in (self.add or {}).values())

    def _fill_edits(self, edits: kv_pb2.Edits) -> None:
        from ...core.language.documents.edit_arguments import (  # an application without edits starts faster
            fill_edits,
            fill_new_ttl,
        )

        edits.merge, edits.literal_names = self._checked_merge(), self.literal_names
        fill_edits(edits, {name: getattr(self, name) for name in EDIT_NAMES})
        if self.ttl is not None:
            checked_ttl_ms(self.ttl)
        fill_new_ttl(edits, self.ttl, self.keep_ttl)


@dataclass(frozen=True, slots=True)
class Compare(Generic[Written_co]):
    """A transaction condition on a record. Specify exactly one of `exists`, `version` and `value`."""

    key: Text
    _: KW_ONLY
    exists: bool | None = None
    version: int | None = None
    value: Written_co | None = None


@dataclass(frozen=True, slots=True)
class CompareNumber:
    """A transaction condition on a record's numeric value, such as `CompareNumber("stock", ">=", 5)`.

    The operator is `<`, `<=`, `>`, `>=`, `==` or `!=`, and the comparison is exact. A missing record or a non-numeric
    value fails every operator, even `!=`.
    """

    key: Text
    operator: Operator
    operand: int | float | Decimal


@dataclass(frozen=True, slots=True)
class CompareField:
    """A transaction condition on a JSON field, such as `CompareField("ann", "balance", ">=", 5)`.

    `field` is a dotted path, and the operators are the same as for `CompareNumber`. The field must exist and have the
    operand's type, except that `!= None` holds for any field that is not null. Strings are ordered by code point. True,
    False and None support only `==` and `!=`, and a NaN field satisfies only `!=`.

    As in a filter, a Decimal, datetime, date or UUID operand converts a stored string before comparing, so
    `Decimal("9.5")` is less than `"10.00"`. A Decimal is also compared with
    stored numbers, whereas an int or a float is compared only with numbers.
    """

    key: Text
    field: str
    operator: Operator
    operand: int | float | Decimal | str | bool | date | UUID | None


@dataclass(frozen=True, slots=True)
class CompareRead:
    """Expects that the query with this read token would have the same result. It is not public."""

    read_token: bytes


class JsonOperand(str):
    """The JSON text of the operand of a `CompareField`, as the command line has it."""

    __slots__ = ()


Comparison: TypeAlias = Compare[Written_co] | CompareNumber | CompareField | CompareRead

Mutation: TypeAlias = Set | Delete | Increment | Touch | Patch
Operation: TypeAlias = Get | Mutation
"""What a batch or a branch of a transaction consists of."""

ViewOperation: TypeAlias = Get | Set[Written_co] | Delete | Increment | Touch | Patch
"""An operation of a view, whose codec encodes the value of a `Set`."""

OPERATIONS = (Set, Get, Delete, Increment, Touch, Patch)

MutationRequest: TypeAlias = (
    kv_pb2.SetRequest | kv_pb2.DeleteRequest | kv_pb2.IncrementRequest | kv_pb2.TouchRequest | kv_pb2.PatchRequest
)
OperationRequest: TypeAlias = kv_pb2.GetRequest | MutationRequest

OPERATION_KINDS: Mapping[type[Message], str] = {
    type(getattr(kv_pb2.Operation(), kind.name)): kind.name
    for kind in kv_pb2.Operation.DESCRIPTOR.oneofs_by_name["kind"].fields
}
"""The field names of the requests in `Operation`, and of their responses in `OperationResult`."""


def add_operation(batch: kv_pb2.BatchRequest, operation: Operation) -> OperationRequest:
    """Adds an operation to a batch and returns its request, which is a part of the batch. The anchor is set later."""
    if not isinstance(operation, OPERATIONS):
        raise TypeError(
            f"an operation is a Get, Set, Delete, Increment, Touch or Patch, not {type(operation).__name__}"
        )
    # Filled in place, which costs less than creating a message and copying it.
    request: Any = getattr(batch.operations.add(), OPERATION_KINDS[operation._request_type])
    try:
        operation._fill(request)
        if isinstance(operation, Conditional):
            fill_condition(request, operation.if_absent, operation.if_present, operation.if_version)
            if operation.request_id is not None:
                request.request_id = check_request_id(operation.request_id)
            check_anchor(operation.anchor)
    except (TypeError, ValueError) as error:
        if request.key:  # it is filled in first
            name_key(error, request.key)
        raise
    return request  # type: ignore[no-any-return]


def check_operations(operations: Iterable[Operation]) -> list[Operation]:
    if not isinstance(operations, Iterable):
        raise wrong_type("operations", "a list of Get, Set, Delete, Increment, Touch and Patch", operations)
    return list(operations)


def branch_of(operations: Iterable[Operation]) -> Iterable[kv_pb2.Operation]:
    batch = kv_pb2.BatchRequest()
    for operation in operations:
        add_operation(batch, operation)
    return batch.operations


def comparison_of(compare: Comparison) -> kv_pb2.Comparison:
    """Returns the wire form of a comparison. Raises InvalidRequest unless it expects exactly one thing."""
    if isinstance(compare, CompareRead):
        return kv_pb2.Comparison(read_token=compare.read_token)
    if isinstance(compare, CompareNumber | CompareField):
        return kv_pb2.Comparison(key=to_bytes("key", compare.key), relation=relation_of(compare))
    if not isinstance(compare, Compare):
        raise wrong_type("a comparison", "a Compare, CompareNumber or CompareField", compare)
    exists = None if compare.exists is None else check_bool("exists", compare.exists)
    if (exists, compare.version, compare.value).count(None) != 2:
        raise InvalidRequest(Reason.CONDITION_INVALID, "Compare takes exactly one of exists, version and value")
    comparison = kv_pb2.Comparison(key=to_bytes("key", compare.key))
    if compare.value is not None:
        comparison.value = to_bytes("value", compare.value)
    fill_condition(comparison, exists is False, exists is True, compare.version)
    return comparison


def relation_of(compare: CompareNumber | CompareField) -> kv_pb2.Relation:
    """Returns the wire form of a number or field comparison. Raises InvalidRequest, as the node would."""
    from ...core.language.documents.relations import check_relation  # an application without relations starts faster

    path, operand = "", python_scalar(compare.operand)
    if isinstance(compare, CompareField) and not (
        path := to_bytes("field", check_str("field", compare.field)).decode()
    ):
        raise InvalidRequest(Reason.CONDITION_INVALID, "the field is empty: CompareNumber compares a whole value")
    if path and isinstance(operand, JsonOperand):
        text = str(operand)
    elif path and isinstance(operand, str | bool | None):
        text = encode_json(operand).decode()
    elif path and isinstance(operand, date):
        text = encode_json({"$date": operand.isoformat()}).decode()
        if isinstance(operand, datetime) and operand.tzinfo is None:  # a filter's remedy, $zone, is no operand here
            raise InvalidRequest(
                Reason.CONDITION_INVALID,
                "the operand is a datetime without a time zone. If the stored times have no offset, compare them as "
                "strings, with its isoformat(). If they have one, give it a tzinfo",
            )
    elif path and isinstance(operand, UUID):
        text = encode_json({"$uuid": str(operand)}).decode()
    elif path and not isinstance(operand, int | float | Decimal):
        raise wrong_type("the operand", "a number, a str, a bool, a datetime, a date, a UUID or None", operand)
    else:
        text = digits_of("the operand", operand)
    operator = OPERATOR_SIGNS.get(check_str("operator", compare.operator), kv_pb2.OPERATOR_UNSPECIFIED)
    check_relation(path, operator, text.encode())
    if path and isinstance(operand, Decimal):  # it is valid as a plain number
        text = encode_json({"$numberDecimal": text}).decode()
    return kv_pb2.Relation(field=path, operator=operator, operand=text)


def merge_text(merge: Fields | None) -> bytes:
    if isinstance(merge, Mapping):
        with limited_patch_depth():
            return encode_untyped(dict(merge))
    if not isinstance(merge, str | bytes | None):
        raise wrong_type("merge", 'a mapping like {"status": "paid"}, or its JSON', merge)
    return to_bytes("merge", merge or b"")


def check_edit_names(edits: Mapping[str, object]) -> None:
    """Raises TypeError for an unknown name among a method's `**edits`, so that a misspelt edit is not ignored."""
    if unknown := edits.keys() - MergeOptions.__optional_keys__:
        raise TypeError(f"a patch has no option {min(unknown)!r} here; its edits are {', '.join(EDIT_NAMES)}")


def checked_ttl_ms(ttl: Duration) -> int:
    """Refuses a number that, read as a Unix time, lies within a year from now. A timedelta is certainly a duration."""
    ttl_ms = to_ttl_ms(ttl)
    year_ms = 365 * 86_400_000
    is_near_now = ttl_ms > year_ms and abs(ttl_ms - time() * 1000) <= year_ms
    if is_near_now and ttl_ms % year_ms and not isinstance(ttl, timedelta):  # "60 years" must not begin to fail in 2029
        remedy = worded(python="pass the seconds from now, or a timedelta", command="give the time from now")
        message = f"the TTL looks like a Unix time, so the record would expire in decades: {remedy}"
        raise InvalidRequest(Reason.ARGUMENT_INVALID, message)
    return ttl_ms


def literal_ttl(ttl_s: float | None) -> timedelta | None:
    """A TTL that is stored or already checked, in the form that `checked_ttl_ms` never takes for a Unix time."""
    return None if ttl_s is None else timedelta(seconds=ttl_s)


def check_patch_ttl(ttl: Duration | None, keep_ttl: bool, *, upsert: bool = False) -> None:
    """Checks the TTL arguments of a patch. Unless it may create a record, a `ttl` must replace the present one."""
    if ttl is not None:
        checked_ttl_ms(ttl)  # a collection may use it only after some pages
    if check_bool("keep_ttl", keep_ttl) and ttl is not None and not upsert:
        message = "the ttl of a patch is for the record that upsert creates; to replace a TTL, add keep_ttl=False"
        raise InvalidRequest(Reason.ARGUMENT_INVALID, message)


def fill_condition(
    request: MutationRequest | kv_pb2.Comparison, if_absent: bool, if_present: bool, version: int | None
) -> None:
    """Sets the condition of a filled request. Raises InvalidRequest for several conditions, or an invalid version."""
    if version is None and if_absent is False and if_present is False:
        return
    if request.condition.HasField("matches"):
        raise InvalidRequest(Reason.CONDITION_INVALID, "if_matches can't go with another condition")
    if check_bool("if_absent", if_absent) + check_bool("if_present", if_present) + (version is not None) > 1:
        message = "a mutation takes only one of if_absent, if_present and if_version"
        raise InvalidRequest(Reason.CONDITION_INVALID, message)
    if if_absent:
        request.condition.absent = True
    elif if_present:
        request.condition.present = True
    elif version is not None and 0 < check_int("if_version", version) <= VERSION_MAX:
        request.condition.version = version
    else:
        raise InvalidRequest(Reason.CONDITION_INVALID, f"if_version is {version}, which no record has (see if_absent)")


def fill_set(
    request: kv_pb2.SetRequest, key: Text, value: Text, indexes: Indexes | None, ttl: Duration | None, keep_ttl: bool
) -> None:
    request.key = to_bytes("key", key)
    request.value = value_bytes(value)
    if ttl is not None:
        request.ttl_ms = checked_ttl_ms(ttl)
    if keep_ttl is not False:
        request.keep_ttl = check_bool("keep_ttl", keep_ttl)
    if indexes is None:
        return
    if type(indexes) is not dict and not isinstance(indexes, Mapping):  # the second test is slow
        raise wrong_type("indexes", 'a mapping like {"city": "Paris"}', indexes)
    for name, values in indexes.items():
        for each in values if type(values) is list else index_values(name, values):
            entry = request.indexes.add()
            entry.name = check_index_name(name)
            if isinstance(each, bytes):  # the most frequent types first
                entry.value = each
            elif isinstance(each, str):
                entry.value = to_bytes(f"indexes[{name!r}]", each)
            else:
                entry.value = encode_index_value(each, f"indexes[{name!r}]")


def index_values(name: str, values: IndexValue | Iterable[IndexValue]) -> Iterable[IndexValue]:
    """Returns the values of an index, given one value or several."""
    single = values if type(values) in (str, bytes, int) else python_scalar(values)
    if isinstance(single, INDEX_VALUE):
        return (single,)
    if isinstance(values, Mapping | bytearray | memoryview) or not isinstance(values, Iterable):
        raise wrong_type(f"indexes[{name!r}]", f"{INDEX_VALUE_TYPES}, or a list of them", values)
    return values


def consistency_of(consistency: Consistency) -> kv_pb2.Consistency:
    """Returns the wire form of a consistency. Raises InvalidRequest if it is unknown."""
    if isinstance(consistency, str) and consistency in CONSISTENCIES:
        return CONSISTENCIES[consistency]
    if not isinstance(consistency, str | None):
        raise wrong_type("consistency", '"linearizable" or "stale"', consistency)
    raise InvalidRequest(Reason.CONSISTENCY_INVALID, f'consistency is "linearizable" or "stale", not {consistency!r}')


@dataclass(frozen=True, slots=True)
class Between:
    """Selects the index values in the range `start <= value < end`. A bound of None leaves that side open.

    Pass `include_end=True` to include `end`, or `include_start=False` to exclude `start`.
    """

    start: IndexValue | None = None
    end: IndexValue | None = None
    include_end: bool = field(default=False, kw_only=True)
    include_start: bool = field(default=True, kw_only=True)


@dataclass(frozen=True, slots=True)
class StartsWith:
    """Selects the index values that start with `prefix`."""

    prefix: Text


@dataclass(frozen=True, slots=True, init=False)
class AnyOf:
    """Selects any of the given index values. An empty `AnyOf` selects nothing."""

    values: tuple[IndexValue | None, ...]

    def __init__(self, *values: IndexValue | None) -> None:
        object.__setattr__(self, "values", values)


FieldSelection: TypeAlias = IndexValue | Between | StartsWith | AnyOf
IndexSelection: TypeAlias = FieldSelection | tuple[FieldSelection | None, ...]
"""A tuple selects the leading fields of a compound index. None stands for null there."""

Where: TypeAlias = Mapping[str, IndexSelection]
"""Further conditions of a query, by the name of their index. A record must have a matching entry in each."""


class MutationOptions(TypedDict, total=False):
    if_version: int | None
    request_id: bytes | None
    anchor: int | None
    timeout: Duration | None


class DeleteOptions(MutationOptions, total=False):
    """The options of `Client.delete` that do not determine the type of its result."""

    if_present: bool


class IncrementOptions(DeleteOptions, total=False):
    """The options of `Client.increment` that do not determine the type of its result."""

    if_absent: bool
    ttl: Duration | None


class SetOptions(IncrementOptions, total=False):
    """The options of `Client.set` that do not determine the type of its result."""

    keep_ttl: bool


class EditOptions(TypedDict, total=False):
    """What a patch does to fields at dotted paths. See `Client.patch`."""

    add: Sums | None
    append: Elements | None
    add_missing: Elements | None
    remove: Elements | None
    remove_where: ElementFilters | None
    minimum: Bounds | None
    maximum: Bounds | None


class MergeOptions(EditOptions, total=False):
    """The edits, and how the names of a merge patch are meant. A collection's model says that itself."""

    literal_names: bool


class PatchOptions(IncrementOptions, MergeOptions, total=False):
    """The options of `Client.patch` that do not determine the type of its result."""

    upsert: bool
    keep_ttl: bool
    if_matches: Filter | None


@dataclass(frozen=True, slots=True)
class PatchProgress:
    """The progress of a bulk patch: how many records were `patched`, and how many were `refused`.

    `resume_token` continues from this point, in any process, within five minutes. It is None once the call is complete.
    """

    patched: int
    refused: int
    resume_token: str | None


class QueryPatchOptions(MergeOptions, total=False):
    ttl: Duration | None
    keep_ttl: bool
    dry_run: bool
    resume_token: str | None
    on_progress: Callable[[PatchProgress], object] | None
    on_refused: Callable[[bytes, Exception], object] | None
    timeout: Duration | None


class CommitOptions(TypedDict, total=False):
    request_id: bytes | None
    anchor: int | None
    timeout: Duration | None


class PatchFirstOptions(MergeOptions, CommitOptions, total=False):
    ttl: Duration | None
    keep_ttl: bool


class ResumableOptions(QueryPatchOptions, total=False):
    """The options of `Collection.patch_matches`."""

    allow_scan: bool


class PatchMatchesOptions(ResumableOptions, total=False):
    prefix: Text
    hash_tag: Text | None


class UpdateOptions(TypedDict, total=False):
    """The options of `Client.update` that do not depend on the type of the value."""

    ttl: Duration | None
    timeout: Duration | None


class ReadOptions(TypedDict, total=False):
    """The options of a read of single keys."""

    consistency: Consistency
    timeout: Duration | None


class GetManyOptions(ReadOptions, total=False):
    atomic: bool


class RangeOptions(TypedDict, total=False):
    """The options of every method for a range of keys."""

    prefix: Text | None
    start: Text | None
    end: Text | None
    filter: Filter | None
    timeout: Duration | None


class StreamOptions(TypedDict, total=False):
    """The options of `Client.watch` that select no records."""

    token: bytes | None
    with_previous: bool
    with_present: bool
    timeout: Duration | None


class WatchOptions(StreamOptions, total=False):
    """The options of `Client.watch` that select no keys."""

    index: tuple[str, IndexValue | CompoundValue] | None


class ScanPageOptions(TypedDict, total=False):
    """The options of a scan that select no keys."""

    descending: bool
    limit: int | None
    allow_partial: bool
    page_size: int
    consistency: Consistency
    segment: tuple[int, int] | None
    page_token: str | None


class ScanOptions(RangeOptions, ScanPageOptions, total=False):
    """The options of `Client.scan` that do not determine the type of its result."""

    after: Text | None


class MatchOptions(TypedDict, total=False):
    """The options of `Client.count_matches`."""

    prefix: Text | None
    start: IndexValue | None
    end: IndexValue | None
    where: Where | None
    filter: Filter | None
    hash_tag: Text | None
    missing_ok: bool
    timeout: Duration | None


class FindOptions(MatchOptions, total=False):
    """The options of `Client.find` that do not determine the type of its result."""

    fields: Iterable[str] | None
    limit: int | None
    descending: bool
    allow_partial: bool
    page_size: int
    page_token: str | None
    consistency: Consistency


class AggregateOptions(TypedDict, total=False):
    filter: Filter | None
    prefix: Text
    group_by: str | Sequence[str]
    allow_scan: bool
    hash_tag: Text | None
    skip_invalid: bool
    groups_max: int | None
    timeout: Duration | None


class PlannedOptions(TypedDict, total=False):
    """The options of `Client.query` that a collection has, too."""

    limit: int | None
    offset: int
    allow_scan: bool
    page_size: int
    page_token: str | None
    consistency: Consistency
    timeout: Duration | None


class QueryOptions(PlannedOptions, total=False):
    """The options of `Client.query`, except for the prefix."""

    order_by: OrderBy | None
    hash_tag: Text | None
    fields: Iterable[str] | None


def index_request(
    name: str,
    value: IndexSelection | None,
    prefix: Text | None,
    start: IndexValue | None,
    end: IndexValue | None,
    where: Where | None = None,
    hash_tag: Text | None = None,
) -> kv_pb2.GetByIndexRequest:
    """Creates a query for leading values, and a prefix or start <= value < end. Without these, for the whole index."""
    has_range = start is not None or end is not None
    if prefix is not None and has_range:
        raise InvalidRequest(Reason.QUERY_INVALID, "a query takes only one of: prefix=; start= and end=")
    query = kv_pb2.GetByIndexRequest(index=check_index_name(name))
    fields = () if value is None else value if isinstance(value, tuple) else (value,)
    if prefix is not None or has_range or value is None:
        fields = (*fields, Between(start, end) if prefix is None else StartsWith(prefix))
    select_values(query, fields, "value")
    if hash_tag is not None:
        query.hash_tag = to_bytes("hash_tag", hash_tag)
        if not query.hash_tag:
            raise InvalidRequest(Reason.QUERY_INVALID, "the hash tag is empty")
        require_select(query)
    if where is None:
        return query
    if not isinstance(where, Mapping):
        raise wrong_type("where", 'a mapping like {"city": "Paris"}', where)
    for other, wanted in where.items():
        select_values(query.where.add(index=check_index_name(other)), wanted, f"where[{other!r}]")
    return query


class WatchedValue(bytes):
    """The encoded value of a watch. A query reads it as the watch does, and so finds the same records."""

    watch: kv_pb2.WatchRequest

    def __new__(cls, watch: kv_pb2.WatchRequest) -> Self:
        value = super().__new__(cls, watch.index.value)
        value.watch = watch
        return value


def select_values(query: kv_pb2.GetByIndexRequest | kv_pb2.IndexFilter, wanted: IndexSelection, name: str) -> None:
    """Sets the match of a query or a further condition, in its shortest form."""
    fields = wanted if isinstance(wanted, tuple) else (wanted,)
    if not fields:
        raise InvalidRequest(Reason.QUERY_INVALID, f"{name} is an empty tuple")
    first = fields[0]
    if len(fields) == 1 and (type(first) is str or type(first) is bytes):  # most queries; subclasses have rules below
        query.equals = to_bytes(name, first)
        return
    if isinstance(first, WatchedValue):
        query.infer_types = first.watch.infer_types
        query.floats.extend(first.watch.floats)
    for part in fields:
        if isinstance(part, Mapping):
            raise wrong_type("an index value", "a value, AnyOf, Between or StartsWith (query() takes a filter)", part)
        given = (part.start, part.end) if isinstance(part, Between) else getattr(part, "values", (part,))
        query.infer_types |= any(isinstance(each, UntypedText) for each in given)
        query.floats.extend(large_floats(given))
    if len(fields) > 1 or isinstance(only := fields[0], AnyOf) or excludes_start(only):
        select_fields(query, fields, name)
    elif isinstance(only, Between | StartsWith):
        select_range(query, only)
    else:
        query.equals = encode_index_value(only, name)  # type: ignore[arg-type]  # it refuses None


def excludes_start(wanted: object) -> bool:
    if not isinstance(wanted, Between):
        return False
    return not check_bool("include_start", wanted.include_start) and wanted.start is not None


def select_fields(query: kv_pb2.GetByIndexRequest | kv_pb2.IndexFilter, fields: Iterable[Any], name: str) -> None:
    for wanted in fields:
        field = query.select.fields.add()
        if isinstance(wanted, Between | StartsWith):
            select_range(field, wanted)
            if excludes_start(wanted):
                field.range_after.CopyFrom(copy(field.range))  # setting one member of a oneof clears the other
            continue
        field.any_of.SetInParent()
        for each in wanted.values if isinstance(wanted, AnyOf) else (wanted,):
            if isinstance(each, tuple):
                raise wrong_type(name, "a value for each field, such as (AnyOf(1, 2), 3)", each)
            field.any_of.values.add(value=None if each is None else encode_index_value(each, name))


def select_range(
    query: kv_pb2.GetByIndexRequest | kv_pb2.IndexFilter | kv_pb2.FieldSelection, wanted: Between | StartsWith
) -> None:
    if isinstance(wanted, StartsWith):
        query.prefix = to_bytes("prefix", wanted.prefix)
        return
    start, end = encode_index_range(wanted.start, wanted.end)
    if check_bool("include_end", wanted.include_end) and wanted.end is not None and end is not None:
        end += b"\x00"  # the next sequence of bytes
    select(query, None, start, end)


def select(
    query: kv_pb2.GetByIndexRequest
    | kv_pb2.ScanRequest
    | kv_pb2.IndexFilter
    | kv_pb2.FieldSelection
    | kv_pb2.DeleteRangeRequest,
    prefix: Text | None,
    start: Text | None,
    end: Text | None,
) -> None:
    if prefix is not None:
        query.prefix = to_bytes("prefix", prefix)
        return
    query.range.SetInParent()
    if start is not None:
        query.range.start = to_bytes("start", start)
    if end is not None:
        query.range.end = to_bytes("end", end)
