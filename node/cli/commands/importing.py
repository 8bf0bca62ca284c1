"""`import`: stores the rows of a file, and reports those that it can't store. See docs/guide/import-and-export.md."""

import io
from typing import Annotated

import typer

from ..bulk.formats import Format, format_of
from ..bulk.garbage import rare_collections
from ..errors import CommandFailed, ExitCode
from ..options import ClientOptions, examples, open_input, with_client_options
from ..output import OutputView, styled

app = typer.Typer()


@app.command(
    "import",
    rich_help_panel="Records",
    epilog=examples(
        "ringhold import all.jsonl",
        "ringhold import all.jsonl --resume",
        "ringhold import cities.csv --key name --index country --index region",
        "zcat users.jsonl.gz | ringhold import - --key id --index tags",
    ),
)
@with_client_options
def import_file(
    options: ClientOptions,
    file: Annotated[
        str,
        typer.Argument(metavar="FILE", help="A .jsonl, .csv or .parquet file. `-` is stdin.", show_default=False),
    ],
    key: Annotated[
        str | None, typer.Option("--key", metavar="FIELD", help="Field with the key, if FILE is not an export.")
    ] = None,
    index: Annotated[
        list[str] | None, typer.Option("--index", metavar="FIELD", help="With --key: field to index. Repeatable.")
    ] = None,
    form: Annotated[
        Format | None, typer.Option("--format", metavar="FORMAT", help="jsonl, csv or parquet, if FILE does not say.")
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
    from ..bulk.import_run import ImportRun
    from ..bulk.reading import FileLayout

    if index and key is None:
        raise CommandFailed("--index needs --key: an export has its own index entries", ExitCode.USAGE)
    check_encoding(encoding)
    layout = FileLayout(format_of(file, form), key, list(dict.fromkeys(index or [])), encoding)
    with rare_collections(), open_input(file) as source, options.connect() as client:
        run = ImportRun(client=client, file=file, source=source, layout=layout, bad_lines_max=bad_lines_max)
        if resume:
            run.resume()
        end = run.run()
    options.show(import_view(end.stored, end.bad_lines))
    if end.bad_lines:
        raise typer.Exit(ExitCode.FAILURE)


def import_view(imported: int, bad: int) -> OutputView:
    return OutputView(
        table=lambda: styled(f"imported {imported} records, {bad} bad lines"),
        json=lambda: {"imported": imported, "bad_lines": bad},
        plain=lambda: b"%d\n" % imported,
    )


def check_encoding(encoding: str | None) -> None:
    try:
        io.TextIOWrapper(io.BytesIO(), encoding or "utf-8").close()
    except LookupError as error:
        raise CommandFailed(f"unknown encoding: {encoding}", ExitCode.USAGE) from error
