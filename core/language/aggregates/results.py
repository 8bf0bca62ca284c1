"""The result of an aggregate, as applications get it, and as the JSON of REST and the command line."""

from collections.abc import Callable
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any

from msgspec import Raw

from ringhold.api.errors import InvalidRequest, Reason

from ..indexes.conversions import Conversion
from ..slicing import Result, Sliced, finished
from .aggregations import Field
from .merging import VALUE_WORK, Merged, Totals
from .notation import AVERAGE, NamedAggregation, Output
from .values import NUMBER, ranked, unranked, value_text

GROUP_FRAME_BYTES = 48
NAME_FRAME_BYTES = 8
"""What JSON adds to the values of a group, and to each of the two places at which it names a measure."""


@dataclass(frozen=True, slots=True)
class AggregateGroup:
    """A group of `count` records with the same `key`, which is one field's value or a tuple for several fields.

    Read a measure as `values[name]` or `group[name]`. `counts[name]` is the number of values that it used.
    """

    key: Any
    count: int
    values: dict[str, Any]
    counts: dict[str, int]

    def __getitem__(self, name: str) -> Any:
        return self.values[name]


@dataclass(frozen=True, slots=True)
class Aggregate:
    """The measures of all matching records in `total`, and by the fields of `group_by` in `groups`, ordered by key.

    `aggregate[name]` is a measure of the total. `skipped` counts the records in which `skip_invalid` has skipped a
    value. `examined` counts the records that the nodes have read, and the index entries read in their place.
    """

    total: AggregateGroup
    groups: list[AggregateGroup]
    skipped: int
    examined: int
    _report: "Report" = field(repr=False, compare=False)

    def __getitem__(self, name: str) -> Any:
        return self.total.values[name]

    def by(self, *fields: str) -> list[AggregateGroup]:
        """Returns the groups by only some of the fields of `group_by`. They are exact, and need no further call."""
        return finished(self._report.groups(*fields))


class Report:
    """Collects the parts of an aggregate in `merged`, and gives their values the names that were asked for."""

    def __init__(self, named: NamedAggregation, groups_max: int) -> None:
        self.named = named
        frame_bytes = GROUP_FRAME_BYTES + sum(2 * (len(each.name) + NAME_FRAME_BYTES) for each in named.outputs)
        self.merged = Merged(aggregation=named.aggregation, groups_max=groups_max, frame_bytes=frame_bytes)
        self.group_by = [each.name for each in named.group_by]
        self.examined = 0

    def aggregate(self) -> Sliced[Aggregate]:
        (total,) = yield from self.groups()
        groups = (yield from self.groups(*self.group_by)) if self.group_by else []
        return Aggregate(total, groups, self.merged.skipped, self.examined, self)

    def groups(self, *fields: str) -> Sliced[list[AggregateGroup]]:
        """Returns the groups by these fields. Raises InvalidRequest for a field that is not in `group_by`."""
        return self.converted_groups(fields, lambda group: group)

    def converted_groups(
        self, fields: tuple[str, ...], convert: Callable[[AggregateGroup], Result]
    ) -> Sliced[list[Result]]:
        """Returns `convert` of each of the `groups`, which are decoded one at a time."""
        places = list(map(self._place_of, fields))
        loads = [self.named.group_by[place].load for place in places]
        outputs = self.named.outputs
        groups = []
        for ranked_key, totals in (yield from self.merged.grouped(places)):
            stored = zip(loads, map(unranked, ranked_key), strict=True)
            key = [None if each is None else load(each) for load, each in stored]
            values = {each.name: _value_of(each, totals) for each in outputs}
            counts = {each.name: totals.count if each.place is None else totals.counts[each.place] for each in outputs}
            groups.append(
                convert(AggregateGroup(key[0] if len(key) == 1 else tuple(key), totals.count, values, counts))
            )
            yield VALUE_WORK + VALUE_WORK * len(outputs)
        return groups

    def _place_of(self, name: str) -> int:
        if name not in self.group_by:
            message = f"the aggregate is not grouped by {name!r}; it has {', '.join(self.group_by) or 'no group_by'}"
            raise InvalidRequest(Reason.ARGUMENT_INVALID, message)
        return self.group_by.index(name)

    def group_json(self, group: AggregateGroup, *fields: str) -> dict[str, Any]:
        """The JSON form of a group by these fields. Only msgspec can encode it."""
        aggregation = self.named.aggregation
        key_fields = [aggregation.group_by[self._place_of(each)] for each in fields]
        key = list(map(_json_of, [group.key] if len(fields) == 1 else group.key, key_fields))
        values = {}
        for name, operator, place, _ in self.named.outputs:
            source = None if operator == "$count" or place is None else aggregation.measures[place].field
            values[name] = _json_of(group[name], source)
        return {"key": key, "count": group.count, "values": values, "counts": group.counts}


def report_of(aggregate: Aggregate) -> Report:
    return aggregate._report  # noqa: SLF001 - it is no part of what applications may use


def _value_of(output: Output, totals: Totals) -> Any:
    if output.place is None:
        return totals.count
    value = totals.average(output.place) if output.operator == AVERAGE else totals.result(output.place)
    return None if value is None else output.load(value)


def _json_of(value: Any, source: Field | None) -> Raw:
    """Encodes a result with all its digits. A `:number` field gives a string, so that no JSON library rounds money."""
    if not isinstance(value, int | Decimal) or isinstance(value, bool):
        return Raw(value_text(ranked(value)).encode())
    text = value_text((NUMBER, value))
    return Raw((f'"{text}"' if source and source.conversion is Conversion.NUMBER else text).encode())
