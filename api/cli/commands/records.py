"""`set`, `get`, `delete`, `incr`, `touch` and `resolve`: commands for records by their keys, with their views."""

import sys
from datetime import timedelta
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

import typer

from ringhold.core.language.documents.json_forms import TypeName
from ringhold.core.language.keys import key_after
from ringhold.core.text.durations import NEVER, parse_ttl
from ringhold.core.text.escaping import escaped
from ringhold.core.text.listing import count_text

from ...errors import format_key
from ...views.errors import CommandFailed, ExitCode, UsageError
from ...views.index_values import indexes_of
from ...views.output import (
    OutputFormat,
    OutputView,
    json_line,
    number_view,
    printable,
    show_table,
    styled,
    write_stdout,
)
from ...views.records import (
    age_line,
    previous_view,
    record_fields,
    record_plain,
    record_view,
    records_table,
    resolution_view,
    ttl_text,
)
from ..declarations import Commands, argument, option
from ..options import ClientOptions, as_bytes, read_input, without_wildcard
from ..parsers import RecordCommand

if TYPE_CHECKING:
    from ringhold.core.language.arguments import Duration

    from ...client import Consistency, Record
    from ...client.operations import IncrementOptions, SetOptions

PANEL = "Records"
ANSWER_BYTES_MAX = 4_096  # of the answer to a question: a line of a terminal

Key = Annotated[str, argument("KEY", "The key of the record.")]
KeyPrefix = Annotated[str | None, option("--prefix P", "Select keys that start with P.")]
Stale = Annotated[bool, option("--stale", "Read from any replica, and report how stale the result may be.")]
Ttl = Annotated[str, option("--ttl TIME", f"Expire after this time: 500ms, 2s, 5m, 1h, 7d, or `{NEVER}`.")]
IfPresent = Annotated[bool, option("--if-present", "Only if the key exists.")]
IfVersion = Annotated[int | None, option("--if-version N", "Only if the record has version N.", min=1)]
Previous = Annotated[bool, option("--previous", "Also show the record before the change.")]


FilterText = Annotated[
    str | None, option("--filter JSON", """Select only JSON records that match, as in `'{"age": {"$gte": 18}}'`.""")
]


class KeySelection(NamedTuple):
    prefix: KeyPrefix = None
    start: Annotated[str | None, option("--from A", "Select keys from A, inclusive.")] = None
    end: Annotated[str | None, option("--to B", "Select keys up to B, exclusive.")] = None
    after: Annotated[str | None, option("--after A", "Select keys from A, exclusive.")] = None

    def arguments(self) -> dict[str, Any]:
        """The selection as keyword arguments for the client. Raises UsageError if there are two selections."""
        given = {name: as_bytes(key) for name, key in self._asdict().items() if key is not None}
        if "prefix" in given and len(given) > 1:
            raise UsageError("give either --prefix, or --from and --to")
        if "after" in given and "start" in given:
            raise UsageError("give only one of --from and --after")
        if "after" in given:
            given["start"] = key_after(given.pop("after"))
        return given


class WriteConditions(NamedTuple):
    if_absent: Annotated[bool, option("--if-absent", "Only if the key does not exist.")] = False
    if_present: IfPresent = False
    if_version: IfVersion = None

    def arguments(self, ttl: str) -> "IncrementOptions":
        """The condition and the TTL as arguments for the client. Raises UsageError if there are several conditions."""
        if_absent, if_present, if_version = self
        if if_absent + if_present + (if_version is not None) > 1:
            raise UsageError("give only one of --if-absent, --if-present and --if-version")
        return {"ttl": parse_ttl(ttl), "if_absent": if_absent, "if_present": if_present, "if_version": if_version}


app = Commands(PANEL)


@app.subcommand(
    "set",
    "ringhold set greeting hello",
    "ringhold set session:9 ada --ttl 5m --if-absent",
    "ringhold set user:7 @user.json --index city=Paris --index tag=new",
    "ringhold set user:8 Ada --typed-index age=number:36",
    "date | ringhold set now -",
    cls=RecordCommand,
)
def set_record(
    options: ClientOptions,
    key: Key,
    value: Annotated[str, argument("VALUE", "The value. `-` reads it from stdin, `@path` from a file.")],
    *,
    index: Annotated[list[str] | None, option("--index NAME=VALUE", "Index entry of the record. Repeatable.")] = None,
    typed_index: Annotated[
        list[str] | None,
        option(
            "--typed-index NAME=TYPE:VALUE",
            f"Typed index entry. TYPE is {', '.join(TypeName)}. Repeatable.",
        ),
    ] = None,
    ttl: Ttl = NEVER,
    keep_ttl: Annotated[
        bool, option("--keep-ttl", "Keep the current TTL. `--ttl` then applies only to a new record.")
    ] = False,
    conditions: WriteConditions,
    previous: Previous = False,
) -> None:
    """Store a record: a value and its index entries under a key.

    Replaces an existing record, including its index entries and its TTL. The exit code is 6 if a condition is not met.
    """
    indexes = indexes_of(index or [], typed_index or [])
    given: SetOptions = {**conditions.arguments(ttl), "keep_ttl": keep_ttl}
    content = read_input(value.removeprefix("@"), "the value") if value == "-" or value[:1] == "@" else as_bytes(value)
    name = as_bytes(key)
    with options.connect() as client:
        if previous:
            version, before = client.set(name, content, indexes, return_previous=True, **given)
            options.show(previous_view(set_view(name, version), before))
        else:
            options.show(set_view(name, client.set(name, content, indexes, **given)))


