"""Decides which requests of clients run now, which wait, and which are refused (P13). See docs/internals/network.md.

A node that starts every request makes all of them slow, until none meets its deadline. So each kind of request has a
lane, which runs only as many as the node completes quickly. The others wait unparsed, or are refused at once if they
would wait for too long.

A request with a long timeout is *patient*. It may wait however long the queue is, so that a burst of them is served
instead of refused (`PatientRequests`). A caller's patient requests have their own queue, and its others do not wait
behind them.

A request is priced by its own size, because its work is unknown. A lookup or a query that turns out to be large moves
to the lane of large lookups (lane_change.py). A few of those run at a time and finish, and small ones do not wait
behind the rest.
"""

import asyncio
import heapq
import sys
from collections.abc import Callable
from dataclasses import dataclass
from itertools import count
from math import inf, sqrt
from typing import Final, NamedTuple

from ringhold.api.errors import Overloaded, Reason
from ringhold.api.limits import KIB

from ...base.runtime.clock import Clock
from .concurrency_limit import INTERVAL_S, ConcurrencyLimit
from .patient_requests import PATIENT_TIMEOUT_S, PatientRequests

BYTES_PER_COST = 256
"""A request costs 1, and 1 more for this many bytes, which take about as long as a request without any."""

WAIT_S_PER_ROOT = 0.25
WAIT_S_MAX = 1.0
"""A request may expect to wait for `WAIT_S_PER_ROOT` times the square root of its timeout, up to `WAIT_S_MAX`.
Higher: fewer bursts are refused, and the node needs longer to recover."""

WAIT_S_PER_REFUSAL = 0.15
REFUSALS_MAX = 5
"""Each earlier refusal lets a request wait longer, so that it gets in before new ones. Clients with fixed attempt
timeouts report no refusals, and double the timeout instead."""

TINY_BYTES_MAX = 512
TINY_WRITES_WAITING = 512
"""This many writes of up to TINY_BYTES_MAX may wait however slow the machine is. If that many callers were refused
at random, some would be unlucky until their deadlines."""

LARGE_LOOKUPS_WAITING = 128
"""This many large lookups may wait however long the queue takes. Callers that repeat a refused lookup at once would
otherwise use up the time that the running ones need."""

BURST_QUERIES = 128
BURST_WAIT_S_MAX = 3.0
"""While the lane of queries has refused nothing, this many may be in it and expect to wait for this long. A fixed
number of callers is no overload, even on a slow machine: the queue can't grow, and small lookups are coalesced."""

WAITED_SHARE_MAX = 0.5
"""A request that has waited for this share of its timeout is refused, because it would hardly finish in time."""

LARGE_WAITED_SHARE_MAX = 0.75
"""That share for large lookups, which are passed over instead if their time is short."""

RUN_MARGIN = 1.5
"""A large lookup can finish if it has this many times the recent run time left."""

LONG_QUEUE = 4
"""While fewer large lookups wait, at least two may run, so that a huge one does not block the others. With a longer
queue one is enough: every gateway runs its own on all leaders, and more of them would only finish later."""

RETRY_AFTER_S_MIN = 0.05
RETRY_AFTER_S_MAX = 0.15

SMALL_BYTES_MAX = 16 * KIB
LARGE_SHARE_MAX = 0.75
"""Larger requests leave the rest of the bytes in flight to small ones."""

