"""The methods of a query act on the records that it finds, and refuse the arguments that they would ignore."""

from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import ClassVar

import pytest
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import Index, InvalidRequest, PartlyPatched

pytestmark = pytest.mark.long

TOTAL = {"total": {"$sum": "rank"}}
OPEN = {"state": "open"}


@dataclass
class Task:
    __indexes__: ClassVar = (Index("by_state", "state", "rank"), Index("by_tries", "tries"))

    rank: int
    state: str = "open"
    tries: int = 0


@asynccontextmanager
async def tasks_through(source, **limits):
    """Yields the function that makes a query. The ranks 1 to 5 are open."""
    async with client_of(**limits) as client:
        tasks = client.collection(Task, prefix="t/")
        await tasks.ensure_indexes(check_records=False)  # the limits may allow no page of the usual size
        for rank in range(6):
            await tasks.set(str(rank), Task(rank, "open" if rank else "done"))
        await client.set("other", '{"state": "open", "rank": 100}')
        yield {
            "client": lambda *given, **options: client.query(*given, prefix="t/", **options),
            "view": client.namespace("t/").with_codec("json").query,
            "collection": tasks.query,
        }[source]


everywhere = pytest.mark.parametrize("source", ["client", "view", "collection"])


def rank_of(record):
    return int(record.key[-1:])


@everywhere
@virtual_time
async def test_first_heeds_the_order_and_the_page_and_leaves_the_iterator(source):
    async with tasks_through(source) as query:
        top = query(OPEN, order_by="-rank", limit=2)
        assert rank_of(await anext(top)) == rank_of(await top.first()) == 5
        assert [rank_of(each) async for each in top] == [4]
        second = query(OPEN, order_by="-rank", limit=2, page_token=top.next_page_token)
        assert rank_of(await second.first()) == rank_of(await anext(second)) == 3
        assert rank_of(await query(OPEN, order_by="-rank", limit=2, page_token=second.previous_page_token).first()) == 5
        assert rank_of(await query(OPEN, order_by=["tries", "-rank"], offset=2).first()) == 3
        assert await query(OPEN, limit=0).first() is await query({"state": "late"}).first() is None


@everywhere
@virtual_time
async def test_one_object_asks_anew_for_each_action(source):
    async with tasks_through(source) as query:
        wanted = {"state": "open", "rank": {"$gt": 2}}
        late = query(wanted)
        wanted["rank"]["$gt"] = 0
        assert await late.exists()
        assert await late.count() == await late.patch(add={"rank": 10}, dry_run=True) == 3
        assert await late.patch({"tries": 1}, add={"rank": 10}) == 3
        assert (await late.aggregate(TOTAL, group_by="tries"))["total"] == 13 + 14 + 15
        assert await late.delete() == 3
        assert not await late.exists()
        assert (await query(allow_scan=True).aggregate(TOTAL))["total"] == 0 + 1 + 2


@everywhere
@virtual_time
async def test_what_an_action_would_ignore_is_refused(source):
    async with tasks_through(source) as query:
        await anext(page := query(OPEN, limit=1))
        actions = (lambda it: it.delete(), lambda it: it.patch({"state": "late"}), lambda it: it.aggregate(TOTAL))
        for name, given in (
            ("limit", 0),
            ("limit", 2),
            ("offset", 1),
            ("order_by", "rank"),
            ("page_token", page.next_page_token),
        ):
            for action in actions:
                with pytest.raises(InvalidRequest, match=f"takes no {name}"):
                    await action(query(OPEN, **{name: given}))
        with pytest.raises(InvalidRequest, match="needs a filter"):
            await query(allow_scan=True).patch({"state": "late"})
        for name in ("prefix", "allow_scan", "upsert", "if_version"):
            with pytest.raises(TypeError, match=name):
                await query(OPEN).patch({"state": "late"}, **{name: 1})
        assert await query(OPEN).count() == 5


@virtual_time
async def test_a_patch_keeps_to_the_hash_tag_and_reports_the_keys_of_its_view():
    async with client_of() as client:
        view = client.namespace("v/").with_codec("json")
        for key, number in {"a/{x}1": 1, "a/{x}2": "many", "a/{y}1": 1, "b/{x}1": 1}.items():
            await view.set(key, {"n": number})
        with pytest.raises(PartlyPatched) as caught:
            await view.query({}, prefix="a/", hash_tag="x", allow_scan=True).patch(add={"n": 1})
        assert caught.value.refused_keys == [b"a/{x}2"]
        assert [each.value["n"] async for each in view.scan()] == [2, "many", 1, 1]


@virtual_time
async def test_first_passes_the_records_that_a_collection_leaves_out():
    async with client_of() as client:
        tasks, skipped = client.collection(Task, prefix="t/"), []
        await client.set("t/1", '{"state": "open"}')
        await tasks.set("2", Task(2))
        assert (await tasks.query(OPEN, allow_scan=True, on_mismatch=skipped.append).first()).value == Task(2)
        assert len(skipped) == 1


@everywhere
@virtual_time
async def test_a_query_without_a_filter_counts_as_the_prefix_does(source):
    async with tasks_through(source, sort_examined_max=2) as query:
        for wanted in (None, {}):
            for order_by in (None, ["-rank", "state"], "tries"):
                assert await query(wanted, order_by=order_by, limit=2).count() == 6
                assert await query(wanted, order_by=order_by, offset=5).exists()
                assert not await query(wanted, order_by=order_by, offset=6).exists()
        for action in (query({"rank": 1}).count, query({"rank": 1}).exists, query({}).delete):
            with pytest.raises(InvalidRequest, match="allow_scan"):
                await action()


@virtual_time
async def test_an_order_by_numbers_that_are_stored_as_text_warns_unless_it_is_right():
    async with client_of(diagnostics=True) as client:
        for prefix in "abcde":
            for key, price in enumerate(["12.5", "3.5"]):
                await client.set(f"{prefix}/{key}", f'{{"price": "{price}", "zip": "1234{key}"}}')
        await client.create_index("by_price", fields=["price:number"], prefix="d/")

        def by(order_by, prefix):
            return client.query({}, prefix=prefix, order_by=order_by)

        for ask in (anext(by("price", "a/")), by("-price", "b/").first()):
            with pytest.warns(UserWarning, match="stored as text in 'price', so in an order .* price:number"):
                await ask
        assert (await by("price", "d/").first()).key == b"d/1"
        assert (await by(["price:number", "zip"], "e/").first()).key == b"e/1"
        assert (await by("price:caseless", "e/").first()).key == b"e/0"


@everywhere
@virtual_time
async def test_all_records_are_read_but_not_changed_without_allow_scan(source):
    async with tasks_through(source) as query:
        everything = query({}, page_size=4)
        records = [each async for each in everything]
        assert len(records) == (await query({}).explain()).matches == 6
        assert await query(None).first() == records[0]
        with pytest.raises(InvalidRequest, match="allow_scan"):
            await everything.delete()
        for change in (everything.patch, everything.patch_first):
            with pytest.raises(InvalidRequest, match="allow_scan"):
                await change({"rank": 9})
        assert [each async for each in query({})] == records
