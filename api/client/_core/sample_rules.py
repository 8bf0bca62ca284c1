"""Compares the fields and operands of a call with a few stored records, to find mistakes where there is no model.

A field may simply be rare, so its absence is never enough: the sample must also show what was probably meant.
"""

import json
import re
import shlex
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from decimal import Decimal
from itertools import combinations
from typing import TYPE_CHECKING, Any

from ringhold.core.language.arguments import NoDefault
from ringhold.core.language.filters.conditions import And, Compare, Condition, Exists, Not, OneOf, Or
from ringhold.core.language.filters.parsing import filter_text, parse_filter
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.values.comparisons import Operand
from ringhold.core.language.values.paths import NoValue, Path, names_of, path_text, values_at
from ringhold.core.text.wording import worded
from ringhold.core.wire.declared_indexes import DeclaredIndex, DeclaredIndexState, definition_of, is_understood

from ...errors import InvalidRequest
from ..operations import Filter
from ..results import Match
from .call_rules import is_number, sort_field, values_in

if TYPE_CHECKING:
    from ringhold.core.language.aggregates.notation import NamedAggregation
    from ringhold.core.language.aggregates.results import Aggregate

TYPO_LENGTH_MIN = 4
"""Shorter names, such as "id" and "uid", often differ by one letter on purpose."""

WRONG_LETTER_LENGTH_MIN = 7
"""The shortest length at which one replaced letter counts as a typo. "date" and "rate" differ on purpose."""

OPERATOR_ADVICE = 'write an operator as in {"points": {"$gte": 5}}'

_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*+)(?:\.[0-9]++)?")
_NUMBER_OR_COMPARISON = re.compile(r"[<>=! ]*-?[0-9.]+")
_TRUTH_VALUES = ("true", "false", "True", "False", 0, 1)


@dataclass(slots=True)
class FieldUse:
    """How a call uses a field."""

    path: Path
    operands: list[Operand | None] = field(default_factory=list)
    """None stands for a test that is not a comparison."""
    is_optional: bool = False
    """Whether the application expects records without the field, because it tests or writes the field."""
    is_tested: bool = False
    """Whether the filter tests the field with `$exists`."""
    is_negated: bool = False
    """Whether records without the field meet a condition on it, so that a misspelling selects too many."""

    def selects_others_than(self, written: object) -> bool:
        """Whether it is compared with the value that a patch writes, so that no other type is meant to stay."""
        return written is not None and [each and each.value for each in self.operands] == [written]

    def as_number(self) -> "FieldUse":
        """The use of a field whose numeric strings count as numbers."""
        operands = [Operand(it.value, Conversion.NUMBER) if it and is_number(it.value) else it for it in self.operands]
        return replace(self, operands=operands)

    @property
    def shape(self) -> tuple[object, ...]:
        """Identifies a check. An earlier, correct use of a field must not hide a comparison with the wrong type."""
        return self.path, self.is_optional, frozenset(type(each.value) for each in self.operands if each is not None)


def field_uses(filter: Filter) -> dict[Path, FieldUse]:
    """Returns how a filter uses each of its fields. Raises InvalidRequest for an invalid filter.

    >>> uses = field_uses({"a": {"$ne": 1}, "b": None, "c": {"$ne": None}, "d": {"$exists": False}, "e": 1})
    >>> sorted(path for path, use in uses.items() if use.is_negated)
    [('a',), ('b',)]
    """
    uses: dict[Path, FieldUse] = {}
    waiting: list[tuple[Condition, bool]] = [(parse_filter(filter_text(filter)).root, False)]
    for condition, is_inverted in waiting:
        match condition:
            case And() | Or():
                waiting += [(part, is_inverted) for part in condition.parts]
            case Not():
                waiting.append((condition.part, not is_inverted))
            case Exists():
                use = uses.setdefault(condition.path, FieldUse(condition.path))
                use.is_optional = use.is_tested = True
            case _:
                use = uses.setdefault(condition.path, FieldUse(condition.path))
                operands = _operands(condition)
                use.operands += operands or [None]
                use.is_negated |= is_inverted != any(each.value is None for each in operands)  # None matches absence
    return uses


def _operands(condition: Condition) -> Sequence[Operand]:
    if isinstance(condition, Compare):
        return [condition.operand]
    return condition.operands if isinstance(condition, OneOf) else []


