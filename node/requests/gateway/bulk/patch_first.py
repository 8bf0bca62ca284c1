"""Answers PatchFirst in rounds: it finds the first match, notes that choice, and patches the record if it is unchanged.

Stored notes make all attempts of a request send the same commands (first_notes.py). *Rivals* are concurrent calls at
this gateway that may want the same record. See docs/internals/query-execution.md.

A collection must load an object before writing it (P18), so its client instead sets the first match conditionally on
its version. It tries another record only after a definite refusal, and takes turns on the prefix after a conflict.
"""

import asyncio
import random
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from statistics import median_low
from typing import NamedTuple, TypeAlias

from xxhash import xxh3_128_digest

from ringhold.api.errors import Incomplete, InDoubt, Overloaded, Reason, RingholdError, error_for, format_key, in_doubt
from ringhold.api.limits import KIB, MIB, Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.api.proto.ringhold.v1.queries_pb2 import (
    PatchFirstRequest,
    PatchFirstResponse,
    QueryRequest,
    QueryResponse,
)
from ringhold.core.language.filters.parsing import Filter, invalid_filter, parse_call_filter
from ringhold.core.wire.commands import NO_ANCHOR
from ringhold.core.wire.hash_tags import home_key_of
from ringhold.node.state.statemachine.encoding import decode_row
from ringhold.node.state.statemachine.operations import (
    READ,
    Command,
    Condition,
    ConditionKind,
    encode_edit,
    encode_operation,
    encode_transaction,
)
from ringhold.ring.access import Permissions, owner_of
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import Topology

from ...query.planning.criteria_planning import check_criteria
from ...query.planning.request_filters import filter_in_time
from ...router.anchors import first_anchor_ms, lacks_anchor
from ...router.disk_trials import check_disks
from ...router.outcomes import applied_outcome
from ...router.records import fill_record, header_of, unreadable
from ...transactions.plans import group_of_key
from ..mutations import checked_ttl, refusal_of, requested_edits
from ..patch_names import check_patch_names
from ..submitter import Submitter
from .first_notes import ROUNDS_MAX, Note, Notes, RecordChoice, has_lost
from .key_pages import KeyPages

KEPT_BYTES_MAX = 4 * MIB
"""The cache size for recently patched records. Without an entry, a call may try an outdated version in vain."""

ENTRY_BYTES = KIB // 4


CANDIDATES_MAX = 64
"""The most matches that one read returns. Higher: fewer rivals need a second read, but each read costs more."""

SKIPPING_CANDIDATES_MAX = 256
"""The same limit with `skip_locked`, where it also bounds how many calls patch at the same time."""

RESERVED_ROUNDS = 3
RESERVED_S_MAX = 1.0
"""A call stops waiting for rivals when it only has time for this many rounds. A patch that starts just before the
deadline is applied after the caller has given up."""

TIMED_ROUNDS = 5
"""A round's time is the median of this many, so that one failover or lock does not end the waits of other calls."""

GATHERING_S_MAX = 0.25
"""How long calls wait for a shared read while earlier ones are running. Higher: one slow call delays more others."""

Query: TypeAlias = Callable[[QueryRequest, Topology, float, Permissions | None], Awaitable[QueryResponse]]


class Candidate(NamedTuple):
    """A record that has matched in this version."""

    key: bytes
    version: int


class Cohort:
    """Calls with the same query that share one read. It begins after the cohort `before`.

    No call joins a read that has begun, so the read is fresh for each call (P4). If it fails, each reads alone.
    """

    def __init__(self, before: "Cohort | None") -> None:
        self.before = before
        self.members = 0
        self.has_begun = False
        self.candidates: list[Candidate] | None = None
        self.has_read = asyncio.Event()
        self.ended = asyncio.Event()


class PatchAttempt:
    """One call's patch of a record. Once `ended`, it has the new `version` and `value`, or version 0 if it failed."""

    def __init__(self) -> None:
        self.ended = asyncio.Event()
        self.version = 0
        self.value = b""


