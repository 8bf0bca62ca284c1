"""Judges the disk of this node by its syncs: whether it is far slower than those of the peers, or stores nothing. Pure.

Each node judges itself, because only it can tell a disk that hangs from having nothing to store, and a slow disk from
a late event loop. Heartbeats carry the verdict and the figures to compare with. See docs/internals/consensus.md.
"""

from collections import deque
from collections.abc import Callable, Collection
from math import inf
from statistics import median_high, median_low
from typing import Any

from ringhold.ring.topology import Topology

from ...state.raft.replica import Replica
from ...state.raft.support import Support
from .events import DiskHealthChanged, DiskState

SAMPLES = 9
"""The usual duration of a sync is the median of this many. Each tick takes at most one."""

SYNC_S_MIN = 1e-6
"""A sync may be too fast for the clock, but 0 would tell the peers that there is no figure."""

ORDINARY_FACTOR = 3
"""Syncs of equal disks differ by this much."""

PEER_FACTOR = 10
"""A disk is neither slow nor stalled unless its syncs take this many times as long as those of the peers."""

SLOW_SYNC_S = 0.1
"""Faster syncs are never slow. Lower: a cluster with two kinds of disks leads only on the better ones."""

SLOW_FOR_S = 10.0
"""How long syncs must be slow. Lower: a checkpoint or a compaction moves leaderships."""

LATE_FACTOR = 4
"""A sync needs this many iterations of the event loop to begin and to be noticed. Each may be as late as a tick."""

RECOVERY_S_MIN = 15.0
RECOVERY_S_MAX = 960.0
"""How long a slow disk must be fast again. Each relapse doubles the time, so that leaderships do not flap."""

FORGET_S = 3_600.0
"""A disk that has not been slow for this long starts with the shortest recovery again."""

AFTER_TRANSFER_S = 30.0
"""How long the engine may stay busy after it has received a snapshot. Slow syncs are excused meanwhile."""

STALLED_S = 10.0
"""A disk stores nothing if one sync takes this long. Healing waits for `heal_after_s` on top of it."""

COUNTED_S_MAX = 0.25
"""The most that is counted of the time between two ticks. A paused process has not waited for its disk."""

JUDGE_INTERVAL_S = 1.0
"""The interval between two comparisons with the peers, and between two probes of an unhealthy disk."""