class RecordSample:
    """A sample of stored records. Its `*_mistakes` methods yield warning messages."""

    def __init__(self, values: Iterable[bytes]) -> None:
        self.documents: list[dict[str, Any]] = []
        self._has_misencoded = False
        for value in values:
            self._has_misencoded |= value.startswith((b'"{\\"', b"{'"))  # JSON of JSON, or str() of a dict
            with suppress(ValueError, RecursionError):  # a value need not be JSON
                if isinstance(document := json.loads(value), dict):
                    self.documents.append(document)

    def has(self, path: Path) -> bool:
        return bool(self._values(path))

    def field_mistakes(self, fields: Iterable[FieldUse], named: Sequence[Path]) -> Iterator[str]:
        """Finds misspelled or mistyped fields. Two spellings that are both `named` in the call are both meant."""
        if self._has_misencoded and not self.documents:
            yield "the sampled records are not JSON objects: they were encoded twice, or with str() instead of as JSON"
        for use in fields:
            depth = self._missing_depth(use.path)
            if depth is None:
                yield from self._type_mistakes(use)
            elif not use.is_optional and (meant := self.literal_spelling(use.path)):
                yield dots_mistake(path_text(use.path), meant)
            elif not use.is_optional and (advice := self._advice(use.path[:depth], use.path[depth], named)):
                yield f"no sampled record has the field {path_text(use.path)!r}: {advice}"

    def literal_spelling(self, path: Path) -> str | None:
        """The path that the records have in place of this one, if one of its names contains the dots."""
        if not self.has(path):
            for start, end in combinations(range(len(path)), 2):
                if self.has(meant := (*path[:start], ".".join(path[start : end + 1]), *path[end + 1 :])):
                    return path_text(meant)
        return None

    def refutes_advice(self, error: InvalidRequest) -> bool:
        """Whether INDEX_NEEDED suggests an index on a path that the records spell differently."""
        return any(self.literal_spelling(names_of(path)) for path in suggested_fields(error).values())

    def corrected_advice(
        self, error: InvalidRequest, prefix: bytes, indexes: Iterable[DeclaredIndex]
    ) -> InvalidRequest:
        """Corrects the index that INDEX_NEEDED suggests. The planner knows the query, but not the records.

        If the corrected index is among the `indexes`, only the query must change, and the result suggests none.
        """
        fields = suggested_fields(error)
        spellings = {text: (path, self.literal_spelling(names_of(path))) for text, path in fields.items()}
        corrected = {text: text.replace(path, meant, 1) for text, (path, meant) in spellings.items() if meant}
        problems = "; ".join(dots_mistake(path, meant) for path, meant in spellings.values() if meant)
        needed = tuple(corrected.get(each, each) for each in fields)
        for index in indexes:
            if index.fields[: len(needed)] == needed and has_all_records(index, prefix):
                details = {name: value for name, value in error.details.items() if name != "fields"}
                return InvalidRequest(error.reason, f"{problems}. Index {index.name!r} has that spelling", details)
        message = f"{error.message} "
        for text, right in corrected.items():
            message = message.replace(f"--field {shlex.quote(text)} ", f"--field {shlex.quote(right)} ")
        details = error.details | {"fields": json.dumps(needed, ensure_ascii=False)}
        return InvalidRequest(error.reason, f"{problems}. Also, {message.rstrip()}", details)

    def _type_mistakes(self, use: FieldUse) -> Iterator[str]:
        if not use.operands:
            return
        name = path_text(use.path)
        values = [each for each in self._values(use.path) if each is not None]
        problems = [_why_incomparable(each, values) for each in use.operands]
        if all(problems):
            yield f"in the sampled records, {name!r} {problems[0]}"
        wants_numbers = all(each and is_number(each.value) and not each.conversion for each in use.operands)
        if wants_numbers and any(map(is_numeric_text, values)):
            operand = '{"$numberDecimal": "1.5"}'
            remedy = worded(python=f'write Decimal("1.5"), or {operand} in JSON', command=f"write {operand}")
            yield f"numbers are stored as text in {name!r}, and a plain number in a filter matches no string: {remedy}"

    def numeric_strings(self, path: str) -> list[str]:
        return list(filter(is_numeric_text, self._values(names_of(path))))

    def order_mistakes(self, path: str, results: list[str], where: str) -> Iterator[str]:
        """Finds numbers that are ordered as strings. Digits of one length, such as postcodes, sort alike either way."""
        texts = results + self.numeric_strings(path)
        if not all(each.isdigit() and len(each) == len(texts[0]) for each in texts):
            yield (
                f'numbers are stored as text in {path!r}, so {where} "9.50" is greater than "19.90": '
                f"write {path}:number, or {path}:caseless for the order of strings"
            )

    def sign_mistakes(self, index: str, paths: Iterable[str]) -> Iterator[str]:
        """Finds an index from before feature level 5 that reads a field named "-x", where the records have "x"."""
        for path in paths:
            if re.fullmatch(r"-\w[\w.]*", path) and self.has(names_of(path[1:])) and not self.has(names_of(path)):
                yield (
                    f"index {index!r} reads a field named {path!r}, and is not sorted by {path[1:]!r}. "
                    "For a descending field, create an index with another name, or drop this one first"
                )

    def _missing_depth(self, path: Path) -> int | None:
        return next((depth for depth in range(len(path)) if not self.has(path[: depth + 1])), None)

    def _values(self, path: Path) -> list[Any]:
        return [it for each in self.documents for it in values_at(each, path) if not isinstance(it, NoValue)]

    def _advice(self, parent: Path, name: str, named: Sequence[Path]) -> str | None:
        known = {each for value in self._values(parent) if isinstance(value, dict) for each in value}
        if known and not parent and (advice := foreign_name_advice(name)):
            return advice
        if re.split(r"__| *[<>=!]", name)[0] in known:
            return f"join nested fields with dots, and {OPERATOR_ADVICE}"
        if all(each.strip() in known for each in name.split(",")):
            return worded(python="pass several fields as a list", command="repeat the option for each field")
        spelled = {each for path in named for each in path}
        meant = sorted(each for each in known - spelled if is_misspelling(name, each))
        return f"did you mean {path_text((*parent, meant[0]))!r}?" if meant else None


