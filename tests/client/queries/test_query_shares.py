"""`query` takes the routes of `find`, and they all give the same pages (P19)."""

import json
from collections import Counter

import pytest
from model.cluster import client_of, replaced
from support.virtual_time import virtual_time

from ringhold import Set
from ringhold.node.requests.query.execution.pipeline import RouteCounts

pytestmark = pytest.mark.long

USERS = 30
QUERIES = [
    {"filter": {"town": 1}},
    {"filter": {"town": {"$in": [0, 2]}}, "order_by": "-age"},
    {"filter": {"town": {"$gte": 0}, "mail": {"$ne": "m3"}}, "fields": ["age"]},
    {"filter": {"age": {"$in": [1, 17, 18, 29]}}, "allow_scan": True},
    {"allow_scan": True},
]


@pytest.fixture
def routes(monkeypatch):
    """Of all nodes together."""
    pages = Counter()
    monkeypatch.setattr(RouteCounts, "__init__", lambda self: setattr(self, "pages", pages))
    return pages


async def store_users(client):
    await client.create_index("by_town", fields=["town", "age"])
    await client.create_index("by_mail", fields=["mail"], unique=True)
    await client.batch([Set(f"u{n}", json.dumps({"town": n % 3, "age": n, "mail": f"m{n}"})) for n in range(USERS)])


async def answers(client):
    found = []
    for options in QUERIES:
        found.append([each async for each in client.query(**options, page_size=4)])
        assert await client.query(**options).count() == len(found[-1])
        token = None
        for direction in ("next_page_token", "previous_page_token", "next_page_token"):
            page = client.query(**options, limit=2, page_token=token)
            found.append([each async for each in page])
            token = getattr(page, direction)
    return found


@pytest.mark.ci_variants("limits0")
@pytest.mark.parametrize("limits", [{}, {"page_examined_max": 2, "page_counted_max": 2}])
@virtual_time
async def test_shares_give_what_a_gateway_gives(routes, limits):
    async with client_of(nodes=3, **limits) as client:
        await store_users(client)
        with replaced("LEADERS_MAX", 0):
            await answers(client)  # the first use of a field samples records with a scan, which may use shares
            routes.clear()
            expected = await answers(client)
        assert not routes["share"]
        await client.query({"town": 1}).count()
        routes.clear()
        assert await answers(client) == expected
        assert routes["share"]
        assert limits or routes["all_partitions"] == 1, "only the count that scans with a filter needs a gateway"


@virtual_time
async def test_a_unique_value_goes_through_its_claim_from_the_first_query_on(routes):
    async with client_of(nodes=3) as client:
        await store_users(client)
        await client.query({"town": 1}).count()
        await client.count_matches("by_town", 1)
        for look_up in (lambda mail: client.query({"mail": mail}), lambda mail: client.find("by_mail", mail)):
            routes.clear()
            for number in range(5):
                assert [each.key async for each in look_up(f"m{number}")] == [b"u%d" % number]
            assert routes == {"claim": 5, "share": 3}
