"""`patch_first` through a client, a view and a collection. tests/simulation/test_patch_first.py has the retries."""

import asyncio
from dataclasses import dataclass
from typing import ClassVar

import pydantic
import pytest
from client.models.test_collections_under_writes import between_requests
from client.queries.test_query_objects import OPEN, Task, everywhere, rank_of, tasks_through
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import Index, InvalidRequest, ModelMismatch, Set
from ringhold.api.client._collections._async.collection_queries import AsyncModelSource
from ringhold.api.client._collections._async.model_spaces import AsyncModelSpace

pytestmark = pytest.mark.long

TAKEN = {"state": "taken"}


@everywhere
@virtual_time
async def test_workers_share_a_query_and_get_each_record_once_in_its_order(source):
    async with tasks_through(source) as query:
        waiting, taken = query(OPEN, order_by="-rank", limit=1, consistency="stale"), []

        async def work():
            while job := await waiting.patch_first(TAKEN, add={"tries": 1}, ttl=60, keep_ttl=False):
                taken.append(job)

        await asyncio.gather(*(work() for _ in range(4)))
        stored = [each async for each in query(TAKEN, order_by="-rank")]
        # A worker that had to queue ends its turn before it returns, so only the TTLs show the order of the writes.
        assert list(map(rank_of, sorted(stored, key=lambda it: it.ttl_s))) == [5, 4, 3, 2, 1]
        taken.sort(key=rank_of, reverse=True)
        assert [(it.key, it.value, it.version) for it in taken] == [(it.key, it.value, it.version) for it in stored]
        assert all(each.ttl_s for each in (*taken, *stored))
        assert (await query(TAKEN).aggregate({"tries": {"$sum": "tries"}}))["tries"] == 5


@everywhere
@virtual_time
async def test_what_it_would_ignore_is_refused(source):
    async with tasks_through(source) as query:
        await anext(page := query(OPEN, limit=1))
        for options in ({"limit": 0}, {"offset": 1}, {"page_token": page.next_page_token}):
            with pytest.raises(InvalidRequest, match="takes no"):
                await query(OPEN, **options).patch_first(TAKEN)
        for wrong in (query(allow_scan=True).patch_first(TAKEN), query(OPEN).patch_first()):
            with pytest.raises(InvalidRequest, match="needs"):
                await wrong
        with pytest.raises(InvalidRequest, match="keep_ttl"):
            await query(OPEN).patch_first(TAKEN, ttl=5)
        with pytest.raises(TypeError, match="upsert"):
            await query(OPEN).patch_first(TAKEN, upsert=True)
        with pytest.raises(TypeError):
            await query(OPEN).patch_first(TAKEN, request_id="no bytes")
        assert await query(OPEN).count() == 5


@everywhere
@virtual_time
async def test_it_takes_a_sorted_order_and_several_indexes(source):
    async with tasks_through(source) as query:
        by_tries = query(OPEN, order_by=["tries", "-rank"])
        assert [rank_of(await by_tries.patch_first(add={"tries": 1})) for _ in range(2)] == [5, 4]
        either = query({"$or": [{"state": "done"}, {"tries": 1}]}, order_by="rank")
        assert len((await either.explain()).indexes) == 2
        taken = [await either.patch_first({"state": "taken", "tries": 2}) for _ in range(4)]
        assert [each and rank_of(each) for each in taken] == [0, 4, 5, None]


@virtual_time
async def test_a_program_repeats_a_call_by_an_id_of_its_own():
    async with tasks_through("view") as query:
        first, again = [await query(OPEN).patch_first(TAKEN, request_id=b"order 17") for _ in range(2)]
        assert (first, await query(OPEN).count()) == (again, 4)
        with pytest.raises(InvalidRequest, match="takes no fields"):
            await query(OPEN, fields=["rank"]).patch_first(TAKEN)


class Ticket(pydantic.BaseModel):
    rank: int
    state: str = "open"
    tries: int = pydantic.Field(0, le=1)

    @pydantic.field_validator("state")
    @classmethod
    def lower(cls, state):
        return state.lower()


@virtual_time
async def test_a_collection_selects_by_its_objects_and_stores_only_what_loads():
    async with client_of() as client:
        tickets, skipped = client.collection(Ticket, prefix="t/"), []
        stored = ['{"state": "open"}', '{"rank": 1, "state": "done"}', '{"rank": 2, "state": "OPEN", "own": 1}']
        await client.batch([Set(f"t/{number}", text) for number, text in enumerate(stored)])
        with pytest.raises(ModelMismatch, match="rank"):
            await tickets.query(OPEN, allow_scan=True).patch_first(TAKEN)
        waiting = tickets.query(OPEN, allow_scan=True, on_mismatch=skipped.append)
        with pytest.raises(ModelMismatch, match="tries"):
            await waiting.patch_first(add={"tries": 2})
        assert [each.value.decode() async for each in client.scan()] == stored
        taken = await waiting.patch_first({"state": "TAKEN"})
        assert (taken.key, taken.value) == (b"2", Ticket(rank=2, state="taken"))
        assert b'"own":1' in (await client.get("t/2")).value
        assert (await waiting.patch_first(TAKEN), len(skipped)) == (None, 3)


