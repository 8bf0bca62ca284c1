"""The pure parts of an aggregate: reading fields, adding up, merging, and the types of a model."""

import json
import random
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import ROUND_DOWN, Decimal, localcontext
from enum import Enum
from functools import partial
from itertools import groupby
from uuid import UUID
from zoneinfo import ZoneInfo

import pydantic
import pytest
from model.aggregates import MODEL_FIELDS, Invalid, Question
from model.worlds import FIELDS, TEXTS

from ringhold import Conflict, Incomplete, Index, InvalidRequest, ModelMismatch
from ringhold.api.client._collections.queries.aggregates import resolve_in_model
from ringhold.api.proto.ringhold.v1.aggregates_pb2 import AggregatePart
from ringhold.core.language.aggregates.accumulation import Accumulation
from ringhold.core.language.aggregates.aggregations import decode_aggregation
from ringhold.core.language.aggregates.notation import NamedAggregation, as_stored
from ringhold.core.language.aggregates.results import Report
from ringhold.core.language.slicing import finished

BERLIN = "CET-1CEST,M3.5.0,M10.5.0/3"


def aggregate(values, measures, group_by=(), *, skip_invalid=False, batch=4, model=None, groups_max=1_000):
    """Every two batches are a part, which passes its wire form."""
    resolve = partial(resolve_in_model, model) if model else as_stored
    named = NamedAggregation.parse(measures, group_by, skip_invalid=skip_invalid, resolve=resolve)
    values = [each if isinstance(each, bytes) else json.dumps(each).encode() for each in values]
    keys = [b"k%d" % place for place in range(len(values))]
    report = Report(named, groups_max)
    for first in range(0, len(values), 2 * batch):
        accumulation = Accumulation(decode_aggregation(named.aggregation.message().SerializeToString()))
        for start in (first, first + batch):
            finished(accumulation.add(values[start : start + batch], keys[start:].__getitem__))
        part = finished(accumulation.part())
        assert part.ByteSize() <= accumulation.size
        finished(report.merged.add([AggregatePart.FromString(part.SerializeToString())]))
    return finished(report.aggregate())


def measured(operator, field, *texts, **options):
    return aggregate([b'{"v": %b}' % each.encode() for each in texts], {"m": {operator: field}}, **options)["m"]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(20))
def test_random_aggregates_are_those_of_the_reference(seed):
    """However the records are divided into batches and parts."""
    dice = random.Random(seed)
    fields = FIELDS | {"n": dice.choice(((1, -7, 10**30), (1, 2.5, 0.1, None), ("1.10", 2, "-3"), FIELDS["n"]))}
    for _ in range(15):
        documents = [
            {name: dice.choice(fields[name]) for name in fields if dice.random() < 0.8}
            for _ in range(dice.randrange(30))
        ]
        values = [dice.choice(TEXTS) if dice.random() < 0.02 else json.dumps(each).encode() for each in documents]
        question = Question.draw(dice, MODEL_FIELDS)
        ask = partial(aggregate, values, **question.arguments(), batch=dice.choice((1, 3, 100)))
        try:
            expected = question.answer(values)
        except Invalid:
            with pytest.raises(Conflict):
                ask()
        else:
            assert question.shown(ask()) == expected, question


