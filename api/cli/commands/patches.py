"""`patch`, `patch-matches` and `patch-first`: commands that change some fields of JSON records."""

import decimal
import json
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

from ringhold.core.text.durations import NEVER, parse_ttl
from ringhold.core.text.listing import count_text

from ...errors import PartlyPatched
from ...views.errors import CommandFailed, ExitCode, UsageError, print_note
from ...views.output import OutputView, number_view, printable
from ...views.records import record_view
from ..declarations import Commands, argument, option
from ..options import ClientOptions, as_bytes, read_input
from ..parsers import RecordCommand
from .planned_queries import KeyOptions
from .records import PANEL, Key, Ttl, WriteConditions, confirm_or_fail

if TYPE_CHECKING:
    from ringhold.core.language.documents.edit_arguments import JsonText

    from ...client import Client, PatchProgress

app = Commands(PANEL)


class EditFlags(NamedTuple):
    """The options that change fields at dotted paths, or the TTL."""

    add: Annotated[list[str] | None, option("--add PATH=NUMBER", "Add to the number at a dotted path.")] = None
    append: Annotated[list[str] | None, option("--append PATH=JSON", "Append a value to a list.")] = None
    add_missing: Annotated[
        list[str] | None, option("--add-missing PATH=JSON", "Append a value unless the list has it.")
    ] = None
    remove: Annotated[list[str] | None, option("--remove PATH=JSON", "Remove a value from a list.")] = None
    remove_where: Annotated[
        list[str] | None, option("--remove-where PATH=FILTER", "Remove the elements that match a filter.")
    ] = None
    minimum: Annotated[
        list[str] | None, option("--min PATH=JSON", "Store the value if it is less than the current one.")
    ] = None
    maximum: Annotated[
        list[str] | None, option("--max PATH=JSON", "Store the value if it is greater than the current one.")
    ] = None
    set_ttl: Annotated[str | None, option("--set-ttl TIME", f"Replace the TTL, or remove it with `{NEVER}`.")] = None
    literal_names: Annotated[bool, option("--literal-names", "Store names such as `$set` or `a.b` as fields.")] = False

    def arguments(self) -> dict[str, Any]:
        """The given options as keyword arguments for the client. Raises UsageError."""
        arguments: dict[str, Any] = {
            "add": sums_of(self.add or ()),
            "append": lists_of("--append", self.append or ()),
            "add_missing": lists_of("--add-missing", self.add_missing or ()),
            "remove": lists_of("--remove", self.remove or ()),
            "remove_where": operands_of("--remove-where", self.remove_where or ()),
            "minimum": operands_of("--min", self.minimum or ()),
            "maximum": operands_of("--max", self.maximum or ()),
            "literal_names": self.literal_names,
        }
        arguments = {name: operands for name, operands in arguments.items() if operands}
        if self.set_ttl is not None:
            arguments |= {"ttl": parse_ttl(self.set_ttl), "keep_ttl": False}
        return arguments


@app.subcommand(
    "patch",
    """ringhold patch order/17 '{"status": "paid"}' --add total=5""",
    """ringhold patch order/17 '{"note": null}' --show""",
    """ringhold patch order/17 --add-missing 'tags="gift"' --max score=7 --set-ttl 30d""",
    """ringhold patch order/17 '{"status": "closed"}' --if-matches '{"status": "open"}'""",
    "ringhold patch stats --add orders.paid=1 --upsert",
    cls=RecordCommand,
)
def patch_record(
    options: ClientOptions,
    key: Key,
    fields: Annotated[
        str | None, argument("FIELDS", "A JSON object to merge. `-` reads it from stdin, `@path` from a file.")
    ] = None,
    *,
    edits: EditFlags,
    upsert: Annotated[bool, option("--upsert", "Create the record if it is missing, with the given `--ttl`.")] = False,
    ttl: Ttl = NEVER,
    conditions: WriteConditions,
    if_matches: Annotated[str | None, option("--if-matches FILTER", "Only if the record matches this filter.")] = None,
    show: Annotated[bool, option("--show", "Show the new record.")] = False,
) -> None:
    """Change some fields of a JSON record in one atomic step.

    FIELDS is a JSON Merge Patch (RFC 7396): objects are merged, and null removes a field. The options with a PATH are
    repeatable, and a string in their JSON needs double quotes. The record keeps its TTL and its explicit index entries.
    The exit code is 3 if the key does not exist, and 6 if a condition is not met.
    """
    given: Any = with_edits({**conditions.arguments(ttl), "upsert": upsert, "if_matches": if_matches}, edits)
    name = as_bytes(key)
    merge = merge_of(fields, edits)
    with options.connect() as client:
        if show:
            options.show(record_view(client.patch(name, merge, return_record=True, **given)))
        else:
            options.show(patch_view(name, client.patch(name, merge, **given)))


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
    with options.connect() as client:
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
    """Patch the matches. If that stops early, print how to continue: a new run would patch some records twice."""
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
    with options.connect() as client:
        matches = client.query(wanted, order_by=order_by, **selected.arguments())
        record = matches.patch_first(merge, skip_locked=skip_locked, **edits.arguments())
    if record is None:
        raise CommandFailed("no record matches", ExitCode.NOT_FOUND)
    options.show(record_view(record))


