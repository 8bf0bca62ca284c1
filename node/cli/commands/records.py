"""`set`, `get`, `delete`, `find`, `scan` and `resolve`: commands that read and write records."""

import itertools
import sys
from collections.abc import Iterable
from typing import TYPE_CHECKING, Annotated, TypeVar

import typer

from ....api.json_forms import TypeName, parse_index_value
from ....api.limits import MIB
from ..errors import CommandFailed, ExitCode
from ..options import ClientOptions, as_bytes, examples, open_input, with_client_options
from ..output import OutputFormat, json_line, show_table, write_stdout

if TYPE_CHECKING:
    from ....api.client import Results
    from ....api.client.operations import IndexValue
    from ..views.records import ListView

Item = TypeVar("Item")

VALUE_BYTES_MAX = 8 * MIB  # above every default limit of a node

TABLE_ROWS_MAX = 1_000
"""A table is laid out as a whole, so its size is limited. `-o json` and `-o plain` stream all results."""

PANEL = "Records"

Key = Annotated[str, typer.Argument(metavar="KEY", help="The key of the record.", show_default=False)]
Stale = Annotated[
    bool,
    typer.Option("--stale", help="Read from any replica. The answer may be out of date and says by how much."),
]

app = typer.Typer()


@app.command(
    "set",
    rich_help_panel=PANEL,
    epilog=examples(
        "ringhold set greeting hello",
        "ringhold set user:7 @user.json --index city=Paris --index tag=new",
        "ringhold set user:8 Ada --typed-index age=number:36 --typed-index joined=date:2026-01-31",
        "date | ringhold set now -",
        "ringhold set -- balance -5",
    ),
)
@with_client_options
def set_record(
    options: ClientOptions,
    key: Key,
    value: Annotated[
        str,
        typer.Argument(
            metavar="VALUE", help="The value. `-` reads it from stdin, `@path` from a file.", show_default=False
        ),
    ],
    index: Annotated[
        list[str] | None,
        typer.Option("--index", metavar="NAME=VALUE", help="Index entry of the record. Repeatable."),
    ] = None,
    typed_index: Annotated[
        list[str] | None,
        typer.Option(
            "--typed-index",
            metavar="NAME=TYPE:VALUE",
            help=f"Index entry that is not a text. TYPE is {', '.join(TypeName)}. Repeatable.",
        ),
    ] = None,
) -> None:
    """Store a record: a value and its index entries under a key.

    Replaces an existing record, including all of its index entries.
    """
    from ..views.records import set_view

    indexes = indexes_of(index or [], typed_index or [])
    content = read_value(value)
    with options.connect() as client:
        version = client.set(as_bytes(key), content, indexes=indexes)
    options.show(set_view(as_bytes(key), version))


def read_value(argument: str) -> bytes:
    """The value that an argument stands for: itself, stdin for `-`, or a file for `@path`. Raises CommandFailed."""
    if argument != "-" and not argument.startswith("@"):
        return as_bytes(argument)
    path = argument.removeprefix("@")
    with open_input(path) as file:
        value = file.read(VALUE_BYTES_MAX + 1)
    if len(value) > VALUE_BYTES_MAX:
        name = "stdin" if path == "-" else path
        raise CommandFailed(f"the value in {name} is larger than {VALUE_BYTES_MAX // MIB} MiB", ExitCode.USAGE)
    return value


@app.command(
    "get",
    rich_help_panel=PANEL,
    epilog=examples(
        "ringhold get greeting",
        "ringhold get photo -o plain > photo.jpg",
        "ringhold get user:7 -o json | jq -r .value",
        "ringhold get user:7 --stale",
    ),
)
@with_client_options
def get_record(options: ClientOptions, key: Key, stale: Stale = False) -> None:
    """Show the record stored under a key.

    With `-o plain`, prints only the bytes of the value. The exit code is 3 if the key does not exist.
    """
    from ..views.records import record_view

    with options.connect() as client:
        record = client.get(as_bytes(key), consistency="stale" if stale else "linearizable")
    options.show(record_view(record))


@app.command("delete", rich_help_panel=PANEL, epilog=examples("ringhold delete greeting"))
@with_client_options
def delete_record(options: ClientOptions, key: Key) -> None:
    """Delete the record stored under a key.

    Succeeds if the key does not exist.
    """
    from ..views.records import delete_view

    with options.connect() as client:
        version = client.delete(as_bytes(key))
    options.show(delete_view(as_bytes(key), version))


