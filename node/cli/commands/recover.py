"""`recover`: turns the surviving nodes into a working cluster after a quorum is lost. See docs/operations.md."""

import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from ....api.cli.errors import CommandFailed, ExitCode, check_nodes_run_here
from ....api.cli.options import examples, open_input
from .. import deprecated

if TYPE_CHECKING:
    from ...quorum_recovery.documents import Content
    from ...quorum_recovery.inspection import StoppedNode
    from ...quorum_recovery.plans import RecoveryPlan
    from ...quorum_recovery.reports import NodeReport

Unsafe = Annotated[
    bool, typer.Option("--unsafe", help="Carry out the recovery. If omitted, only shows what it would do.")
]
RestartEmpty = Annotated[
    bool,
    typer.Option(
        "--restart-empty",
        help="Restart partitions without a surviving copy as empty. If omitted, they answer DATA_LOSS.",
    ),
]
Yes = Annotated[bool, typer.Option("--yes", help="Skip the confirmation.")]
OneFolder = Annotated[Path, typer.Option("--data-dir", metavar="DIR", help="Data directory of the stopped node.")]


recovery = typer.Typer(name="recover")
app = typer.Typer()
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
        list[Path] | None,
        typer.Option(
            "--data-dir",
            metavar="DIR",
            help="Data directory of a surviving node. Repeat it for each of them.",
            show_default=False,
        ),
    ] = None,
    unsafe: Unsafe = False,
    restart_empty: RestartEmpty = False,
    yes: Yes = False,
) -> None:
    """Recover a cluster that has permanently lost a majority.

    Turns the surviving nodes into a working cluster. Works offline: stop all nodes first. Without `--unsafe`, nothing
    is changed, and the command shows what may be lost.

    If the surviving nodes are on several machines, run `inspect` on each of them, `plan` on one, then `apply` on each.
    """
    check_nodes_run_here()
    if context.invoked_subcommand is not None:
        if data_dir or unsafe or restart_empty or yes:
            raise CommandFailed("write the options after the subcommand", ExitCode.USAGE)
        return
    if not data_dir:
        raise CommandFailed("give --data-dir for each surviving node (see `ringhold recover --help`)", ExitCode.USAGE)
    from ...quorum_recovery.inspection import inspect_node
    from ...quorum_recovery.unfinished import delete_plan, find_unfinished_plan, store_plan

    with locked_nodes(data_dir) as nodes:
        plan = find_unfinished_plan(nodes)
        if plan is None:
            plan = new_plan([inspect_node(node) for node in nodes], restart_empty)
        else:
            typer.echo("An earlier recovery was interrupted. This is its plan:", err=True)
        print_plan(plan, to_stderr=False)
        require_unsafe(unsafe)
        confirm(plan, yes)
        store_plan(nodes, plan)
        apply_to_nodes(plan, nodes)
        delete_plan(nodes)
    typer.echo("Recovery complete. Start these nodes again.")


@recovery.command("inspect", epilog=examples("ringhold recover inspect --data-dir /var/lib/ringhold > a.json"))
def inspect_folder(data_dir: OneFolder) -> None:
    """Print a report about a stopped node, as input for `plan`.

    Changes nothing.
    """
    from ...quorum_recovery.documents import encode_document
    from ...quorum_recovery.inspection import inspect_node

    with locked_nodes([data_dir]) as [node]:
        document = encode_document(inspect_node(node), deprecated.recovery_fields)
    sys.stdout.buffer.write(document)


@recovery.command("plan", epilog=examples("ringhold recover plan --unsafe a.json b.json > plan.json"))
def make_plan(
    reports: Annotated[
        list[Path], typer.Argument(metavar="REPORT", help="The output of `inspect` for each surviving node.")
    ],
    unsafe: Annotated[
        bool, typer.Option("--unsafe", help="Print the plan. If omitted, only shows what may be lost.")
    ] = False,
    restart_empty: RestartEmpty = False,
) -> None:
    """Print a recovery plan, as input for `apply`.

    What may be lost is shown on stderr. Changes nothing.
    """
    from ...quorum_recovery.documents import encode_document
    from ...quorum_recovery.reports import NodeReport

    plan = new_plan([read_document(NodeReport, path) for path in reports], restart_empty)
    print_plan(plan, to_stderr=True)
    require_unsafe(unsafe)
    sys.stdout.buffer.write(encode_document(plan, deprecated.recovery_fields))


@recovery.command("apply", epilog=examples("ringhold recover apply plan.json --data-dir /var/lib/ringhold"))
def apply_plan(
    plan_file: Annotated[Path, typer.Argument(metavar="PLAN", help="The output of `plan`.")],
    data_dir: OneFolder,
    yes: Yes = False,
) -> None:
    """Apply a recovery plan to one stopped node.

    It is safe to apply a plan again.
    """
    from ...quorum_recovery.application import is_plan_pending
    from ...quorum_recovery.plans import RecoveryPlan

    plan = read_document(RecoveryPlan, plan_file)
    with locked_nodes([data_dir]) as nodes:
        if is_plan_pending(nodes[0], plan):
            print_plan(plan, to_stderr=False)
            confirm(plan, yes)
        apply_to_nodes(plan, nodes)
    typer.echo("Plan applied. Apply it to all other surviving nodes before you start any of them.")