def set_view(key: bytes, version: int) -> OutputView:
    return number_view(version, f"stored {printable(key)} as version {version}", {"key": key, "version": version})


@app.subcommand(
    "get",
    "ringhold get greeting",
    "ringhold get user:7 user:8 --consistent",
    "ringhold get photo -o plain > photo.jpg",
    "ringhold get user:7 -o json | jq -r .value",
    "ringhold get user:7 --stale",
    cls=RecordCommand,
)
def get_records(
    options: ClientOptions,
    keys: Annotated[list[str], argument("KEY...", "One or more keys.")],
    stale: Stale = False,
    consistent: Annotated[bool, option("--consistent", "Read up to 1,000 keys from a consistent snapshot.")] = False,
) -> None:
    """Show the records stored under one or more keys.

    On a terminal, JSON is indented. With one key and `-o plain`, prints only the bytes of the value. The exit code is 3
    if a key does not exist.
    """
    if stale and consistent:
        raise UsageError("give either --stale or --consistent: stale reads are not a consistent snapshot")
    names = list(map(as_bytes, keys))
    with options.connect() as client:
        if len(names) == 1:
            options.show(record_view(client.get(names[0], consistency=consistency_of(stale))))
            return
        records = client.get_many(names, atomic=consistent, consistency=consistency_of(stale))
    found = [record for record in records if record is not None]
    if options.output is not OutputFormat.TABLE:
        for record in found:
            is_json = options.output is OutputFormat.JSON
            write_stdout(json_line(record_view(record).json()) if is_json else record_plain(record))
    elif found:
        show_table(records_table(found))
        if stale:
            ages = [record.behind_ms for record in found]
            show_table(age_line(None if None in ages else max(age or 0 for age in ages)))
    if missing := [format_key(name) for name, record in zip(names, records, strict=True) if record is None]:
        sys.stdout.flush()
        raise CommandFailed(f"{count_text(len(missing), 'key')} not found: {', '.join(missing)}", ExitCode.NOT_FOUND)


def operation_read_view(key: bytes, record: "Record | None") -> OutputView:
    """The result of a `get` in a transaction, on one line."""
    found = "does not exist" if record is None else f"is {printable(record.value)} (version {record.version})"
    return OutputView(
        table=lambda: styled(f"{printable(key)} {found}"),
        json=lambda: {"key": key, "record": record and record_fields(record)},
        plain=lambda: record_plain(record or key),
    )


def consistency_of(stale: bool) -> "Consistency":
    return "stale" if stale else "linearizable"


@app.subcommand(
    "delete",
    "ringhold delete greeting",
    "ringhold delete lock --if-version 7",
    "ringhold delete --prefix session:",
    "ringhold delete --from log/2025 --to log/2026 --yes",
    """ringhold delete --prefix order: --filter '{"status": "cancelled"}'""",
    cls=RecordCommand,
)
def delete_records(
    options: ClientOptions,
    key: Annotated[str | None, argument("KEY", "The key of the record.")] = None,
    *,
    if_present: IfPresent = False,
    if_version: IfVersion = None,
    previous: Previous = False,
    keys: KeySelection,
    whole_cluster: Annotated[bool, option("--all", "Select all keys of the cluster.")] = False,
    filter: FilterText = None,
    dry_run: Annotated[bool, option("--dry-run", "Only count the selected records.")] = False,
    yes: Annotated[bool, option("--yes -y", "Delete the selected records without asking.")] = False,
) -> None:
    """Delete a record, or all records with a prefix or in a range.

    Succeeds if the key does not exist. The exit code is 6 if a condition is not met. The records of a prefix or a range
    are counted first, and deleted if you confirm it. They are not deleted in one atomic step.
    """
    if (key is not None) + (keys != KeySelection()) + whole_cluster != 1:
        raise UsageError("give either a KEY, or --prefix, or --from and --to, or --all")
    if keys in (KeySelection(prefix=""), KeySelection(start=""), KeySelection(after="")):
        raise UsageError("an empty --prefix or bound covers the whole cluster: if you mean that, give --all instead")
    if key is None and (if_present or if_version or previous):
        raise UsageError("--if-present, --if-version and --previous need a KEY")
    if key is not None and (dry_run or filter is not None):
        raise UsageError(f"{'--dry-run' if dry_run else '--filter'} needs --prefix, or --from and --to")
    if if_present and if_version:
        raise UsageError("give only one of --if-present and --if-version")
    without_wildcard(keys.prefix)
    name = None if key is None else as_bytes(key)
    selection = {**keys.arguments(), "filter": filter, "whole_cluster": whole_cluster}
    with options.connect() as client:
        if name is not None and previous:
            version, before = client.delete(name, if_present=if_present, if_version=if_version, return_previous=True)
            options.show(previous_view(delete_view(name, version), before))
        elif name is not None:
            options.show(delete_view(name, client.delete(name, if_present=if_present, if_version=if_version)))
        elif dry_run:
            count = client.delete_range(**selection, dry_run=True)
            options.show(number_view(count, f"would delete {count_text(count, 'record')}", {"count": count}))
        else:
            is_confirmed = yes or is_deletion_confirmed(client.delete_range(**selection, dry_run=True))
            count = client.delete_range(**selection) if is_confirmed else 0
            options.show(number_view(count, f"deleted {count_text(count, 'record')}", {"deleted": count}))


