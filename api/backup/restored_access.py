"""The roles, users and tokens of a backup that a restore adds to a cluster."""

from collections.abc import Sequence

from ...core.wire.access_requests import rules_of
from ...ring.access import ADMIN_ROLE, AccessOperation, AccessRules, InvalidAccessRules
from ..client import AccessList, Client
from .errors import RestoreRefused


def missing_access(client: Client, rules: AccessRules, caller: str) -> list[AccessOperation]:
    """The roles, users and tokens to add, in an order in which the rules are valid after each of them.

    Nothing that the cluster has is changed, so nobody loses a permission, however far the restore gets. Two different
    users or roles of one name are not merged, because the tokens of one would get the permissions of the other.
    """
    if rules.users and not caller:
        raise RestoreRefused(
            "the backup has users, and this cluster has none, so they would lock you out. Create an administrator "
            f"with `ringhold user create NAME --role {ADMIN_ROLE.name}` and restore with its token, or add --no-users"
        )
    present = client.admin.list_access()
    roles, users = {each.name: each for each in present.roles}, {each.name: each for each in present.users}
    different = [f"role {each.name}" for each in rules.roles if roles.get(each.name, each) != each]
    different += [f"user {each.name}" for each in rules.users if {*users.get(each.name, each).roles} != {*each.roles}]
    if different:
        raise RestoreRefused(
            f"{different[0]} has different permissions in the cluster than in the backup: "
            "delete it there, or add --no-users"
        )
    missing = lacking_in(present, rules)
    check_room(present, missing)
    return missing


def lacking_in(present: AccessList, rules: AccessRules) -> list[AccessOperation]:
    roles, users = {each.name for each in present.roles}, {each.name for each in present.users}
    tokens = {each.id for each in present.tokens}
    return [
        *(each for each in rules.roles if each.name not in roles),
        *(each for each in rules.users if each.name not in users),
        *(each for each in rules.tokens if each.id not in tokens),
    ]


def shares_a_token(present: AccessList, rules: AccessRules) -> bool:
    """Tokens are random, so a cluster that has one of the backup has got users from the backup's cluster before."""
    return not {each.id for each in present.tokens}.isdisjoint(each.id for each in rules.tokens)


def check_room(present: AccessList, missing: Sequence[AccessOperation]) -> None:
    """Raises RestoreRefused if the rules of the cluster and of the backup are too large together."""
    try:
        rules_of(present).changed(missing)
    except InvalidAccessRules as error:
        raise RestoreRefused(f"with the backup's access rules added, {error}, or add --no-users") from error
