"""The file with the secrets by which the nodes of a cluster recognise each other, one on each line.

docs/operate/security.md, "The cluster secret", says how to create, distribute and replace them.
"""

import asyncio
import os
import secrets
import stat
from codecs import BOM_UTF8
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from ringhold.core.host.durability import make_directory, write_durably
from ringhold.core.host.files import utf8_text
from ringhold.gossip.cluster_secrets import ClusterSecrets

from ...base.runtime.clock import Clock
from ...base.runtime.events import EventLog
from ..storage.permissions import denial_text

SECRET_FILE = "cluster-secret"  # noqa: S105 - the name of a file
"""The name of the file that a node creates in its data directory."""

SECRET_LENGTH_MIN = 43
"""The characters of 32 random bytes in base64. In hexadecimal they have 64."""
FILE_BYTES_MAX = 64 * 1024
READ_EVERY_S = 2.0
"""How often a running node reads the file again."""

CREATION = "create one with: (umask 077; openssl rand -hex 32 >FILE)"


class ClusterSecretError(Exception):
    """The file can't be used. The message names it and says why."""


def read_cluster_secrets(path: Path) -> Sequence[bytes]:
    """The secrets in the file. Raises ClusterSecretError."""
    try:
        with path.open("rb") as file:
            check_access(path, os.fstat(file.fileno()))
            content = file.read(FILE_BYTES_MAX + 1)
        if len(content) > FILE_BYTES_MAX:
            raise ClusterSecretError(f"the cluster secret file {path} has more than {FILE_BYTES_MAX} bytes")
        # Any bytes are a secret, so the encoding matters only as the cause of a short line.
        found = [secret for line in content.splitlines() if (secret := line.removeprefix(BOM_UTF8).strip())]
        if any(len(secret) < SECRET_LENGTH_MIN for secret in found):
            utf8_text(content)
    except FileNotFoundError as error:
        raise ClusterSecretError(f"the cluster secret file {path} does not exist; {CREATION}") from error
    except PermissionError as error:  # a directory above the file may be to blame
        raise ClusterSecretError(f"the cluster secret file {path} can't be read: {denial_text(path, path)}") from error
    except OSError as error:
        raise ClusterSecretError(f"the cluster secret file {path} can't be read: {error.strerror}") from error
    if not found:
        raise ClusterSecretError(f"the cluster secret file {path} is empty; {CREATION}")
    for number, secret in enumerate(found, 1):
        if len(secret) < SECRET_LENGTH_MIN:
            raise ClusterSecretError(
                f"secret {number} in the cluster secret file {path} has {len(secret)} characters, but needs at least "
                f"{SECRET_LENGTH_MIN}; {CREATION}"
            )
    return found


def check_access(path: Path, status: os.stat_result) -> None:
    """Raises ClusterSecretError if other users can read or change the file.

    The group may read a file of root, because Kubernetes mounts secrets in this way. PostgreSQL has the same rule for
    its private key.
    """
    if not stat.S_ISREG(status.st_mode):
        raise ClusterSecretError(f"the cluster secret file {path} is not a regular file")
    is_own = status.st_uid == os.geteuid()
    if not is_own and status.st_uid != 0:
        raise ClusterSecretError(f"the cluster secret file {path} belongs to another user")
    if status.st_mode & (0o077 if is_own else 0o037):  # 0o037 lets the group read
        mode = stat.S_IMODE(status.st_mode)
        raise ClusterSecretError(
            f"other users can read or change the cluster secret file {path} (mode {mode:04o}): run chmod 600"
        )


def restrict_access(path: Path) -> None:
    """Deny others access to this node's file. With an `fsGroup`, Kubernetes opens all of a volume to the group."""
    with suppress(OSError):  # `read_cluster_secrets` then reports what is wrong
        path.chmod(0o600)


def create_cluster_secret(path: Path) -> None:
    """Create a file with a random secret, unless the file exists. Durable on return. Raises ClusterSecretError."""
    if path.exists():
        return
    try:
        make_directory(path.parent)
        write_durably(path, secrets.token_hex(32).encode() + b"\n")
    except OSError as error:
        raise ClusterSecretError(f"can't create the cluster secret file {path}: {error.strerror}") from error


async def follow_secret_file(
    path: Path, cluster_secrets: ClusterSecrets, *, clock: Clock, log: EventLog, warn: EventLog
) -> None:
    """Use the secrets in the file whenever they change. Keeps the last ones while the file can't be used."""
    problem = ""
    while True:
        await clock.sleep(READ_EVERY_S)
        try:
            found = tuple(await asyncio.to_thread(read_cluster_secrets, path))
        except ClusterSecretError as error:
            if str(error) != problem:
                warn("cluster_secret_unusable", reason=str(error))
            problem = str(error)
            continue
        problem = ""
        if found != cluster_secrets.all:
            cluster_secrets.replace(found)
            log("cluster_secret_changed", secrets=len(found))
