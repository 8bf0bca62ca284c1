"""State machines for the calls of a client: events in, effects out, no I/O.

A *call* is one operation of the application, and an *attempt* one request that it sends. A call sends its request to
the best endpoint, and waits while that node works (_async/watchdog.py). After a failure its `RetryState` decides
whether it tries again. A first attempt at the known leader skips all failure handling. The clients carry out the
effects. See docs/reference/python.md.
"""

import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from functools import cached_property
from math import inf
from typing import TYPE_CHECKING, Any, Generic, Self, TypeAlias, TypeVar

from google.protobuf.message import Message
from msgspec import Struct

from ....ring.feature_levels import PYTHON_PATTERNS_LEVEL, VALUES_LEVEL
from ..._internal.backoff import REFUSALS_KEY, longest_pause_s, transfer_allowance_s
from ..._internal.wire.commands import ANCHOR_WANTED
from ...errors import ClusterMismatch, InvalidRequest, KeyNotFound, Reason, RingholdError, error_for, number_in
from ...proto.ringhold.v1.backups_pb2 import ReadInstantRequest, ReadJournalRequest, RestoreRecordsRequest
from ...proto.ringhold.v1.cluster_pb2 import TopologyRequest, TopologyResponse
from ...proto.ringhold.v1.kv_pb2 import GetRequest, GetResponse, IndexClaims, ScanRequest, TouchRequest, TransactRequest
from ...proto.ringhold.v1.queries_pb2 import PatchFirstRequest
from ..operations import MutationRequest
from ..results import Record
from .config import ClientConfig
from .earlier_nodes import explained, fall_back_to_pcre, fit_edits_to_level, refusal_for_first_release
from .liveness import standstill_s
from .retry_budget import RetryBudget
from .retry_state import MutationRetryState, ReadRetryState, RetryState, log_time_in, without_doubt
from .routing import LOGGER, PartitionState, Routing
from .window import Window
from .wire import record_of

if TYPE_CHECKING:
    from ..._internal.proximity import Proximity

Result = TypeVar("Result")

ATTEMPT_S_MIN = 0.001
"""No attempt is made if less time is left."""

ATTEMPT_S_MAX = 3_600.0
"""Bounds the attempts of a call without a deadline."""

FAILOVERS_MAX = 4
"""The number of unreachable endpoints after which a call pauses before it tries the next one."""

ENDPOINT_FAILURES = frozenset(
    {
        Reason.NO_ENDPOINT,
        Reason.CONNECTION_LOST,
        Reason.NO_ANSWER,
        Reason.UNKNOWN,
        Reason.DRAINING,
        Reason.NOT_READY,
        Reason.NO_PEERS,
        Reason.RULES_OUTDATED,
    }
)
"""The failures that may be specific to one endpoint, so that the call moves on to the next."""

TIMEOUTS = frozenset({Reason.NO_ANSWER, Reason.NO_QUORUM, Reason.IN_DOUBT, Reason.INCOMPLETE, Reason.LOCKED})
"""Reasons of attempts that were given up because their time had passed, by the client or by the node."""

UNANSWERED = (TIMEOUTS - {Reason.LOCKED}) | {Reason.TIMED_OUT}
"""The ways to run out of time that an overload can cause."""

FIRST_CONTACT_PAUSE_S = 0.01
"""How often a call checks whether another call has found out which cluster the client belongs to."""

STANDSTILLS_MAX = 3
"""How often a call to a local directory gets its timeout again. An event loop that is always late must not stall it."""

QUEUED_KEYS_MAX = 1_024
"""The size at which a cache of queued keys is cleared. That costs a transaction at most one wasted run."""

ENDPOINT_CHECK_S_MAX = 0.5
"""How long a given endpoint has to name its cluster. Higher: one that hangs delays a new client for longer. Lower: a
busy node of another cluster is noticed later."""


# Every call creates a request, a response and a result. Creating a dataclass costs four times as much as a struct.


class SendRequest(Struct):
    """Effect: send `request` to `address`. ResponseReceived or AttemptFailed must follow within `timeout_s`.

    `metadata` names the client's cluster. `may_coalesce` is true if a quick answer is expected. Then the request may
    share a Batch with other requests. The attempt fails early if the node shows no sign of working for `silence_s`.
    """

    address: str
    request: Message
    timeout_s: float
    metadata: Sequence[tuple[str, str]] = ()
    may_coalesce: bool = False
    silence_s: float = inf