@recovery.command("trust", epilog=examples("ringhold recover trust --unsafe --data-dir /mnt/a --generation 7"))
def trust_node(
    data_dir: OneFolder,
    generation: Annotated[
        int, typer.Option("--generation", metavar="N", min=0, help="The number in the node's error message.")
    ],
    unsafe: Annotated[bool, typer.Option("--unsafe", help="Confirm that the directory is not outdated.")] = False,
) -> None:
    """Overrule a wrong claim that a data directory is outdated.

    For a node that stops with "old state of the disk", although its directory was never restored or copied. The other
    nodes can keep running.
    """
    import asyncio
    import secrets

    from ...quorum_recovery.trust import trust_folder

    if not unsafe:
        raise CommandFailed(
            "nothing was changed. If the directory is outdated after all, trusting it can lose acknowledged writes. If "
            "the other nodes have the current data, move its folder 'engine' elsewhere instead. Otherwise add --unsafe",
            ExitCode.USAGE,
        )
    with locked_nodes([data_dir]) as [node]:
        asyncio.run(trust_folder(node, generation, secrets.randbits))
    typer.echo(f"The other nodes now accept {node.identity.name}. Start it again.")


@contextmanager
def locked_nodes(folders: Sequence[Path]) -> "Iterator[list[StoppedNode]]":
    """The stopped nodes of the folders, locked while the block runs. Raises CommandFailed if one can't be used."""
    from ...quorum_recovery.inspection import UnusableFolder, open_stopped_node
    from ...quorum_recovery.planning import RecoveryRefused
    from ...storage.engine import EngineFailed
    from ...storage.folder_lock import FolderError

    if len({folder.resolve() for folder in folders}) < len(folders):
        raise CommandFailed("a data directory is given twice", ExitCode.USAGE)
    try:
        with ExitStack() as stack:
            yield [stack.enter_context(open_stopped_node(folder)) for folder in folders]
    except (UnusableFolder, FolderError, EngineFailed, RecoveryRefused) as error:
        raise CommandFailed(str(error)) from error
    except OSError as error:
        raise CommandFailed(f"can't open {error.filename or 'a data directory'}: {error.strerror}") from error


def new_plan(reports: "Sequence[NodeReport]", restart_empty: bool) -> "RecoveryPlan":
    """A recovery plan for a cluster with a new, random id. Raises CommandFailed if there is nothing to recover."""
    import secrets

    from ...quorum_recovery.planning import RecoveryRefused, plan_recovery

    try:
        return plan_recovery(reports, secrets.token_hex(8), restart_empty=restart_empty)
    except RecoveryRefused as error:
        raise CommandFailed(str(error)) from error


def print_plan(plan: "RecoveryPlan", *, to_stderr: bool) -> None:
    from ....api.cli.output import console
    from ..views.recovery import plan_table

    console(stderr=to_stderr).print(plan_table(plan))


def require_unsafe(unsafe: bool) -> None:
    if not unsafe:
        from ...quorum_recovery.verdicts import UNSAFE_WARNING

        raise CommandFailed(f"nothing was changed. To recover, add --unsafe; {UNSAFE_WARNING}", ExitCode.USAGE)


def confirm(plan: "RecoveryPlan", yes: bool) -> None:
    """Ask the operator to type the name of the cluster. Names the nodes whose engines have lost data."""
    name = plan.topology.cluster_name
    losses = ", ".join(sorted(plan.data_losses))
    warning = f"The engines of these nodes have lost data: {losses}. " if losses else ""
    if not yes and typer.prompt(f"{warning}To continue, type the name of the cluster ({name})", err=True) != name:
        raise CommandFailed("nothing was changed: that is not the name of the cluster")


def apply_to_nodes(plan: "RecoveryPlan", nodes: "Sequence[StoppedNode]") -> None:
    """Check the plan against all nodes, then apply it to each of them."""
    import asyncio

    from ...quorum_recovery.application import apply_plan, is_plan_pending

    for node in nodes:
        is_plan_pending(node, plan)
    for node in nodes:
        asyncio.run(apply_plan(node, plan))
        typer.echo(f"{node.identity.name} now belongs to the cluster with id {plan.cluster_id}")


def read_document(kind: "type[Content]", path: Path) -> "Content":
    """The report or plan in a file. Raises CommandFailed."""
    from ...quorum_recovery.documents import DOCUMENT_BYTES_MAX, MalformedDocument, decode_document

    try:
        with open_input(str(path)) as file:
            return decode_document(kind, file.read(DOCUMENT_BYTES_MAX + 1))
    except MalformedDocument as error:
        raise CommandFailed(f"{path} is not a valid {kind.KIND}: {error}", ExitCode.USAGE) from error
