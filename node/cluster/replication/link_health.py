"""Decides whether a new leader lacks the bandwidth to lead, which is a multiple of what it needed to follow (P6). Pure.

rebalance/link_trial.py tests the link for the load that exists beforehand. If more load follows, the leader hands over
on trial, and takes its groups back if its successors do no better (P13).
See docs/internals/consensus.md#leaders-with-slow-links.
"""

from math import inf

from ...state.raft.support import SYNCS_PER_RESPONSE, Support
from .disk_health import FORGET_S, RECOVERY_S_MAX

QUEUED_S = 0.3
"""Writes queue up if one has waited this long. It is below the delay at which leaders refuse them."""

STANDING_S = 2.0
"""Writes that arrive this long after the queue has formed must be late too, which one large request does not cause.
Higher: attempts time out first, and their retries swamp the link."""

LATE_SHARE_MAX = 0.25
"""If ticks are late for more of the time, the node is short of CPU rather than bandwidth."""

PROBATION_S = 300.0
"""If a node has led for this long, a queue means that the load has grown, and load moves no leadership."""

BACKOFF_S_MIN = 60.0
"""How long a slow node does not lead. Each relapse doubles the time, because an attempt may delay writes."""

FUTILE_S = 15.0
"""A successor whose writes queue up for this long is no faster. It must first work off the writes that have waited."""

GAP_S = 1.5
"""A queue counts as standing across a shorter gap. A leader that refuses writes empties its queue again and again."""


class LinkHealth:
    """The verdict on this node's bandwidth. Each tick calls `observe`, and then `judge`.

    The link is *saturated* if a queue of writes stands, commands are refused, and the CPU is not the cause. It then
    counts as slow for `backoff_s`, if the node has become leader recently (*probation*) or was slow before (*relapse*).
    It is *excused* for a while if other leaders queue up as well, or already refuse to lead.
    """

    def __init__(self, support: Support) -> None:
        self.is_slow = False
        self.backoff_s = BACKOFF_S_MIN
        self._support = support
        self._queued_since = self._peers_queued_since = inf
        self._queued_at = -inf
        self._refused_before = 0
        self._late_s = 0.0
        self._is_saturated = self._has_failed_test = False
        self._probation_until = self._retry_at = self._excused_until = -inf

    def leadership_gained(self, now: float) -> None:
        self._probation_until = now + PROBATION_S

    def fail_test(self) -> None:
        """Record a failed bandwidth test. Queues at other leaders do not shorten the backoff that follows."""
        self._has_failed_test = True

    def observe(self, now: float, *, late_s: float, waited_s: float, refused: int) -> None:
        """Record a tick that is `late_s` late. `waited_s` is the age of the backlog that waits for followers.

        `refused` counts all commands that this node has refused as overloaded.
        """
        support = self._support
        sync_s = max([support.usual_sync_s, *support.usual_syncs_s.values()])
        is_queued = waited_s > QUEUED_S * support.timeout_factor + SYNCS_PER_RESPONSE * sync_s
        if is_queued:
            self._queued_since, self._queued_at = min(self._queued_since, now), now
        support.has_write_queue = now - self._queued_at < GAP_S
        self._late_s += late_s
        if not support.has_write_queue:
            self._queued_since, self._late_s, self._refused_before = inf, 0.0, refused
        queued_s = now - self._queued_since
        is_standing = is_queued and queued_s - waited_s >= STANDING_S
        has_spare_cpu = self._late_s <= LATE_SHARE_MAX * queued_s
        self._is_saturated = is_standing and has_spare_cpu and refused > self._refused_before

    def judge(self, now: float) -> bool:
        """Updates `is_slow`, and returns whether it has just become true."""
        support = self._support
        do_peers_queue = any(support.is_alive(peer, now) for peer in support.peers_with_write_queue)
        self._peers_queued_since = min(self._peers_queued_since, now) if do_peers_queue else inf
        if self.is_slow:
            if now - self._peers_queued_since >= FUTILE_S and not self._has_failed_test:
                self._excused_until, self._retry_at = now + RECOVERY_S_MAX, -inf
            self.is_slow = now < self._retry_at
            self._has_failed_test &= self.is_slow
            return False
        if self._has_failed_test:
            self._back_off(now)
            return True
        if self._is_saturated and support.does_any_peer_refuse_leadership(now):
            self._excused_until = now + RECOVERY_S_MAX  # a successor must not pass the same load on
        if not self._is_saturated or do_peers_queue or now < self._excused_until:
            return False
        if self._is_relapse(now) or now < self._probation_until:
            self._back_off(now)
        return self.is_slow

    def _is_relapse(self, now: float) -> bool:
        return now - self._retry_at < FORGET_S

    def _back_off(self, now: float) -> None:
        self.backoff_s = min(2 * self.backoff_s, RECOVERY_S_MAX) if self._is_relapse(now) else BACKOFF_S_MIN
        self._retry_at = now + self.backoff_s
        self.is_slow = True