@pytest.mark.parametrize(
    ("operator", "field", "texts", "expected"),
    [
        ("$sum", "v", ["0.1"] * 10, Decimal("1.0")),
        ("$sum", "v", ["9223372036854775807", "9223372036854775807", "null"], 2**64 - 2),
        ("$sum", "v", ["1e300", "1e-300", "-1e300"], Decimal("1e-300")),
        ("$sum", "v:number", ['"19.90"', "0.1", '" 1E+2 "'], Decimal("120.00")),
        ("$sum", "v:number", ['"2"', "3"], Decimal(5)),
        ("$sum", "$v", ["2", "3"], 5),
        ("$sum", "other", ["1"], 0),
        ("$avg", "v", ["1", "null", "1", "2"], Decimal("1." + "3" * 33)),
        ("$avg", "v", ["null"], None),
        ("$min", "v", ["true", '"a"', "null", "7", "[]"], 7),
        ("$max", "v", ['"9.50"', '"19.90"'], "9.50"),
        ("$max", "v:number", ['"9.50"', '"19.90"'], Decimal("19.90")),
        ("$max", "v", ['"z"', '{"a": 1}', "[0, 1.5]"], [0, Decimal("1.5")]),
        ("$max", "v", [r'"\ud83d"', r'"\u0000"'], "\ud83d"),
        ("$min", "v:datetime", ['"2026-01-01T00:30Z"', '"2026-01-01T01:00+01:00"'], datetime(2026, 1, 1, tzinfo=UTC)),
        ("$max", "v:uuid", ['"' + "A" * 32 + '"', '"' + "9" * 32 + '"'], UUID("a" * 32)),
        ("$count", "v", ["null", "NaN", '"' + "x" * 100_000 + '"'], 2),
    ],
)
def test_measures_are_exact_whatever_the_context_of_the_program(operator, field, texts, expected):
    with localcontext(prec=2, rounding=ROUND_DOWN):
        found = measured(operator, field, *texts)
    assert (found, type(found)) == (expected, type(expected))


@pytest.mark.parametrize(
    ("field", "value", "problem"),
    [
        ("v", b'{"v": "19.90"}', "'v' is a string, not a number; if it spells one, write v:number"),
        ("v:number", b'{"v": "1,2"}', "'v' is not a number"),
        ("v:number", b'{"v": true}', "'v' is a boolean"),
        ("v", b'{"v": [1, 2]}', "'v' is an array"),
        ("v.w", b'{"v": [{"w": 1}]}', "'v.w' is an array"),
        ("v", b'{"v": NaN}', "'v' is NaN or infinite"),
        ("v:number", b'{"v": "-inf"}', "'v' is NaN or infinite"),
        ("v", b'{"v": 1e99999999999999999999}', "'v' is NaN or infinite"),
        ("v", b'{"v": 1e-401}', "more than 400 digits"),
        ("v", b'{"v": ' + b"9" * 5_000 + b"}", "more than 400 digits"),
        ("v", b'{"v": 5', "the value is not valid JSON"),
        ("v", b'{"v": 5, "w": "\xff"}', "no UTF-8"),
        ("v", b'{"v": 5, "w": ' + b"[" * 9_000 + b"]" * 9_000 + b"}", "nested more than"),
        ("v", b"5", "the value is not a JSON object"),
    ],
    ids=lambda each: repr(each)[:24],
)
def test_a_value_that_a_sum_can_not_use_is_an_error_or_counted(field, value, problem):
    values = [b"{}", value, b'{"other": 1}']
    with pytest.raises(Conflict, match=f"record 'k1': .*{problem}") as caught:
        aggregate(values, {"m": {"$sum": field}})
    assert (caught.value.reason, caught.value.details) == ("RECORD_NOT_AGGREGATABLE", {"key": b"k1".hex()})
    result = aggregate(values, {"m": {"$sum": field}, "n": {"$avg": field}}, skip_invalid=True)
    assert (result.total.count, result.total.values, result.skipped) == (3, {"m": 0, "n": None}, 1)


def test_equal_values_are_one_group_however_they_are_written():
    spellings = ["1", "1.0", "10e-1", "0", "-0.0", '"a"', r'"\u0061"', '{"a":1,"b":2}', '{"b":2.0, "a":1}', "true"]
    result = aggregate([b'{"v": %b}' % each.encode() for each in spellings] + [b"{}", b'{"v":null}'], {}, "v", batch=1)
    groups = [(each.key, each.count) for each in result.groups]
    assert groups == [(None, 2), (0, 2), (1, 3), ("a", 2), ({"a": 1, "b": 2}, 2), (True, 1)]


def test_a_caseless_field_groups_texts_by_their_folded_form():
    values = [{"note": each} for each in ("Köln", "KÖLN", "ko\u0308ln", 7)]
    for model in (None, Order):
        first, second = aggregate(values, {}, "note:caseless", model=model).groups
        assert (first.key, first.count, second.count) == (7, 1, 3)