@dataclass(slots=True)
class Sleep:
    """Effect: wait. SleepEnded must follow."""

    seconds: float


class SendAll(Struct):
    """Effect: send the requests side by side, each once. AllEnded must follow."""

    sends: Sequence[SendRequest]


class Finish(Struct, Generic[Result]):
    """Effect: return the result to the caller."""

    result: Result


@dataclass(slots=True)
class Fail:
    """Effect: raise the error to the caller."""

    error: RingholdError


class ResponseReceived(Struct):
    response: Any


@dataclass(slots=True)
class AttemptFailed:
    error: RingholdError


@dataclass(slots=True)
class SleepEnded:
    pass


class AllEnded(Struct):
    """The ResponseReceived or the AttemptFailed of each request, in their order."""

    events: "Sequence[Event]"


Effect: TypeAlias = SendRequest | Sleep | SendAll | Finish[Result] | Fail
Event: TypeAlias = ResponseReceived | AttemptFailed | SleepEnded | AllEnded


@dataclass(slots=True)
class PartialResultsOffer:
    """Whether the last gateway let this client fetch partial results from the leaders itself. See page_calls.py."""

    is_made: bool = False
    is_made_for_criteria: bool = False
    """The same offer for `query`, which needs a later feature level than `find` and `scan`."""
    paused_until: float = -inf


class QueuedKeys:
    """The keys that had a queue of tickets when they were last read, so that a transaction on them takes its turn.

    A `Record` does not carry this, because it is no property of the record. See tickets.py.
    """

    def __init__(self) -> None:
        self.last_tickets: dict[bytes, int] = {}

    def observe(self, key: bytes, last_ticket: int) -> None:
        """Records the `last_ticket` of a GetResponse."""
        if not last_ticket:
            self.last_tickets.pop(key, None)
            return
        if len(self.last_tickets) >= QUEUED_KEYS_MAX:
            self.last_tickets.clear()
        self.last_tickets[key] = last_ticket

    def last_ticket(self, key: bytes) -> int:
        """The last ticket in the key's queue, or 0 if the key had no queue."""
        return self.last_tickets.get(key, 0)


@dataclass(frozen=True, slots=True)
class CallContext:
    """What all calls of a client share."""

    routing: Routing
    config: ClientConfig
    rng: random.Random
    retry_budget: RetryBudget = field(default_factory=RetryBudget)
    share_offer: PartialResultsOffer = field(default_factory=PartialResultsOffer)
    queued_keys: QueuedKeys = field(default_factory=QueuedKeys)
    claimed_indexes: dict[str, IndexClaims] = field(default_factory=dict)
    """The unique indexes that are looked up through claims, by name."""
    claimed_paths: dict[bytes, dict[tuple[tuple[str, ...], ...], IndexClaims]] = field(default_factory=dict)
    """The unique indexes with claims that have served `query`, by the query's prefix and the index's paths."""
    without_turns_until: dict[str, float] = field(default_factory=dict)
    """When to ask a node again that lacks the Turns service, by its address."""
    proximities: dict[type, "Proximity"] = field(default_factory=dict)
    """The latencies of stale reads, by the type of their request: a page takes longer than a Get on any node."""
    job_candidates: dict[bytes, int] = field(default_factory=dict)
    """How many matches a worker must read to find a job that is not reserved, by the collection's prefix."""

    def record_of(self, key: bytes, response: GetResponse) -> Record:
        """Converts the response to a Get, and notes what transaction functions need to know about it."""
        if response.version_may_return:
            self.routing.reads_during_restores += 1
        if response.last_ticket or self.queued_keys.last_tickets:
            self.queued_keys.observe(key, response.last_ticket)
        return record_of(key, response)


