"""Combines concurrent lookups into one request, and divides its response among them. coalescing.py has the timing.

A *lookup* asks for the first page of the records with one value in an index or a field. Lookups have the same *shape*
if they differ only in that value. An *item* of a response is a stored match (pair, row) or a protobuf message.

The combined request is an ordinary one for any of the values, so all permissions and limits apply, and leaders know
nothing of it. A response that can't be divided with certainty is dropped. See docs/internals/query-execution.md.
"""

from collections.abc import Callable, Hashable, Sequence
from typing import Any, TypeAlias

from ...api.errors import Overloaded
from ...api.limits import KIB
from ...api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ..language.filters.equalities import Equality, equality_in
from ..language.indexes.index_values import COMPOUND, TYPED_START, split_fields
from . import page_token
from .merge import VALUE_END
from .positions import criteria_checksum
from .stored_rows import ESCAPED_ZERO, EXPIRING_KIND, HEAD, HEAD_BYTES, TTL_BYTES

LookupRequest: TypeAlias = kv_pb2.GetByIndexRequest | queries_pb2.QueryRequest
LookupResponse: TypeAlias = kv_pb2.GetByIndexResponse | queries_pb2.QueryResponse

LOOKUPS_MAX = 32
KEY_LOOKUPS_MAX = 60
"""The lookups per request: in general, and for `equals` without records. `FEW_MATCHES` for each fit one page."""

FEW_MATCHES = 16
FEW_BYTES = 16 * KIB
"""The limits of a *small* response. A larger one gains little from coalescing, and would delay the others."""

REQUEST_BYTES_MAX = 384
"""A larger request is sent alone. All values together stay within the limit of a filter."""

COALESCED_FIELDS = frozenset(
    {"index", "equals", "select", "descending", "with_records", "criteria", "limit", "consistency", "stored_format"}
    | {"infer_types"}
)
"""A request with any other field is sent alone, so that a new option is never coalesced by mistake."""


class CoalescedLookup:
    """One caller's request for one `value`. `equality` is its filter, or None for an index query."""

    answer: tuple[Any, list[Any]] | None = None
    """The response without its items, and the items. A lookup woken without this or a `refusal` is sent alone."""
    refusal: Overloaded | None = None
    wake: Callable[[], None] | None = None

    def __init__(self, *, request: Any, shape: Hashable, value: Hashable, equality: Equality | None = None) -> None:
        self.request = request
        self.shape = shape
        self.value = value
        self.equality = equality
        self.field = equality.field if equality else ""

    @property
    def lookups_max(self) -> int:
        """How many lookups of this shape may share a request. Each request costs every leader, so more are cheaper."""
        wants_only_keys = not self.field and not self.request.with_records and self.request.HasField("equals")
        return KEY_LOOKUPS_MAX if wants_only_keys else LOOKUPS_MAX

    def has_only_coalesced_fields(self) -> bool:
        """Whether the request's options allow coalescing. The result is the same for all lookups of a shape."""
        is_stale = self.request.consistency == kv_pb2.CONSISTENCY_STALE
        return not is_stale and all(field.name in COALESCED_FIELDS for field, _ in self.request.ListFields())


def lookup_of(request: LookupRequest | kv_pb2.ScanRequest, scope: Hashable) -> CoalescedLookup | None:
    """Wraps a request as a lookup, or returns None if it is not one. Lookups of different `scope` never combine."""
    if request.shares or request.page_token or request.ByteSize() > REQUEST_BYTES_MAX:
        return None
    if isinstance(request, queries_pb2.QueryRequest):
        return _filter_lookup_of(request, scope)
    if not isinstance(request, kv_pb2.GetByIndexRequest):
        return None
    holder: Any = request
    name = "equals"
    if not request.HasField(name):
        fields = request.select.fields
        if not fields or len(values := fields[0].any_of.values) != 1 or not values[0].HasField("value"):
            return None
        holder, name = values[0], "value"
    if (value := getattr(holder, name)).startswith(COMPOUND):
        return None
    # A node refuses a type that the field never has, but only if all values of the request are such.
    tag = value[:1] if value >= TYPED_START else b""
    return CoalescedLookup(request=request, shape=(scope, _serialized_without(request, holder, name), tag), value=value)


def _filter_lookup_of(request: queries_pb2.QueryRequest, scope: Hashable) -> CoalescedLookup | None:
    if (equality := equality_in(request.criteria.filter)) is None:
        return None
    sort_id, request.sort_id = request.sort_id, b""
    kind: type = type(equality.value)
    shape = scope, _serialized_without(request, request.criteria, "filter"), equality.field, kind
    request.sort_id = sort_id
    return CoalescedLookup(request=request, shape=shape, value=equality.value, equality=equality)


def _serialized_without(request: LookupRequest, holder: Any, name: str) -> Hashable:
    """Serializes a request with the field `name` of `holder`, a message within it, left empty."""
    value = getattr(holder, name)
    setattr(holder, name, value[:0])
    try:
        serialized: bytes = request.SerializeToString()
        return serialized
    finally:
        setattr(holder, name, value)


