"""`query(…).delete()` removes what the query finds, also if that moves in the index."""

from contextlib import suppress
from dataclasses import dataclass
from itertools import count

import pytest
from client.models.test_collections_under_writes import ACCOUNTS, between_requests, ranked_accounts
from client.queries.test_counts_under_writes import JOBS, jobs
from model.cluster import client_of
from support.virtual_time import virtual_time

from ringhold import InvalidRequest, KeyNotFound, Set
from ringhold.node.requests.query.execution.key_walk import KeyWalk

pytestmark = pytest.mark.long


@virtual_time
async def test_a_record_that_moves_is_deleted_and_one_that_has_stopped_matching_stays():
    async with jobs(nodes=1) as client:
        ranks = [1000]

        async def move():
            ranks[0] *= -1
            await client.patch("job/{0}/0", {"state": "done"})
            with suppress(KeyNotFound):
                await client.patch("job/{0}/8", {"ranks": ranks})

        between_requests(client, move)
        assert await client.query({"state": "open"}, prefix="job/", hash_tag="0").delete() == JOBS // 2 - 1
        assert await client.namespace("job/").query({"state": "open"}).delete() == JOBS // 2
        assert [each.key async for each in client.scan()] == [b"job/{0}/0", b"job/{0}/done"]


@virtual_time
async def test_a_delete_of_many_matches_scans_no_partition(monkeypatch):
    """That would cost as much as the partition has records. One that moves behind the deleted ones is found anyway."""
    monkeypatch.setattr(KeyWalk, "_scan", lambda *_: pytest.fail("a scan"))
    async with client_of(nodes=3, page_items_max=4, page_examined_max=12) as client:
        await client.create_index("by_rank", prefix="job/", fields=["rank"])
        await client.batch(Set(f"job/{{0}}/{rank}", f'{{"rank": {rank}}}') for rank in range(60))
        requests = count()

        async def move():
            if next(requests) == 4:
                await client.set("job/{0}/59", '{"rank": 10}')

        between_requests(client, move)
        assert await client.query({"rank": {"$gte": 10}}, prefix="job/").delete() == 50
        assert await client.count() == 10


@dataclass
class Note:
    text: str


@virtual_time
async def test_a_collection_deletes_by_its_objects():
    async with ranked_accounts() as accounts:
        assert await accounts.query({"rank": {"$gte": 3}, "coins": 1}).delete() == ACCOUNTS - 3
        notes = accounts.client.collection(Note, prefix="n/")
        for text in "ab":
            await notes.set(text, Note(text))
        assert await notes.query({"text": "a"}, allow_scan=True).delete() == 1
        assert await notes.query({}, allow_scan=True).delete() == 1
        assert await accounts.client.count() == 3


@virtual_time
async def test_a_delete_that_may_mean_fewer_records_is_refused():
    async with client_of(nodes=1) as client:
        await client.set("n/1", '{"text": "a"}')
        for source in (client, client.collection(Note, prefix="n/")):
            for options in ({"filter": None}, {"limit": 0}, {"limit": 1}, {"order_by": "text"}, {"allow_scan": False}):
                with pytest.raises(InvalidRequest):
                    await source.query(**{"filter": {"text": "a"}, "allow_scan": True, **options}).delete()
        await client.set("n/plain", "no JSON")
        with pytest.raises(InvalidRequest, match="whole_cluster"):
            await client.query({}, allow_scan=True).delete()
        assert await client.query({}, prefix="n/", allow_scan=True).delete() == 2