class Call(ABC, Generic[Result]):
    """The common part of calls: deadline, endpoint, backoff. It prefers the leader of `key`, if there is one key.

    `start` returns the first effect, and `handle` the next for each event. `_next_step` fetches the topology if needed,
    and then makes the subclass's `_attempt`. After a failure, `_retry` moves to another endpoint or pauses.
    """

    lane = ""
    """The kind of concurrency window (window.py) that must still admit the call. Empty if it needs none."""

    may_be_coalesced = False
    """Whether the call may share a request with concurrent lookups. Only a PageCall may."""

    _window: Window | None = None
    _deadline = 0.0
    _rounds = 0  # the pauses so far, which determine the backoff
    _known_partition: int | None = None
    _address = ""
    _refusals = 0
    """How many attempts were refused as OVERLOADED."""
    _is_refused = False
    """Whether the last attempt was refused as OVERLOADED."""
    _is_held = False
    """Whether the client itself refused the last attempt, without sending it."""
    _has_other_failure = False  # whether an attempt has failed with anything but OVERLOADED
    _must_keep_retrying = False
    """Whether a node may be lost or the outcome unknown. The call then retries even without a retry budget."""
    _needs_budget = False
    """Whether the last attempt was refused or ran out of time, so that the next may add to an overload."""
    _kind: type = Message  # the type of the last request
    _on_response: Callable[[Any, float], Effect[Result]] | None = None
    _on_error: Callable[[RingholdError, float], Effect[Result]] | None = None
    """The handlers for the request in flight, if they are not `_handle_response` and `_handle_error`."""
    _shares_calls = True  # whether its request may be coalesced into a Batch
    _waits_for_node = True  # whether an attempt may outlast its timeout while the node shows signs of working
    _other_keys: Sequence[bytes] = ()
    """The keys of a transaction other than its first."""
    _proximity: "Proximity | None" = None
    """The measured latencies of the replicas. Set only for a stale read."""
    _chosen_at = 0.0
    _standstills = 0  # how often the timeout was restarted after the machine had slept

    def __init__(self, context: CallContext, key: bytes | None, timeout_s: float) -> None:
        self._context = context
        self._key = key
        self._timeout_s = timeout_s
        self._attempt_timeout_s = context.config.attempt_timeout_s
        self._tried: set[str] = set()

    @property
    def timeout_s(self) -> float:
        return self._timeout_s

    @property
    def client_failures(self) -> int:
        return self._context.retry_budget.failures

    @property
    def window_key(self) -> str:
        """Selects the window within the lane. It is the leader's address, so a slow leader delays only its calls."""
        partition = self._partition()
        return "" if partition is None else self._context.routing.leader_of(partition) or ""

    def enter(self, window: Window) -> None:
        """Records that the window has admitted the call, which from now on reports its refusals there."""
        self.lane, self._window = "", window

    def spend(self, seconds: float) -> None:
        """Deducts the time that the call has waited before its start from its timeout."""
        self._timeout_s = max(0.0, self._timeout_s - seconds)

    def with_other_keys(self, keys: Sequence[bytes]) -> Self:
        """Lets the first attempt of a transaction go to the node that has to forward the least."""
        self._other_keys = keys
        return self

    def at_nearest_replica(self) -> Self:
        """Sends a stale read to the nearest replica instead of the leader, and to another one if that is slow."""
        self._waits_for_node = False
        proximities, kind = self._context.proximities, type(self._whole_request())
        if kind not in proximities:
            from ..._internal.proximity import Proximity  # an application without stale reads starts faster

            proximities[kind] = Proximity()
        self._proximity = proximities[kind]
        return self

    def start(self, now: float) -> Effect[Result]:
        """Returns the first effect. The deadline is `now` plus the timeout of the call."""
        routing, timeout_s = self._context.routing, self._timeout_s
        self._deadline = now + timeout_s
        if routing.mixed_endpoints_error is not None:
            return Fail(routing.mixed_endpoints_error)
        # The usual case, in which `_next_step` would come to the same result.
        if (
            self._key is not None
            and self._proximity is None
            and timeout_s > self._attempt_timeout_s > ATTEMPT_S_MIN
            and not self._context.retry_budget.held_until
            and (state := routing.settled_partition(self._key, now)) is not None
            and (request := self._first_request(state, now)) is not None
        ):
            if routing.feature_level < VALUES_LEVEL:
                fit_edits_to_level(routing.feature_level, request)
            if routing.feature_level < PYTHON_PATTERNS_LEVEL:
                fall_back_to_pcre(request)
            self._address, self._kind = state.leader or "", type(request)
            if self._other_keys:
                self._address = routing.leader_of_most_steps(state, self._other_keys, now)
            return self._request_to(self._address, request, self._attempt_timeout_s, timeout_s, self._shares_calls)
        return self._next_step(now)

    def handle(self, event: Event, now: float) -> Effect[Result]:
        """Returns the next effect, given the event that followed the previous one."""
        if now > self._deadline:
            self._restart_timeout_after_sleep(now)
        if isinstance(event, SleepEnded):
            if self._is_refused and self._is_out_of_budget(now):
                return self._on_deadline()
            if self._needs_budget and not self._context.retry_budget.take_retry(now):
                return self._pause(0, now)
            return self._next_step(now)
        if self._proximity is not None and self._kind is not TopologyRequest:
            has_failed = isinstance(event, AttemptFailed) and not isinstance(event.error, KeyNotFound | InvalidRequest)
            self._proximity.record(self._address, inf if has_failed else now - self._chosen_at)
            self._tried.add(self._address)  # also after a refusal, because another replica may be idle
        on_response, on_error = self._on_response, self._on_error
        if on_response is not None:  # a reference cycle would keep the request until a garbage collection
            self._on_response = self._on_error = None
        if isinstance(event, ResponseReceived):
            self._context.routing.mark_reachable(self._address)
            budget = self._context.retry_budget
            budget.answers += 1
            budget.answered_gets += self._kind is GetRequest
            return on_response(event.response, now) if on_response else self._handle_response(event.response, now)
        assert isinstance(event, AttemptFailed), "only a call that returns SendAll gets AllEnded"
        if isinstance(event.error, ClusterMismatch):
            return self._leave_other_cluster(event.error, now)
        self._record_failure(event.error, now)
        return (on_error or self._handle_error)(event.error, now)

    def _restart_timeout_after_sleep(self, now: float) -> None:
        """Restarts the timeout, because the node of a local directory has slept too and had no chance to answer."""
        if self._context.routing.is_local and standstill_s(self._deadline, now) and self._standstills < STANDSTILLS_MAX:
            self._standstills += 1
            self._deadline = now + self._timeout_s

    def _first_request(self, _state: PartitionState, _now: float) -> Message | None:
        """The request for the leader of the key's partition. None if the first attempt needs further decisions."""
        return None

    @abstractmethod
    def _whole_request(self) -> Message:
        """The complete request of the caller. An attempt may send only a part of it."""

    @abstractmethod
    def _handle_response(self, response: Any, now: float) -> Effect[Result]:
        """Handles the response to an attempt."""

    @abstractmethod
    def _attempt(self, now: float) -> Effect[Result]:
        """Makes the next attempt."""

    @abstractmethod
    def _on_deadline(self) -> Effect[Result]:
        """Ends the call because there is no time for another attempt."""

    @abstractmethod
    def _handle_error(self, error: RingholdError, now: float) -> Effect[Result]:
        """Handles a failed attempt."""

    @abstractmethod
    def _handle_preparation_error(self, error: RingholdError, now: float) -> Effect[Result]:
        """Handles a failed request that was sent before the first attempt."""

    def _next_step(self, now: float) -> Effect[Result]:
        """Makes the next attempt. Before it, requests the topology if it is outdated.

        Nothing else is sent before a topology has named the cluster, so that no endpoint of another cluster answers.
        """
        routing = self._context.routing
        if self._has_time(now):
            if routing.claim_topology_refresh(now):
                # An outdated topology will do, so the time is kept for the attempt. The first one is indispensable, so
                # its timeout doubles once all endpoints have failed.
                first_s = self._context.config.attempt_timeout_s
                must_wait = self._rounds > 0 and not routing.cluster_id
                return self._request_topology(now, self._attempt_timeout_s if must_wait else first_s)
            if not routing.cluster_id:
                return Sleep(min(FIRST_CONTACT_PAUSE_S, self._deadline - now))
            if routing.endpoints_to_check:
                return self._request_topology(now, ENDPOINT_CHECK_S_MAX, routing.endpoints_to_check.pop())
        return self._attempt_if_time_left(now)

    def _request_topology(self, now: float, timeout_s: float, address: str | None = None) -> SendRequest:
        send = self._send(TopologyRequest(), now, self._on_topology, self._on_topology_error, timeout_s)
        if address is not None:
            send.address = self._address = address
        return send

    def _attempt_if_time_left(self, now: float) -> Effect[Result]:
        if not self._has_time(now):
            return self._on_deadline()
        if self._context.routing.is_first_release and (refusal := refusal_for_first_release(self._whole_request())):
            return Fail(refusal)
        if (feature_level := self._context.routing.feature_level) < VALUES_LEVEL:
            fit_edits_to_level(feature_level, self._whole_request())
        if feature_level < PYTHON_PATTERNS_LEVEL:
            fall_back_to_pcre(self._whole_request())
        effect, budget = self._attempt(now), self._context.retry_budget
        self._is_held = (
            bool(budget.held_until) and isinstance(effect, SendRequest) and not self._has_other_failure
        ) and budget.is_held(self._kind, self._address, now)
        if self._is_held:
            message = f"{self._address} is overloaded and has just refused such a request; this one was not sent"
            return self.handle(AttemptFailed(error_for(Reason.OVERLOADED, message, {"retry_after_ms": "100"})), now)
        return effect

    def _has_time(self, now: float) -> bool:
        return self._deadline - now >= ATTEMPT_S_MIN

    def _send(
        self,
        request: Message,
        now: float,
        on_response: Callable[[Any, float], Effect[Result]],
        on_error: Callable[[RingholdError, float], Effect[Result]],
        fixed_timeout_s: float | None = None,
    ) -> SendRequest:
        self._on_response, self._on_error, self._kind = on_response, on_error, type(request)
        partition = self._partition()
        self._address = self._choose_endpoint(partition, now)
        has_no_failure = not self._tried and not self._has_other_failure
        left_s = self._deadline - now if fixed_timeout_s is None else min(fixed_timeout_s, self._deadline - now)
        timeout_s = min(fixed_timeout_s or self._attempt_timeout_s, left_s)
        may_coalesce = has_no_failure and self._may_coalesce(partition)
        return self._request_to(self._address, request, timeout_s, left_s, may_coalesce)

    def _request_to(
        self, address: str, request: Message, timeout_s: float, left_s: float, may_coalesce: bool = False
    ) -> SendRequest:
        """Builds an attempt that may take `left_s` while its node works, or `timeout_s` if the node is unwatched."""
        routing = self._context.routing
        metadata = routing.metadata
        if address not in routing.watched_nodes or not self._waits_for_node:
            return SendRequest(address, request, timeout_s, metadata, may_coalesce)
        if self._refusals:
            metadata = (*metadata, (REFUSALS_KEY, str(self._refusals)))
        silence_s = timeout_s if timeout_s < left_s else inf
        return SendRequest(address, request, min(left_s, ATTEMPT_S_MAX), metadata, may_coalesce, silence_s)

    def _choose_endpoint(self, partition: int | None, now: float) -> str:
        routing = self._context.routing
        if self._proximity is not None and self._kind is not TopologyRequest:  # the nearest node may be cut off
            self._chosen_at = now
            if replicas := routing.healthy_replicas(partition, self._tried, now):
                return self._proximity.choose(replicas, self._context.rng)
        return routing.choose_endpoint(partition, self._tried, now)

    def _may_coalesce(self, partition: int | None) -> bool:
        """Whether the chosen endpoint can probably answer without asking another node."""
        if self._proximity is not None:
            return self._shares_calls and self._context.routing.has_replica(partition, self._address)
        return self._shares_calls and self._context.routing.is_healthy_leader(partition, self._address)

    def _retry(self, error: RingholdError, now: float) -> Effect[Result]:
        """Tries the next endpoint at once if the last one was at fault, otherwise pauses first.

        If the attempt ran out of time, the next one may take twice as long: repeated attempts would add to the load of
        a cluster that is overloaded. So may the next one after OVERLOADED, which lets it wait longer than new calls.
        """
        self._log_retry(self._address, error, now)
        self._is_refused = error.reason == Reason.OVERLOADED
        has_timed_out = error.reason in UNANSWERED
        self._needs_budget = self._is_refused or has_timed_out
        if self._is_refused:
            return self._pause_after_refusal(error, now)
        budget = self._context.retry_budget
        budget.failures += 1
        self._has_other_failure = True
        if not (has_timed_out and self._only_reads()):
            self._must_keep_retrying = True
        if error.reason in TIMEOUTS:
            self._attempt_timeout_s *= 2
            self._attempt_timeout_s += transfer_allowance_s(self._whole_request().ByteSize())
        if error.reason != Reason.LOCKED:  # another gateway would meet the same lock, at a higher cost
            self._tried.add(self._address)
        has_untried = self._context.routing.has_untried
        fails_over = error.reason in ENDPOINT_FAILURES and len(self._tried) < FAILOVERS_MAX and has_untried(self._tried)
        if fails_over and (not has_timed_out or budget.take_retry(now)):
            return self._next_step(now)
        if not has_untried(self._tried):
            self._tried.clear()
        return self._pause(number_in(error.details, "retry_after_ms") or 0, now)

    def _log_retry(self, address: str, error: RingholdError, now: float) -> None:
        method = self._kind.__name__.removesuffix("Request")
        left_s = max(0.0, self._deadline - now)
        LOGGER.debug("%s failed at %s with %s; %.2f s left for retries", method, address, error.reason, left_s)

    def _pause_after_refusal(self, error: RingholdError, now: float) -> Effect[Result]:
        """The call stays with the leader: another gateway would only forward it there, at a higher cost."""
        budget, retry_after_ms = self._context.retry_budget, number_in(error.details, "retry_after_ms") or 0
        if self._window is not None:
            self._window.record_refusal(now)
        self._refusals += 1
        if self._refusals == 1:
            budget.record_refused_call(now, is_get=self._kind is GetRequest)
        if self._is_out_of_budget(now):
            if not self._is_held:
                budget.held_until[self._kind, self._address] = now + retry_after_ms / 1000
            return self._on_deadline()
        self._attempt_timeout_s = min(2 * self._attempt_timeout_s, self._timeout_s)
        return self._pause(retry_after_ms, now)

    def _is_out_of_budget(self, now: float) -> bool:
        return not self._must_keep_retrying and self._context.retry_budget.is_exhausted(now)

    def _only_reads(self) -> bool:
        return False

    def _pause(self, retry_after_ms: int, now: float) -> Effect[Result]:
        self._rounds += 1
        config = self._context.config
        backoff_s = longest_pause_s(self._rounds, config.backoff_s_min, config.backoff_s_max)
        pause_s = max(backoff_s * self._context.rng.uniform(0.5, 1.0), retry_after_ms / 1000)
        return Sleep(pause_s) if self._has_time(now + pause_s) else self._on_deadline()

    def _partition(self) -> int | None:
        """The partition of the key. It never changes, so it is computed once, when the partition count is known."""
        if self._known_partition is None and self._key is not None:
            self._known_partition = self._context.routing.partition_of(self._key)
        return self._known_partition

    def _on_topology(self, topology: TopologyResponse, now: float) -> Effect[Result]:
        try:
            self._context.routing.update_topology(topology, self._address, now)
        except ClusterMismatch as error:
            return self._leave_other_cluster(error, now)
        return self._next_step(now)

    def _on_topology_error(self, error: RingholdError, now: float) -> Effect[Result]:
        if not self._context.routing.cluster_id:
            return self._handle_preparation_error(error, now)
        # The attempt is made with the old topology: another TopologyRequest could use up the rest of the time.
        return self._attempt_if_time_left(now)

    def _leave_other_cluster(self, error: ClusterMismatch, now: float) -> Effect[Result]:
        """Tries the next endpoint. Fails if all endpoints, or some of the given ones, belong to another cluster."""
        routing, error = self._context.routing, error.with_endpoint(self._address)
        self._tried.add(self._address)
        routing.mark_foreign(self._address, error, now)
        if routing.mixed_endpoints_error is None and routing.has_untried(self._tried):
            return self._next_step(now)
        return self._handle_error(error, now)

    def _record_failure(self, error: RingholdError, now: float) -> None:
        if error.reason in ENDPOINT_FAILURES:
            self._tried.add(self._address)
            self._context.routing.mark_unreachable(self._address, now)
            return
        self._context.routing.mark_reachable(self._address)
        partition = self._partition()
        if partition is not None:
            self._context.routing.observe_log_time(partition, log_time_in(error), now)
        self._context.routing.observe_error(partition, self._address, error, now)


