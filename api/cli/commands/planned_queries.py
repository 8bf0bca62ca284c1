"""`query`: finds records by a filter, and lets the cluster choose the index."""

import os
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

from ringhold.core.text.listing import count_text

from ...views.errors import UsageError
from ...views.output import OutputFormat, number_view
from ...views.records import guarded_view, query_explanation_view, scan_view
from ..declarations import Commands, argument, option
from ..options import ClientOptions, without_wildcard
from ..parsers import CsvCommand
from .queries import Limit, PageToken, Paging, note_pages, show_results
from .records import PANEL, KeyPrefix, Stale, consistency_of, is_deletion_confirmed

if TYPE_CHECKING:
    from ...client import Query, Record

app = Commands(PANEL)

Bom = Annotated[bool, option("--bom", "Begin `-o csv` with a byte order mark, so that Excel reads it as UTF-8.")]


def check_bom(bom: bool, output: OutputFormat) -> None:
    if bom and output is not OutputFormat.CSV:
        raise UsageError("--bom is for CSV: add -o csv")


class KeyOptions(NamedTuple):
    """The options that say where the records are."""

    prefix: KeyPrefix = None
    hash_tag: Annotated[str | None, option("--hash-tag TAG", "Use only keys with this tag, in one partition.")] = None
    allow_scan: Annotated[bool, option("--allow-scan", "Read all records under the prefix if no index helps.")] = False

    def arguments(self) -> dict[str, Any]:
        hash_tag = None if self.hash_tag is None else os.fsencode(self.hash_tag)
        return {"prefix": os.fsencode(self.prefix or ""), "hash_tag": hash_tag, "allow_scan": self.allow_scan}


class DeleteFlags(NamedTuple):
    delete: Annotated[bool, option("--delete", "Delete the matches instead, after confirmation.")] = False
    yes: Annotated[bool, option("--yes -y", "Delete without asking.")] = False
    dry_run: Annotated[bool, option("--dry-run", "Only count what `--delete` would delete.")] = False

    def check(self, wanted: str | None) -> None:
        if self.delete and not wanted:
            raise UsageError("--delete needs a filter; '{}' matches all records")
        if (self.yes or self.dry_run) and not self.delete:
            raise UsageError("--yes and --dry-run need --delete")


class QueryOutput(NamedTuple):
    order_by: Annotated[
        list[str] | None, option("--order-by FIELD", "Sort by a field, such as `created` or `-created`. Repeatable.")
    ] = None
    limit: Limit = None
    offset: Annotated[int | None, option("--offset N", "Skip this many matches, at most 10,000.", min=0)] = None
    page_token: PageToken = None
    fields: Annotated[list[str] | None, option("--field PATH", "Show only this field of the values. Repeatable.")] = (
        None
    )


def check_goes_with_token(*other_options: object) -> None:
    if any(other_options):
        allowed = "--prefix, --hash-tag, --allow-scan, --order-by, --field and a --limit above 0"
        raise UsageError(f"--read-token goes only with {allowed}")


def show_with_read_token(options: ClientOptions, wanted: str | None, keys: KeyOptions, shown: QueryOutput) -> None:
    from ...client._blocking.sender import sender_of
    from ...client._blocking.transaction_queries import records_and_token
    from ...client._core.query_pages import criteria_of, query_request

    check_goes_with_token(shown.offset, shown.page_token, shown.limit == 0)
    request = query_request(criteria_of(wanted, **keys.arguments()), shown.order_by, shown.fields or None)
    with options.connect() as client:
        options.show(
            guarded_view(*records_and_token(sender_of(client), request, shown.limit), is_projected=bool(shown.fields))
        )


@app.subcommand(
    "query",
    """ringhold query '{"address.city": "Paris"}' --prefix user/""",
    """ringhold query '{"customer": "ann"}' --prefix order/ --order-by -created --limit 10""",
    """ringhold query '{"state": "paid"}' --prefix order/ -o csv > paid.csv""",
    """ringhold query '{"age": {"$gt": 17}}' --prefix user/ --allow-scan --count""",
    cls=CsvCommand,
)
def query_records(
    options: ClientOptions,
    wanted: Annotated[str | None, argument("FILTER", "Show the records that match this JSON filter.")] = None,
    *,
    keys: KeyOptions,
    shown: QueryOutput,
    stale: Stale = False,
    count: Annotated[bool, option("--count", "Show the number of matches instead.")] = False,
    explain: Annotated[bool, option("--explain", "Show the query plan and the work done instead.")] = False,
    read_token: Annotated[bool, option("--read-token", "Also show the token that `txn` can compare.")] = False,
    bom: Bom = False,
    deleting: DeleteFlags,
) -> None:
    """Find JSON records by a filter.

    The cluster chooses a declared index, and sorts the matches if no index provides the order. If the query needs a new
    index, the error says which one to create. `-o csv` prints one column per field.
    """
    if count and (explain or any(shown)):
        raise UsageError(
            "--count can't be combined with --order-by, --limit, --offset, --page-token, --field or --explain"
        )
    if deleting.delete and (count or explain or stale or any(each is not None for each in shown)):
        raise UsageError("--delete goes only with --prefix, --hash-tag, --allow-scan, --dry-run and --yes")
    deleting.check(wanted)
    without_wildcard(keys.prefix if deleting.delete else None)
    check_bom(bom, options.output)
    if options.output is OutputFormat.CSV and (count or explain or deleting.delete):
        raise UsageError("-o csv shows records, so it can't be combined with --count, --explain or --delete")
    if read_token:
        check_goes_with_token(count, explain, stale, *deleting, options.output is OutputFormat.CSV)
        show_with_read_token(options, wanted, keys, shown)
        return
    with options.connect() as client:
        results: Query[Record | bytes] = client.query(
            wanted,
            **keys.arguments(),
            order_by=shown.order_by,
            limit=shown.limit,
            offset=shown.offset or 0,
            page_token=shown.page_token,
            fields=shown.fields or None,
            consistency=consistency_of(stale),
        )
        if deleting.delete and (deleting.dry_run or not deleting.yes):
            # Called for its error: unlike a count of all records, it needs --allow-scan wherever the delete does.
            results._first_as_stored()  # noqa: SLF001
        if deleting.dry_run:
            matches = results.count()
            options.show(number_view(matches, f"would delete {count_text(matches, 'record')}", {"count": matches}))
        elif deleting.delete:
            deleted = results.delete() if deleting.yes or is_deletion_confirmed(results.count()) else 0
            options.show(number_view(deleted, f"deleted {count_text(deleted, 'record')}", {"deleted": deleted}))
        elif count:
            matches = results.count()
            options.show(number_view(matches, count_text(matches, "record"), {"count": matches}))
        elif explain:
            options.show(query_explanation_view(results.explain(), is_chosen=True))
        else:
            show_records(options.output, results, shown, has_bom=bom)


def show_records(output: OutputFormat, results: "Query[Any]", shown: QueryOutput, *, has_bom: bool) -> None:
    paging = Paging(shown.limit, shown.page_token)
    if output is not OutputFormat.CSV:
        show_results(output, results, scan_view(results, is_projected=bool(shown.fields)), "records", paging)
        return
    from ...views.csv_tables import CsvOutput, write_records

    write_records(results, shown.fields or (), CsvOutput(has_bom=has_bom))
    note_pages(output, results, results.next_page_token, paging)
