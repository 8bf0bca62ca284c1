"""Warns of numbers that are stored as text, such as money, where a filter, an order or a measure sees mere texts."""

from collections.abc import Iterator, Sequence
from decimal import Decimal
from typing import TYPE_CHECKING

from ..._internal.filters.conditions import And, Compare, Condition, OneOf, Or
from ..._internal.filters.documents import FieldReader
from ..._internal.indexes.index_fields import IndexField
from ..._internal.program_warnings import warn_program
from ..._internal.values.paths import Path, names_of, values_at
from .hints import is_numeric_text

if TYPE_CHECKING:
    from ..._internal.aggregates.notation import NamedAggregation
    from ..._internal.aggregates.results import Aggregate

SAMPLE_RECORDS = 10


def compared_with_numbers(condition: Condition) -> set[Path]:
    """The paths at which a text fails the condition, because it wants a plain number and nothing else."""
    compared = list(_comparisons(condition))
    return {path for path, _ in compared} - {path for path, is_number in compared if not is_number}


def _comparisons(condition: Condition) -> Iterator[tuple[Path, bool]]:
    """The path of each operand, and whether that is a plain number."""
    match condition:
        case And() | Or():
            for part in condition.parts:
                yield from _comparisons(part)
        case Compare() | OneOf():
            for each in condition.operands if isinstance(condition, OneOf) else (condition.operand,):
                yield condition.path, type(each.value) in (int, Decimal) and not each.conversion


def warn_of_compared_texts(paths: Sequence[Path], sample: Sequence[bytes]) -> None:
    """`sample` has the values of some records that the filter has not matched."""
    documents = list(filter(None, map(FieldReader(paths).read_at_once, sample)))
    for path in paths:
        if any(is_numeric_text(value) for document in documents for value in values_at(document, path)):
            warn_program(
                f"numbers are stored as text in {'.'.join(path)!r}, and a plain number in a filter matches no string: "
                'write Decimal("1.5"), or {"$numberDecimal": "1.5"} in JSON'
            )


def ordered_texts(named: "NamedAggregation", aggregate: "Aggregate") -> Iterator[tuple[str, str]]:
    """The path and the result of each measure that has compared numbers by their letters: a minimum or a maximum."""
    for output in named.outputs:
        if output.place is not None and is_numeric_text(aggregate[output.name]):
            field = named.aggregation.measures[output.place].field
            if field.conversion is None:
                yield field.stored.path, aggregate[output.name]


def warn_of_ordered_texts(path: str, result: str, sample: Sequence[bytes]) -> None:
    _warn_of_order(path, [result, *numeric_texts_at(path, sample)], "for $min and $max")


def warn_of_text_order(path: str, sample: Sequence[bytes]) -> None:
    _warn_of_order(path, numeric_texts_at(path, sample), "in an order")


def unconverted_path(order_field: str) -> str | None:
    """None if the field says how its values are read. Raises InvalidRequest."""
    field = IndexField.parse(order_field[1:] if order_field.startswith(("-", "+")) else order_field)
    return field.path if field.conversion is None else None


def numeric_texts_at(path: str, sample: Sequence[bytes]) -> list[str]:
    names = names_of(path)
    documents = filter(None, map(FieldReader([names]).read_at_once, sample))
    return [value for each in documents for value in values_at(each, names) if is_numeric_text(value)]


def _warn_of_order(path: str, texts: Sequence[str], where: str) -> None:
    """Digits of one length, such as postcodes, have the same order either way."""
    if not all(each.isdigit() and len(each) == len(texts[0]) for each in texts):
        warn_program(
            f'numbers are stored as text in {path!r}, so {where} "9.50" is greater than "19.90": '
            f"write {path}:number, or {path}:caseless for the order of strings"
        )
