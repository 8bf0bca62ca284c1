"""The query of a shard uses an index that begins with the shard key, wherever that can lose no record."""

import json
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from enum import StrEnum
from uuid import UUID

import pydantic
import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import Conflict, Index, InvalidRequest

pytestmark = pytest.mark.long

START = datetime(2026, 1, 31, tzinfo=UTC)
TIMES = [START + timedelta(minutes=each) for each in range(40)]
BY_DEVICE = (Index("by_device", "device", "at"),)


class Site(StrEnum):
    ROOF = "roof"


def reading_of(kind):
    class Reading(pydantic.BaseModel):
        __indexes__ = BY_DEVICE
        device: kind
        at: datetime

    return Reading


@dataclass
class Lowered:
    __indexes__ = BY_DEVICE
    device: str
    at: int

    def __post_init__(self):
        self.device = self.device.lower()


async def keys_of(query):
    return [int(each.key) async for each in query]


@pytest.mark.parametrize(
    "device", ["d1", 7, UUID(int=7), date(2026, 1, 1), Site.ROOF], ids=lambda it: type(it).__name__
)
@virtual_time
async def test_a_shard_reads_only_the_entries_that_it_needs(device):
    """A page token from before the index stays valid, and counts, transactions and deletes agree with the query."""
    async with client_of() as client:
        model = reading_of(type(device))
        readings = client.collection(model, prefix="r/", shard_key="device")
        shard = readings.shard(device)
        await shard.set_many((f"{number:02}", model(device=device, at=at)) for number, at in enumerate(TIMES))
        early = {"at": {"$lt": TIMES[4]}}
        before = shard.query(early, limit=2)
        assert await keys_of(before) == [0, 1]
        await readings.ensure_indexes()
        assert await keys_of(shard.query(early, page_token=before.next_page_token)) == [2, 3]

        latest = shard.query(order_by="-at", limit=3)
        assert await keys_of(latest) == [39, 38, 37]
        assert await keys_of(shard.query(order_by="-at", limit=2, page_token=latest.next_page_token)) == [36, 35]
        for query in (shard.query(order_by="-at", limit=3), shard.query(early)):
            assert (await query.explain()).examined < 10
        assert await shard.transaction(lambda txn: keys_of(txn.query(order_by="-at", limit=1))) == [39]
        assert await shard.query(early).count() == (await shard.aggregate({}, filter=early)).total.count == 4
        assert await shard.query(early).delete() == 4


@virtual_time
async def test_a_shard_key_that_the_model_changes_is_not_added():
    """The index has the record under another value. The advice for a sort that is too large works."""
    async with client_of(sort_examined_max=8) as client:
        readings = client.collection(Lowered, prefix="r/", shard_key="device")
        await readings.ensure_indexes()
        shard = readings.shard("d1")
        await client.set(shard.key("0"), '{"device": "D1", "at": 0}')
        assert await keys_of(shard.query(order_by="-at", limit=3)) == [0]
        await shard.set_many((str(at), Lowered("d1", at)) for at in range(1, 20))
        with pytest.raises(InvalidRequest, match="serves only a filter that gives its value"):
            await keys_of(shard.query(order_by="-at", limit=1))
        assert await keys_of(shard.query({"device": "d1"}, order_by="-at", limit=1)) == [19]


@pytest.mark.parametrize(
    "stored", [{"device": True, "at": START.isoformat()}, {"device": 1, "at": int(START.timestamp())}]
)
@virtual_time
async def test_a_value_that_only_the_model_can_read_is_found_while_no_index_has_refused_it(stored):
    async with client_of() as client:
        readings = client.collection(reading_of(int), prefix="r/", shard_key="device")
        shard = readings.shard(1)
        await client.set(shard.key("0"), json.dumps(stored))
        assert await keys_of(shard.query({"at": {"$gte": START}})) == [0]
        with pytest.raises(Conflict):
            await readings.ensure_indexes(check_records=False)
        assert await keys_of(shard.query({"at": {"$gte": START}})) == [0]


@virtual_time
async def test_a_field_that_the_model_changes_does_not_bound_the_index():
    class Reading(pydantic.BaseModel):
        __indexes__ = BY_DEVICE
        device: str
        at: int

        @pydantic.field_validator("at")
        @classmethod
        def _without_sign(cls, at):
            return abs(at)

    async with client_of() as client:
        readings = client.collection(Reading, prefix="r/", shard_key="device")
        await readings.ensure_indexes()
        await client.set("r/{d1}/0", '{"device": "d1", "at": -5}')
        assert await keys_of(readings.shard("d1").query({"at": {"$gt": 0}})) == [0]
