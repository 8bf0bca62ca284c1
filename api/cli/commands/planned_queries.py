"""`query`: finds records by a filter, and lets the cluster choose the index."""

import os
from typing import TYPE_CHECKING, Annotated, NamedTuple

from ..declarations import Commands, argument, option
from ..errors import UsageError
from ..index_hints import warnings_as_notes
from ..options import ClientOptions
from ..output import count_text, number_view
from ..parsers import RecordCommand
from ..views.records import query_explanation_view, scan_view
from .queries import Limit, PageToken, Paging, show_results
from .records import PANEL, KeyPrefix, Stale, consistency_of

if TYPE_CHECKING:
    from ...client import Query, Record

app = Commands(PANEL)


class QueryOutput(NamedTuple):
    """The options that say what is shown of the records that match."""

    order_by: Annotated[
        list[str] | None, option("--order-by FIELD", "Sort by a field, such as `created` or `-created`. Repeatable.")
    ] = None
    limit: Limit = None
    page_token: PageToken = None
    fields: Annotated[list[str] | None, option("--field PATH", "Show only this field of the values. Repeatable.")] = (
        None
    )


@app.subcommand(
    "query",
    """ringhold query '{"address.city": "Paris"}' --prefix user/""",
    """ringhold query '{"customer": "ann"}' --prefix order/ --order-by -created --limit 10""",
    """ringhold query '{"age": {"$gt": 17}}' --prefix user/ --allow-scan --count""",
    cls=RecordCommand,
)
def query_records(
    options: ClientOptions,
    wanted: Annotated[str | None, argument("FILTER", "Show the records that match this JSON filter.")] = None,
    *,
    prefix: KeyPrefix = None,
    hash_tag: Annotated[
        str | None, option("--hash-tag TAG", "Match only keys with this tag, in one partition.")
    ] = None,
    allow_scan: Annotated[bool, option("--allow-scan", "Read all records under the prefix if no index helps.")] = False,
    shown: QueryOutput,
    stale: Stale = False,
    count: Annotated[bool, option("--count", "Show the number of matches instead.")] = False,
    explain: Annotated[bool, option("--explain", "Show the index, the route and the work instead.")] = False,
) -> None:
    """Find JSON records by a filter.

    The cluster chooses a declared index. If none serves the filter or gives the order, the error says which to create.
    """
    if count and (explain or any(shown)):
        raise UsageError("--count can't be combined with --order-by, --limit, --page-token, --field or --explain")
    with options.connect() as client, warnings_as_notes():
        results: Query[Record | bytes] = client.query(
            wanted,
            prefix=os.fsencode(prefix or ""),
            hash_tag=None if hash_tag is None else os.fsencode(hash_tag),
            allow_scan=allow_scan,
            order_by=shown.order_by,
            limit=shown.limit,
            page_token=shown.page_token,
            fields=shown.fields or None,
            consistency=consistency_of(stale),
        )
        if count:
            matches = results.count()
            options.show(number_view(matches, count_text(matches, "record"), {"count": matches}))
        elif explain:
            options.show(query_explanation_view(results.explain(), is_chosen=True))
        else:
            show_results(options.output, results, scan_view(results), "records", Paging(shown.limit, shown.page_token))
