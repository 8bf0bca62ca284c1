"""The store for py-key-value in FastMCP, with TLS, and while a node fails. cloned_key_value.py has its host's tests."""

import asyncio

import fastmcp
import pytest
from fastmcp.server.middleware.caching import ResponseCachingMiddleware
from support.secured_node import secured_node

from ringhold import AccessDenied, AsyncClient
from ringhold.integrations.key_value import RingholdKeyValueStore
from ringhold.testing import LocalCluster


async def test_two_fastmcp_servers_share_a_cache_and_keep_state(ringhold_client):
    """The second server answers from what the first has cached, and the state of a session is in the cluster."""
    calls = []

    async def answer_of_a_new_server():
        async with AsyncClient() as client:
            store = RingholdKeyValueStore(client=client)
            caching = ResponseCachingMiddleware(cache_storage=store)
            server = fastmcp.FastMCP("shop", session_state_store=store, middleware=[caching])

            @server.tool
            async def price(item: str, context: fastmcp.Context) -> int:
                calls.append(item)
                await context.set_state("price", 7)
                return await context.get_state("price")

            async with fastmcp.Client(server) as caller:
                return (await caller.call_tool("price", {"item": "tea"})).data

    assert [await answer_of_a_new_server() for _ in range(2)] == [7, 7]
    assert calls == ["tea"]
    assert any(key.endswith(b":price") for key in ringhold_client.scan(prefix="key-value/", keys_only=True))


async def test_tls_and_the_rights_of_the_guide(tmp_path):
    """They suffice for each method. Without the token, or under another prefix, a call raises AccessDenied."""
    with secured_node(tmp_path, read="key-value/", write="key-value/") as urls:
        async with AsyncClient(urls.with_token) as client, AsyncClient(urls.without_token) as stranger:
            store = RingholdKeyValueStore(client=client)
            await store.put_many(["a", "b"], [{"n": 1}, {"n": 2}], collection="c", ttl=3_600)
            assert await store.get_many(["b", "x"], collection="c") == [{"n": 2}, None]
            assert (await store.collections(), await store.keys("c")) == (["c"], ["a", "b"])
            assert await store.delete("a", collection="c")
            assert await store.destroy_collection("c")
            assert await store.destroy()
            for denied in RingholdKeyValueStore(client=stranger), RingholdKeyValueStore(client=client, prefix="other/"):
                for call in denied.get("a"), denied.put_many(["a"], [{}]):
                    with pytest.raises(AccessDenied):
                        await call


async def test_the_loss_of_a_node_fails_no_call():
    """It is killed while eight tasks write, read and delete."""

    async def use(store, key):
        for step in range(20):
            if (key, step) == ("a", 5):
                cluster.kill("node-1")
            await store.put(key, {"step": step})
            assert await store.get(key) == {"step": step}
            assert await store.delete(key)

    with LocalCluster(3) as cluster:
        async with cluster.async_client(timeout=60) as client:
            store = RingholdKeyValueStore(client=client)
            await asyncio.gather(*(use(store, key) for key in "abcdefgh"))
