"""`aggregate`: counts, sums, averages, minimums and maximums, also by group."""

from typing import TYPE_CHECKING, Annotated, NamedTuple

from ringhold.core.text.listing import count_text

from ...views.errors import print_note
from ...views.output import OutputFormat, report_cut_table, show_table, write_stdout
from ..declarations import Commands, argument, option
from ..options import ClientOptions
from ..parsers import CsvCommand
from .planned_queries import Bom, KeyOptions, check_bom
from .records import PANEL

if TYPE_CHECKING:
    from ...client import Aggregate

app = Commands(PANEL)


class MeasureOptions(NamedTuple):
    """The options that each add a column."""

    sums: Annotated[list[str] | None, option("--sum FIELD", "Add up a field. Repeatable, like all measures.")] = None
    averages: Annotated[list[str] | None, option("--avg FIELD", "Show the average of a field.")] = None
    minimums: Annotated[list[str] | None, option("--min FIELD", "Show the minimum of a field.")] = None
    maximums: Annotated[list[str] | None, option("--max FIELD", "Show the maximum of a field.")] = None
    counts: Annotated[list[str] | None, option("--count FIELD", "Count the records in which a field is not null.")] = (
        None
    )

    def measures(self) -> dict[str, dict[str, str]]:
        """The measures as the client takes them, with names such as `sum(total)`."""
        given = zip(("sum", "avg", "min", "max", "count"), self, strict=True)
        return {f"{name}({field})": {f"${name}": field} for name, fields in given for field in fields or ()}


@app.subcommand(
    "aggregate",
    "ringhold aggregate --prefix order/ --allow-scan --by country --sum total:number",
    """ringhold aggregate '{"status": "paid"}' --prefix order/ --allow-scan --by created:month --avg total:number""",
    cls=CsvCommand,
)
def aggregate_records(
    options: ClientOptions,
    wanted: Annotated[str | None, argument("FILTER", "Use only the records that match this JSON filter.")] = None,
    *,
    keys: KeyOptions,
    group_by: Annotated[
        list[str] | None,
        option("--by FIELD", "Group by a field, or by a period such as `at:month` or `at:hour`. Repeatable."),
    ] = None,
    columns: MeasureOptions,
    skip_invalid: Annotated[bool, option("--skip-invalid", "Skip unusable values, such as a string in a sum.")] = False,
    groups_max: Annotated[int | None, option("--groups-max N", "Allow N groups. Default: 10000.", min=1)] = None,
    bom: Bom = False,
) -> None:
    """Compute counts, sums, averages, minimums and maximums.

    Results are exact. For a number that is stored as a string, write `total:number`. `-o csv` prints one row per group.
    """
    from ...views.aggregates import (
        TABLE_ROWS_MAX,
        aggregate_json,
        aggregate_plain,
        aggregate_table,
        write_aggregate_csv,
    )

    check_bom(bom, options.output)
    with options.connect() as client:
        result = client.aggregate(
            columns.measures(),
            filter=wanted,
            **keys.arguments(),
            group_by=group_by or (),
            skip_invalid=skip_invalid,
            groups_max=groups_max,
        )
    if options.output is OutputFormat.TABLE:
        show_table(aggregate_table(result))
        if len(result.groups) > TABLE_ROWS_MAX:
            report_cut_table(TABLE_ROWS_MAX, "groups")
    elif options.output is OutputFormat.CSV:
        write_aggregate_csv(result, has_bom=bom)
    else:
        write_stdout(aggregate_json(result) if options.output is OutputFormat.JSON else aggregate_plain(result))
    note_gaps(result)


def note_gaps(result: "Aggregate") -> None:
    """Report skipped values, and fields that no record has. A misspelt field would otherwise just sum to 0."""
    if result.skipped:
        print_note(f"skipped values in {count_text(result.skipped, 'record')}")
    for name, count in result.total.counts.items():
        if result.total.count and not count:
            print_note(f"no record has a value for {name}")
