"""The registers: clients that use the product's client core over the simulated network, on a few keys.

They add their operations to the history. A result that no client may ever see is a violation at once.
"""

import asyncio
import random
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from ringhold.api.client._async.flow import run_in_flow
from ringhold.api.client._async.watchdog import AsyncWatchdog
from ringhold.api.client._core.calls import (
    AllEnded,
    AttemptFailed,
    Call,
    Event,
    Fail,
    Finish,
    MutationCall,
    ResponseReceived,
    SendAll,
    SendRequest,
    SleepEnded,
)
from ringhold.api.client._core.client_core import ClientCore, Pages
from ringhold.api.client._core.config import ClientConfig
from ringhold.api.client._core.window import ClientWindows
from ringhold.api.client._core.wire import resolve_request
from ringhold.api.client.operations import Consistency, Delete, Get, Operation, Set, index_request
from ringhold.api.client.results import Match, Record, Resolution
from ringhold.api.client.results import RequestOutcome as Resolved
from ringhold.api.errors import Incomplete, InDoubt, KeyNotFound, Overloaded, ReadOnly, RingholdError, Unavailable
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.wire import commands
from ringhold.node.state.storage.keyspace import split_pair
from ringhold.ring.hashing import partition_of

from ..checkers.history import Completion, Entry, History, Mutation, Page, PageMatch, Pair, Query, Read, StaleRead
from ..checkers.stale_reads import staleness_bound
from ..world.machines import PARTITIONS
from ..world.retry_window import RetryWindow
from ..world.rpc import ClientNetwork, SimulatedProber
from ..world.trace import Trace

Result = TypeVar("Result")

KEYS = (*(b"key-%d" % number for number in range(9)), b"_idx:city:Paris", b"\x00", b"a\x00\xff", b"\xff\xff")
INDEX_VALUES = (b"", b"\x00", b"Oslo", b"Paris", b"Paris\x00", b"Rome", b"\xff")
INDEXES = ("city", "tag")
PADDINGS = (0, 40, 300)
"""Sizes of records, so that some pages end at their size limit."""

STALE_QUERY_CHANCE = 0.2

RESOLVE_CHANCE = 0.7
RESOLVE_LATE_CHANCE = 0.25

PAGES_PER_TOKEN_MAX = 10
"""A page may end where it began, for example because its time is over."""

TOKEN_HEADER_BYTES = 9
TOKEN_CHECKSUM_BYTES = 8

REFUSALS = (Unavailable, Overloaded)
"""Errors that mean that nothing was applied and that a retry may succeed."""

TIMEOUT_REASONS = ("IN_DOUBT", "NO_QUORUM", "LOCKED", "TIMED_OUT")
"""How a request ends if it has waited for group commits or locks until its deadline."""


@dataclass(frozen=True, slots=True)
class WorkloadSettings:
    """The mean pause between operations, the timeout of each, and whether operations may fail."""

    pause_s: float
    timeout_s: float
    may_fail: bool


