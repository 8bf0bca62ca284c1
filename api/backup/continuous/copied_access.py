"""Plans the changes that give a standby the users, roles and tokens of its source, in addition to its own."""

from collections.abc import Callable
from typing import NamedTuple

from ringhold.ring.access import ADMIN_ROLE, AccessOperation, AccessRules, DeleteRole, DeleteUser, RevokeToken

from ...client import AccessList, Client, TokenDescription
from ..creating import now_ms
from .modes import CopiedAccess


class AccessPlan(NamedTuple):
    """The `operations` to apply, each of which leaves the rules valid, and what the standby has `copied` after them."""

    operations: list[AccessOperation]
    copied: CopiedAccess
    problems: list[str]


def plan_access(source: AccessRules, present: AccessList, copied: CopiedAccess, caller: str) -> AccessPlan:
    """Plan how everything that was `copied` follows the source, except for `caller`, who must not be locked out.

    Different users or roles of one name are not merged, because the tokens of one would get the other's permissions.
    """
    if source.users and not caller:
        problem = "the source has users, which are not copied until the standby has an administrator of its own"
        return AccessPlan([], copied, [problem])
    roles = {each.name: each for each in present.roles}
    users = {each.name: {*each.roles} for each in present.users}
    tokens = {each.id: (each.user, each.expires_at_ms, each.description) for each in present.tokens}
    # A role or user is wanted if it was copied before, is new here, or is the same on both sides.
    changeable_users = copied.users - {caller}

    wanted_roles = [each for each in source.roles if each.name in copied.roles or roles.get(each.name, each) == each]
    role_names = frozenset(each.name for each in wanted_roles)
    other_roles = {each.name for each in source.roles} - role_names
    wanted_users = [
        each
        for each in source.users
        if other_roles.isdisjoint(each.roles)
        and (each.name in changeable_users or users.get(each.name, {*each.roles}) == {*each.roles})
    ]
    user_names = frozenset(each.name for each in wanted_users)
    wanted_tokens = [each for each in source.tokens if each.user in user_names]
    token_ids = frozenset(each.id for each in wanted_tokens)

    roles_of_own_users = {role for name in users.keys() - changeable_users for role in users[name]}
    operations: list[AccessOperation] = [
        *map(RevokeToken, sorted(copied.tokens - token_ids)),
        *map(DeleteUser, sorted(changeable_users - user_names)),
        *(each for each in wanted_roles if roles.get(each.name) != each),
        *(each for each in wanted_users if users.get(each.name) != {*each.roles}),
        *(each for each in wanted_tokens if tokens.get(each.id) != (each.user, each.expires_at_ms, each.description)),
        *map(DeleteRole, sorted(copied.roles - role_names - roles_of_own_users)),
    ]
    left_out = [f"role {name}" for name in sorted(other_roles)]
    left_out += [f"user {each.name}" for each in source.users if each.name not in user_names]
    own_users = users.keys() - copied.users
    own_roles = roles.keys() - copied.roles
    spared = copied.spared_tokens.intersection(tokens)
    obsolete = sorted(each.id for each in tokens_beyond(source, present) if each.id in spared)
    problems = [f"token {each} is valid here, but no longer in the source: revoke it" for each in obsolete]
    problems += [
        f"{each} is not copied, because it would have different permissions in the standby" for each in left_out
    ]
    now_copied = CopiedAccess(user_names - own_users, role_names - own_roles, token_ids - spared, spared)
    return AccessPlan(operations, now_copied, problems)


def tokens_beyond(source: AccessRules, present: AccessList) -> list[TokenDescription]:
    """The tokens that are valid in the standby, and that the source lacks."""
    known = {each.id for each in source.tokens}
    return [each for each in present.tokens if each.id not in known and not 0 < each.expires_at_ms <= now_ms()]


def own_access(source: AccessRules, present: AccessList, caller: str) -> list[str]:
    """The users and tokens that only the standby has, and keeps. A former source may have revoked ones among them.

    The user `caller` is left out, and its token if it has only one.
    """
    own_users = {each.name for each in present.users} - {each.name for each in source.users} - {caller}
    tokens = [each for each in tokens_beyond(source, present) if each.user not in own_users]
    if sum(each.user == caller for each in present.tokens) == 1:
        tokens = [each for each in tokens if each.user != caller]
    return [f"user {name}" for name in sorted(own_users)] + [f"token {each.id} of {each.user}" for each in tokens]


def note_own_access(client: Client, source: AccessRules, note: Callable[[str], object]) -> None:
    """Warn about the users and tokens that only the standby has. Raises RingholdError."""
    if source.users and (own := own_access(source, client.admin.list_access(), client.whoami().user)):
        note(
            f"warning: this cluster keeps {', '.join(own)}, which the source lacks. If the source has revoked one, run "
            "`ringhold token revoke` or `ringhold user delete` here too"
        )


def all_as_copied(present: AccessList, caller: str) -> CopiedAccess:
    """Treats all access rules as copied, for a cluster that handed its users over in a move and now gets them back."""
    return CopiedAccess(
        frozenset(each.name for each in present.users),
        frozenset(each.name for each in present.roles) - {ADMIN_ROLE.name},
        frozenset(each.id for each in present.tokens if each.user != caller),
        frozenset(each.id for each in present.tokens if each.user == caller),
    )


def united(one: CopiedAccess, other: CopiedAccess) -> CopiedAccess:
    return CopiedAccess(
        one.users | other.users,
        one.roles | other.roles,
        one.tokens | other.tokens,
        one.spared_tokens | other.spared_tokens,
    )
