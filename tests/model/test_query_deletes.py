"""`query(…).delete()` removes what the query finds, also if that moves in the index."""

from contextlib import suppress
from dataclasses import dataclass

import pytest
from model.cluster import client_of
from model.test_collections_under_writes import ACCOUNTS, between_requests, ranked_accounts
from model.test_counts_under_writes import JOBS, jobs
from support.virtual_time import virtual_time

from ringhold import InvalidRequest, KeyNotFound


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
        await client.set("plain", "no JSON")
        assert await client.query({}, allow_scan=True).delete() == 2
