"""Says which file of a data directory this user may not use, whose it is, and how to correct that."""

import os
import pwd
import shlex
import stat
from pathlib import Path


def account_name(user: int) -> str:
    """The name of a user ID; empty if this system has no such account, as is common in a container."""
    try:
        return pwd.getpwuid(user).pw_name
    except KeyError:
        return ""


def user_text(user: int) -> str:
    return account_name(user) or f"uid {user}"


def denial_text(path: Path, directory: Path) -> str:
    """Explain that access to `path` was denied, which is `directory`, a file in it, or one of its parents."""
    # If the file can't be created or reached, the directory above it is to blame.
    blamed = next(each for each in (path, *path.absolute().parents) if os.path.exists(each))
    status, user = blamed.stat(), os.geteuid()
    denied = f"permission denied for {blamed}"
    if status.st_uid == user:
        return f"{denied}, which has mode {stat.S_IMODE(status.st_mode):04o}"
    owners = f"{denied}, which belongs to {user_text(status.st_uid)}, while this process runs as {user_text(user)}"
    if directory.absolute() not in blamed.absolute().parents:
        return owners  # the directory may be a wrong one, such as /var/lib, whose owner must not change
    chown = shlex.join(["chown", "-R", account_name(user) or str(user), str(directory)])
    return f"{owners}. If that is the user of the node, run as root: {chown}"


def is_accessible(path: Path, access: int) -> bool:
    return os.access(path, access, effective_ids=True)


def inaccessible_file(directory: Path, access: int) -> Path | None:
    """The first file or directory under `directory` to which this user lacks the access; None if there is none."""
    for parent, directories, files in os.walk(directory):
        for name in sorted([*directories, *files]):
            path = Path(parent, name)
            if not is_accessible(path, access) and os.path.exists(path):
                return path
    return None
