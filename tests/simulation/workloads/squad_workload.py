"""Clients that query the members of a squad across shards, and write on condition that the result still holds (P16).

Other steps change the same few keys by every other means. serial_order.py checks the history of each club.
"""

import json
from collections.abc import Awaitable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar, NamedTuple

from ringhold import Delete, InDoubt, Patch, RingholdError, Set, Touch
from ringhold.api.client._core.query_pages import criteria_of
from ringhold.api.errors import Reason
from ringhold.api.proto.ringhold.v1.indexes_pb2 import CreateIndexRequest
from ringhold.api.proto.ringhold.v1.kv_pb2 import Comparison, DeleteRangeRequest
from ringhold.api.proto.ringhold.v1.queries_pb2 import QueryRequest

from ..checkers.history import Completion
from ..checkers.serial_order import Member, Members, Selection, Step, unexplained
from ..world.simulator import Simulator
from .booking_workload import Concierge
from .transaction_workload import FunctionReader, TransactionClient, request_of, unchanged

PREFIX = b"club/"
SQUADS = ("red", "blue")
SHARDS = (b"{s}", b"{t}")
NAMES = (b"a", b"b", b"c", b"d", b"{s}e", b"{s}f", b"{t}g")

STEPS_PER_CLUB = 30
"""Then a new club takes its place, so that the search for an order stays short."""


@dataclass
class Club:
    prefix: bytes
    history: list[Step] = field(default_factory=list)

    @property
    def keys(self) -> list[bytes]:
        return [self.prefix + name for name in NAMES]


class Clubs(list[Club]):
    def current(self) -> Club:
        if not self or len(self[-1].history) >= STEPS_PER_CLUB:
            self.append(Club(b"%b%d/" % (PREFIX, len(self))))
        return self[-1]

    def violations(self) -> list[str]:
        return [violation for club in self for violation in unexplained(club.history)]


class Read(NamedTuple):
    selection: Selection
    comparison: Any


def members_in(records: Iterable[Any]) -> Members:
    values = {each.key: json.loads(each.value) for each in records if each}
    return {key: Member(value["squad"], value["writer"]) for key, value in values.items()}


