"""Which users are about to lose access."""

from hashlib import sha256

import pytest

from ringhold.node.control.admin.expiring_tokens import DAY_MS, expiring_users, expiring_users_by_day
from ringhold.ring.access import EXPIRY_MS_MAX, AccessRules, Token, User

NOW_MS = 365 * DAY_MS + DAY_MS // 2
"""Noon on 1971-01-01."""


def rules_with(**days_left: list[float | None]) -> AccessRules:
    """Each user has tokens with these days left. None stands for a permanent one."""
    tokens = [
        Token(sha256(f"{user}{at}".encode()).digest(), user, 0 if days is None else NOW_MS + int(days * DAY_MS))
        for user, all_days in days_left.items()
        for at, days in enumerate(all_days)
    ]
    return AccessRules().changed([*(User(name, ("admin",)) for name in days_left), *tokens])


@pytest.mark.parametrize(
    ("days", "named", "counted"),
    [
        pytest.param([2], [2], ["1971-01-03"], id="the only token"),
        pytest.param([2, 5, -1], [5], ["1971-01-06"], id="the last of several"),
        pytest.param([2, 90], [], [], id="a newer token"),
        pytest.param([2, None], [], [], id="a permanent token"),
        pytest.param([], [], [], id="no token"),
        pytest.param([14], [], ["1971-01-15"], id="counted before it is named"),
        pytest.param([-0.25], [-0.25], ["1971-01-01"], id="expired today"),
        pytest.param([-1], [-1], [], id="expired yesterday"),
        pytest.param([-14], [], [], id="expired long ago"),
        pytest.param([EXPIRY_MS_MAX // DAY_MS - 400], [], [], id="beyond the calendar"),
    ],
)
def test_only_the_last_token_of_a_user_counts(days: list, named: list[float], counted: list[str]) -> None:
    rules = rules_with(shop=days)
    assert [each.expires_in_s / 86_400 for each in expiring_users(rules, NOW_MS)] == named
    assert [day for day, count in expiring_users_by_day(rules, NOW_MS).items() if count] == counted


def test_the_series_do_not_depend_on_the_users() -> None:
    many = expiring_users_by_day(rules_with(**{f"user-{number}": [number // 2] for number in range(60)}), NOW_MS)
    assert many == dict.fromkeys(expiring_users_by_day(AccessRules(), NOW_MS), 2)
