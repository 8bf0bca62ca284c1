"""`user`, `role`, `token` and `whoami`: commands that show and change the permissions of users."""

import io
import os
import stat
import sys
import time
from contextlib import suppress
from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated

from ringhold.core.host.system import set_mode
from ringhold.core.text.durations import parse_duration
from ringhold.core.text.listing import count_text
from ringhold.core.wire.own_tokens import OWN_TOKEN, OWN_TOKEN_RULE

from ...views.access import identity_view, roles_view, token_view, tokens_view, users_view
from ...views.errors import CommandFailed, UsageError, print_error
from ...views.grants import parse_grants
from ...views.output import number_view
from ..declarations import Commands, argument, option
from ..options import ClientOptions, edited_text, read_input
from .records import confirm_or_fail

if TYPE_CHECKING:
    from ringhold.ring.access import AccessOperation

    from ...client import AccessChange, AccessList, Client

NEW_SECRET_COMMAND = "`openssl rand -hex 32`"  # noqa: S105

UserName = Annotated[str, argument("NAME", "The name of the user.")]
RoleName = Annotated[str, argument("NAME", "The name of the role.")]
Roles = Annotated[list[str] | None, option("--role NAME", "A role of the user. Repeatable.")]
Force = Annotated[bool, option("--force", "Proceed even if this leaves no administrator with a valid token.")]
IfExists = Annotated[bool, option("--if-exists", "Succeed even if it does not exist.")]

app = Commands("Access")
user = app.group(
    "user",
    "Manage users. Without any, `trust` decides who gets in.",
    "ringhold user create root --role admin",
    "ringhold user list",
)
role = app.group(
    "role", "Manage roles, which are sets of permissions.", "ringhold role set shop read,write:orders/ query:orders_"
)
token = app.group(
    "token",
    "Manage authentication tokens.",
    "ringhold token create shop --expires-in 90d",
    "ringhold token revoke 1f0c3a9be2d4",
)


@user.subcommand(
    "create",
    "ringhold user create root --role admin -o plain > token",
    "ringhold user create shop --role shop --token-from shop.token",
)
def create_user(
    options: ClientOptions,
    name: UserName,
    role: Roles = None,
    token_from: Annotated[
        str | None, option("--token-from FILE", "Register the token in this file instead of a new one. `-` is stdin.")
    ] = None,
) -> None:
    """Create a user and print its first token, which can't be shown again.

    The first user must have the role admin. Create it on the machine of a node, as the node's Unix user or as root.
    From then on, each request needs a token.

    A cluster without users ignores tokens. To close it without an outage, first give the applications a token, and then
    register it with `--token-from`.
    """
    from ringhold.core.wire.access_requests import token_operation, user_operation

    given = None if token_from is None else token_operation(read_own_token(token_from), name, None, "")
    with options.connect() as client:
        access = client.admin.list_access()
        if any(user.name == name for user in access.users):
            raise CommandFailed(f"user {name} exists; `ringhold user set` changes its roles")
        if given is None:
            show_token(options, f"user {name} created", client.admin.create_user(name, roles=role or ()))
            return
        if holder := next((each.user for each in access.tokens if each.id == given.id), None):
            raise CommandFailed(f"that token belongs to user {holder}; create another with {NEW_SECRET_COMMAND}")
        changed = client.admin.change_access(user_operation(name, role or ()), given)
    show_change(options, f"user {name} created", changed)


def read_own_token(path: str) -> str:
    """A token that the cluster has not generated. Raises UsageError if it could be guessed or can't be sent."""
    content = edited_text(read_input(path, "the token"), "the token").strip()
    if not OWN_TOKEN.fullmatch(content):
        raise UsageError(f"the token must have {OWN_TOKEN_RULE}; create one with {NEW_SECRET_COMMAND}")
    return content.decode()


@user.subcommand("set", "ringhold user set shop --role orders --role metrics")
def set_roles(options: ClientOptions, name: UserName, role: Roles = None, force: Force = False) -> None:
    """Replace the roles of a user."""
    from ...client import User

    change(options, f"user {name} changed", User(name, tuple(role or ())), force=force)


