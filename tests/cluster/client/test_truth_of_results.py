"""The results of a query are true only if there are any. On a real node."""

from dataclasses import dataclass

import pytest

from ringhold import AsyncClient, Client, Index

pytestmark = pytest.mark.long

PREFIX = "truth/"


@dataclass
class Member:
    __indexes__ = (Index("truth.team", "team"),)

    team: str


CALLS = [
    lambda client, team: client.scan(prefix=PREFIX + team),
    lambda client, team: client.find("truth.team", team),
    lambda client, team: client.query({"team": team}, prefix=PREFIX),
    lambda client, team: client.namespace(PREFIX).scan(prefix=team),
    lambda client, team: client.namespace(f"{PREFIX}{team}/").find("truth.team", page_size=1),
    lambda client, team: client.namespace(PREFIX).query({"team": team}),
    lambda client, team: client.collection(Member, prefix=PREFIX).scan(prefix=team),
    lambda client, team: client.collection(Member, prefix=PREFIX).find("truth.team", team),
    lambda client, team: client.collection(Member, prefix=PREFIX).query({"team": team}),
]


@pytest.fixture(scope="module")
def client(shared_one):
    with Client(shared_one.grpc, timeout=60) as connected:
        members = connected.collection(Member, prefix=PREFIX)
        members.ensure_indexes()
        for key in ("blue/1", "red/1", "red/2"):
            members.set(key, Member(key[:-2]))
        connected.set(PREFIX + "unfit", "{}")
        yield connected
        connected.delete_range(prefix=PREFIX)
        connected.drop_index("truth.team", wait=True)


@pytest.mark.parametrize("call", CALLS)
def test_results_are_true_like_their_list(client, call):
    """The test takes no result away, and its answer stays the same after the last one."""
    assert not call(client, "nobody")
    results = call(client, "red")
    assert [bool(results), bool(results), len(list(results)), bool(results)] == [True, True, 2, True]


@pytest.mark.usefixtures("client")
@pytest.mark.parametrize("call", CALLS)
async def test_asyncio_must_await_the_answer(shared_one, call):
    """`if` can't wait, so it raises."""
    async with AsyncClient(shared_one.grpc, timeout=60) as client:
        results = call(client, "red")
        with pytest.raises(TypeError, match=r"await results.exists\(\)"):
            bool(results)
        assert await results.exists()
        assert len([each async for each in results]) == 2
        assert not await call(client, "nobody").exists()


def test_a_token_continues_with_the_result_that_was_read_ahead(client):
    """The program has not got that result yet."""
    results = client.find("truth.team", "blue")
    assert results
    assert results.next_page_token
    assert list(client.find("truth.team", "blue", page_token=results.next_page_token)) == list(results)
    assert results.next_page_token is None


def test_skipped_records_are_no_results(client):
    """Each is reported once."""
    skipped = []
    results = client.collection(Member, prefix=PREFIX).scan(prefix="unfit", on_mismatch=skipped.append)
    assert (bool(results), list(results), len(skipped)) == (False, [], 1)
