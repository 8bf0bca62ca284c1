"""The clients with which scripts give addresses to users, and make these unique (P16)."""

import json
from collections.abc import Awaitable, Mapping, Sequence
from typing import Any, TypeAlias

from ringhold import Set
from ringhold.api.client._core.pages import Pages
from ringhold.api.client.operations import index_request
from ringhold.api.errors import DuplicateValue, Reason
from ringhold.api.proto.ringhold.v1 import indexes_pb2

from ..checkers.transaction_ledger import USER_PREFIX, USERS, TransactionLedger
from ..world.simulator import Simulator
from .transaction_workload import TransactionClient, addresses_in

ADDRESSES = ("ann@a", "bob@b", "eve@e", "joe@j")

Written: TypeAlias = Sequence[tuple[bytes, Mapping[str, str]]]
"""The keys of a request, each with the fields that it sets."""


class Registrar(TransactionClient):
    """The ledger finds duplicates. This client checks that another record explains each refusal."""

    def __init__(self, name: str, simulator: Simulator, ledger: TransactionLedger) -> None:
        super().__init__(name, simulator)
        self._ledger = ledger
        self._history.other_keys.update(USERS)

    async def sign_up(
        self,
        key: bytes,
        address: str,
    ) -> None:
        fields = {"email": address, "phone": key.decode()}
        await self._write(self._mutate_key(Set(key, json.dumps(fields)), Reason.DUPLICATE_VALUE), [(key, fields)])

    async def sign_up_together(self, addresses: Mapping[bytes, str]) -> None:
        """In one batch. Only duplicates may fail."""
        invoked = self._now
        sets = [Set(key, json.dumps({"email": address})) for key, address in addresses.items()]
        (call,) = self._core.batch(sets, None, self._settings.timeout_s).calls
        for (key, address), result in zip(addresses.items(), await self._call(call), strict=True):
            if isinstance(result, DuplicateValue):
                self._check_refusal(result, [(key, {"email": address})], invoked)
            else:
                self.require(isinstance(result, int), f"the sign-up of {key!r} ends with {result!r}")

    async def look_up(self, address: str, holder: bytes) -> None:
        pages = Pages(query=index_request("email", address, None, None, None), page_size=10)
        found = [match.key for match in await self._call(self._core.page(pages, self._settings.timeout_s))]
        self.require(found == [holder], f"a lookup finds {found}, although {holder!r} has {address}")

    async def read_users(self) -> dict[bytes, Any]:
        """Those that exist."""
        records = {key: record for key, record in (await self._read_together(USERS)).items() if record is not None}
        addresses = list(addresses_in(records).values())
        self.require(len(set(addresses)) == len(addresses), f"the users have the addresses {addresses}")
        return records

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
            key: {fields[name].lower()} if name in fields else values_since(key, name, invoked)
            for key, fields in written
        }
        held = wanted.pop(other, None) or values_since(other, name, invoked)
        self.require(any(held & each for each in wanted.values()), f"{written} is refused without a holder: {error}")
        self._trace.count("duplicate refused")


class IndexKeeper(TransactionClient):
    """Creates unique indexes on the fields of users."""

    async def create(self, name: str) -> None:
        definition = {"name": name, "prefix": USER_PREFIX, "fields": [name], "unique": True}
        await self._ask(indexes_pb2.CreateIndexRequest(definition=definition), Reason.CHANGE_REFUSED)
