"""Small devices for tests. Mounting one requires root."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from .skips import skip_without


@contextmanager
def small_disk(folder: Path, size: str) -> Iterator[Path]:
    """A small device, which a test may fill or make read-only."""
    skip_without("mount")
    folder.mkdir()
    command = ["mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", str(folder)]
    mounted = subprocess.run(command, capture_output=True, check=False)
    if mounted.returncode:
        pytest.skip(f"mounting is not permitted: {mounted.stderr.decode().strip()}")
    try:
        yield folder
    finally:
        subprocess.run(["umount", "-l", str(folder)], check=True)


def leave_free(device: Path, free_bytes: int) -> None:
    """Change the size of the file `other` so that this much of the device is free."""
    with (device / "other").open("ab") as other:
        size = max(0, other.tell() + shutil.disk_usage(device).free - free_bytes)
        other.truncate(size)
        if size:
            os.posix_fallocate(other.fileno(), 0, size)
