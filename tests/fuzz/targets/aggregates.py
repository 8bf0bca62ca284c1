"""A field of an aggregate, and on further lines the values of records. The whole is also read as each message."""

from contextlib import suppress

from google.protobuf.message import DecodeError

from ringhold.api.errors import Conflict, Incomplete, InvalidRequest
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1.aggregates_pb2 import AggregatePart, Aggregation
from ringhold.core.language.aggregates.accumulation import Accumulation
from ringhold.core.language.aggregates.aggregations import decode_aggregation
from ringhold.core.language.aggregates.notation import NamedAggregation
from ringhold.core.language.aggregates.results import Report
from ringhold.core.language.slicing import finished
from ringhold.core.wire import page_token
from ringhold.node.requests.query.execution.aggregates import AggregateProgress

MEASURES = {"a": {"$avg": "n:number"}, "b": {"$max": "t:datetime"}, "c": {"$min": "t"}}
FIXED = NamedAggregation.parse(MEASURES, "g", skip_invalid=True)


def check(data: bytes) -> None:
    """Any record can be skipped, and records give the same result together as one by one."""
    with suppress(InvalidRequest):
        decode_aggregation(data)
    with suppress(InvalidRequest):
        decode_aggregation(Aggregation(refuse_if=data.decode(errors="replace")).SerializeToString())
    with suppress(InvalidRequest, Conflict):
        progress = AggregateProgress.decode(page_token.encode(data, bytes(8)), bytes(8), Limits())
        progress.left_of(range(1, 33))
        if progress.seen.fits(FIXED.aggregation):
            finished(finished(progress.seen.for_token(FIXED.aggregation)).check(FIXED.aggregation, with_totals=True))
    with suppress(DecodeError, Incomplete):
        report_of(FIXED, [AggregatePart.FromString(data)])
    field, *values = data.split(b"\n")
    text = field.decode(errors="surrogateescape")
    measures = {"least": {"$min": text}, "values": {"$count": text}, "sum": {"$sum": text.partition(":")[0]}}
    try:
        named = NamedAggregation.parse(measures, text, skip_invalid=True)
    except InvalidRequest:
        return
    assert decode_aggregation(named.aggregation.message().SerializeToString()) == named.aggregation
    assert report_of(named, [part_of(named, values)]) == report_of(named, [part_of(named, [each]) for each in values])


def part_of(named, values):
    accumulation = Accumulation(named.aggregation)
    finished(accumulation.add(values, lambda _: b"key"))
    part = finished(accumulation.part())
    assert part.ByteSize() <= accumulation.size + 16
    return part


def report_of(named, parts):
    report = Report(named, 2**32)
    finished(report.merged.add(parts))
    try:
        result = finished(report.aggregate())
    except Conflict:  # times with and without an offset
        return None
    for group in result.groups:
        report.group_json(group, *report.group_by)
    return result
