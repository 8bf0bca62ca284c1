"""Limits the calls that a client has in flight, so that an excess waits where refusing it wastes nothing (P13). No I/O.

A *window* is an adaptive concurrency limit with a queue. The limit follows the latency, as in TCP Vegas: it grows while
calls are about as fast as *at rest* (without load), and shrinks when they are delayed. Each kind of call (*lane*) has
its own windows. See docs/internals/network.md.

A window has no lock, which a signal handler or a fork could find taken. Each change of a collection is one step, and
nothing iterates over one. A race between threads can only let one more call run, or lose a sample.
"""

import threading
from collections import OrderedDict
from collections.abc import Callable, Hashable
from math import inf
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from ringhold.core.wire.coalescing import CoalescingState

LIMITS_BY_LANE: Final = {"queries": (1, 4), "lookups": (8, 64), "writes": (8, 32)}
"""The lowest and the initial limit. A query asks all leaders, a lookup one. Concurrent writes share a disk sync."""

DELAY_S_MAX = 0.25
"""The delay, beyond 1.5 times the latency at rest, at which the window shrinks.

It must be below the delay at which nodes refuse calls. With a lower value, nodes run out of work.
"""
GROWING_SHARE = 0.5
DOUBLING_SHARE = 0.2
"""Below these fractions of the allowed delay, a full window grows by SLOW_GROWTH per round trip, or doubles."""
SLOW_GROWTH = 0.2
SHRINK_MIN = 0.8  # the factor for the limit after a round that is barely too slow
SHRINK_MAX = 0.3  # the lowest such factor
PLACES_PER_REFUSAL = 2
ROUND_CALLS_MAX = 16
"""The most calls in a round. Their median decides, so a few that wait for a lock or a leader throttle no others."""

INTERVAL_S = 0.5
REFUSAL_MEMORY_S = 2.0
"""How long after a node's refusal stalled calls are taken as a sign of overload."""
OPENING_FACTOR = 1.2  # a limit that grows faster in one interval has not yet found the capacity
RATE_SMOOTHING = 0.5

PATIENCE_SHARE = 0.5
"""The fraction of its timeout after which a call stops waiting, so that no call depends on the end of another."""
LAST_PATIENCE_SHARE = 0.85
"""That fraction under overload. The call would then be refused, so it waits for as long as admission is of use."""
FLOOD_CALLS = 128
"""The number of waiting calls that would overload nodes which are already slow, and spared only by the window."""
LATENCIES_LEFT_MIN = 3
"""The time that a wait leaves to a call, in latencies at rest. Partial results get only a third of that time."""
RISES_MAX = 3
HOPELESS_SHARE = 0.4
SHEDDING_SHARE = 0.1
"""If the number of calls has reached a new height in RISES_MAX intervals, and the last would wait for HOPELESS_SHARE
of the timeout, the load can't be waited out as a burst can. Calls that would wait for SHEDDING_SHARE then fail."""
SHEDDING_S = 10.0
"""How long load is shed before it must be seen to grow again. Lower: more calls wait before they fail."""


class Place:
    """One call's place in a window. `wake` is called when the call is admitted or refused."""

    began_at: float | None = None
    is_refused = False
    has_left = False
    wake: Callable[[], None]

    def __init__(self, timeout_s: float) -> None:
        self.timeout_s = timeout_s


