"""Writes, Gets and queries of random records of a dataset. A wrong answer fails the run."""

from ringhold import AsyncClient

from ..harness.errors import BenchmarkFailed
from ..harness.steady_load import SteadyLoad
from .ledger import Ledger
from .records import PER_CUSTOMER, PREFIX, customer_of, is_deleted, key_of, number_of


class Traffic(SteadyLoad):
    """`sets_share` of the calls write, and `queries_share` of the others ask for the orders of a customer."""

    def __init__(self, client: AsyncClient, ledger: Ledger, queries_share: float = 0.0) -> None:
        super().__init__(client, ledger.dataset.records)
        self.ledger = ledger
        self._queries_share = queries_share

    async def call(self, number: int) -> None:
        if self.rng.random() < self.sets_share and number not in self.ledger.in_doubt:
            await self.write(number)
        elif self.rng.random() < self._queries_share:
            await self.query(number)
        else:
            await self.get(number)

    async def write(self, number: int) -> None:
        ledger = self.ledger
        revision = ledger.revision_of(number) + 1
        ledger.in_doubt.add(number)
        if is_deleted(number, revision):
            await self.client.delete(key_of(number))
        else:
            await self.client.set(key_of(number), ledger.dataset.value_of(number, revision))
        ledger.acknowledged[number] = revision
        ledger.in_doubt.remove(number)

    async def get(self, number: int) -> None:
        oldest = self.ledger.revision_of(number)
        record = await self.client.get(key_of(number), default=None)
        self.ledger.check_value(number, None if record is None else record.value, oldest)

    async def query(self, number: int) -> None:
        first = number - number % PER_CUSTOMER
        numbers = range(first, min(first + PER_CUSTOMER, self.records))
        oldest = {each: self.ledger.revision_of(each) for each in numbers}
        matches = [match async for match in self.client.query({"customer": customer_of(number, 0)}, prefix=PREFIX)]
        values = {number_of(match.key): match.value for match in matches}
        if len(values) != len(matches) or not values.keys() <= oldest.keys():
            raise BenchmarkFailed(f"the customer of {key_of(number)!r} has {[match.key for match in matches]}")
        for each in numbers:
            self.ledger.check_value(each, values.get(each), oldest[each])
