"""`user`, `role`, `token` and `whoami`: commands that show and change the rights of users."""

from typing import TYPE_CHECKING, Annotated

import typer

from ....api.durations import parse_duration
from ..errors import CommandFailed, ExitCode
from ..groups import CommandGroup, accept_shared_options
from ..options import ClientOptions, examples, with_client_options

if TYPE_CHECKING:
    from ....api.client import Grant
    from ....ring.access import AccessOperation

PANEL = "Access"

UserName = Annotated[str, typer.Argument(metavar="NAME", help="The name of the user.", show_default=False)]
RoleName = Annotated[str, typer.Argument(metavar="NAME", help="The name of the role.", show_default=False)]
Roles = Annotated[list[str] | None, typer.Option("--role", metavar="NAME", help="A role of the user. Repeatable.")]

user = typer.Typer(
    name="user",
    cls=CommandGroup,
    callback=accept_shared_options,
    help="Manage users. Without users, everything is allowed.",
    epilog=examples("ringhold user create root --role admin", "ringhold user list"),
    no_args_is_help=True,
)
role = typer.Typer(
    name="role",
    cls=CommandGroup,
    callback=accept_shared_options,
    help="Manage roles, which are sets of rights.",
    epilog=examples("ringhold role set shop read,write:orders/ query:orders_"),
    no_args_is_help=True,
)
token = typer.Typer(
    name="token",
    cls=CommandGroup,
    callback=accept_shared_options,
    help="Manage tokens, by which users are recognised.",
    epilog=examples("ringhold token create shop --expires-in 90d", "ringhold token revoke 1f0c3a9be2d4"),
    no_args_is_help=True,
)
app = typer.Typer()
for group in (user, role, token):
    app.add_typer(group, rich_help_panel=PANEL)


@user.command("create", epilog=examples("ringhold user create root --role admin > token"))
@with_client_options
def create_user(options: ClientOptions, name: UserName, role: Roles = None) -> None:
    """Create a user and print its first token.

    The first user must have the role admin, and must be created on the machine of a node. From then on, each request
    needs a token. The token can't be shown again.
    """
    from ..views.access import token_view

    with options.connect() as client:
        if any(user.name == name for user in client.list_access().users):
            raise CommandFailed(f"user {name} exists; `ringhold user set` changes its roles")
        created = client.create_user(name, roles=role or ())
    options.show(token_view(f"user {name} created", created))


@user.command("set", epilog=examples("ringhold user set shop --role orders --role metrics"))
@with_client_options
def set_roles(options: ClientOptions, name: UserName, role: Roles = None) -> None:
    """Replace the roles of a user."""
    from ....api.client import User

    with options.connect() as client:
        if all(user.name != name for user in client.list_access().users):
            raise CommandFailed(f"there is no user {name}")
    change(options, f"user {name} changed", User(name, tuple(role or ())))


@user.command("delete", epilog=examples("ringhold user delete shop"))
@with_client_options
def delete_user(options: ClientOptions, name: UserName) -> None:
    """Delete a user with all tokens.

    The last administrator can't be deleted. `ringhold user delete-all` removes the access control.
    """
    from ....api.client import DeleteUser

    change(options, f"user {name} deleted", DeleteUser(name))


@user.command("delete-all", epilog=examples("ringhold user delete-all"))
@with_client_options
def delete_all_users(options: ClientOptions) -> None:
    """Delete all users and tokens. Everything is then allowed to everybody, without a token."""
    from ....api.client import DeleteAllUsers

    change(options, "all users deleted: every request is allowed", DeleteAllUsers())


@user.command("list", epilog=examples("ringhold user list"))
@with_client_options
def list_users(options: ClientOptions) -> None:
    """Show all users and their roles."""
    from ..views.access import users_view

    with options.connect() as client:
        options.show(users_view(client.list_access()))


