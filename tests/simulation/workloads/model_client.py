"""Clients that use all operations on a record with a few keys. `record_model.py` checks what they have seen."""

import random
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from math import inf
from typing import Any, TypeAlias

from ringhold import (
    Compare,
    ConditionNotMet,
    Delete,
    Get,
    Incomplete,
    Increment,
    InDoubt,
    KeyNotFound,
    Operation,
    RingholdError,
    Set,
    Touch,
    WithPrevious,
)
from ringhold.api.client._core.calls import Call
from ringhold.api.client._core.wire import resolve_request
from ringhold.api.client.operations import Conditional, Mutation, branch_of, comparison_of
from ringhold.api.client.results import Record, TransactionResult
from ringhold.api.proto.ringhold.v1.kv_pb2 import DeleteRangeRequest, TransactRequest

from ..checkers.record_model import (
    Checked,
    Deleted,
    Found,
    Incremented,
    KeyOperation,
    Question,
    Step,
    Stored,
    Touched,
)
from ..world.clocks import APART_MAX
from ..world.rpc import ClientNetwork
from ..world.simulator import Simulator
from .workload import WorkloadClient, WorkloadSettings, has_reason

PREFIX = b"{m}"
KEYS = (PREFIX + b"1", PREFIX + b"2", PREFIX + b"3")
"""They are in one partition, so that a transaction may have all of them."""

CLIENTS = 3
TTLS_S = (None, None, 0.05, 0.3, 2.0)
TIMEOUT_S = 1.0
ROUNDING_S = 0.002

KeyHistories: TypeAlias = dict[bytes, list[KeyOperation]]
MakeCall: TypeAlias = Callable[[bytes | None, int | None], Call[Any]]
"""Makes the call of a mutation, given its request_id and anchor."""


def found(record: Record | None) -> Found:
    return Found(record.version, record.value, record.ttl_s is not None) if record else Found(0)


def checked(condition: Conditional | Compare) -> list[Checked]:
    """The step of a condition that is met; none if there is no condition."""
    match condition:
        case Conditional(if_version=int(version)) | Compare(version=int(version)):
            return [Checked(Question.HAS_VERSION, True, version)]
        case Conditional(if_present=True) | Compare(exists=True):
            return [Checked(Question.EXISTS, True)]
        case Conditional(if_absent=True) | Compare(exists=False):
            return [Checked(Question.EXISTS, False)]
        case Compare(value=bytes(value)):
            return [Checked(Question.HAS_VALUE, True, value)]
    return []


def not_met(condition: Conditional | Compare) -> list[Checked]:
    return [replace(each, holds=not each.holds) for each in checked(condition)]


def steps_of(operation: Operation, result: Any, invoked: float) -> list[Step]:
    """The steps of an operation that was not refused. `result` is that of the client, or InDoubt."""
    is_known = not isinstance(result, InDoubt)
    if isinstance(operation, Get):
        return [found(result)] if is_known else []
    steps: list[Step] = [*checked(operation)]
    if isinstance(result, WithPrevious):
        steps.append(found(result.previous))
        result = result.result
    number = result if is_known else None
    ttl_s = getattr(operation, "ttl", None)
    expires_at = inf if ttl_s is None else invoked + ttl_s / APART_MAX - ROUNDING_S
    match operation:
        case Set(value=value, keep_ttl=keep_ttl):
            assert isinstance(value, bytes)
            return [*steps, Stored(value, expires_at, number, keep_ttl)]
        case Delete():
            return [*steps, Deleted(number)]
        case Increment(by=by):
            return [*steps, Incremented(by, number, expires_at)]
        case Touch():
            return [*steps, Touched(expires_at, number)]


def steps_of_refusal(operation: Conditional, error: RingholdError) -> list[Step]:
    """What a refusal says about the record; nothing if the error is no refusal."""
    if isinstance(error, ConditionNotMet):
        return [Found(error.current_version), *not_met(operation)]
    if isinstance(error, KeyNotFound):
        return [*checked(operation), Found(0)]
    return [*checked(operation), Checked(Question.IS_TEXT, True)] if error.reason == "NOT_A_NUMBER" else []


