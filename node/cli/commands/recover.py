"""`recover`: turns the surviving nodes into a working cluster after a quorum is lost.

See docs/operate/lost-disks.md.
"""

import sys
from pathlib import Path
from typing import Annotated

import typer

from ringhold.api.cli.declarations import Commands, argument, examples, option
from ringhold.api.views.errors import UsageError, check_nodes_run_here

Unsafe = Annotated[bool, option("--unsafe", "Carry out the recovery. If omitted, only shows what it would do.")]
RestartEmpty = Annotated[
    bool,
    option(
        "--restart-empty", "Restart partitions without a surviving copy as empty. If omitted, they answer DATA_LOSS."
    ),
]
Yes = Annotated[bool, option("--yes", "Skip the confirmation.")]
OneDirectory = Annotated[Path, option("--data-dir DIR", "Data directory of the stopped node.")]


recovery = Commands(name="recover")
app = Commands("Nodes")
app.add_typer(recovery, rich_help_panel="Nodes")


@recovery.callback(
    invoke_without_command=True,
    epilog=examples(
        "ringhold recover --data-dir /mnt/a --data-dir /mnt/b",
        "ringhold recover --unsafe --data-dir /mnt/a --data-dir /mnt/b",
    ),
)
def recover(
    context: typer.Context,
    data_dir: Annotated[
        list[Path] | None, option("--data-dir DIR", "Data directory of a surviving node. Repeat it for each of them.")
    ] = None,
    unsafe: Unsafe = False,
    restart_empty: RestartEmpty = False,
    yes: Yes = False,
) -> None:
    """Recover a cluster that has permanently lost a majority.

    Turns the surviving nodes into a working cluster. Works offline: stop all nodes first. Without `--unsafe`, nothing
    is changed, and the command shows what may be lost.

    If the surviving nodes are on several machines, run `inspect` on each of them, `plan` on one, then `apply` on each.

    The exit code is 2 if `--unsafe` is missing. It is 1 if there is nothing to recover, a node is running, a directory
    or plan is invalid, or the output of `salvage` may be incomplete.
    """
    check_nodes_run_here()
    if context.invoked_subcommand is not None:
        if data_dir or unsafe or restart_empty or yes:
            raise UsageError("write the options after the subcommand")
        return
    if not data_dir:
        raise UsageError("give --data-dir for each surviving node (see `ringhold recover --help`)")
    from ...control.quorum_recovery.application import delete_plan, find_unfinished_plan, store_plan
    from ...state.datadir.ownership import preserving_access, reading_directories
    from ..recovering import (
        apply_to_nodes,
        confirm,
        locked_nodes,
        new_plan,
        print_plan,
        report_about,
        require_unsafe,
        with_further_processes,
    )

    access = preserving_access if unsafe else reading_directories
    with locked_nodes(with_further_processes(data_dir), access) as nodes:
        plan = find_unfinished_plan(nodes)
        if plan is None:
            plan = new_plan([report_about(node) for node in nodes], restart_empty)
        else:
            typer.echo("An earlier recovery was interrupted. This is its plan:", err=True)
        print_plan(plan, to_stderr=False)
        require_unsafe(unsafe)
        confirm(plan, yes)
        store_plan(nodes, plan)
        apply_to_nodes(plan, nodes)
        delete_plan(nodes)
    typer.echo("Recovery complete. Start these nodes again.")


@recovery.subcommand("mark", "ringhold recover mark --data-dir /var/lib/ringhold")
def mark_directory(data_dir: OneDirectory) -> None:
    """Mark a data directory as restored from a snapshot or a copy.

    Run it before the node starts. The node then never votes with this data, which may lack acknowledged writes, but
    `recover` can still use it. Marks and names the directories of all processes. It is safe to run it again.
    """
    from ..recovering import mark_restored

    mark_restored(data_dir)


