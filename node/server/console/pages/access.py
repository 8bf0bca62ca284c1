"""The page that lists and changes users, roles and tokens."""

import re
from typing import Final

from aiohttp import web

from ringhold.api.errors import Reason, error_for
from ringhold.api.proto.ringhold.v1 import auth_pb2
from ringhold.api.views.grants import parse_grants
from ringhold.core.text.durations import parse_ttl
from ringhold.core.wire.access import role_of
from ringhold.core.wire.access_requests import (
    access_list_of,
    change_access_request,
    check_separators,
    new_token,
    token_operation,
)
from ringhold.ring.access import (
    ADMIN_ROLE,
    TOKEN_ID_CHARACTERS,
    AccessOperation,
    DeleteRole,
    DeleteUser,
    Grant,
    InvalidAccessRules,
    RevokeToken,
    Right,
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


async def list_access(visit: Visit, replacement: tuple[object, AccessOperation] | None = None) -> RenderedPage:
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


def check_stays_signed_in(visit: Visit, operation: AccessOperation, rules: auth_pb2.ListAccessResponse) -> None:
    """Raises ChangeRefused if the session could lose this page by the change."""
    if visit.permissions is None:
        raise error_for(Reason.CHANGE_REFUSED, f"create the first user with: {visit.context.first_user_command}")
    own_name = visit.permissions.user
    is_own_user = isinstance(operation, User | DeleteUser) and operation.name == own_name
    if is_own_user or operation == RevokeToken(token_id(visit.call.caller)):
        raise error_for(Reason.CHANGE_REFUSED, "the console does not change the user or the token of its own session")
    if isinstance(operation, Role):
        held = {name for user in rules.users if user.name == own_name for name in user.roles}
        roles = {role.name: role for role in (ADMIN_ROLE, *(role_of(it) for it in rules.roles if it.name in held))}
        roles[operation.name] = operation
        if not any(Grant(Right.ADMIN) in roles[name].grants for name in held):
            raise error_for(
                Reason.CHANGE_REFUSED, "the console does not take the permission admin from its own session"
            )


def subject_of(operation: AccessOperation, rules: auth_pb2.ListAccessResponse) -> object:
    """The user, the role or the token that the operation names, as it is now. None if there is none."""
    match operation:
        case User(name) | DeleteUser(name):
            return next((User(name, tuple(each.roles)) for each in rules.users if each.name == name), None)
        case Role(name) | DeleteRole(name):
            return next((role_of(each) for each in rules.roles if each.name == name), None)
        case RevokeToken(revoked):
            return next((each for each in rules.tokens if each.id == revoked), None)
        case _:
            return None


async def change_access(visit: Visit) -> RenderedPage | web.Response:
    """Make the change in the form. If it would overwrite a user or a role, ask first."""
    with visit.showing_errors():
        try:
            operation = operation_in_form(visit, token := new_token())
        except InvalidAccessRules as error:
            raise error_for(Reason.CHANGE_INVALID, str(error)) from error
        if not visit.text("no_separator"):
            check_separators((operation,), 'tick "No separator"')
        rules = await visit.run(auth_pb2.ListAccessRequest())
        check_stays_signed_in(visit, operation, rules)
        present = subject_of(operation, rules)
        if isinstance(operation, User | Role) and present not in (None, operation) and not visit.text("replace"):
            return await list_access(visit, replacement=(present, operation))
        # It is sent even if it seems to change nothing, because this node may be behind.
        answer = await visit.run(change_access_request((operation,)))
        if isinstance(operation, Token):
            return lead_to_token(visit, operation.id, token)
        if present is None and not isinstance(operation, User | Role):
            done = "gone"
        else:
            done = "unchanged" if present == operation else "unconfirmed" if answer.unconfirmed_nodes else "changed"
        return visit.redirect(link("access", done=done))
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
