"""`patch-first`: changes some fields of the first record that matches a filter, as to take a job from a queue."""

from typing import Annotated

from ..declarations import Commands, argument, option
from ..errors import CommandFailed, ExitCode
from ..index_hints import warnings_as_notes
from ..options import ClientOptions
from ..parsers import RecordCommand
from ..views.records import record_view
from .patches import EditFlags, merge_of
from .planned_queries import KeyOptions
from .records import PANEL

app = Commands(PANEL)


@app.subcommand(
    "patch-first",
    """ringhold patch-first '{"state": "open"}' '{"state": "taken"}' --prefix job/ --order-by created""",
    cls=RecordCommand,
)
def patch_first(
    options: ClientOptions,
    wanted: Annotated[str, argument("FILTER", "A JSON filter. `{}` selects all records under the prefix.")],
    fields: Annotated[
        str | None, argument("FIELDS", "A JSON object to merge. `-` reads it from stdin, `@path` from a file.")
    ] = None,
    *,
    selected: KeyOptions,
    order_by: Annotated[
        list[str] | None, option("--order-by FIELD", "Sort by a field, such as `created` or `-created`. Repeatable.")
    ] = None,
    skip_locked: Annotated[bool, option("--skip-locked", "Skip the matches that other calls are patching.")] = False,
    edits: EditFlags,
) -> None:
    """Patch the first record that matches a filter, and show it.

    See `patch` for the changes. The exit code is 3 if no record matches.
    """
    merge = merge_of(fields, edits)
    with options.connect() as client, warnings_as_notes():
        matches = client.query(wanted, order_by=order_by, **selected.arguments())
        record = matches.patch_first(merge, skip_locked=skip_locked, **edits.arguments())
    if record is None:
        raise CommandFailed("no record matches", ExitCode.NOT_FOUND)
    options.show(record_view(record))
