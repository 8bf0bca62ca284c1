"""Parses a filter's JSON. Anything unknown raises InvalidRequest (FILTER_INVALID), so no condition is ever ignored.

A *small* filter, of up to 1 KiB, has faster paths.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, date, datetime
from decimal import Decimal
from difflib import get_close_matches
from functools import cached_property, lru_cache, partial
from typing import Any
from uuid import UUID

import msgspec

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.limits import KIB

from ..arguments import python_scalar, wrong_type
from ..documents.json_texts import DEPTH_MAX, is_too_deep
from ..documents.json_values import NAN, missing_values_in, to_json_types
from ..indexes.conversions import CASELESS_CHARACTERS_MAX, OPERAND_ZONE_REMEDY, ZONE_REMEDY, Conversion, convert_text
from ..indexes.index_fields import parse_zone
from ..indexes.time_zones import TimeZone
from ..indexes.words import RUN_CHARACTERS_MAX, has_long_run, words_of
from ..slicing import Sliced, finished
from ..values.comparisons import Operand, Operator, UntestableRecord
from ..values.paths import Path, names_of, why_no_path, why_other_notation
from .conditions import (
    TYPES_BY_NAME,
    Compare,
    Condition,
    ElementMatch,
    Exists,
    Not,
    OfType,
    OneOf,
    Or,
    Prefix,
    Regex,
    Size,
    Words,
    all_of,
    operands_in,
    paths_of,
)
from .documents import Document, FieldReader
from .equalities import Equality, equality_in
from .evaluation import FlatTest, Test, compiled, compiled_flat, undecided
from .missing_offsets import cautious, refusing
from .pattern_syntax import BadPattern
from .patterns import Pattern, parse_pattern, within_work_limit
from .python_patterns import is_compiled, pattern_with_dialect, without_dialects

FILTER_BYTES_MAX = 128 * KIB
CONDITIONS_MAX = 200
"""The operators of a filter, of which each value of `$all` is one."""
OPERANDS_MAX = 2_500
"""The values of a filter, also those within arrays and objects. This many UUIDs fit into FILTER_BYTES_MAX."""
NAMED_ZONES_MAX = 8
"""The different names of zones in a filter. Each may have to be read from a file."""
SEARCH_CHARACTERS_MAX = 4_096
"""The strings of all `$words` in a filter. Parsing can't pause, and has to fold them."""

CONVERSIONS = {
    "$date": Conversion.DATETIME,
    "$numberDecimal": Conversion.NUMBER,
    "$uuid": Conversion.UUID,
    "$caseless": Conversion.CASELESS,
}
"""The operands of Extended JSON, and one that MongoDB expresses by a collation."""

COMPILED = "$regularExpression"
"""A compiled pattern in Extended JSON. It stands where a value does, and means `$regex`."""

FIELD_OPERATORS = (
    *Operator,
    *("$ne", "$in", "$nin", "$exists", "$all", "$elemMatch", "$prefix", "$not", "$size", "$type", "$regex", "$options"),
    "$words",
    COMPILED,
)
"""The operators that follow a field."""

LOGICAL = ("$and", "$or", "$nor")
_OPPOSITES = {"$ne": "$eq", "$nin": "$in"}
_CONVERSIONS_BY_TYPE: dict[type, Conversion] = {Decimal: Conversion.NUMBER, UUID: Conversion.UUID}
_EARLIEST = datetime.min.replace(tzinfo=UTC)
_LATEST = datetime.max.replace(tzinfo=UTC)
HAS_OFFSET = '{"$date":"0001-01-03T00:00:00Z"}'
"""Collections find the stored times without an offset as those that are not above this operand. So in a filter that has
it, such a time is a miss. A gateway respells it for all other callers (borrowed_readings.py)."""
encode_canonical = msgspec.json.Encoder(decimal_format="number", order="sorted").encode


