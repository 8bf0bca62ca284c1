"""Keeps a data directory usable for the user that its node runs as.

A node's files are private, and a file that a command creates or replaces belongs to the user who ran it. So an offline
command of another user, such as root, would lock the node out. The *node's user* is the owner of the identity file,
which every start replaces. The owner of the directory itself says less: a volume belongs to root, and a bind mount to a
user of the host.
"""

import os
import shlex
import stat
import sys
from collections.abc import Container, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from ..storage.directory_lock import FolderError
from ..storage.permissions import account_name, user_text
from .directory import IDENTITY_FILE

GROUP_ACCESS = stat.S_IRGRP | stat.S_IWGRP


def identity_status(folder: Path) -> os.stat_result | None:
    """The status of the identity file, or of the directory if this user may not enter it. None if there is no file."""
    try:
        return (folder / IDENTITY_FILE).stat()
    except PermissionError:
        return folder.stat() if os.path.exists(folder) else None
    except OSError:  # whoever opens the directory reports that
        return None


def is_shared_with_this_user(owner: os.stat_result) -> bool:
    """Whether this user may change a file as a member of its group. Kubernetes arranges that for an `fsGroup`.

    Root does not count, because it can run a command as the owner instead.
    """
    is_member = os.geteuid() != 0 and owner.st_gid in (os.getegid(), *os.getgroups())
    return is_member and owner.st_mode & GROUP_ACCESS == GROUP_ACCESS


def is_foreign(owner: os.stat_result) -> bool:
    """Whether the node's user is another one, who does not share the files with this user. Nothing locks root out."""
    return owner.st_uid not in (os.geteuid(), 0) and not is_shared_with_this_user(owner)


def check_user(folder: Path) -> None:
    """Raises FolderError if the directory is that of another user's node."""
    owner = identity_status(folder)
    if owner is not None and is_foreign(owner):
        raise FolderError(
            f"{folder} belongs to another user, {user_text(owner.st_uid)}, whose node could not read the files that "
            "this command writes. Nothing was changed. Run it as the user of the node, who must be able to read any "
            f"files that it names: {command_as(owner)}"
        )


def command_as(owner: os.stat_result) -> str:
    """The running command, as it is run as the owner of a file."""
    # With its full path, because sudo has its own PATH.
    is_script = Path(sys.argv[0]).name == "ringhold"
    program = [os.path.abspath(sys.argv[0])] if is_script else [sys.executable, "-m", "ringhold"]
    if name := account_name(owner.st_uid):
        prefix = ["sudo", "-u", name]
    else:  # sudo refuses a user without an account
        prefix = ["setpriv", f"--reuid={owner.st_uid}", f"--regid={owner.st_gid}", "--clear-groups"]
    return shlex.join([*prefix, *program, *sys.argv[1:]])


@contextmanager
def preserving_access(folders: Sequence[Path]) -> Iterator[None]:
    """Run an offline command on these directories. Raises FolderError if that would lock out the user of a node.

    If that user shares the files through their group, the new files are shared in the same way.
    """
    for folder in folders:
        check_user(folder)
    owners = {folder: identity_status(folder) for folder in folders}
    try:
        yield
    finally:
        for folder, owner in owners.items():
            if owner is not None and owner.st_uid != os.geteuid() and is_shared_with_this_user(owner):
                share_own_files(folder, owner.st_gid)


@contextmanager
def reading_directories(folders: Sequence[Path]) -> Iterator[None]:
    """Like `preserving_access`, for a command that changes no data. Root may run that on the node of any user.

    Merely opening RocksDB replaces some of its files, so root gives those back to the node's user.
    """
    if os.geteuid() != 0:
        with preserving_access(folders):
            yield
        return
    owners = {folder: owner for folder in folders if (owner := identity_status(folder)) and is_foreign(owner)}
    earlier = {path for folder in owners for path in own_files(folder)}
    try:
        yield
    finally:
        for folder, owner in owners.items():
            give_files(folder, own_files(folder).keys() - earlier, owner)


def give_files(folder: Path, paths: Container[Path], owner: os.stat_result) -> None:
    """Change the owner of the `paths` under `folder`.

    That user can replace a subdirectory with a link at any time, so root must not reach a file by its path.
    """
    top = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        for directory, subdirectories, files, descriptor in os.fwalk(dir_fd=top):
            for name in (*subdirectories, *files):
                if folder / directory / name in paths:
                    os.chown(name, owner.st_uid, owner.st_gid, dir_fd=descriptor, follow_symlinks=False)
    finally:
        os.close(top)


def share_own_files(folder: Path, group: int) -> None:
    """Give the group the same access as this user has to the files of this user in the directory. Raises OSError."""
    for path, mode in own_files(folder).items():
        os.chown(path, -1, group, follow_symlinks=False)
        path.chmod(mode | (mode & stat.S_IRWXU) >> 3)


def own_files(folder: Path) -> dict[Path, int]:
    """The mode of each file and directory of this user under `folder`, except for symbolic links."""
    modes = {}
    for path in folder.rglob("*"):
        with suppress(FileNotFoundError):  # the node may be running, which the command then reports
            status = path.lstat()
            if status.st_uid == os.geteuid() and not stat.S_ISLNK(status.st_mode):
                modes[path] = stat.S_IMODE(status.st_mode)
    return modes
