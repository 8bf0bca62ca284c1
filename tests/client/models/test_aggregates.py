"""Aggregates of collections on whole nodes."""

from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal

import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import Index, InvalidRequest

# Drawn calls make this mistake on purpose.
pytestmark = [
    pytest.mark.long,
    pytest.mark.filterwarnings("ignore:numbers are stored as text", "ignore:.*sampled record"),
]


@dataclass
class Order:
    __indexes__ = (Index("by_created", "created"),)

    customer: str
    total: Decimal
    created: datetime
    items: int = 1


@virtual_time
async def test_a_collection_aggregates_by_its_index_and_within_its_shards():
    """The filter has the types of the model, and a record that lacks a field counts with its default."""
    async with client_of(nodes=3, page_counted_max=8) as client:
        orders = client.collection(Order, prefix="order/", shard_key="customer")
        await orders.ensure_indexes()
        for month in range(1, 7):
            for name in ("ann", "bob"):
                order = Order(name, Decimal("0.10"), datetime(2026, month, 1, tzinfo=UTC), items=2)
                await orders.shard(name).set(str(month), order)
        await client.set("order/{bob}/0", '{"customer": "bob", "total": 5, "created": "2026-06-02T00:00:00Z"}')
        measures = {"revenue": {"$sum": "total"}, "items": {"$sum": "items"}}
        recent = {"created": {"$gte": datetime(2026, 5, 1, tzinfo=UTC)}}

        report = await orders.aggregate(measures, filter=recent, group_by="created:month")
        assert {each.key: each.values for each in report.groups} == {
            date(2026, 5, 1): {"revenue": Decimal("0.20"), "items": 4},
            date(2026, 6, 1): {"revenue": Decimal("5.20"), "items": 5},
        }
        assert report.examined == 5
        of_ann = await orders.shard("ann").aggregate(measures)
        assert (of_ann["revenue"], of_ann.examined) == (Decimal("0.60"), 6)
        assert (await orders.aggregate(measures, filter={"customer": "ann"})).total == of_ann.total
        with pytest.raises(InvalidRequest, match=r'add Index\("by_items", "items"\)'):
            await orders.aggregate(measures, filter={"items": 2})


@virtual_time
async def test_a_collection_groups_by_the_hour_of_a_zone():
    async with client_of() as client:
        orders = client.collection(Order, prefix="order/")
        times = [datetime(2026, 1, 31, 12, minute, tzinfo=UTC) for minute in (29, 30, 59)]
        await orders.set_many((str(each.minute), Order("ann", Decimal(1), each)) for each in times)
        report = await orders.aggregate({}, group_by="created:hour:zone=Asia/Kolkata", allow_scan=True)
        assert [(each.key, each.count) for each in report.groups] == [(times[1].replace(hour=11), 1), (times[1], 2)]
