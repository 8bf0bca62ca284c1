"""The steps that the commands of `recover` share: they lock nodes, and make, show and apply a plan."""

import asyncio
import os
import secrets
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path

import typer
from rich.box import SIMPLE_HEAD
from rich.table import Table

from ...api.bulk.exporting import encoding_of, write_stream
from ...api.bulk.formats import Format
from ...api.bulk.record_fields import ExportPage
from ...api.cli.options import open_input
from ...api.views.errors import CommandFailed, UsageError
from ...api.views.output import console, stacked, styled
from ...core.host.durability import sync_directory
from ...ring.changes import eligible_machines
from ...ring.plans import sole_member_advice
from ...ring.topology import group_of_partition
from ..control.quorum_recovery.application import apply_plan, is_plan_pending
from ..control.quorum_recovery.documents import DOCUMENT_BYTES_MAX, MalformedDocument, decode_document, decode_documents
from ..control.quorum_recovery.inspection import (
    StoppedNode,
    UnusableDirectory,
    inspect_node,
    locked_directory,
    open_stopped_node,
)
from ..control.quorum_recovery.kept_engines import unused_engine_warning
from ..control.quorum_recovery.planning import RecoveryRefused, plan_recovery
from ..control.quorum_recovery.plans import GroupVerdict, RecoveryPlan
from ..control.quorum_recovery.reports import NodeReport
from ..control.quorum_recovery.salvage import is_whole, salvaged_records
from ..control.quorum_recovery.verdicts import UNSAFE_WARNING, describe_replicas, explain_verdict, summarize
from ..state.datadir.directory import read_identity
from ..state.datadir.ownership import check_user, preserving_access
from ..state.datadir.process_directories import further_nodes, member_directories, process_directory
from ..state.storage.directory_lock import DataDirectoryError
from ..state.storage.engine import EngineFailed
from ..state.storage.keyspace import Kind, kind_range
from ..state.storage.synced_position import POSITION_FILE

STYLES = {
    GroupVerdict.INTACT: "green",
    GroupVerdict.UNCERTAIN: "yellow",
    GroupVerdict.LOST: "bold red",
    GroupVerdict.RESTARTED: "bold red",
}


@contextmanager
def locked_nodes(
    directories: Sequence[Path], access: Callable[[Sequence[Path]], AbstractContextManager[None]] = preserving_access
) -> Iterator[list[StoppedNode]]:
    """The stopped nodes in these directories, locked during the block. Raises CommandFailed if one can't be used.

    `access` decides which users may open them. A command that changes no data passes `reading_directories`.
    """
    if len({directory.resolve() for directory in directories}) < len(directories):
        raise UsageError("a data directory is given twice")
    with reporting_failures(), access(directories), ExitStack() as stack:
        yield [stack.enter_context(open_stopped_node(directory)) for directory in directories]


@contextmanager
def reporting_failures() -> Iterator[None]:
    try:
        yield
    except (UnusableDirectory, DataDirectoryError, EngineFailed, RecoveryRefused) as error:
        raise CommandFailed(str(error)) from error
    except OSError as error:
        raise CommandFailed(f"can't open {error.filename or 'a data directory'}: {error.strerror}") from error


def mark_restored(data_dir: Path) -> None:
    """Delete the position file of each process, so that its engine counts as incomplete. Raises CommandFailed.

    That includes nodes in no cluster, which may have joined one after the snapshot. No engine is opened, so a damaged
    one is no obstacle.
    """
    with reporting_failures(), preserving_access([data_dir]), ExitStack() as stack:
        further = [process_directory(data_dir, number) for number in further_nodes(data_dir)]
        paths = further if further and read_identity(data_dir) is None else [data_dir, *further]
        directories = [stack.enter_context(locked_directory(path, if_in_use="stop this node first")) for path in paths]
        for directory in directories:
            identity, position = directory.identity(), directory.path / POSITION_FILE
            assert identity is not None, "only the directory of a node is locked"
            state = "is now marked" if position.exists() else "was already marked"
            position.unlink(missing_ok=True)
            sync_directory(directory.path)
            typer.echo(f"{directory.path} (node {identity.name}, cluster {identity.cluster}) {state} as restored")


def with_further_processes(data_dirs: Sequence[Path]) -> list[Path]:
    """Add the directories of all processes under each one, because an omitted node counts as lost."""
    given = {path.resolve() for path in data_dirs}
    try:
        if os.geteuid() != 0:
            for path in data_dirs:
                check_user(path)  # before another user fails to list it
        found = [(path, directory) for path in data_dirs for directory in member_directories(path)]
    except DataDirectoryError as error:
        raise CommandFailed(str(error)) from error
    return [directory for path, directory in found if directory == path or directory.resolve() not in given]


def report_about(node: StoppedNode) -> NodeReport:
    """Inspect a node, and warn if its directory may have data that the report lacks. Raises UnusableDirectory."""
    report = inspect_node(node)
    if warning := unused_engine_warning(node.directory.path, node.identity, report):
        typer.echo(f"warning: {warning}", err=True)
    return report


