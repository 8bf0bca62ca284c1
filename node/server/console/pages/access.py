"""The page that lists and changes users, roles and tokens."""

import re
from collections.abc import Sequence
from typing import Final

from aiohttp import web

from ringhold.api.client._core.access import (
    access_list_of,
    change_access_request,
    check_separators,
    new_token,
    token_operation,
)
from ringhold.api.errors import Reason, error_for
from ringhold.api.proto.ringhold.v1 import auth_pb2
from ringhold.api.views.grants import parse_grants
from ringhold.core.text.durations import parse_ttl
from ringhold.ring.access import (
    TOKEN_ID_CHARACTERS,
    AccessOperation,
    DeleteRole,
    DeleteUser,
    InvalidAccessRules,
    RevokeToken,
    Role,
    Token,
    User,
)

from ...access.authentication import token_id
from ...rest.api import CONSOLE_PREFIX
from ...rest.problems import malformed
from ..sessions import sealed_token, unsealed_token
from ..visit import PageRoute, RenderedPage, Visit, link, page

ROWS_MAX = 200
TOKEN_COOKIE = "ringhold-new-"  # noqa: S105 - the beginning of its name
TOKEN_COOKIE_S = 60
TOKEN_ID = f"[0-9a-f]{{{TOKEN_ID_CHARACTERS}}}"


async def list_access(visit: Visit, replacement: tuple[AccessOperation, AccessOperation] | None = None) -> RenderedPage:
    """List the first ROWS_MAX users, roles and tokens whose names contain the form field `find`.

    With `replacement`, the page asks whether the first, a user or a role, is to be replaced by the second.
    """
    answer, part = await visit.run(auth_pb2.ListAccessRequest()), visit.text("find")
    users = [user for user in answer.users if part in user.name]
    roles = [role for role in answer.roles if part in role.name]
    tokens = [token for token in answer.tokens if part in token.user]
    shown = auth_pb2.ListAccessResponse(users=users[:ROWS_MAX], roles=roles[:ROWS_MAX], tokens=tokens[:ROWS_MAX])
    created_id = visit.text("created") if re.fullmatch(TOKEN_ID, visit.text("created")) else ""
    return page(
        "access",
        access=access_list_of(shown),
        is_cut=max(len(users), len(roles), len(tokens)) > ROWS_MAX,
        own_token=token_id(visit.call.caller),
        created_id=created_id,
        created_token=take_created_token(visit, created_id),
        replacement=replacement,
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
        raise error_for(Reason.CHANGE_REFUSED, f"create the first user with: {visit.context.first_user_command}")
    is_own_user = isinstance(operation, User | DeleteUser) and operation.name == visit.permissions.user
    if is_own_user or operation == RevokeToken(token_id(visit.call.caller)):
        raise error_for(Reason.CHANGE_REFUSED, "the console does not change the user or the token of its own session")


async def replaced_by(visit: Visit, operation: AccessOperation) -> User | Role | None:
    """The user or the role that the operation would overwrite with something else."""
    if not isinstance(operation, User | Role):
        return None
    answer = await visit.run(auth_pb2.ListAccessRequest())
    named = auth_pb2.ListAccessResponse(
        users=[user for user in answer.users if user.name == operation.name],
        roles=[role for role in answer.roles if role.name == operation.name],
    )
    listed = access_list_of(named)
    namesakes: Sequence[User | Role] = listed.users if isinstance(operation, User) else listed.roles
    return next((each for each in namesakes if each != operation), None)


async def change_access(visit: Visit) -> RenderedPage | web.Response:
    """Make the change in the form. If it would overwrite a user or a role, ask first."""
    with visit.showing_errors():
        try:
            operation = operation_in_form(visit, token := new_token())
        except InvalidAccessRules as error:
            raise error_for(Reason.CHANGE_INVALID, str(error)) from error
        if not visit.text("no_separator"):
            check_separators((operation,), 'tick "No separator"')
        check_stays_signed_in(visit, operation)
        if not visit.text("replace") and (replaced := await replaced_by(visit, operation)):
            return await list_access(visit, replacement=(replaced, operation))
        answer = await visit.run(change_access_request((operation,)))
        if isinstance(operation, Token):
            return lead_to_token(visit, operation.id, token)
        return visit.redirect(link("access", done="unconfirmed" if answer.unconfirmed_nodes else "changed"))
    return await list_access(visit)


def lead_to_token(visit: Visit, created_id: str, token: str) -> web.Response:
    """Redirect, so that a reload creates no second token. A cookie carries it, because addresses are logged."""
    response = visit.redirect(link("access", created=created_id))
    sealed = sealed_token(token, visit.cookie, visit.context.secrets)
    visit.set_cookie(response, TOKEN_COOKIE + created_id, sealed, TOKEN_COOKIE_S)
    return response


def take_created_token(visit: Visit, created_id: str) -> str:
    """The token that `lead_to_token` has sent, whose cookie is deleted. Empty from the second time on."""
    name = TOKEN_COOKIE + created_id
    token = unsealed_token(visit.call.request.cookies.get(name, ""), visit.cookie, visit.context.secrets)
    if token:
        visit.call.headers.append(("Set-Cookie", f"{name}=; Max-Age=0; Path={CONSOLE_PREFIX}"))
    return token


ROUTES: Final = (PageRoute("GET", "access", list_access), PageRoute("POST", "access", change_access))