class StartedCall(Generic[Result]):
    """Wraps a call that has already started, so that a runner which calls `start` continues with `effect`."""

    def __init__(self, call: Call[Result], effect: Effect[Result]) -> None:
        self.handle = call.handle
        self._effect = effect

    def start(self, _now: float) -> Effect[Result]:
        return self._effect


class OneAttempt:
    """A call that sends one request without retries. Its result is the following event, even if that is a failure."""

    def __init__(self, send: SendRequest) -> None:
        self._send = send

    def start(self, _now: float) -> Effect[Event]:
        return self._send

    def handle(self, event: Event, _now: float) -> Effect[Event]:
        return Finish(event)


class ReadCall(Call[Result]):
    """A repeatable call that returns `parse(response)`. One that involves many nodes sets `attempt_timeout_s`."""

    def __init__(
        self,
        context: CallContext,
        key: bytes | None,
        timeout_s: float,
        request: Message,
        parse: Callable[[Any], Result],
        *,
        attempt_timeout_s: float | None = None,
        retries: RetryState | None = None,
    ) -> None:
        super().__init__(context, key, timeout_s)
        self._request = request
        self._parse = parse
        if attempt_timeout_s:
            self._attempt_timeout_s = attempt_timeout_s
        self._retries = retries or ReadRetryState()

    def _only_reads(self) -> bool:
        return type(self._retries) is ReadRetryState

    def _whole_request(self) -> Message:
        return self._request

    def _first_request(self, _state: PartitionState, _now: float) -> Message | None:
        return self._request

    def _attempt(self, now: float) -> Effect[Result]:
        return self._send(self._request, now, self._handle_response, self._handle_error)

    def _next_step(self, now: float) -> Effect[Result]:
        if isinstance(self._request, TopologyRequest):
            return self._attempt_if_time_left(now)
        return super()._next_step(now)

    def _handle_response(self, response: Any, now: float) -> Effect[Result]:
        if self._key is not None:
            self._context.routing.observe_header(response.header, self._address, now)
        elif isinstance(response, TopologyResponse):
            try:
                self._context.routing.update_topology(response, self._address, now)
            except ClusterMismatch as error:
                return self._leave_other_cluster(error, now)
        return Finish(self._parse(response))

    def _handle_preparation_error(self, error: RingholdError, now: float) -> Effect[Result]:
        final = self._retries.record_error(without_doubt(error))
        return self._retry(error, now) if final is None else Fail(final)

    def _handle_error(self, error: RingholdError, now: float) -> Effect[Result]:
        final = self._retries.record_error(explained(error, self._request))
        if isinstance(final, KeyNotFound) and self._key is not None:
            final = final.with_key(self._key)
        return self._retry(error, now) if final is None else Fail(final)

    def _on_deadline(self) -> Effect[Result]:
        return Fail(self._retries.deadline_error())