@user.subcommand("delete", "ringhold user delete shop")
def delete_user(options: ClientOptions, name: UserName, force: Force = False, if_exists: IfExists = False) -> None:
    """Delete a user with all tokens.

    The last administrator can't be deleted. `ringhold user delete-all` deletes all users.
    """
    from ...client import DeleteUser

    change(options, f"user {name} deleted", DeleteUser(name), force=force, if_exists=if_exists)


@user.subcommand("delete-all", "ringhold user delete-all")
def delete_all_users(
    options: ClientOptions, yes: Annotated[bool, option("--yes -y", "Delete them without asking.")] = False
) -> None:
    """Delete all users and tokens, after confirmation.

    Each node then gives full access to those whom its setting `trust` names, and refuses everybody else.
    """
    from ...client import DeleteAllUsers

    if not yes:
        with options.connect() as client:
            users = count_text(len(client.admin.list_access().users), "user")
        confirm_or_fail(
            f"Delete {users} with all tokens? Clients that the nodes trust get full access, and others are refused.",
            "nothing was deleted",
        )
    change(options, "all users deleted", DeleteAllUsers())


@user.subcommand("list", "ringhold user list")
def list_users(options: ClientOptions) -> None:
    """Show all users and their roles."""
    with options.connect() as client:
        options.show(users_view(client.admin.list_access()))


@role.subcommand(
    "set",
    "ringhold role set shop read,write:orders/ query:orders_ cluster.view",
    "ringhold role set jobs read,write:jobs/ --requests-per-s-max 500",
)
def set_role(
    options: ClientOptions,
    name: RoleName,
    grants: Annotated[list[str], argument("RIGHT[,RIGHT][:PREFIX]", "The permissions that the role grants.")],
    *,
    requests_per_s_max: Annotated[
        int, option("--requests-per-s-max N", "Requests per second, per user and node. 0: no limit.", min=0)
    ] = 0,
    written_bytes_per_s_max: Annotated[
        int, option("--written-bytes-per-s-max N", "Bytes written per second, per user and node.", min=0)
    ] = 0,
    no_separator: Annotated[
        bool, option("--no-separator", "Accept a key prefix such as tenant1, which also covers tenant10.")
    ] = False,
    force: Force = False,
) -> None:
    """Create a role, or replace its permissions and rate limits.

    The permissions read, write, watch and quota apply to a key prefix, and query and index to a prefix of index names.
    Without a prefix, they apply to all keys or indexes. The other permissions are cluster.view, cluster.change,
    metrics, backup and admin.
    """
    from ringhold.ring.access import InvalidAccessRules, Role

    parsed = tuple(grant for text in grants for grant in parse_grants(text))
    try:
        changed = Role(name, parsed, requests_per_s_max, written_bytes_per_s_max)
    except InvalidAccessRules as error:
        raise UsageError(str(error)) from error
    change(options, f"role {name} set", changed, force=force, require_separator=not no_separator)


@role.subcommand("delete", "ringhold role delete shop")
def delete_role(options: ClientOptions, name: RoleName, if_exists: IfExists = False) -> None:
    """Delete a role that no user has."""
    from ...client import DeleteRole

    change(options, f"role {name} deleted", DeleteRole(name), if_exists=if_exists)


@role.subcommand("list", "ringhold role list")
def list_roles(options: ClientOptions) -> None:
    """Show all roles with their permissions and rate limits."""
    with options.connect() as client:
        options.show(roles_view(client.admin.list_access()))


@token.subcommand("create", "ringhold token create shop --expires-in 90d -o plain > token")
def create_token(
    options: ClientOptions,
    name: UserName,
    expires_in: Annotated[str | None, option("--expires-in TIME", "Such as 90d, 12h or 30m. Default: never.")] = None,
    description: Annotated[str, option("--description TEXT", "What the token is for.")] = "",
) -> None:
    """Create another token for a user and print it. It can't be shown again."""
    expires_in_s = None if expires_in is None else parse_duration(expires_in).total_seconds()
    with options.connect() as client:
        created = client.admin.create_token(name, expires_in_s=expires_in_s, description=description)
    show_token(options, f"token for user {name} created", created)


