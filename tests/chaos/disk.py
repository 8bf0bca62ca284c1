"""A small disk for one node, which can be filled, and whose syncs can be slow, hang or fail. Needs root and `cc`."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.nodes import NodeProcess
from support.toolchains import build_preloaded_library

from ringhold.api.limits import MIB

DISK_BYTES = 512 * MIB
RESERVE_BYTES = 128 * MIB
SLOW_SYNC, HANGING_SYNC, FAILING_SYNC = SWITCHES = "CHAOS_SLOW_SYNC", "CHAOS_HANGING_SYNC", "CHAOS_FAILING_SYNC"
"""The variables of sync_faults.c."""


def preload_sync_faults(node: NodeProcess) -> None:
    """Prepare a node that has not started yet for `sync_fault`. This alone needs no root."""
    folder = node.data_dir.parent
    library = folder / "sync_faults.so"
    if not library.exists():
        build_preloaded_library(Path(__file__).with_name("sync_faults.c"), library)
    node.environment = {"LD_PRELOAD": str(library), **{name: str(folder / f"{node.name}.{name}") for name in SWITCHES}}
    node.command_prefix = node.command_prefix or ["env"]  # a forked node would preload nothing


@contextmanager
def faulty_disk(node: NodeProcess) -> Iterator[None]:
    """Put the data folder of a node that has not started yet on such a disk."""
    preload_sync_faults(node)
    node.arguments = [*node.arguments, "--disk-reserve-bytes", str(RESERVE_BYTES)]
    node.data_dir.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES},mode=700", "none", node.data_dir], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", node.data_dir], check=True)


@contextmanager
def sync_fault(node: NodeProcess, variable: str) -> Iterator[None]:
    switch = Path(node.environment[variable])
    switch.touch()
    try:
        yield
    finally:
        switch.unlink()


@contextmanager
def filled(node: NodeProcess) -> Iterator[None]:
    """Another program uses all space but half of the reserve."""
    path = node.data_dir / "filler"
    with path.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(node.data_dir).free - RESERVE_BYTES // 2)
    try:
        yield
    finally:
        path.unlink()
