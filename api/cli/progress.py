"""Progress bars on stderr for commands that take long. Without a terminal nothing is shown."""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, BinaryIO

from rich.console import Console
from rich.progress import BarColumn, DownloadColumn, Progress, ProgressColumn, TextColumn, TimeRemainingColumn

from ..views.moves import copied_text
from ..views.snapshot_transfers import transfers_text

if TYPE_CHECKING:
    from ..bulk import ExportCounts
    from ..client import ClusterStatus, DeclaredIndex, Move, PurgeProgress

PURGE_LINE_INTERVAL_S = 30.0


def progress_bar(before: str, *after: str | ProgressColumn) -> Progress:
    """A bar between labels, which are format strings with the name `task`. It disappears at the end."""
    console = Console(stderr=True)
    columns = [TextColumn(each) if isinstance(each, str) else each for each in (before, BarColumn(), *after)]
    return Progress(*columns, console=console, transient=True, disable=not console.is_terminal)


@contextmanager
def decommission_progress(node: str) -> "Iterator[Callable[[ClusterStatus], None]]":
    """A bar that shows how many groups have moved away from a node. Yields the function that updates it."""
    with progress_bar(
        "{task.description}", "{task.fields[done]} of {task.fields[groups]} groups moved  {task.fields[copied]}"
    ) as progress:
        task = progress.add_task(f"decommissioning {node}", total=None, done=0, groups=0, copied="")
        groups = 0

        def update(status: "ClusterStatus") -> None:
            nonlocal groups
            moves = [move for move in status.moves if node in move.removing]
            groups = max(groups, len(moves))
            new_replicas = {(move.partition, target) for move in moves for target in move.adding}
            copies = [copy for copy in status.copies if (copy.partition, copy.target) in new_replicas]
            progress.update(
                task,
                total=groups or None,
                completed=groups - sum(map(remaining_fraction, moves)),
                done=groups - len(moves),
                groups=groups,
                copied="; ".join(filter(None, [copied_text(moves), transfers_text(copies)])),
            )

        yield update


def remaining_fraction(move: "Move") -> float:
    """The part of a move that remains: 1 at the start, or while its size is unknown."""
    return 1.0 - min(1.0, move.bytes_done / move.bytes_total) if move.bytes_total else 1.0


@contextmanager
def file_progress(source: BinaryIO) -> Iterator[Callable[[int], None]]:
    """A bar that shows how much of `source` has been read. Yields the function that is called with the current line."""
    with progress_bar("line {task.fields[line]}", DownloadColumn(), TimeRemainingColumn()) as progress:
        if progress.disable or not source.seekable():
            yield lambda _line: None
            return
        task = progress.add_task("import", total=os.fstat(source.fileno()).st_size, line=0)
        yield lambda line: progress.update(task, completed=source.tell(), line=line)


@contextmanager
def export_progress() -> "Iterator[Callable[[ExportCounts], None]]":
    """A bar that shows how many partitions have been read. Yields the function that updates it."""
    with progress_bar(
        "{task.fields[records]:,} records", "{task.completed:.0f} of {task.total:.0f} partitions"
    ) as progress:
        task = progress.add_task("export", visible=False)
        yield lambda done: progress.update(
            task, total=done.partitions, completed=done.partitions_done, records=done.records, visible=True
        )


@contextmanager
def index_progress(index: "DeclaredIndex") -> "Iterator[Callable[[DeclaredIndex], None]]":
    """A bar that shows how many records a build or a drop has passed. Yields the function that updates it."""
    with progress_bar(index.state.lower(), "{task.completed:,.0f} records", TimeRemainingColumn()) as progress:
        task = progress.add_task("index", total=None)
        yield lambda now: progress.update(task, total=now.records_total or None, completed=now.records_done)


@contextmanager
def backup_progress() -> Iterator[Callable[[str, int, int], None]]:
    """A bar that shows a step of a backup or a restore, and its records. Yields the function that updates it."""
    with progress_bar("{task.description}", "{task.completed:,.0f} records", TimeRemainingColumn()) as progress:
        task = progress.add_task("", visible=False)
        yield lambda step, done, total: progress.update(
            task, description=step, completed=done, total=max(total, done) or None, visible=True
        )


@contextmanager
def purge_progress() -> "Iterator[Callable[[PurgeProgress], None]]":
    """A bar for each stage of a purge. Yields the function that updates it.

    A purge can wait for minutes, so without a terminal it prints a line now and then.
    """
    with progress_bar(
        "{task.description}", "{task.percentage:.0f}%", TextColumn("{task.fields[waits]}", markup=False)
    ) as bar:
        task, printed_at = bar.add_task("purge", total=1, waits=""), time.monotonic()

        def update(now: "PurgeProgress") -> None:
            nonlocal printed_at
            stage = f"{now.stage}/{now.stages} {now.activity}"
            waits = f"waiting for {now.waiting_for[0]}" if now.waiting_for else ""
            bar.update(task, description=stage, completed=now.share_done, waits=waits)
            if bar.disable and time.monotonic() - printed_at >= PURGE_LINE_INTERVAL_S:
                printed_at = time.monotonic()
                bar.console.print(f"{stage}: {now.share_done:.0%} {waits}".rstrip(), markup=False, soft_wrap=True)

        yield update
