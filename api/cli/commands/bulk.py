"""`import` and `export`, which run api/bulk with a progress bar. See docs/guide/import-and-export.md."""

import gc
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Annotated, NamedTuple

from ringhold.core.text.listing import count_text

from ... import bulk
from ...bulk.formats import EXPORT_FORMATS, STANDARD_STREAM, ExtendedJson, Format, Quotes, format_of
from ...views.errors import CommandFailed, ExitCode, UsageError, error_message, exit_code_of, print_note
from ...views.output import number_view, size_text
from ..declarations import Commands, argument, option
from ..options import ClientOptions, as_bytes, open_input
from ..process import deferred_interrupt
from .records import PANEL, KeySelection

PROBLEM_CHARACTERS_MAX = 300
YOUNG_OBJECTS_MAX = 100_000
"""The garbage collector's threshold. It exceeds the objects of the records in flight, which have no cycles."""

table_option = partial(option, rich_help_panel="Any table")


class TableOptions(NamedTuple):
    """The options that make records of the rows of a table. They are fields of `FileLayout`."""

    keys: Annotated[
        list[str] | None,
        table_option(
            "--key FIELD", "Field or dotted path with the key, if FILE is not an export. Several are joined with `/`."
        ),
    ] = None
    number_rows: Annotated[
        bool, table_option("--number-rows", "Use the number of each row as its key, if no field identifies it.")
    ] = False
    indexes: Annotated[
        list[str] | None,
        table_option(
            "--index FIELD[:TYPE]", "Field to index, as text or as a number, bool, date, datetime or uuid. Repeatable."
        ),
    ] = None
    prefix: Annotated[str | None, table_option("--prefix TEXT", "Put this before each key.")] = None
    trim: Annotated[bool, table_option("--trim", "Remove spaces around cells, keys and index values.")] = False
    delimiter: Annotated[
        str | None, table_option("--delimiter CHAR", "The character between CSV cells, or `tab`, if it is ambiguous.")
    ] = None
    columns: Annotated[
        str | None,
        table_option("--columns NAME,…", "The names of the columns, for a CSV file or a sheet without a header."),
    ] = None
    header_line: Annotated[
        int | None, table_option("--header-line N", "The line with the names of the columns, if it is not evident.")
    ] = None
    quotes: Annotated[
        Quotes | None,
        table_option(
            "--quotes STYLE",
            "Quotes in CSV: double (RFC 4180), backslash (Spark), or none if they are part of the text.",
        ),
    ] = None
    sheet: Annotated[str | None, table_option("--sheet NAME", "The sheet of a workbook.")] = None
    decimal_comma: Annotated[bool, table_option("--decimal-comma", "Numbers are written as 1.234,5.")] = False
    decimal_point: Annotated[bool, table_option("--decimal-point", "Numbers are written as 1,234.5.")] = False
    time_zone: Annotated[str | None, table_option("--time-zone NAME", "The zone of datetimes that have none.")] = None
    types: Annotated[
        list[str] | None,
        table_option(
            "--type COLUMN:TYPE",  # the example avoids `:date:`, which Rich shows as an emoji
            "Store a CSV column as text, number, bool, date or datetime. A format may follow: `at:datetime:%d/%m/%Y`.",
        ),
    ] = None
    infer_types: Annotated[
        bool, table_option("--infer-types", "Find the CSV columns with numbers or booleans. `007` stays text.")
    ] = False
    nulls: Annotated[
        list[str] | None, table_option("--null TEXT", "Store CSV cells with this text as null. Repeatable.")
    ] = None
    extended_json: Annotated[
        ExtendedJson | None,
        table_option("--extended-json MODE", "For mongoexport: convert its objects to plain JSON, or keep them."),
    ] = None


app = Commands(PANEL)


@app.subcommand(
    "import",
    "ringhold import all.jsonl",
    "ringhold import all.jsonl --resume",
    "ringhold import prices.csv --key sku --prefix price/ --overwrite",
    "ringhold import cities.csv --key country --key name --index people:number",
    "ringhold import readings.csv --number-rows --prefix readings/2026/",
    "ringhold import towns.csv --delimiter ';' --columns name,area --key name",
    "zcat users.json.gz | ringhold import - --key id --prefix user/",
)
def import_file(
    options: ClientOptions,
    file: Annotated[str, argument("FILE", "A JSON, CSV, Parquet or xlsx file. `-` is stdin.")],
    *,
    table: TableOptions,
    form: Annotated[
        Format | None, option("--format FORMAT", "jsonl, json, csv, parquet or xlsx, overriding the extension.")
    ] = None,
    encoding: Annotated[
        str | None, option("--encoding NAME", "Text encoding, such as windows-1252. UTF-8 and UTF-16 are detected.")
    ] = None,
    bad_lines_max: Annotated[int, option("--bad-lines-max N", "Stop after N bad lines.", min=1)] = 20,
    overwrite: Annotated[
        bool, option("--overwrite", "Replace records that differ from their rows, instead of failing.")
    ] = False,
    allow_repeated_keys: Annotated[
        bool, option("--allow-repeated-keys", "With --overwrite, keep the last of several rows with the same key.")
    ] = False,
    resume: Annotated[bool, option("--resume", "Continue an import that was interrupted.")] = False,
) -> None:
    """Import an export, or the rows of any table.

    With --key or --number-rows, the value of each record is its row as JSON. The exit code is 0 only if every row is
    stored or has expired. Bad lines are reported on stderr and skipped. Without --overwrite, they include each row
    whose key has a record with another value or other index entries. They and repeated keys give the exit code 1, or
    6 if the only bad lines are duplicates in a unique index. It is safe to repeat an import.
    """
    from ..progress import file_progress

    if os.path.isdir(file):
        raise CommandFailed(f"{file} is a directory: import each file in it")
    given = table._asdict()
    given |= {name: getattr(table, name) or [] for name in ("keys", "indexes", "types", "nulls")}
    given |= {"prefix": as_bytes(table.prefix or ""), "columns": names_in(table.columns)}
    layout = bulk.FileLayout(form, encoding=encoding, **given)
    stop = bulk.ImportStop(lambda: print_note("storing the lines read so far; press Ctrl-C again to stop immediately"))

    def show_bad_line(row: bulk.BadRow) -> None:
        print_note(f"line {row.line}: {' '.join(row.problem[:PROBLEM_CHARACTERS_MAX].split())}")

    with deferred_interrupt(lambda: stop.requests > 0), running_bulk() as stack:
        layout = layout.checked(file)
        source, client = stack.enter_context(open_input(file)), stack.enter_context(options.connect())
        events = bulk.ImportEvents(
            progress=stack.enter_context(file_progress(source)),
            bad_line=show_bad_line,
            warning=lambda text: print_note(f"warning: {text}"),
            note=print_note,
        )
        stack.callback(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, stop.handle_signal))
        try:
            counts = bulk.import_file(
                client,
                source,
                layout,
                resume=resume,
                bad_lines_max=bad_lines_max,
                overwrite=overwrite,
                allow_repeated_keys=allow_repeated_keys,
                events=events,
                stop=stop,
            )
        except bulk.ImportStopped as stopped:
            if stopped.counts is not None:
                stack.close()  # removes the progress bar
                show_counts(options, stopped.counts)
            raise
    show_counts(options, counts)


