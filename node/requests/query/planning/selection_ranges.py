"""Turns the values that a GetByIndex selects into ranges of its index. The functions raise InvalidRequest.

A *pair* is an index value with a key, and `Bounds` are a range of pairs.
"""

import json
from collections.abc import Mapping, Sequence
from itertools import product
from math import prod
from typing import TypeAlias

from ringhold.api.errors import InvalidRequest, Reason, format_key
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.documents.json_forms import inferred_number, inferred_value
from ringhold.core.language.indexes.conversions import Conversion, caseless_value, convert_text, day_of, start_of_day
from ringhold.core.language.indexes.index_definitions import FIELDS_MAX, IndexDefinition
from ringhold.core.language.indexes.index_fields import IndexField, parse_path
from ringhold.core.language.indexes.index_values import (
    COMPOUND,
    TYPED_START,
    IndexValueType,
    ascending_value,
    decode_field,
    descending_range,
    descending_value,
    encode_index_value,
    join_fields,
    large_floats,
    printed,
    split_fields,
)
from ringhold.core.language.indexes.time_zones import abbreviated
from ringhold.core.language.keys import prefix_end
from ringhold.core.language.values.paths import why_excluding
from ringhold.node.state.reading.projection import PATHS_MAX
from ringhold.node.state.reading.queries import FILTERS_MAX, RANGES_MAX
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.keyspace import Bounds

Selecting: TypeAlias = kv_pb2.GetByIndexRequest | kv_pb2.IndexFilter
ValueRange: TypeAlias = tuple[bytes | None, bytes | None]

FLOATS_MAX = RANGES_MAX
CONVERTED_TAGS = (IndexValueType.DATE, IndexValueType.DATETIME, IndexValueType.UUID)


def check_lengths(request: kv_pb2.GetByIndexRequest, _limits: Limits) -> None:
    """Refuses a list that is too long, without looping over it."""
    if not (request.where or request.fields or request.floats or request.HasField("select")):
        return
    if len(request.where) > FILTERS_MAX:
        message = f"a query has at most {FILTERS_MAX} further conditions, this one has {len(request.where)}"
        raise InvalidRequest(Reason.QUERY_INVALID, message, {"limit": str(FILTERS_MAX)})
    if len(request.fields) > PATHS_MAX:
        raise invalid(f"a query chooses at most {PATHS_MAX} fields, this one has {len(request.fields)}")
    if len(request.floats) + sum(len(each.floats) for each in request.where) > FLOATS_MAX:
        raise invalid(f"a query has at most {FLOATS_MAX} floats above 2^53")
    for fields in (request.select.fields, *(each.select.fields for each in request.where)):
        if len(fields) > FIELDS_MAX:
            raise invalid(f"an index has at most {FIELDS_MAX} fields, the query has {len(fields)}")
        for field in fields:
            check_combinations(len(field.any_of.values))


def check_paths(paths: Sequence[str]) -> None:
    """Check the paths of the fields that a query returns."""
    for path in paths:
        if problem := why_excluding(path):
            raise invalid(problem)
        try:
            parse_path(path)
        except InvalidRequest as error:
            raise invalid(error.message) from error


def check_combinations(count: int) -> None:
    if count > RANGES_MAX:
        message = f"a query has at most {RANGES_MAX} combinations of values, this one has {count}"
        raise InvalidRequest(Reason.QUERY_INVALID, message, {"limit": str(RANGES_MAX)})


def is_reversed(start: bytes, end: bytes) -> bool:
    """Whether a range ends before it starts in any index. A conversion can reorder digits and strings."""
    if start <= end or start.lstrip(b"+-")[:1].isdigit():
        return False
    return start >= TYPED_START or ((start + end).isascii() and start.lower() > end.lower())


def fields_of(request: Selecting, definition: IndexDefinition | None) -> Sequence[kv_pb2.FieldSelection]:
    """What a request selects in each index field, whichever kind of match it uses."""
    match request.WhichOneof("match"):
        case "select":
            fields = request.select.fields
            if definition is not None and len(fields) == 1 and len(values := fields[0].any_of.values) == 1:
                # Options such as `hash_tag` move `equals` here. No declared field begins with the tag.
                return _equal_fields(values[0].value, definition) if values[0].value.startswith(COMPOUND) else fields
            return fields
        case "prefix":
            return [kv_pb2.FieldSelection(prefix=request.prefix)]
        case "range":
            return [kv_pb2.FieldSelection(range=request.range)]
        case "equals":
            return _equal_fields(request.equals, definition)
    raise invalid("the query has no value, prefix or range")


