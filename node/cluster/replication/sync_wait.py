"""Decides whether the event loop waits for a sync, instead of being woken after it.

Being woken takes more processor time than a sync of a fast disk does. But the sync always runs in its thread, and the
wait has a limit. So a disk that suddenly hangs costs the loop that limit once, and heartbeats, gossip, health probes
and signals are handled as ever (P8).

The limit is the setting `sync_wait_ms_max`. docs/internals/consensus.md#group-commit says when a node syncs.
"""

from math import inf

from ...state.storage.engine import Engine

CREDIT_MAX = 12
MISS_COST = 2
"""A sync that ends in time earns one credit, and a longer one costs this many. So waiting continues while two thirds of
the syncs are fast, and a few slow ones do not end it."""

PAUSE_S = 0.25
"""Without credit, the loop tries to wait only once in this time. A slow disk thus blocks it for less than 2 %."""


class SyncWait:
    """Lets the event loop block for at most `wait_s_max` per sync while most syncs are fast; 0 means never."""

    def __init__(self, wait_s_max: float) -> None:
        self._wait_s_max = wait_s_max
        self._credit = CREDIT_MAX
        self._paused_until = -inf if wait_s_max else inf

    def try_sync(self, engine: Engine, now: float) -> bool:
        """Whether all that was written is durable now. If not, the caller awaits `engine.sync`. Raises EngineFailed."""
        if now < self._paused_until:
            return False
        if engine.try_sync(self._wait_s_max):
            self._credit = min(CREDIT_MAX, self._credit + 1)
            return True
        self._credit = max(0, self._credit - MISS_COST)
        if not self._credit:
            self._paused_until = now + PAUSE_S
        return False