@recovery.subcommand("inspect", "ringhold recover inspect --data-dir /var/lib/ringhold > a.json")
def inspect_directory(data_dir: OneDirectory) -> None:
    """Print a report about a stopped node, as input for `plan`.

    Changes nothing.
    """
    from ...control.quorum_recovery.documents import encode_document, join_documents
    from ...state.datadir.ownership import reading_directories
    from ..recovering import locked_nodes, report_about, with_further_processes

    with locked_nodes(with_further_processes([data_dir]), reading_directories) as nodes:
        documents = [encode_document(report_about(node)) for node in nodes]
    sys.stdout.buffer.write(join_documents(documents))


@recovery.subcommand("plan", "ringhold recover plan --unsafe a.json b.json > plan.json")
def make_plan(
    reports: Annotated[list[Path], argument("REPORT", "The output of `inspect` for each surviving node.")],
    unsafe: Annotated[bool, option("--unsafe", "Print the plan. If omitted, only shows what may be lost.")] = False,
    restart_empty: RestartEmpty = False,
) -> None:
    """Print a recovery plan, as input for `apply`.

    What may be lost is shown on stderr. Changes nothing.
    """
    from ...control.quorum_recovery.documents import encode_document
    from ..recovering import new_plan, print_plan, read_reports, require_unsafe

    plan = new_plan([report for path in reports for report in read_reports(path)], restart_empty)
    print_plan(plan, to_stderr=True)
    require_unsafe(unsafe)
    sys.stdout.buffer.write(encode_document(plan))


@recovery.subcommand("apply", "ringhold recover apply plan.json --data-dir /var/lib/ringhold")
def apply_plan(
    plan_file: Annotated[Path, argument("PLAN", "The output of `plan`.")], data_dir: OneDirectory, yes: Yes = False
) -> None:
    """Apply a recovery plan to one stopped node.

    It is safe to apply a plan again.
    """
    from ...control.quorum_recovery.application import is_plan_pending
    from ..recovering import apply_to_nodes, confirm, locked_nodes, print_plan, read_plan, with_further_processes

    plan = read_plan(plan_file)
    with locked_nodes(with_further_processes([data_dir])) as nodes:
        if any(is_plan_pending(node, plan) for node in nodes):
            print_plan(plan, to_stderr=False)
            confirm(plan, yes)
        apply_to_nodes(plan, nodes)
    typer.echo("Plan applied. Apply it to all other surviving nodes before you start any of them.")


@recovery.subcommand("salvage", "ringhold recover salvage --data-dir /mnt/a --partition 7 > partition-7.jsonl")
def salvage_partition(
    data_dir: OneDirectory,
    partition: Annotated[int, option("--partition N", "A partition that has no healthy copy.", min=0)],
) -> None:
    """Print the intact records of a damaged replica, as input for `import`.

    Changes no record. Names each record that can't be read, and then exits with code 1.
    """
    from ...state.datadir.ownership import reading_directories
    from ..recovering import locked_nodes, print_salvaged, with_further_processes

    with locked_nodes(with_further_processes([data_dir]), reading_directories) as nodes:
        print_salvaged(nodes, partition)


@recovery.subcommand("trust", "ringhold recover trust --unsafe --data-dir /mnt/a --generation 7")
def trust_node(
    data_dir: OneDirectory,
    generation: Annotated[int, option("--generation N", "The number in the node's error message.", min=0)],
    unsafe: Annotated[bool, option("--unsafe", "Confirm that the directory is not outdated.")] = False,
) -> None:
    """Overrule a wrong claim that a data directory is outdated.

    For a node that stops with "old state of the disk", although its directory was never restored or copied. The other
    nodes can keep running.
    """
    import asyncio
    import secrets

    from ...control.quorum_recovery.trust import trust_directory
    from ...state.own_records.rebuilt_engine import LOST_DISKS_PAGE
    from ..recovering import locked_nodes

    if not unsafe:
        raise UsageError(
            "nothing was changed. If the directory is outdated after all, trusting it can lose acknowledged writes. If "
            f"the other nodes have the current data, follow {LOST_DISKS_PAGE}. Otherwise add --unsafe"
        )
    with locked_nodes([data_dir]) as [node]:
        asyncio.run(trust_directory(node, generation, secrets.randbits))
    typer.echo(f"The other nodes now accept {node.identity.name}. Start it again.")
