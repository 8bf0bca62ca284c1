# Written by `make client` from _async/aggregates.py: change that module instead.
"""Fetches all pages of an aggregate, and merges them."""

from collections.abc import Callable, Iterator

from ringhold.core.language.aggregates.accumulation import Accumulation
from ringhold.core.language.aggregates.merging import GROUPS_MAX
from ringhold.core.language.aggregates.notation import NamedAggregation
from ringhold.core.language.aggregates.results import Aggregate, Report
from ringhold.core.language.arguments import Duration, check_int
from ringhold.core.language.slicing import finished

from ...errors import InvalidRequest, Reason
from ...proto.ringhold.v1.queries_pb2 import AggregateRequest, Criteria
from ..results import Record
from .paging import all_pages
from .sender import Sender


def fetch_aggregate(
    sender: Sender, criteria: Criteria, named: NamedAggregation, groups_max: int | None, timeout: Duration | None
) -> Aggregate:
    """Merges the *parts* (partial aggregates) of each page once it has arrived, so a retry counts none twice."""
    report = new_report(named, groups_max)
    request = AggregateRequest(criteria=criteria, aggregation=named.aggregation.message(), merges_rivals=True)
    for page in all_pages(sender, request, timeout):
        finished(report.merged.add(page.parts))  # `finished` runs it without the pauses that a node would make
        report.examined += page.examined
    return finished(report.aggregate())


def aggregate_in_client(
    candidates: Iterator[list[Record]],
    matches: Callable[[Record], bool],
    document_of: Callable[[Record], bytes],
    named: NamedAggregation,
    groups_max: int | None,
) -> Aggregate:
    """Aggregates the matching candidates in the client, with the code of the nodes. Each page is one part."""
    report = new_report(named, groups_max)
    for records in candidates:
        report.examined += len(records)
        page = list(filter(matches, records))
        accumulation = Accumulation(named.aggregation)
        finished(accumulation.add(list(map(document_of, page)), [each.key for each in page].__getitem__))
        finished(report.merged.add([finished(accumulation.part())]))
    return finished(report.aggregate())


def new_report(named: NamedAggregation, groups_max: int | None) -> Report:
    if groups_max is not None and check_int("groups_max", groups_max) < 1:
        raise InvalidRequest(Reason.ARGUMENT_INVALID, f"groups_max is {groups_max}, it must be at least 1")
    return Report(named, groups_max or GROUPS_MAX)
