"""The users, roles and tokens that a standby takes from its source."""

from ringhold import AccessList, Grant, Right, Role
from ringhold.api.backup.continuous.copied_access import all_as_copied, own_access, plan_access
from ringhold.api.backup.continuous.modes import CopiedAccess
from ringhold.ring.access import AccessRules, Token, User

ROOT, OPS, RESCUE = (User(name, ("admin",)) for name in ("root", "ops", "rescue"))
READER = Role("app", (Grant(Right.READ),))
WRITER = Role("app", (Grant(Right.WRITE),))
SHOP = User("shop", ("app",))
TOKEN = Token(bytes(32), "shop")


def rules(*operations):
    return AccessRules().changed(operations)


def listed(present):
    return AccessList(users=present.users, roles=present.roles, tokens=present.tokens)


def after(present, *sources, copied=None, caller="rescue"):
    copied = copied or CopiedAccess()
    for source in sources:
        operations, copied, problems = plan_access(source, listed(present), copied, caller)
        for each in operations:
            present = present.changed([each])
    return present, problems


def test_changes_and_deletions_follow():
    first = rules(ROOT, READER, SHOP, TOKEN)
    assert after(rules(RESCUE), first, rules(ROOT, WRITER, SHOP)) == (rules(RESCUE, ROOT, WRITER, SHOP), [])
    assert after(rules(RESCUE), first, rules(ROOT)) == (rules(RESCUE, ROOT), [])


def test_an_own_user_stays_if_the_source_deletes_its_twin():
    assert after(rules(RESCUE, OPS), rules(ROOT, OPS), rules(ROOT)) == (rules(RESCUE, OPS, ROOT), [])


def test_no_token_gets_the_rights_of_another_role():
    present, problems = after(rules(RESCUE, WRITER), rules(ROOT, READER, SHOP, TOKEN))
    assert present == rules(RESCUE, ROOT, WRITER)
    assert [each.split(" is ")[0] for each in problems] == ["role app", "user shop"]


def test_going_back_brings_the_revocations():
    old = rules(ROOT, READER, SHOP, TOKEN)
    now = rules(ROOT, RESCUE, WRITER, SHOP)
    assert after(old, now, copied=all_as_copied(listed(old), "root"), caller="root") == (now, [])


def test_the_token_that_goes_back_is_named_and_never_revoked():
    own = Token(bytes(32), "root")
    old = rules(ROOT, own)
    copied = all_as_copied(listed(old), "root")
    assert after(old, old, copied=copied, caller="root") == (old, [])
    problem = f"token {own.id} is valid here, but no longer in the source: revoke it"
    assert after(old, old, rules(ROOT), copied=copied, caller="root") == (old, [problem])


def test_an_expired_token_needs_no_revocation():
    old = rules(ROOT, Token(bytes(32), "root", expires_at_ms=1))
    assert after(old, rules(ROOT), copied=all_as_copied(listed(old), "root"), caller="root") == (old, [])


def test_a_new_standby_names_what_only_it_has():
    """All but the caller's token. Of two, nobody knows which one that is."""
    own, second = (Token(bytes([number]) * 32, "rescue") for number in (1, 2))
    source = rules(ROOT, READER, SHOP)
    assert own_access(source, listed(rules(RESCUE, own)), "rescue") == []
    present = rules(RESCUE, OPS, READER, SHOP, TOKEN, own, second, Token(bytes([3]) * 32, "ops"))
    tokens = [f"token {each.id} of {each.user}" for each in (TOKEN, own, second)]
    assert own_access(source, listed(present), "rescue") == ["user ops", *tokens]


def test_a_second_token_of_the_caller_is_named():
    shared, revoked = (Token(bytes([number]) * 32, "root") for number in (1, 2))
    present = listed(rules(ROOT, shared, revoked))
    assert own_access(rules(ROOT, shared), present, "root") == [f"token {revoked.id} of root"]
