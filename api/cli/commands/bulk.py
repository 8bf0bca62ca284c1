"""`import` and `export`, which run api/bulk with a progress bar. See docs/guide/import-and-export.md."""

import gc
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Annotated

import typer

from ... import bulk
from ...bulk.formats import EXPORT_FORMATS, STANDARD_STREAM, Format, Quotes, format_of
from ..errors import CommandFailed, ExitCode, error_message, exit_code_of, print_note
from ..options import ClientOptions, as_bytes, examples, open_input, optional_bytes, with_client_options
from ..output import OutputView, count_text, size_text
from ..views.records import number_view
from .records import KeyEnd, KeyPrefix, KeyStart, check_key_range

PROBLEM_CHARACTERS_MAX = 300
YOUNG_OBJECTS_MAX = 100_000
"""More than the records of an import or an export have at a time. They have no cycles, and need no collection."""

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
    from ..progress import file_progress

    if os.path.isdir(file):
        raise CommandFailed(f"{file} is a folder: import each file in it")
    layout = bulk.FileLayout(
        form,
        keys=key or [],
        indexes=index or [],
        encoding=encoding,
        prefix=as_bytes(prefix or ""),
        trim=trim,
        quotes=quotes,
        sheet=sheet,
        decimal_comma=decimal_comma,
        time_zone=time_zone,
    )
    stop = bulk.ImportStop(lambda: print_note("storing the lines read so far; press Ctrl-C again to stop immediately"))
    with running_bulk() as stack:
        layout = layout.checked(file)
        source, client = stack.enter_context(open_input(file)), stack.enter_context(options.connect())
        events = bulk.ImportEvents(
            progress=stack.enter_context(file_progress(source)),
            bad_line=lambda row: print_note(
                f"line {row.line}: {' '.join(row.problem[:PROBLEM_CHARACTERS_MAX].split())}"
            ),
            warning=lambda text: print_note(f"warning: {text}"),
            note=print_note,
        )
        stack.callback(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, stop.handle_signal))
        stored, replaced, bad = bulk.import_file(
            client, source, layout, resume=resume, bad_lines_max=bad_lines_max, events=events, stop=stop
        )
    options.show(import_view(stored, replaced, bad))
    if bad:
        raise typer.Exit(ExitCode.FAILURE)


def import_view(stored: int, replaced: int, bad: int) -> OutputView:
    rows = f"{stored} rows as " if replaced else ""
    records = count_text(stored - replaced, "record") if stored else "0 records"
    sentence = f"imported {rows}{records}, {count_text(bad, 'bad line') if bad else '0 bad lines'}"
    return number_view(stored, sentence, {"imported": stored, "bad_lines": bad, "replaced": replaced})


@app.command(
    "export",
    rich_help_panel="Records",
    epilog=examples(
        "ringhold export all.jsonl",
        "ringhold export users.parquet --prefix user:",
        "ringhold export all.jsonl --resume",
        "ringhold export - | gzip > all.jsonl.gz",
    ),
)
@with_client_options
def export_file(
    options: ClientOptions,
    file: Annotated[
        str,
        typer.Argument(metavar="FILE", help="A .jsonl, .csv or .parquet file. `-` is stdout.", show_default=False),
    ],
    prefix: KeyPrefix = None,
    start: KeyStart = None,
    end: KeyEnd = None,
    form: Annotated[
        Format | None, typer.Option("--format", metavar="FORMAT", help="jsonl, csv or parquet, if FILE does not say.")
    ] = None,
    resume: Annotated[bool, typer.Option("--resume", help="Continue an export that was interrupted.")] = False,
) -> None:
    """Export records, with their index entries and TTLs.

    The records are in no particular order. They are read while the cluster serves, so an export is not a snapshot.
    FILE is created or replaced only when the export is complete.
    """
    from ...bulk.exporting import is_stream
    from ..progress import export_progress

    check_key_range(prefix, start, end)
    keys = {"prefix": optional_bytes(prefix), "start": optional_bytes(start), "end": optional_bytes(end)}
    try:
        with running_bulk() as stack:
            form, stream = format_of(file, form, EXPORT_FORMATS), None
            if file == STANDARD_STREAM or is_stream(file):
                if resume:
                    raise CommandFailed("--resume needs a regular file", ExitCode.USAGE)
                stream = sys.stdout.buffer if file == STANDARD_STREAM else stack.enter_context(open(file, "wb"))  # noqa: SIM115
            is_terminal = stream is not None and stream.isatty()
            if is_terminal and form is Format.PARQUET:
                raise CommandFailed("Parquet is not for a terminal: name a file, or use a pipe", ExitCode.USAGE)
            client = stack.enter_context(options.connect())
            progress = (lambda _: None) if is_terminal else stack.enter_context(export_progress())
            records = bulk.export_file(
                client, stream or file, form=form, resume=resume, on_progress=progress, on_note=print_note, **keys
            ).records
        if stream is None:
            size = os.path.getsize(file)
            sentence = f"exported {count_text(records, 'record')}, {size_text(size)}"
            options.show(number_view(records, sentence, {"exported": records, "bytes": size}))
    except BrokenPipeError:
        raise
    except OSError as error:
        raise CommandFailed(f"can't write {file}: {error.strerror or error}") from error


@contextmanager
def running_bulk() -> Iterator[ExitStack]:
    """Turns the errors of an import or an export into CommandFailed, and makes the garbage collector run less often.

    With Python's default of 700 objects, the collector takes a quarter to a third of the time of the command.
    """
    try:
        with ExitStack() as stack:
            stack.callback(gc.set_threshold, *gc.get_threshold())
            gc.set_threshold(YOUNG_OBJECTS_MAX)
            yield stack
    except bulk.ImportStopped as stopped:
        code = ExitCode.INTERRUPTED if stopped.is_requested else ExitCode.FAILURE
        raise CommandFailed(str(stopped), exit_code_of(stopped.error) if stopped.error else code) from stopped
    except bulk.ExportStopped as stopped:
        message = f"{error_message(stopped.error)}; {stopped.advice}"
        raise CommandFailed(message, exit_code_of(stopped.error)) from stopped
    except bulk.ExportInterrupted as error:
        raise CommandFailed(str(error), ExitCode.INTERRUPTED) from error
    except bulk.BulkError as error:
        code = ExitCode.USAGE if isinstance(error, bulk.InvalidOptions) else ExitCode.FAILURE
        raise CommandFailed(str(error), code) from error