class Rivals:
    """Lets the calls at one gateway wait for each other, instead of all trying the same record.

    That only saves work: the conditions of a patch keep it correct. Clients send all calls for one home to one gateway.
    Without `skip_locked`, a call skips a record only if another call's result has a later version and fails its own
    filter, which proves that the record stopped matching during the call.
    """

    def __init__(self) -> None:
        self._calls: Counter[bytes] = Counter()
        self._cohorts: dict[bytes, Cohort] = {}
        self._running: dict[bytes, PatchAttempt] = {}
        self._succeeded: dict[bytes, PatchAttempt] = {}
        self._kept_bytes = 0

    @contextmanager
    def joined(self, home_key: bytes, query: bytes) -> Iterator[Cohort]:
        """Register a call, and yield its cohort. `query` identifies everything that its read depends on."""
        cohort = self._cohorts.get(query)
        if cohort is None or cohort.has_begun:
            cohort = self._cohorts[query] = Cohort(before=cohort)
        cohort.members += 1
        self._calls[home_key] += 1
        try:
            yield cohort
        finally:
            cohort.members -= 1
            if not cohort.members:
                cohort.ended.set()
                if self._cohorts.get(query) is cohort:
                    del self._cohorts[query]
            self._calls[home_key] -= 1
            if not self._calls[home_key]:
                del self._calls[home_key]
            if not self._calls:  # any later call reads the new versions itself
                self._succeeded.clear()
                self._kept_bytes = 0

    def count(self, home_key: bytes) -> int:
        """The number of running calls that may want the same records."""
        return self._calls[home_key]

    def after(self, key: bytes, version: int) -> PatchAttempt | None:
        """An attempt that has replaced this version of a record, or else one that may be about to."""
        done = self._succeeded.get(key)
        return done if done is not None and done.version > version else self._running.get(key)

    @contextmanager
    def attempting(self, key: bytes) -> Iterator[None]:
        """Mark a record as being patched. However the attempt ends, the calls that wait for it continue."""
        assert key not in self._running, "a call waits for the attempt of its rival"
        self._running[key] = PatchAttempt()
        try:
            yield
        finally:
            self._running.pop(key).ended.set()

    def succeeded(self, key: bytes, version: int, value: bytes) -> None:
        """Record the result of a patch. Call it within `attempting`."""
        attempt = self._running[key]
        attempt.version = version
        attempt.value = value
        if key in self._succeeded:
            self._forget(key)
        self._succeeded[key] = attempt
        self._kept_bytes += size_of(key, attempt)
        while self._kept_bytes > KEPT_BYTES_MAX:
            self._forget(next(iter(self._succeeded)))

    def _forget(self, key: bytes) -> None:
        self._kept_bytes -= size_of(key, self._succeeded.pop(key))


def size_of(key: bytes, attempt: PatchAttempt) -> int:
    return ENTRY_BYTES + len(key) + len(attempt.value)


class FirstCall(NamedTuple):
    """A checked request, and the values derived from it. `operand` is the operand of its EDIT operation."""

    request: PatchFirstRequest
    wanted: Filter
    operand: bytes
    home_key: bytes
    topology: Topology
    deadline: float
    user: Permissions | None
    warnings: list[str]
    """The warnings of the last query that this call has run itself."""

    @property
    def checksum(self) -> bytes:
        """A digest that identifies the request in its notes. The filter is part of `operand`."""
        request = self.request
        selection = QueryRequest(order_by=request.order_by)
        selection.criteria.prefix = request.criteria.prefix
        selection.criteria.hash_tag = request.criteria.hash_tag
        ttl = b"%d/" % request.edits.new_ttl_ms
        return xxh3_128_digest(xxh3_128_digest(selection.SerializeToString(deterministic=True)) + ttl + self.operand)

    @property
    def query(self) -> bytes:
        """A digest that is equal for the calls that may share a read."""
        request = self.request
        query = PatchFirstRequest(criteria=request.criteria, order_by=request.order_by, skip_locked=request.skip_locked)
        return xxh3_128_digest(query.SerializeToString(deterministic=True)) + self.owner

    @property
    def owner(self) -> bytes:
        return owner_of(self.user)


