"""`scan`, `count`, `find` and `indexes`: commands that read many records."""

import itertools
import sys
from typing import TYPE_CHECKING, Annotated, TypeVar

import typer

from ...json_forms import TypeName
from ..errors import CommandFailed, ExitCode, print_note
from ..index_values import conditions_of, query_value
from ..options import ClientOptions, examples, optional_bytes, with_client_options
from ..output import OutputFormat, json_line, show_table, write_stdout
from ..parsers import RecordCommand
from .records import PANEL, KeyEnd, KeyPrefix, KeyStart, Stale, consistency_of, key_range

if TYPE_CHECKING:
    from ...arguments import NoDefault
    from ...client import Results
    from ...index_values import IndexValue
    from ..views.records import ListView

Item = TypeVar("Item")

TABLE_ROWS_MAX = 1_000
"""A table is laid out as a whole, so its size is limited. `-o json` and `-o plain` stream all results."""

IndexValueArgument = Annotated[
    str | None, typer.Argument(metavar="VALUE", help="Match this index value.", show_default=False)
]
ValueType = Annotated[
    TypeName | None,
    typer.Option("--type", metavar="TYPE", help=f"The type of the index values, if not text: {', '.join(TypeName)}."),
]
Conditions = Annotated[
    list[str] | None,
    typer.Option(
        "--where",
        metavar="NAME=VALUE",
        help="A condition on a further index, with `=`, `^=` (starts with), `>=`, `<` or `<=`. Repeatable.",
    ),
]
TypedConditions = Annotated[
    list[str] | None,
    typer.Option("--typed-where", metavar="NAME=TYPE:VALUE", help="The same for a value that is not a text."),
]
Limit = Annotated[int | None, typer.Option("--limit", metavar="N", min=1, help="Return at most N results.")]
PageToken = Annotated[
    str | None,
    typer.Option(
        "--page-token", metavar="TOKEN", help="Continue where `--limit` has ended the command. `''` is the first page."
    ),
]
Descending = Annotated[bool, typer.Option("--desc", help="Sort in descending order.")]
AllowPartial = Annotated[
    bool, typer.Option("--allow-partial", help="Leave out partitions that do not answer, and name them on stderr.")
]

app = typer.Typer()


@app.command(
    "scan",
    cls=RecordCommand,
    rich_help_panel=PANEL,
    epilog=examples(
        "ringhold scan --prefix user:",
        "ringhold scan --prefix user: --keys-only -o plain",
        "ringhold scan --from user:1 --to user:5 --desc --limit 10",
    ),
)
@with_client_options
def scan_records(
    options: ClientOptions,
    prefix: KeyPrefix = None,
    start: KeyStart = None,
    end: KeyEnd = None,
    keys_only: Annotated[bool, typer.Option("--keys-only", help="Show only the keys.")] = False,
    limit: Limit = None,
    page_token: PageToken = None,
    descending: Descending = False,
    stale: Stale = False,
    allow_partial: AllowPartial = False,
) -> None:
    """Show records in the order of their keys.

    Give a prefix or a range of keys. If omitted, shows all records.
    """
    from ..views.records import scan_view

    selection = key_range(prefix, start, end)
    with options.connect() as client:
        results = client.scan(
            **selection,
            keys_only=keys_only,
            page_token=page_token,
            limit=limit,
            descending=descending,
            allow_partial=allow_partial,
            consistency=consistency_of(stale),
        )
        show_results(options.output, results, scan_view(results), "records", limit, page_token)


@app.command(
    "count",
    cls=RecordCommand,
    rich_help_panel=PANEL,
    epilog=examples(
        "ringhold count",
        "ringhold count --prefix user:",
        "ringhold count --index city Paris",
        "ringhold count --index age --type number --from 18 --where city=Paris",
    ),
)
@with_client_options
def count_records(
    options: ClientOptions,
    value: IndexValueArgument = None,
    prefix: KeyPrefix = None,
    start: KeyStart = None,
    end: KeyEnd = None,
    index: Annotated[
        str | None, typer.Option("--index", metavar="INDEX", help="Count the matches of `find` in this index.")
    ] = None,
    kind: ValueType = None,
    where: Conditions = None,
    typed_where: TypedConditions = None,
) -> None:
    """Count records, or the matches of an index.

    Give a prefix or a range of keys. If omitted, counts all records. With `--index`, VALUE, `--prefix`, `--from` and
    `--to` select index values, as they do for `find`.
    """
    from ..views.records import count_view

    if index is None:
        if value is not None or kind or where or typed_where:
            raise CommandFailed("VALUE, --type and --where need --index; --prefix selects keys", ExitCode.USAGE)
        selection = key_range(prefix, start, end)
        with options.connect() as client:
            options.show(count_view(client.count(**selection), "record"))
        return
    check_index_query(value, prefix, start, end, kind)
    wanted, first, last = (query_value(kind, each) for each in (value, start, end))
    conditions = conditions_of(where or [], typed_where or [])
    with options.connect() as client:
        count = client.count_matches(
            index, selected(wanted), prefix=optional_bytes(prefix), start=first, end=last, where=conditions
        )
    options.show(count_view(count, "match"))