class WorkloadClient:
    """One client, which runs one operation after the other."""

    has_small_patch_budget = False
    """Whether the nodes may refuse even a few small patches in one request as too much work."""

    may_meet_freezes = False
    """Whether a write may fail with READ_ONLY, also without faults."""

    def __init__(
        self,
        name: str,
        endpoints: tuple[str, ...],
        network: ClientNetwork,
        now: Callable[[], float],
        rng: random.Random,
        history: History,
        trace: Trace,
    ) -> None:
        self.name = name
        self.endpoints = endpoints
        """Addresses for requests that go to a single node without retries."""
        self._network = network
        self._call_clock = now
        self._rng = rng
        self._history = history
        self._trace = trace
        self._core = self.new_core()
        self._watchdogs: dict[object, AsyncWatchdog] = {}
        self._traffic = ClientWindows(now)
        self._recent_mutations: list[Mutation] = []
        self._settings = WorkloadSettings(0.1, 10.0, may_fail=True)
        self._kinds: Mapping[Callable[[], Any], int] = {
            self._mutate_one: 34,
            self._get: 22,
            self._get_stale: 7,
            self._query: 14,
            self._batch: 12,
            self._repeat: 9,
            self._set_without_request_id: 7,
        }

    @property
    def _now(self) -> float:
        return asyncio.get_running_loop().time()

    def new_core(self, config: ClientConfig | None = None, timeout_s: float = 10.0) -> ClientCore:
        """That of a program which has just started."""
        prober = SimulatedProber(self._network, self._call_clock)
        return ClientCore(endpoints=self.endpoints, timeout=timeout_s, config=config, rng=self._rng, prober=prober)

    async def run(self, settings: WorkloadSettings, until: Callable[[], bool]) -> None:
        """Run operations until `until()` is true. The last operation is completed."""
        self._settings = settings
        while not until():
            (kind,) = self._rng.choices(list(self._kinds), weights=list(self._kinds.values()))
            await kind()
            await asyncio.sleep(self._rng.expovariate(1 / settings.pause_s))

    async def read_all(self) -> None:
        """Read all keys and all indexes."""
        for key in KEYS:
            await self._read(key)
        for index in INDEXES:
            await self._read_pages(Query(index, None, None, self._rng.random() < 0.5, 7, True))

    # Operations, chosen by weight.

    async def _mutate_one(self) -> None:
        key = self._rng.choice(KEYS)
        if self._rng.random() < 0.25:
            mutation = self._history.invoke(key, None, frozenset(), self._now)
            call = self._core.mutate(Delete(key), self._settings.timeout_s)
        else:
            mutation = self._new_set(key)
            call = self._core.mutate(Set(key, mutation.value or b"", indexes_of(mutation)), self._settings.timeout_s)
        await self._mutate(mutation, call)

    async def _mutate(self, mutation: Mutation, call: Call[int]) -> None:
        assert isinstance(call, MutationCall)
        mutation.request_id = call._retries.request_id
        outcome = await self._outcome(mutation.key, call)
        mutation.anchor = call._retries.anchor or 0
        self._record_mutation(mutation, outcome)
        await self._resolve_unknown(mutation, outcome)

    async def _set_without_request_id(self) -> None:
        await self._set_plainly(self._new_set(self._rng.choice(KEYS)))

    async def _set_plainly(self, mutation: Mutation) -> None:
        """A Set from a simple client: no request id, one node, no retries."""
        entries = [kv_pb2.IndexEntry(name=name, value=value) for name, value in sorted(mutation.entries)]
        request = kv_pb2.SetRequest(key=mutation.key, value=mutation.value, indexes=entries)
        self._record_start("set plainly", mutation.key)
        try:
            response = await self._network.call(self._rng.choice(self.endpoints), request, self._settings.timeout_s)
        except RingholdError as error:
            self._record_mutation(mutation, error)
            await self._resolve_unknown(mutation, error)
        else:
            self._record_mutation(mutation, response.version)

    async def _get(self) -> None:
        await self._read(self._rng.choice(KEYS))

    async def _read(self, key: bytes) -> None:
        invoked = self._now
        outcome = await self._outcome(key, self._core.get(key, self._settings.timeout_s))
        self._record_read(key, outcome, invoked)

    async def _get_stale(self) -> None:
        await self._read_stale(self._rng.choice(KEYS))

    async def _read_stale(self, key: bytes) -> None:
        """A read from any replica, whose response states its staleness bound."""
        invoked = self._now
        outcome = await self._outcome(key, self._core.get(key, self._settings.timeout_s, "stale"))
        if isinstance(outcome, Record):
            found = (outcome.value, outcome.version, entries_of(outcome))
            self._history.stale_reads.append(StaleRead(key, *found, invoked, self._now, self._staleness_s(outcome)))
        elif isinstance(outcome, KeyNotFound):
            self._history.stale_reads.append(
                StaleRead(key, None, 0, frozenset(), invoked, self._now, self._staleness_s(outcome))
            )
        else:
            self._check_failure(outcome)

    def _staleness_s(self, answer: Record | KeyNotFound | Pages) -> float | None:
        """The staleness bound of a stale response in seconds; None if it is unknown."""
        if not answer.stale:
            self._history.add_violation(
                f"{self.name} sent a stale request, but the response is not marked as stale: {answer!r}"
            )
        self._trace.count("stale response without bound" if answer.behind_ms is None else "stale response with bound")
        return None if answer.behind_ms is None else answer.behind_ms / 1000

    async def _batch(self) -> None:
        """A batch of operations, which may have the same key."""
        invoked = self._now
        operations: list[Operation] = []
        subjects: list[Mutation | bytes] = []
        for _ in range(self._rng.randint(2, 6)):
            key = self._rng.choice(KEYS)
            kind = self._rng.random()
            if kind < 0.35:
                operations.append(Get(key))
                subjects.append(key)
            elif kind < 0.5:
                operations.append(Delete(key))
                subjects.append(self._history.invoke(key, None, frozenset(), invoked))
            else:
                mutation = self._new_set(key)
                operations.append(Set(key, mutation.value or b"", indexes_of(mutation)))
                subjects.append(mutation)
        (call,) = self._core.batch(operations, None, self._settings.timeout_s).calls  # small batches are sent whole
        outcome = await self._outcome(b"batch", call)
        outcomes = [outcome] * len(subjects) if isinstance(outcome, RingholdError) else outcome
        for subject, one in zip(subjects, outcomes, strict=True):
            if isinstance(subject, bytes):
                self._record_read(subject, one, invoked)
            else:
                self._record_mutation(subject, one)
        mutations = [(each, one) for each, one in zip(subjects, outcomes, strict=True) if isinstance(each, Mutation)]
        places = positions_in_command([mutation.key for mutation, _ in mutations])
        for (mutation, one), place in zip(mutations, places, strict=True):
            await self._resolve_unknown(mutation, one, place)

    async def _resolve_unknown(self, mutation: Mutation, outcome: object, place: int = 0) -> None:
        """Resolve most mutations of unknown outcome at once, while attempts may still be in transit."""
        if isinstance(outcome, InDoubt) and outcome.anchor and self._rng.random() < RESOLVE_CHANCE:
            call = self._core.resolve(resolve_request(outcome, None, None, None), self._settings.timeout_s)
            resolution = await self._outcome(mutation.key, call)
            self._record_resolution(mutation, resolution, place)

    def _record_resolution(self, mutation: Mutation, resolution: Resolution | RingholdError, place: int) -> None:
        if isinstance(resolution, RingholdError):
            self._check_failure(resolution)
            return
        if mutation.completion is Completion.INFO:
            self._trace.count(f"resolved: {resolution.outcome.value}")
        match resolution.outcome:
            case Resolved.APPLIED:
                self._record_effect(mutation, resolution.results[place].version)
            case Resolved.ABORTED if mutation.completion is Completion.OK:
                self._history.add_violation(
                    f"{mutation.value!r} under {mutation.key!r} was acknowledged, but then reported as aborted"
                )
            case Resolved.ABORTED:
                mutation.fail(self._now)
            case Resolved.UNKNOWN:
                mutation.expire(self._now)

    def _record_effect(self, mutation: Mutation, version: int) -> None:
        """The cluster reports that a mutation was applied with this version."""
        what = f"{mutation.value!r} under {mutation.key!r}"
        if mutation.completion is Completion.FAIL:
            self._history.add_violation(f"{what} was reported as not applied, but has version {version}")
        elif mutation.completion is Completion.OK and version != mutation.version:
            self._history.add_violation(f"{what} has version {mutation.version}, but a retry returned {version}")
        elif mutation.has_expired:
            self._history.add_violation(f"{what} was applied after its request had expired, at version {version}")
        elif mutation.completion is Completion.INFO:
            mutation.succeed(version, self._now)

    async def _repeat(self) -> None:
        """Repeat an earlier mutation with the same request id. It must not be applied twice."""
        if not self._recent_mutations:
            await self._get()
            return
        mutation = self._rng.choice(self._recent_mutations)
        if self._rng.random() < RESOLVE_LATE_CHANCE:
            await self._resolve_late(mutation)
        else:
            await self._send_again(mutation)

    async def _resolve_late(self, mutation: Mutation) -> None:
        asked = resolve_request(None, mutation.request_id, mutation.anchor, mutation.key)
        resolution = await self._outcome(mutation.key, self._core.resolve(asked, self._settings.timeout_s))
        self._record_resolution(mutation, resolution, 0)

    async def _send_again(self, mutation: Mutation) -> None:
        request_id, anchor, timeout_s = mutation.request_id, mutation.anchor, self._settings.timeout_s
        if mutation.value is None:
            call = self._core.mutate(Delete(mutation.key, request_id, anchor), timeout_s)
        else:
            call = self._core.mutate(
                Set(mutation.key, mutation.value, indexes_of(mutation), request_id=request_id, anchor=anchor), timeout_s
            )
        outcome = await self._outcome(mutation.key, call)
        if isinstance(outcome, int):
            is_news = mutation.completion is Completion.INFO
            self._trace.count("outcome learnt by retry" if is_news else "retry answered from dedupe table")
            self._record_effect(mutation, outcome)
        elif mutation.completion is not Completion.OK and has_reason(outcome, "REQUEST_ABORTED"):
            self._trace.count("retry of an aborted request")
            mutation.fail(self._now)  # the answer to the resolve request may have been lost
        elif self.may_meet_freezes and isinstance(outcome, ReadOnly):
            if mutation.completion is Completion.OK:
                self._history.add_violation(f"{mutation.value!r} was acknowledged, but its retry is refused")
            mutation.fail(self._now)
        elif has_reason(outcome, "REQUEST_EXPIRED"):
            self._trace.count("retry expired")
            self._recent_mutations.remove(mutation)
        else:
            self._check_failure(outcome, InDoubt)

    async def _query(self) -> None:
        start, end = sorted(self._rng.sample(INDEX_VALUES, 2))
        bounds = self._rng.choice([(None, None), (start, None), (None, end), (start, end), (start, start + b"\x00")])
        limit = self._rng.choice([1, 2, 4, 50, 50])
        descending, with_records = self._rng.random() < 0.4, self._rng.random() < 0.5
        query = Query(self._rng.choice(INDEXES), *bounds, descending, limit, with_records)
        await self._read_pages(query, "stale" if self._rng.random() < STALE_QUERY_CHANCE else "linearizable")

    async def _read_pages(self, query: Query, consistency: Consistency = "linearizable") -> None:
        """Read all pages of a query, with random pauses."""
        partial = self._settings.may_fail and self._rng.random() < 0.15
        pages = Pages(
            query=index_request(query.index, None, None, query.start, query.end),
            descending=query.descending,
            with_records=query.with_records,
            allow_partial=partial,
            page_size=query.limit,
            consistency=consistency,
        )
        progress = PageProgress()
        while progress.is_advancing(pages):
            page = await self._page(query, pages)
            if page is None:
                return
            self._history.pages.append(page)
            if not page.more:
                return
            if self._rng.random() < 0.3:
                await asyncio.sleep(self._rng.expovariate(1 / self._settings.pause_s))
        self._history.add_violation(f"{query} does not advance beyond {resume_position(pages)}")

    async def _page(self, query: Query, pages: Pages) -> Page | None:
        after, invoked = resume_position(pages), self._now
        call = self._core.page(pages, self._settings.timeout_s)
        assert call is not None, "there is no page after the last one"
        pages.behind_ms = 0  # so that it is the bound of this page only
        matches = await self._outcome(query.index.encode(), call)
        if isinstance(matches, RingholdError):
            self._check_failure(matches, Incomplete)
            return None
        if after is not None:
            self._trace.count("page continued")
        if pages.missing_partitions:
            self._trace.count("partial page")
        more = bool(pages._query.page_token)
        found = tuple(page_match(match) for match in matches)
        is_stale = pages._query.consistency == kv_pb2.CONSISTENCY_STALE
        as_of = staleness_bound(invoked, self._staleness_s(pages)) if is_stale else invoked
        return Page(query, after, found, more, pages.missing_partitions, invoked, self._now, as_of)

    # Shared by all operations.

    async def _outcome(self, subject: bytes, call: Call[Result]) -> "Result | RingholdError":
        self._record_start(type(call).__name__, subject)
        try:
            result = await self._run_call(call)
        except RingholdError as error:
            self._trace.record(self.name, f"{type(call).__name__} {subject!r}: {error.reason}")
            return error
        self._trace.record(self.name, f"{type(call).__name__} {subject!r}: {result!r}")
        return result

    async def _run_call(self, call: Call[Result]) -> Result:
        if getattr(call, "lane", ""):
            return await run_in_flow(self._traffic, call, self._run_call)
        window = RetryWindow(self._network.wire)
        effect = call.start(self._call_clock())
        while True:
            match effect:
                case Finish(result):
                    return result
                case Fail(error):
                    raise window.as_timeout_if_expired(error)
                case SendRequest():
                    event: Event = await self._send(effect)
                case SendAll(sends):
                    self._trace.count("leaders asked for shares")
                    event = AllEnded(await asyncio.gather(*map(self._send, sends)))
                case _:
                    await asyncio.sleep(effect.seconds)
                    event = SleepEnded()
            effect = call.handle(event, self._call_clock())

    async def _send(self, send: SendRequest) -> ResponseReceived | AttemptFailed:
        routing = self._core.routing  # scripts replace the core
        if routing not in self._watchdogs:
            self._watchdogs[routing] = AsyncWatchdog(host=lambda: self._network, routing=routing, now=self._call_clock)
        return await self._network.send(send, self._watchdogs[routing])

    def _record_start(self, kind: str, subject: bytes) -> None:
        self._history.operation_count += 1
        self._trace.record(self.name, f"{kind} {subject!r}")

    def _new_set(self, key: bytes) -> Mutation:
        count = self._rng.choice([0, 1, 1, 2, 3])
        pool: list[Entry] = [(name, value) for name in INDEXES for value in INDEX_VALUES]
        value = self._history.new_value(self._rng.choice(PADDINGS))
        return self._history.invoke(key, value, frozenset(self._rng.sample(pool, count)), self._now)

    def _record_mutation(self, mutation: Mutation, outcome: object) -> None:
        """Complete a mutation in the history."""
        if isinstance(outcome, int):
            mutation.succeed(outcome, self._now)
        elif isinstance(outcome, InDoubt):
            self._trace.count("outcome unknown")
        else:
            mutation.fail(self._now)
        if isinstance(outcome, RingholdError):
            self._check_failure(outcome, InDoubt)
        if mutation.request_id and mutation.anchor and mutation.completion is not Completion.FAIL:
            self._recent_mutations = [*self._recent_mutations[-19:], mutation]

    def _record_read(self, key: bytes, outcome: object, invoked: float) -> None:
        if isinstance(outcome, Record):
            found = (outcome.value, outcome.version, entries_of(outcome))
            self._history.reads.append(Read(key, *found, invoked, self._now))
        elif isinstance(outcome, KeyNotFound):
            self._history.reads.append(Read(key, None, 0, frozenset(), invoked, self._now))
        else:
            self._check_failure(outcome)

    def _check_failure(self, outcome: object, *more: type[RingholdError]) -> None:
        """Report a violation if the error has no explanation in a fault, a freeze or a repair that writers outrun.

        `more` are further errors that a fault explains. A repair explains only the timeouts of calls that name
        `InDoubt` there: all writes, and the reads of the clients that check both alike.
        """
        if self.may_meet_freezes and isinstance(outcome, ReadOnly):
            self._trace.count("write: READ_ONLY")
            return
        self._trace.count("failed operation")
        if not isinstance(outcome, (*REFUSALS, *more)):
            self._history.add_violation(f"{self.name} got {outcome!r}")
        elif self._settings.may_fail:
            return
        elif InDoubt in more and self._timed_out_in_a_repair(outcome):
            self._trace.count("failed while writers outran a repair")
        else:
            reason = outcome.reason if isinstance(outcome, RingholdError) else ""
            self._history.add_violation(
                f"{self.name} failed in a healthy cluster at {self._now:.3f}: {reason} {outcome}"
            )

    def _timed_out_in_a_repair(self, outcome: object) -> bool:
        """Whether a repair that writers outrun explains this failure."""
        is_timeout = any(has_reason(outcome, reason) for reason in TIMEOUT_REASONS)
        return is_timeout and self._history.was_mostly_throttled(self._now - self._settings.timeout_s, self._now)