def _equal_fields(value: bytes, definition: IndexDefinition | None) -> list[kv_pb2.FieldSelection]:
    values: Sequence[bytes | None] = [value]
    if definition is not None and value.startswith(COMPOUND):
        try:
            values = split_fields(value)
        except ValueError:
            raise invalid("the value begins like a compound value, but is not one") from None
    return [kv_pb2.FieldSelection(any_of={"values": [{"value": each}]}) for each in values[: FIELDS_MAX + 1]]


def selected_ranges(request: Selecting, definition: IndexDefinition | None, limits: Limits) -> list[Bounds]:
    """The selected pairs, in ascending order. `definition` is None for an index with explicit entries."""
    limits.check_index_name(request.index)
    _check_has_values(definition)
    if definition is None and request.HasField("equals"):  # the most frequent query, without the detour
        limits.check_index_value(request.equals)
        return [keyspace.equals_bounds(request.equals)]
    if definition is not None and (only := _only_value(request, definition)) is not None:
        if only >= TYPED_START:
            _check_can_match([only], definition.fields[0])  # raises for a typed value on a field of strings
        meanings = _meanings(only, definition.fields[0], request.infer_types, limits)
        return sorted([keyspace.equals_bounds(value or b"") for value in meanings])
    given = fields_of(request, definition)
    choices, ranges = _choices(
        request.index, given, definition, limits, infers=request.infer_types, floats=request.floats
    )
    if definition and len(definition.fields) > 1:
        return sorted(compound_bounds(leading, *each) for leading in product(*choices) for each in ranges)
    if choices:
        return sorted(keyspace.equals_bounds(value or b"") for value in choices[0])
    if given and given[0].HasField("prefix") and not (definition and definition.descending):
        return [keyspace.prefix_bounds(ranges[0][0] or b"")]
    return [keyspace.range_bounds(*each) for each in ranges]


def _check_has_values(definition: IndexDefinition | None) -> None:
    """Refuses an index with `:words`. Its entries may be cut, and only a filter tests the records behind them."""
    if definition is not None and definition.words_place is not None:
        example = json.dumps({definition.fields[definition.words_place].path: {"$words": "some words"}})
        raise invalid(f"index {format_key(definition.name.encode())} serves only a query with a filter like {example}")


def _only_value(request: Selecting, definition: IndexDefinition) -> bytes | None:
    """The value, if one plain value is wanted of an index with one field. Then there are no choices to combine."""
    if len(definition.fields) > 1 or definition.descending or request.floats:
        return None
    if request.HasField("equals"):
        value = request.equals
    else:  # a hash tag moves the value into `select`
        fields = request.select.fields
        if len(fields) != 1 or len(values := fields[0].any_of.values) != 1 or not values[0].HasField("value"):
            return None
        value = values[0].value
    return None if value.startswith(COMPOUND) else value


def equal_values(
    value: bytes, definition: IndexDefinition, limits: Limits, *, infers: bool, floats: Sequence[float]
) -> list[bytes]:
    """The stored values that a given one stands for, in ascending order. For a compound index, their beginnings.

    `infers` and `floats` are `infer_types` and `floats` of IndexFilter.
    """
    _check_has_values(definition)
    choices, _ = _choices(
        definition.name, _equal_fields(value, definition), definition, limits, infers=infers, floats=floats
    )
    is_compound = len(definition.fields) > 1
    return sorted(join_fields(leading) if is_compound else leading[0] or b"" for leading in product(*choices))


def _choices(
    name: str,
    given: Sequence[kv_pb2.FieldSelection],
    definition: IndexDefinition | None,
    limits: Limits,
    *,
    infers: bool,
    floats: Sequence[float],
) -> tuple[list[list[bytes | None]], list[ValueRange]]:
    """The stored values that each leading field may have, and the ranges of the next one."""
    fields: Sequence[IndexField | None] = definition.fields if definition else (None,)
    if len(given) > len(fields):
        texts = ", ".join(definition.field_texts if definition else ())
        has = f"the fields {texts}" if definition else "one field, because it is not declared"
        raise invalid(f"the query has {len(given)} fields, and index {format_key(name.encode())} has {has}")
    # Explicit entries have the exact value of a float. Derived ones have the digits of the JSON text.
    large = large_floats(floats) if definition else ()
    in_json = {encode_index_value(each): encode_index_value(printed(each)) for each in large}
    choices: list[list[bytes | None]] = []
    ranges: list[ValueRange] = [(None, None)]
    for place, (selection, field) in enumerate(zip(given, fields, strict=False)):
        is_descending = definition is not None and place in definition.descending
        if selection.HasField("any_of"):
            values = [each.value if each.HasField("value") else None for each in selection.any_of.values]
            if is_descending:  # the `index_value` of a match is a valid operand
                values = list(map(ascending_value, values))
            if None in values and not place:
                raise invalid("the first field of an index is never null: such records have no entry")
            _check_can_match(values, field)
            values += [in_json[each] for each in values if each in in_json]
            meanings = {each for value in values for each in _meanings(value, field, infers, limits)}
            choices.append([descending_value(each) if is_descending else each for each in meanings])
        elif place == len(given) - 1 and selection.WhichOneof("kind"):
            ranges = [_with_floats(*each, in_json) for each in _value_ranges(selection, field, infers, limits)]
            if is_descending and ranges != [(None, None)]:
                ranges = [descending_range(*each) for each in reversed(ranges)]
        else:
            raise invalid("each field needs a selection, and only the last one can have a prefix or a range")
    check_combinations(prod(map(len, choices)) * len(ranges))
    return choices, ranges


