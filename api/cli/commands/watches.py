"""`watch`: prints the changes of records as they happen."""

from pathlib import Path
from typing import Annotated

from ringhold.core.language.arguments import NoDefault

from ...views.errors import UsageError
from ...views.index_values import leading_values, query_value
from ..declarations import Commands, argument, option
from ..options import ClientOptions, as_bytes
from .queries import Leading, ValueType
from .records import PANEL, KeyPrefix

app = Commands(PANEL)


@app.subcommand(
    "watch",
    "ringhold watch greeting",
    "ringhold watch --prefix config/ --previous -o json",
    "ringhold watch --prefix config/ --present",
    "ringhold watch --index state queued --limit 1",
    "ringhold watch --prefix orders/ --resume-file orders.position",
)
def watch_records(
    options: ClientOptions,
    key: Annotated[str | None, argument("KEY", "Watch this key.")] = None,
    *,
    prefix: KeyPrefix = None,
    index: Annotated[
        tuple[str, str] | None, option("--index INDEX VALUE", "Select the records with this index entry.")
    ] = None,
    kind: ValueType = None,
    leading: Leading = None,
    previous: Annotated[bool, option("--previous", "Also show the record before each change.")] = False,
    present: Annotated[bool, option("--present", "Begin with the records that exist.")] = False,
    limit: Annotated[int | None, option("--limit N", "Exit after N changes.", min=0)] = None,
    resume: Annotated[
        str | None, option("--resume TOKEN", "Continue after the change with this token in `-o json`.")
    ] = None,
    resume_file: Annotated[
        Path | None, option("--resume-file FILE", "Keep the token in FILE, and continue there if it exists.")
    ] = None,
) -> None:
    """Print one line for each change of records, until Ctrl-C.

    Give a KEY, a prefix or an index entry. If omitted, watches all records. The changes of a key are in order. The
    watch continues by itself when nodes fail.

    `--resume-file` is written once a second and on exit, so the last second of changes may be repeated after a kill.
    With `--limit 0`, the command only creates the file.
    """
    from ..change_stream import parse_watch_token, print_changes, stored_token

    if (key, prefix, index).count(None) < 2:
        raise UsageError("give either a KEY, or --prefix, or --index")
    if kind is not None and index is None:
        raise UsageError("--type needs --index")
    if leading is not None and index is None:
        raise UsageError("--leading needs --index")
    if resume is not None and resume_file is not None:
        raise UsageError("give either --resume or --resume-file")
    token = stored_token(resume_file) if resume is None else parse_watch_token(resume)
    entry = None
    if index:
        before, value = leading_values(leading), query_value(kind, index[1])
        entry = index[0], (*before, value) if before else value
    with (
        options.connect() as client,
        client.watch(
            NoDefault.NO_DEFAULT if key is None else as_bytes(key),
            prefix=None if prefix is None else as_bytes(prefix),
            index=entry,
            token=token,
            with_previous=previous,
            with_present=present,
        ) as watch,
    ):
        print_changes(watch, options.output, limit, resume_file)