def new_plan(reports: Sequence[NodeReport], restart_empty: bool) -> RecoveryPlan:
    """A recovery plan for a cluster with a new, random id. Raises CommandFailed if there is nothing to recover."""
    try:
        return plan_recovery(reports, secrets.token_hex(8), restart_empty=restart_empty)
    except RecoveryRefused as error:
        raise CommandFailed(str(error)) from error


def print_plan(plan: RecoveryPlan, *, to_stderr: bool) -> None:
    """One row per group with the possible loss and the surviving copies, then a summary."""
    table = Table("group", "possible loss", "surviving copies", box=SIMPLE_HEAD)
    for group in plan.groups:
        copies = stacked(*map(styled, [*describe_replicas(plan, group)] or ["-"]))
        table.add_row(styled(group.name), styled(explain_verdict(plan, group), STYLES[group.verdict]), copies)
    console(stderr=to_stderr).print(stacked(table, *map(styled, summarize(plan))))


def require_unsafe(unsafe: bool) -> None:
    if not unsafe:
        raise UsageError(f"nothing was changed. To recover, add --unsafe; {UNSAFE_WARNING}")


def confirm(plan: RecoveryPlan, yes: bool) -> None:
    """Ask the operator to type the name of the cluster. Names the nodes whose engines have lost data."""
    name = plan.topology.cluster_name
    losses = ", ".join(sorted(plan.data_losses))
    warning = f"The engines of these nodes have lost data: {losses}. " if losses else ""
    if not yes and typer.prompt(f"{warning}To continue, type the name of the cluster ({name})", err=True) != name:
        raise CommandFailed("nothing was changed: that is not the name of the cluster")


def apply_to_nodes(plan: RecoveryPlan, nodes: Sequence[StoppedNode]) -> None:
    """Check the plan against all nodes, then apply it to each of them."""
    for node in nodes:
        is_plan_pending(node, plan)  # only because it raises if the plan does not fit the node
    for node in nodes:
        asyncio.run(apply_plan(node, plan))
        typer.echo(f"{node.identity.name} now belongs to the cluster with id {plan.cluster_id}")
    machines = eligible_machines(plan.topology)
    if len(machines) == 1:
        typer.echo(sole_member_advice(*machines))


def first_holder(nodes: Sequence[StoppedNode], partition: int) -> StoppedNode:
    """The first node with records of the partition. Names the others. Raises CommandFailed if there is none."""
    partitions = nodes[0].topology.partitions
    if partition >= partitions:
        raise UsageError(f"the cluster has the partitions 0 to {partitions - 1}")
    rows = kind_range(Kind.ROW, group_of_partition(partition))
    holders = [node for node in nodes if node.engine.scan(*rows, limit=1)]
    if not holders:
        names = ", ".join(node.identity.name for node in nodes)
        raise CommandFailed(f"there are no records of partition {partition} on {names}")
    for other in holders[1:]:
        typer.echo(
            f"Another copy may have further records. Salvage it with --data-dir {other.directory.path}", err=True
        )
    return holders[0]


def print_salvaged(nodes: Sequence[StoppedNode], partition: int) -> None:
    """Print a partition's intact records. Raises CommandFailed if there are none, or some may be missing."""
    node = first_holder(nodes, partition)
    group, damaged = group_of_partition(partition), 0

    def report(key: bytes) -> None:
        nonlocal damaged
        damaged += 1
        typer.echo(f"the record of {key!r} is damaged", err=True)

    now_ms = time.time_ns() // 1_000_000  # log time has stood still since the replica stopped
    pages = (ExportPage([record], now_ms) for record in salvaged_records(node.engine, group, report))
    try:
        write_stream(pages, encoding_of(Format.JSONL, "-"), sys.stdout.buffer)
        sys.stdout.buffer.flush()
    except OSError as error:
        raise CommandFailed(f"the output is incomplete: {error.strerror}") from error
    typer.echo("Writes that this replica had not applied are missing, which may be parts of transactions.", err=True)
    if not is_whole(node.engine, group):
        raise CommandFailed("this may be only a part of the partition: the replica may be half copied or half deleted")
    if damaged:
        raise CommandFailed(f"damaged records that are left out: {damaged}. All others were printed")


def read_plan(path: Path) -> RecoveryPlan:
    """Read the output of `recover plan`. Raises CommandFailed."""
    with document_text(RecoveryPlan.KIND, path) as text:
        return decode_document(RecoveryPlan, text)


def read_reports(path: Path) -> list[NodeReport]:
    """The reports of the nodes of one machine. Raises CommandFailed."""
    with document_text(NodeReport.KIND, path) as text:
        return decode_documents(NodeReport, text)


@contextmanager
def document_text(kind: str, path: Path) -> Iterator[bytes]:
    try:
        with open_input(str(path)) as file:
            yield file.read(DOCUMENT_BYTES_MAX + 1)
    except MalformedDocument as error:
        raise UsageError(f"{path} is not a valid {kind}: {error}") from error
