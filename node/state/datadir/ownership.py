"""Keeps a data directory usable for the user that its node runs as.

A node's files are private, and a file that a command creates or replaces belongs to the user who ran it. So an offline
command of another user, such as root, would lock the node out. The *node's user* is the owner of the identity file,
which every start replaces. The owner of the directory itself says less: a volume belongs to root, and a bind mount to a
user of the host.

Root may run the commands that change no data, which give any file that the engine replaces back to the node's user. If
another user runs `recover` or `upgrade` through the files' group, the files that they create give the group the same
access.
"""

import os
import shlex
import stat
import sys
from collections.abc import Container, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from ..storage.directory_lock import DataDirectoryError
from ..storage.permissions import account_name, user_text
from .directory import IDENTITY_FILE

GROUP_ACCESS = stat.S_IRGRP | stat.S_IWGRP


def identity_status(directory: Path) -> os.stat_result | None:
    """The status of the identity file, or of the directory if this user may not enter it. None if there is no file."""
    try:
        return (directory / IDENTITY_FILE).stat()
    except PermissionError:
        return directory.stat() if os.path.exists(directory) else None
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


def check_user(directory: Path) -> None:
    """Raises DataDirectoryError if the directory is that of another user's node."""
    owner = identity_status(directory)
    if owner is not None and is_foreign(owner):
        raise DataDirectoryError(
            f"{directory} belongs to another user, {user_text(owner.st_uid)}, whose node could not read the files that "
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
def preserving_access(directories: Sequence[Path]) -> Iterator[None]:
    """Run an offline command on these directories. Raises DataDirectoryError if that would lock out the user of a node.

    If that user shares the files through their group, the new files are shared in the same way.
    """
    for directory in directories:
        check_user(directory)
    owners = {directory: identity_status(directory) for directory in directories}
    try:
        yield
    finally:
        for directory, owner in owners.items():
            if owner is not None and owner.st_uid != os.geteuid() and is_shared_with_this_user(owner):
                share_own_files(directory, owner.st_gid)


@contextmanager
def reading_directories(directories: Sequence[Path]) -> Iterator[None]:
    """Like `preserving_access`, for a command that changes no data. Root may run that on the node of any user.

    Merely opening RocksDB replaces some of its files, so root gives those back to the node's user.
    """
    if os.geteuid() != 0:
        with preserving_access(directories):
            yield
        return
    owners = {
        directory: owner for directory in directories if (owner := identity_status(directory)) and is_foreign(owner)
    }
    earlier = {path for directory in owners for path in own_files(directory)}
    try:
        yield
    finally:
        for directory, owner in owners.items():
            give_files(directory, own_files(directory).keys() - earlier, owner)


def give_files(directory: Path, paths: Container[Path], owner: os.stat_result) -> None:
    """Change the owner of the `paths` under `directory`.

    That user can replace a subdirectory with a link at any time, so root must not reach a file by its path.
    """
    top = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        for parent, subdirectories, files, descriptor in os.fwalk(dir_fd=top):
            for name in (*subdirectories, *files):
                if directory / parent / name in paths:
                    os.chown(name, owner.st_uid, owner.st_gid, dir_fd=descriptor, follow_symlinks=False)
    finally:
        os.close(top)


def share_own_files(directory: Path, group: int) -> None:
    """Give the group the same access as this user has to the files of this user in the directory. Raises OSError."""
    for path, mode in own_files(directory).items():
        os.chown(path, -1, group, follow_symlinks=False)
        path.chmod(mode | (mode & stat.S_IRWXU) >> 3)


def own_files(directory: Path) -> dict[Path, int]:
    """The mode of each file and directory of this user under `directory`, except for symbolic links."""
    modes = {}
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError):  # the node may be running, which the command then reports
            status = path.lstat()
            if status.st_uid == os.geteuid() and not stat.S_ISLNK(status.st_mode):
                modes[path] = stat.S_IMODE(status.st_mode)
    return modes