def foreign_name_advice(name: str) -> str | None:
    """The advice for a name that has a special meaning in another database."""
    match name:
        case "and" | "or" | "nor":
            return f"did you mean '${name}'?"
        case "_id" | "pk":
            return f"the key is not a field, so use {worded(python='get()', command='`ringhold get`')} or a prefix"
        case "*":
            return f"omit {worded(python='`fields`', command='--field')} to get whole records"
    return None


def dots_mistake(path: str, meant: str) -> str:
    advice = f"write {meant}, or {json.dumps(meant, ensure_ascii=False)} in JSON"
    return f"no sampled record has the field {path!r}: a dot within a name needs a backslash, so {advice}"


def has_all_records(index: DeclaredIndex, prefix: bytes) -> bool:
    """Whether the index covers every record under `prefix`, or will once it is built."""
    is_abandoned = index.state in (DeclaredIndexState.FAILED, DeclaredIndexState.DROPPING)
    return prefix.startswith(index.prefix) and index.filter is None and not is_abandoned


def number_paths(indexes: Iterable[DeclaredIndex], prefix: bytes) -> set[Path]:
    """The paths that all ready indexes of the records under `prefix` read as numbers."""
    ready = [each for each in indexes if has_all_records(each, prefix) and each.state is DeclaredIndexState.READY]
    fields = [field for each in ready if is_understood(each) for field in definition_of(each).fields]
    others = {each.path for each in fields if each.conversion not in (Conversion.NUMBER, Conversion.WORDS)}
    return {names_of(each.path) for each in fields if each.conversion is Conversion.NUMBER and each.path not in others}


def suggested_fields(error: InvalidRequest) -> dict[str, str]:
    """The fields of the index that an error suggests, as they are written in an index, each with its path."""
    try:
        return {each: sort_field(each).path for each in json.loads(error.details.get("fields", "[]"))}
    except ValueError, InvalidRequest:  # a long list is abbreviated
        return {}


def is_numeric_text(value: object) -> bool:
    return type(value) is str and _NUMBER.fullmatch(value) is not None


