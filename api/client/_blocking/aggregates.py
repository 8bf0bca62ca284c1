# Written by `make client` from _async/aggregates.py: change that module instead.
"""Fetches all pages of an aggregate, and merges them."""

from typing import TYPE_CHECKING

from ..._internal.aggregates.merging import GROUPS_MAX
from ..._internal.aggregates.notation import NamedAggregation
from ..._internal.aggregates.results import Aggregate, Report
from ..._internal.arguments import Duration, check_int
from ..._internal.slicing import finished
from ...errors import InvalidRequest, Reason
from ...proto.ringhold.v1.queries_pb2 import AggregateRequest, Criteria

if TYPE_CHECKING:
    from .client import Client


def fetch_aggregate(
    client: "Client", criteria: Criteria, named: NamedAggregation, groups_max: int | None, timeout: Duration | None
) -> Aggregate:
    """A page is merged only when it has arrived, and its retry has the same token, so no part counts twice."""
    if groups_max is not None and check_int("groups_max", groups_max) < 1:
        raise InvalidRequest(Reason.ARGUMENT_INVALID, f"groups_max is {groups_max}, it must be at least 1")
    report = Report(named, groups_max or GROUPS_MAX)
    request = AggregateRequest(criteria=criteria, aggregation=named.aggregation.message())
    for page in client._all_pages(request, timeout):
        finished(report.merged.add(page.parts))
        report.examined += page.examined
    return finished(report.aggregate())
