"""The data directories of the processes of one machine. See docs/operate/capacity-planning.md.

The first process has the data directory itself, so a single node becomes the first of several without moving a file.
"""

import re
from collections.abc import Sequence
from pathlib import Path

from ..storage.directory_lock import directory_error
from .directory import Identity, read_identity

DIRECTORY_NAME = re.compile(r"process-([2-9]|[1-9][0-9]+)")


def process_directory(data_dir: Path, number: int) -> Path:
    """The data directory of the process with this number.

    >>> [str(process_directory(Path("data"), number)) for number in (1, 2)]
    ['data', 'data/process-2']
    """
    return data_dir if number == 1 else data_dir / f"process-{number}"


def further_members(data_dir: Path) -> dict[int, Identity]:
    """The nodes of the processes after the first that may hold replicas, by ascending number.

    Raises DataDirectoryError.
    """
    return {number: each for number, each in further_nodes(data_dir).items() if each.cluster_id and not each.left}


def further_nodes(data_dir: Path) -> dict[int, Identity]:
    """Like `further_members`, but also the nodes that are in no cluster."""
    try:
        names = [DIRECTORY_NAME.fullmatch(path.name) for path in data_dir.iterdir()]
    except FileNotFoundError, NotADirectoryError:  # whoever opens the directory reports that
        return {}
    except OSError as error:
        raise directory_error(data_dir, error) from error
    numbers = sorted(int(name[1]) for name in names if name)
    directories = {number: process_directory(data_dir, number) for number in numbers}
    identities = {number: read_identity(directory) for number, directory in directories.items() if directory.is_dir()}
    return {number: each for number, each in identities.items() if each}


def member_directories(data_dir: Path) -> Sequence[Path]:
    """The directories with members, or else `data_dir` alone, for an offline command. Raises DataDirectoryError."""
    further = [process_directory(data_dir, number) for number in further_members(data_dir)]
    if not further:
        return [data_dir]
    first = read_identity(data_dir)
    return [data_dir, *further] if first and first.cluster_id and not first.left else further
