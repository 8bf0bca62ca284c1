"""Warns of numbers that are stored as text, such as money, where a filter or a measure takes them for mere texts."""

import re
from collections.abc import Sequence
from decimal import Decimal
from typing import TYPE_CHECKING

from ..._internal.filters.conditions import And, Compare, Condition, OneOf, Or
from ..._internal.filters.documents import FieldReader
from ..._internal.values.paths import Path, values_at
from .hints import warn_program

if TYPE_CHECKING:
    from ..._internal.aggregates.notation import NamedAggregation
    from ..._internal.aggregates.results import Aggregate

SAMPLE_RECORDS = 10
_NUMBER = re.compile(r"-?(?:0|[1-9][0-9]*+)(?:\.[0-9]++)?")


def is_numeric_text(value: object) -> bool:
    return type(value) is str and _NUMBER.fullmatch(value) is not None


def compared_with_numbers(condition: Condition) -> set[Path]:
    """The paths at which a text fails the condition, because it wants a plain number."""
    match condition:
        case And() | Or():
            return {path for part in condition.parts for path in compared_with_numbers(part)}
        case Compare() | OneOf():
            operands = condition.operands if isinstance(condition, OneOf) else (condition.operand,)
            if operands and all(type(each.value) in (int, Decimal) and not each.conversion for each in operands):
                return {condition.path}
    return set()


def warn_of_compared_texts(paths: Sequence[Path], sample: Sequence[bytes]) -> None:
    """`sample` has the values of some records that the filter has not matched."""
    documents = list(filter(None, map(FieldReader(paths).read_at_once, sample)))
    for path in paths:
        if any(is_numeric_text(value) for document in documents for value in values_at(document, path)):
            warn_program(
                f"numbers are stored as text in {'.'.join(path)!r}, and a plain number in a filter matches no text: "
                'write Decimal("1.5"), or {"$numberDecimal": "1.5"} in JSON'
            )


def warn_of_ordered_texts(named: "NamedAggregation", aggregate: "Aggregate") -> None:
    """Only a minimum or a maximum can be a text."""
    for output in named.outputs:
        if output.place is not None and is_numeric_text(aggregate[output.name]):
            field = named.aggregation.measures[output.place].field
            if field.conversion is None:
                path = field.stored.path
                warn_program(
                    f'numbers are stored as text in {path!r}, so for {output.operator} "9.50" is greater than "19.90": '
                    f"write {path}:number, or {path}:caseless for the order of texts"
                )
