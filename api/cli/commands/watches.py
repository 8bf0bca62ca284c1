"""`watch`: prints the changes of records as they happen."""

from pathlib import Path
from typing import Annotated

import typer

from ..errors import CommandFailed, ExitCode
from ..index_values import query_value
from ..options import ClientOptions, as_bytes, examples, optional_bytes, with_client_options
from .queries import ValueType
from .records import PANEL, KeyPrefix

app = typer.Typer()


@app.command(
    "watch",
    rich_help_panel=PANEL,
    epilog=examples(
        "ringhold watch greeting",
        "ringhold watch --prefix config/ --previous -o json",
        "ringhold watch --prefix config/ --present",
        "ringhold watch --index state queued --limit 1",
        "ringhold watch --prefix orders/ --resume-file orders.position",
    ),
)
@with_client_options
def watch_records(
    options: ClientOptions,
    key: Annotated[str | None, typer.Argument(metavar="KEY", help="Watch this key.", show_default=False)] = None,
    prefix: KeyPrefix = None,
    index: Annotated[
        tuple[str, str] | None,
        typer.Option("--index", metavar="INDEX VALUE", help="Select the records with this index entry."),
    ] = None,
    kind: ValueType = None,
    previous: Annotated[bool, typer.Option("--previous", help="Also show the record before each change.")] = False,
    present: Annotated[bool, typer.Option("--present", help="Begin with the records that exist.")] = False,
    limit: Annotated[int | None, typer.Option(metavar="N", min=0, help="Exit after N changes.")] = None,
    resume: Annotated[
        str | None, typer.Option(metavar="TOKEN", help="Continue after the change with this token in `-o json`.")
    ] = None,
    resume_file: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Keep the token in FILE, and continue there if it exists.")
    ] = None,
) -> None:
    """Print one line for each change of records, until Ctrl-C.

    Give a KEY, a prefix or an index entry. If omitted, watches all records. The changes of a key are in order. The
    watch continues by itself when nodes fail.
    """
    from ...arguments import NoDefault
    from ..change_stream import parse_watch_token, print_changes, stored_token

    if (key, prefix, index).count(None) < 2:
        raise CommandFailed("give either a KEY, or --prefix, or --index", ExitCode.USAGE)
    if kind is not None and index is None:
        raise CommandFailed("--type needs --index", ExitCode.USAGE)
    if resume is not None and resume_file is not None:
        raise CommandFailed("give either --resume or --resume-file", ExitCode.USAGE)
    token = stored_token(resume_file) if resume is None else parse_watch_token(resume)
    value = query_value(kind, index[1] if index else None)
    entry = (index[0], value) if index and value is not None else None
    with (
        options.connect() as client,
        client.watch(
            NoDefault.NO_DEFAULT if key is None else as_bytes(key),
            prefix=optional_bytes(prefix),
            index=entry,
            token=token,
            with_previous=previous,
            with_present=present,
        ) as watch,
    ):
        print_changes(watch, options.output, limit, resume_file)
