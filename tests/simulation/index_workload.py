"""Clients that write JSON records, query declared indexes, and create and drop them. Each answer is checked at once."""

import asyncio
import json
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import product
from math import inf
from typing import Any

from ringhold import (
    AnyOf,
    Between,
    Delete,
    Incomplete,
    InDoubt,
    KeyNotFound,
    Patch,
    RingholdError,
    Set,
    Touch,
    decode_index_value,
)
from ringhold.api.client._core.calls import Call
from ringhold.api.client._core.declared_indexes import create_request
from ringhold.api.client._core.pages import Pages
from ringhold.api.client._core.wire import query_request
from ringhold.api.client.operations import branch_of
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.api.selections import require_select
from ringhold.node.statemachine.catalog import READY

from .index_checker import (
    KEYS,
    Expected,
    IndexQuery,
    Selection,
    agreed_meanings,
    check_counts,
    check_matches,
    expected_matches,
    is_steady,
)
from .index_ledger import GROUPS, Ledger, Meanings, RecordState, Write, group_of, must_be_refused
from .index_model import Definition, entries_under
from .rpc import ClientNetwork
from .simulator import Simulator
from .stale_reads import staleness_bound
from .workload import PAGES_MAX, WorkloadClient, has_reason, resume_position

NAMES = ("first", "second", "contested")
CONTESTED = NAMES[-1]
"""Writers also use this name for explicit entries."""

DEFINITIONS = tuple(
    Definition(prefix, fields)
    for prefix in (b"", b"order/")
    for fields in (
        ("city",),
        ("address.zip",),
        ("tags",),
        ("items.sku",),
        ("city", "n"),
        ("tags", "day:date"),
        ("address.zip", "items.sku", "n"),
    )
)
TEXTS = ("", "a", "a\0", "b", "ü")
"""The values of all first fields, so that every query selects something under every definition."""

UNINDEXABLE = (
    {"city": {"name": "a"}},
    {"tags": ["a", {}]},
    {"day": "soon"},
    {"address": {"zip": {}}},
    {"items": [{"sku": "a"}, {"sku": {}}]},
)
UNINDEXABLE_CHANCE = 0.03
EXPLICIT_CHANCE = 0.02
PATCH_CHANCE = 0.4
TTL_CHANCE = 0.1
TTLS_S = (0.05, 0.5, 3.0)
BATCH_MAX = 6
"""The client sends a batch of this size whole."""

REFUSALS = ("RECORD_NOT_INDEXABLE", "RECORD_NOT_PATCHABLE", "KEY_NOT_FOUND")
"""They are outcomes, so a retry gets them too."""

RETRIES_KEPT_MAX = 30
RACERS = 12
RACE_S = 0.05
"""So many writes begin within this time after a change of the catalog is requested."""


@dataclass
class Request:
    """Writes under one request id. `call` takes that id and the anchor."""

    writes: Sequence[Write]
    call: Callable[[bytes | None, int | None], Call[Any]]
    request_id: bytes | None = None
    anchor: int | None = None


