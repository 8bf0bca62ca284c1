"""Converts users, roles and tokens between their values (ring/access.py) and protobuf messages."""

from collections.abc import Iterable, Mapping
from typing import Any

from ...api.proto.ringhold.v1 import auth_pb2
from ...ring.access import (
    KNOWN_PERMISSIONS,
    PERMISSION_NAMES,
    UNKNOWN_PERMISSION_PREFIX,
    AccessOperation,
    AccessRules,
    DeleteAllUsers,
    DeleteRole,
    DeleteUser,
    EndSession,
    Grant,
    InvalidAccessRules,
    RevokeToken,
    Right,
    Role,
    Token,
    User,
)
from .changes import OPERATIONS_MAX, change_invalid

PERMISSION_NUMBERS: Mapping[Right, Any] = {right: number for number, right in PERMISSION_NAMES.items()}


def operation_of(message: auth_pb2.AccessOperation) -> AccessOperation:
    """Converts a message to an operation. Raises InvalidAccessRules if it is invalid, or of a newer version."""
    match message.WhichOneof("kind"):
        case "put_user":
            return User(message.put_user.name, tuple(message.put_user.roles))
        case "delete_user":
            return DeleteUser(message.delete_user)
        case "delete_all_users" if message.delete_all_users:
            return DeleteAllUsers()
        case "put_role":
            return role_of(message.put_role)
        case "put_limited_role":
            return role_of(message.put_limited_role)
        case "delete_role":
            return DeleteRole(message.delete_role)
        case "put_token":
            token = message.put_token
            return Token(token.sha256, token.user, token.expires_at_ms, token.description)
        case "revoke_token":
            return RevokeToken(message.revoke_token)
        case "end_session":
            return EndSession(message.end_session.token_id, message.end_session.id)
        case _:
            raise InvalidAccessRules("an operation is empty, or of a kind that this version does not know")


def message_of(operation: AccessOperation) -> auth_pb2.AccessOperation:
    match operation:
        case User():
            return auth_pb2.AccessOperation(put_user=user_message(operation))
        case DeleteUser(name):
            return auth_pb2.AccessOperation(delete_user=name)
        case DeleteAllUsers():
            return auth_pb2.AccessOperation(delete_all_users=True)
        case Role(has_limits=True):
            return auth_pb2.AccessOperation(put_limited_role=role_message(operation))
        case Role():
            return auth_pb2.AccessOperation(put_role=role_message(operation))
        case DeleteRole(name):
            return auth_pb2.AccessOperation(delete_role=name)
        case Token(sha256, user, expires_at_ms, description):
            token = auth_pb2.Token(sha256=sha256, user=user, expires_at_ms=expires_at_ms, description=description)
            return auth_pb2.AccessOperation(put_token=token)
        case RevokeToken(token_id):
            return auth_pb2.AccessOperation(revoke_token=token_id)
        case EndSession(token_id, session_id):
            return auth_pb2.AccessOperation(end_session=auth_pb2.Session(token_id=token_id, id=session_id))
        case _:
            raise TypeError(f"a change of access takes operations such as User, not {type(operation).__name__}")


def operations_of(request: auth_pb2.ChangeAccessRequest) -> list[AccessOperation]:
    """Converts a request's operations for a node, which refuses permissions it can't enforce. Raises InvalidRequest."""
    operations = carried_operations_of(request)
    for grant in (grant for each in operations if isinstance(each, Role) for grant in each.grants):
        if grant.right not in KNOWN_PERMISSIONS:
            raise change_invalid(f"this version does not know the permission {number_of(grant.right)}")
    return operations


def carried_operations_of(request: auth_pb2.ChangeAccessRequest) -> list[AccessOperation]:
    """Converts a request's operations, keeping permissions of later releases. Raises InvalidRequest."""
    if not 1 <= len(request.operations) <= OPERATIONS_MAX:
        raise change_invalid(f"a change has 1 to {OPERATIONS_MAX} operations, not {len(request.operations)}")
    try:
        return list(map(operation_of, request.operations))
    except InvalidAccessRules as error:
        raise change_invalid(str(error)) from error


def rules_message(rules: AccessRules) -> auth_pb2.ListAccessResponse:
    """All rules, without the hashes of the tokens."""
    return auth_pb2.ListAccessResponse(
        users=map(user_message, rules.users),
        roles=map(role_message, rules.roles),
        tokens=[
            auth_pb2.Token(id=each.id, user=each.user, expires_at_ms=each.expires_at_ms, description=each.description)
            for each in rules.tokens
        ],
    )


def user_message(user: User) -> auth_pb2.User:
    return auth_pb2.User(name=user.name, roles=user.roles)


def role_message(role: Role) -> auth_pb2.Role:
    return auth_pb2.Role(
        name=role.name,
        grants=grant_messages(role.grants),
        requests_per_s_max=role.requests_per_s_max,
        written_bytes_per_s_max=role.written_bytes_per_s_max,
    )


def role_of(message: auth_pb2.Role) -> Role:
    """Converts a message to a role. Raises InvalidAccessRules."""
    return Role(message.name, grants_of(message.grants), message.requests_per_s_max, message.written_bytes_per_s_max)


def grant_messages(grants: Iterable[Grant]) -> list[auth_pb2.Grant]:
    return [auth_pb2.Grant(right=number_of(each.right), prefix=each.prefix) for each in grants]


def grants_of(messages: Iterable[auth_pb2.Grant]) -> tuple[Grant, ...]:
    """Converts messages to grants. Raises InvalidAccessRules for a number that is a permission in no release."""
    return tuple(Grant(permission_of(message.right), message.prefix) for message in messages)


def permission_of(number: int) -> Right:
    try:
        return PERMISSION_NAMES.get(number) or Right(f"{UNKNOWN_PERMISSION_PREFIX}{number}")
    except ValueError:
        raise InvalidAccessRules(f"this version does not know the permission {number}") from None


def number_of(permission: Right) -> Any:
    return PERMISSION_NUMBERS.get(permission) or int(permission.removeprefix(UNKNOWN_PERMISSION_PREFIX))
