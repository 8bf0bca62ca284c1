"""What an index hides from a query, `check` lists (P21)."""

from dataclasses import dataclass, field
from functools import partial
from typing import ClassVar

import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import Index, InvalidRequest, Set

GROUP = Index("group", "group")
OLD = '{"group": "g"}'
NEW = '{"group": "g", "n": 5, "m": 1}'


def offers_with(*indexes):
    @dataclass
    class Offer:
        __indexes__: ClassVar = indexes

        group: str
        n: int = field(default_factory=partial(int, 5))
        m: int = field(default_factory=partial(int, 1))
        size: int = 3
        tag: str | None = None
        prices: list[int] = field(default_factory=list)

    return Offer


async def filled(client, model, *values):
    records = client.collection(model, prefix="r/")
    await records.ensure_indexes()
    await client.batch([Set(f"r/{key}", value) for key, value in enumerate(values, 1)])
    return records


async def keys_of(results):
    return "".join(sorted([each.key.decode() async for each in results]))


async def listed(records):
    return [(each.key, each.index) for each in await records.check()]


@pytest.mark.long
@virtual_time
async def test_check_lists_what_the_filter_of_an_undeclared_index_leaves_out():
    async with client_of() as client:
        offers = await filled(client, offers_with(), OLD, NEW, '{"group": "g", "n": 6}')
        await client.create_index("some", prefix="r/", fields=["group"], filter={"n": 5})
        assert await keys_of(offers.query({"group": "g", "n": 5})) == "2"
        assert await listed(offers) == [(b"1", "some")]
        await offers.migrate()
        assert await keys_of(offers.query({"group": "g", "n": 5})) == "12"
        assert not await listed(offers)


@pytest.mark.long
@pytest.mark.parametrize("condition", [{"m": 1}, {"size": 3}], ids=["widened", "plain"])
@virtual_time
async def test_an_index_whose_filter_leaves_out_null_serves_no_query_for_none(condition):
    async with client_of() as client:
        offers = await filled(client, offers_with(), NEW)
        await client.create_index("some", prefix="r/", fields=["group"], filter={"tag": {"$exists": False}})
        with pytest.raises(InvalidRequest, match="add Index"):
            await keys_of(offers.query({"group": "g", "tag": {"$exists": False}, **condition}))


@pytest.mark.long
@pytest.mark.parametrize(
    ("index", "condition"),
    [
        (Index("some", "n", filter={"m": 2}), {"$or": [{"m": 2, "n": 7}, {"n": 5}]}),
        (Index("some", "n", filter={"m": 2}), {"n": 5, "$or": [{"m": 2}, {"size": 3}]}),
        (Index("both", "tag", "n"), {"$or": [{"tag": "a"}, {"n": 5}]}),
        (Index("both", "tag", "n"), {"n": 5, "$or": [{"tag": "a"}, {"size": 3}]}),
        (Index("both", "prices", "n"), {"prices": [], "n": 5}),
        (Index("both", "tag", "n"), {"n": 5}),
    ],
    ids=["filter in another branch", "filter within", "field in another branch", "field within", "no element", "order"],
)
@virtual_time
async def test_an_index_hides_no_record_where_it_cannot_serve(index, condition):
    async with client_of() as client:
        offers = await filled(client, offers_with(GROUP, index), OLD, NEW)
        assert not await listed(offers)
        wanted = {"group": "g", **condition}
        for order_by in (None, "tag"):
            assert await keys_of(offers.query(wanted, order_by=order_by)) == "12"
        assert await offers.query(wanted).count() == 2
        assert await offers.query(wanted).delete() == 2


@pytest.mark.long
@pytest.mark.parametrize(
    ("index", "wanted"),
    [
        (Index("some", "n", filter={"m": 1}), {"m": 1, "$or": [{"n": 5}, {"n": 6}]}),
        (Index("some", "n", filter={"m": 1}), {"$or": [{"m": 1, "n": 5}, {"m": 1, "n": 6}]}),
        (Index("some", "n", filter={"m": 1}), {"n": 5, "$or": [{"m": 1, "group": "g"}, {"m": 1, "group": "h"}]}),
        (Index("some", "n", filter={"size": 3}), {"n": 5, "size": 3}),
        (Index("both", "m", "n"), {"n": 5, "$or": [{"m": 1}, {"m": 2}]}),
    ],
)
@virtual_time
async def test_an_index_serves_where_all_branches_allow_it(index, wanted):
    async with client_of() as client:
        offers = await filled(client, offers_with(index), OLD, NEW)
        assert await keys_of(offers.query(wanted)) == "2"
        assert await listed(offers) == [(b"1", index.name)]