def merge_of(fields: str | None, edits: EditFlags) -> bytes | None:
    """The JSON of the argument FIELDS. Raises UsageError if the patch is empty."""
    if fields is None:
        if not any(edits._replace(literal_names=False)):
            raise UsageError("give the fields to change as a JSON object, or --add PATH=NUMBER, --append and the like")
        return None
    is_file = fields == "-" or fields[:1] == "@"
    return read_input(fields.removeprefix("@"), "the patch") if is_file else as_bytes(fields)


def with_edits(arguments: dict[str, Any], edits: EditFlags) -> dict[str, Any]:
    """The client's arguments with those of the edits added. Raises UsageError."""
    if arguments["ttl"] is not None and edits.set_ttl is not None:
        raise UsageError("give only one of --ttl and --set-ttl")
    return arguments | edits.arguments()


def paths_and_json(flag: str, words: Iterable[str]) -> Iterator[tuple[str, "JsonText"]]:
    """Split each PATH=JSON at its first `=`. Raises UsageError."""
    from ringhold.core.language.documents.edit_arguments import JsonText  # here, because the help needs no client

    for word in words:
        path, _, text = word.partition("=")
        try:
            json.loads(text)
        except ValueError, RecursionError:
            raise UsageError(f"{flag} takes PATH=JSON, such as n=5 or 'tags=\"new\"', not {word!r}") from None
        yield path, JsonText(as_bytes(text))


def lists_of(flag: str, words: Iterable[str]) -> dict[str, list["JsonText"]]:
    lists: dict[str, list[JsonText]] = {}
    for path, value in paths_and_json(flag, words):
        lists.setdefault(path, []).append(value)
    return lists


def operands_of(flag: str, words: Iterable[str]) -> dict[str, "JsonText"]:
    operands: dict[str, JsonText] = {}
    for path, value in paths_and_json(flag, words):
        if path in operands:
            raise UsageError(f"{flag} names {path!r} twice")
        operands[path] = value
    return operands


def sums_of(words: Iterable[str]) -> dict[str, decimal.Decimal | str]:
    """The amounts of `--add` by path. Raises UsageError.

    >>> sums_of(["total=5", "a.b=-0.10"])
    {'total': Decimal('5'), 'a.b': Decimal('-0.10')}
    """
    sums: dict[str, decimal.Decimal | str] = {}
    for word in words:
        path, _, number = word.rpartition("=")
        if path in sums:
            raise UsageError(f"--add names {path!r} twice")
        try:
            is_text = len(number) > 2 and number[0] == number[-1] == '"'
            # Validates a quoted number too; without a path, "" is invalid.
            amount = decimal.Decimal((number[1:-1] if is_text else number) if path else "")
            sums[path] = number[1:-1] if is_text else amount
        except decimal.InvalidOperation as error:
            raise UsageError(f"--add takes PATH=NUMBER, such as total=5, not {word!r}") from error
    return sums


def patch_view(key: bytes, version: int) -> OutputView:
    return number_view(version, f"patched {printable(key)} to version {version}", {"key": key, "version": version})