class IndexClient(WorkloadClient):
    """Writes and queries."""

    def __init__(self, name: str, simulator: Simulator, ledger: Ledger) -> None:
        first, network = simulator.clients[0], ClientNetwork(simulator._client_network)
        rng: random.Random = simulator._derived_rng()
        super().__init__(name, first.endpoints, network, first._call_clock, rng, simulator.history, simulator.trace)
        self._ledger = ledger
        self._requests: list[Request] = []
        self._kinds = {
            self._write_one: 60,
            self._write_batch: 12,
            self._write_transaction: 12,
            self.contend: 4,
            self._retry: 24,
            self._delete: 6,
            self._touch: 3,
            self._find: 36,
            self._count_by_value: 10,
            self._delete_some: 3,
        }

    def _report(self, subject: object, problems: Iterable[str]) -> None:
        for problem in problems:
            self._history.add_violation(f"{self.name} at {self._now:.3f}, {subject}: {problem}")

    # Writes.

    def _fields(self) -> dict[str, Any]:
        """Some fields, which every definition can take."""
        rng = self._rng
        fields = {
            "city": rng.choice([*TEXTS, *TEXTS, 7, None]),
            "address": {"zip": rng.choice([*TEXTS, None])},
            "tags": rng.choices(TEXTS, k=rng.randint(0, 3)),
            "items": [{"sku": rng.choice([*TEXTS, None])} for _ in range(rng.randint(0, 2))],
            "day": f"2024-02-{rng.randint(27, 29)}",
        }
        return {name: value for name, value in fields.items() if rng.random() < 0.85}

    def _new_write(self, key: bytes, **parts: Any) -> Write:
        self._ledger.writes.append(write := Write(key, self._now, **parts))
        return write

    def _set_of(self, key: bytes, fields: dict[str, Any] | None, **indexes: str) -> tuple[Write, Set]:
        """Without fields, the value is no JSON object."""
        mark = f"#{len(self._ledger.writes)}"
        value = mark.encode() if fields is None else json.dumps({"write": mark, **fields}).encode()
        explicit = frozenset((name, text.encode()) for name, text in indexes.items())
        return self._new_write(key, value=value, explicit=explicit), Set(key, value, indexes)

    def _patch_of(self, key: bytes, fields: dict[str, Any]) -> tuple[Write, Patch]:
        changes, upsert = {**fields, "write": f"#{len(self._ledger.writes)}"}, self._rng.random() < 0.5
        return self._new_write(key, changes=changes, upsert=upsert), Patch(key, changes, add={"n": 1}, upsert=upsert)

    def _random_write(self, key: bytes, explicit_chance: float = EXPLICIT_CHANCE) -> tuple[Write, Set | Patch]:
        rng, fields = self._rng, self._fields()
        if rng.random() < UNINDEXABLE_CHANCE:
            fields |= rng.choice(UNINDEXABLE)
        if rng.random() < PATCH_CHANCE:
            return self._patch_of(key, {name: value for name, value in fields.items() if rng.random() < 0.4})
        chances = {CONTESTED: explicit_chance, "plain": 0.3}
        indexes = {name: rng.choice(TEXTS) for name, chance in chances.items() if rng.random() < chance}
        write, operation = self._set_of(key, fields if rng.random() < 0.95 else None, **indexes)
        return write, replace(operation, ttl=rng.choice(TTLS_S)) if rng.random() < TTL_CHANCE else operation

    async def _write_one(self, explicit_chance: float = EXPLICIT_CHANCE) -> None:
        await self._send_one(*self._random_write(self._rng.choice(KEYS), explicit_chance))

    async def _send_one(self, write: Write, operation: Any) -> None:
        def call(request_id: bytes | None, anchor: int | None) -> Call[Any]:
            return self._core.mutate(replace(operation, request_id=request_id, anchor=anchor), self._settings.timeout_s)

        await self._send_request(Request([write], call))

    async def _write_transaction(self) -> None:
        group = group_of(self._rng.choice(KEYS))
        keys = self._rng.sample([key for key in KEYS if group_of(key) == group], 2)
        writes, operations = zip(*map(self._random_write, keys), strict=True)
        parts = kv_pb2.TransactRequest(then=branch_of(operations))
        call = partial(self._core.transact, parts, timeout=self._settings.timeout_s)
        await self._send_request(Request(writes, call))

    async def _write_batch(self) -> None:
        """A key may be in it twice."""
        keys = self._rng.choices(self._rng.sample(KEYS, BATCH_MAX), k=self._rng.randint(2, BATCH_MAX))
        await self._send_batch([self._random_write(key) for key in keys])

    async def _send_batch(self, writes: Sequence[tuple[Write, Any]]) -> None:
        (call,) = self._core.batch([operation for _, operation in writes], None, self._settings.timeout_s).calls
        outcome = await self._outcome(b"batch", call)
        outcomes = [outcome] * len(writes) if isinstance(outcome, RingholdError) else outcome
        versions: dict[bytes, int] = {}
        for (write, _), one in zip(writes, outcomes, strict=True):
            self._check_outcome([write], one, is_retry=False)
            if not isinstance(one, RingholdError):
                if write.version < versions.get(write.key, 0):
                    self._report(write, ["it has overtaken an earlier write of its batch"])
                versions[write.key] = write.version

    async def _retry(self) -> None:
        """The request is the same, but the catalog may be another one by now."""
        if self._requests:
            await self._send_request(self._rng.choice(self._requests))

    async def _send_request(self, request: Request) -> None:
        call, is_retry = request.call(request.request_id, request.anchor), request.request_id is not None
        outcome = await self._outcome(request.writes[0].key, call)
        self._check_outcome(request.writes, outcome, is_retry=is_retry)
        has_outcome = not isinstance(outcome, RingholdError) or outcome.reason in REFUSALS
        if not is_retry and call._retries.anchor and (has_outcome or isinstance(outcome, InDoubt)):
            request.request_id, request.anchor = call._retries.request_id, call._retries.anchor
            self._requests = [*self._requests[1 - RETRIES_KEPT_MAX :], request]

    def _check_outcome(self, writes: Sequence[Write], outcome: Any, *, is_retry: bool) -> None:
        """The writes are applied together or not at all."""
        if not isinstance(outcome, RingholdError):
            versions = [getattr(each, "version", each) for each in getattr(outcome, "results", [outcome])]
            if versions != [write.version for write in writes]:
                self._report(writes, [f"the answer is {outcome!r}"])
            self._trace.count("retry answered" if is_retry else "write acknowledged")
            return
        if outcome.reason in REFUSALS:
            self._trace.count(f"write: {outcome.reason}")
            if not any(outcome.reason in self._possible_refusals(write) for write in writes):
                self._report(writes, [f"nothing explains the refusal: {outcome!r}"])
        elif is_retry and has_reason(outcome, "REQUEST_EXPIRED"):
            return
        else:
            self._check_failure(outcome, InDoubt)
            if is_retry or isinstance(outcome, InDoubt):
                return
        for write in writes:
            write.has_failed = True
            if write.version:
                self._report(write, [f"it was applied, but the answer is {outcome!r}"])

    def _possible_refusals(self, write: Write) -> Iterator[str]:
        """The reasons that the record and the catalog have given since the first attempt."""
        values = [write.value]
        if write.value is None:
            states = self._ledger.records_since(write.key, write.invoked)
            bases = [state.value for state in states] + [None] * any(state.may_expire for state in states)
            values = [json.dumps(result).encode() for result in map(write.patched, bases) if result is not None]
            yield from (
                "RECORD_NOT_PATCHABLE" if each else "KEY_NOT_FOUND" for each in bases if not write.patched(each)
            )
        for catalog, value in product(self._ledger.catalogs_since(group_of(write.key), write.invoked), values):
            if must_be_refused(catalog, write.key, RecordState(value, explicit=write.explicit)):
                yield "RECORD_NOT_INDEXABLE"

    async def contend(self, key: bytes | None = None) -> None:
        """Patch one record several times at once, among Sets that the leader may not have foreseen."""
        key = key or self._rng.choice(KEYS)

        async def send(make: Callable[[bytes, dict[str, Any]], tuple[Write, Any]], after_s: float) -> None:
            await asyncio.sleep(after_s)
            await self._send_one(*make(key, {"city": self._rng.choice(TEXTS)}))

        writers = [self._set_of, self._set_of, *[self._patch_of] * 3]
        await asyncio.gather(*(send(make, place / 2000) for place, make in enumerate(writers)))

    async def _delete(self) -> None:
        key = self._rng.choice(KEYS)
        self._ledger.deletions.append(deletion := lambda deleted, _: deleted == key)
        outcome = await self._outcome(key, self._core.mutate(Delete(key), self._settings.timeout_s))
        if isinstance(outcome, RingholdError):
            self._check_failure(outcome, InDoubt)
        if not isinstance(outcome, InDoubt):
            self._ledger.deletions.remove(deletion)

    async def _touch(self) -> None:
        touch = Touch(self._rng.choice(KEYS), self._rng.choice([None, *TTLS_S]))
        outcome = await self._outcome(touch.key, self._core.mutate(touch, self._settings.timeout_s))
        if isinstance(outcome, RingholdError) and not isinstance(outcome, KeyNotFound):
            self._check_failure(outcome, InDoubt)

    # Queries.

    def _random_query(self) -> IndexQuery:
        rng = self._rng
        name, other = rng.sample(NAMES, 2)
        start, end = sorted(rng.sample(TEXTS, 2))
        first = rng.choice(
            [Selection(name), Selection(name, (start,)), Selection(name, (end, start)), Selection(name, (), start, end)]
        )
        where = [Selection(rng.choice([other, "plain"]), (rng.choice(TEXTS),))] if rng.random() < 0.2 else []
        return IndexQuery((first, *where), rng.random() < 0.4)

    async def _find(self) -> None:
        consistency = "stale" if self._rng.random() < 0.15 else "linearizable"
        await self.find(self._random_query(), self._rng.choice([4, 12, 200]), consistency)

    async def find(self, query: IndexQuery, page_size: int, consistency: str = "linearizable") -> None:
        """All pages must be right under one meaning of the names."""
        flags = {"descending": query.descending, "with_records": self._rng.random() < 0.3}
        pages = Pages(query=request_of(query), page_size=page_size, consistency=consistency, **flags)
        began, left = self._now if consistency == "linearizable" else -inf, None
        for _ in range(PAGES_MAX):
            after, invoked, pages.behind_ms = resume_position(pages), self._now, 0
            if (call := self._core.page(pages, self._settings.timeout_s)) is None:
                return
            matches = await self._outcome(query.selections[0].name.encode(), call)
            if isinstance(matches, RingholdError):
                self._check_query_failure(query, matches, began)
                return
            as_of = invoked if consistency == "linearizable" else staleness_bound(invoked, self._staleness_s(pages))
            check = partial(check_matches, query, matches=matches, after=after, until=resume_position(pages))
            if not (left := self._right_meanings(query, as_of, check, left)):
                return
            is_declared = left[0][query.selections[0].name].definition is not None
            self._trace.count("matches of declared indexes", len(matches) * is_declared)
            if self._rng.random() < 0.2:
                await asyncio.sleep(self._rng.expovariate(1 / self._settings.pause_s))
        self._report(query, [f"it has more than {PAGES_MAX} pages"])

    def _right_meanings(
        self, query: IndexQuery, as_of: float, check: Callable[[Expected], Iterable[str]], among: Any = None
    ) -> list[Meanings]:
        """Those under which an answer is right. Reports a violation if there is none."""
        agreed = [each for each in agreed_meanings(self._ledger, query, as_of) if among is None or each in among]
        problems = [list(check(expected_matches(self._ledger, query, each, as_of))) for each in agreed]
        right = [each for each, wrong in zip(agreed, problems, strict=True) if not wrong]
        if not right:
            self._report((query, agreed), min(problems, key=len, default=["it is answered by no ready index"]))
        return right

    def _check_query_failure(self, query: IndexQuery, error: RingholdError, began: float) -> None:
        if error.reason not in ("INDEX_NOT_READY", "BAD_PAGE_TOKEN"):
            self._check_failure(error, Incomplete)
            return
        self._trace.count(f"query: {error.reason}")
        if is_steady(self._ledger, query, began):
            self._report(query, [f"its indexes are ready, but the answer is {error!r}"])

    async def _count_by_value(self) -> None:
        """A query for one value would count by the next field."""
        query = self._random_query()
        query = IndexQuery((query.selections[0]._replace(texts=()), *query.selections[1:]))
        request, began, counts = request_of(query), self._now, Counter()
        require_select(request)
        request.count_by_value = True
        while True:
            page = await self._outcome(b"count", self._core.bulk_read(request, self._settings.timeout_s))
            if isinstance(page, RingholdError):
                self._check_query_failure(query, page, began)
                return
            for each in page.value_counts:
                counts[decode_index_value(each.value)] += each.count
            request.page_token = page.next_page_token
            if not request.page_token:
                break
        self._trace.count("counted by value", counts.total())
        self._right_meanings(query, began, partial(check_counts, counts=counts))

    async def _delete_some(self) -> None:
        selection = Selection(self._rng.choice(NAMES), (self._rng.choice(TEXTS),))
        await self.delete_matches(selection, partial(asyncio.sleep, self._rng.uniform(0, 1)))

    async def delete_matches(self, selection: Selection, between_pages: Callable[[], Awaitable[None]]) -> None:
        """It deletes only records that match at that moment, and all that have matched since it began."""
        ledger, began = self._ledger, self._now

        def is_match(key: bytes, state: RecordState) -> bool:
            meanings = ledger.meanings_since(group_of(key), selection.name, began)
            return any(selection.entries(meaning, key, state) for meaning in meanings)

        ledger.deletions.append(is_match)
        query = IndexQuery((selection,))
        request = kv_pb2.DeleteMatchesRequest(query=request_of(query))
        require_select(request.query)
        while True:
            page = await self._outcome(b"delete", self._core.bulk_read(request, self._settings.timeout_s))
            if isinstance(page, RingholdError):
                if not has_reason(page, "REQUEST_EXPIRED"):
                    self._check_query_failure(query, page, began)
                if isinstance(page, Incomplete):
                    continue
                return
            self._trace.count("deleted by query", page.count)
            request.page_token = page.next_page_token
            if not request.page_token:
                break
            await between_pages()
        ledger.deletions.remove(is_match)
        if is_steady(ledger, query, began):
            self._right_meanings(query, began, lambda found: (f"{pair} is not deleted" for pair in found.certain))