@dataclass(frozen=True)
class Filter:
    """A parsed filter. Its canonical `text` does not depend on spaces, escapes or the order of names."""

    text: str
    root: Condition = field(compare=False, repr=False)
    reader: FieldReader = field(compare=False, repr=False)
    transitions_bytes: int = field(default=0, compare=False, repr=False)
    """How much of `text` is the transitions of zones with a name."""
    has_pattern: bool = field(default=False, compare=False, repr=False)
    has_words: bool = field(default=False, compare=False, repr=False)
    equality: Equality | None = field(default=None, compare=False, repr=False)
    names_needing_offset: frozenset[str] = field(default=frozenset(), compare=False, repr=False)
    """The top-level fields in which a time without an offset may be an error. Only `of_call` has any."""

    @cached_property
    def test(self) -> Test:
        """The test of a record that is already decoded, with all fields that `paths_of(root)` names."""
        # Compiled on demand: a client never runs it, and for most records a leader needs only `test_flat`.
        test = refusing(self.root) if self.names_needing_offset else compiled(self.root)
        return partial(within_work_limit, test) if self.has_pattern else test

    @cached_property
    def test_flat(self) -> FlatTest:
        """The fast test without pauses. Compiling can't pause either, so it decides only for a small filter."""
        test = compiled_flat(self.root) if len(self.text.encode()) <= KIB else undecided
        return cautious(test, self.names_needing_offset) if self.names_needing_offset else test

    @cached_property
    def open_paths(self) -> Mapping[Path, set[Conversion]]:
        """The paths that are compared with a plain number (NUMBER), or with a time without a zone (DATETIME)."""
        if (equality := self.equality) is not None:  # as below, for the many lookups
            return {(equality.field,): {Conversion.NUMBER}} if type(equality.value) is int else {}
        found: dict[Path, set[Conversion]] = {}
        for path, each in operands_in(self.root):
            if each.is_time_without_zone or (each.conversion is None and type(each.value) in (int, Decimal)):
                found.setdefault(path, set()).add(each.conversion or Conversion.NUMBER)
        return found

    @cached_property
    def of_call(self) -> "Filter":
        """The filter that raises OffsetNeeded where this one would take a time without an offset for a miss."""
        names = frozenset([path[0] for path, each in self.open_paths.items() if Conversion.DATETIME in each])
        return replace(self, names_needing_offset=names)

    @property
    def identity(self) -> str:
        """What page tokens are bound to. It leaves out the dialect markers, as the tokens of 0.12.0 do."""
        return without_dialects(self.text) if self.has_pattern else self.text

    @property
    def is_empty(self) -> bool:
        """Whether this is `{}`, which also matches values that are not JSON objects."""
        return self.text == "{}"

    def matches(self, value: bytes) -> bool:
        """Whether the value of a record matches. Raises UntestableRecord.

        >>> parse_filter('{"total": {"$gt": {"$numberDecimal": "9.5"}}}').matches(b'{"total": "10.00"}')
        True
        """
        return finished(self.matches_sliced(value))

    def test_at_once(self, value: bytes) -> tuple[Document | None, bool | None, int]:
        """Returns the document, whether it matches, and the work of the test. What could need a pause is None."""
        document = self.reader.read_at_once(value)
        is_match, work = (None, 0) if document is None else self.test_flat(document)
        return document, is_match, work

    def matches_sliced(self, value: bytes, key: bytes | None = None) -> Sliced[bool]:
        """`matches` with pauses. UntestableRecord names the `key`, so pass it only if the user may read the record."""
        if self.is_empty:
            return True
        document = yield from self.reader.read(value)
        try:
            return document is not None and (yield from self.test(document))
        except UntestableRecord as error:
            raise error if key is None else error.naming(key) from None


def filter_text(given: Mapping[str, Any] | str, name: str = "filter") -> str:
    """Encodes an application's filter as JSON, unchecked. Raises TypeError for an object without a JSON form.

    >>> filter_text({"total": {"$gt": Decimal("9.50")}, "day": date(2026, 1, 31)})
    '{"total":{"$gt":{"$numberDecimal":"9.50"}},"day":{"$date":"2026-01-31"}}'
    """
    if isinstance(given, str):
        return given
    if not isinstance(given, Mapping):
        raise wrong_type(name, "a dict or its JSON text", given)
    try:
        return _encode_given(given)
    except (ValueError, RecursionError) as error:
        field = next((each.field for each in missing_values_in(given) if each.name == NAN), "")
        problem = f"{field!r} is NaN. To find missing values, use None" if field else error
        raise invalid_filter(f"the filter has no form in JSON: {problem}") from None


def _extended_json(value: object) -> Any:
    value = python_scalar(value)
    if isinstance(value, date):
        return {"$date": value.isoformat()}
    if isinstance(value, Decimal):
        return {"$numberDecimal": str(value)}
    if isinstance(value, UUID):
        return {"$uuid": str(value)}
    if is_compiled(value):
        return {COMPILED: pattern_with_dialect(value)}
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, set | frozenset):
        return sorted(value, key=repr)  # the same text in each process, or a page token would not fit
    return to_json_types(value)


