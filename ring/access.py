"""Users, roles and tokens, and what they allow. They are a part of the topology, so every node knows them.

Grants belong to roles, and users have roles. A request belongs to a user if it carries one of the user's tokens. As
long as there are no users, those whom a node trusts may do everything. See docs/operate/security.md.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import cached_property
from operator import attrgetter, itemgetter
from typing import Any, TypeAlias

import msgspec

from .node import is_plain_text

ACCESS_BYTES_MAX = 1024 * 1024
"""The largest encoding of users, roles and tokens. A token takes about 150 bytes. They are stored with the topology.

Ended sessions do not count, or users without permissions could take the room that administrators need.
"""

SCOPE_BYTES_MAX = 1_024
DESCRIPTION_CHARACTERS_MAX = 200
EXPIRY_MS_MAX = 2**53 - 1
RATE_MAX = 2**53 - 1
HASH_BYTES = 32
TOKEN_ID_CHARACTERS = 12
SESSION_ID_BYTES = 16
ENDED_SESSIONS_MAX = 32
"""The ended sessions that are listed for each token."""
SINGLY_ENDED_SESSIONS_MAX = 4_096
"""The ended sessions of all tokens together, without the first id of each. An id takes 27 bytes."""
BEFORE_ALL_SESSIONS = bytes(SESSION_ID_BYTES)
NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._@-]{0,63}", re.ASCII)
UNKNOWN_PERMISSION_PREFIX = "unknown-"
NUMBERED_PERMISSION = re.compile(UNKNOWN_PERMISSION_PREFIX + "([1-9][0-9]{0,8})")
LOCKOUT = (
    "no administrator would have a valid token afterwards, so nobody could change the rules without a certificate. "
    "Give one a token first. The command line and the API can also force the change"
)


class InvalidAccessRules(ValueError):
    """The rules contradict each other, or a name or a size is invalid. The message names the rule."""


class Right(StrEnum):
    """What a grant allows. `READ`, `WRITE`, `WATCH` and `QUOTA` concern keys, `QUERY` and `INDEX` index names.

    A permission of a later release is no member. It has its API number, as in `Right("unknown-12")`, and clients and
    backups carry it unchanged.
    """

    READ = "read"
    WRITE = "write"
    QUERY = "query"
    WATCH = "watch"
    INDEX = "index"
    """Creating and dropping declared indexes."""
    QUOTA = "quota"
    """Setting and removing the quotas of prefixes, and seeing how much of them is used."""
    CLUSTER_VIEW = "cluster.view"
    CLUSTER_CHANGE = "cluster.change"
    METRICS = "metrics"
    BACKUP = "backup"
    """Making backups, which have all records, users and hashes of tokens."""
    ADMIN = "admin"
    """All other permissions for all keys and indexes, and changes of the rules themselves."""

    __hash__ = str.__hash__
    """Enum's own hash is a Python function, which each request would call."""

    @classmethod
    def _missing_(cls, value: object) -> "Right | None":
        """Resolves "unknown-N". A known number gives its member, so backups of earlier releases are read correctly."""
        if not isinstance(value, str) or (numbered := NUMBERED_PERMISSION.fullmatch(value)) is None:
            return None
        if known := PERMISSION_NAMES.get(int(numbered[1])):
            return known
        permission = str.__new__(cls, value)
        permission._name_, permission._value_ = f"UNKNOWN_{numbered[1]}", value
        return permission


PERMISSION_NAMES = {
    1: Right.READ,
    2: Right.WRITE,
    3: Right.QUERY,
    4: Right.CLUSTER_VIEW,
    5: Right.CLUSTER_CHANGE,
    6: Right.METRICS,
    7: Right.ADMIN,
    8: Right.WATCH,
    9: Right.INDEX,
    10: Right.BACKUP,
    11: Right.QUOTA,
}
"""The permissions by their numbers in auth.proto."""
KNOWN_PERMISSIONS = frozenset(Right)
KEY_PERMISSIONS = frozenset({Right.READ, Right.WRITE, Right.WATCH, Right.QUOTA})
SCOPED_PERMISSIONS = KEY_PERMISSIONS | {Right.QUERY, Right.INDEX}


