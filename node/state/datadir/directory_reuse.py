"""Creates a new node in the directory of a node that the cluster has removed.

The engine of the removed node is renamed and kept for operators. If the process crashes at any step, the directory is
still marked as left, and the next start repeats the steps. See docs/internals/formats.md.
"""

import shutil
from collections.abc import Callable
from pathlib import Path

from ringhold.core.host.durability import sync_directory

from ...base.runtime.events import EventLog
from ..storage.directory_lock import directory_error
from ..storage.synced_position import POSITION_FILE
from .directory import DataDirectory, Identity, random_node_id
from .verification import DAMAGE_FILE, LOST_PREFIX

LEFT_PREFIX = "engine.left-"


def reuse_directory(
    directory: DataDirectory,
    log: EventLog,
    *,
    name: str,
    cluster: str,
    engine: str,
    new_node_id: Callable[[], str] = random_node_id,
) -> Identity | None:
    """Create a new node if the directory's node was removed. Otherwise return None. Raises DataDirectoryError."""
    removed = directory.identity()
    if removed is None or not removed.left:
        return None
    try:
        archive_engine(directory, removed)
    except OSError as error:
        raise directory_error(directory.path, error) from error
    created = directory.replace_removed_node(name=name, cluster=cluster, engine=engine, new_node_id=new_node_id)
    kept = archived_engine_path(directory, removed)
    log(
        "data_folder_reused",
        removed_node=removed.node_id,
        new_node=created.node_id,
        old_engine=str(kept) if kept.exists() else "",
    )
    return created


def archive_engine(directory: DataDirectory, removed: Identity) -> None:
    """Rename the engine of the removed node. Deletes engines that were kept earlier. Idempotent. Raises OSError.

    Earlier ones are deleted first, because the directory may have had several nodes, and their generations overlap.
    """
    delete_matching(directory, LOST_PREFIX)
    if directory.engine_path.exists():
        delete_matching(directory, LEFT_PREFIX)
        directory.engine_path.rename(archived_engine_path(directory, removed))
    (directory.path / POSITION_FILE).unlink(missing_ok=True)
    (directory.path / DAMAGE_FILE).unlink(missing_ok=True)
    sync_directory(directory.path)


def archived_engine_path(directory: DataDirectory, removed: Identity) -> Path:
    return directory.path / f"{LEFT_PREFIX}{removed.generation}"


def delete_matching(directory: DataDirectory, prefix: str) -> None:
    for path in directory.path.glob(f"{prefix}*"):
        shutil.rmtree(path)