def parse_filter(text: str) -> Filter:
    if len(text) > FILTER_BYTES_MAX:
        raise _too_large()
    return _parse_small(text) if len(text) <= KIB else _parse_large(text)


def parse_call_filter(text: str) -> Filter:
    """Parses the filter of a call, as opposed to that of an index, for a node that tests records with it."""
    parsed = parse_filter(text)
    return parsed.of_call if '"$date"' in parsed.text and HAS_OFFSET not in parsed.text else parsed


def _parse(text: str) -> Filter:
    written = parse_json(text)
    parser = ConditionParser()
    root = parser.of_filter(written)
    canonical = encode_canonical(written)
    if len(canonical) > FILTER_BYTES_MAX:  # it is what other nodes get
        raise _too_large()
    first_names = frozenset([path[:1] for path in paths_of(root)])
    reader = _shared_reader(first_names) if len(canonical) <= 2 * KIB else FieldReader(first_names)
    return Filter(
        text=canonical.decode(),
        root=root,
        reader=reader,
        transitions_bytes=parser.transitions_bytes,
        has_pattern=bool(parser.patterns),
        has_words=parser.search_characters > 0,
    )


# Making a decoder takes longer than all the rest, and filters that differ only in their values can share one.
_shared_reader = lru_cache(maxsize=256)(FieldReader)

# A parsed filter takes up to thirty times the memory of its text.
_parse_large = lru_cache(maxsize=8)(_parse)


@lru_cache(maxsize=1_024)
def _parse_small(text: str) -> Filter:
    if (equality := equality_in(text)) is None:
        return _parse(text)
    path, reader = _path_and_reader(equality.field)
    operand = Operand(equality.value, _CONVERSIONS_BY_TYPE.get(type(equality.value)))
    root = Compare(path, Operator.EQUAL, operand)
    return Filter(equality.text, root, reader, equality=equality)


@lru_cache(maxsize=256)
def _path_and_reader(name: str) -> tuple[Path, FieldReader]:
    path = parse_field_path(name)
    return path, _shared_reader(frozenset([path]))


def parse_json(text: str) -> Any:
    """Decodes JSON with exact numbers, and with the names of its objects sorted."""
    if is_too_deep(text.encode(errors="replace")):
        raise invalid_filter(f"the filter is nested more than {DEPTH_MAX} levels deep")
    try:
        written = _decode(text)
        encode_canonical(written)  # raises for a lone surrogate
    except json.JSONDecodeError as error:
        example = '{"city": "Paris", "age": {"$gte": 18}}'
        raise invalid_filter(f"a filter is JSON such as {example}; this one is not: {error}") from None
    except UnicodeEncodeError:
        raise invalid_filter("the filter has a lone surrogate") from None
    return written


def _members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members: dict[str, Any] = {}
    for name, value in sorted(pairs, key=lambda pair: pair[0]):
        if name in members:
            raise invalid_filter(f"{_shown(name)} stands twice in one object: join its conditions, or use $and")
        members[name] = value
    return members


def _integer(text: str) -> Decimal | int:
    return int(text) if len(text) < 20 else _number(text)


def _number(text: str) -> Decimal:
    number = _checked(convert_text, text, Conversion.NUMBER)
    assert isinstance(number, Decimal)
    # Other nodes, and the catalog, get the canonical text. It can be longer: 12e99999 is 1.2E+100000 there.
    _checked(convert_text, str(number), Conversion.NUMBER)
    return number


def _constant(text: str) -> None:
    raise invalid_filter(f"{text} is not JSON, and no operand of a filter")


# With options, `json.loads` and `json.dumps` would make these anew for each filter.
_decode = json.JSONDecoder(
    object_pairs_hook=_members, parse_int=_integer, parse_float=_number, parse_constant=_constant
).decode
_encode_given = json.JSONEncoder(
    separators=(",", ":"), ensure_ascii=False, allow_nan=False, default=_extended_json
).encode