class DiskHealth:
    """The state of this node's disk. Each tick calls `observe`, and then `judge`.

    The verdict on its speed changes only after the syncs have *contradicted* it without a break: for `SLOW_FOR_S` to
    become slow, for `_recovery_s` to recover, and in both cases for `SAMPLES` syncs.
    """

    def __init__(self, support: Support, replicas: Callable[[], Collection[Replica[Any]]]) -> None:
        self.topology: Topology | None = None
        self._support = support
        self._replicas = replicas
        self._syncs_s: deque[float] = deque(maxlen=SAMPLES)
        self._proven_s: deque[float] = deque(maxlen=SAMPLES)
        """The same syncs, without the time that a late event loop may have added."""
        self._late_s = self._waited_s = 0.0
        """The longest delay of a tick during the running sync, and how long this process has seen that sync run."""
        self._observed_at = self._sampled_at = self._judged_at = self._needed_snapshot_at = self._recovered_at = -inf
        self._is_slow = False
        self._contradicted_since = inf
        self._contradicting_samples = 0
        """Since when the syncs contradict `_is_slow`, and how many there have been."""
        self._recovery_s = RECOVERY_S_MIN

    @property
    def state(self) -> DiskState:
        if self._support.is_disk_stalled:
            return DiskState.STALLED
        return DiskState.SLOW if self._is_slow else DiskState.HEALTHY

    @property
    def usual_sync_s(self) -> float:
        """The median duration of this node's recent syncs; 0 before the first."""
        return self._support.usual_sync_s

    @property
    def peers_sync_s(self) -> float:
        """The median of what the peers report; 0 if none does."""
        return median_high(self._support.usual_syncs_s.values() or (0.0,))

    def is_ordinary(self, running_s: float) -> bool:
        """Whether even the fastest peer needs about as long as the running sync and the last one have taken."""
        longest_s = max(running_s, self._syncs_s[-1] if self._syncs_s else 0.0)
        return longest_s < ORDINARY_FACTOR * min(self._support.usual_syncs_s.values(), default=0.0)

    def needs_probe(self, now: float) -> bool:
        """Whether to sync although there is nothing to store. An idle disk could not show that it has recovered."""
        return self.state is not DiskState.HEALTHY and now - self._sampled_at >= JUDGE_INTERVAL_S

    def observe(self, now: float, *, late_s: float, ended_s: float | None, running_s: float) -> None:
        """Record a tick that is `late_s` late. `ended_s` is the duration of the last sync since the previous tick."""
        self._waited_s = min(running_s, self._waited_s + min(now - self._observed_at, COUNTED_S_MAX))
        self._observed_at = now
        self._late_s = max(self._late_s, late_s)
        if ended_s is not None:
            self._syncs_s.append(max(ended_s, SYNC_S_MIN))
            self._proven_s.append(ended_s - LATE_FACTOR * self._late_s)
            self._sampled_at = now
            self._contradicting_samples += 1
        if not running_s:
            self._late_s = 0.0
        elif ended_s is not None:
            self._late_s = late_s

    def judge(self, now: float) -> DiskHealthChanged | None:
        """Update the state, and what the heartbeats say of the disk."""
        if now - self._judged_at < JUDGE_INTERVAL_S:
            return None
        self._judged_at = now
        before = self.state
        self._support.usual_sync_s = median_high(self._syncs_s or (0.0,))
        proven_s = max(0.0, median_low(self._proven_s or (0.0,)))
        self._support.best_sync_s = min([proven_s, *self._syncs_s])
        self._support.is_disk_stalled = self._is_stalled()
        self._judge_speed(now)
        return None if self.state is before else DiskHealthChanged(self.state, self.usual_sync_s, self.peers_sync_s)

    def _is_stalled(self) -> bool:
        sync_s = self._waited_s
        if self._support.is_disk_stalled and self._syncs_s:  # one sync a minute must not keep healing away
            sync_s = max(sync_s, self._syncs_s[-1])
        return sync_s >= STALLED_S and sync_s >= PEER_FACTOR * self.peers_sync_s

    def _judge_speed(self, now: float) -> None:
        if any(replica.needs_snapshot for replica in self._replicas()):
            self._needed_snapshot_at = now
        if self._is_slow:
            is_contradicted = not self._is_far_slower(2 * self.usual_sync_s, now)  # with a margin, against flapping
            needed_s = self._recovery_s
        else:
            is_excused = now - self._needed_snapshot_at < AFTER_TRANSFER_S
            is_contradicted = not is_excused and self._is_far_slower(median_low(self._proven_s or (0.0,)), now)
            needed_s = SLOW_FOR_S
        if not is_contradicted:
            self._contradicted_since = inf
        elif self._contradicted_since == inf:
            self._contradicted_since, self._contradicting_samples = now, 0
        # Time alone proves nothing: with few writes, the figures of the peers may be older than this node's.
        elif now - self._contradicted_since >= needed_s and self._contradicting_samples >= SAMPLES:
            self._reverse_verdict(now)

    def _reverse_verdict(self, now: float) -> None:
        self._is_slow = not self._is_slow
        self._contradicted_since = inf
        if not self._is_slow:
            self._recovered_at = now
        elif now - self._recovered_at < FORGET_S:
            self._recovery_s = min(2 * self._recovery_s, RECOVERY_S_MAX)
        else:
            self._recovery_s = RECOVERY_S_MIN

    def _is_far_slower(self, sync_s: float, now: float) -> bool:
        """Whether `sync_s` is far slower than most other voters' syncs, and than one voter's in each group.

        The second condition is needed because a busy partition slows all its disks (P13).
        """
        if sync_s < SLOW_SYNC_S:
            return False
        support = self._support
        groups = [set(replica.configuration.voting_nodes) - {replica.node_id} for replica in self._replicas()]
        # Disks that get no entries have old figures.
        storing = set[str]().union(*groups) - support.full_disks - support.stalled_disks
        compared = [peer for peer in support.usual_syncs_s if peer in storing and support.is_alive(peer, now)]
        faster = {peer for peer in compared if PEER_FACTOR * support.usual_syncs_s[peer] <= sync_s}
        if any(self._must_take_over(replica, faster) for replica in self._replicas()):
            return False
        return 2 * len(faster) > len(compared) and all(others & faster for others in groups if others)

    def _must_take_over(self, replica: Replica[Any], faster: set[str]) -> bool:
        """Whether a move has only to remove the faster voters. The last of them leads, and needs a successor."""
        if self.topology is None:
            return False
        targets, voters = set(self.topology.targets_of(replica.group)), set(replica.configuration.voting_nodes)
        return replica.node_id in targets and targets < voters and targets.isdisjoint(faster)