class IndexAdministrator(IndexClient):
    """Creates, repairs and drops indexes, while its own writes race with that."""

    def __init__(self, name: str, simulator: Simulator, ledger: Ledger) -> None:
        super().__init__(name, simulator, ledger)
        self._kinds = {self._administer: 1}

    async def _administer(self) -> None:
        await asyncio.sleep(self._rng.uniform(0, 1))
        if (indexes := await self.list_indexes()) is None:
            return
        name, chance = self._rng.choice(NAMES), self._rng.random()
        index = indexes.get(name)
        if index is None or chance < 0.1:
            definition = self._rng.choice(DEFINITIONS)
            if name == CONTESTED:
                await self.repair(name, definition)
            if self._rng.random() < 0.3:
                await self._send_batch([self._set_of(self._rng.choice(KEYS), each) for each in UNINDEXABLE])
            await self._race(name, self.create(name, definition))
        elif index.state == indexes_pb2.INDEX_STATE_FAILED and chance < 0.8:
            self._trace.count("failed build tried again")
            await self.repair(name, definition_in(index))
            await self._race(name, self.create(name, definition_in(index)))
        elif chance > (0.85 if index.state == indexes_pb2.INDEX_STATE_BUILDING else 0.55):
            await self._race(name, self.drop(name))

    async def _race(self, name: str, change: Any) -> None:
        async def write() -> None:
            await asyncio.sleep(self._rng.uniform(0, RACE_S))
            await self._write_one(0.1 if name == CONTESTED else 0)

        await asyncio.gather(change, *(write() for _ in range(RACERS)))

    async def fill(self) -> None:
        for start in range(0, len(KEYS), BATCH_MAX):
            await self._send_batch([self._set_of(key, self._fields()) for key in KEYS[start : start + BATCH_MAX]])

    async def set(self, key: bytes, after_s: float = 0, **fields: Any) -> None:
        """Set a record with these fields and random others."""
        await asyncio.sleep(after_s)
        await self._send_one(*self._set_of(key, self._fields() | fields))

    async def retry_all(self) -> None:
        for request in self._requests:
            await self._send_request(request)

    async def repair(self, name: str, definition: Definition) -> None:
        """Replace the records that keep an index from being built."""
        for key in KEYS:
            state = self._ledger.record_at(key, inf)
            if entries_under(definition, key, state.value) is None or name in dict(state.explicit):
                await self.set(key)

    async def list_indexes(self) -> dict[str, indexes_pb2.DeclaredIndex] | None:
        began, request = self._now, indexes_pb2.ListDefinitionsRequest()
        answer = await self._outcome(b"list", self._core.bulk_read(request, self._settings.timeout_s))
        if isinstance(answer, RingholdError):
            self._check_failure(answer)
            return None
        for index in answer.indexes:
            self._check_description(index, began)
        return {index.definition.name: index for index in answer.indexes}

    async def create(self, name: str, definition: Definition) -> None:
        began = self._now
        if (answer := await self._change(name, create_request(name, *definition))) is not None:
            self._check_description(answer.index, began)
            if definition_in(answer.index) != definition:
                self._report(definition, [f"the answer is {answer.index}"])

    async def drop(self, name: str) -> None:
        await self._change(name, indexes_pb2.DropIndexRequest(name=name))

    async def _change(self, name: str, request: Any) -> Any:
        answer = await self._outcome(name.encode(), self._core.repeatable_change(request, self._settings.timeout_s))
        if not isinstance(answer, RingholdError):
            return answer
        if not has_reason(answer, "CHANGE_REFUSED"):
            self._check_failure(answer, InDoubt)
        elif name != CONTESTED and "explicit" in answer.message:
            self._report(name, [f"it never had explicit entries, but the answer is {answer!r}"])
        return None

    def _check_description(self, index: indexes_pb2.DeclaredIndex, began: float) -> None:
        if index.state != indexes_pb2.INDEX_STATE_READY:
            return
        for group in GROUPS:
            meanings = self._ledger.meanings_since(group, index.definition.name, began)
            if not any((each.definition, each.state) == (definition_in(index), READY) for each in meanings):
                self._report(index.definition.name, [f"it is called ready, but group {group} has {meanings}"])


def definition_in(index: indexes_pb2.DeclaredIndex) -> Definition:
    return Definition(index.definition.prefix, tuple(index.definition.fields))


def request_of(query: IndexQuery) -> kv_pb2.GetByIndexRequest:
    def wanted(selection: Selection) -> Any:
        if not selection.texts:
            return Between(selection.start, selection.end)
        return AnyOf(*selection.texts) if len(selection.texts) > 1 else selection.texts[0]

    first, *others = query.selections
    return query_request(first.name, wanted(first), None, None, None, {each.name: wanted(each) for each in others})