def has_reason(outcome: object, reason: str) -> bool:
    return isinstance(outcome, RingholdError) and outcome.reason == reason


def positions_in_command(keys: Sequence[bytes]) -> list[int]:
    """For each key, its position in its command, which has keys of the same partition."""
    partitions = [partition_of(key, PARTITIONS) for key in keys]
    return [
        partitions[:at].count(partition) % commands.MUTATIONS_PER_COMMAND_MAX for at, partition in enumerate(partitions)
    ]


def indexes_of(mutation: Mutation) -> dict[str, list[bytes]]:
    indexes: dict[str, list[bytes]] = {}
    for name, value in sorted(mutation.entries):
        indexes.setdefault(name, []).append(value)
    return indexes


def entries_of(record: Record) -> frozenset[Entry]:
    return frozenset((name, value) for name, values in record.indexes.items() for value in values)


def resume_position(pages: Pages) -> Pair | None:
    """The position after which the next page starts, as stored in the page token."""
    token = pages._query.page_token
    return split_pair(token[TOKEN_HEADER_BYTES:-TOKEN_CHECKSUM_BYTES]) if token else None


class PageProgress:
    """Finds a query that never ends. Its number of pages has no limit, because writers can add matches ahead of it."""

    def __init__(self) -> None:
        self._tokens: Counter[bytes] = Counter()

    def is_advancing(self, pages: Pages) -> bool:
        """Call it before each page. False if too many pages have begun at the same token."""
        token = pages._query.page_token
        self._tokens[token] += 1
        return self._tokens[token] <= PAGES_PER_TOKEN_MAX


def page_match(match: Match) -> PageMatch:
    pair = (match.index_value, match.key)
    return PageMatch(pair, match.record.value, match.record.version) if match.record else PageMatch(pair)
