"""Writers that steal, swap and reuse the codes of badges, while a unique index of them is built again and again (P16).

The writers look into the ledger, so that duplicates are rare and short, and builds both fail and succeed.
checkers/badge_ledger.py judges them.
"""

import asyncio
import json

from ringhold import Delete, Operation, Set
from ringhold.api.errors import DuplicateValue, InDoubt, Reason, RingholdError
from ringhold.api.proto.ringhold.v1 import indexes_pb2
from ringhold.core.wire.declared_indexes import create_request, rebuild_request

from ..checkers.badge_ledger import BADGES, BADGES_PER_SHARD, PREFIX, BadgeLedger
from ..world.simulator import Simulator
from .transaction_workload import TransactionClient, request_of

NAME = "all_codes"
"""It sorts before the keys, so a position of the first pass is beyond all entries."""

CODES = tuple(f"c{number}" for number in range(40))
USED_BADGES = tuple(key for number, key in enumerate(BADGES) if number % BADGES_PER_SHARD < 4)
POLL_S = 0.15
ENDED = (indexes_pb2.INDEX_STATE_READY, indexes_pb2.INDEX_STATE_FAILED)


def badge(key: bytes, *codes: str, ttl: float | None = None) -> Set:
    """One without codes is not valid."""
    return Set(key, json.dumps({"valid": bool(codes), "codes": codes}), ttl=ttl)


class BadgeWriter(TransactionClient):
    def __init__(self, name: str, simulator: Simulator, ledger: BadgeLedger) -> None:
        super().__init__(name, simulator)
        self._ledger = ledger
        self._history.other_keys.update(BADGES)

    async def step(self) -> None:
        rng, codes, chance = self._rng, self._ledger.codes, self._rng.random()
        key, other = rng.sample(USED_BADGES, 2)
        neighbour = rng.choice([each for each in USED_BADGES if each[:-1] == key[:-1] and each != key])
        if (duplicates := self._ledger.duplicates()) and rng.random() < 0.25:
            await self.write(rng.choice([Delete, badge, self._renewed])(rng.choice(duplicates)))
        elif chance < 0.3:
            await self.write(self._renewed(key))
        elif chance < 0.4:  # it keeps its codes, so it takes no claims
            await self.write(*[Delete(key)] * rng.randint(0, 1), badge(key, *codes[key]))
        elif chance < 0.55:  # a swap
            swapped = [badge(key, *codes[other]), badge(other, *codes[key])]
            await self._transact(request_of(swapped), Reason.DUPLICATE_VALUE)
        elif chance < 0.7:  # the codes are used again at once
            await self.write(Delete(key), badge(rng.choice([other, neighbour]), *codes[key]))
        elif chance < 0.8:  # a theft
            await self.write(badge(key, *codes[other]))
        elif chance < 0.87:  # a theft that puts both keys into the claim
            await self.write(*rng.sample([badge(neighbour, *codes[key]), badge(key, *codes[key])], 2))
        else:
            await self.write(rng.choice([Delete, badge])(key))

    def _renewed(self, key: bytes) -> Set:
        taken = {code for codes in self._ledger.codes.values() for code in codes}
        free = [code for code in CODES if code not in taken]
        codes = self._rng.sample(free, min(len(free), self._rng.choice([1, 1, 2])))
        return badge(key, *codes, ttl=self._rng.choice([None, None, None, 1.0]))

    async def fill(self) -> None:
        await self.write(*map(badge, USED_BADGES, CODES))

    async def write(self, *operations: Operation) -> None:
        """In one batch, in which duplicates may fail."""
        for call in self._core.batch(operations, None, self._settings.timeout_s).calls:
            for result in await self._call(call):
                if isinstance(result, RingholdError) and not isinstance(result, DuplicateValue):
                    self._check_failure(result, InDoubt)


class BadgeOffice(TransactionClient):
    """Begins another build of the index whenever the last one has ended."""

    async def step(self) -> None:
        index = await self.index()
        if index is not None and index.state in ENDED:
            self._trace.count("unique build ended")
        if index is None or index.state == indexes_pb2.INDEX_STATE_FAILED:
            await self.create(is_partial=bool(index.definition.filter) if index else self._rng.random() < 0.5)
        elif index.state != indexes_pb2.INDEX_STATE_READY or index.successor.state == indexes_pb2.INDEX_STATE_BUILDING:
            await asyncio.sleep(POLL_S)
        elif self._rng.random() < 0.6:
            await self.drop()
        else:
            await self._ask(rebuild_request(NAME, None, None, None), Reason.CHANGE_REFUSED)

    async def index(self) -> indexes_pb2.DeclaredIndex | None:
        listed = await self._ask(indexes_pb2.ListDefinitionsRequest(name=NAME))
        return listed.indexes[0] if listed.indexes else None

    async def create(self, *, prefix: bytes = PREFIX, is_partial: bool = False) -> None:
        request = create_request(NAME, prefix, ["codes"], True, None, {"valid": True} if is_partial else None)
        await self._ask(request, Reason.CHANGE_REFUSED)

    async def drop(self) -> None:
        await self._ask(indexes_pb2.DropIndexRequest(name=NAME), Reason.CHANGE_REFUSED)

    async def wait_for(self, *states: "indexes_pb2.IndexState | None") -> None:
        """None stands for no index."""
        while ((index := await self.index()) and index.state) not in states:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
