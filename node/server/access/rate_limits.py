"""Enforces the rate limits of roles, with a token bucket for each user and limit. See docs/operate/quotas.md.

Each node counts for itself, so a request needs no other node to be admitted. A bucket holds one second of its rate. A
larger request is admitted too and leaves a debt, because it could never be made otherwise.

Some bytes are known only after a write: its derived index entries, and the records that it patches or deletes. They are
charged afterwards if they exceed 1 KiB. A transaction across partitions is charged only in that of its first key.
"""

from collections.abc import Callable, Iterable
from math import ceil
from typing import NamedTuple

from google.protobuf.message import Message

from ringhold.api.errors import RateLimited, Reason
from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire.transactions import keys_of_transaction
from ringhold.ring.access import AccessRules, Permissions

from ...base.runtime.clock import Clock
from .permission_checks import AccessPolicy

REQUESTS, WRITTEN_BYTES = "requests", "written_bytes"

FREE_READ_BYTES_MAX = KIB
"""The comparisons and reads of a transaction are logged too. Up to this size they don't count as written bytes."""


class Bucket(NamedTuple):
    """A user's remaining tokens at the time `at`. The balance is negative after a large request."""

    balance: float
    at: float


class RateLimits:
    """The buckets of all users with limits. `refused` counts requests by limit."""

    def __init__(self, *, rules: Callable[[], AccessRules], clock: Clock) -> None:
        self.refused = {REQUESTS: 0, WRITTEN_BYTES: 0}
        self._rules = rules
        self._clock = clock
        self._known_rules = AccessRules()
        self._permissions = self._known_rules.permissions()
        self._buckets: dict[tuple[str, str], Bucket] = {}

    def admit(self, permissions: Permissions, method: AccessPolicy, request: Message) -> None:
        """Count a request. Raises RateLimited, and then counts nothing."""
        self._forget_deleted_users()
        now, (requests, written_bytes) = self._clock.now(), cost_of(method, request)
        charged: dict[tuple[str, str], Bucket] = {}
        waits: list[tuple[float, str, int]] = []
        for limit, rate, cost in (
            (REQUESTS, permissions.requests_per_s_max, requests),
            (WRITTEN_BYTES, permissions.written_bytes_per_s_max, written_bytes),
        ):
            if rate and cost:
                balance, at = self._buckets.get((permissions.user, limit), (rate, now))
                balance = min(rate, balance + (now - at) * rate)
                charged[permissions.user, limit] = Bucket(balance - cost, now)
                if balance < 1:
                    waits.append(((1 - balance) / rate, limit, rate))
        if waits:
            wait_s, limit, rate = max(waits)
            self.refused[limit] += 1
            raise rate_limited(permissions.user, limit, rate, wait_s)
        self._buckets.update(charged)

    def charge(self, user: str, written_bytes: int) -> None:
        """Charge the further bytes that an admitted request wrote or deleted. Later requests wait for the debt."""
        self._forget_deleted_users()
        if (bucket := self._buckets.get((user, WRITTEN_BYTES))) is None:
            return
        permissions = self._permissions.get(user)
        if permissions is not None and permissions.written_bytes_per_s_max:
            self._buckets[user, WRITTEN_BYTES] = bucket._replace(balance=bucket.balance - written_bytes)
        else:  # the limit was lifted
            del self._buckets[user, WRITTEN_BYTES]

    def _forget_deleted_users(self) -> None:
        if (rules := self._rules()) is self._known_rules:
            return
        self._known_rules, users = rules, {user.name for user in rules.users}
        self._permissions = rules.permissions()
        for key in [key for key in self._buckets if key[0] not in users]:
            del self._buckets[key]


def cost_of(method: AccessPolicy, request: Message) -> tuple[int, int]:
    """The cost of a request against the two limits: (requests, written bytes).

    Operations count one by one, because clients combine concurrent calls into batches. A transaction counts at least
    once for each of its keys, because also one that is only compared may cost commands in its partition.
    """
    if isinstance(request, kv_pb2.BatchRequest):
        return max(1, len(request.operations)), mutation_bytes(request.operations)
    if not isinstance(request, kv_pb2.TransactRequest):
        return 1, request.ByteSize() if method.mutates else 0
    operations, keys = [*request.then, *request.otherwise], len(set(keys_of_transaction(request)))
    # `logged` includes comparisons and reads, `written` only mutations.
    logged = sum(each.ByteSize() for each in request.when) + sum(each.ByteSize() for each in operations)
    written = mutation_bytes(operations)
    return max(1, keys, len(operations)), logged if logged - written > FREE_READ_BYTES_MAX else written


def mutation_bytes(operations: Iterable[kv_pb2.Operation]) -> int:
    return sum(each.ByteSize() for each in operations if not each.HasField("get"))


def rate_limited(user: str, limit: str, rate: int, wait_s: float) -> RateLimited:
    wait_ms = ceil(wait_s * 1000)
    message = f"user {user} is limited to {rate} {limit.replace('_', ' ')} per second; retry in {wait_ms} ms"
    return RateLimited(
        Reason.RATE_LIMITED, message, {"rate": limit, "limit": str(rate), "retry_after_ms": str(wait_ms)}
    )
