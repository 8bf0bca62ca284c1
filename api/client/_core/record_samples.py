"""Compares the fields and operands of a call with a few stored records, to find mistakes where there is no model.

A field may simply be rare, so its absence is never enough: the sample must also show what was probably meant.
"""

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from decimal import Decimal
from os.path import commonprefix
from typing import Any

from ..._internal.filters.conditions import And, Compare, Condition, Not, OneOf, Or
from ..._internal.values.comparisons import Operand
from ..._internal.values.paths import NoValue, Path, path_text, values_at

TYPO_LENGTH_MIN = 4
"""Shorter names, such as "id" and "uid", often differ by one letter on purpose."""

WRONG_LETTER_LENGTH_MIN = 7
"""The same for a replaced letter, as in "date" and "rate"."""

FIELDS_MAX = 100
UNIFORM_FIELDS_MAX = 8
"""An object with more fields, or more that are all of one type, is probably a map whose names are data."""

FOREIGN_NAMES = {
    **{name: f"did you mean '${name}'?" for name in ("and", "or", "nor")},
    **dict.fromkeys(("_id", "pk"), "the key is not a field, so use get() or a prefix"),
    "*": "omit `fields` to get whole records",
}
OPERATOR_ADVICE = 'write an operator as in {"points": {"$gte": 5}}'

_NUMBER_OR_COMPARISON = re.compile(r"[<>=! ]*-?[0-9.]+")
_TRUTH_VALUES = ("true", "false", "True", "False", 0, 1)


class RecordSample:
    """Some records. Its methods yield the texts of warnings."""

    def __init__(self, values: Iterable[bytes]) -> None:
        self.documents: list[dict[str, Any]] = []
        self._has_misencoded = False
        for value in values:
            self._has_misencoded |= value.startswith((b'"{\\"', b"{'"))
            with suppress(ValueError, RecursionError):  # a value need not be JSON
                if isinstance(document := json.loads(value), dict):
                    self.documents.append(document)

    def has(self, path: Path) -> bool:
        return bool(self._values(path))

    def field_mistakes(self, paths: Iterable[Path], named: Sequence[Path]) -> Iterator[str]:
        """`named` are all paths of the call. If it has both spellings of a field, both are meant."""
        for path in paths:
            depth = self._missing_depth(path)
            if depth is not None and (advice := self._advice(path[:depth], path[depth], named)):
                yield f"no sampled record has the field {path_text(path)!r}: {advice}"

    def filter_mistakes(self, paths: Sequence[Path], operands: dict[Path, list[Operand | None]]) -> Iterator[str]:
        if self._has_misencoded and not self.documents:
            yield "the sampled records are not JSON objects: they were encoded twice, or with str() instead of as JSON"
        yield from self.field_mistakes(paths, list(operands))
        for path in paths:
            values = [each for each in self._values(path) if each is not None]
            problems = [_why_incomparable(each, values) for each in operands[path]]
            if all(problems):
                yield f"in the sampled records, {path_text(path)!r} {problems[0]}"

    def patch_mistakes(self, paths: Sequence[Path]) -> Iterator[str]:
        """Patches often add fields, and names can be data. So the similar field must be in every sampled object."""
        spelled = {each for path in paths for each in path}
        for path in paths:
            if (depth := self._missing_depth(path)) is None:
                continue
            objects = [each for each in self._values(path[:depth]) if isinstance(each, dict)]
            if not objects or any(map(_is_map, objects)):
                continue
            shared = set(objects[0]).intersection(*objects)
            # A longer form, such as "emails" beside "email", is a likely new field.
            name = path[depth]
            meant = [each for each in shared - spelled if is_misspelling(name, each) and not name.startswith(each)]
            if meant:
                wrong, right = (path_text((*path[:depth], each)) for each in (name, min(meant)))
                yield f"no sampled record has the patched field {wrong!r}: did you mean {right!r}?"

    def _missing_depth(self, path: Path) -> int | None:
        return next((depth for depth in range(len(path)) if not self.has(path[: depth + 1])), None)

    def _values(self, path: Path) -> list[Any]:
        return [it for each in self.documents for it in values_at(each, path) if not isinstance(it, NoValue)]

    def _advice(self, parent: Path, name: str, named: Sequence[Path]) -> str | None:
        known = {each for value in self._values(parent) if isinstance(value, dict) for each in value}
        if known and not parent and name in FOREIGN_NAMES:
            return FOREIGN_NAMES[name]
        if re.split(r"__| *[<>=!]", name)[0] in known:
            return f"join nested fields with dots, and {OPERATOR_ADVICE}"
        if all(each.strip() in known for each in name.split(",")):
            return "pass several fields as a list"
        spelled = {each for path in named for each in path}
        meant = sorted(each for each in known - spelled if is_misspelling(name, each))
        if meant:
            return f"did you mean {path_text((*parent, meant[0]))!r}?"
        nested = [(*parent, each, name) for each in sorted(known - spelled) if not name.isdigit()]
        return next((f"did you mean {path_text(each)!r}?" for each in nested if self.has(each)), None)


def _is_map(members: dict[str, Any]) -> bool:
    if len(members) > FIELDS_MAX:
        return True
    types = set(map(type, members.values()))
    return len(members) > UNIFORM_FIELDS_MAX and len(types) == 1 and str not in types  # rows of strings are common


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
    start = len(commonprefix([first, second]))  # noqa: RUF071 (these are not paths)
    first, second = first[start:], second[start:]
    if first[1:] == second or first == second[1:] or first[1::-1] + first[2:] == second:
        return True
    is_last_letter = len(first) == 1  # as in "position_x" and "position_y"
    return first[1:] == second[1:] and length >= WRONG_LETTER_LENGTH_MIN and not is_last_letter


def operands_by_path(condition: Condition) -> dict[Path, list[Operand | None]]:
    """None stands for a test that is not a comparison."""
    found: dict[Path, list[Operand | None]] = {}
    waiting = [condition]
    for each in waiting:
        match each:
            case And() | Or():
                waiting += each.parts
            case Not():
                waiting.append(each.part)
            case Compare():
                found.setdefault(each.path, []).append(each.operand)
            case OneOf() if each.operands:
                found.setdefault(each.path, []).extend(each.operands)
            case _:
                found.setdefault(each.path, []).append(None)
    return found


def _is_like_pattern(given: str, values: Sequence[str]) -> bool:
    """Whether it has the wildcard of SQL's LIKE at one end, and the rest occurs in a value."""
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
        return "is a boolean, which only True or False matches"
    if isinstance(given, tuple) and given and list not in types:
        return 'is not a list: to match any of several values, write {"$in": [...]}'
    if isinstance(given, frozenset) and given:
        if dict not in types and list not in types:
            return f"is not an object: {OPERATOR_ADVICE}"
        names = {name for name, _ in given}
        if types == {dict} and all(names < each.keys() for each in values):
            return "has more fields than the object in the filter, which must match exactly: use a dotted path"
    return None
