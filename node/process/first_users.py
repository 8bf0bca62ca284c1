"""Creates the first users from token files, for an unattended setup. See docs/operate/security.md."""

from hashlib import sha256
from pathlib import Path

from ...api.errors import RingholdError
from ...api.proto.ringhold.internal.v1.peer_pb2 import Author
from ...api.proto.ringhold.v1.auth_pb2 import ChangeAccessRequest
from ...core.host.files import read_utf8
from ...core.wire.access import message_of
from ...core.wire.own_tokens import OWN_TOKEN, OWN_TOKEN_RULE
from ...ring.access import AccessOperation, Grant, Right, Role, Token, User
from ..base.runtime.clock import Clock
from ..base.runtime.events import EventLog
from ..node import RunningNode
from .startup import StartupError

FILE_BYTES_MAX = 1_024
RETRY_S = 0.25
CHANGE_S_MAX = 5.0


def read_first_users(directory: Path) -> ChangeAccessRequest | None:
    """The change that creates, for each token file, a user with the permission of that name. Raises StartupError.

    None for an empty directory, which is how Kubernetes mounts an optional Secret that does not exist.
    """
    try:
        files = sorted(
            path for path in directory.iterdir() if not path.name.startswith(".")
        )  # as the kubelet's own are
        tokens = {path.name: read_utf8(path, FILE_BYTES_MAX).encode().strip() for path in files}
    except OSError as error:
        raise StartupError(f"first_users_dir: {error.filename} can't be read: {error.strerror}") from error
    if not tokens:
        return None
    if Right.ADMIN not in tokens:
        raise StartupError(f"first_users_dir: {directory} needs the file admin, with the token of the administrator")
    if len(set(tokens.values())) < len(tokens):
        raise StartupError(f"first_users_dir: two files in {directory} have the same token")
    operations: list[AccessOperation] = []
    for name, token in tokens.items():
        if name not in list(Right):
            raise StartupError(
                f"first_users_dir: {directory / name} is not named after a permission: {', '.join(Right)}"
            )
        if not OWN_TOKEN.fullmatch(token):
            raise StartupError(f"first_users_dir: {directory / name} must have {OWN_TOKEN_RULE}")
        if name != Right.ADMIN:  # every cluster has that role
            operations.append(Role(name, (Grant(Right(name)),)))
        operations += [User(name, (name,)), Token(sha256(token).digest(), name)]
    return ChangeAccessRequest(operations=map(message_of, operations))


async def create_first_users(node: RunningNode, users: ChangeAccessRequest, clock: Clock, warn: EventLog) -> None:
    """Try to create the users until the cluster has some.

    The change has an author without a token. So it is refused if there are users that this node does not know yet, and
    never brings back a token that has been revoked.
    """
    problem = ""
    while not node.access_rules.users:
        if node.is_ready:
            try:
                await node.administration.access_commands.change_access(users, clock.now() + CHANGE_S_MAX, Author())
            except RingholdError as error:
                if error.reason != problem:
                    warn("first_users_not_created", reason=error.message)
                problem = error.reason
        await clock.sleep(RETRY_S)