class ConditionParser:
    """Parses the decoded JSON of one filter, and counts its conditions and operands. It resolves zones in place."""

    def __init__(self) -> None:
        self._conditions = 0
        self.operands = 0
        self._named_zones: set[str] = set()
        self.transitions_bytes = 0
        self.patterns: set[Pattern] = set()
        self.search_characters = 0

    def of_filter(self, written: Any) -> Condition:
        if not isinstance(written, dict):
            raise invalid_filter('a filter is an object, such as {"city": "Paris"}')
        parts = []
        for name, value in written.items():
            if name in LOGICAL:
                parts.append(self._of_logical(name, value))
            elif name == "$not":
                raise invalid_filter('$not stands after a field, as in {"age": {"$not": {"$gt": 5}}}; else use $nor')
            elif name in FIELD_OPERATORS:
                raise invalid_filter(f'{name} stands after a field, as in {{"age": {{"{name}": ...}}}}')
            elif name.startswith("$"):
                raise _unknown(name, LOGICAL)
            else:
                parts.append(self.of_field(parse_field_path(name), value))
        return all_of(parts)

    def _of_logical(self, name: str, filters: Any) -> Condition:
        if not isinstance(filters, list) or not filters:
            raise invalid_filter(f"{name} takes a list of one or more filters")
        self._count_conditions(len(filters))
        parts = [self.of_filter(each) for each in filters]
        if name == "$and":
            return all_of(parts)
        any_part = parts[0] if len(parts) == 1 else Or(tuple(parts))
        return any_part if name == "$or" else Not(any_part)

    def of_field(self, path: Path, written: Any) -> Condition:
        if not has_operators(written):
            return self._of_operator(path, Operator.EQUAL, written)
        if "$regex" in written or "$options" in written:
            written = _with_joined_pattern(written)
        return all_of([self._of_operator(path, name, value) for name, value in written.items()])

    def _of_operator(self, path: Path, name: str, value: Any) -> Condition:  # noqa: C901
        if name in _OPPOSITES:
            return Not(self._of_operator(path, _OPPOSITES[name], value))
        self._count_conditions(1)
        _check_argument(name, value)
        match name:
            case "$in":
                return self._of_listed(path, value)
            case "$all":
                return all_of([self._of_required(path, each) for each in value]) if value else Or(())
            case "$exists":
                return Exists(path) if value else Not(Exists(path))
            case "$not":
                return Not(self.of_field(path, value))
            case "$elemMatch":
                return self.of_elements(path, value)
            case "$prefix":
                if not isinstance((prefix := self.operand(value)).value, str):
                    raise invalid_filter("$prefix takes a text")
                return Prefix(path, prefix)
            case "$words":
                return self._of_search(path, value)
            case "$size":
                return Size(path, _size_in(value))
            case "$type":
                return OfType(path, _types_in(value))
            case _ if name in ("$regex", COMPILED):
                return self._of_pattern(path, value)
        return self._of_relation(path, name, value)

    def _of_relation(self, path: Path, name: str, value: Any) -> Compare:
        operand = self.operand(value)
        if name != Operator.EQUAL and not operand.has_order:
            raise invalid_filter(f"{name} takes a number, a text, a date or a UUID; other values have no order")
        return Compare(path, Operator(name), operand)

    def _of_pattern(self, path: Path, value: Any) -> Condition:
        text, options = pattern_in(value)
        try:
            pattern = parse_pattern(text, options, self.patterns)
        except BadPattern as error:
            raise invalid_filter(f"$regex {_shown(text)}: {error}") from None
        self.patterns.add(pattern)
        # The planner knows only the prefix, and testing that first is quicker.
        prefixes: list[Condition] = [Prefix(path, Operand(pattern.prefix))] if pattern.prefix else []
        return all_of(prefixes if pattern.is_prefix else [*prefixes, Regex(path, pattern)])

    def _of_search(self, path: Path, text: Any) -> Words:
        if not isinstance(text, str):
            raise invalid_filter('$words takes a text, as in {"title": {"$words": "printer jam"}}')
        self.search_characters += len(text)
        if self.search_characters > SEARCH_CHARACTERS_MAX:
            raise invalid_filter(f"the texts of $words in a filter have at most {SEARCH_CHARACTERS_MAX} characters")
        if has_long_run(text):
            raise invalid_filter(f"$words {_shown(text)}: a word has at most {RUN_CHARACTERS_MAX} characters")
        if not (words := set(words_of(text))):
            raise invalid_filter(f"$words {_shown(text)} has no word, which consists of letters or digits")
        return Words(path, tuple(sorted(words, key=lambda word: (-len(word), word))))

    def _of_listed(self, path: Path, listed: list[Any]) -> Condition:
        """Parses the list of `$in`."""
        patterns = [self.of_field(path, each) for each in listed if _is_pattern(each)]
        values = OneOf(path, tuple(self.operand(each) for each in listed if not _is_pattern(each)))
        return Or((values, *patterns) if values.operands else tuple(patterns)) if patterns else values

    def _of_required(self, path: Path, written: Any) -> Condition:
        """Parses one element of the list of `$all`."""
        if isinstance(written, dict) and written.keys() in ({"$elemMatch"}, {COMPILED}):
            return self.of_field(path, written)
        return self._of_operator(path, Operator.EQUAL, written)

    def of_elements(self, path: Path, written: Any) -> ElementMatch:
        if not isinstance(written, dict):
            raise invalid_filter('$elemMatch takes a filter, as in {"size": 5}, or operators, as in {"$gt": 5}')
        if any(name.startswith("$") and name not in LOGICAL for name in written):
            return ElementMatch(path, self.of_field((), written), of_objects=False)
        return ElementMatch(path, self.of_filter(written))

    def operand(self, written: Any) -> Operand:
        self.operands += 1
        if self.operands > OPERANDS_MAX:
            raise invalid_filter(f"a filter has at most {OPERANDS_MAX} values")
        if isinstance(written, list):
            return Operand(tuple(map(self._inner_operand, written)))
        if not isinstance(written, dict):
            return Operand(written)
        if not written.keys().isdisjoint(CONVERSIONS):
            operand = _converted_operand(written)
            if operand.zone is not None:
                written["$zone"] = operand.zone.text
                self._count_zone(operand.zone)
            return operand
        if _is_pattern(written):
            raise invalid_filter("a pattern stands for a whole condition, or in $regex, $not, $in, $nin or $all")
        if has_operators(written):
            name = next(name for name in written if name.startswith("$"))
            hint = 'for a field within an object, write a path, as in {"address.zip": {"$gt": 5}}'
            raise invalid_filter(f"{_shown(name)} can't stand within a value; {hint}")
        return Operand(frozenset((name, self._inner_operand(member)) for name, member in written.items()))

    def _inner_operand(self, written: Any) -> Operand:
        """Parses a nested operand. It can't be caseless, because arrays and objects are compared without a pause."""
        if (operand := self.operand(written)).conversion is Conversion.CASELESS:
            raise invalid_filter("$caseless can't stand within an array or an object: use $in, $all or a path")
        return operand

    def _count_zone(self, zone: TimeZone) -> None:
        if zone.history is not None:
            self.transitions_bytes += zone.transitions_bytes
            self._named_zones.add(zone.text)
        if len(self._named_zones) > NAMED_ZONES_MAX:
            raise invalid_filter(f"a filter names at most {NAMED_ZONES_MAX} different zones")
        if self.transitions_bytes > FILTER_BYTES_MAX:
            raise invalid_filter("the filter is too large with the transitions of each $zone: use ranges, or offsets")

    def _count_conditions(self, count: int) -> None:
        self._conditions += count
        if self._conditions > CONDITIONS_MAX:
            raise invalid_filter(f"a filter has at most {CONDITIONS_MAX} conditions; for many values, use $in")


