"""The clients that query a room and then book it, on condition that the query's result still holds (P16).

Bookings are never removed, and each has a key of its own. So only the comparison of ranges orders two of them. Their
versions do not: a part that is finished late gets a later version than a transaction that follows it. To
dependency_cycles.py, each booking is therefore a list of one element, and a query reads all lists of its room.
"""

import json
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import combinations
from typing import Any, ClassVar

from ringhold import InDoubt, KeyNotFound, RingholdError, Set
from ringhold.api.client._core.query_pages import criteria_of
from ringhold.api.errors import Reason
from ringhold.api.proto.ringhold.v1.indexes_pb2 import CreateIndexRequest, DropIndexRequest
from ringhold.api.proto.ringhold.v1.kv_pb2 import Comparison, TransactRequest
from ringhold.api.proto.ringhold.v1.queries_pb2 import QueryRequest
from ringhold.core.wire.declared_indexes import rebuild_request

from ..checkers.dependency_cycles import Append, ListRead, Transaction, anomalies
from ..checkers.history import Completion
from ..world.simulator import Simulator
from .transaction_workload import Lists, TransactionClient, request_of

PREFIX = b"booking/"
OPEN_ROOMS = 2
TRIES_PER_ROOM = 14
"""Then another room takes its place, so that queries stay small."""

HOURS = 24


@dataclass
class Rooms:
    """What all clients share. `tries` has each room that was ever used, with the bookings that were sent for it."""

    lists: Lists = field(default_factory=Lists)
    tries: dict[bytes, int] = field(default_factory=dict)

    def open(self) -> list[bytes]:
        while len(rooms := [room for room, tries in self.tries.items() if tries < TRIES_PER_ROOM]) < OPEN_ROOMS:
            self.tries[b"%d" % len(self.tries)] = 0
        return rooms

    def violations(self) -> list[str]:
        return anomalies(by_booking(self.lists.transactions))


def by_booking(transactions: Sequence[Transaction]) -> list[Transaction]:
    """The same history, with a key for each booking instead of one for each room."""
    names: dict[bytes, dict[str, None]] = defaultdict(dict)
    for step in (step for each in transactions for step in each.steps):
        names[step.key].update(dict.fromkeys(step.elements if isinstance(step, ListRead) else [step.element]))

    def split(step: Append | ListRead) -> Iterator[Append | ListRead]:
        if isinstance(step, Append):
            yield Append(key_in(step.key, step.element), step.element)
            return
        for name in names[step.key]:
            yield ListRead(key_in(step.key, name), (name,) * step.elements.count(name))

    return [replace(each, steps=[part for step in each.steps for part in split(step)]) for each in transactions]


@dataclass(frozen=True)
class Seen:
    """The result of a query, in the order of the versions."""

    room: bytes
    bookings: Sequence[dict[str, Any]]
    unchanged: Comparison

    def as_read(self) -> ListRead:
        return ListRead(self.room, tuple(each["name"] for each in self.bookings))

    def overlaps(self) -> Iterator[str]:
        for one, other in combinations(self.bookings, 2):
            if one["from"] < other["to"] and other["from"] < one["to"]:
                yield f"overlapping bookings: {one} and {other}"


def key_in(room: bytes, name: str) -> bytes:
    return b"%b{%b}/%b" % (PREFIX, room, name.encode())


