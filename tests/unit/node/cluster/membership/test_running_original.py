"""A node with a rebuilt engine looks for another process with its id, and only an answer stops it."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import pytest
from support.bootstrapping import SEEDS, BootstrapNetwork, BootstrappingNode
from support.fake_gossip_transport import FakeGossipTransport
from support.virtual_time import virtual_time

from ringhold.node.cluster.membership.running_original import SEARCH_S_MAX, OriginalSearch

ELSEWHERE = "copy:2"


@asynccontextmanager
async def three_nodes() -> AsyncIterator[tuple[BootstrapNetwork, str]]:
    """The network of a formed cluster, and the id of its node at `c:2`."""
    network = BootstrapNetwork()
    nodes = [BootstrappingNode(network, name) for name in "abc"]
    await asyncio.gather(*(node.start() for node in nodes))
    yield network, nodes[2].node_id
    await network.stop(*nodes)


async def search(
    network: BootstrapNetwork, node_id: str, contacts: Sequence[str], own_address: str = ELSEWHERE
) -> tuple[str | None, float]:
    """What the search finds, and how long it takes."""
    transport = FakeGossipTransport(handlers=network.handlers, origin=own_address, cut=network.is_cut)
    loop = asyncio.get_running_loop()
    started_at = loop.time()
    found = await OriginalSearch(node_id=node_id, own_address=own_address, transport=transport).run(contacts)
    return found, loop.time() - started_at


async def never_answer(_route: str, _body: bytes) -> bytes:
    return await asyncio.Future()


async def answer_nonsense(_route: str, _body: bytes) -> bytes:
    return b"<html>"


@pytest.mark.parametrize("contacts", [SEEDS, ["c:2"], ["b:2"], ["silent:2", "closed:2", "b:2"]])
@virtual_time
async def test_a_running_original_is_found_at_once(contacts: Sequence[str]) -> None:
    """It is a seed itself, or a seed knows its address."""
    async with three_nodes() as (network, node_id):
        network.handlers["silent:2"] = never_answer
        assert await search(network, node_id, contacts) == ("c:2", 0)


@virtual_time
async def test_a_node_at_a_new_address_continues() -> None:
    """Its old address is closed, or belongs to another node or service. One that drops packets delays it briefly."""
    async with three_nodes() as (network, node_id):
        del network.handlers["c:2"]
        assert await search(network, node_id, SEEDS) == (None, 0)
        for successor in (network.handlers["a:2"], answer_nonsense):
            network.handlers["c:2"] = successor
            assert await search(network, node_id, SEEDS) == (None, 0)
        network.handlers["c:2"] = never_answer
        assert await search(network, node_id, SEEDS) == (None, pytest.approx(SEARCH_S_MAX))


@virtual_time
async def test_a_node_at_its_old_address_does_not_wait_for_itself() -> None:
    """Its port is bound, but not served yet."""
    async with three_nodes() as (network, node_id):
        network.handlers["c:2"] = never_answer
        assert await search(network, node_id, SEEDS, own_address="c:2") == (None, 0)
