"""The workload derived from TPC-C keeps its consistency conditions, and they detect damage."""

import asyncio
from collections import Counter

import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from benchmarks.tpcc.consistency import violations
from benchmarks.tpcc.drivers import Driver
from benchmarks.tpcc.ringhold_shop import RingholdShop
from benchmarks.tpcc.tables import History, NewOrder, Order, OrderLine, Scale, initial_rows
from benchmarks.tpcc.terminals import MIX

SMALLEST = Scale(warehouses=1, fraction=0)


@pytest.mark.parametrize("table", [History, Order, NewOrder, OrderLine])
def test_a_lost_row_violates_a_condition(table):
    rows = initial_rows(SMALLEST)
    assert not violations(rows, rows, Counter())
    rows[table].pop()
    assert violations(rows, rows, Counter())


@pytest.mark.exhaustive
@virtual_time
async def test_the_five_profiles_run_concurrently():
    async with client_of(1) as client:
        rows, driver = initial_rows(SMALLEST), Driver("Ringhold", [RingholdShop(client) for _ in MIX], SMALLEST)
        await driver.shops[0].load(rows)
        results = await asyncio.gather(*(driver.call(terminal, profile) for terminal, profile in enumerate(MIX)))
        assert dict(zip(MIX, results, strict=True))["delivery"] == 10
        await driver.check(rows)