@dataclass(frozen=True, slots=True)
class Grant:
    """Gives a permission for all keys, or names of indexes, that start with `prefix`."""

    right: Right
    prefix: bytes = b""

    def __post_init__(self) -> None:
        if self.prefix and self.right not in SCOPED_PERMISSIONS and self.right in KNOWN_PERMISSIONS:
            raise InvalidAccessRules(f"the permission {self.right} takes no prefix")
        if len(self.prefix) > SCOPE_BYTES_MAX:
            raise InvalidAccessRules(f"a prefix has at most {SCOPE_BYTES_MAX} bytes, not {len(self.prefix)}")


@dataclass(frozen=True, slots=True)
class Role:
    """A named set of grants, and limits for each of its users on each node. A limit of 0 means none."""

    name: str
    grants: tuple[Grant, ...] = ()
    requests_per_s_max: int = 0
    written_bytes_per_s_max: int = 0

    def __post_init__(self) -> None:
        for limit in (self.requests_per_s_max, self.written_bytes_per_s_max):
            if type(limit) is not int or not 0 <= limit <= RATE_MAX:
                raise InvalidAccessRules(f"the limit of a role is a whole number from 0 to {RATE_MAX}, not {limit!r}")

    @property
    def has_limits(self) -> bool:
        """Whether the role limits the requests or the written bytes of its users."""
        return bool(self.requests_per_s_max or self.written_bytes_per_s_max)


ADMIN_ROLE = Role("admin", (Grant(Right.ADMIN),))
"""Exists in every cluster, and can't be changed."""


@dataclass(frozen=True, slots=True)
class User:
    """A person or an application, with the names of its roles."""

    name: str
    roles: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Token:
    """A secret by which a user is recognised. Only its SHA-256 hash is stored.

    `expires_at_ms` is in milliseconds since the Unix epoch; 0 means never. Nodes compare it with their wall clocks.
    """

    sha256: bytes
    user: str
    expires_at_ms: int = 0
    description: str = ""

    def __post_init__(self) -> None:
        if len(self.sha256) != HASH_BYTES:
            raise InvalidAccessRules(f"a token's SHA-256 hash has {HASH_BYTES} bytes, not {len(self.sha256)}")
        if not 0 <= self.expires_at_ms <= EXPIRY_MS_MAX:
            raise InvalidAccessRules(f"the expiry of a token is from 0 to {EXPIRY_MS_MAX}, not {self.expires_at_ms}")
        if len(self.description) > DESCRIPTION_CHARACTERS_MAX or not is_plain_text(self.description):
            raise InvalidAccessRules(
                f"a token's description has at most {DESCRIPTION_CHARACTERS_MAX} printable characters"
            )

    @property
    def id(self) -> str:
        """Identifies the token in commands and logs. The token can't be derived from it."""
        return self.sha256.hex()[:TOKEN_ID_CHARACTERS]


@dataclass(frozen=True, slots=True)
class DeleteUser:
    """Deletes a user with all tokens. Refused for the last user, because that would turn authentication off."""

    name: str


@dataclass(frozen=True, slots=True)
class DeleteAllUsers:
    """Deletes all users and tokens. After that, those whom a node trusts may do everything."""


@dataclass(frozen=True, slots=True)
class DeleteRole:
    """Deletes a role. Refused while a user has it."""

    name: str


@dataclass(frozen=True, slots=True)
class RevokeToken:
    """Deletes a token, by its id."""

    id: str


@dataclass(frozen=True, slots=True)
class EndSession:
    """Ends a session of the console that has begun with a token. The ids of sessions ascend with their beginning."""

    token_id: str
    session_id: bytes

    def __post_init__(self) -> None:
        if len(self.session_id) != SESSION_ID_BYTES:
            raise InvalidAccessRules(f"the id of a session has {SESSION_ID_BYTES} bytes, not {len(self.session_id)}")


def has_ended(session_id: bytes, ended: Sequence[bytes]) -> bool:
    """Whether a console session has ended. `ended` are the ids that the rules list for the session's token.

    The first one also stands for all earlier sessions. So a list can drop its first ids without a look at any clock.
    """
    return bool(ended) and (session_id < ended[0] or session_id in ended)