class FirstPatches:
    """Patches the first record that meets some criteria. `query` answers one page."""

    def __init__(
        self, *, query: Query, submitter: Submitter, pages: KeyPages, limits: Limits, rng: random.Random
    ) -> None:
        self._query = query
        self._submitter = submitter
        self._router = submitter.router
        self._pages = pages
        self._limits = limits
        self._rng = rng
        self._rivals = Rivals()
        self._rounds_s = deque([0.0], maxlen=TIMED_ROUNDS)
        """How long the note and the patch took in the last successful rounds."""

    async def patch(
        self, request: PatchFirstRequest, topology: Topology, deadline: float, user: Permissions | None
    ) -> PatchFirstResponse:
        """Serve one call. Raises the errors of a query and of a patch."""
        call = await self._checked(request, topology, deadline, user)
        await check_patch_names([request.edits])
        if self._router.proposals.is_any_disk_full:
            await self._check_disks(call)
        identity = await self._identity(call)
        notes = Notes(router=self._router, key=call.home_key, request=identity, topology=topology, deadline=deadline)
        try:
            with self._rivals.joined(call.home_key, call.query) as cohort:
                record = await self._run_rounds(call, notes, await self._read_together(call, cohort))
        except InDoubt as error:  # it names one of the commands, which the caller can neither repeat nor resolve
            raise in_doubt(
                error.message, identity.request_id, identity.anchor_ms, call.home_key, cause=error
            ) from error
        header = header_of(partition_of(call.home_key, topology.partitions), topology, notes.log_time_ms)
        return PatchFirstResponse(record=record, header=header, warnings=call.warnings)

    async def _checked(
        self, request: PatchFirstRequest, topology: Topology, deadline: float, user: Permissions | None
    ) -> FirstCall:
        criteria, limits = request.criteria, self._limits
        if not criteria.filter:  # often a variable that was not set
            raise invalid_filter("a patch needs a filter; {} matches all records")
        check_criteria(criteria, limits)
        limits.check_request_id(request.request_id)
        checked_ttl(request.edits.new_ttl_ms)
        wanted = parse_call_filter(criteria.filter)
        operand = requested_edits(request.edits, limits, filter_text=wanted.text)
        return FirstCall(request, wanted, operand, home_key_of(criteria), topology, deadline, user, [])

    async def _check_disks(self, call: FirstCall) -> None:
        """Raise DISK_FULL if the patch of the first match would be refused, before the request stores any note."""
        for key, _ in (await self._first_matches(call))[:1]:
            edit = encode_edit(key, call.operand, None, call.request.edits.new_ttl_ms)
            command = Command(b"", NO_ANCHOR, edit, 1, owner=call.owner, has_patches=True)
            await check_disks(self._router, [(group_of_key(key, call.topology.partitions), command)], call.deadline)

    async def _identity(self, call: FirstCall) -> Command:
        """The request id, the anchor and the owner, which are chosen as for any mutation."""
        request_id, anchor_ms = call.request.request_id, call.request.anchor
        if lacks_anchor(anchor_ms) and request_id:
            home = group_of_key(call.home_key, call.topology.partitions)
            anchor_ms = await first_anchor_ms(self._router, home, request_id, anchor_ms, call.owner, call.deadline)
        elif lacks_anchor(anchor_ms):
            ((anchor_ms, _),) = await self._pages.anchored([call.home_key], call.topology, call.deadline)
        return Command(request_id or self._pages.new_request_id(), anchor_ms, owner=call.owner)

    async def _read_together(self, call: FirstCall, cohort: Cohort) -> list[Candidate]:
        """Return `_first_matches`, which the first member of the cohort to get here reads for all."""
        patience_s = min(GATHERING_S_MAX, (call.deadline - self._router.clock.now()) / 4)
        if cohort.before is not None:
            await wait_at_most(cohort.before.has_read if call.request.skip_locked else cohort.before.ended, patience_s)
        if not cohort.has_begun:
            cohort.has_begun = True
            cohort.before = None
            try:
                cohort.candidates = await self._first_matches(call)
            finally:
                cohort.has_read.set()
        await wait_at_most(cohort.has_read, (call.deadline - self._router.clock.now()) / 2)
        return await self._first_matches(call) if cohort.candidates is None else cohort.candidates

    async def _run_rounds(self, call: FirstCall, notes: Notes, found: list[Candidate]) -> kv_pb2.Record | None:
        for round_ in range(ROUNDS_MAX):
            candidate = await self._free_candidate(call, await self._after_loss(call, round_) if round_ else found)
            started = self._router.clock.now()
            with nullcontext() if candidate is None else self._rivals.attempting(candidate.key):
                # Even None is noted: else an attempt whose caller has given up could still take a record.
                own = None if candidate is None else await self._choice_of(call, candidate)
                if (choice := (await notes.agree(round_, Note(call.checksum, own))).choice) is None:
                    return None
                if (record := await self._patched(call, choice)) is not None:
                    if choice == own:
                        self._rivals.succeeded(record.key, record.version, record.value)
                        self._rounds_s.append(self._router.clock.now() - started)
                    return record
        message = f"nothing was changed: {ROUNDS_MAX} times, another write has changed the first match before this one"
        raise error_for(Reason.CONDITION_NOT_MET, message)

    async def _after_loss(self, call: FirstCall, losses: int) -> list[Candidate]:
        """The candidates of a further round. Calls at different gateways can only avoid each other by chance."""
        if not call.request.skip_locked:
            return await self._first_matches(call)
        candidates = await self._first_matches(call, factor=2**losses)
        self._rng.shuffle(candidates)
        return candidates

    async def _free_candidate(self, call: FirstCall, candidates: list[Candidate]) -> Candidate | None:
        """The first match, once no other call here is patching it. Skips only records that no longer match.

        With `skip_locked` it skips every record that has a rival, and waits only if all of them have one.
        """
        while candidates:
            if call.request.skip_locked:
                for candidate in candidates:
                    if self._rivals.after(*candidate) is None:
                        return candidate
            for key, found_version in candidates:
                version = found_version
                while (rival := self._rivals.after(key, version)) is not None:
                    await self._wait_for(rival, call.deadline)
                    is_gone = rival.version > version and not await self._still_matches(call, rival)
                    if is_gone or call.request.order_by or not rival.version:
                        break
                    version = max(version, rival.version)
                else:
                    return Candidate(key, version)  # no rival has replaced this version, or is about to
                if not is_gone:
                    break  # it may have another place now, or be changed through another gateway
            candidates = await self._first_matches(call)
        return None

    async def _still_matches(self, call: FirstCall, rival: PatchAttempt) -> bool:
        return await filter_in_time(call.wanted.matches_sliced(rival.value), call.deadline - self._router.clock.now())

    async def _wait_for(self, rival: PatchAttempt, deadline: float) -> None:
        """Wait until a rival's attempt ends. Raises Overloaded if too little time would be left."""
        reserved_s = min(RESERVED_ROUNDS * median_low(self._rounds_s), RESERVED_S_MAX)
        if not await wait_at_most(rival.ended, deadline - reserved_s - self._router.clock.now()):
            message = "other calls were still patching the first matches; nothing was applied"
            raise Overloaded(Reason.OVERLOADED, message, {"retry_after_ms": "50"})

    async def _first_matches(self, call: FirstCall, factor: int = 1) -> list[Candidate]:
        """The first matches in order, enough for all rivals. Empty only if no record has matched throughout."""
        candidates_max = SKIPPING_CANDIDATES_MAX if call.request.skip_locked else CANDIDATES_MAX
        # One and a half candidates for each running call, including this one.
        calls = max(1, self._rivals.count(call.home_key))
        limit = min(3 * calls // 2 * factor, candidates_max, self._limits.page_items_max)
        while True:
            query = QueryRequest(criteria=call.request.criteria, order_by=call.request.order_by, limit=limit)
            if (page := await self._page_with_matches(call, query)).records:
                call.warnings[:] = page.warnings
                return [Candidate(each.key, each.version) for each in page.records]
            # A read sees each partition at one moment. Between two, a record can move behind the position.
            if not (query.page_token or page.inexact) or not await self._has_match(call):
                return []

    async def _has_match(self, call: FirstCall) -> bool:
        """Whether any record matches, checked by a key walk, which a moving record can't evade."""
        walk = QueryRequest(criteria=call.request.criteria, limit=1, walk=True)
        walk.criteria.allow_scan = True  # the query may have read a whole index, which serves only with its order
        return bool((await self._page_with_matches(call, walk)).walked.keys)

    async def _page_with_matches(self, call: FirstCall, query: QueryRequest) -> QueryResponse:
        """The first page that has matches, or else the last page. `query` is left with that page's token."""
        while True:
            if self._router.clock.now() >= call.deadline:
                raise error_for(Reason.TIMED_OUT, "the first match was not found in time; nothing was applied")
            try:
                page = await self._query(query, call.topology, call.deadline, call.user)
            except Incomplete as error:  # of a mutation, that would say that a part is applied
                raise error_for(Reason.NO_QUORUM, f"{error.message}; nothing was applied", error.details) from error
            if page.records or page.walked.keys or not page.next_page_token:
                return page
            query.page_token = page.next_page_token

    async def _choice_of(self, call: FirstCall, candidate: Candidate) -> RecordChoice:
        """Choose a candidate. With an order its version is fixed, because a changed record may no longer be first."""
        ((anchor_ms, key),) = await self._pages.anchored([candidate.key], call.topology, call.deadline)
        return RecordChoice(
            key, candidate.version if call.request.order_by else 0, self._pages.new_request_id(), anchor_ms
        )

    async def _patched(self, call: FirstCall, choice: RecordChoice) -> kv_pb2.Record | None:
        """Patch the record and return it; None if another write came first. A transaction's outcome keeps it."""
        key = choice.key
        condition = Condition(ConditionKind.VERSION, choice.version) if choice.version else None
        steps = [encode_edit(key, call.operand, condition, call.request.edits.new_ttl_ms), encode_operation(READ, key)]
        operations = encode_transaction(key, (), steps, ())
        command = Command(choice.request_id, choice.anchor_ms, operations, 1, owner=call.owner, has_patches=True)
        group = group_of_key(key, call.topology.partitions)
        try:
            applied = await self._submitter.submit(group, command, call.deadline)
            outcome = applied_outcome(applied, changes=None)
        except RingholdError as failure:
            raise error_for(failure.reason, failure.message, details_of(failure)) from failure
        if has_lost(outcome):
            return None
        if outcome.results and outcome.results[-1].refusal:
            error = refusal_of(outcome.results[-1], applied.log_time_ms, call.user)
            message = f"the first match, {format_key(key)}, refuses the patch: {error.message}"
            raise error_for(error.reason, message, {**details_of(error), "key": key.hex()})
        try:
            _, read = outcome.results
            fill_record(record := kv_pb2.Record(), key, decode_row(read.row or b""))
        except ValueError as problem:
            raise unreadable("the outcome of the command", problem) from problem
        return record


async def wait_at_most(event: asyncio.Event, seconds: float) -> bool:
    """Returns whether the event is set."""
    if not event.is_set():
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await event.wait()
    return event.is_set()


def details_of(error: RingholdError) -> dict[str, str]:
    """An error's details without the log time, which a client would take for that of the home partition."""
    return {name: each for name, each in error.details.items() if name != "log_time_ms"}
