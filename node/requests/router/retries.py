"""Decides on retries of one operation: timeouts, pauses, and the error when no time is left."""

import random
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from ringhold.api.errors import DataLoss, InvalidRequest, Overloaded, Reason, RingholdError, Unavailable, in_doubt
from ringhold.core.wire.backoff import longest_pause_s, transfer_allowance_s
from ringhold.core.wire.commands import ANCHOR_WANTED, PROVISIONAL_ANCHORS
from ringhold.ring.topology import SYSTEM_GROUP, partition_of_group

from ...base.runtime.clock import Clock
from ...cluster.peers.exchange import RequestLost
from ...cluster.replication.pending import AnchorOutOfRange, KeysLocked, NotLeader
from ...state.statemachine.operations import Command, changed_keys
from .failures import UNANSWERED
from .leader_cache import IsReachable, LeaderCache

LOST_REPORT_S_MAX = 3.0
"""A report that a replica is lost expires after this time, because the replica may have been rebuilt."""


OVERTIME_S_MAX = 60.0
"""Bounds the attempts of operations that have no deadline."""

CUT_OFF_ATTEMPTS = 6
"""The attempts after which a node that is cut off gives up. They try each replica, which may relay to a leader."""

CUT_OFF = {"cut_off": "true"}
"""The detail of an error that ends a request early, so that its client has time to try another node."""


@dataclass(frozen=True, slots=True)
class RetryConfig:
    """Timeouts and pauses of retries.

    attempt_s_max: after this time the first attempt continues only while its node works (`Forwarder.is_working`). The
    time doubles after each attempt without an answer. A higher value delays retries, a lower one repeats work.

    backoff_s_min, backoff_s_max: bounds of the pause between attempts, which doubles each time, with full jitter.
    """

    attempt_s_max: float = 1.0
    backoff_s_min: float = 0.01
    backoff_s_max: float = 0.25


class RetryPolicy:
    """Decides how long an attempt may take, and pauses between two attempts. Deadlines are times on `clock`."""

    def __init__(self, *, config: RetryConfig, clock: Clock, rng: random.Random) -> None:
        self._config = config
        self.clock = clock
        self._rng = rng

    def timeout_s(self, deadline: float, unanswered: int = 0, *, size_bytes: int = 0) -> float:
        """The timeout of an attempt that starts now and writes `size_bytes`, after `unanswered` ones without answer."""
        left_s = max(0.001, deadline - self.clock.now())
        first_s = self._config.attempt_s_max + transfer_allowance_s(size_bytes)
        return longest_pause_s(unanswered, first_s, left_s)

    def overtime_s(self, timeout_s: float, deadline: float) -> float:
        """How much longer than `timeout_s` an attempt that starts now may wait for a working node."""
        return min(OVERTIME_S_MAX, max(0.0, deadline - self.clock.now() - timeout_s))

    async def pause(self, failures: int, deadline: float) -> bool:
        """Pause after a failed attempt that followed `failures` others. Returns False at once if no time is left."""
        bound_s = longest_pause_s(failures, self._config.backoff_s_min, self._config.backoff_s_max)
        pause_s = self._rng.uniform(0, bound_s)
        if self.clock.now() + pause_s >= deadline:
            return False
        await self.clock.sleep(pause_s)
        return True