def _with_floats(start: bytes | None, end: bytes | None, in_json: Mapping[bytes, bytes]) -> ValueRange:
    """Moves a bound that is a float, so that both numbers for which it stands are on the same side of it."""
    if start is not None and start in in_json:
        start = min(start, in_json[start])
    elif start is not None and start.endswith(b"\x00") and start[:-1] in in_json:  # the start is excluded
        start = max(start, in_json[start[:-1]] + b"\x00")
    if end is not None and end in in_json:
        end = min(end, in_json[end])
    elif end is not None and end.endswith(b"\x00") and end[:-1] in in_json:  # the end is included
        end = max(end, in_json[end[:-1]] + b"\x00")
    if start is not None and end is not None:
        end = max(start, end)
    return start, end


def compound_bounds(leading: Sequence[bytes | None], start: bytes | None, end: bytes | None) -> Bounds:
    if start is None and end is None:
        return keyspace.prefix_bounds(join_fields(leading))
    low = join_fields([*leading, start or b""])  # null sorts before it, and is in no range
    high = prefix_end(join_fields(leading)) if end is None else join_fields([*leading, end])
    return keyspace.range_bounds(low, high)


def _check_can_match(values: Sequence[bytes | None], field: IndexField | None) -> None:
    """Refuse typed times or UUIDs for a field that stores them as strings, where they would silently match nothing."""
    if field is None or field.is_typed or not values or not all(each and each[0] in CONVERTED_TAGS for each in values):
        return
    kind = IndexValueType((values[0] or b"")[0]).name.lower()
    raise invalid(f"the field {field} never has a {kind}: give the stored string, or index {field.path}:{kind}")


def _meanings(value: bytes | None, field: IndexField | None, infers: bool, limits: Limits) -> list[bytes | None]:
    """The stored values that a given one stands for."""
    limits.check_index_value(value or b"")
    if value is None or field is None:
        return [value]
    if value.startswith(COMPOUND):
        raise invalid(f"the field {field} takes a value of its own, and the query has a compound value there")
    if field.is_typed:
        return [_converted(value, field)]
    value = _folded(value, field)
    spelled = inferred_value(value) if infers else None
    return [value, spelled] if spelled else [value]


def _value_ranges(
    selection: kv_pb2.FieldSelection, field: IndexField | None, infers: bool, limits: Limits
) -> list[ValueRange]:
    if selection.HasField("prefix"):
        limits.check_index_value(selection.prefix)
        prefix = _folded(selection.prefix, field)
        if field and field.is_typed and prefix:
            raise invalid(f"the field {field} has no strings, so it has no prefix: give a range")
        return [(prefix, prefix_end(prefix) or None)]
    if not selection.HasField("range_after"):
        return _ranges_from(selection.range, field, infers, limits)
    given = selection.range_after
    if not given.HasField("start"):
        raise invalid("a range after a value needs that value as its start")
    next_day = b""
    if field and field.conversion is Conversion.DATETIME and _as_datetime(given.start, field) != given.start:
        next_day = _as_datetime(given.start + b"\x00", field)
    after = [(next_day or (low or b"") + b"\x00", high) for low, high in _ranges_from(given, field, infers, limits)]
    return [(low, None if high is None else max(low, high)) for low, high in after]


