"""A parsed filter: a tree of conditions, which the evaluator runs and the planner reads.

Conditions are equal only if they mean the same, so a planner can look for those of a partial index among a query's.
"""

from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, TypeAlias

from ..indexes.conversions import Conversion
from ..indexes.time_zones import TimeZone

Path: TypeAlias = tuple[str, ...]
"""Names without escapes. The empty path is the element that an `ElementMatch` looks at."""


class Operator(StrEnum):
    """It has the field on its left, and the operand on its right."""

    EQUAL = "$eq"
    LESS = "$lt"
    LESS_OR_EQUAL = "$lte"
    GREATER = "$gt"
    GREATER_OR_EQUAL = "$gte"


@dataclass(frozen=True, slots=True)
class Operand:
    """What a field is compared with.

    Without a `conversion`, `value` is None, a bool, a number, a text, a tuple of operands for an array, or a frozenset
    of names with operands for an object. With one, the text of a field is converted before it is compared with `value`,
    and a time without an offset is in `zone`.
    """

    value: Any
    conversion: Conversion | None = None
    zone: TimeZone | None = None
    is_bool: bool = field(init=False, repr=False)
    """Keeps true apart from 1, which Python takes for equal."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "is_bool", isinstance(self.value, bool))

    @property
    def is_composite(self) -> bool:
        return isinstance(self.value, tuple | frozenset)

    @property
    def has_order(self) -> bool:
        return not (self.value is None or self.is_bool or self.is_composite)


@dataclass(frozen=True, slots=True)
class And:
    """Without parts it always holds."""

    parts: tuple["Condition", ...]


@dataclass(frozen=True, slots=True)
class Or:
    """Without parts it never holds."""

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
class ElementMatch:
    """One element of the array meets the whole condition.

    If `of_objects`, the paths of the condition lead into the element. Otherwise they are empty.
    """

    path: Path
    condition: "Condition"
    of_objects: bool = True


Condition: TypeAlias = And | Or | Not | Compare | OneOf | Exists | Prefix | ElementMatch


def all_of(parts: list[Condition]) -> Condition:
    """An `And` without another directly in it, or the only part."""
    flat = [each for part in parts for each in (part.parts if isinstance(part, And) else (part,))]
    return flat[0] if len(flat) == 1 else And(tuple(flat))


def paths_of(condition: Condition) -> set[Path]:
    """The paths that a condition reads, without those within the elements of an `ElementMatch`."""
    if isinstance(condition, And | Or):
        return {path for part in condition.parts for path in paths_of(part)}
    return paths_of(condition.part) if isinstance(condition, Not) else {condition.path}