def project(key: bytes, when: Sequence[Step], branch: Sequence[Operation], outcome: Any, invoked: float) -> list[Step]:
    """The steps of a branch of a transaction on one key."""
    results = outcome.results if isinstance(outcome, TransactionResult) else [outcome] * len(branch)
    own = [(each, result) for each, result in zip(branch, results, strict=True) if each.key == key]
    return [*when, *(step for each, result in own for step in steps_of(each, result, invoked))]


class ModelClient(WorkloadClient):
    """All of these clients have the same clock. Unlike the loop's time, it counts suspensions, as TTLs do."""

    def __init__(self, name: str, simulator: Simulator, rng: random.Random, histories: KeyHistories) -> None:
        first, network = simulator.clients[0], ClientNetwork(simulator._client_network)
        super().__init__(name, first.endpoints, network, first._call_clock, rng, simulator.history, simulator.trace)
        self._histories = histories
        self._versions = dict.fromkeys(KEYS, 1)
        self._values = dict.fromkeys(KEYS, b"0")
        """What this client has read last."""
        self._kinds = {self._get: 6, self._mutate_one: 12, self._transact: 4, self._delete_range: 1}

    def _record(self, key: bytes, steps: Sequence[Step], invoked: float, **doubt: Any) -> None:
        if steps or doubt:
            self._histories[key].append(KeyOperation(tuple(steps), invoked, self._call_clock(), **doubt))
            self._trace.count("modelled operation of unknown outcome" if doubt else "modelled operation")

    async def run(self, settings: WorkloadSettings, until: Callable[[], bool]) -> None:
        """Its timeout is too short for a change of leaders, so it may fail in any phase."""
        await super().run(WorkloadSettings(settings.pause_s, TIMEOUT_S, may_fail=True), until)

    async def read_all(self) -> None:
        self._settings = WorkloadSettings(0.1, 10.0, may_fail=False)
        for key in KEYS:
            await self._read(key)

    async def _get(self) -> None:
        await self._read(self._rng.choice(KEYS))

    async def _read(self, key: bytes) -> None:
        invoked = self._call_clock()
        outcome = await self._outcome(key, self._core.get(key, self._settings.timeout_s))
        if isinstance(outcome, Record):
            self._versions[key], self._values[key] = outcome.version, outcome.value
        if isinstance(outcome, Record | KeyNotFound):
            self._record(key, [found(outcome if isinstance(outcome, Record) else None)], invoked)
        else:
            self._check_failure(outcome)

    def _new_operation(self, key: bytes) -> Set | Delete | Increment:
        """Few values, so that comparisons of them hold. One is not a number."""
        rng, ttl = self._rng, self._rng.choice(TTLS_S)
        stored = Set(key, rng.choice([b"0", b"10", b"20", b"30", b"text"]), ttl=ttl, keep_ttl=rng.random() < 0.3)
        choices: list[Set | Delete | Increment] = [stored, Delete(key), Increment(key, rng.randint(-3, 9), ttl=ttl)]
        return rng.choices(choices, weights=[5, 1, 4])[0]

    async def _mutate_one(self) -> None:
        rng, key, invoked = self._rng, self._rng.choice(KEYS), self._call_clock()
        conditions: list[dict[str, Any]] = [{}, {}, {"if_present": True}, {"if_version": self._versions[key]}]
        operation = Touch(key, rng.choice(TTLS_S)) if rng.random() < 0.2 else self._new_operation(key)
        condition = rng.choice([*conditions, *[{"if_absent": True}] * isinstance(operation, Set | Increment)])
        operation = replace(operation, **condition)
        returns_previous = not isinstance(operation, Touch) and rng.random() < 0.3
        outcome = await self._settle(key, partial(self._call, operation, returns_previous))
        if isinstance(outcome, InDoubt):
            self._record(key, steps_of(operation, outcome, invoked), invoked, certain=False)
        elif not isinstance(outcome, RingholdError):
            self._record(key, steps_of(operation, outcome, invoked), invoked)
        elif steps := steps_of_refusal(operation, outcome):
            self._versions[key] = getattr(outcome, "current_version", 0) or self._versions[key]
            self._record(key, steps, invoked)
        else:
            self._check_failure(outcome)

    def _call(
        self, operation: Mutation, returns_previous: bool, request_id: bytes | None, anchor: int | None
    ) -> Call[Any]:
        return self._core.mutate(replace(operation, request_id=request_id, anchor=anchor), TIMEOUT_S, returns_previous)

    async def _settle(self, subject: bytes, make: MakeCall) -> Any:
        """The outcome of a mutation. If it is InDoubt, the mutation was applied by now or never will be.

        That keeps the search short. The client may retry. Resolve ends the doubt, but its answer is not used.
        """
        doubt = await self._outcome(subject, make(None, None))
        if not isinstance(doubt, InDoubt):
            return doubt
        if self._rng.random() < 0.5:
            again = await self._outcome(subject, make(doubt.request_id, doubt.anchor))
            if not isinstance(again, RingholdError) or isinstance(again, ConditionNotMet | KeyNotFound):
                return again
        while True:
            answer = await self._outcome(
                subject, self._core.resolve(resolve_request(doubt, None, None, None), TIMEOUT_S)
            )
            if not isinstance(answer, RingholdError):
                return doubt
            self._check_failure(answer)

    async def _transact(self) -> None:
        """One comparison, so that it is known which key has failed it."""
        rng, key, invoked = self._rng, self._rng.choice(KEYS), self._call_clock()
        compare = rng.choice(
            [
                Compare(key, exists=rng.random() < 0.7),
                Compare(key, version=self._versions[key]),
                Compare(key, value=self._values[key]),
            ]
        )
        then, otherwise = (
            [Get(each) if rng.random() < 0.3 else self._new_operation(each) for each in rng.choices(KEYS, k=count)]
            for count in (3, 2)
        )
        parts = TransactRequest(when=[comparison_of(compare)], then=branch_of(then), otherwise=branch_of(otherwise))
        outcome = await self._settle(key, lambda id_, anchor: self._core.transact(parts, id_, anchor, TIMEOUT_S))
        for each in KEYS:
            met, failed = (checked(compare), not_met(compare)) if each == key else ([], [])
            if isinstance(outcome, TransactionResult):
                when, branch = (met, then) if outcome.succeeded else (failed, otherwise)
                self._record(each, project(each, when, branch, outcome, invoked), invoked)
            elif isinstance(outcome, InDoubt):
                other = tuple(project(each, failed, otherwise, outcome, invoked))
                self._record(each, project(each, met, then, outcome, invoked), invoked, certain=False, otherwise=other)
        if isinstance(outcome, RingholdError) and outcome.reason != "NOT_A_NUMBER":  # which changes nothing
            self._check_failure(outcome, InDoubt)

    async def _delete_range(self) -> None:
        """Repeat each page until it is answered. Each key is then deleted once, at some time during the calls."""
        start, invoked, count = self._rng.choice(KEYS), self._call_clock(), 0
        request = DeleteRangeRequest(range={"start": start, "end": PREFIX + b"9"})
        while True:
            page = await self._outcome(start, self._core.bulk_read(request, TIMEOUT_S))
            if has_reason(page, "REQUEST_EXPIRED"):  # a suspended machine has advanced the log time
                break
            if isinstance(page, RingholdError):
                self._check_failure(page, Incomplete)
                continue
            count, request.page_token = count + page.count, page.next_page_token
            if not request.page_token:
                break
        for key in KEYS[KEYS.index(start) :]:
            if request.page_token:
                self._record(key, [Deleted()], invoked, certain=False)
            else:
                self._record(key, [Deleted(None if count else 0)], invoked)
