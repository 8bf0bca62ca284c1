"""`patch-matches`: changes some fields of all records that match a filter."""

from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

from ...errors import PartlyPatched
from ..declarations import Commands, argument, option
from ..errors import CommandFailed, print_note
from ..index_hints import warnings_as_notes
from ..options import ClientOptions
from ..output import count_text, number_view, printable
from ..parsers import RecordCommand
from .patches import EditFlags, merge_of
from .planned_queries import KeyOptions
from .records import PANEL, confirm_or_fail

if TYPE_CHECKING:
    from ...client import Client, PatchProgress

app = Commands(PANEL)


class Guards(NamedTuple):
    """The options that guard against a mistake, or against patching twice."""

    dry_run: Annotated[bool, option("--dry-run", "Only count the selected records.")] = False
    yes: Annotated[bool, option("--yes -y", "Patch the selected records without asking.")] = False
    resume: Annotated[str | None, option("--resume TOKEN", "Continue the same command after it has stopped.")] = None


@app.subcommand(
    "patch-matches",
    """ringhold patch-matches '{"status": "open"}' '{"status": "late"}' --prefix order/ --add reminders=1""",
    """ringhold patch-matches '{"tags": "old"}' --prefix order/ --allow-scan --set-ttl 30d --dry-run""",
    cls=RecordCommand,
)
def patch_matches(
    options: ClientOptions,
    wanted: Annotated[str, argument("FILTER", "A JSON filter. `{}` selects all records under the prefix.")],
    fields: Annotated[
        str | None, argument("FIELDS", "A JSON object to merge. `-` reads it from stdin, `@path` from a file.")
    ] = None,
    *,
    selected: KeyOptions,
    edits: EditFlags,
    guards: Guards,
) -> None:
    """Patch every record that matches a filter, once each.

    The command counts the matches and asks for confirmation. See `patch` for the possible changes. Records that can't
    be patched are listed on stderr, and the exit code is then 1.
    """
    dry_run, yes, resume = guards
    merge = merge_of(fields, edits)
    given = {**selected.arguments(), **edits.arguments()}
    with options.connect() as client, warnings_as_notes():
        if dry_run or not (yes or resume is not None):
            count = client.patch_matches(wanted, merge, dry_run=True, **given)
            if dry_run or not count:
                text = f"{'would patch' if dry_run else 'patched'} {count_text(count, 'record')}"
                options.show(number_view(count, text, {"count": count} if dry_run else {"patched": 0, "refused": 0}))
                return
            confirm_or_fail(f"Patch {count_text(count, 'record')}?", "nothing was patched")
        done = patch_all(client, wanted, merge, given, resume)
    text = f"patched {count_text(done.patched, 'record')}"
    options.show(number_view(done.patched, text, {"patched": done.patched, "refused": done.refused}))
    if done.refused:
        raise CommandFailed(f"{count_text(done.refused, 'record')} refused the patch")


def patch_all(
    client: "Client", wanted: str, merge: bytes | None, given: dict[str, Any], resume: str | None
) -> "PatchProgress":
    """If it stops early, it prints how to continue: running the command anew would patch some records twice."""
    from ...client import PatchProgress

    latest = [PatchProgress(0, 0, resume)]

    def keep(progress: PatchProgress) -> None:
        latest[0] = progress

    def report(key: bytes, error: Exception) -> None:
        print_note(f"{printable(key)} is not patched: {error}")

    try:
        client.patch_matches(wanted, merge, resume_token=resume, on_progress=keep, on_refused=report, **given)
    except (PartlyPatched, KeyboardInterrupt) as error:
        token = error.resume_token if isinstance(error, PartlyPatched) else latest[0].resume_token
        if token:
            print_note(f"to continue within five minutes, repeat the command with: --resume={token}")
        raise
    return latest[0]