class Coach(TransactionClient):
    """Its methods raise RingholdError."""

    def __init__(self, name: str, simulator: Simulator, clubs: Clubs) -> None:
        super().__init__(name, simulator)
        self._clubs = clubs
        self._writes = 0

    async def step(self) -> None:
        rng, club, chance = self._rng, self._clubs.current(), self._rng.random()
        one, other = rng.sample(club.keys, 2)
        if chance < 0.7:
            reads = [await self._draw_read(club) for _ in range(rng.choice([1, 1, 2, 3]))]
            squads = {key: rng.choice([*SQUADS, None]) for key in [one, other][: rng.randrange(3)]}
            await self.commit(club, reads, squads, is_varied=True)
        elif chance < 0.88:
            await self.commit(club, [], {one: None, other: rng.choice(SQUADS)}, is_varied=True)
        elif chance < 0.96:
            await self._add_guest(club, one)
        else:
            await self._delete_range(club, one)

    async def _draw_read(self, club: Club) -> Read:
        rng, chance = self._rng, self._rng.random()
        if chance < 0.15:
            record = await FunctionReader(self).get(key := rng.choice(club.keys))
            return Read(Selection([key], None, members_in([record])), unchanged(key, record))
        return await self.ask(club, rng.choice([*SQUADS, *SQUADS, None]), rng.choice(SHARDS) if chance < 0.35 else b"")

    async def ask(self, club: Club, squad: str | None, shard: bytes = b"") -> Read:
        prefix = club.prefix + shard
        request = QueryRequest(
            criteria=criteria_of({"squad": squad} if squad else {}, prefix, allow_scan=True), explain=True
        )
        expected = [Reason.INCOMPLETE] * self._settings.may_fail
        page = await self._call(self._core.guarded_query(request, self._settings.timeout_s), *expected)
        self._trace.count("club queried by an index" if page.explanation.index else "club queried by its keys")
        keys = [key for key in club.keys if key.startswith(prefix)]
        return Read(Selection(keys, squad, members_in(page.records)), Comparison(read_token=page.read_token))

    async def audit(self, club: Club, squad: str | None = None) -> bool:
        return await self.commit(club, [await self.ask(club, squad)], {})

    async def commit(
        self, club: Club, reads: Sequence[Read], squads: Mapping[bytes, str | None], *, is_varied: bool = False
    ) -> bool:
        """Puts each key into a squad, or deletes it. Returns whether the reads have held."""
        members = {key: squad and self._member(squad) for key, squad in squads.items()}
        then: list[Any] = [Set(key, json.dumps(fields_of(it))) if it else Delete(key) for key, it in members.items()]
        if is_varied and self._rng.random() < 0.3:  # a patch, and a unique value that may be taken
            shirt = f"{club.prefix.decode()}{self._rng.randrange(4)}"
            then += [Patch(key, {"shirt": shirt}) for key, it in members.items() if it][:1]
        step = self._begin(club, [each.selection for each in reads], members)
        request = request_of(then, [each.comparison for each in reads])
        result = await self._complete(step, self._transact(request, Reason.DUPLICATE_VALUE))
        if not result.succeeded:
            step.completion = Completion.FAIL
        if reads:
            self._trace.count("club unchanged" if result.succeeded else "club changed")
        return result.succeeded

    async def _add_guest(self, club: Club, key: bytes) -> None:
        member = self._member(self._rng.choice(SQUADS))
        self._begin(club, [Selection([key], None, {key: member})], {key: None})  # its expiry
        write = Set(key, json.dumps(fields_of(member)), ttl=self._rng.choice([0.02, 0.1, 0.5]))
        version = await self._complete(self._begin(club, [], {key: member}), self._mutate_key(write))
        for _ in range(self._rng.randrange(3)):  # these only move the expiry, in either direction
            touch = Touch(key, self._rng.choice([0.005, 0.1, 0.5]), if_version=version)
            await self._mutate_key(touch, Reason.CONDITION_NOT_MET, Reason.KEY_NOT_FOUND)

    async def _delete_range(self, club: Club, key: bytes) -> None:
        """After any error its outcome stays unknown."""
        step, request = self._begin(club, [], {key: None}), DeleteRangeRequest(prefix=key)
        expected = (Reason.INCOMPLETE, Reason.REQUEST_EXPIRED, Reason.READ_ONLY)
        while token := (await self._ask(request, *expected)).next_page_token:
            request.page_token = token
        step.completion, step.returned = Completion.OK, self._now

    def _member(self, squad: str) -> Member:
        self._writes += 1
        return Member(squad, f"{self.name}.{self._writes}")

    def _begin(self, club: Club, reads: Sequence[Selection], writes: Mapping[bytes, Member | None]) -> Step:
        self._history.other_keys.update(writes)
        club.history.append(step := Step(reads, writes, self._now))
        return step

    async def _complete(self, step: Step, call: Awaitable[Any]) -> Any:
        try:
            result = await call
        except RingholdError as error:
            if not isinstance(error, InDoubt):
                step.completion = Completion.FAIL
            raise
        step.completion, step.returned = Completion.OK, self._now
        return result


def fields_of(member: Member) -> dict[str, str]:
    return {"squad": member.squad, "writer": member.writer}


class Secretary(Concierge):
    """Creates, rebuilds and drops the index of the squads."""

    definition: ClassVar = {"name": "by_squad", "prefix": PREFIX, "fields": ["squad"]}

    async def make_shirts_unique(self) -> None:
        definition = {"name": "by_shirt", "prefix": PREFIX, "fields": ["shirt"], "unique": True}
        await self._ask(CreateIndexRequest(definition=definition), Reason.CHANGE_REFUSED)
