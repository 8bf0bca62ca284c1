"""What an aggregate computes: its groups and its measures. Functions raise InvalidRequest."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from enum import IntEnum, StrEnum
from functools import lru_cache
from typing import Any, Self

from google.protobuf.message import DecodeError

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.proto.ringhold.v1 import aggregates_pb2

from ..filters.parsing import Filter, parse_call_filter
from ..indexes.conversions import Conversion
from ..indexes.index_fields import RESOLVED_FIELD_BYTES_MAX, IndexField
from ..indexes.time_zones import abbreviated

GROUP_FIELDS_MAX = 4
MEASURES_MAX = 16
AGGREGATIONS_CACHED_MAX = 64


class Function(IntEnum):
    COUNT = aggregates_pb2.Measure.FUNCTION_COUNT
    SUM = aggregates_pb2.Measure.FUNCTION_SUM
    MIN = aggregates_pb2.Measure.FUNCTION_MIN
    MAX = aggregates_pb2.Measure.FUNCTION_MAX


class Period(StrEnum):
    """A part of the calendar or of the clock.

    The key of the former is the date of its first day, which for a week is a Monday. That of the latter is its first
    moment, because a clock that is set back shows the same hour twice.
    """

    YEAR = "year"
    MONTH = "month"
    WEEK = "week"
    DAY = "day"
    HOUR = "hour"
    MINUTE = "minute"

    @property
    def is_of_clock(self) -> bool:
        return self in (Period.HOUR, Period.MINUTE)


_PERIOD = re.compile(rf"((?:[^:\\]|\\.)*):({'|'.join(Period)})(:.*)?", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Field:
    """A field to group by or to measure. With a `period`, it is a datetime, or for a day and longer a date."""

    stored: IndexField
    period: Period | None = None

    @classmethod
    def parse(cls, text: str) -> Self:
        """The inverse of `str`.

        >>> str(Field.parse("created:month:zone=+01:00"))
        'created:month:zone=+01:00'
        """
        period = None
        if len(text) <= RESOLVED_FIELD_BYTES_MAX and (found := _PERIOD.fullmatch(text)):
            period = Period(found[2])
            text = f"{found[1]}:{Conversion.DATETIME}{found[3] or ''}"
        try:
            stored = IndexField.parse(text)
            stored.check_notation()
            stored.check_has_value()
        except InvalidRequest as error:
            periods = f", or a period: {', '.join(Period)}" if "there is no conversion" in error.message else ""
            raise invalid_aggregate(error.message + periods) from error
        return cls(stored, period)

    def __str__(self) -> str:
        text = str(self.stored)
        if self.period is None:
            return text
        return f"{self.stored.path}:{self.period}" + text.removeprefix(f"{self.stored.path}:{Conversion.DATETIME}")

    @property
    def conversion(self) -> Conversion | None:
        """The type of the values in a result."""
        return Conversion.DATE if self.period and not self.period.is_of_clock else self.stored.conversion


@dataclass(frozen=True, slots=True)
class Measure:
    function: Function
    field: Field
    as_text: bool = False
    """Whether strings that are times are compared like other strings. A model says itself what is a time."""

    @property
    def reads_times(self) -> bool:
        return self.function in (Function.MIN, Function.MAX) and not self.as_text and self.field.conversion is None

    @property
    def extreme(self) -> Callable[..., Any]:
        return min if self.function is Function.MIN else max


@dataclass(frozen=True, slots=True)
class Aggregation:
    """The definition of an aggregate: the fields to group by, and the measures. See aggregates.proto."""

    group_by: tuple[Field, ...]
    measures: tuple[Measure, ...]
    skip_invalid: bool = False
    refuse_if: Filter | None = None

    def __post_init__(self) -> None:
        check_sizes(len(self.group_by), len(self.measures))
        for measure in self.measures:
            if measure.function is Function.SUM and measure.field.conversion not in (None, Conversion.NUMBER):
                raise invalid_aggregate(f"{str(measure.field)!r} is not a number, so it has no sum or average")

    def message(self) -> aggregates_pb2.Aggregation:
        message = aggregates_pb2.Aggregation(group_by=map(str, self.group_by), skip_invalid=self.skip_invalid)
        if self.refuse_if is not None:
            message.refuse_if = self.refuse_if.text
        for each in self.measures:
            message.measures.add(function=f"FUNCTION_{each.function.name}", field=str(each.field), as_text=each.as_text)
        return message


@lru_cache(maxsize=AGGREGATIONS_CACHED_MAX)
def decode_aggregation(encoded: bytes) -> Aggregation:
    try:
        message = aggregates_pb2.Aggregation.FromString(encoded)
    except DecodeError as error:
        raise invalid_aggregate("the aggregation can't be decoded") from error
    check_sizes(len(message.group_by), len(message.measures))
    if any(int(each.function) not in list(map(int, Function)) for each in message.measures):
        raise invalid_aggregate("a measure has no function, or one that this node does not know")
    measures = [Measure(Function(each.function), Field.parse(each.field), each.as_text) for each in message.measures]
    refuse_if = parse_call_filter(message.refuse_if) if message.refuse_if else None
    return Aggregation(tuple(map(Field.parse, message.group_by)), tuple(measures), message.skip_invalid, refuse_if)


def check_sizes(group_fields: int, measures: int) -> None:
    if group_fields > GROUP_FIELDS_MAX:
        raise invalid_aggregate(f"an aggregate groups by at most {GROUP_FIELDS_MAX} fields, this one by {group_fields}")
    if measures > MEASURES_MAX:
        raise invalid_aggregate(f"an aggregate has at most {MEASURES_MAX} measures, this one has {measures}")


def invalid_aggregate(message: str) -> InvalidRequest:
    return InvalidRequest(Reason.QUERY_INVALID, abbreviated(message))
