"""Finds the users who are about to lose access, because the last of their tokens expires.

The cluster does not store when a token was made, so it can't tell one that was meant to last an hour from one that has
an hour left. Prometheus can: the metric counts users by the day on which their last token expires, and the alert fires
only for a day whose count has been above zero for longer than a short-lived token lasts.
"""

from collections import Counter
from datetime import UTC, datetime

from ringhold.api.proto.ringhold.v1.cluster_pb2 import ExpiringUser
from ringhold.ring.access import AccessRules

DAY_MS = 86_400_000

NOTICE_DAYS = 14
"""The status names a user for this long before the last token expires, and for as long afterwards."""

COUNTED_DAYS = NOTICE_DAYS + 9
"""The days that the metric covers. RingholdTokenExpiring waits for nine of them."""


def last_expiries(rules: AccessRules) -> dict[str, int]:
    """When each user's last token expires, in Unix milliseconds. Omits users with a permanent token, or with none."""
    permanent = {token.user for token in rules.tokens if not token.expires_at_ms}
    expiries: dict[str, int] = {}
    for token in rules.tokens:
        if token.user not in permanent:
            expiries[token.user] = max(token.expires_at_ms, expiries.get(token.user, 0))
    return expiries


def expiring_users(rules: AccessRules, now_ms: int) -> list[ExpiringUser]:
    """The users whose last token expires soon or has just expired, the earliest first."""
    return [
        ExpiringUser(name=user, expires_in_s=(expires_at_ms - now_ms) / 1000)
        for expires_at_ms, user in sorted((at_ms, user) for user, at_ms in last_expiries(rules).items())
        if abs(expires_at_ms - now_ms) < NOTICE_DAYS * DAY_MS
    ]


def expiring_users_by_day(rules: AccessRules, now_ms: int) -> dict[str, int]:
    """For today and the following days in UTC, the number of users whose last token expires on that day."""
    counts = Counter(expires_at_ms // DAY_MS for expires_at_ms in last_expiries(rules).values())
    today = now_ms // DAY_MS
    return {date_of(day): counts[day] for day in range(today, today + COUNTED_DAYS)}


def date_of(day: int) -> str:
    """
    >>> date_of(365)
    '1971-01-01'
    """
    return datetime.fromtimestamp(day * DAY_MS / 1000, UTC).date().isoformat()
