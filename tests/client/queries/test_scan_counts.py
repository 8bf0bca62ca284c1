"""A count that scans with a filter reads each record once, on all nodes at the same time."""

import pytest
from client.queries.test_planned_queries import store
from model.cluster import client_of
from pydantic import BaseModel
from support.virtual_time import pass_time, virtual_time

from ringhold.api.client._async.sender import sender_of
from ringhold.api.client._core import page_calls
from ringhold.api.proto.ringhold.v1.kv_pb2 import ScanRequest
from ringhold.node.state.reading import aggregates

pytestmark = pytest.mark.long

DOCUMENTS = {f"{prefix}{n:02}": {"even": n % 2 == 0} for prefix in ("r/", "r/{t}", "s/") for n in range(20)}
EVEN = {"even": True}


@virtual_time
async def test_every_kind_of_selection_is_counted_across_pages():
    async with client_of(3, page_counted_max=3) as client:
        await store(client, DOCUMENTS)
        await client.set("r/{t}raw", "no JSON")
        await pass_time(5)  # so that the followers have applied the writes
        assert await client.count(filter=EVEN) == 30
        assert await client.count(start="r/04", end="r/10", filter=EVEN) == 3
        assert await client.count(start="r/04", end="r/04", filter=EVEN) == 0
        assert await client.count(prefix="r/{t}", filter=EVEN) == 10
        assert await client.query(EVEN, prefix="r/", allow_scan=True).count() == 20
        assert await client.query(EVEN, prefix="r/", allow_scan=True, consistency="stale").count() == 20
        assert await client.query(EVEN, hash_tag="t", allow_scan=True).count() == 10
        assert await client.query(hash_tag="t").count() == 21


@virtual_time
async def test_no_record_is_read_twice():
    async with client_of(3, page_counted_max=3) as client:
        await store(client, DOCUMENTS)
        request = ScanRequest(filtered={"prefix": b""}, filter='{"even": true}', count_only=True)
        pages = [await sender_of(client).bulk_read(request, None)]
        while pages[-1].next_page_token:
            request.page_token = pages[-1].next_page_token
            pages.append(await sender_of(client).bulk_read(request, None))
        assert sum(each.count for each in pages) == 30
        assert sum(each.examined for each in pages) <= len(DOCUMENTS)


class Number(BaseModel):
    even: bool


@virtual_time
async def test_a_collection_scans_once_unless_a_value_has_an_unusual_spelling(monkeypatch):
    async with client_of(3, page_counted_max=3) as client:
        await store(client, DOCUMENTS)
        query = client.collection(Number, prefix="s/").query(EVEN, allow_scan=True)
        read = []
        verify = aggregates.verify_checksums
        monkeypatch.setattr(aggregates, "verify_checksums", lambda rows: read.extend(rows) or verify(rows))
        assert (await query.count(), len(read)) == (10, 20)
        await store(client, {"s/yes": {"even": "yes"}, "s/no": {"even": "no"}})
        assert await query.count() == 11


@virtual_time
async def test_a_released_client_that_asks_the_leaders_is_sent_to_a_gateway(monkeypatch):
    monkeypatch.setattr(page_calls, "_may_scan_values", lambda _: False)
    async with client_of(3) as client:
        await store(client, DOCUMENTS)
        for _ in range(2):  # the first responses offer shares
            assert await client.count(filter=EVEN) == await client.query(EVEN, allow_scan=True).count() == 30
