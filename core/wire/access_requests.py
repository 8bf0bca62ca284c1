"""Creates tokens, and converts the requests and results for users and roles. See docs/operate/security.md."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from hashlib import sha256

from ...api.errors import InvalidRequest, Reason, format_key
from ...api.proto.ringhold.v1 import auth_pb2
from ...ring.access import (
    HASH_BYTES,
    KEY_PERMISSIONS,
    AccessOperation,
    AccessRules,
    Grant,
    InvalidAccessRules,
    Role,
    Token,
    User,
)
from ..host.real_time import real_time_s
from ..language.arguments import check_seconds, check_str, wrong_type
from ..language.keys import ends_in_word
from .access import carried_operations_of, grants_of, message_of, role_of

TOKEN_BYTES = 32
TOKEN_PREFIX = "rh_"  # noqa: S105 - by which tools that search for leaked secrets recognise a token


@dataclass(frozen=True, slots=True)
class TokenDescription:
    """A token's metadata. `expires_at_ms` is in milliseconds since the Unix epoch, or 0 if it never expires."""

    id: str
    user: str
    expires_at_ms: int
    description: str


@dataclass(frozen=True, slots=True)
class AccessList:
    """All users, roles and tokens. The role `admin` exists in every cluster and is not listed."""

    users: tuple[User, ...]
    roles: tuple[Role, ...]
    tokens: tuple[TokenDescription, ...]


@dataclass(frozen=True, slots=True)
class AccessChange:
    """The result of `Admin.change_access`. The nodes in `unconfirmed_nodes` may still enforce the old rules."""

    epoch: int
    unconfirmed_nodes: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class AuthenticatedUser:
    """A client's user, with its permissions and rate limits (see `Role`).

    `user` is empty if the cluster has no users, in which case the node trusts this client with everything.
    """

    user: str
    grants: tuple[Grant, ...]
    requests_per_s_max: int = 0
    written_bytes_per_s_max: int = 0


def new_token() -> str:
    """A secret with 256 random bits."""
    import secrets  # few applications create tokens

    return TOKEN_PREFIX + secrets.token_urlsafe(TOKEN_BYTES)


def check_token(token: str | None) -> str | None:
    """Returns the token if an HTTP header can carry it. Raises TypeError or InvalidRequest, without quoting it."""
    if token is None:
        return None
    if not isinstance(token, str):
        raise wrong_type("token", "a str, or a plain function that returns one", token)
    if not token:
        problem = "is empty"
    elif token != token.strip():
        problem = "begins or ends with a line break or a space: remove it, as with token.strip()"
    elif not token.isascii() or not token.isprintable() or " " in token:
        problem = "contains a space or another character that no token has: copy it again"
    else:
        return token
    raise InvalidRequest(Reason.ARGUMENT_INVALID, f"the token {problem}")


def user_operation(name: str, roles: Iterable[str]) -> User:
    """The operation that creates a user or replaces its roles."""
    if isinstance(roles, str | bytes) or not isinstance(roles, Iterable):
        raise wrong_type("roles", "a list of names", roles)
    return User(check_str("name", name), tuple(check_str("the name of a role", role) for role in roles))


def credentials(token: str | None) -> Sequence[tuple[str, str]]:
    """The metadata by which nodes recognise the user."""
    return () if token is None else (("authorization", f"Bearer {token}"),)


def token_operation(token: str, user: str, expires_in_s: float | None, description: str) -> Token:
    """The operation that creates a token. It has only the hash, so the secret is not sent."""
    check_str("user", user)
    check_str("description", description)
    expires_at_ms = 0
    if expires_in_s is not None:
        if check_seconds("expires_in_s", expires_in_s) <= 0:
            raise InvalidRequest(Reason.ARGUMENT_INVALID, f"expires_in_s is {expires_in_s}, it must be positive")
        expires_at_ms = int((real_time_s() + expires_in_s) * 1000)
    try:
        return Token(sha256(token.encode()).digest(), user, expires_at_ms, description)
    except InvalidAccessRules as error:
        raise InvalidRequest(Reason.CHANGE_INVALID, str(error)) from error


def change_access_request(operations: tuple[AccessOperation, ...]) -> auth_pb2.ChangeAccessRequest:
    """Builds the request. Raises InvalidRequest for an operation that no cluster accepts, TypeError for other types."""
    request = auth_pb2.ChangeAccessRequest(operations=map(message_of, operations))
    carried_operations_of(request)  # raises if an operation is invalid
    return request


def check_separators(operations: Iterable[AccessOperation], override: str) -> None:
    """Refuses a role for the keys of `tenant1`, which would cover those of `tenant10`. `override` says how to mean it.

    Nodes accept such a role, because stored ones, backups and standbys have them.
    """
    for grant in (grant for each in operations if isinstance(each, Role) for grant in each.grants):
        if grant.right in KEY_PERMISSIONS and ends_in_word(prefix := grant.prefix):
            raise InvalidRequest(
                Reason.ARGUMENT_INVALID,
                f"the permission {grant.right} for {format_key(prefix)} would also cover the records of "
                f"{format_key(prefix + b'0')}: end the prefix with a separator, as in {format_key(prefix + b'/')}. To "
                f"grant all keys that begin like that, {override}",
            )


def authenticated_user_of(answer: auth_pb2.WhoAmIResponse) -> AuthenticatedUser:
    limits = answer.requests_per_s_max, answer.written_bytes_per_s_max
    return AuthenticatedUser(answer.user, grants_of(answer.grants), *limits)


def access_list_of(answer: auth_pb2.ListAccessResponse) -> AccessList:
    return AccessList(
        users=tuple(User(user.name, tuple(user.roles)) for user in answer.users),
        roles=tuple(map(role_of, answer.roles)),
        tokens=tuple(
            TokenDescription(token.id, token.user, token.expires_at_ms, token.description) for token in answer.tokens
        ),
    )


def rules_of(access: AccessList) -> AccessRules:
    """The listed rules, to try a change on. Nodes list only the first bytes of a hash, so the rest is padding."""
    tokens = (
        Token(bytes.fromhex(each.id).ljust(HASH_BYTES), each.user, each.expires_at_ms, each.description)
        for each in access.tokens
    )
    return AccessRules().changed([*access.roles, *access.users, *tokens])