@token.subcommand("revoke", "ringhold token revoke 1f0c3a9be2d4")
def revoke_token(
    options: ClientOptions, token_id: Annotated[str, argument("ID", "The id from `token list`.")], force: Force = False
) -> None:
    """Revoke a token. When the command returns, all nodes refuse it, except for those that it names."""
    from ...client import RevokeToken

    change(options, f"token {token_id} revoked", RevokeToken(token_id), force=force)


@token.subcommand("list", "ringhold token list")
def list_tokens(options: ClientOptions) -> None:
    """Show the ids, users and expiry of all tokens."""
    with options.connect() as client:
        options.show(tokens_view(client.admin.list_access()))


@app.subcommand("whoami", "ringhold whoami")
def show_identity(options: ClientOptions) -> None:
    """Show your user, permissions and rate limits."""
    with options.connect() as client:
        options.show(identity_view(client.whoami()))


class NoSuchName(CommandFailed):
    """The user or the role of an operation does not exist."""


def change(
    options: ClientOptions,
    what: str,
    operation: "AccessOperation",
    *,
    force: bool = False,
    if_exists: bool = False,
    require_separator: bool = True,
) -> None:
    """Change the access rules. `what` says in words what was changed."""
    from ...client import DeleteAllUsers

    with options.connect() as client:
        try:
            if not isinstance(operation, DeleteAllUsers):
                check_change(client, operation, force=force)
        except NoSuchName as missing:
            if not if_exists:
                raise
            what = str(missing)  # the deletion is still sent, because the node that was asked may be behind
        changed = client.admin.change_access(operation, require_separator=require_separator, force=force)
    show_change(options, what, changed)


def show_change(options: ClientOptions, what: str, changed: "AccessChange") -> None:
    options.show(number_view(changed.epoch, what, asdict(changed)))
    if changed.unconfirmed_nodes:
        late = ", ".join(changed.unconfirmed_nodes)
        print_error(f"warning: not confirmed by {late}, where the old rules may hold for a few more seconds")


def check_change(client: "Client", operation: "AccessOperation", *, force: bool) -> None:
    """Raises CommandFailed if the operation names something that does not exist, or locks the administrators out.

    Nodes accept the first, because a change must be repeatable. Nodes of 0.12.0 also accept the second.
    """
    from ringhold.ring.access import ADMIN_ROLE, LOCKOUT, DeleteRole, DeleteUser, RevokeToken, User

    access = client.admin.list_access()
    match operation:
        case User(name) | DeleteUser(name) if all(user.name != name for user in access.users):
            raise NoSuchName(f"there is no user {name}")
        case DeleteRole(ADMIN_ROLE.name):
            raise CommandFailed(f"the role {ADMIN_ROLE.name} can't be deleted")
        case DeleteRole(name) if all(role.name != name for role in access.roles):
            raise NoSuchName(f"there is no role {name}")
        case RevokeToken(token_id) if all(token.id != token_id for token in access.tokens):
            raise CommandFailed(f"there is no token with the id {token_id}; `ringhold token list` shows the ids")
    if not force and takes_last_admin_token(access, operation, now_ms=int(time.time() * 1000)):
        raise CommandFailed(f"{LOCKOUT} (--force)")


def takes_last_admin_token(access: "AccessList", operation: "AccessOperation", now_ms: int) -> bool:
    """Whether an unexpired token has the `admin` permission before the operation, and none after it."""
    from ringhold.core.wire.access_requests import rules_of
    from ringhold.ring.access import InvalidAccessRules

    before = rules_of(access)
    try:
        return before.has_admin_token(now_ms) and not before.changed([operation]).has_admin_token(now_ms)
    except InvalidAccessRules:
        return False  # the cluster refuses the change, and says why


def show_token(options: ClientOptions, what: str, token: str) -> None:
    """Print a new token. If stdout is a file, only its owner can read it afterwards: a shell creates it for all."""
    try:
        with suppress(io.UnsupportedOperation):  # stdout has no descriptor
            if stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode):
                set_mode(sys.stdout.fileno(), 0o600)
    except OSError as error:  # the token exists, and can't be shown again
        print_error(f"warning: others may be able to read the file with the token: {error.strerror}")
    options.show(token_view(what, token))
