"""`index create`, `index list` and `index drop`: commands for declared indexes. See docs/guide/declared-indexes.md."""

import time
from typing import TYPE_CHECKING, Annotated

from ...errors import RingholdError
from ..declarations import Commands, argument, option
from ..errors import CommandFailed, ExitCode, error_message, exit_code_of
from ..index_hints import note_unknown_fields
from ..options import ClientOptions, as_bytes
from ..output import count_text
from ..views.indexes import created_view, definitions_view, dropped_view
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
    "ringhold index create by_email --prefix user/ --field email --unique --wait",
)
def create_index(
    options: ClientOptions,
    name: IndexName,
    fields: Annotated[
        list[str],
        option(
            "--field PATH[:TYPE]",
            "A field of the records. Repeat it for a compound index. TYPE converts text: datetime, date, uuid, number.",
        ),
    ],
    prefix: Annotated[str, option("--prefix P", "Index only records whose keys start with P. Default: all.")] = "",
    unique: Annotated[bool, option("--unique", "Refuse a write that would give two records the same value.")] = False,
    wait: Annotated[bool, option("--wait", "Return when the existing records are indexed.")] = False,
) -> None:
    """Declare an index, and build it in the background.

    Every write maintains the index from now on. Repeating the command changes nothing, except that a failed build
    starts again.
    """
    with options.connect() as client:
        created = client.create_index(name, prefix=as_bytes(prefix), fields=fields, unique=unique, wait=False)
        note_unknown_fields(client, created.prefix, created.fields)
        ended = wait_for_end(client, created) if wait and created.state not in ("READY", "FAILED") else created
    if ended is None or ended.state == "DROPPING":
        raise CommandFailed(f"index {name} was dropped during its build")
    options.show(created_view(ended))
    if ended.state == "FAILED":
        raise CommandFailed(advice_after_failure(ended))


def advice_after_failure(failed: "DeclaredIndex") -> str:
    if not failed.records_failed:
        return f"records have explicit entries named {failed.name}: drop the index, and create it with another name"
    return (
        f"index {failed.name} can't take {count_text(failed.records_failed, 'record')}. Correct or delete them and "
        "repeat this command, or remove the index with `ringhold index drop` and declare other fields"
    )


@index.subcommand("list", "ringhold index list", "ringhold index list -o json")
def list_definitions(options: ClientOptions) -> None:
    """Show the declared indexes with their fields and their state.

    `ringhold indexes` counts the entries of all indexes, also of explicit ones.
    """
    with options.connect() as client:
        options.show(definitions_view(client.list_indexes()))


@index.subcommand("drop", "ringhold index drop by_city", "ringhold index drop by_city --yes --wait")
def drop_index(
    options: ClientOptions,
    name: IndexName,
    yes: Annotated[bool, option("--yes -y", "Drop the index without asking.")] = False,
    wait: Annotated[bool, option("--wait", "Return when its entries are removed and its name is free.")] = False,
) -> None:
    """Remove a declared index, if you confirm it. The records stay."""
    with options.connect() as client:
        if definition_of(client, name) is None:
            raise CommandFailed(f"no index {name} is declared (see `ringhold index list`)", ExitCode.NOT_FOUND)
        if not yes:
            confirm_or_fail(f"Drop the index {name}? Its queries will find nothing.", "nothing was dropped")
        client.drop_index(name, wait=False)
        left = definition_of(client, name)
        if wait and left is not None and left.state == "DROPPING":
            left = wait_for_end(client, left)
    options.show(dropped_view(name, is_complete=left is None or left.state != "DROPPING"))


def definition_of(client: "Client", name: str) -> "DeclaredIndex | None":
    return next((each for each in client.list_indexes() if each.name == name), None)


def wait_for_end(client: "Client", first: "DeclaredIndex") -> "DeclaredIndex | None":
    """Show the progress of a build or a drop. Returns the index in its next state, None if it is gone."""
    from ...client._core.declared_indexes import MAY_BE_BUILDING
    from ..progress import index_progress

    work, states = ("drop", (first.state,)) if first.state == "DROPPING" else ("build", MAY_BE_BUILDING)
    continues = f"the {work} of index {first.name} continues (see `ringhold index list`)"
    latest: DeclaredIndex | None = first
    try:
        with index_progress(first) as report:
            while latest is not None and latest.state in states:
                report(latest)
                time.sleep(POLL_S)
                latest = definition_of(client, first.name)
    except KeyboardInterrupt:
        raise CommandFailed(f"stopped waiting; {continues}", ExitCode.INTERRUPTED) from None
    except RingholdError as error:
        raise CommandFailed(f"stopped waiting: {error_message(error)}; {continues}", exit_code_of(error)) from error
    return latest