def is_misspelling(name: str, known: str) -> bool:
    """Whether two names differ only in case and punctuation, or by one slip of the fingers.

    >>> [is_misspelling(each, "created_at") for each in ("createdAt", "craeted_at", "updated_at", "created_at2")]
    [True, True, False, False]
    """
    first, second = (re.sub(r"[-_ ]", "", each.lower()) for each in (name, known))
    if first == second:
        return True
    length = max(len(first), len(second))
    if length < TYPO_LENGTH_MIN or not (first + second).isalpha():
        return False
    start = 0
    while first[start : start + 1] == second[start : start + 1]:  # this ends, because the names differ
        start += 1
    first, second = first[start:], second[start:]
    if first[1:] == second or first == second[1:] or first[1::-1] + first[2:] == second:  # extra letter, or two swapped
        return True
    is_last_letter = len(first) == 1  # as in "position_x" and "position_y"
    return first[1:] == second[1:] and length >= WRONG_LETTER_LENGTH_MIN and not is_last_letter


def _is_like_pattern(given: str, values: Sequence[str]) -> bool:
    """Whether an operand has the wildcard of SQL's LIKE at one end, and the rest occurs in a value."""
    part = given.strip("%")
    if part == given or not part[:1].isalpha() or any("%" in each for each in values):
        return False
    return any(part in each for each in values)


def _why_incomparable(operand: Operand | None, values: Sequence[Any]) -> str | None:
    if operand is None or operand.conversion or not values:
        return None
    given = operand.value
    types = set(map(type, values))
    if isinstance(given, str) and types <= {int, float} and _NUMBER_OR_COMPARISON.fullmatch(given):
        return f"is a number, which no string matches: pass a number, or {OPERATOR_ADVICE}"
    if isinstance(given, str) and types == {str} and _is_like_pattern(given, values):
        return 'has no "%", which is not a wildcard in a filter: use $regex'
    if type(given) in (str, int, Decimal) and types == {bool} and given in _TRUTH_VALUES:
        return f"is a boolean, which only {worded(python='True or False', command='true or false')} matches"
    if isinstance(given, tuple) and given and list not in types:
        return 'is not a list: to match any of several values, write {"$in": [...]}'
    if isinstance(given, frozenset) and given:
        if dict not in types and list not in types:
            return f"is not an object: {OPERATOR_ADVICE}"
        names = {name for name, _ in given}
        if types == {dict} and all(names < each.keys() for each in values):
            return "has more fields than the object in the filter, which must match exactly: use a dotted path"
    return None


def ordered_strings(named: "NamedAggregation", result: "Aggregate") -> Iterator[tuple[str, str]]:
    """Yields the path and the value of each minimum or maximum that has compared numbers as strings."""
    for output in named.outputs:
        if output.place is not None and is_numeric_text(result[output.name]):
            measured = named.aggregation.measures[output.place].field
            if measured.conversion is None:
                yield measured.stored.path, result[output.name]


def fields_without_values(named: "NamedAggregation", result: "Aggregate") -> list[str]:
    aggregation = named.aggregation
    unused = [each.place for each in named.outputs if not result.total.counts.get(each.name)]
    fields = [aggregation.measures[place].field for place in unused if place is not None]
    keys = [each.key if len(named.group_by) > 1 else (each.key,) for each in result.groups]
    fields += [each for place, each in enumerate(aggregation.group_by) if all(key[place] is None for key in keys)]
    return [each.stored.path for each in fields]


def numeric_kinds(value: object, start: object, end: object) -> tuple[str | None, ...]:
    """Classifies what a lookup asks for in each leading field of its index.

    >>> numeric_kinds(("Ulm", 2), "5", None)
    (None, 'number', 'string')
    """
    if not isinstance(value, tuple):
        value = () if isinstance(value, NoDefault | None) else (value,)
    return *(_numeric_kind([each]) for each in value), _numeric_kind([start, end])


def _numeric_kind(selections: Sequence[object]) -> str | None:
    values = list(values_in(selections))
    if values and all(map(is_number, values)):
        return "number"
    return "string" if values and all(map(is_numeric_text, values)) else None


def index_value_mistakes(
    name: str, declared: DeclaredIndex | None, kinds: Sequence[str | None], entries: Sequence[Match[None]]
) -> Iterator[str]:
    values = [each.decoded_index_value for each in entries]
    columns = zip(*(each if isinstance(each, tuple) else (each,) for each in values), strict=False)
    for place, (wanted, column) in enumerate(zip(kinds, columns, strict=False)):
        stored = _numeric_kind(column)
        converts = declared is not None and ":number" in declared.fields[place]
        if wanted and stored and wanted != stored and not converts:
            content = "numbers" if stored == "number" else "numeric strings"
            yield f"nothing is found in index {name!r} by a {wanted}, because it contains {content}"
