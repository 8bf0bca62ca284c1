"""Merges the partial results (*parts*) of an aggregate exactly, in a client or in a server that returns the total."""

from collections.abc import Iterable, Sequence
from decimal import ROUND_HALF_EVEN, Context, Decimal
from typing import Any

from ringhold.api.errors import Incomplete, InvalidRequest, Reason
from ringhold.api.proto.ringhold.v1.aggregates_pb2 import AggregateGroup, AggregatePart

from ..indexes.conversions import Conversion
from ..indexes.text_times import offset_of
from ..slicing import Sliced
from .aggregations import Aggregation, Function, Measure
from .extreme_times import Rivals, times_in
from .values import EXACT, TEXT, Ranked, parse_result, parse_sum, unranked

GROUPS_MAX = 10_000
"""The default limit on the groups of a whole result."""

AVERAGES = Context(prec=34, rounding=ROUND_HALF_EVEN, traps=[])
"""The precision of IEEE's decimal128, in which MongoDB divides."""

VALUE_WORK = 1_024

HELD_GROUP_BYTES = 1_024
HELD_VALUE_BYTES = 256
HELD_TEXT_FACTOR = 8
"""The estimated memory of a group, of each of its values, and of each byte of their JSON."""


class Totals:
    """The measures of one group. A value is None while its count is 0; else a sum is a number, the others Ranked."""

    __slots__ = ("count", "counts", "measures", "rivals", "values")

    def __init__(self, measures: Sequence[Measure]) -> None:
        self.measures = measures
        self.count = 0
        self.counts = [0] * len(measures)
        self.values: list[Any] = [None] * len(measures)
        self.rivals: dict[int, Rivals] = {}

    def add(self, count: int, counts: Sequence[int], values: Sequence[Any], times: Iterable[tuple[int, str]]) -> None:
        self.count += count
        for place, time in times:
            self.rivals.setdefault(place, Rivals(self.measures[place])).offer(time)
        for place, (measure, used, value) in enumerate(zip(self.measures, counts, values, strict=True)):
            self.counts[place] += used
            if value is not None:
                known = self.values[place]
                self.values[place] = value if known is None else _combined(measure, known, value)

    def result(self, place: int) -> Any:
        """The result of the measure at `place`. As in MongoDB, no values give a sum of 0, and no minimum or maximum."""
        measure = self.measures[place]
        value = self.values[place]
        if measure.function is Function.COUNT:
            return self.counts[place]
        if measure.function is not Function.SUM:
            is_time = (
                place in self.rivals and value is not None and value[0] == TEXT and offset_of(value[1]) is not None
            )
            return self.rivals[place].winner() if is_time else value and unranked(value)
        number = 0 if value is None else value
        return Decimal(number) if measure.field.conversion is Conversion.NUMBER else number

    def average(self, place: int) -> Decimal | None:
        """The average of the values in the sum at `place`. None if there were none."""
        return AVERAGES.divide(self.result(place), self.counts[place]) if self.counts[place] else None


def _combined(measure: Measure, known: Any, value: Any) -> Any:
    if measure.function is not Function.SUM:
        return measure.extreme(known, value)
    return known + value if isinstance(known, int) and isinstance(value, int) else EXACT.add(known, value)


class Merged:
    """The merged partial results so far. `size` is the JSON size of their groups, plus `frame_bytes` for each."""

    def __init__(self, *, aggregation: Aggregation, groups_max: int, frame_bytes: int) -> None:
        self.aggregation = aggregation
        self.skipped = 0
        self.size = 0
        self._sizes: dict[tuple[str, ...], list[int]] = {}  # by group, the longest JSON of each measure so far
        self._groups_max = groups_max
        self._frame_bytes = frame_bytes
        self._groups: dict[tuple[str, ...], tuple[tuple[Ranked, ...], Totals]] = {}

    def held_bytes(self, parts: Sequence[AggregatePart] = ()) -> int:
        """Estimates the memory in use after adding these parts, assuming that all their groups are new."""
        groups = min(len(self._groups) + sum(len(part.groups) for part in parts), self._groups_max)
        text_bytes = self.size - len(self._groups) * self._frame_bytes + sum(part.ByteSize() for part in parts)
        values = len(self.aggregation.group_by) + len(self.aggregation.measures)
        return (
            groups * (HELD_GROUP_BYTES + values * HELD_VALUE_BYTES + self._frame_bytes) + text_bytes * HELD_TEXT_FACTOR
        )

    def add(self, parts: Iterable[AggregatePart]) -> Sliced[None]:
        """Merges more parts. Raises InvalidRequest (TOO_MANY_GROUPS), and Incomplete for a malformed part."""
        for part in parts:
            self.skipped += part.skipped
            for group in part.groups:
                try:
                    self._add_group(group)
                except (ValueError, ArithmeticError) as error:
                    raise Incomplete(Reason.INCOMPLETE, f"a part of the aggregate can't be read: {error}") from error
                if len(self._groups) > self._groups_max:
                    message = (
                        f"the aggregate has more than {self._groups_max} groups: narrow the filter, or group by less"
                    )
                    raise InvalidRequest(Reason.TOO_MANY_GROUPS, message, {"limit": str(self._groups_max)})
                yield VALUE_WORK + VALUE_WORK * len(group.values) + 64 * group.ByteSize()

    def _add_group(self, group: AggregateGroup) -> None:
        measures = self.aggregation.measures
        texts = tuple(group.key)
        if texts not in self._groups:
            key = [parse_result(*each) for each in zip(texts, self.aggregation.group_by, strict=True)]
            self._groups[texts] = tuple(key), Totals(measures)
            self._sizes[texts] = [0] * len(measures)
            self.size += sum(map(len, texts)) + self._frame_bytes
        sizes = self._sizes[texts]
        self._sizes[texts] = list(map(max, sizes, map(len, group.values)))
        self.size += sum(self._sizes[texts]) - sum(sizes)
        values = [_parsed(*each) for each in zip(measures, group.values, strict=True)]
        self._groups[texts][1].add(group.count, group.counts, values, times_in(group, measures))

    def grouped(self, places: Sequence[int]) -> Sliced[list[tuple[tuple[Ranked, ...], Totals]]]:
        """Regroups by the `group_by` fields at these positions, sorted by key. Without fields there is one group."""
        measures = self.aggregation.measures
        groups: dict[tuple[Ranked, ...], Totals] = {} if places else {(): Totals(measures)}
        for whole_key, totals in self._groups.values():
            key = tuple([whole_key[place] for place in places])
            if key not in groups:
                groups[key] = Totals(measures)
            times = [(place, each) for place, rivals in totals.rivals.items() for each in rivals]
            groups[key].add(totals.count, totals.counts, totals.values, times)
            yield VALUE_WORK + VALUE_WORK * len(measures)
        return [(key, groups[key]) for key in sorted(groups)]


def _parsed(measure: Measure, text: str) -> Any:
    if text == "null":
        return None
    if measure.function is Function.SUM:
        return parse_sum(text)
    return parse_result(text, measure.field)
