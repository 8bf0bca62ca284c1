"""Serves CountUsage. A count is a task of the node, so that it can take longer than a request, and be shared."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf

from ringhold.api.errors import Incomplete, InvalidRequest, Overloaded, Reason, RingholdError, error_for, format_key
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1.kv_pb2 import ScanRequest
from ringhold.api.proto.ringhold.v1.usage_pb2 import CountUsageRequest, CountUsageResponse, PrefixUsage
from ringhold.core.language.keys import common_prefixes
from ringhold.ring.access import Permissions, Right
from ringhold.ring.topology import Topology, group_of_partition

from ...base.runtime.supervisor import Supervisor
from ..query.execution.scan_pages import check_selection, selected_groups
from ..router.records import incomplete_error
from ..router.router import Router
from .counting import TreeCount, TreeSpec
from .tree import DEPTH_DEFAULT, SEPARATORS_DEFAULT, check_shape, checked_limit

RUNNING_MAX = 4
RUNNING_PER_USER_MAX = 2
KEPT_MAX = 8
"""Counts that have ended, for requests that accept an older one."""

UNAWAITED_S_MAX = 30.0
"""A count that no request has waited for this long is given up."""

WAIT_SHARE = 0.7
"""The part of its time that a request waits. A client whose answer is late goes to another node, which counts anew."""

REPLACEABLE_AFTER_S = 1.0
"""After this time without a request, a count gives way to a new one that has no room."""


@dataclass(eq=False)
class SharedCount:
    """A count, and the requests that want it. `user` has begun it. `outcome` stays None if it is given up."""

    count: TreeCount
    count_id: bytes
    user: str
    began_at: float
    awaited_at: float
    waiting: int = 0
    outcome: PrefixUsage | RingholdError | None = None
    ended: asyncio.Event = field(default_factory=asyncio.Event)

    def unawaited_s(self, now: float) -> float:
        return 0.0 if self.waiting else now - self.awaited_at


class UsageCounts:
    def __init__(
        self, *, router: Router, topology: Callable[[], Topology], limits: Limits, supervisor: Supervisor
    ) -> None:
        self._router = router
        self._clock = router.clock
        self._topology = topology
        self._limits = limits
        self._supervisor = supervisor
        self._running: list[SharedCount] = []
        self._kept: list[SharedCount] = []
        self._purged_at = -inf

    def forget_counts(self) -> None:
        """For a purge: no later request gets an earlier count, whose prefixes may be parts of deleted keys."""
        self._kept, self._purged_at = [], self._clock.now()

    async def count(
        self, request: CountUsageRequest, deadline: float, user: Permissions | None = None
    ) -> CountUsageResponse:
        """Join or begin a count. Raises InvalidRequest, AccessDenied, Incomplete, Overloaded, DataLoss."""
        spec = self._spec_of(request, user)
        shared = self._find(spec, request) or self._begin(spec, request.count_id, user.user if user else "")
        shared.waiting += 1
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(WAIT_SHARE * (deadline - self._clock.now())):
                    await shared.ended.wait()
        finally:
            shared.waiting -= 1
            shared.awaited_at = self._clock.now()
        if shared.outcome is None:
            raise unfinished_error(shared.count)
        if isinstance(shared.outcome, RingholdError):
            raise shared.outcome
        age_ms = int((self._clock.now() - shared.began_at) * 1000)
        return CountUsageResponse(root=shared.outcome, age_ms=age_ms, is_restricted=spec.scopes != (spec.root,))

    def _spec_of(self, request: CountUsageRequest, user: Permissions | None) -> TreeSpec:
        topology = self._topology()
        keys = ScanRequest(prefix=request.prefix)
        check_selection(keys, self._limits)
        self._limits.check_request_id(request.count_id)
        groups = selected_groups(keys, topology)
        if request.HasField("partition"):
            if request.partition >= topology.partitions:
                message = f"there is no partition {request.partition}: the last is {topology.partitions - 1}"
                raise InvalidRequest(Reason.QUERY_INVALID, message, {"limit": str(topology.partitions - 1)})
            groups = [group_of_partition(request.partition)]
        depth = request.depth if request.HasField("depth") else DEPTH_DEFAULT
        separators = request.separators or SEPARATORS_DEFAULT
        check_shape(separators, depth)
        limit = checked_limit(request.limit, depth)
        return TreeSpec(request.prefix, readable_scopes(request.prefix, user), separators, depth, limit, tuple(groups))

    def _find(self, spec: TreeSpec, request: CountUsageRequest) -> SharedCount | None:
        """A count that can answer the request. The newest finished count is preferred."""
        now = self._clock.now()
        for shared in (*sorted(self._kept, key=lambda each: -each.began_at), *self._running):
            is_own = bool(request.count_id) and shared.count_id == request.count_id
            is_recent = now - shared.began_at < request.max_age_ms / 1000
            if shared.count.spec == spec and shared.began_at >= self._purged_at and (is_own or is_recent):
                return shared
        return None

    def _begin(self, spec: TreeSpec, count_id: bytes, user: str) -> SharedCount:
        """Start a new count. Raises Overloaded."""
        now = self._clock.now()
        own = [each for each in self._running if user and each.user == user]
        if len(own) >= RUNNING_PER_USER_MAX:
            self._make_room(own, now)
        if len(self._running) >= RUNNING_MAX:
            self._make_room(self._running, now)
        shared = SharedCount(TreeCount(spec=spec, router=self._router), count_id, user, now, now)
        self._running.append(shared)
        failure = error_for(Reason.UNKNOWN, "the node failed to count; its log has the error")
        self._supervisor.spawn_request("usage_count", self._run(shared), lambda: self._end(shared, failure))
        return shared

    def _make_room(self, counts: list[SharedCount], now: float) -> None:
        oldest = max(counts, key=lambda each: each.unawaited_s(now))
        if oldest.unawaited_s(now) < REPLACEABLE_AFTER_S:
            raise Overloaded(Reason.OVERLOADED, "too many counts of usage run on this node", {"retry_after_ms": "200"})
        self._end(oldest, None)

    async def _run(self, shared: SharedCount) -> None:
        def is_wanted() -> bool:
            return not shared.ended.is_set() and shared.unawaited_s(self._clock.now()) < UNAWAITED_S_MAX

        try:
            self._end(shared, await shared.count.run(is_wanted))
        except RingholdError as error:
            self._end(shared, error)

    def _end(self, shared: SharedCount, outcome: PrefixUsage | RingholdError | None) -> None:
        if shared.ended.is_set():
            return
        self._running.remove(shared)
        shared.outcome = outcome
        shared.ended.set()
        if isinstance(outcome, PrefixUsage):
            self._kept = [*self._kept, shared][-KEPT_MAX:]


def readable_scopes(root: bytes, user: Permissions | None) -> tuple[bytes, ...]:
    """The disjoint prefixes under the root that the user may read, ascending. Raises AccessDenied without any."""
    if user is None:
        return (root,)
    scopes: list[bytes] = []
    for prefix in sorted(common_prefixes(user.prefixes[Right.READ], root)):
        if not scopes or not prefix.startswith(scopes[-1]):
            scopes.append(prefix)
    if not scopes:
        message = f"user {user.user} does not have the permission {Right.READ} for any key under {format_key(root)}"
        raise error_for(Reason.PERMISSION_DENIED, message, {"right": Right.READ})
    return tuple(scopes)


def unfinished_error(count: TreeCount) -> RingholdError:
    if count.missing:
        return incomplete_error(count.missing)
    message = (
        f"the count has reached {count.records} records and continues: ask this node again, and accept an older count"
    )
    return Incomplete(Reason.INCOMPLETE, message, {"counted": str(count.records)})
