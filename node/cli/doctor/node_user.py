"""Lets root judge a node's files as the user that the node runs as.

Operators work as root, and the service does not. Root can read every file, but may not use a secret of another user. So
its own view would miss the real mistakes, and report one that does not exist.
"""

import os
import pwd
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from ...config import NodeConfig
from ...state.datadir.directory import LOCK_FILE
from ...state.datadir.ownership import identity_status
from ...state.storage.permissions import account_name


@dataclass(frozen=True, slots=True)
class NodeUser:
    """A user other than root who runs the node, and the file or directory whose owner has shown that."""

    uid: int
    groups: tuple[int, ...]
    evidence: Path


def find_node_user(config: NodeConfig) -> NodeUser | None:
    """The user for whom root must judge the files. None if the files are judged for the user of this process."""
    if os.geteuid() != 0:
        return None
    owner = identity_status(config.data_dir)
    if owner is not None and owner.st_uid != 0:
        return user_of(owner, config.data_dir)
    # An identity file of root may be what root has left behind by mistake. The lock file is never replaced.
    directory = config.data_dir if owner is None else config.data_dir / LOCK_FILE
    # Before the first start the directory may be missing or still be root's, because systemd prepares it.
    for path in filter(None, (directory, config.cluster_secret_file)):
        with suppress(OSError):  # the checks report a file that is missing
            status = path.stat()
            # An owner without an account is a user of the host, who has mounted the file into a container.
            if status.st_uid != 0 and account_name(status.st_uid):
                return user_of(status, path)
    return None


def user_of(owner: os.stat_result, evidence: Path) -> NodeUser:
    if name := account_name(owner.st_uid):
        primary = pwd.getpwnam(name).pw_gid
        return NodeUser(owner.st_uid, (primary, *os.getgrouplist(name, primary)), evidence)
    return NodeUser(owner.st_uid, (owner.st_gid,), evidence)


@contextmanager
def acting_as(user: NodeUser | None) -> Iterator[None]:
    """Access files as this user during the block. Raises OSError if root is not allowed to do that.

    The block must import nothing, because the user may be unable to read this installation.
    """
    with ExitStack() as restore:
        if user is not None:
            groups, group = os.getgroups(), os.getegid()
            os.setgroups(user.groups)
            restore.callback(os.setgroups, groups)
            os.setegid(user.groups[0])
            restore.callback(os.setegid, group)
            os.seteuid(user.uid)
            restore.callback(os.seteuid, 0)
        yield