@dataclass
class Ranked:
    __indexes__: ClassVar = (Index("by_rank", "rank"),)

    rank: int
    state: str


@virtual_time
async def test_a_collection_finds_a_job_that_moves_behind_its_pages():
    async with client_of(page_examined_max=2) as client:
        jobs = client.collection(Ranked, prefix="j/")
        await jobs.ensure_indexes()
        await jobs.batch([Set(f"{{one}}{rank}", Ranked(rank, "done")) for rank in range(1, 20)])
        await jobs.set("{one}moving", Ranked(99, "open"))
        requests = []

        async def move():
            requests.append(1)
            if len(requests) == 3:
                await jobs.patch("{one}moving", {"rank": 0})

        assert await jobs.query(OPEN, order_by="rank").count() == 1
        between_requests(client, move)
        assert (await jobs.query(OPEN, order_by="rank").patch_first(TAKEN)).value == Ranked(0, "taken")


@virtual_time
async def test_a_collection_leaves_a_record_that_changes_after_it_was_read():
    async with client_of() as client:
        tasks = client.collection(Task, prefix="t/")
        await tasks.ensure_indexes()
        await tasks.batch([Set(str(rank), Task(rank)) for rank in range(2)])
        store = tasks._space.store_patched

        async def overtaken(*arguments, **options):
            await tasks.patch("0", {"rank": 5})
            return await store(*arguments, **options)

        tasks._space.store_patched = overtaken
        assert (await tasks.query(OPEN, order_by="rank").patch_first(TAKEN)).key == b"1"


@virtual_time
async def test_the_workers_of_a_collection_take_turns_instead_of_writing_in_vain():
    async with client_of() as client:
        tasks, writes = client.collection(Task, prefix="t/"), []
        await tasks.ensure_indexes()
        await tasks.batch([Set(str(rank), Task(rank)) for rank in range(40)])
        store = tasks._space.store_patched
        tasks._space.store_patched = lambda *arguments, **options: (writes.append(1), store(*arguments, **options))[1]

        async def work():
            count = 0
            while await tasks.query(OPEN, order_by="rank").patch_first(TAKEN):
                count += 1
            return count

        counts = await asyncio.gather(*(work() for _ in range(8)))
        assert (sum(counts), min(counts) > 2) == (40, True)
        assert len(writes) < 40 + 2 * 8


@everywhere
@virtual_time
async def test_workers_that_skip_locked_records_get_different_ones_without_conflicts(source, monkeypatch):
    async with tasks_through(source) as query:
        waiting = query(OPEN, order_by="-rank")
        with pytest.raises(TypeError, match="skip_locked"):
            await waiting.patch_first(TAKEN, skip_locked="yes")
        monkeypatch.delattr(AsyncModelSource, "_store_first")  # where a collection competes for the first match
        taken = await asyncio.gather(*(waiting.patch_first(TAKEN, skip_locked=True) for _ in range(4)))
        assert sorted(map(rank_of, taken)) == [2, 3, 4, 5]
        assert rank_of(await waiting.patch_first(TAKEN, skip_locked=True)) == 1
        assert await waiting.patch_first(TAKEN, skip_locked=True) is None


@virtual_time
async def test_the_reservation_of_a_failed_worker_hides_no_job(monkeypatch):
    async with tasks_through("collection") as query:
        waiting = query(OPEN, order_by="rank")
        with monkeypatch.context() as broken:
            broken.setattr(AsyncModelSpace, "store_patched", lambda *_, **__: 1 / 0)
            with pytest.raises(ZeroDivisionError):
                await waiting.patch_first(TAKEN, skip_locked=True)
        assert [rank_of(await waiting.patch_first(TAKEN, skip_locked=True)) for _ in range(5)] == [2, 3, 4, 5, 1]


@virtual_time
async def test_workers_read_their_candidates_in_pages_that_the_nodes_allow():
    async with tasks_through("collection", page_items_max=10) as query:
        waiting = query(OPEN, order_by="rank", page_size=10)
        taken = await asyncio.gather(*(waiting.patch_first(TAKEN, skip_locked=True) for _ in range(3)))
        assert sorted(map(rank_of, taken)) == [1, 2, 3]