@pytest.mark.parametrize(("zone", "name"), [("UTC", "UTC"), (BERLIN, "Europe/Berlin"), ("-03:00", "Etc/GMT+3")])
def test_a_period_follows_the_calendar_of_its_zone(zone, name):
    """The hours include both changes of the clocks."""
    starts = (datetime(2026, 3, 27, tzinfo=UTC), datetime(2026, 10, 23, tzinfo=UTC))
    moments = [start + timedelta(minutes=30 * step) for start in starts for step in range(200)]
    result = aggregate([{"t": each.isoformat()} for each in moments], {}, f"t:day:zone={zone}", batch=50)
    days = [each.astimezone(ZoneInfo(name)).date() for each in moments]
    assert {each.key: each.count for each in result.groups} == {day: days.count(day) for day in days}


@pytest.mark.parametrize(
    ("zone", "starts"),
    [
        ("UTC", ["2026-01-31T23:00"]),
        ("Europe/Berlin", ["2026-03-28T23:00", "2026-10-24T23:00"]),
        ("Asia/Kathmandu", ["2026-01-31T16:15"]),
        ("America/St_Johns", ["2026-03-08T03:30", "2026-11-01T02:30"]),
        ("Australia/Lord_Howe", ["2026-04-04T13:00", "2026-10-03T13:30"]),
    ],
)
@pytest.mark.parametrize(("period", "step_s", "shown"), [("hour", 300, "%F %H %z"), ("minute", 20, "%F %R %z")])
def test_an_hour_or_minute_lasts_while_the_clocks_show_it(zone, starts, period, step_s, shown):
    """Its key is its first moment, also around changes of the clocks by an hour or half of one."""
    starts = [datetime.fromisoformat(f"{each}Z") for each in starts]
    moments = [start + timedelta(seconds=step_s * step) for start in starts for step in range(50)]
    periods = [list(each) for _, each in groupby(moments, lambda it: it.astimezone(ZoneInfo(zone)).strftime(shown))]
    values = [{"t": (each + timedelta(seconds=1.5)).isoformat()} for each in moments]
    result = aggregate(values, {}, f"t:{period}:zone={zone}", batch=30)
    assert [(each.key, each.count) for each in result.groups] == [(each[0], len(each)) for each in periods]


def test_a_date_has_no_hour():
    for text in ("2026-01-31", "2026-02-30T00:00:00Z"):
        with pytest.raises(Conflict, match="the field 't'"):
            aggregate([{"t": text}], {}, "t:hour")
    with pytest.raises(ModelMismatch, match="is not a datetime, so it has no minute"):
        aggregate([], {}, "day:minute", model=Order)


def test_a_period_takes_dates_and_refuses_days_that_do_not_exist():
    values = [{"t": each} for each in ("2026-01-31", "2026-02-01T00:30:00+01:00", "2026-02-01T00:00:00Z")]
    assert [(each.key, each.count) for each in aggregate(values, {}, "t:month").groups] == [
        (date(2026, 1, 1), 2),
        (date(2026, 2, 1), 1),
    ]
    for text in ("2026-02-30T00:00:00Z", "2026-02-01T00:00:00", "0001-01-01T00:00:00+01:00"):
        with pytest.raises(Conflict, match="the field 't'"):
            aggregate([{"t": text}], {}, "t:month")


def test_groups_by_fewer_fields_are_exact():
    """An average of averages would not be."""
    values = [{"a": a, "b": b, "n": n} for a, b, n in ((1, "x", 1), (1, "x", 2), (1, "y", 9), (2, "y", 4))]
    result = aggregate(values, {"mean": {"$avg": "n"}, "records": {"$sum": 1}}, ["a", "b"])
    assert [(each.key, each["mean"], each["records"]) for each in result.by("a")] == [(1, 4, 3), (2, 4, 1)]
    assert [each.key for each in result.by("b", "a")] == [("x", 1), ("y", 1), ("y", 2)]
    with pytest.raises(InvalidRequest, match="not grouped by 'c'"):
        result.by("c")
    with pytest.raises(InvalidRequest, match="more than 2 groups"):
        aggregate(values, {}, ["a", "b"], groups_max=2)