def _shortened(ended: Mapping[str, tuple[bytes, ...]]) -> dict[str, tuple[bytes, ...]]:
    """Trims the ended sessions if they are too many: the tokens with the oldest ones keep only their last id."""
    shortened, room = {}, SINGLY_ENDED_SESSIONS_MAX
    for token_id, ids in sorted(ended.items(), key=lambda each: each[1][-1], reverse=True):
        room -= len(ids) - 1
        shortened[token_id] = ids if room >= 0 else ids[-1:]
    return shortened


AccessOperation: TypeAlias = User | Role | Token | DeleteUser | DeleteAllUsers | DeleteRole | RevokeToken | EndSession
"""A change of the rules. A User, Role or Token is created, or replaces the one of the same name."""


@dataclass(frozen=True, slots=True)
class Permissions:
    """All permissions of one user. `prefixes` has the prefixes for which each is granted.

    Each limit is the highest among the user's roles that have it; 0 if none does. `reserved_names` is the same for all
    users: the prefixes of names for which somebody may declare indexes, each with the prefixes that those users write.
    """

    user: str
    prefixes: Mapping[Right, tuple[bytes, ...]]
    requests_per_s_max: int = 0
    written_bytes_per_s_max: int = 0
    reserved_names: Mapping[bytes, tuple[bytes, ...]] = field(default_factory=dict, repr=False)

    def allows(self, permission: Right, subject: bytes = b"") -> bool:
        """Whether the user has a permission for `subject`: a key, or the name of an index.

        >>> orders = Permissions("shop", {Right.READ: (b"orders/",), Right.WRITE: ()})
        >>> orders.allows(Right.READ, b"orders/7"), orders.allows(Right.WRITE, b"orders/7")
        (True, False)
        """
        return subject.startswith(self.prefixes[permission])

    def would_take_name(self, name: bytes, key: bytes) -> bool:
        """Whether an explicit entry of a record would use a name of other users, who can't even remove the entry.

        Permission to query all names gives the user none of them. One who may write all keys of a name's holders
        could harm them anyway, so nothing is reserved against it.

        >>> prefixes = {Right.QUERY: (b"",), Right.INDEX: (), Right.WRITE: (b"a/", b"b/1")}
        >>> user = Permissions("a", prefixes, reserved_names={b"b_": (b"b/",)})
        >>> user.would_take_name(b"b_email", b"a/1"), user.would_take_name(b"b_email", b"b/1")
        (True, False)
        """
        if not name.startswith(tuple(self.reserved_names)) or self.allows(Right.INDEX, name):
            return False
        if any(prefix and name.startswith(prefix) for prefix in self.prefixes[Right.QUERY]):
            return False
        holders_keys = [keys for names, keys in self.reserved_names.items() if name.startswith(names)]
        if any(key.startswith(keys) for keys in holders_keys):
            return False
        return not all(self.allows(Right.WRITE, prefix) for keys in holders_keys for prefix in keys)