class AnyReleaseCall(ReadCall[Result]):
    """A read that any node can answer for the cluster. During an upgrade it looks for one that knows the method."""

    def _handle_error(self, error: RingholdError, now: float) -> Effect[Result]:
        if error.reason == Reason.UNIMPLEMENTED:
            self._tried.add(self._address)
            if self._context.routing.has_untried(self._tried):
                return self._next_step(now)
        return super()._handle_error(error, now)


class ResolveCall(ReadCall[Result]):
    """Determines the outcome of a mutation. Resolve is idempotent, so it is retried like a read."""

    def _on_deadline(self) -> Effect[Result]:
        last = self._retries.deadline_error()
        message = f"the outcome is still unknown, resolve it again later: {last.message}"
        return Fail(error_for(last.reason, message, last.details))


class SegmentCall(ReadCall[Result]):
    """A page of a scan of a segment. It prefers the leader of the segment's first partition."""

    _shares_calls = False

    def _partition(self) -> int | None:
        assert isinstance(self._request, ScanRequest)
        segment, partitions = self._request.segment, self._context.routing.partition_count
        return segment.number * partitions // segment.total if partitions else None


class BackupCall(ReadCall[Result]):
    """A page for a backup, or a restored batch. It prefers the leader of the partition, or of the first record."""

    _shares_calls = False

    def _partition(self) -> int | None:
        request = self._request
        if isinstance(request, RestoreRecordsRequest):
            return self._context.routing.partition_of(request.records[0].key) if request.records else None
        assert isinstance(request, ReadInstantRequest | ReadJournalRequest)
        return request.partition