@lru_cache(maxsize=1_024)
def parse_field_path(text: str) -> Path:
    if problem := why_no_path(text) or why_other_notation(text):
        raise invalid_filter(f"in the filter, {problem}")
    return names_of(text)


def _converted_operand(written: dict[str, Any]) -> Operand:
    name = next(name for name in written if name in CONVERSIONS)
    conversion = CONVERSIONS[name]
    allowed = {name, "$zone"} if conversion is Conversion.DATETIME else {name}
    if not written.keys() <= allowed or not all(isinstance(each, str) for each in written.values()):
        raise invalid_filter(
            f'{name} takes a text, and stands alone in its object, as in {{"$gt": {{"{name}": "..."}}}}'
        )
    text = written[name]
    zone = _checked(parse_zone, written["$zone"]) if "$zone" in written else None
    if conversion is Conversion.DATETIME and len(text) == len("2026-01-31"):
        conversion = Conversion.DATE
    try:
        value = convert_text(text, conversion, zone)
    except InvalidRequest as error:
        problem = error.message.replace(ZONE_REMEDY, OPERAND_ZONE_REMEDY)
        raise invalid_filter(f"{name} {_shown(text)}: {problem}") from None
    if isinstance(value, str) and len(value) > CASELESS_CHARACTERS_MAX:
        raise invalid_filter(f"{name} {_shown(text)}: folded, it has more than {CASELESS_CHARACTERS_MAX} characters")
    if isinstance(value, Decimal) and value.is_nan():
        raise invalid_filter("NaN is no operand of a filter")
    if isinstance(value, datetime) and not _EARLIEST <= value <= _LATEST:
        raise invalid_filter(f"{name} {_shown(text)}: in UTC the value is not in the years 1 to 9999")
    return Operand(value, conversion, zone)