class Window:
    """The running and waiting calls of one lane and `Call.window_key`. Each place must `leave` in the end.

    It adapts in three ways. `_adjust` raises the limit after each fast call. `_end_round` lowers it if the median of a
    *round* of calls is slow. `_end_interval` starts *shedding* (refusing new calls) if the queue keeps growing.
    """

    def __init__(self, lowest: int, initial: int) -> None:
        self.limit = float(initial)
        self.running: set[Place] = set()
        self.waiting: OrderedDict[Place, None] = OrderedDict()
        self._lowest = lowest
        self._initial = initial
        self._idle_latency_s = inf  # the latency at rest
        self._latencies: list[float] = []  # of the current round
        self._shrunk_at = -inf
        self._moved_at = 0.0
        """When a call was last admitted, or the limit last grew because none was."""
        self._stall_step = 1  # how many more calls the next stall admits
        self._refused_at = self._delayed_at = self._sheds_until = -inf
        self._failures = 0
        self._timeout_s_max: float
        self._reset_queue_statistics(0.0)

    def try_begin(self, place: Place, now: float) -> bool:
        if self.waiting or len(self.running) >= self.limit:
            return False
        self._is_shedding = False
        place.began_at = self._moved_at = now
        self.running.add(place)
        return True

    def queue(self, place: Place, now: float, failures: int) -> None:
        """Queues a call, or refuses it while shedding load. `failures` is the client's `RetryBudget.failures`."""
        if not self.waiting and not self._is_shedding:
            self._reset_queue_statistics(now)
        elif self._is_shedding and now >= self._sheds_until:
            # Callers that repeat refused calls look like a growing load, until they are allowed to wait.
            self._reset_queue_statistics(now)
        self._timeout_s_max = max(self._timeout_s_max, place.timeout_s)
        if failures != self._failures and not self._has_recent_refusal(now):
            self._rises = 0  # the queue may grow because a node is lost, which must fail no call (P6)
        self._failures = failures
        if (passed_s := now - self._interval_at) >= INTERVAL_S:
            self._end_interval(self._ended / passed_s, now)
        if self._is_shedding and self._has_no_room_for(place):
            place.is_refused = True
            self._shorten_queue()
        else:
            self.waiting[place] = None
        self.advance(now)

    def advance(self, now: float) -> None:
        """Admits the calls for which there is room. Waiting calls must call this once per INTERVAL_S."""
        is_stalled = now - self._moved_at >= (2 if self._is_shedding else 1) * INTERVAL_S
        if is_stalled and self.waiting and len(self.running) >= self.limit and not self._has_recent_refusal(now):
            # Overloaded nodes answer or refuse. These calls wait for something else, which the next may not need.
            self.limit = len(self.running) + min(self._stall_step, len(self.waiting))
            self._stall_step = min(4 * self._stall_step, 4 * len(self.running))
            self._reset_queue_statistics(now)
        while len(self.running) < self.limit and (place := self._take()) is not None:
            place.began_at = self._moved_at = now
            self.running.add(place)
            if place.has_left:  # in another thread, just now
                self.running.discard(place)
            place.wake()

    def record_refusal(self, now: float) -> None:
        """Shrinks the limit after a node has refused an attempt, which shows an overload sooner than the latency."""
        self._refused_at = now
        self.limit = max(self._lowest, min(self.limit, len(self.running)) - PLACES_PER_REFUSAL)

    def record_wakeup(self, due_at: float, now: float) -> None:
        """Notes a late timer. It shows that this process is starved, so that admitting more calls would not help."""
        if now - due_at > DELAY_S_MAX:
            self._moved_at = self._delayed_at = now

    def patience_s(self, place: Place, now: float) -> float:
        """How long the call may wait in all, as things stand."""
        if self._is_overloaded(now):
            return LAST_PATIENCE_SHARE * place.timeout_s
        needed_s = LATENCIES_LEFT_MIN * self._idle_latency_s if self._idle_latency_s < inf else 0.0
        return min(PATIENCE_SHARE * place.timeout_s, place.timeout_s - needed_s)

    def stop_waiting(self, place: Place, now: float) -> None:
        """Ends a wait that has taken too long. The call runs outside the window, unless that adds to an overload."""
        place.is_refused = self._is_shedding or self._is_overloaded(now)
        self.waiting.pop(place, None)

    def _is_overloaded(self, now: float) -> bool:
        would_flood = len(self.waiting) > FLOOD_CALLS and now <= self._delayed_at + REFUSAL_MEMORY_S
        return would_flood or self._has_recent_refusal(now)

    def _has_recent_refusal(self, now: float) -> bool:
        return now <= self._refused_at + REFUSAL_MEMORY_S

    def leave(self, place: Place, now: float) -> None:
        place.has_left = True
        self.running.discard(place)
        if place.began_at is not None and not place.is_refused:
            self._ended += 1
            self._stall_step = 1
            if place.began_at >= self._shrunk_at:  # an earlier call says nothing about this limit
                self._adjust(now - place.began_at, now)
        if self.waiting:
            self.waiting.pop(place, None)
            self.advance(now)

    def _adjust(self, latency_s: float, now: float) -> None:
        if self._idle_latency_s == inf:
            self._idle_latency_s = latency_s
        delay_s_max = DELAY_S_MAX + self._idle_latency_s / 2
        if self.waiting or self.limit < self._initial:
            if latency_s - self._idle_latency_s < DOUBLING_SHARE * delay_s_max:
                self.limit += 1
            elif latency_s - self._idle_latency_s < GROWING_SHARE * delay_s_max:
                self.limit += max(SLOW_GROWTH, 1 / self.limit)
            else:
                self._delayed_at = now
        latencies = self._latencies
        latencies.append(latency_s)
        if (calls := len(latencies)) >= ROUND_CALLS_MAX or 2 * calls >= self.limit:
            self._latencies = []
            self._end_round(sorted(latencies)[calls // 2], self._idle_latency_s + delay_s_max, now)

    def _end_round(self, median_s: float, slow_s: float, now: float) -> None:
        used = len(self.running) + 1
        if median_s <= slow_s:
            self._idle_latency_s = min(self._idle_latency_s, median_s)
            if not self.waiting and self.limit > max(self._initial, 2 * used):
                self.limit -= 1  # an unused limit has not been shown to be safe
        elif self.limit <= self._lowest and not self._has_recent_refusal(now):
            # This client is not the cause: the nodes are distant, or the calls are large.
            self._idle_latency_s += (median_s - self._idle_latency_s) / 4
        else:
            factor = max(SHRINK_MAX, SHRINK_MIN * slow_s / median_s)
            self.limit, self._shrunk_at = max(self._lowest, factor * min(self.limit, used)), now

    def _reset_queue_statistics(self, now: float) -> None:
        self._interval_at, self._limit_before = now, self.limit
        self._ended: int = 0  # the calls completed in this interval
        self._calls_max = self._rises = 0  # the peak of running and waiting calls, and how often it has risen
        self._rate = self._timeout_s_max = 0.0  # completed calls per second, and the longest timeout in the queue
        self._is_shedding = False

    def _end_interval(self, rate: float, now: float) -> None:
        self._rate += (RATE_SMOOTHING if self._rate else 1) * (rate - self._rate)
        self._interval_at, self._ended = now, 0
        is_opening = self.limit > OPENING_FACTOR * self._limit_before + 1  # then the rate is not yet the capacity
        self._limit_before = self.limit
        if is_opening or (calls := len(self.running) + len(self.waiting)) <= self._calls_max:
            return
        self._calls_max = calls
        self._rises += 1
        if self._rises >= RISES_MAX and len(self.waiting) > HOPELESS_SHARE * self._timeout_s_max * self._rate > 0:
            self._is_shedding, self._sheds_until = True, now + SHEDDING_S

    def _shorten_queue(self) -> None:
        """Refuses at most one waiting call. Thousands of threads waking at once would starve those with an answer."""
        room = 2 * SHEDDING_SHARE * self._timeout_s_max * self._rate
        if len(self.waiting) > room + 1 and (place := self._take()) is not None:
            place.is_refused = True
            place.wake()

    def _has_no_room_for(self, place: Place) -> bool:
        return len(self.waiting) > SHEDDING_SHARE * place.timeout_s * self._rate

    def _take(self) -> Place | None:
        """Removes the call that has waited longest."""
        try:
            return self.waiting.popitem(last=False)[0]
        except KeyError:
            return None


class ClientWindows:
    """The windows of the calls that can wake each other: those of one event loop, or of the threads of one process."""

    def __init__(self, now: Callable[[], float]) -> None:
        self.now = now
        self.refusing = threading.Lock()
        """Lets threads with refused calls proceed one at a time. It is always acquired with a timeout."""
        self.shapes: dict[Hashable, CoalescingState] = {}
        """The coalescing state of equality lookups, by their shape."""
        self._windows: dict[tuple[str, str], Window] = {}

    def window(self, lane: str, window_key: str) -> Window:
        name = lane, window_key
        return self._windows.get(name) or self._windows.setdefault(name, Window(*LIMITS_BY_LANE[lane]))
