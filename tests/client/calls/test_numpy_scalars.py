"""A NumPy scalar has the same effect as the Python value that it stands for."""

from collections import Counter, OrderedDict, defaultdict
from dataclasses import dataclass
from datetime import date, timedelta

import numpy as np
import pytest
from model.cluster import client_of
from pydantic import create_model
from support.virtual_time import virtual_time

from ringhold import Between, CompareField, CompareNumber, Index


@dataclass
class Trip:
    km: int
    hours: float
    paid: bool
    day: date
    stops: list[int]


async def keys(results):
    return [each.key async for each in results]


async def client_results(client, two, half, yes, day, hour):
    view = client.namespace("v/").with_codec("json")
    await view.create_index("n", fields=["n"], unique=yes, wait=yes)
    value = {"n": two, "x": half, "b": yes, "d": day, "m": {"k": [half]}}
    version = await view.set("a", value, {"e": two, "f": [half, yes, day]}, ttl=hour, if_absent=yes, timeout=two)
    await view.patch("a", {"y": yes}, add={"x": half}, keep_ttl=yes, if_version=type(two)(version))
    await view.patch("a", append={"l": [two]}, maximum={"x": two}, minimum={"d": day}, upsert=yes)
    groups = defaultdict(list, {"a": [half]})
    await view.patch("a", {"counts": Counter(a=two), "groups": groups}, append={"l": [OrderedDict(a=yes)]})
    await view.set("counts", Counter(a=two))
    yield (await view.get("counts")).value
    record = await view.get("a")
    yield record.value, record.indexes, round(record.ttl_s, -2)
    yield await keys(view.find("e", Between(half, two, include_end=yes), limit=two, descending=yes))
    wanted = {"n": {"$in": [two]}, "b": yes, "d": day, "x": {"$gt": half}}
    yield await keys(view.query(wanted, limit=two, offset=two - two, page_size=two, allow_scan=yes))
    yield await client.increment("c", two), await client.increment("c", 1_000)
    yield await client.transaction(lambda txn: txn.increment("c", two))
    yield (
        await client.transact().when(CompareNumber("c", ">", two), CompareField("v/a", "b", "==", yes)).commit()
    ).succeeded
    await client.with_codec("msgpack").set("m", value)
    yield (await client.get("m")).value
    yield await client.rate_limiter("r", limit=two, per=hour).acquire(wait=half)
    yield await view.query(wanted).patch({"n": two}, dry_run=yes), await client.delete_range(prefix="v/", dry_run=yes)


async def collection_results(client, two, half, yes, day, hour):
    for model in dataclass(type("Plain", (Trip,), {})), create_model("Validated", **Trip.__annotations__):
        name = model.__name__
        model.__indexes__ = (Index(name, "km", "hours"),)
        trips = client.collection(model, prefix=f"{name}/", key_type=int, shard_key="km")
        await trips.ensure_indexes()
        shard = trips.shard(two)
        await shard.set(two, model(km=two, hours=half, paid=yes, day=date.min, stops=[two]), ttl=hour)
        await shard.update(two, lambda trip: vars(trip).update(day=day, km=two, hours=half, paid=yes) or trip)
        await shard.patch(two, {"paid": yes}, add={"hours": half}, append={"stops": [two]}, upsert=yes)
        await shard.patch(two, {"stops": [two]}, maximum={"hours": two}, return_record=yes)
        yield (await client.get(shard.key(two))).value
        wanted = {"km": two, "hours": {"$gt": half}, "paid": yes, "day": day, "stops": {"$in": [two]}}
        yield await keys(shard.query(wanted, limit=two)), await keys(shard.find(name, (two, Between(half, None))))
        yield await shard.transaction(lambda txn, wanted=wanted: keys(txn.query(wanted, limit=two)))


@pytest.mark.parametrize("results", [client_results, collection_results])
@virtual_time
async def test_numpy_scalars_give_the_same_results(results):
    """Comparing the reprs also shows that no NumPy type is returned."""
    python = 2, 0.5, True, date(2026, 1, 31), timedelta(hours=1)
    numpy = np.uint8(2), np.float32(0.5), np.True_, np.datetime64("2026-01-31"), np.timedelta64(3_600 * 10**9, "ns")
    found = []
    for scalars in python, numpy:
        async with client_of() as client:
            found.append([repr(each) async for each in results(client, *scalars)])
    assert found[0] == found[1]


@virtual_time
async def test_a_scalar_is_never_taken_for_another_type():
    """NumPy's own conversion turns nanoseconds into an int, and NaT into None."""
    async with client_of() as client:
        for wrong in np.True_, np.float32(1), np.timedelta64(1, "ns"), np.array([1]):
            with pytest.raises(TypeError, match="must be an int"):
                await client.increment("c", wrong)
        for wrong in np.datetime64(1, "ns"), np.datetime64("NaT", "s"), np.complex64(1):
            with pytest.raises(TypeError, match="can't be encoded"):
                await client.with_codec("json").set("k", wrong)