class MutationCall(Call[Result]):
    """A mutation or a transaction. It obtains an anchor, then sends the same request until its outcome is known."""

    def __init__(
        self,
        context: CallContext,
        key: bytes,
        timeout_s: float,
        request: MutationRequest | TransactRequest | PatchFirstRequest,
        parse: Callable[[Any], Result],
        request_id: bytes,
        anchor: int | None,
    ) -> None:
        super().__init__(context, key, timeout_s)
        self._parse = parse
        self._request = request
        self._retries = MutationRetryState(request_id, key, anchor)
        if type(request) is not TouchRequest:  # it renews locks and sessions, which must not expire in a queue
            self.lane = "writes"

    @cached_property
    def _anchor_retries(self) -> ReadRetryState:
        return ReadRetryState()

    def _whole_request(self) -> Message:
        return self._request

    def _first_request(self, state: PartitionState, now: float) -> Message | None:
        retries, request = self._retries, self._request
        if retries.anchor is None:
            if retries.is_named or now - state.observed_at > self._context.config.anchor_age_s_max:
                return None
            retries.anchor = state.log_time_ms
        request.request_id, request.anchor = retries.request_id, retries.anchor
        return request

    def _attempt(self, now: float) -> Effect[Result]:
        if self._retries.must_ask_for_anchor(self._context.routing.feature_level):
            question = deepcopy(self._request)  # it needs the same permissions, and reaches the same partition
            question.request_id = self._retries.request_id
            question.anchor = ANCHOR_WANTED
            return self._send(question, now, self._handle_response, self._handle_preparation_error)
        if self._retries.anchor is None:
            self._retries.anchor = self._context.routing.log_time_ms(self._partition(), now)
        if self._retries.anchor is None:
            get = GetRequest(key=self._key)  # its response, or its KeyNotFound, has the log time
            return self._send(get, now, self._handle_anchor_response, self._handle_preparation_error)
        self._request.request_id = self._retries.request_id
        self._request.anchor = self._retries.anchor
        return self._send(self._request, now, self._handle_response, self._handle_error)

    def _handle_anchor_response(self, response: GetResponse, now: float) -> Effect[Result]:
        self._context.routing.observe_header(response.header, self._address, now)
        self._retries.set_anchor(response.header.log_time_ms)
        return self._next_step(now)

    def _handle_preparation_error(self, error: RingholdError, now: float) -> Effect[Result]:
        if isinstance(error, KeyNotFound):
            self._retries.set_anchor(log_time_in(error))
            return self._next_step(now)
        if self._retries.take_wanted_anchor(error):
            return self._next_step(now)
        final = self._anchor_retries.record_error(error)
        if final is not None:
            return Fail(final)
        self._retries.record_anchor_error(self._anchor_retries.deadline_error())
        return self._retry(error, now)

    def _handle_response(self, response: Any, now: float) -> Effect[Result]:
        self._context.routing.observe_header(response.header, self._address, now)
        return Finish(self._parse(response))

    def _handle_error(self, error: RingholdError, now: float) -> Effect[Result]:
        final = self._retries.record_error(explained(error, self._request))
        if isinstance(final, KeyNotFound) and not isinstance(self._request, TransactRequest | PatchFirstRequest):
            final = final.with_key(self._request.key)
        return self._retry(error, now) if final is None else Fail(final)

    def _on_deadline(self) -> Effect[Result]:
        return Fail(self._retries.deadline_error())


class PreviousRecordCall(MutationCall[Result]):
    """A mutation that returns the record before or after it, which a Batch does not."""

    _shares_calls = False


class FirstMatchCall(PreviousRecordCall[Result]):
    """A PatchFirst. It begins with a query, so its attempts take as long as those of one."""

    def start(self, now: float) -> Effect[Result]:
        self._attempt_timeout_s = self._context.config.bulk_attempt_timeout_s
        return super().start(now)