class Attempts:
    """The attempts of one operation. `command` is None for a read.

    Only the outcome of a mutation can be unknown: reads, resolutions and trials (disk_trials.py) can be repeated
    without effect. The router sets `target`, the node that the current attempt goes to.
    """

    def __init__(
        self,
        *,
        policy: RetryPolicy,
        leader_cache: LeaderCache,
        is_reachable: IsReachable,
        is_cut_off: Callable[[], bool],
        group: int,
        deadline: float,
        command: Command | None = None,
    ) -> None:
        self._policy = policy
        self._clock = policy.clock
        self._leader_cache = leader_cache
        self._is_reachable = is_reachable
        self._is_cut_off = is_cut_off
        self._group = group
        self._deadline = deadline
        self._command = command
        self._is_resolve = command is not None and command.is_resolve
        self._is_mutation = command is not None and not command.is_resolve and command.anchor_ms != ANCHOR_WANTED
        self._failures = 0
        self._unanswered = 0
        self._lost_replicas = LostReplicas(policy.clock, leader_cache)
        self.is_outcome_unknown = False
        self.target = ""

    def timeout_s(self) -> float:
        size_bytes = 0 if self._command is None else len(self._command.operations)
        return self._policy.timeout_s(self._deadline, self._unanswered, size_bytes=size_bytes)

    async def handle_failure(self, error: Exception, *, is_hopeless: bool = False) -> None:
        """Evaluate a failed attempt and pause before the next one.

        Raises the final error if no time is left, or if waiting does not help: no healthy replica is left, or this node
        is isolated (`is_hopeless`) or cut off, so that only another node can succeed.
        """
        group, cache = self._group, self._leader_cache
        if isinstance(error, RequestLost):
            self._unanswered += 1
            self.is_outcome_unknown = self.is_outcome_unknown or self._is_mutation
        elif isinstance(error, KeysLocked):
            self._unanswered += 1  # it has lost its place in the queue, so the next attempt may wait for longer
        if is_hopeless:
            raise self.unless_in_doubt(isolated_error(self._consequence)) from error
        is_redirected = False
        if isinstance(error, NotLeader):
            self._lost_replicas.record(group, self.target, is_lost=error.is_replica_lost)
            cache.record_relay(error.leader_hint, self.target, self._is_reachable)
            is_redirected = cache.follow_redirect(group, error.leader_hint, error.term, self._clock.now())
        if not is_redirected and isinstance(error, (*UNANSWERED, Unavailable)):  # other errors come from a leader
            cache.mark_unreachable(group, self.target, self._is_reachable)
        if self._lost_replicas.is_group_lost(group):
            raise self.unless_in_doubt(no_healthy_replica([group])) from error
        if self._failures + 1 >= CUT_OFF_ATTEMPTS and isinstance(error, UNANSWERED) and self._is_cut_off():
            message = f"this node reaches no majority of {group_name(group)}; {self._consequence}"
            raise self.unless_in_doubt(self._unavailable_error(message, self._quorum, CUT_OFF)) from error
        if not await self.pause():
            message = f"no leader of {group_name(group)} answered in time; {self._consequence}"
            no_quorum = self._unavailable_error(message, self._quorum)
            raise self.unless_in_doubt(error if isinstance(error, Overloaded) else no_quorum) from error

    async def pause(self) -> bool:
        """Pause before the next attempt. Returns False immediately if no time is left for one."""
        self._failures += 1
        return await self._policy.pause(self._failures - 1, self._deadline)

    def record_unanswered(self) -> None:
        """Doubles the timeout of the next attempts."""
        self._unanswered += 1

    def no_replica_error(self) -> Unavailable:
        """The error of a stale read that no replica answered. One answer would have been sufficient."""
        return self._unavailable_error(f"no replica of {group_name(self._group)} answered in time", needed=1)

    def anchor_error(self, error: AnchorOutOfRange) -> RingholdError:
        """The error when a leader rejects the anchor: IN_DOUBT if an earlier attempt may have been applied."""
        log_time = {"log_time_ms": str(error.log_time_ms)}
        if self._is_resolve:
            return InvalidRequest(
                Reason.ANCHOR_INVALID, "the anchor is far ahead of the partition's log time", log_time
            )
        message = "the anchor is outside the deduplication window; this attempt was not applied"
        return self.unless_in_doubt(InvalidRequest(Reason.REQUEST_EXPIRED, message, log_time))

    @property
    def _consequence(self) -> str:
        return "the outcome of the request is still unknown" if self._is_resolve else "nothing was applied"

    @property
    def _quorum(self) -> int:
        return len(self._leader_cache.replicas(self._group)) // 2 + 1

    def _unavailable_error(self, message: str, needed: int, further: Mapping[str, str] | None = None) -> Unavailable:
        alive = sum(1 for replica in self._leader_cache.replicas(self._group) if self._is_reachable(replica))
        details = {"needed": str(needed), "alive": str(alive), **(further or {})}
        if self._group != SYSTEM_GROUP:
            details["partition"] = str(partition_of_group(self._group))
        return Unavailable(Reason.NO_QUORUM, message, details)

    def unless_in_doubt(self, error: RingholdError) -> RingholdError:
        """Every other error says that nothing was applied, so InDoubt replaces it if an attempt may have been (P3)."""
        if not self.is_outcome_unknown:
            return error
        assert self._command is not None, "only the outcome of a command can be unknown"
        command = self._command
        problem = "this node is cut off from the others" if "cut_off" in error.details else "no outcome in time"
        message = f"{problem}: the mutation may or may not have been applied"
        key = next(iter(changed_keys(command.operations)), b"")
        anchor = PROVISIONAL_ANCHORS.start + command.sent_ms if command.finds_anchor else command.anchor_ms
        return in_doubt(message, command.request_id, anchor, key, cause=error)


