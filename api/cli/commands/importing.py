"""`import`: stores the rows of a file, and reports those that it can't store. See docs/guide/import-and-export.md."""

import io
import os
from typing import TYPE_CHECKING, Annotated
from zoneinfo import ZoneInfo

import typer

from ...bulk.formats import Format, Quotes, format_of
from ...bulk.garbage import rare_collections
from ..errors import CommandFailed, ExitCode
from ..options import ClientOptions, as_bytes, examples, open_input, with_client_options
from ..output import OutputView, count_text, styled

if TYPE_CHECKING:
    from ...bulk.import_run import ImportCounts
    from ...bulk.layout import FileLayout

TABLE = "Any table"

KeyFields = Annotated[
    list[str] | None,
    typer.Option(
        "--key",
        metavar="FIELD",
        rich_help_panel=TABLE,
        help="Field or dotted path with the key, if FILE is not an export. Several are joined with `/`.",
    ),
]
IndexFields = Annotated[
    list[str] | None,
    typer.Option(
        "--index",
        metavar="FIELD[:TYPE]",
        rich_help_panel=TABLE,
        help="Field to index, as text or as a number, bool, date, datetime or uuid. Repeatable.",
    ),
]
AddedPrefix = Annotated[
    str | None, typer.Option("--prefix", metavar="TEXT", rich_help_panel=TABLE, help="Put this before each key.")
]
Trim = Annotated[
    bool, typer.Option("--trim", rich_help_panel=TABLE, help="Remove spaces around cells, keys and index values.")
]
QuoteStyle = Annotated[
    Quotes | None,
    typer.Option(
        "--quotes",
        metavar="STYLE",
        rich_help_panel=TABLE,
        help="Quotes in CSV: double (RFC 4180), backslash (Spark), or none if they are part of the text.",
    ),
]
Sheet = Annotated[
    str | None, typer.Option("--sheet", metavar="NAME", rich_help_panel=TABLE, help="The sheet of a workbook.")
]
DecimalComma = Annotated[
    bool, typer.Option("--decimal-comma", rich_help_panel=TABLE, help="Numbers to index are written as 1.234,5.")
]
TimeZone = Annotated[
    str | None,
    typer.Option(
        "--time-zone", metavar="NAME", rich_help_panel=TABLE, help="The zone of datetimes to index that have none."
    ),
]

app = typer.Typer()


@app.command(
    "import",
    rich_help_panel="Records",
    epilog=examples(
        "ringhold import all.jsonl",
        "ringhold import all.jsonl --resume",
        "ringhold import cities.csv --key country --key name --index people:number",
        "zcat users.json.gz | ringhold import - --key id --prefix user/",
    ),
)
@with_client_options
def import_file(
    options: ClientOptions,
    file: Annotated[
        str,
        typer.Argument(metavar="FILE", help="A JSON, CSV, Parquet or xlsx file. `-` is stdin.", show_default=False),
    ],
    key: KeyFields = None,
    index: IndexFields = None,
    prefix: AddedPrefix = None,
    trim: Trim = False,
    quotes: QuoteStyle = None,
    sheet: Sheet = None,
    decimal_comma: DecimalComma = False,
    time_zone: TimeZone = None,
    form: Annotated[
        Format | None,
        typer.Option("--format", metavar="FORMAT", help="jsonl, json, csv, parquet or xlsx, if FILE does not say."),
    ] = None,
    encoding: Annotated[
        str | None,
        typer.Option(metavar="NAME", help="Text encoding, such as windows-1252. UTF-8 and UTF-16 are detected."),
    ] = None,
    bad_lines_max: Annotated[
        int, typer.Option("--bad-lines-max", metavar="N", min=1, help="Stop after N bad lines.")
    ] = 20,
    resume: Annotated[bool, typer.Option("--resume", help="Continue an import that was interrupted.")] = False,
) -> None:
    """Import an export, or the rows of any table.

    With --key, the value of each record is its row as JSON. Bad lines are reported on stderr and skipped, and the exit
    code is then 1. It is safe to repeat an import.
    """
    from ...bulk.import_run import ImportRun
    from ...bulk.layout import FileLayout

    if os.path.isdir(file):
        raise CommandFailed(f"{file} is a folder: import each file in it")
    layout = FileLayout(
        format_of(file, form),
        keys=list(dict.fromkeys(key or [])),
        indexes=list(dict.fromkeys(index or [])),
        encoding=encoding,
        prefix=as_bytes(prefix or ""),
        trim=trim,
        quotes=quotes,
        sheet=sheet,
        decimal_comma=decimal_comma,
        time_zone=time_zone,
    )
    check_layout(layout)
    with rare_collections(), open_input(file) as source, options.connect() as client:
        run = ImportRun(client=client, file=file, source=source, layout=layout, bad_lines_max=bad_lines_max)
        if resume:
            run.resume()
        counts = run.run()
    options.show(import_view(counts))
    if counts.bad_lines:
        raise typer.Exit(ExitCode.FAILURE)


def import_view(counts: "ImportCounts") -> OutputView:
    stored, replaced, bad = counts
    rows = f"{stored} rows as " if replaced else ""
    records = count_text(stored - replaced, "record") if stored else "0 records"
    return OutputView(
        table=lambda: styled(f"imported {rows}{records}, {count_text(bad, 'bad line') if bad else '0 bad lines'}"),
        json=lambda: {"imported": stored, "bad_lines": bad, "replaced": replaced},
        plain=lambda: b"%d\n" % stored,
    )


def check_layout(layout: "FileLayout") -> None:
    """Raises CommandFailed for an option that is invalid or would have no effect."""
    for_tables = {
        "--index": layout.indexes,
        "--prefix": layout.prefix,
        "--trim": layout.trim,
        "--decimal-comma": layout.decimal_comma,
        "--time-zone": layout.time_zone,
        "a workbook": layout.form is Format.XLSX,
    }
    for name in (name for name, is_given in for_tables.items() if is_given and not layout.keys):
        raise CommandFailed(f"{name} needs --key: without it, FILE is an export and is stored as it is", ExitCode.USAGE)
    if layout.quotes and layout.form is not Format.CSV:
        raise CommandFailed("--quotes is for CSV files", ExitCode.USAGE)
    if layout.sheet is not None and layout.form is not Format.XLSX:
        raise CommandFailed("--sheet is for xlsx files", ExitCode.USAGE)
    try:
        io.TextIOWrapper(io.BytesIO(), layout.encoding or "utf-8").close()
    except LookupError as error:
        raise CommandFailed(f"unknown encoding: {layout.encoding}", ExitCode.USAGE) from error
    try:
        if layout.time_zone:
            ZoneInfo(layout.time_zone)
    except (LookupError, ValueError, OSError) as error:
        advice = "write a name like UTC or Europe/Paris; a system without such names needs the package tzdata"
        raise CommandFailed(f"unknown time zone {layout.time_zone}: {advice}", ExitCode.USAGE) from error
