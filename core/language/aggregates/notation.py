"""Parses an aggregate's measures and groups, written as in MongoDB's `$group`. Raises InvalidRequest and TypeError."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Self, TypeAlias

from ...text.wording import worded
from ..arguments import check_bool, check_str, wrong_type
from .aggregations import Aggregation, Field, Function, Measure, check_sizes, invalid_aggregate

Measures: TypeAlias = Mapping[str, Mapping[str, Any]]
"""A name for each result, and how it is computed, such as `{"revenue": {"$sum": "total:number"}}`."""

Load: TypeAlias = Callable[[Any], Any]
"""Converts a result that is not None to the application's type."""

Resolve: TypeAlias = Callable[[str, str], tuple[Field, Load]]
"""Maps an operator (or GROUP_BY) and a field as it was written to the stored field and its `Load`."""

GROUP_BY = "group_by"
AVERAGE = "$avg"
FUNCTIONS = {
    "$count": Function.COUNT,
    "$sum": Function.SUM,
    AVERAGE: Function.SUM,
    "$min": Function.MIN,
    "$max": Function.MAX,
}
EXAMPLE = '{"revenue": {"$sum": "total"}, "orders": {"$count": {}}}'
NAME_CHARACTERS_MAX = 2_000


class Output(NamedTuple):
    """A named result. `place` is the position of its measure in the aggregation, or None for the record count."""

    name: str
    operator: str
    place: int | None
    load: Load


class GroupOutput(NamedTuple):
    name: str
    load: Load


def unchanged(value: Any) -> Any:
    return value


def as_stored(_operator: str, written: str) -> tuple[Field, Load]:
    return Field.parse(written), unchanged


@dataclass(frozen=True, slots=True)
class NamedAggregation:
    """What the nodes compute, and how that becomes the results that were asked for."""

    aggregation: Aggregation
    group_by: Sequence[GroupOutput]
    outputs: Sequence[Output]

    @classmethod
    def parse(
        cls,
        measures: Measures,
        group_by: str | Sequence[str],
        *,
        skip_invalid: bool,
        resolve: Resolve = as_stored,
        as_text: bool = False,
    ) -> Self:
        """Parses the arguments of an aggregate. A sum and an average of one field share a measure.

        >>> named = NamedAggregation.parse({"a": {"$sum": "$n"}, "b": {"$avg": "n"}}, "city", skip_invalid=False)
        >>> [each.place for each in named.outputs]
        [0, 0]
        """
        if not isinstance(measures, Mapping):
            raise wrong_type("measures", f"a dict such as {EXAMPLE}", measures)
        if not isinstance(group_by, str | list | tuple):
            raise wrong_type(GROUP_BY, "a field or a list of fields", group_by)
        names = [group_by] if isinstance(group_by, str) else [check_str(GROUP_BY, each) for each in group_by]
        check_sizes(len(names), len(measures))
        if len(set(names)) < len(names):
            raise invalid_aggregate(f"a field appears twice in {worded(python='group_by', command='--by')}")
        keys = [resolve(GROUP_BY, without_dollar(name)) for name in names]
        places: dict[Measure, int] = {}
        outputs = []
        for name, written in measures.items():
            operator, operand = _operation_of(check_str("the name of a measure", name), written)
            if operand is None:
                outputs.append(Output(name, operator, None, unchanged))
                continue
            field, load = resolve(operator, without_dollar(operand))
            place = places.setdefault(Measure(FUNCTIONS[operator], field, as_text), len(places))
            outputs.append(Output(name, operator, place, load))
        fields = tuple(field for field, _ in keys)
        aggregation = Aggregation(fields, tuple(places), check_bool("skip_invalid", skip_invalid))
        return cls(aggregation, [GroupOutput(name, load) for name, (_, load) in zip(names, keys, strict=True)], outputs)


def without_dollar(field: str) -> str:
    """Strips MongoDB's `$` from a field. As part of the name, it would give a sum of 0 without an error."""
    return field.removeprefix("$")


def _operation_of(name: str, written: object) -> tuple[str, str | None]:
    """The operator of a measure, and its field. None stands for the records themselves."""
    if not 0 < len(name) <= NAME_CHARACTERS_MAX:
        raise invalid_aggregate(f"the name of a measure has 1 to {NAME_CHARACTERS_MAX} characters")
    if not isinstance(written, Mapping) or len(written) != 1:
        raise invalid_aggregate(f"the measure {name!r} is not one operator with its field, as in {EXAMPLE}")
    ((operator, operand),) = written.items()
    if operator not in FUNCTIONS:
        shown = repr(operator)[:40]
        raise invalid_aggregate(f"the measure {name!r} has the operator {shown}: use one of {', '.join(FUNCTIONS)}")
    sums_ones = operator == "$sum" and type(operand) in (int, float) and operand == 1
    if sums_ones or (operator == "$count" and operand == {}):
        return "$count", None
    if not isinstance(operand, str):
        raise invalid_aggregate(f"{operator} of the measure {name!r} takes the path of one field, and no expression")
    return operator, operand