CALM_INTERVALS = 10
"""After this many intervals without need for a limit, a lane stops measuring."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LaneSettings:
    """What distinguishes the lanes. The name only appears in errors and metrics."""

    name: str
    cost_limit_min: int
    cost_limit_initial: int
    """The lowest and the initial limit on the cost of the running requests (concurrency_limit.py)."""
    bytes_per_cost: int = BYTES_PER_COST
    waited_share_max: float = WAITED_SHARE_MAX
    has_room_for_tiny: bool = False
    """Whether TINY_WRITES_WAITING tiny requests may wait however long that takes."""
    tolerates_burst: bool = False
    """Whether BURST_QUERIES requests may wait for longer than usual, until the lane refuses one."""


WRITES: Final = LaneSettings(name="writes", cost_limit_min=128, cost_limit_initial=256, has_room_for_tiny=True)
BATCHES: Final = LaneSettings(name="batches", cost_limit_min=128, cost_limit_initial=256)
QUERIES: Final = LaneSettings(name="queries", cost_limit_min=4, cost_limit_initial=16, tolerates_burst=True)
LARGE_LOOKUPS: Final = LaneSettings(
    name="large_lookups",
    cost_limit_min=1,
    cost_limit_initial=1,
    bytes_per_cost=sys.maxsize,  # their sizes say nothing about their work, so each costs 1
    waited_share_max=LARGE_WAITED_SHARE_MAX,
)


@dataclass(slots=True)
class RequestBytes:
    """The size of the requests that run or wait in all lanes. It exceeds `limit` by at most one request."""

    limit: int
    used: int = 0


class QueueKey(NamedTuple):
    caller: str
    is_patient: bool


@dataclass(slots=True)
class CallerQueue:
    """The waiting requests with one `QueueKey` in a lane. `next_turn` is the virtual start time of the next one."""

    next_turn: int
    cost: int = 0
    size: int = 0
    tiny_count: int = 0


@dataclass(slots=True, eq=False)
class WaitingRequest:
    """A queued request. `turn_has_come` resolves when it may run, and raises Overloaded if it is refused."""

    key: QueueKey
    size: int
    timeout_s: float
    deadline: float
    expires_at: float
    turn_has_come: "asyncio.Future[None]"


def allowed_wait_s(timeout_s: float, refusals: int) -> float:
    """The longest expected wait with which a request is accepted.

    >>> allowed_wait_s(4.0, 0), allowed_wait_s(4.0, 2), allowed_wait_s(60.0, 99)
    (0.5, 0.8, 1.75)
    """
    first_s = min(WAIT_S_MAX, WAIT_S_PER_ROOT * sqrt(max(0.0, timeout_s)))
    return first_s + WAIT_S_PER_REFUSAL * min(refusals, REFUSALS_MAX)


class Lane:
    """The queue for one kind of request. Each request that passes `try_start` or `wait` must `finish`.

    Callers take turns by cost (start-time fair queueing: Goyal, Vin and Cheng, 1996). `idle_s` is the time for which
    the event loop has had nothing to do so far.

    A request's *turn* is a virtual time: the lane's `_turn`, or later if its caller has queued cost before it. The
    lowest turn starts next. From the first wait on, the lane is *measuring*: it adjusts `concurrency` every INTERVAL_S,
    until it has been calm for CALM_INTERVALS. `refusals` is how often the client was refused before.
    """

    def __init__(
        self,
        *,
        settings: LaneSettings,
        request_bytes: RequestBytes,
        patient_requests: PatientRequests,
        clock: Clock,
        idle_s: Callable[[], float],
    ) -> None:
        self.name = settings.name
        self._settings = settings
        self._bytes_per_cost = settings.bytes_per_cost
        self.concurrency = ConcurrencyLimit(settings.cost_limit_min, settings.cost_limit_initial)
        self.running_cost = 0
        self.waiting: dict[WaitingRequest, None] = {}
        self.waited_s = 0.0
        """The sum for all requests so far."""
        self.refused = dict.fromkeys(("wait", "bytes", "deadline"), 0)
        self._bytes = request_bytes
        self._large_bytes_max = request_bytes.limit * LARGE_SHARE_MAX
        self._patient_requests = patient_requests
        self._clock = clock
        self._idle_s = idle_s
        self._waiting_cost = 0
        self._patient_count = 0
        self._queues: dict[QueueKey, CallerQueue] = {}
        self._turns: list[tuple[int, int, WaitingRequest]] = []
        """A heap. It may have requests that no longer wait."""
        self._turn = 0
        self._arrivals = count()
        self._is_measuring = False
        self._was_full = False
        self._longest_timeout_s = 0.0
        """Among the requests that could not start at once in this interval."""
        self._calm_intervals = 0
        self._tolerates_burst = settings.tolerates_burst

    def try_start(self, size: int) -> bool:
        """Start a request of `size` bytes, if that needs no decision between callers."""
        if self.running_cost >= self.concurrency.limit or self.waiting or self._bytes.used >= self._large_bytes_max:
            return False
        self.running_cost += 1 + size // self._bytes_per_cost
        self._bytes.used += size
        return True

    async def wait(self, size: int, caller: str, timeout_s: float, refusals: int = 0) -> None:
        """Return when the request runs. Raises Overloaded, and almost always at once."""
        self._was_full = True
        self._longest_timeout_s = max(self._longest_timeout_s, timeout_s)
        key, now = self._key_of(caller, timeout_s), self._clock.now()
        queue = self._queues.get(key) or CallerQueue(self._turn)
        self._check_wait(size, key, queue, self._wait_s_max(timeout_s, refusals))
        future = asyncio.get_running_loop().create_future()
        request = WaitingRequest(
            key, size, timeout_s, now + timeout_s, now + self._settings.waited_share_max * timeout_s, future
        )
        self._add(request, queue)
        try:
            await future
        except asyncio.CancelledError:
            if request in self.waiting:
                self._remove(request)
            elif not future.cancelled() and future.exception() is None:  # its turn came at the same moment
                self.release(size)
            raise
        finally:
            self.waited_s += self._clock.now() - now

    def check_unreceived(self, caller: str, timeout_s: float, refusals: int = 0) -> None:
        """Raises Overloaded if a request that has not been received would have to wait for too long.

        Its size is unknown. So a caller for which a tiny write waits is not refused, while another such write may wait.
        """
        key = self._key_of(caller, timeout_s)
        queue = self._queues.get(key)
        if queue is not None and not (queue.tiny_count and self._has_room_for_tiny(key)):
            self._check_delay(1, key, queue, self._wait_s_max(timeout_s, refusals))

    def finish(self, size: int, started_at: float) -> None:
        cost = 1 + size // self._bytes_per_cost
        self.running_cost -= cost
        self._bytes.used -= size
        if self._is_measuring:
            self.concurrency.record(cost, self._clock.now() - started_at)
            self._start_next()

    def occupy(self, size: int) -> None:
        """Count a request as running, whatever the limit is."""
        self.running_cost += 1 + size // self._bytes_per_cost
        self._bytes.used += size

    def release(self, size: int) -> None:
        """Like `finish`, for a request that has not done its work, and so has no latency to record."""
        self.running_cost -= 1 + size // self._bytes_per_cost
        self._bytes.used -= size
        self._start_next()

    def _key_of(self, caller: str, timeout_s: float) -> QueueKey:
        return QueueKey(caller, is_patient=timeout_s > PATIENT_TIMEOUT_S)

    def _wait_s_max(self, timeout_s: float, refusals: int) -> float:
        wait_s = allowed_wait_s(timeout_s, refusals)
        if self._tolerates_burst and self.running_cost + self._waiting_cost < BURST_QUERIES:
            return max(wait_s, min(BURST_WAIT_S_MAX, WAITED_SHARE_MAX * timeout_s))
        return wait_s

    def _check_wait(self, size: int, key: QueueKey, queue: CallerQueue, wait_s_max: float) -> None:
        """Raises Overloaded if a request may not wait."""
        if self._bytes.used + queue.size >= (self._large_bytes_max if size > SMALL_BYTES_MAX else self._bytes.limit):
            raise self._refusal(key, "bytes", f"{self._bytes.used} bytes of requests are in flight", RETRY_AFTER_S_MIN)
        if size > TINY_BYTES_MAX or not self._has_room_for_tiny(key):
            self._check_delay(1 + size // self._bytes_per_cost, key, queue, wait_s_max)

    def _has_room_for_tiny(self, key: QueueKey) -> bool:
        """A burst of patient requests does not take the room of the others."""
        waiting = len(self.waiting) if key.is_patient else len(self.waiting) - self._patient_count
        return self._settings.has_room_for_tiny and waiting < TINY_WRITES_WAITING

    def _check_delay(self, cost: int, key: QueueKey, queue: CallerQueue, wait_s_max: float) -> None:
        """Raise Overloaded if the expected wait is too long. It assumes that all queues get equal turns."""
        if key.is_patient and self._patient_requests.has_room_for(key.caller):
            return
        others = len(self._queues) - bool(queue.cost)
        # Before this request come its own queue, and at most as much, with `cost`, from each other queue.
        wait_s = self.concurrency.drain_s(min(self._waiting_cost, queue.cost + others * (queue.cost + cost)))
        if wait_s > wait_s_max:
            raise self._refusal(key, "wait", f"{self.name} wait for {wait_s:.1f} s", wait_s)

    def _add(self, request: WaitingRequest, queue: CallerQueue) -> None:
        turn, cost = max(self._turn, queue.next_turn), 1 + request.size // self._bytes_per_cost
        heapq.heappush(self._turns, (turn, next(self._arrivals), request))
        self._queues[request.key] = queue
        self.waiting[request] = None
        queue.next_turn = turn + cost
        queue.cost += cost
        queue.size += request.size
        queue.tiny_count += request.size <= TINY_BYTES_MAX
        self._waiting_cost += cost
        self._patient_count += request.key.is_patient
        self._patient_requests.waiting += request.key.is_patient
        self._bytes.used += request.size
        if not self._is_measuring:
            self._is_measuring = True
            self._measure_interval()
        self._start_next()

    def _remove(self, request: WaitingRequest) -> None:
        queue, cost = self._queues[request.key], 1 + request.size // self._bytes_per_cost
        del self.waiting[request]
        queue.cost -= cost
        queue.size -= request.size
        queue.tiny_count -= request.size <= TINY_BYTES_MAX
        self._waiting_cost -= cost
        self._patient_count -= request.key.is_patient
        self._patient_requests.waiting -= request.key.is_patient
        self._bytes.used -= request.size
        if not queue.cost:
            del self._queues[request.key]

    def _start_next(self) -> None:
        while self._turns and self.running_cost < self.concurrency.limit:
            request = self._take_next()
            if request.turn_has_come.done():  # its caller has gone, or it has expired
                continue
            if request.expires_at <= self._clock.now():  # the intervals of a busy node end late
                self._expire(request)
                continue
            self._remove(request)
            self.occupy(request.size)
            request.turn_has_come.set_result(None)

    def _take_next(self) -> WaitingRequest:
        self._turn, _, request = heapq.heappop(self._turns)
        return request

    def _expire(self, request: WaitingRequest) -> None:
        self._remove(request)
        reason = "the request has waited for at least half of its timeout"
        request.turn_has_come.set_exception(self._refusal(request.key, "deadline", reason, RETRY_AFTER_S_MAX))

    def _measure_interval(self) -> None:
        asyncio.get_running_loop().call_later(INTERVAL_S, self._end_interval, self._clock.now(), self._idle_s())

    def _end_interval(self, began_at: float, idle_before_s: float) -> None:
        now = self._clock.now()
        idle_s = self._idle_s() - idle_before_s
        self.concurrency.end_interval(
            now - began_at, idle_s, was_full=self._was_full, timeout_s=self._timeout_to_meet_s()
        )
        self._longest_timeout_s = 0.0
        for request in [each for each in self.waiting if each.expires_at <= now and not each.turn_has_come.done()]:
            self._expire(request)
        self._start_next()
        is_calm = not self._was_full and self.running_cost < self.concurrency.initial
        self._calm_intervals = self._calm_intervals + 1 if is_calm else 0
        self._was_full = bool(self.waiting)
        if self._calm_intervals < CALM_INTERVALS:
            self._measure_interval()
        else:
            self._is_measuring, self._calm_intervals = False, 0
            self.concurrency = ConcurrencyLimit(self._settings.cost_limit_min, self._settings.cost_limit_initial)
            self._tolerates_burst = self._settings.tolerates_burst

    def _timeout_to_meet_s(self) -> float:
        """The timeout that the limit must allow for. Only large lookups have one.

        Other requests often take long for reasons that a lower limit does not cure, such as a distant leader or a
        shared commit. Running fewer of them would then complete fewer.
        """
        return inf

    def _refusal(self, key: QueueKey, cause: str, reason: str, retry_after_s: float) -> Overloaded:
        self.refused[cause] += 1
        if key.is_patient:
            self._patient_requests.record_refusal(key.caller)
        self._tolerates_burst = False
        retry_after_ms = int(1000 * min(RETRY_AFTER_S_MAX, max(RETRY_AFTER_S_MIN, retry_after_s)))
        return Overloaded(
            Reason.OVERLOADED, f"this node is overloaded: {reason}", {"retry_after_ms": str(retry_after_ms)}
        )


class LargeLane(Lane):
    """The lane of large lookups and queries. One of them takes much of its timeout, so the lane considers deadlines.

    Under overload, the request that has waited longest has too little time left, and serving them in order would
    complete none. So a turn goes to the first request that can still finish, judging by the recent run times.
    """

    _run_s = 0.0
    """How long requests have lately run. It rises at once, and falls gradually."""

    def finish(self, size: int, started_at: float) -> None:
        took_s = self._clock.now() - started_at
        self._run_s = max(took_s, (self._run_s + took_s) / 2)
        super().finish(size, started_at)

    def _key_of(self, caller: str, timeout_s: float) -> QueueKey:
        # A large lookup holds more memory than its size while it waits, so LARGE_LOOKUPS_WAITING limits it instead.
        return QueueKey(caller, is_patient=False)

    def _check_delay(self, cost: int, key: QueueKey, queue: CallerQueue, wait_s_max: float) -> None:
        if len(self.waiting) >= LARGE_LOOKUPS_WAITING:
            super()._check_delay(cost, key, queue, wait_s_max)

    def _take_next(self) -> WaitingRequest:
        """The first request that has enough time left, or else the one that has the most."""
        ends_at = self._clock.now() + RUN_MARGIN * self._run_s
        chosen = min(self._turns, key=lambda each: (max(0.0, ends_at - each[2].deadline), each[0], each[1]))
        # The list need not stay a heap. Expired requests go too, or they would stay while the overload lasts.
        self._turns = [each for each in self._turns if each is not chosen and not each[2].turn_has_come.done()]
        turn, _, request = chosen
        self._turn = max(self._turn, turn)
        return request

    def _timeout_to_meet_s(self) -> float:
        """The timeout of the most patient caller that waits, so that an impatient one does not throttle the others."""
        return max([self._longest_timeout_s, *(each.timeout_s for each in self.waiting)]) or inf

    def _end_interval(self, began_at: float, idle_before_s: float) -> None:
        self.concurrency.set_lowest(2 if len(self.waiting) < LONG_QUEUE else 1)
        super()._end_interval(began_at, idle_before_s)


class Admission:
    """The lanes of a node, which share `bytes_max` and the room for patient requests."""

    def __init__(self, *, bytes_max: int, requests_max: int, clock: Clock, idle_s: Callable[[], float]) -> None:
        self.bytes = RequestBytes(bytes_max)
        patient_requests = PatientRequests(requests_max=requests_max, clock=clock)

        def new_lane(kind: type[Lane], settings: LaneSettings) -> Lane:
            return kind(
                settings=settings,
                request_bytes=self.bytes,
                patient_requests=patient_requests,
                clock=clock,
                idle_s=idle_s,
            )

        lanes = [new_lane(Lane, settings) for settings in (WRITES, BATCHES, QUERIES)]
        self.lanes = {lane.name: lane for lane in (*lanes, new_lane(LargeLane, LARGE_LOOKUPS))}
        self.without_turn = new_lane(Lane, QUERIES)
        """Counts the bytes of large queries that run without a turn. Nothing waits here: the leaders limit them."""