def show_counts(options: ClientOptions, counts: bulk.ImportCounts) -> None:
    (stored, replaced, bad), expired = counts, counts.expired
    rows = f"{stored} rows as " if replaced else ""
    records = count_text(stored - replaced, "record") if stored else "0 records"
    sentence = f"imported {rows}{records}, {count_text(bad, 'bad line') if bad else '0 bad lines'}"
    fields = {"imported": stored, "bad_lines": bad, "replaced": replaced, "expired": expired}
    options.show(number_view(stored, f"{sentence}, {expired} expired" if expired else sentence, fields))


def names_in(columns: str | None) -> list[str]:
    """The names in the argument of `--columns`, which is a line of CSV. Raises UsageError.

    >>> names_in('town, "area, km2"')
    ['town', 'area, km2']
    """
    import csv

    if columns is None:
        return []
    try:
        names = next(csv.reader([columns], skipinitialspace=True, strict=True))
    except csv.Error as error:
        raise UsageError("--columns is a list like id,name; write a name that has a comma in double quotes") from error
    return [name.strip() for name in names or [""]]


@app.subcommand(
    "export",
    "ringhold export all.jsonl",
    "ringhold export users.parquet --prefix user:",
    "ringhold export all.jsonl --resume",
    "ringhold export - | gzip > all.jsonl.gz",
)
def export_file(
    options: ClientOptions,
    file: Annotated[str, argument("FILE", "A .jsonl, .csv or .parquet file. `-` is stdout.")],
    *,
    selection: KeySelection,
    form: Annotated[
        Format | None, option("--format FORMAT", "jsonl, csv or parquet, overriding the extension.")
    ] = None,
    resume: Annotated[bool, option("--resume", "Continue an export that was interrupted.")] = False,
    consistent: Annotated[
        bool, option("--consistent/--no-consistent", "Read one snapshot, or the records as they change.")
    ] = True,
) -> None:
    """Export records, with their index entries and TTLs.

    The records come from one snapshot, in no particular order. --no-consistent needs only the permission to read them,
    but may copy part of a transaction. FILE gets the mode 0600, and is replaced only when the export is complete.
    """
    from ...bulk.exporting import is_stream
    from ..progress import export_progress

    keys = selection.arguments()
    try:
        with running_bulk() as stack:
            form, stream = format_of(file, form, EXPORT_FORMATS), None
            if file == STANDARD_STREAM or is_stream(file):
                if resume:
                    raise UsageError("--resume needs a regular file")
                stream = sys.stdout.buffer if file == STANDARD_STREAM else stack.enter_context(open(file, "wb"))  # noqa: SIM115
            is_terminal = stream is not None and stream.isatty()
            if is_terminal and form is Format.PARQUET:
                raise UsageError("Parquet is not for a terminal: name a file, or use a pipe")
            client = stack.enter_context(options.connect())
            progress = (lambda _: None) if is_terminal else stack.enter_context(export_progress())
            records = bulk.export_file(
                client,
                stream or file,
                form=form,
                resume=resume,
                consistent=consistent,
                on_progress=progress,
                on_note=print_note,
                **keys,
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
        failure = ExitCode.CONDITION_NOT_MET if stopped.is_for_duplicates else ExitCode.FAILURE
        code = ExitCode.INTERRUPTED if stopped.is_requested else failure
        raise CommandFailed(str(stopped), exit_code_of(stopped.error) if stopped.error else code) from stopped
    except bulk.ExportStopped as stopped:
        message = f"{error_message(stopped.error)}; {stopped.advice}"
        raise CommandFailed(message, exit_code_of(stopped.error)) from stopped
    except bulk.ExportInterrupted as error:
        raise CommandFailed(str(error), ExitCode.INTERRUPTED) from error
    except bulk.BulkError as error:
        code = ExitCode.USAGE if isinstance(error, bulk.InvalidOptions) else ExitCode.FAILURE
        raise CommandFailed(str(error), code) from error