@dataclass(frozen=True, slots=True)
class AccessRules:
    """All users, roles and tokens, in ascending order of their names and hashes.

    If there are users, at least one of them has the role `admin`. Raises InvalidAccessRules.
    """

    users: tuple[User, ...] = ()
    roles: tuple[Role, ...] = ()
    tokens: tuple[Token, ...] = field(default=(), repr=False)
    ended_sessions: tuple[tuple[str, tuple[bytes, ...]], ...] = field(default=(), repr=False)
    """The id of a token with those of its sessions, both in ascending order. See `has_ended`."""

    def __post_init__(self) -> None:
        _check_ordered("users", self.users, attrgetter("name"))
        _check_ordered("roles", self.roles, attrgetter("name"))
        _check_ordered("tokens", self.tokens, attrgetter("sha256"))
        _check_ended_sessions(self.ended_sessions)
        for name in (*(user.name for user in self.users), *(role.name for role in self.roles)):
            _check_name(name)
        roles, users = {ADMIN_ROLE.name, *(role.name for role in self.roles)}, {user.name for user in self.users}
        if len(roles) == len(self.roles):  # adding the name of the admin role has added nothing
            raise InvalidAccessRules(f"the role {ADMIN_ROLE.name} can't be changed")
        for user in self.users:
            if missing := sorted(set(user.roles) - roles):
                raise InvalidAccessRules(f"user {user.name} has the role {missing[0]}, which does not exist")
        for token in self.tokens:
            if token.user not in users:
                raise InvalidAccessRules(f"there is no user {token.user}")
        if self.users and not any(ADMIN_ROLE.name in user.roles for user in self.users):
            raise InvalidAccessRules(
                f"at least one user must have the role {ADMIN_ROLE.name}: "
                f"first run `ringhold user create NAME --role {ADMIN_ROLE.name}`"
            )
        if (size := len(msgspec.json.encode(self._document_without_sessions()))) > ACCESS_BYTES_MAX:
            raise InvalidAccessRules(
                f"users, roles and tokens take {size} bytes, at most {ACCESS_BYTES_MAX} are allowed: delete some"
            )

    @property
    def encoded_bytes(self) -> int:
        """The size of the JSON encoding."""
        return len(msgspec.json.encode(self.document()))

    def document(self) -> dict[str, object]:
        """What is encoded as JSON."""
        document = self._document_without_sessions()
        if self.ended_sessions:
            document["ended_sessions"] = self.ended_sessions
        return document

    def _document_without_sessions(self) -> dict[str, object]:
        """The JSON without ended sessions. Only roles with limits have those fields."""
        roles = [role if role.has_limits else {"name": role.name, "grants": role.grants} for role in self.roles]
        return {"users": self.users, "roles": roles, "tokens": self.tokens}

    def permissions(self) -> Mapping[str, Permissions]:
        return PermissionsByUser(self)

    def has_admin_token(self, now_ms: int) -> bool:
        """Whether a token that has not expired gives the permission `admin`, through any role."""
        roles = {role.name for role in (ADMIN_ROLE, *self.roles) if Grant(Right.ADMIN) in role.grants}
        users = {user.name for user in self.users if not roles.isdisjoint(user.roles)}
        return any(token.user in users and not 0 < token.expires_at_ms <= now_ms for token in self.tokens)

    def changed(self, operations: Iterable[AccessOperation]) -> "AccessRules":  # noqa: C901 - a case for each kind
        """The rules after all operations. Deleting what does not exist has no effect. Raises InvalidAccessRules."""
        users = {user.name: user for user in self.users}
        roles = {role.name: role for role in self.roles}
        tokens = {token.id: token for token in self.tokens}
        ended = dict(self.ended_sessions)
        may_end_without_users = not users
        deleted_roles: set[str] = set()
        for operation in operations:
            match operation:
                case User(name):
                    users[name] = operation
                case Role(name):
                    roles[name] = operation
                case Token():
                    tokens[operation.id] = operation
                case DeleteUser(name):
                    users.pop(name, None)
                    tokens = {key: token for key, token in tokens.items() if token.user != name}
                case DeleteAllUsers():
                    users, tokens, may_end_without_users = {}, {}, True
                case DeleteRole(name):
                    roles.pop(name, None)
                    deleted_roles.add(name)
                case RevokeToken(token_id):
                    tokens.pop(token_id, None)
                case EndSession(token_id, session_id):
                    ids = ended.get(token_id, (BEFORE_ALL_SESSIONS,))
                    ended[token_id] = tuple(sorted({*ids, max(session_id, ids[0])})[-ENDED_SESSIONS_MAX:])
        if not users and not may_end_without_users:
            raise InvalidAccessRules("the last user can't be deleted like this: that would turn authentication off")
        deleted_roles.difference_update(roles)
        for user in users.values():
            if used := deleted_roles.intersection(user.roles):
                raise InvalidAccessRules(f"the role {min(used)} can't be deleted while user {user.name} has it")
        return AccessRules(
            tuple(sorted(users.values(), key=attrgetter("name"))),
            tuple(sorted(roles.values(), key=attrgetter("name"))),
            tuple(sorted(tokens.values(), key=attrgetter("sha256"))),
            tuple(sorted(_shortened({key: ids for key, ids in ended.items() if key in tokens}).items())),
        )