@role.command("set", epilog=examples("ringhold role set shop read,write:orders/ query:orders_ cluster.view"))
@with_client_options
def set_role(
    options: ClientOptions,
    name: RoleName,
    grants: Annotated[
        list[str], typer.Argument(metavar="RIGHT[,RIGHT][:PREFIX]", help="What the role allows.", show_default=False)
    ],
) -> None:
    """Create a role, or replace its rights.

    Rights: read, write and watch for keys with a prefix, query for indexes whose name has a prefix, cluster.view,
    cluster.change, metrics and admin. Without a prefix, the right is granted for all keys or indexes.
    """
    from ....api.client import Role

    change(options, f"role {name} set", Role(name, tuple(grant for text in grants for grant in parse_grants(text))))


@role.command("delete", epilog=examples("ringhold role delete shop"))
@with_client_options
def delete_role(options: ClientOptions, name: RoleName) -> None:
    """Delete a role that no user has."""
    from ....api.client import DeleteRole

    change(options, f"role {name} deleted", DeleteRole(name))


@role.command("list", epilog=examples("ringhold role list"))
@with_client_options
def list_roles(options: ClientOptions) -> None:
    """Show all roles and their rights."""
    from ..views.access import roles_view

    with options.connect() as client:
        options.show(roles_view(client.list_access()))


@token.command("create", epilog=examples("ringhold token create shop --expires-in 90d > token"))
@with_client_options
def create_token(
    options: ClientOptions,
    name: UserName,
    expires_in: Annotated[
        str | None, typer.Option("--expires-in", metavar="TIME", help="Such as 90d, 12h or 30m. Default: never.")
    ] = None,
    description: Annotated[str, typer.Option("--description", metavar="TEXT", help="What the token is for.")] = "",
) -> None:
    """Create another token for a user and print it. It can't be shown again."""
    from ..views.access import token_view

    expires_in_s = None if expires_in is None else parse_duration(expires_in).total_seconds()
    with options.connect() as client:
        created = client.create_token(name, expires_in_s=expires_in_s, description=description)
    options.show(token_view(f"token for user {name} created", created))


@token.command("revoke", epilog=examples("ringhold token revoke 1f0c3a9be2d4"))
@with_client_options
def revoke_token(
    options: ClientOptions,
    token_id: Annotated[str, typer.Argument(metavar="ID", help="The id from `token list`.", show_default=False)],
) -> None:
    """Revoke a token. When the command returns, nodes refuse it."""
    from ....api.client import RevokeToken

    with options.connect() as client:
        if all(token.id != token_id for token in client.list_access().tokens):
            raise CommandFailed(f"there is no token with the id {token_id}; `ringhold token list` shows the ids")
    change(options, f"token {token_id} revoked", RevokeToken(token_id))


@token.command("list", epilog=examples("ringhold token list"))
@with_client_options
def list_tokens(options: ClientOptions) -> None:
    """Show the ids, users and expiry of all tokens."""
    from ..views.access import tokens_view

    with options.connect() as client:
        options.show(tokens_view(client.list_access()))


@app.command("whoami", rich_help_panel=PANEL, epilog=examples("ringhold whoami"))
@with_client_options
def show_identity(options: ClientOptions) -> None:
    """Show your user and its rights."""
    from ..views.access import identity_view

    with options.connect() as client:
        options.show(identity_view(client.whoami()))


def change(options: ClientOptions, what: str, *operations: "AccessOperation") -> None:
    """Change the access rules. `what` says in words what was changed."""
    from ..views.access import access_change_view

    with options.connect() as client:
        changed = client.change_access(*operations)
    options.show(access_change_view(what, changed))


def parse_grants(text: str) -> "list[Grant]":
    """The grants of an argument. Raises CommandFailed.

    >>> [(grant.right.value, grant.prefix) for grant in parse_grants("read,write:orders/")]
    [('read', b'orders/'), ('write', b'orders/')]
    """
    from ....ring.access import Grant, InvalidAccessRules, Right
    from ..options import as_bytes

    names, _, prefix = text.partition(":")
    try:
        return [Grant(Right(name), as_bytes(prefix)) for name in names.split(",")]
    except InvalidAccessRules as error:
        raise CommandFailed(f"{text!r}: {error}", ExitCode.USAGE) from error
    except ValueError as error:
        raise CommandFailed(f"{text!r} has an unknown right; known are {', '.join(Right)}", ExitCode.USAGE) from error
