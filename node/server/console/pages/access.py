"""The page that lists and changes users, roles and tokens."""

from typing import Final

from aiohttp import web

from .....api._internal.durations import parse_ttl
from .....api.cli.commands.access import parse_grants
from .....api.client._core.access import access_list_of, change_access_request, new_token, token_operation
from .....api.errors import Reason, error_for
from .....api.proto.ringhold.v1 import auth_pb2
from .....ring.access import (
    AccessOperation,
    DeleteRole,
    DeleteUser,
    InvalidAccessRules,
    RevokeToken,
    Role,
    User,
)
from ...access.authentication import token_id
from ...rest.problems import malformed
from ..visit import PageRoute, RenderedPage, Visit, link, page

ROWS_MAX = 200


async def list_access(visit: Visit, created_token: str = "") -> RenderedPage:
    """List the first ROWS_MAX users, roles and tokens whose names contain the form field `find`."""
    answer, part = await visit.run(auth_pb2.ListAccessRequest()), visit.text("find")
    users = [user for user in answer.users if part in user.name]
    roles = [role for role in answer.roles if part in role.name]
    tokens = [token for token in answer.tokens if part in token.user]
    shown = auth_pb2.ListAccessResponse(users=users[:ROWS_MAX], roles=roles[:ROWS_MAX], tokens=tokens[:ROWS_MAX])
    return page(
        "access",
        access=access_list_of(shown),
        is_cut=max(len(users), len(roles), len(tokens)) > ROWS_MAX,
        own_token=token_id(visit.call.caller),
        created_token=created_token,
    )


def operation_in_form(visit: Visit, token: str) -> AccessOperation:
    """The change that was entered in the form. Raises InvalidAccessRules, InvalidRequest and UsageError."""
    name = visit.text("name").strip()
    match visit.text("action"):
        case "put_user":
            return User(name, tuple(visit.text("roles").replace(",", " ").split()))
        case "delete_user":
            return DeleteUser(name)
        case "put_role":
            grants = tuple(grant for word in visit.text("rights").split() for grant in parse_grants(word))
            return Role(name, grants, visit.number("requests_per_s_max"), visit.number("written_bytes_per_s_max"))
        case "delete_role":
            return DeleteRole(name)
        case "put_token":
            lifetime = parse_ttl(visit.text("expires_in").strip() or "never")
            return token_operation(token, name, lifetime.total_seconds() if lifetime else None, visit.text("purpose"))
        case "revoke_token":
            return RevokeToken(name)
        case _:
            raise malformed("the form has no known action")


def check_stays_signed_in(visit: Visit, operation: AccessOperation) -> None:
    """Raises ChangeRefused if the change could leave the cluster without an administrator who has a token."""
    if visit.permissions is None:
        raise error_for(Reason.CHANGE_REFUSED, "create the first user with: ringhold user create root --role admin")
    is_own_user = isinstance(operation, User | DeleteUser) and operation.name == visit.permissions.user
    if is_own_user or operation == RevokeToken(token_id(visit.call.caller)):
        raise error_for(Reason.CHANGE_REFUSED, "the console does not change the user or the token of its own session")


async def change_access(visit: Visit) -> RenderedPage | web.Response:
    with visit.showing_errors():
        try:
            operation = operation_in_form(visit, token := new_token())
        except InvalidAccessRules as error:
            raise error_for(Reason.CHANGE_INVALID, str(error)) from error
        check_stays_signed_in(visit, operation)
        answer = await visit.run(change_access_request((operation,)))
        if visit.text("action") == "put_token":  # no redirect: the token must not be in an address
            visit.fields = {}
            return await list_access(visit, token)
        return visit.redirect(link("access", done="unconfirmed" if answer.unconfirmed_nodes else "changed"))
    return await list_access(visit)


ROUTES: Final = (PageRoute("GET", "access", list_access), PageRoute("POST", "access", change_access))