@app.command(
    "find",
    rich_help_panel=PANEL,
    epilog=examples(
        "ringhold find city Paris",
        "ringhold find city --prefix P --values",
        "ringhold find born --from 1980 --to 1990 --desc --limit 10",
        "ringhold find age --type number --from 18",
        "ringhold find city Paris -o plain | wc -l",
    ),
)
@with_client_options
def find_records(
    options: ClientOptions,
    name: Annotated[str, typer.Argument(metavar="NAME", help="The name of the index.", show_default=False)],
    value: Annotated[str | None, typer.Argument(metavar="VALUE", help="Match this value.", show_default=False)] = None,
    prefix: Annotated[str | None, typer.Option(metavar="P", help="Match values that start with P.")] = None,
    start: Annotated[str | None, typer.Option("--from", metavar="A", help="Match values from A, inclusive.")] = None,
    end: Annotated[str | None, typer.Option("--to", metavar="B", help="Match values up to B, exclusive.")] = None,
    kind: Annotated[
        TypeName | None,
        typer.Option("--type", metavar="TYPE", help=f"The type of VALUE, A and B, if not text: {', '.join(TypeName)}."),
    ] = None,
    limit: Annotated[int | None, typer.Option(metavar="N", min=1, help="Return at most N matches.")] = None,
    values: Annotated[bool, typer.Option("--values", help="Also show the values of the records.")] = False,
    descending: Annotated[bool, typer.Option("--desc", help="Sort in descending order.")] = False,
    stale: Stale = False,
) -> None:
    """Find records by an index.

    Give a VALUE, a prefix or a range. Matches are sorted by index value, then by key.
    """
    if [value is not None, prefix is not None, start is not None or end is not None].count(True) != 1:
        raise CommandFailed("give either a VALUE, or --prefix, or --from and --to", ExitCode.USAGE)
    if kind is not None and prefix is not None:
        raise CommandFailed("--prefix is for texts only, so it can't have a --type", ExitCode.USAGE)
    from ..views.records import matches_view

    wanted, first, last = (query_value(kind, each) for each in (value, start, end))
    with options.connect() as client:
        matches = client.find(
            name,
            wanted,
            prefix=optional_bytes(prefix),
            start=first,
            end=last,
            limit=limit,
            descending=descending,
            with_records=values,
            consistency="stale" if stale else "linearizable",
        )
        show_results(options.output, matches, matches_view(), "matches")


@app.command(
    "scan",
    rich_help_panel=PANEL,
    epilog=examples(
        "ringhold scan user:",
        "ringhold scan user: --keys-only -o plain",
        "ringhold scan --from user:1 --to user:5 --desc --limit 10",
        "ringhold scan user: --count",
    ),
)
@with_client_options
def scan_records(
    options: ClientOptions,
    prefix: Annotated[
        str | None, typer.Argument(metavar="PREFIX", help="Select keys that start with this.", show_default=False)
    ] = None,
    start: Annotated[str | None, typer.Option("--from", metavar="A", help="Select keys from A, inclusive.")] = None,
    end: Annotated[str | None, typer.Option("--to", metavar="B", help="Select keys up to B, exclusive.")] = None,
    limit: Annotated[int | None, typer.Option(metavar="N", min=1, help="Return at most N records.")] = None,
    keys_only: Annotated[bool, typer.Option("--keys-only", help="Show only the keys.")] = False,
    count: Annotated[bool, typer.Option("--count", help="Show only the number of records.")] = False,
    descending: Annotated[bool, typer.Option("--desc", help="Sort in descending order.")] = False,
    stale: Stale = False,
) -> None:
    """Show records in the order of their keys.

    Give a PREFIX or a range of keys. If omitted, shows all records.
    """
    from ..views.records import count_view, scan_view

    if prefix is not None and (start is not None or end is not None):
        raise CommandFailed("give either a PREFIX, or --from and --to", ExitCode.USAGE)
    if count and (limit is not None or keys_only or descending or stale):
        raise CommandFailed("--count takes only a PREFIX, or --from and --to", ExitCode.USAGE)
    with options.connect() as client:
        if count:
            records = client.count(prefix=optional_bytes(prefix), start=optional_bytes(start), end=optional_bytes(end))
            options.show(count_view(records))
            return
        results = client.scan(
            prefix=optional_bytes(prefix),
            start=optional_bytes(start),
            end=optional_bytes(end),
            keys_only=keys_only,
            limit=limit,
            descending=descending,
            consistency="stale" if stale else "linearizable",
        )
        show_results(options.output, results, scan_view(results), "records")


