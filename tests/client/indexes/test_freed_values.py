"""Unique values that records had earlier, whose claims still name these records."""

import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import Set

pytestmark = pytest.mark.long


@virtual_time
async def test_a_large_transaction_may_take_the_values_that_its_own_records_had_earlier():
    """The probes of these records find no entry, so the operations need not run again."""
    count = 240
    async with client_of(1) as client:
        rows = client.with_codec("json")
        await rows.create_index("u", fields=["place"], unique=True)
        for first, text in ((0, ""), (1_000, ""), (1, "x" * 6_000)):
            writes = [Set(f"{{list}}/{n}", {"place": first + n, "text": text}) for n in range(count)]
            assert await rows.transact().then(*writes).commit()
        assert (await rows.get("{list}/0")).value["place"] == 1
