"""Clients whose users compete for a few addresses, and one that builds a second unique index meanwhile (P16)."""

import asyncio
import json
from collections.abc import Awaitable, Mapping, Sequence
from typing import Any, TypeAlias

from ringhold import Delete, InDoubt, Patch, RingholdError, Set
from ringhold.api.errors import DuplicateValue, Reason
from ringhold.api.proto.ringhold.v1 import indexes_pb2
from ringhold.api.proto.ringhold.v1.kv_pb2 import DeleteRangeRequest

from .index_ledger import group_of
from .simulator import Simulator
from .transaction_ledger import USER_PREFIX, USERS, TransactionLedger
from .transaction_workload import TransactionClient, request_of, unchanged

ADDRESSES = ("ann@a", "bob@b", "eve@e", "joe@j")
SHARED_PHONE_CHANCE = 0.3
"""Some builds of the index of phones then find duplicates, and others do not."""

Written: TypeAlias = Sequence[tuple[bytes, Mapping[str, str]]]
"""The keys of a request, each with the fields that it sets."""


class Registrar(TransactionClient):
    """The ledger finds duplicates. This client checks that another record explains each refusal."""

    def __init__(self, name: str, simulator: Simulator, ledger: TransactionLedger) -> None:
        super().__init__(name, simulator)
        self._ledger = ledger
        self._history.other_keys.update(USERS)

    async def step(self) -> None:
        rng, chance = self._rng, self._rng.random()
        key, other = rng.sample(USERS, 2)
        if chance < 0.3:
            await self.sign_up(key, rng.choice(ADDRESSES), ttl=rng.choice([None, None, 0.1, 0.8]))
        elif chance < 0.44:
            await self._mutate_key(Delete(key))
        elif chance < 0.56:
            fields = {"email": rng.choice(ADDRESSES)}
            patching = self._mutate_key(Patch(key, fields), Reason.DUPLICATE_VALUE, Reason.KEY_NOT_FOUND)
            await self._write(patching, [(key, fields)])
        elif chance < 0.74:
            await self._swap()
        elif chance < 0.86:
            written = [(each, self._fields(each, rng.choice(ADDRESSES))) for each in (key, other)]
            then = [Delete(rng.choice(USERS)), *(Set(each, json.dumps(fields)) for each, fields in written)]
            await self._write(self._transact(request_of(then), Reason.DUPLICATE_VALUE), written)
        elif chance < 0.98:
            await self._write_batch()
        else:
            await self.delete_all()

    def _fields(self, key: bytes, address: str) -> dict[str, str]:
        return {"email": address, "phone": "shared" if self._rng.random() < SHARED_PHONE_CHANCE else key.decode()}

    async def sign_up(self, key: bytes, address: str, ttl: float | None = None) -> None:
        fields = self._fields(key, address)
        await self._write(
            self._mutate_key(Set(key, json.dumps(fields), ttl=ttl), Reason.DUPLICATE_VALUE), [(key, fields)]
        )

    async def read_users(self) -> dict[bytes, Any]:
        """Those that exist."""
        records = {key: record for key, record in (await self._read_together(USERS)).items() if record is not None}
        addresses = [json.loads(record.value)["email"] for record in records.values()]
        self.require(len(set(addresses)) == len(addresses), f"the users have the addresses {addresses}")
        return records

    async def _swap(self) -> None:
        if len(records := await self.read_users()) < 2:
            return
        keys = self._rng.sample(list(records), 2)
        addresses = [{"email": json.loads(records[key].value)["email"]} for key in reversed(keys)]
        written = list(zip(keys, addresses, strict=True))
        request = request_of([Patch(*each) for each in written], [unchanged(key, records[key]) for key in keys])
        try:
            result = await self._write(self._transact(request, Reason.DUPLICATE_VALUE), written)
        except DuplicateValue as error:
            self.require(error.index != "email", f"a swap of {keys} is refused: {error}")
        else:
            self._trace.count("addresses swapped", result.succeeded)

    async def _write_batch(self) -> None:
        rng, invoked = self._rng, self._now
        written = [(key, self._fields(key, rng.choice(ADDRESSES))) for key in rng.choices(USERS, k=4)]
        operations = [Delete(key) if rng.random() < 0.3 else Set(key, json.dumps(fields)) for key, fields in written]
        (call,) = self._core.batch(operations, None, self._settings.timeout_s).calls
        # The ledger sees only the ends of commands, and misses a value that a later operation of the batch removes.
        so_far: dict[bytes, Mapping[str, str]] = {}
        for (key, fields), operation, outcome in zip(written, operations, await self._call(call), strict=True):
            if isinstance(outcome, DuplicateValue):
                other = outcome.other_key
                held = so_far.get(other, {}) if group_of(other) == group_of(key) else {}
                if held.get(outcome.index) != fields[outcome.index]:
                    self._check_refusal(outcome, [(key, fields)], invoked)
            elif isinstance(outcome, RingholdError):
                self._check_failure(outcome, InDoubt)
            else:
                so_far[key] = fields if isinstance(operation, Set) else {}

    async def delete_all(self) -> None:
        request, expected = DeleteRangeRequest(prefix=USER_PREFIX), [Reason.INCOMPLETE, Reason.REQUEST_EXPIRED]
        while token := (await self._ask(request, *expected * self._settings.may_fail)).next_page_token:
            request.page_token = token

    async def _write(self, writing: Awaitable[Any], written: Written) -> Any:
        invoked = self._now
        try:
            result = await writing
        except DuplicateValue as error:
            self._check_refusal(error, written, invoked)
            raise
        self._trace.count("user written")
        return result

    def _check_refusal(self, error: DuplicateValue, written: Written, invoked: float) -> None:
        """The other record has had the value during the call, or would get it in the same transaction."""
        name, other, values_since = error.index, error.other_key, self._ledger.values_since
        wanted = {
            key: {fields[name]} if name in fields else values_since(key, name, invoked) for key, fields in written
        }
        held = wanted.pop(other, None) or values_since(other, name, invoked)
        self.require(any(held & each for each in wanted.values()), f"{written} is refused without a holder: {error}")
        self._trace.count("duplicate refused")


class IndexKeeper(TransactionClient):
    """Creates the unique index of phones, tries it again if it has failed, and drops it."""

    async def step(self) -> None:
        await asyncio.sleep(self._rng.uniform(0.2, 1.5))
        listed = await self._ask(indexes_pb2.ListDefinitionsRequest())
        state = next((each.state for each in listed.indexes if each.definition.name == "phone"), None)
        if state is not None:
            self._trace.count(f"unique index seen: {indexes_pb2.IndexState.Name(state)}")
        if state is None or (state == indexes_pb2.INDEX_STATE_FAILED and self._rng.random() < 0.7):
            await self.create("phone")
        elif state != indexes_pb2.INDEX_STATE_DROPPING and self._rng.random() < 0.5:
            await self._ask(indexes_pb2.DropIndexRequest(name="phone"), Reason.CHANGE_REFUSED)

    async def create(self, name: str) -> None:
        definition = {"name": name, "prefix": USER_PREFIX, "fields": [name], "unique": True}
        await self._ask(indexes_pb2.CreateIndexRequest(definition=definition), Reason.CHANGE_REFUSED)