def _is_pattern(written: Any) -> bool:
    return isinstance(written, dict) and written.keys() == {COMPILED}


def _with_joined_pattern(operators: dict[str, Any]) -> dict[str, Any]:
    """Gives `$regex` its `$options`, in the form of a compiled pattern."""
    if "$regex" not in operators:
        raise invalid_filter("$options stands only beside $regex")
    given = operators["$regex"]
    text, options = pattern_in(given[COMPILED]) if _is_pattern(given) else (given, "")
    if options and operators.get("$options"):
        raise invalid_filter("a pattern with flags takes no $options")
    others = {name: value for name, value in operators.items() if name != "$options"}
    return others | {"$regex": {"pattern": text, "options": options or operators.get("$options", "")}}


def pattern_in(written: Any) -> tuple[str, str]:
    """The text and the options of a compiled pattern."""
    match written:
        case {"pattern": str(text), "options": str(options)} if len(written) == 2:
            return text, options
    raise invalid_filter(f'$regex and $options take texts, and {COMPILED} takes {{"pattern": "a", "options": ""}}')


def _size_in(written: Any) -> int:
    if type(written) not in (int, float, Decimal) or not 0 <= written < 2**31 or written != int(written):
        raise invalid_filter('$size takes a whole number from 0; for at least three, use {"a.2": {"$exists": true}}')
    return int(written)


def _types_in(written: Any) -> frozenset[str]:
    listed = written if isinstance(written, list) else [written]
    if not listed or not all(type(each) in (str, int, Decimal) and each in TYPES_BY_NAME for each in listed):
        names = ", ".join(each for each in TYPES_BY_NAME if isinstance(each, str))
        raise invalid_filter(f"$type takes one or a list of {names}; JSON has dates, decimals and UUIDs as a string")
    return frozenset().union(*(TYPES_BY_NAME[each] for each in listed))


def has_operators(written: Any) -> bool:
    if not isinstance(written, dict) or not written.keys().isdisjoint(CONVERSIONS):
        return False
    return any(name.startswith("$") for name in written)


def _check_argument(name: str, value: Any) -> None:
    if not name.startswith("$"):
        raise invalid_filter(f"the field {_shown(name)} stands beside operators: give it a condition of its own")
    if name not in FIELD_OPERATORS:
        raise _unknown(name, FIELD_OPERATORS)
    if name in ("$in", "$all") and not isinstance(value, list):
        raise invalid_filter("$in, $nin and $all take a list")
    if name == "$exists" and value not in (True, False):
        raise invalid_filter("$exists takes true or false")
    if name == "$not" and not has_operators(value):
        raise invalid_filter('$not takes operators, as in {"$not": {"$gt": 5}}; for a value, use $ne')


def _checked(function: Callable[..., Any], *arguments: Any) -> Any:
    """Calls a parser of indexes, whose error is then that of the filter."""
    try:
        return function(*arguments)
    except InvalidRequest as error:
        raise invalid_filter(f"in the filter, {error.message}") from None


def _unknown(name: str, known: tuple[str, ...]) -> InvalidRequest:
    similar = get_close_matches(name[:40], known, n=1, cutoff=0.8)
    hint = f"did you mean {similar[0]}?" if similar else f"use one of {', '.join(known)}"
    return invalid_filter(f"there is no operator {_shown(name)} here: {hint}")


def _shown(text: str) -> str:
    return repr(text[:40])


def _too_large() -> InvalidRequest:
    return invalid_filter(f"a filter has at most {FILTER_BYTES_MAX} bytes")


def invalid_filter(message: str) -> InvalidRequest:
    return InvalidRequest(Reason.FILTER_INVALID, message)
