"""A query reads about what its best index needs, and a good plan reads no more than that."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from model.cluster import client_of, replaced
from support.rivals import as_rival
from support.virtual_time import virtual_time

from ringhold import InvalidRequest
from ringhold.node.requests.query.leader.large_reads import LargeReads

RECORDS = 1_200
ANN = {"active": True, "user": 7}


def ticket(number):
    return {
        "active": number % 10 > 0,
        "user": number % 300,
        "fifth": number % 5,
        "n": number,
        "total": number * 7 % RECORDS,
        "tags": ["web", f"t{number % 400}"],
    }


@asynccontextmanager
async def tickets_on(nodes, key=lambda number: f"{number:04}", **limits):
    async with client_of(nodes, **limits) as client:
        view = client.namespace("t/").with_codec("json")
        for fields in (["active"], ["user"], ["fifth"], ["total"], ["tags"], ["active", "n"]):
            await view.create_index("_".join(fields), fields=fields)
        await view.set_many({key(number): ticket(number) for number in range(RECORDS)})
        yield view


async def read(view, wanted, **options):
    """The numbers of the matches, the first index that was read, and the records examined."""
    matches = view.query(wanted, **options)
    numbers = [each.value["n"] async for each in matches]
    return numbers, (await view.query(wanted, **options).explain()).index, matches.examined


@pytest.mark.long
@pytest.mark.parametrize("nodes", [1, 3])
@virtual_time
async def test_each_kind_of_query_finds_its_narrow_index(nodes):
    of_ann = [7, 307, 607, 907]
    async with tickets_on(nodes, sort_examined_max=300) as view:
        assert await read(view, ANN) == (of_ann, "user", 4)
        assert await read(view, ANN, order_by="-total") == ([307, 607, 907, 7], "user", 4)
        assert await read(view, {"tags": {"$all": ["t7", "web"]}}) == ([7, 407, 807], "tags", 3)
        assert await read(view, {"active": True, "total": {"$gte": 7, "$lt": 8}}) == ([1], "total", 1)
        either = {"active": True, "$or": [{"user": 7}, {"tags": "t9"}]}
        assert (await read(view, either))[::2] == (sorted([*of_ann, 9, 409, 809]), 7)

        numbers, index, examined = await read(view, ANN, order_by="-n", limit=10)
        assert (numbers, index) == (of_ann[::-1], "user")
        assert 4 < examined <= 25 * nodes, "the first records of the plan count too"

        counted = await view.query(ANN).aggregate({"sum": {"$sum": "n"}})
        assert (counted["sum"], counted.examined, await view.query(ANN).count()) == (sum(of_ann), 4, 4)

        dearest = sorted((each for each in map(ticket, range(RECORDS)) if each["active"]), key=lambda it: -it["total"])
        numbers, index, examined = await read(view, {"active": True}, order_by="-total", limit=5)
        assert (numbers, index) == ([each["n"] for each in dearest[:5]], "total")
        assert examined <= 12 * nodes
        everything, _, _ = await read(view, {"active": True}, order_by="-total")
        assert everything == [each["n"] for each in dearest], "more than a sort may examine"
        with pytest.raises(InvalidRequest, match="at most 300"):  # records without a total would come first
            await read(view, {"active": True}, order_by="total", limit=5)


@pytest.mark.long
@virtual_time
async def test_a_good_plan_stays_and_a_rival_too_large_to_list_is_followed():
    async with tickets_on(1) as view:
        assert (await read(view, {"active": False, "tags": "web"}))[1:] == ("active", RECORDS // 10)
        with replaced("LISTED_MAX", 10):
            numbers, index, examined = await read(view, {"active": True, "fifth": 1}, limit=60)
        assert (numbers, index) == (list(range(1, 300, 5)), "fifth")
        assert examined <= 70

        await view.create_index("active_tags", fields=["active", "tags"])
        with replaced("LISTED_MAX", 10):
            assert (await read(view, {"active": True, "tags": "web", "fifth": 1}, limit=60))[:2] == (numbers, "fifth")


@pytest.mark.long
@pytest.mark.parametrize("tag", "abc")
@virtual_time
async def test_records_in_one_partition_do_not_hide_from_the_sample(tag):
    async with tickets_on(1, key=lambda number: f"{{{tag}}}{number:04}") as view:
        numbers, index, examined = await read(view, ANN)
        assert (numbers, index) == ([7, 307, 607, 907], "user")
        assert examined < 300


@pytest.mark.long
@virtual_time
async def test_a_transaction_guards_the_narrow_range_and_sees_phantoms_in_it():
    async def runs_with(meanwhile, **options):
        results = []

        async def function(txn):
            results.append([each.value["n"] async for each in txn.query(ANN | {"n": {"$gte": 0}}, **options)])
            txn.set("audit", {})
            if len(results) == 1:
                with as_rival():
                    await meanwhile

        await view.transaction(function)
        return results

    async with tickets_on(3, key=lambda number: f"{RECORDS - number:04}") as view:
        with replaced("EXAMINED_MAX", 400):
            assert await runs_with(view.delete("0001")) == [[7, 307, 607, 907]], "in the order of the plan"
            assert await runs_with(view.set("x", ANN | {"n": 8}), limit=3) == [[7, 307, 607], [7, 8, 307]]
            assert await runs_with(view.delete("x"), order_by="-n") == [[907, 607, 307, 8, 7], [907, 607, 307, 7]]


@pytest.mark.long
@virtual_time
async def test_large_records_of_a_rival_do_not_use_up_the_limits_of_a_sort_or_a_transaction():
    async def count_twice(txn):
        txn.set("audit", {})
        return [await txn.query(ANN | {"user": {"$in": [7, nobody]}}).count() for nobody in (-1, -2)]

    async with tickets_on(1) as view:
        await view.set_many({f"file{number}": {"user": 7, "text": "x" * 20_000} for number in range(50)})
        with replaced("SORT_WORK_MAX", 2**19):
            assert await read(view, ANN, order_by="total") == ([7, 907, 607, 307], "user", 54)
        with replaced("EXAMINED_BYTES_MAX", 1_500_000):
            assert await view.transaction(count_twice) == [4, 4]


@pytest.mark.long
@virtual_time
async def test_ties_in_a_transaction_keep_the_order_of_the_planned_index():
    async def first_three(txn):
        found = [txn.query(ANN, order_by=order, limit=3) for order in ("fifth", "-fifth")]
        return [[each.value["n"] async for each in matches] for matches in found]

    async with tickets_on(1) as view:
        await view.create_index("ordered", fields=["active", "fifth", "total"])
        with replaced("EXAMINED_MAX", 400):
            assert await view.transaction(first_three) == [[7, 907, 607], [307, 607, 907]]


@pytest.mark.long
@virtual_time
async def test_a_plan_that_only_skips_entries_is_compared_too():
    async with tickets_on(1) as view:
        await view.create_index("ordered", fields=["active", "total", "fifth"])
        await view.set_many({f"more{number}": ticket(1) | {"total": number} for number in range(3 * RECORDS)})
        numbers, index, examined = await read(view, ANN | {"fifth": 9}, order_by="total", limit=5)
        assert (numbers, index, examined) == ([], "fifth", 0)


@pytest.mark.long
@virtual_time
async def test_a_sort_whose_index_begins_with_other_keys_still_fills_its_page():
    async with tickets_on(1, page_examined_max=150, sort_examined_max=300) as view:
        await view.set_many({f"more{number}": {"total": RECORDS + number} for number in range(RECORDS)})
        explained = (
            await view.namespace("0", require_separator=False).query({"fifth": 1}, order_by="-total", limit=5).explain()
        )
        assert (explained.indexes, explained.examined) == (("fifth",), 200)


@pytest.mark.exhaustive
@virtual_time
async def test_narrow_reads_that_compete_are_not_foreseen_as_large(monkeypatch):
    became_large, add = [], LargeReads.add
    async with tickets_on(3) as view:
        await view.set_many({f"more{number}": {"active": True, "user": number % 100} for number in range(14_000)})
        monkeypatch.setattr(LargeReads, "add", lambda reads, read: became_large.append(add(reads, read)))
        await asyncio.gather(*[view.query(ANN).aggregate({"sum": {"$sum": "n"}}) for _ in range(40)])
        assert not became_large
