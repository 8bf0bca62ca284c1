"""Users, roles and tokens: which rules are valid, and what they allow."""

from dataclasses import replace

import pytest
from support.ring_nodes import node_records

from ringhold.ring.access import (
    ACCESS_BYTES_MAX,
    AccessOperation,
    AccessRules,
    DeleteAllUsers,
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
from ringhold.ring.changes import TopologyChange, change_access
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import Topology

ROOT = User("root", ("admin",))
TOKEN = Token(bytes(32), "root", description="of the first user")


def rules(*operations: AccessOperation) -> AccessRules:
    return AccessRules().changed([ROOT, TOKEN, *operations])


def test_a_right_holds_for_a_prefix() -> None:
    """A user has the grants of all its roles. The role admin has all rights for everything."""
    orders = Role("orders", (Grant(Right.READ, b"orders/"), Grant(Right.WRITE, b"orders/new/")))
    view = Role("view", (Grant(Right.QUERY), Grant(Right.CLUSTER_VIEW)))
    permissions = rules(orders, view, User("shop", ("orders", "view"))).permissions()
    shop, root = permissions["shop"], permissions["root"]
    assert shop.allows(Right.READ, b"orders/7")
    assert not shop.allows(Right.READ, b"orders")
    assert not shop.allows(Right.WRITE, b"orders/7")
    assert shop.allows(Right.QUERY, b"any index")
    assert shop.allows(Right.CLUSTER_VIEW)
    assert not shop.allows(Right.CLUSTER_CHANGE)
    assert not shop.allows(Right.ADMIN)
    assert all(root.allows(right, b"anything") for right in Right)


@pytest.mark.parametrize(
    ("operations", "reason"),
    [
        ([DeleteUser("root"), User("shop")], "at least one user must have the role admin"),
        ([User("shop", ("orders",))], "the role orders, which does not exist"),
        ([Role("orders"), User("shop", ("orders",)), DeleteRole("orders")], "orders can't be deleted while user shop"),
        ([Role("admin")], "the role admin can't be changed"),
        ([Token(b"x" * 32, "shop")], "there is no user shop"),
        ([User("two words")], "is not a valid name"),
        ([User("")], "is not a valid name"),
        ([Role("x\n")], "is not a valid name"),
    ],
)
def test_contradictions_are_refused(operations: list[AccessOperation], reason: str) -> None:
    """So nobody can lock out all administrators, or leave rights that refer to nothing."""
    with pytest.raises(InvalidAccessRules, match=reason):
        rules(*operations)


def test_parts_have_limits() -> None:
    """All rules are stored on every node, so they have a maximum size."""
    for make in (
        lambda: Grant(Right.METRICS, b"x"),
        lambda: Grant(Right.READ, bytes(1_025)),
        lambda: Token(b"short", "root"),
        lambda: Token(bytes(32), "root", expires_at_ms=-1),
        lambda: Token(bytes(32), "root", description="two\nlines"),
    ):
        with pytest.raises(InvalidAccessRules):
            make()
    large = [Role(f"r{number}", (Grant(Right.READ, bytes(1_000)),)) for number in range(ACCESS_BYTES_MAX // 1_000)]
    with pytest.raises(InvalidAccessRules, match="delete some"):
        rules(*large)


def test_only_an_explicit_operation_deletes_all_users() -> None:
    """Without users every request is allowed, so that must not happen by accident."""
    with pytest.raises(InvalidAccessRules, match="the last user can't be deleted"):
        rules().changed([DeleteUser("root")])
    assert rules().changed([DeleteUser("root"), ROOT]).users == (ROOT,)
    assert rules().changed([DeleteAllUsers(), RevokeToken(TOKEN.id)]) == AccessRules()
    assert AccessRules().changed([DeleteUser("root")]) == AccessRules()


def test_a_deleted_user_loses_its_tokens() -> None:
    """If a user of the same name is created later, the old tokens stay invalid. Deleting again has no effect."""
    changed = rules(User("shop"), Token(b"x" * 32, "shop"), DeleteUser("shop"), DeleteUser("shop"))
    assert changed == rules()
    assert rules(RevokeToken(TOKEN.id), RevokeToken(TOKEN.id)).tokens == ()


def test_the_topology_has_the_rules() -> None:
    """They are encoded with it. A change of something else keeps them, and its command does not repeat them."""
    before = initial_topology("c", "id", 4, 3, node_records(3))
    after = change_access(before, [ROOT, TOKEN])
    change = TopologyChange.between(before, after)
    assert change.applied_to(before) == after == Topology.from_json(after.to_json())
    assert after.access == rules()
    assert change_access(after, [ROOT]) is after
    later = replace(after, epoch=after.epoch + 1, replication_factor=4)
    assert TopologyChange.between(after, later).access is None
    assert TopologyChange.between(after, later).applied_to(after).access == rules()


def test_permissions_are_linear_in_the_size_of_the_rules() -> None:
    """Users with the same roles share their prefixes, and a role that is named twice counts once."""
    wide = Role("wide", tuple(Grant(Right.READ, b"%d/" % number) for number in range(1_000)))
    permissions = rules(wide, User("a", ("wide",)), User("b", ("wide",) * 100)).permissions()
    assert permissions["a"].prefixes is permissions["b"].prefixes
    assert (permissions["b"].user, len(permissions["b"].prefixes[Right.READ])) == ("b", 1_000)
    assert (list(permissions), permissions.get("c")) == (["a", "b", "root"], None)


def test_a_role_can_be_deleted_together_with_its_use() -> None:
    """In any order, and it can be deleted and created again while a user has it."""
    used = rules(Role("orders"), User("shop", ("orders",)))
    assert used.changed([DeleteRole("orders"), User("shop")]) == rules(User("shop"))
    assert used.changed([DeleteRole("orders"), Role("orders")]) == used