class Guest(TransactionClient):
    """Its methods raise RingholdError."""

    indexed_share = 0.6
    """Of its queries, whose filter fits the index."""

    def __init__(self, name: str, simulator: Simulator, rooms: Rooms) -> None:
        super().__init__(name, simulator)
        self._rooms = rooms

    async def step(self) -> None:
        rng, chance = self._rng, self._rng.random()
        room, other = rng.sample(self._rooms.open(), 2)
        if chance < 0.4:
            start = rng.randrange(HOURS)
            await self.book(await self.ask(room), start, start + rng.randint(1, 4))
        elif chance < 0.55:  # write skew: the other room gets a part, whose home is this one
            await self.visit(other, await self.ask(room))
        elif chance < 0.65:
            await self.visit(room)
        elif chance < 0.72:
            await self._hold(room)
        elif chance < 0.79:
            await self.pay(room)
        else:
            await self.read_diary(room)
            await self.audit(room)

    async def ask(self, room: bytes) -> Seen:
        """By the keys of the shard, by all keys of its partition, or by an index if there is one."""
        rng = self._rng
        wanted: dict[str, Any] = {"to": {"$gte": 0}} | (
            {"room": room.decode()} if rng.random() < self.indexed_share else {}
        )
        is_by_tag = rng.random() < 0.2
        criteria = criteria_of(wanted, PREFIX, room) if is_by_tag else criteria_of(wanted, key_in(room, ""))
        request = QueryRequest(criteria=criteria, order_by=rng.choice([[], ["to"], ["-to"]]), explain=True)
        expected = [Reason.INCOMPLETE] * self._settings.may_fail
        page = await self._call(self._core.guarded_query(request, self._settings.timeout_s), *expected)
        self._trace.count("shard queried by an index" if page.explanation.index else "shard queried by its keys")
        bookings = [json.loads(each.value) for each in sorted(page.records, key=lambda each: each.version)]
        return Seen(room, bookings, Comparison(read_token=page.read_token))

    async def book(self, seen: Seen, start: int, end: int) -> bool:
        if any(start < each["to"] and each["from"] < end for each in seen.bookings):
            return False
        transaction = self._begin(seen)
        then = [self._booking(transaction, seen.room, start, end)]
        if self._rng.random() < 0.4:  # the first key, but not the home
            then.insert(0, self._diary(transaction, seen.room))
        return await self._commit(transaction, request_of(then, [seen.unchanged]))

    async def visit(self, room: bytes, seen: Seen | None = None) -> bool:
        """A booking without a length, which needs no query. Its home is the room that was seen, or else the diary."""
        transaction = self._begin(seen)
        then = [self._diary(transaction, room), self._booking(transaction, room, 0, 0)]
        return await self._commit(transaction, request_of(then, [seen.unchanged] if seen else []))

    async def audit(self, room: bytes) -> bool:
        """A transaction that only queries. Returns whether its comparison has held."""
        invoked = self._now
        seen = await self.ask(room)
        transaction = self._begin(seen)
        transaction.invoked = invoked
        if holds := await self._commit(transaction, request_of([], [seen.unchanged])):
            for violation in seen.overlaps():
                self.require(False, violation)
        return holds

    async def read_diary(self, room: bytes) -> None:
        """What a diary names is committed. So a later query must have it, although its part may not be finished."""
        with suppress(KeyNotFound):
            call = self._core.get(b"diary/" + room, self._settings.timeout_s)
            name = (await self._call(call, Reason.KEY_NOT_FOUND)).value.decode()
            writer = next(each for each in self._rooms.lists.transactions if each.name == name)
            writer.returned = min(writer.returned, self._now)

    async def pay(self, room: bytes) -> None:
        """Writes a record of the shard outside the queried index ranges, usually with another home."""
        wallet, bill = b"wallet/" + room, key_in(room, "bill")
        self._history.other_keys.update((wallet, bill))
        await self._transact(request_of([Set(wallet, "0"), Set(bill, json.dumps({"room": "desk", "to": -1}))]))

    async def _hold(self, room: bytes) -> None:
        """A record in the ranges that matches no query, and expires."""
        self._history.other_keys.add(key := key_in(room, "hold"))
        value = json.dumps({"room": room.decode(), "to": self._rng.choice([-1, None])})
        await self._mutate_key(Set(key, value, ttl=self._rng.choice([0.02, 0.1, 0.5])))

    def _begin(self, seen: Seen | None) -> Transaction:
        transaction = self._rooms.lists.begin(self._now)
        transaction.steps += [seen.as_read()] if seen else []
        return transaction

    def _booking(self, transaction: Transaction, room: bytes, start: int, end: int) -> Set:
        self._rooms.tries[room] = self._rooms.tries.get(room, 0) + 1
        transaction.steps.append(Append(room, transaction.name))
        self._history.other_keys.add(key := key_in(room, transaction.name))
        return Set(key, json.dumps({"name": transaction.name, "room": room.decode(), "from": start, "to": end}))

    def _diary(self, transaction: Transaction, room: bytes) -> Set:
        self._history.other_keys.add(key := b"diary/" + room)
        return Set(key, transaction.name)

    async def _commit(self, transaction: Transaction, request: TransactRequest) -> bool:
        call = self._transaction_call(request)
        try:
            result = await self._call(call)
        except RingholdError as error:
            if not isinstance(error, InDoubt):
                transaction.completion = Completion.FAIL
            raise
        transaction.completion = Completion.OK if result.succeeded else Completion.FAIL
        transaction.returned = min(transaction.returned, self._now)
        self._trace.count("ranges held" if result.succeeded else "ranges changed")
        if request.then and self._rng.random() < 0.15:  # its own write has changed the ranges since (P3)
            again = self._core.transact(
                request, call._retries.request_id, call._retries.anchor, self._settings.timeout_s
            )
            repeated = await self._call(again, Reason.REQUEST_EXPIRED, Reason.IN_DOUBT)
            self.require(repeated == result, f"{result} was repeated as {repeated}")
        return result.succeeded


class Concierge(TransactionClient):
    """Creates, rebuilds and drops the index of the bookings."""

    definition: ClassVar[dict[str, Any]] = {"name": "by_room", "prefix": PREFIX, "fields": ["room", "to"]}

    async def step(self) -> None:
        if (chance := self._rng.random()) < 0.1:
            await self.declare()
        elif chance < 0.13:
            await self._ask(
                rebuild_request(self.definition["name"], None, None, None),
                Reason.CHANGE_REFUSED,
                Reason.INDEX_NOT_READY,
            )
        elif chance < 0.15:
            await self.drop()

    async def declare(self) -> None:
        await self._ask(CreateIndexRequest(definition=self.definition), Reason.CHANGE_REFUSED)

    async def drop(self) -> None:
        await self._ask(DropIndexRequest(name=self.definition["name"]), Reason.CHANGE_REFUSED)
