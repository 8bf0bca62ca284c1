"""A parsed filter: a tree of conditions, which the evaluator runs and the planner reads.

Conditions are equal only if they mean the same, so a planner can look for those of a partial index among a query's.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from decimal import Decimal
from typing import Any, TypeAlias

from ..values.comparisons import Operand, Operator
from ..values.paths import Path
from .patterns import Pattern


@dataclass(frozen=True, slots=True)
class And:
    """All parts hold. An `And` without parts is true."""

    parts: tuple["Condition", ...]


@dataclass(frozen=True, slots=True)
class Or:
    """At least one part holds. An `Or` without parts is false."""

    parts: tuple["Condition", ...]


@dataclass(frozen=True, slots=True)
class Not:
    part: "Condition"


@dataclass(frozen=True, slots=True)
class Compare:
    path: Path
    operator: Operator
    operand: Operand


@dataclass(frozen=True, slots=True)
class OneOf:
    path: Path
    operands: tuple[Operand, ...]


@dataclass(frozen=True, slots=True)
class Exists:
    path: Path


@dataclass(frozen=True, slots=True)
class Prefix:
    path: Path
    operand: Operand


@dataclass(frozen=True, slots=True)
class Regex:
    path: Path
    pattern: Pattern


@dataclass(frozen=True, slots=True)
class Words:
    """The strings of the field together have all these words (indexes/words.py)."""

    path: Path
    words: tuple[str, ...]
    """The longest comes first, because it is likely to be the rarest."""


@dataclass(frozen=True, slots=True)
class Size:
    path: Path
    elements: int


@dataclass(frozen=True, slots=True)
class OfType:
    """The field has one of these types, as `type_name` names them."""

    path: Path
    names: frozenset[str]


@dataclass(frozen=True, slots=True)
class ElementMatch:
    """One array element meets the whole condition, whose paths lead into it if `of_objects`, and else are empty."""

    path: Path
    condition: "Condition"
    of_objects: bool = True


Condition: TypeAlias = And | Or | Not | Compare | OneOf | Exists | Prefix | Regex | Words | Size | OfType | ElementMatch


def all_of(parts: list[Condition]) -> Condition:
    """Combines conditions into one flat `And`. A single condition is returned as is."""
    flat = [each for part in parts for each in (part.parts if isinstance(part, And) else (part,))]
    return flat[0] if len(flat) == 1 else And(tuple(flat))


def follows_from(given: set[Condition], condition: Condition) -> bool:
    """Whether a partial index with this condition serves a query that requires all those `given`."""
    if condition in given:
        return True
    if isinstance(condition, And):
        return all(follows_from(given, part) for part in condition.parts)
    # One branch is enough. A model's filter has an `$or` for each field with a default.
    return isinstance(condition, Or) and any(follows_from(given, part) for part in condition.parts)


def paths_of(condition: Condition) -> set[Path]:
    """The paths that a condition reads, without those within the elements of an `ElementMatch`."""
    if isinstance(condition, And | Or):
        return {path for part in condition.parts for path in paths_of(part)}
    return paths_of(condition.part) if isinstance(condition, Not) else {condition.path}


def operands_in(condition: Condition, base: Path = ()) -> Iterator[tuple[Path, Operand]]:
    """Each operand that is neither an array nor an object, with the whole path of the values that it meets."""
    match condition:
        case Compare(path, _, operand):
            yield from _scalars_in(operand, base + path)
        case OneOf(path, operands):
            for operand in operands:
                yield from _scalars_in(operand, base + path)
        case And(parts) | Or(parts):
            for part in parts:
                yield from operands_in(part, base)
        case Not(part):
            yield from operands_in(part, base)
        case ElementMatch(path, inner):
            yield from operands_in(inner, base + path)


def _scalars_in(operand: Operand, path: Path) -> Iterator[tuple[Path, Operand]]:
    if isinstance(operand.value, tuple):
        for element in operand.value:
            yield from _scalars_in(element, path)
    elif isinstance(operand.value, frozenset):
        for name, member in sorted(operand.value, key=lambda each: each[0]):
            yield from _scalars_in(member, (*path, name))
    else:
        yield path, operand


# The types of `$type`. A JSON value has the type with which a driver would store it in MongoDB.
NUMBERS = frozenset({"int", "long", "double"})
_CODES = {"double": 1, "string": 2, "object": 3, "array": 4, "bool": 8, "null": 10, "int": 16, "long": 18}

TYPES_BY_NAME: dict[str | int, frozenset[str]] = {
    "number": NUMBERS,
    **{name: frozenset({name}) for name in _CODES},
    **{code: frozenset({name}) for name, code in _CODES.items()},
}

_NAMES = {Decimal: "double", str: "string", dict: "object", list: "array", bool: "bool", type(None): "null"}


def type_name(value: Any) -> str | None:
    """The `$type` of a decoded value. None for a missing one.

    >>> [type_name(each) for each in (1, 2**31, 2**63, Decimal("1.0"))]
    ['int', 'long', 'double', 'double']
    """
    if type(value) is not int:
        return _NAMES.get(type(value))
    if -(2**31) <= value < 2**31:
        return "int"
    return "long" if -(2**63) <= value < 2**63 else "double"
