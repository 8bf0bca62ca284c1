"""The commands that create, list, rebuild and drop declared indexes. See docs/guide/indexes.md."""

import shlex
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Annotated

from ringhold.core.text.listing import count_text

from ...errors import RingholdError
from ...views.errors import CommandFailed, ExitCode, UsageError, error_message, exit_code_of
from ...views.indexes import cancelled_view, created_view, definitions_view, dropped_view, rebuilt_view
from ..declarations import Commands, argument, option
from ..index_hints import note_empty_build, note_unknown_fields
from ..options import ClientOptions, as_bytes, without_wildcard
from .records import PANEL, confirm_or_fail

if TYPE_CHECKING:
    from ...client import Client, DeclaredIndex

POLL_S = 0.2

IndexName = Annotated[str, argument("INDEX", "The name of the index.")]

app = Commands(PANEL)
index = app.group(
    "index",
    "Manage declared indexes on the fields of JSON records.",
    "ringhold index create by_city --prefix user/ --field address.city --wait",
    "ringhold index list",
)


@index.subcommand(
    "create",
    "ringhold index create by_city --prefix user/ --field address.city",
    "ringhold index create by_customer --prefix order/ --field customer --field created:datetime --wait",
    "ringhold index create by_email --prefix user/ --field email --unique",
    "ringhold index create next --prefix job/ --field state --field -priority --field due:datetime",
    """ringhold index create by_login --field login:caseless --unique --filter '{"deleted": false}'""",
)
def create_index(
    options: ClientOptions,
    name: IndexName,
    fields: Annotated[
        list[str],
        option(
            "--field PATH[:TYPE]",
            "The field to index. Repeat it for a compound index. TYPE converts strings: datetime, date, uuid, "
            "number, caseless (case-insensitive), or words (for $words). "
            "Options may follow: :default=JSON, :was=EARLIER_NAME, "
            ":zone=UTC. A leading - makes the field descending.",
        ),
    ],
    prefix: Annotated[
        str,
        option("--prefix P", "Index only records whose keys start with P. Default: all.", callback=without_wildcard),
    ] = "",
    unique: Annotated[bool, option("--unique", "Refuse a write that would give two records the same value.")] = False,
    filter: Annotated[str | None, option("--filter JSON", "Index only the records that match this filter.")] = None,
    wait: Annotated[
        bool | None, option("--wait/--no-wait", "Return when the existing records are indexed. Default: if unique.")
    ] = None,
) -> None:
    """Declare an index, and build it online.

    Every write maintains the index from now on. Repeating the command changes nothing, except that a failed build
    starts again.

    The command warns if the first 50 records under the prefix lack a field. It waits for the build of a unique index,
    and with `--wait` for any. The exit code is then 1 if the build fails, and Ctrl-C stops only the waiting.
    """
    wait = unique if wait is None else wait
    with options.connect() as client:
        created = client.create_index(
            name, prefix=as_bytes(prefix), fields=fields, unique=unique, filter=filter, wait=False
        )
        note_unknown_fields(client, created)
        ended = wait_for_end(client, created) if wait and created.state not in ("READY", "FAILED") else created
    if ended is None or ended.state == "DROPPING":
        raise CommandFailed(f"index {name} was dropped during its build")
    note_empty_build(ended)
    options.show(created_view(ended))
    if ended.state == "FAILED":
        raise CommandFailed(advice_after_failure(ended))


def advice_after_failure(failed: "DeclaredIndex") -> str:
    from ringhold.core.wire.declared_indexes import uncounted

    if not failed.records_failed and not failed.silent_partitions:
        return f"records have explicit entries named {failed.name}: drop the index, and create it with another name"
    return (
        f"index {failed.name} can't take {count_text(failed.records_failed, 'record')}{uncounted(failed)}. "
        "Correct or delete them and repeat this command, or remove the index with "
        f"`ringhold index drop {shlex.quote(failed.name)}` and declare other fields"
    )


@index.subcommand("list", "ringhold index list", "ringhold index list -o json")
def list_definitions(options: ClientOptions) -> None:
    """Show the declared indexes with their fields and their state.

    `ringhold indexes` counts the entries of all indexes, including explicit ones.
    """
    with options.connect() as client:
        options.show(definitions_view(client.list_indexes(include_dropped=True)))