@pytest.mark.parametrize(
    ("measures", "group_by", "problem"),
    [
        ({"m": "total"}, (), "not one operator"),
        ({"m": {"$median": "n"}}, (), "use one of"),
        ({"m": {"$sum": {"$multiply": ["a", "b"]}}}, (), "no expression"),
        ({"m": {"$sum": 2}}, (), "no expression"),
        ({"m": {"$sum": "t:datetime"}}, (), "not a number"),
        ({"m": {"$sum": "lines[*].n"}}, (), "would find nothing"),
        ({}, "t:quarter", "or a period: year"),
        ({}, ["a", "a"], "twice"),
        ({}, list("abcde"), "at most 4"),
        ({f"m{each}": {"$sum": "n"} for each in range(17)}, (), "at most 16"),
    ],
)
def test_an_aggregate_that_is_not_understood_is_refused(measures, group_by, problem):
    with pytest.raises(InvalidRequest, match=problem):
        aggregate([], measures, group_by)


@pytest.mark.parametrize("group", [{"counts": [1], "values": ["NaN"]}, {"counts": [], "values": ["1"]}, {"key": ["1"]}])
def test_a_part_that_no_node_sends_is_an_error(group):
    report = Report(NamedAggregation.parse({"m": {"$sum": "n"}}, (), skip_invalid=False), 10)
    with pytest.raises(Incomplete):
        finished(report.merged.add([AggregatePart(groups=[group])]))


class Status(Enum):
    OPEN = "open"
    PAID = "paid"


@dataclass
class Line:
    price: Decimal


class Order(pydantic.BaseModel):
    __indexes__ = (Index("local", "local", zone="+01:00"),)

    total: Decimal = pydantic.Field(alias="sum")
    status: Status = Status.OPEN
    items: int = 1
    weight: float | None = None
    day: date | None = None
    local: datetime | None = None
    wait: timedelta | None = None
    note: str = ""
    lines: list[Line] = []


def test_a_collection_reads_and_returns_fields_as_its_model_does():
    """With its aliases, its defaults, and the zone of its index."""
    values = [
        {"sum": "0.10", "weight": 0.1, "day": "2026-01-31", "local": "2026-01-01T00:00:00"},
        {"total": 2, "status": "paid", "items": "3", "weight": 0.2, "day": "2026-02-01"},
        {"sum": "0.20", "weight": 0.3, "items": 2.0},
    ]
    measures = {
        f"{name} {field}": {f"${name}": field} for name in ("sum", "avg") for field in ("total", "items", "weight")
    }
    result = aggregate(values, measures | {"first": {"$min": "local"}}, ["status", "day:month"], model=Order)
    expected = [
        Decimal("2.30"),
        6,
        0.6,
        Decimal("0.7" + "6" * 32 + "7"),
        2.0,
        0.2,
        datetime(2025, 12, 31, 23, tzinfo=UTC),
    ]
    assert [(each, type(each)) for each in result.total.values.values()] == [(each, type(each)) for each in expected]
    keys = [(Status.OPEN, None), (Status.OPEN, date(2026, 1, 1)), (Status.PAID, date(2026, 2, 1))]
    assert [each.key for each in result.groups] == keys


@pytest.mark.parametrize(
    ("operator", "field", "problem"),
    [
        ("$sum", "totl", "did you mean 'total'"),
        ("$sum", "note", "is not a number"),
        ("$sum", "lines.price", "is a list or lies in one"),
        ("$sum", "total:number", "name only its path"),
        ("$max", "wait", "order"),
        ("$max", "note:month", "has no month"),
        ("$max", "day:zone=UTC", "has no zone"),
    ],
)
def test_a_collection_refuses_a_measure_that_does_not_fit_its_model(operator, field, problem):
    with pytest.raises(ModelMismatch, match=problem):
        aggregate([], {"m": {operator: field}}, model=Order)