def delete_view(key: bytes, version: int) -> OutputView:
    existed = version > 0
    what = f"deleted {printable(key)}" if existed else f"{printable(key)} does not exist"
    return number_view(version, what, {"key": key, "existed": existed, "version": version})


def is_deletion_confirmed(count: int) -> bool:
    """Ask whether to delete `count` records. False if there are none. Raises CommandFailed unless the answer is yes."""
    if not count:
        return False
    confirm_or_fail(f"Delete {count_text(count, 'record')}?", "nothing was deleted")
    return True


def confirm_or_fail(question: str, refusal: str) -> None:
    """Ask on stderr. Raises CommandFailed with `refusal` unless the answer is yes."""
    typer.echo(f"{escaped(question)} [y/N] ", nl=False, err=True)
    answer = sys.stdin.buffer.readline(ANSWER_BYTES_MAX)
    if not sys.stdin.isatty() or not answer.endswith(b"\n"):
        typer.echo(err=True)
    if answer.strip().lower() not in (b"y", b"yes"):
        raise CommandFailed(refusal if answer else f"{refusal}: confirm it, or add --yes")


@app.subcommand(
    "incr",
    "ringhold incr visits",
    "ringhold incr stock:7 -3 --if-present",
    "ringhold incr logins:ada --ttl 1h",
    cls=RecordCommand,
)
def increment_record(
    options: ClientOptions,
    key: Key,
    by: Annotated[int, argument("BY", "The number to add. It may be negative.")] = 1,
    *,
    ttl: Ttl = NEVER,
    conditions: WriteConditions,
    previous: Previous = False,
) -> None:
    """Add to the number in a record, and print the new number.

    A missing record starts at 0 and gets the `--ttl`. An existing record keeps its index entries and TTL.
    """
    name, given = as_bytes(key), conditions.arguments(ttl)
    with options.connect() as client:
        if previous:
            number, before = client.increment(name, by, return_previous=True, **given)
            options.show(previous_view(increment_view(name, number), before))
        else:
            options.show(increment_view(name, client.increment(name, by, **given)))


def increment_view(key: bytes, number: int) -> OutputView:
    return number_view(number, str(number), {"key": key, "number": number})


@app.subcommand(
    "touch", "ringhold touch session:9 --ttl 30m", f"ringhold touch session:9 --ttl {NEVER}", cls=RecordCommand
)
def touch_record(options: ClientOptions, key: Key, ttl: Ttl, if_version: IfVersion = None) -> None:
    """Set, renew or remove the TTL of a record.

    Its value and version do not change. The exit code is 3 if the key does not exist.
    """
    lifetime = parse_ttl(ttl)
    with options.connect() as client:
        version = client.touch(as_bytes(key), lifetime, if_version=if_version)
    options.show(touch_view(as_bytes(key), version, lifetime))


def touch_view(key: bytes, version: int, ttl: "Duration | None") -> OutputView:
    ttl_s = ttl.total_seconds() if isinstance(ttl, timedelta) else ttl
    expiry = "does not expire" if ttl_s is None else f"expires in {ttl_text(ttl_s)}"
    return number_view(version, f"{printable(key)} {expiry}", {"key": key, "version": version, "ttl_s": ttl_s})


@app.subcommand("resolve", "ringhold resolve greeting --request-id 5f1c77b09a2e4d38 --anchor 81234")
def resolve_outcome(
    options: ClientOptions,
    key: Key,
    request_id: Annotated[str, option("--request-id HEX", "The request ID in the error message.")],
    anchor: Annotated[int, option("--anchor N", "The anchor in the error message.", min=1)],
) -> None:
    """Find out whether a write with an unknown outcome was applied.

    When a write gets no answer, its error message contains the `resolve` command to run. If the write was
    not applied, it never will be, so it can be repeated. After five minutes the outcome can't be determined any longer,
    and the exit code is 5.
    """
    from ...client import RequestOutcome

    try:
        identity = bytes.fromhex(request_id)
    except ValueError as error:
        raise UsageError(f"--request-id: {request_id!r} is not a hexadecimal number") from error
    with options.connect() as client:
        resolution = client.resolve(request_id=identity, anchor=anchor, key=as_bytes(key))
    options.show(resolution_view(as_bytes(key), resolution))
    if resolution.outcome is RequestOutcome.UNKNOWN:
        raise typer.Exit(ExitCode.IN_DOUBT)