@index.subcommand(
    "rebuild",
    "ringhold index rebuild by_city --wait",
    "ringhold index rebuild by_city --field address.city --field name",
    "ringhold index rebuild by_city --cancel",
)
def rebuild_index(
    options: ClientOptions,
    name: IndexName,
    fields: Annotated[
        list[str] | None, option("--field PATH[:TYPE]", "Replace all fields. Repeat it for a compound index.")
    ] = None,
    prefix: Annotated[
        str | None,
        option("--prefix P", "Index the records whose keys start with P instead.", callback=without_wildcard),
    ] = None,
    unique: Annotated[bool | None, option("--unique/--no-unique", "Add or remove the unique constraint.")] = None,
    filter: Annotated[str | None, option("--filter JSON", "Index the records that match this; {} for all.")] = None,
    wait: Annotated[
        bool | None, option("--wait/--no-wait", "Return when queries use the new index. Default: if it is unique.")
    ] = None,
    cancel: Annotated[bool, option("--cancel", "Cancel a running or failed rebuild.")] = False,
) -> None:
    """Rebuild an index online, then switch queries to the new one.

    The new index uses the latest rules, and keeps each part of the definition that no option changes. If the build
    fails, the old index stays as it is, and a command that waits exits with 1.
    """
    if cancel and (fields or prefix is not None or unique is not None or filter is not None or wait):
        raise UsageError("--cancel takes none of --field, --prefix, --unique, --filter and --wait")
    with options.connect() as client:
        check_declared(client, name)
        if cancel:
            if not client.cancel_rebuild(name):
                raise CommandFailed(f"index {name} is not being rebuilt", ExitCode.NOT_FOUND)
            options.show(cancelled_view(name))
            return
        new_prefix = None if prefix is None else as_bytes(prefix)
        begun = client.rebuild_index(
            name, fields=fields or None, prefix=new_prefix, unique=unique, filter=filter, wait=False
        )
        if fields:
            note_unknown_fields(client, begun.successor or begun)
        wait = (begun.successor or begun).unique if wait is None else wait
        ended = wait_for_switch(client, begun) if wait else begun
    note_empty_build(ended.successor or ended)
    options.show(rebuilt_view(ended))
    if ended.successor is not None and ended.successor.state == "FAILED":
        raise CommandFailed("correct or delete these records and repeat this command, or give it up with --cancel")


@index.subcommand("drop", "ringhold index drop by_city", "ringhold index drop by_city --yes --wait")
def drop_index(
    options: ClientOptions,
    name: IndexName,
    yes: Annotated[bool, option("--yes -y", "Drop the index without asking.")] = False,
    wait: Annotated[bool, option("--wait", "Return when its entries are removed.")] = False,
) -> None:
    """Drop a declared index, after confirmation. The records are kept."""
    with options.connect() as client:
        check_declared(client, name)
        if not yes:
            confirm_or_fail(f"Drop the index {name}? Its queries will fail.", "nothing was dropped")
        client.drop_index(name, wait=False)
        remaining = definition_of(client, name)
        if wait and remaining is not None and remaining.state == "DROPPING":
            remaining = wait_for_end(client, remaining)
    options.show(dropped_view(name, is_complete=remaining is None or remaining.state != "DROPPING"))


def check_declared(client: "Client", name: str) -> None:
    if definition_of(client, name) is None:
        raise CommandFailed(
            f"no index {name} is declared that you may see: try `ringhold index list`", ExitCode.NOT_FOUND
        )


def definition_of(client: "Client", name: str) -> "DeclaredIndex | None":
    return next((each for each in client.list_indexes(include_dropped=True) if each.name == name), None)


def wait_for_end(client: "Client", first: "DeclaredIndex") -> "DeclaredIndex | None":
    """Show the progress of a build or a drop. Returns the index in its next state, None if it is gone."""
    from ringhold.core.wire.declared_indexes import MAY_BE_BUILDING, is_declared_as

    from ..progress import index_progress

    work, states = ("drop", (first.state,)) if first.state == "DROPPING" else ("build", MAY_BE_BUILDING)
    latest: DeclaredIndex | None = first
    with waiting_for(work, first.name), index_progress(first) as report:
        while latest is not None and latest.state in states:
            report(latest)
            time.sleep(POLL_S)
            latest = definition_of(client, first.name)
    return latest if latest is not None and is_declared_as(latest, first) else None  # another may have its name


def wait_for_switch(client: "Client", begun: "DeclaredIndex") -> "DeclaredIndex":
    """Show the progress of a rebuild. Returns the new index, or the old one with its failed successor."""
    from ringhold.core.wire.declared_indexes import rebuilt_index, running_successor

    from ..progress import index_progress

    wanted = begun.successor or begun
    latest: DeclaredIndex | None = begun
    with waiting_for("rebuild", begun.name), index_progress(wanted) as report:
        while successor := running_successor(latest, wanted.id):
            report(successor)
            time.sleep(POLL_S)
            latest = definition_of(client, begun.name)
    if latest is not None and latest.successor is not None and latest.successor.id == wanted.id:
        return latest
    return rebuilt_index(wanted, latest)


@contextmanager
def waiting_for(work: str, name: str) -> Iterator[None]:
    """Says that the cluster goes on with the work if the waiting ends early."""
    continues = f"the {work} of index {name} continues (see `ringhold index list`)"
    try:
        yield
    except KeyboardInterrupt:
        raise CommandFailed(f"stopped waiting; {continues}", ExitCode.INTERRUPTED) from None
    except RingholdError as error:
        raise CommandFailed(f"stopped waiting: {error_message(error)}; {continues}", exit_code_of(error)) from error