def _ranges_from(given: kv_pb2.Range, field: IndexField | None, infers: bool, limits: Limits) -> list[ValueRange]:
    """The stored values from the start of a range on, which is included, and before its end."""
    start = given.start if given.HasField("start") else None
    end = given.end if given.HasField("end") else None
    for bound in (start, end):
        limits.check_index_value(bound or b"")
        if field and bound and ascending_value(stored := bound.removesuffix(b"\x00")) != stored:
            raise invalid(f"a bound of the field {field} is a stored descending value: use `decoded_index_value`")
    _check_can_match([each for each in (start, end) if each and len(each) > 1], field)  # a bare tag is an open end
    start = start and _folded(start, field)
    end = end and _folded(end, field)
    if field and field.conversion is Conversion.DATETIME:
        start = start and _as_datetime(start, field)
        # An open range of dates ends with the next tag, which is that of datetimes.
        end = None if end == bytes([IndexValueType.DATETIME]) else end and _as_datetime(end, field)
    ranges = [(start, end)]
    if field and (start is not None or end is not None):
        # Clients end an open range of text at TYPED_START, and include the end of a range by adding a zero.
        last = None if end == TYPED_START else end
        zero = b"\x00" if last and last < TYPED_START and last.endswith(b"\x00") else b""
        last = last and last.removesuffix(zero)
        if field.is_typed:
            ranges = [
                (
                    None if start is None else _converted(start, field),
                    None if last is None else _converted(last, field, is_end=True) + zero,
                )
            ]
        elif infers and all(inferred_number(each) for each in (start, last) if each is not None):
            number = bytes([IndexValueType.NUMBER])
            high = prefix_end(number) if last is None else inferred_number(last) + zero
            ranges = [(start, end or TYPED_START), (number if start is None else inferred_number(start), high)]
        else:
            ranges = [_within_type(start, end)]
    if not (ranges := [(low, high) for low, high in ranges if low is None or high is None or low <= high]):
        raise invalid("the range ends before it starts")
    return ranges


def _within_type(start: bytes | None, end: bytes | None) -> ValueRange:
    """Closes an open range at the edge of its bound's type. In a declared index, the first byte tells the type."""
    if start and end is None and start < COMPOUND:
        return start, TYPED_START if start < TYPED_START else bytes([start[0] + 1])
    if start is None and end is not None and len(end) > 1 and TYPED_START < end < COMPOUND:
        return end[:1], end
    return start, end


def _folded(value: bytes, field: IndexField | None) -> bytes:
    """Fold the case of a string for a caseless field. A trailing zero, which includes or excludes a bound, stays."""
    if field is None or not field.is_caseless or value >= TYPED_START:
        return value
    try:
        return caseless_value(value)
    except InvalidRequest as error:
        raise invalid(f"field {field}: {error.message}") from error


def _as_datetime(bound: bytes, field: IndexField) -> bytes:
    """Turn a date bound into the start of its day, or of the next day if a zero follows, as in an included end."""
    if bound == bytes([IndexValueType.DATE]):
        return bytes([IndexValueType.DATETIME])
    try:
        for days_later, value in enumerate((bound, bound.removesuffix(b"\x00"))):
            if (day := day_of(decode_field(value))) is not None:
                return encode_index_value(start_of_day(day, field.zone, days_later))
    except InvalidRequest as error:
        raise invalid(f"field {field}: {error.message}") from error
    return bound


def _converted(value: bytes, field: IndexField, *, is_end: bool = False) -> bytes:
    """Convert a value to the type of its field. An open range of a type ends with the next type's tag."""
    assert field.conversion, "only such a field has a type"
    tag = IndexValueType[field.conversion.name]
    if value >= TYPED_START:
        if value[0] != tag and not (is_end and value == bytes([tag + 1])):
            raise invalid(f"the field {field} takes a {field.conversion}, and the query has a value of another type")
        return value
    try:
        return encode_index_value(convert_text(value.decode(errors="replace"), field.conversion, field.zone))
    except InvalidRequest as error:
        raise invalid(f"field {field}: {error.message}") from error


def invalid(message: str) -> InvalidRequest:
    return InvalidRequest(Reason.QUERY_INVALID, abbreviated(message))


def bounds_of_keys(equal: Bounds, key_prefixes: Sequence[bytes]) -> Bounds:
    r"""Narrow the bounds of one index value, whose pairs are ordered by key, to the keys around the prefixes.

    >>> bounds_of_keys(Bounds(b"v\x00\x01", b"v\x00\x02"), [b"b/", b"a/"])
    Bounds(start=b'v\x00\x01a/', end=b'v\x00\x01b0')
    """
    ends = [prefix_end(each) for each in key_prefixes]
    return Bounds(equal.start + min(key_prefixes), equal.start + max(ends) if all(ends) else equal.end)