def owner_of(user: Permissions | None) -> bytes:
    """The owner of a request's commands and outcomes. `user` is None if the cluster has no users."""
    return b"" if user is None else user.user.encode()


class PermissionsByUser(Mapping[str, Permissions]):
    """Computes a user's permissions on first use, because doing so for all would take users times grants."""

    def __init__(self, rules: AccessRules) -> None:
        self._roles_by_name = {role.name: role for role in (ADMIN_ROLE, *rules.roles)}
        self._roles = {user.name: user.roles for user in rules.users}
        self._of_roles: dict[tuple[str, ...], Permissions] = {}
        """Shared by the users with the same roles."""
        self._known: dict[str, Permissions] = {}

    def __getitem__(self, user: str) -> Permissions:
        if user not in self._known:
            names = tuple(dict.fromkeys(self._roles[user]))
            if names not in self._of_roles:
                roles = [self._roles_by_name[name] for name in names]
                self._of_roles[names] = replace(
                    permissions_of(user, (grant for role in roles for grant in role.grants)),
                    requests_per_s_max=max((role.requests_per_s_max for role in roles), default=0),
                    written_bytes_per_s_max=max((role.written_bytes_per_s_max for role in roles), default=0),
                    reserved_names=self._reserved_names,
                )
            self._known[user] = replace(self._of_roles[names], user=user)
        return self._known[user]

    @cached_property
    def _reserved_names(self) -> dict[bytes, tuple[bytes, ...]]:
        """Maps reserved prefixes of index names to their holders' keys. A grant for all names reserves none."""
        names_of: dict[str, set[bytes]] = {}
        keys_of: dict[str, set[bytes]] = {}
        for name, role in self._roles_by_name.items():
            names_of[name] = {each.prefix for each in role.grants if each.right is Right.INDEX and each.prefix}
            keys_of[name] = {each.prefix for each in role.grants if each.right is Right.WRITE}
        # Pairs of roles come first, because many users with large roles would make the product of their grants slow.
        pairs = {
            (one, other) for roles in set(self._roles.values()) for one in roles if names_of[one] for other in roles
        }
        reserved: dict[bytes, set[bytes]] = {}
        for one, other in pairs:
            for names in names_of[one] if keys_of[other] else ():
                reserved.setdefault(names, set()).update(keys_of[other])
        return {names: tuple(sorted(keys)) for names, keys in reserved.items()}

    def __iter__(self) -> Iterator[str]:
        return iter(self._roles)

    def __len__(self) -> int:
        return len(self._roles)


def permissions_of(user: str, grants: Iterable[Grant]) -> Permissions:
    prefixes: dict[Right, list[bytes]] = {permission: [] for permission in Right}
    for grant in grants:
        for permission in Right if grant.right is Right.ADMIN else (grant.right,):
            # a client can have a permission of a later release
            prefixes.setdefault(permission, []).append(grant.prefix)
    return Permissions(user, {permission: tuple(some) for permission, some in prefixes.items()})


def _check_ordered(what: str, items: Sequence[Any], key: Callable[[Any], Any]) -> None:
    keys = [key(item) for item in items]
    if keys != sorted(set(keys)):
        raise InvalidAccessRules(f"the {what} are not in ascending order, or not unique")


def _check_ended_sessions(by_token: Sequence[tuple[str, Sequence[bytes]]]) -> None:
    _check_ordered("tokens with ended sessions", by_token, itemgetter(0))
    for _, ended in by_token:
        _check_ordered("ended sessions", ended, bytes)
        if not 1 <= len(ended) <= ENDED_SESSIONS_MAX:
            raise InvalidAccessRules(f"a list of ended sessions has 1 to {ENDED_SESSIONS_MAX} ids")


def _check_name(name: str) -> None:
    if not NAME.fullmatch(name):
        raise InvalidAccessRules(
            f"{name[:100]!a} is not a valid name: use up to 64 letters, digits and . _ @ -, the first a letter or digit"
        )