def optional_bytes(argument: str | None) -> bytes | None:
    return None if argument is None else as_bytes(argument)


def query_value(kind: TypeName | None, argument: str | None) -> "IndexValue | None":
    if kind is None or argument is None:
        return optional_bytes(argument)
    return parse_index_value(kind, argument)


def show_results(output: OutputFormat, results: "Results[Item]", view: "ListView[Item]", plural: str) -> None:
    from ..views.records import age_line

    if output is not OutputFormat.TABLE:
        for result in results:
            write_stdout(json_line(view.json(result)) if output is OutputFormat.JSON else view.plain(result))
        sys.stdout.flush()
        return
    rows = list(itertools.islice(results, TABLE_ROWS_MAX))
    show_table(view.table(rows))
    if results.stale:
        show_table(age_line(results.behind_ms))
    if len(rows) == TABLE_ROWS_MAX and next(results, None) is not None:
        typer.echo(f"showing the first {TABLE_ROWS_MAX} {plural}; use -o plain or -o json for all", err=True)


@app.command(
    "resolve",
    rich_help_panel=PANEL,
    epilog=examples("ringhold resolve greeting --request-id 5f1c77b09a2e4d38 --anchor 81234"),
)
@with_client_options
def resolve_outcome(
    options: ClientOptions,
    key: Key,
    request_id: Annotated[
        str,
        typer.Option("--request-id", metavar="HEX", help="The request id in the error message.", show_default=False),
    ],
    anchor: Annotated[
        int, typer.Option("--anchor", metavar="N", min=1, help="The anchor in the error message.", show_default=False)
    ],
) -> None:
    """Find out whether a write with an unknown outcome was applied.

    When a `set` or `delete` gets no answer, its error message contains the `resolve` command to run. If the write was
    not applied, it never will be, so it can be repeated. After five minutes the outcome can't be determined any longer,
    and the exit code is 5.
    """
    from ....api.client import RequestOutcome
    from ..views.records import resolution_view

    try:
        identity = bytes.fromhex(request_id)
    except ValueError as error:
        raise CommandFailed(f"--request-id: {request_id!r} is not a hexadecimal number", ExitCode.USAGE) from error
    with options.connect() as client:
        resolution = client.resolve(request_id=identity, anchor=anchor, key=as_bytes(key))
    options.show(resolution_view(as_bytes(key), resolution))
    if resolution.outcome is RequestOutcome.UNKNOWN:
        raise typer.Exit(ExitCode.IN_DOUBT)


def indexes_of(entries: Iterable[str], typed_entries: Iterable[str]) -> "dict[str, list[IndexValue]]":
    """Index entries from `NAME=VALUE` and `NAME=TYPE:VALUE` arguments. Several values of one name keep their order.

    >>> indexes_of(["city=Paris", "tag=a", "tag=b"], ["age=number:36"])
    {'city': [b'Paris'], 'tag': [b'a', b'b'], 'age': [Decimal('36')]}
    """
    indexes: dict[str, list[IndexValue]] = {}
    for entry in entries:
        name, sign, value = entry.partition("=")
        if not sign or not name:
            raise CommandFailed(f"--index: {entry!r} is not of the form NAME=VALUE", ExitCode.USAGE)
        indexes.setdefault(name, []).append(as_bytes(value))
    for entry in typed_entries:
        name, _, typed = entry.partition("=")
        kind, sign, value = typed.partition(":")
        if not sign or not name or kind not in tuple(TypeName):
            message = (
                f"--typed-index: {entry!r} is not of the form NAME=TYPE:VALUE, with a TYPE of {', '.join(TypeName)}"
            )
            raise CommandFailed(message, ExitCode.USAGE)
        indexes.setdefault(name, []).append(parse_index_value(TypeName(kind), value))
    return indexes