@app.command(
    "find",
    cls=RecordCommand,
    rich_help_panel=PANEL,
    epilog=examples(
        "ringhold find city Paris",
        "ringhold find city --prefix P --values",
        "ringhold find born --from 1980 --to 1990 --desc --limit 10",
        "ringhold find born --desc --limit 3",
        "ringhold find age --type number --from 18",
        "ringhold find city Paris --where tag=new --typed-where 'age>=number:18'",
    ),
)
@with_client_options
def find_records(
    options: ClientOptions,
    name: Annotated[str, typer.Argument(metavar="INDEX", help="The name of the index.", show_default=False)],
    value: IndexValueArgument = None,
    prefix: Annotated[str | None, typer.Option(metavar="P", help="Match values that start with P.")] = None,
    start: Annotated[str | None, typer.Option("--from", metavar="A", help="Match values from A, inclusive.")] = None,
    end: Annotated[str | None, typer.Option("--to", metavar="B", help="Match values up to B, exclusive.")] = None,
    kind: ValueType = None,
    where: Conditions = None,
    typed_where: TypedConditions = None,
    values: Annotated[bool, typer.Option("--values", help="Also show the values of the records.")] = False,
    limit: Limit = None,
    page_token: PageToken = None,
    descending: Descending = False,
    stale: Stale = False,
    allow_partial: AllowPartial = False,
) -> None:
    """Find records by an index.

    Give a VALUE, a prefix or a range. If omitted, finds the whole index. Matches are sorted by index value, then by
    key.
    """
    from ..views.records import matches_view

    check_index_query(value, prefix, start, end, kind)
    wanted, first, last = (query_value(kind, each) for each in (value, start, end))
    conditions = conditions_of(where or [], typed_where or [])
    with options.connect() as client:
        matches = client.find(
            name,
            selected(wanted),
            prefix=optional_bytes(prefix),
            start=first,
            end=last,
            where=conditions,
            limit=limit,
            descending=descending,
            with_records=values,
            page_token=page_token,
            allow_partial=allow_partial,
            consistency=consistency_of(stale),
        )
        show_results(options.output, matches, matches_view(), "matches", limit, page_token)


def selected(value: "IndexValue | None") -> "IndexValue | NoDefault":
    """An optional argument for the client, which refuses None."""
    from ...arguments import NoDefault

    return NoDefault.NO_DEFAULT if value is None else value


def check_index_query(
    value: str | None, prefix: str | None, start: str | None, end: str | None, kind: TypeName | None
) -> None:
    if [value is not None, prefix is not None, start is not None or end is not None].count(True) > 1:
        raise CommandFailed("give either a VALUE, or --prefix, or --from and --to", ExitCode.USAGE)
    if kind is not None and prefix is not None:
        raise CommandFailed("--prefix is for texts only, so it can't have a --type", ExitCode.USAGE)


def show_results(
    output: OutputFormat,
    results: "Results[Item]",
    view: "ListView[Item]",
    plural: str,
    limit: int | None,
    page_token: str | None,
) -> None:
    """If more may follow the `limit`, their token is in the last line of JSON, or on stderr.

    A script that only limits the results gets no note.
    """
    from ..views.records import age_line

    if output is OutputFormat.TABLE:
        rows = list(itertools.islice(results, TABLE_ROWS_MAX))
        show_table(view.table(rows))
        if results.stale:
            show_table(age_line(results.behind_ms))
        token = results.next_page_token
        if len(rows) == TABLE_ROWS_MAX and next(results, None) is not None:
            print_note(f"showing the first {TABLE_ROWS_MAX} {plural}; use -o plain or -o json for all")
    else:
        for number, result in enumerate(results, 1):
            if output is OutputFormat.PLAIN:
                write_stdout(view.plain(result))
            elif number == limit and results.next_page_token:
                write_stdout(json_line({**view.json(result), "next_page_token": results.next_page_token}))
            else:
                write_stdout(json_line(view.json(result)))
        sys.stdout.flush()
        token = results.next_page_token if output is OutputFormat.PLAIN else None
    if token is not None and (page_token is not None or sys.stderr.isatty()):
        print_note(f"for the next page add --page-token {token}")
    if results.missing_partitions:
        print_note(f"incomplete: these partitions did not answer: {', '.join(map(str, results.missing_partitions))}")


@app.command("indexes", rich_help_panel=PANEL, epilog=examples("ringhold indexes"))
@with_client_options
def list_indexes(options: ClientOptions) -> None:
    """Show all indexes with their number of entries and their size.

    The nodes count every entry, so this takes longer the more there are.
    """
    from ..views.records import indexes_view

    with options.connect() as client:
        options.show(indexes_view(client.indexes()))