def isolated_error(consequence: str) -> Unavailable:
    """The error for a client that should ask another node, because this one is isolated."""
    return Unavailable(Reason.NO_PEERS, f"this node has no connection to any other node; {consequence}", CUT_OFF)


class LostReplicas:
    """The lost replicas that nodes have reported during one request. If all are lost, the request need not wait."""

    def __init__(self, clock: Clock, leader_cache: LeaderCache) -> None:
        self._clock = clock
        self._leader_cache = leader_cache
        self._reported: dict[int, dict[str, float]] = {}

    def record(self, group: int, node: str, *, is_lost: bool) -> None:
        """Record that a node does not serve the group, and whether the reason is a lost replica."""
        lost_at = self._reported.setdefault(group, {})
        if is_lost:
            lost_at[node] = self._clock.now()
        else:
            lost_at.pop(node, None)

    def is_group_lost(self, group: int) -> bool:
        """Whether all nodes that should have a replica, and the cached leader, have reported that theirs is lost.

        A node that does not answer may have a healthy one.
        """
        lost = self._lost(group)
        return lost.issuperset(self._leader_cache.replicas(group)) and self._leader_cache.leader(group) in lost

    def avoided_in(self, assigned: Mapping[str, Sequence[int]]) -> Mapping[str, Sequence[int]]:
        """The groups by node, with each whose replica there is lost moved to another node."""
        if not self._reported:
            return assigned
        moved: dict[str, list[int]] = {}
        for node, groups in assigned.items():
            for group in groups:
                moved.setdefault(self.pick_other_replica(group, node), []).append(group)
        return {node: sorted(groups) for node, groups in moved.items()}

    def pick_other_replica(self, group: int, node: str) -> str:
        """Return `node`, or, if its replica is lost, another node whose replica is not known to be lost."""
        if group not in self._reported or node not in (lost := self._lost(group)):
            return node
        return next((replica for replica in self._leader_cache.replicas(group) if replica not in lost), node)

    def _lost(self, group: int) -> set[str]:
        if group not in self._reported:
            return set()
        oldest = self._clock.now() - LOST_REPORT_S_MAX
        return {node for node, at in self._reported.get(group, {}).items() if at >= oldest}


def no_healthy_replica(groups: Sequence[int]) -> DataLoss:
    """The error for groups without a healthy replica. Its details name the first of them."""
    names = ", ".join(map(group_name, groups))
    details = {} if groups[0] == SYSTEM_GROUP else {"partition": str(partition_of_group(groups[0]))}
    return DataLoss(Reason.NO_HEALTHY_REPLICA, f"no healthy replica is left of {names}", details)


def group_name(group: int) -> str:
    return "the system group" if group == SYSTEM_GROUP else f"partition {partition_of_group(group)}"