def coalesced_request(lookups: Sequence[CoalescedLookup], items_max: int) -> Any:
    """A copy of the first lookup's request that matches the value of any of the lookups."""
    first, values = lookups[0], {each.value: each.equality for each in lookups}
    request = type(first.request)()
    request.CopyFrom(first.request)
    if isinstance(request, queries_pb2.QueryRequest):
        request.ClearField("sort_id")  # a sort from the first lookup's earlier attempt is too old for the others
    request.limit = min(items_max, FEW_MATCHES * (len(values) + 1))
    if first.field:
        listed = ",".join([each.operand for each in values.values() if each])
        request.criteria.filter = f'{{"{first.field}":{{"$in":[{listed}]}}}}'
        return request
    fields = request.select.fields
    any_of = (fields[0] if fields else fields.add()).any_of
    any_of.ClearField("values")
    add = any_of.values.add
    for value in values:
        add().value = value
    return request


def is_small(response: LookupResponse, items: Sequence[Any], lookup_count: int = 1) -> bool:
    """Whether a response is complete, small and cheap, and its node offers coalescing (`join_offer`)."""
    # If the nodes examined more records than they returned, that count could not be divided among the lookups.
    if not response.join_offer or response.next_page_token or response.examined > len(items):
        return False
    if len(items) > FEW_MATCHES * lookup_count:
        return False
    size = sum([len(each[1]) if type(each) is tuple else each.ByteSize() for each in items])
    return size <= FEW_BYTES * lookup_count


def divide(lookups: Sequence[CoalescedLookup], response: Any, items: Sequence[Any]) -> bool:
    """Gives each lookup the `answer` that it would have got alone. Returns whether all have got one."""
    if not is_small(response, items, len(lookups) + 1):
        return False
    first = lookups[0]
    items_by_value: dict[object, list[Any]] = {each.value: [] for each in lookups}
    values = _field_values(first, items) if first.field else _index_values(items, response.is_compound)
    inferred = None
    for value, item in zip(values, items, strict=True):
        if value in items_by_value:
            items_by_value[value].append(item)
            continue
        inferred = inferred or _by_inferred_value(lookups)
        if value not in inferred:  # such as an array, whose record is there once for any number of lookups
            return False
        for text in inferred[value]:
            items_by_value[text].append(item)
    response.ClearField("stored")
    response.ClearField("records" if first.field else "matches")
    limit = first.request.limit or FEW_MATCHES
    fitting = [each for each in lookups if len(items_by_value[each.value]) <= limit]
    for lookup in fitting:
        page = type(response)()
        page.CopyFrom(response)
        if response.examined:  # it is hidden from a user who may not read all keys
            page.examined = len(items_by_value[lookup.value])
        if lookup.equality and page.first_page_token:
            checksum = criteria_checksum(lookup.request, lookup.equality.text, (), descending=False)
            page.first_page_token = page_token.encode(response.join_offer, checksum)
        lookup.answer = page, items_by_value[lookup.value]
    return len(fitting) == len(lookups)


def _by_inferred_value(lookups: Sequence[CoalescedLookup]) -> dict[object, set[bytes]]:
    """Maps each number or boolean to the looked-up strings that match it. "5" and "5.0" both match 5."""
    texts: dict[object, set[bytes]] = {}
    if lookups[0].field or not lookups[0].request.infer_types:
        return texts
    # An application that only calls `find` starts faster without this.
    from ..language.documents.json_forms import inferred_value

    for lookup in lookups:
        assert isinstance(lookup.value, bytes), "only a filter has other values"
        if value := inferred_value(lookup.value):
            texts.setdefault(value, set()).add(lookup.value)
    return texts


def _index_values(items: Sequence[Any], is_compound: bool) -> list[Any]:
    """The index value of each match, or its first field in a compound index."""
    values = [
        each[0].partition(VALUE_END)[0].replace(ESCAPED_ZERO, b"\x00") if type(each) is tuple else each.index_value
        for each in items
    ]
    try:
        return [split_fields(each)[0] for each in values] if is_compound else values
    except ValueError:  # each lookup meets the damage when it is sent alone
        return [None] * len(values)


def _field_values(lookup: CoalescedLookup, items: Sequence[Any]) -> list[Any]:
    """Each record's field, converted as the nodes compared it. None for another type, or a large or lax record."""
    # An application that only calls `find` starts faster without these.
    from ..language.filters.conditions import Compare
    from ..language.filters.parsing import parse_filter
    from ..language.values.comparisons import reading_of

    equality = parse_filter(lookup.request.criteria.filter)
    assert isinstance(equality.root, Compare)
    read = equality.reader.read_at_once
    convert = reading_of(equality.root.operand)
    texts = [_value_in_row(each[1]) if type(each) is tuple else each.value for each in items]
    return [convert((read(text) or {}).get(lookup.field)) for text in texts]


def _value_in_row(row: bytes) -> bytes:
    if len(row) < HEAD_BYTES:
        return b""
    kind, _, _, size = HEAD.unpack_from(row)
    return row[HEAD_BYTES + size : -TTL_BYTES if kind == EXPIRING_KIND else None]
