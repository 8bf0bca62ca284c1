"""Nodes with TLS connect only to the node that they mean, and only if the certificate proves it."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from support.cluster_secrets import authenticator
from support.network_peers import KINDS, Peer, connect_all, exchange_heartbeats, start, wait_for
from support.node_certificates import certificates, tls_of
from support.relay import relay_to


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    return certificates(tmp_path / "certs", "a", "b", "c")


@asynccontextmanager
async def two_peers(folder: Path, *names: str, client_auth: bool = True) -> AsyncIterator[tuple[Peer, Peer]]:
    """Peers a and b, with the certificates of these names."""
    a, b = [
        await start(node_id, secrets=authenticator(tls=tls_of(folder, name, client_auth=client_auth)))
        for node_id, name in zip("ab", names, strict=True)
    ]
    try:
        yield a, b
    finally:
        await a.stop()
        await b.stop()


@pytest.mark.parametrize("client_auth", [True, False])
async def test_nodes_connect_over_tls(folder: Path, client_auth: bool) -> None:
    """All streams between two nodes work over TLS."""
    async with two_peers(folder, "a", "b", client_auth=client_auth) as (a, b):
        connect_all(a, b)
        await wait_for(lambda: all(peer.of(kind).open for peer in (a, b) for kind in KINDS))
        await exchange_heartbeats(a, b)


@pytest.mark.long
async def test_distant_nodes_connect(folder: Path) -> None:
    """At round trips of 150 ms the handshakes take longer than the pause between two attempts."""
    async with two_peers(folder, "a", "b") as (a, b), relay_to(int(b.address.grpc.rpartition(":")[2]), 0.15) as relay:
        a.transport.set_peers({"b": replace(b.address, grpc=f"127.0.0.1:{relay.port}")})
        b.transport.set_peers({"a": a.address})
        await wait_for(lambda: a.requests.open and b.requests.open)
        await exchange_heartbeats(a, b)


async def test_a_node_with_another_certificate_is_not_dialled(folder: Path) -> None:
    """A node that knows the cluster secret, but has the certificate of another one, gets no streams."""
    async with two_peers(folder, "a", "c") as (a, b):
        connect_all(a, b)
        await wait_for(lambda: "verif" in str(a.transport.unreachable().get("b")).lower())
        assert not a.requests.began
        assert not b.requests.began


async def test_a_node_must_show_its_own_certificate(folder: Path) -> None:
    """A node that opens streams with the certificate of another one is refused."""
    async with two_peers(folder, "c", "b") as (a, b):
        connect_all(a, b)
        await wait_for(lambda: "ringhold://ringhold/node/c" in str(a.transport.unreachable().get("b")))
        assert not b.requests.began


async def test_no_stream_without_tls(folder: Path) -> None:
    """A node without TLS can't connect to one with TLS."""
    a = await start("a")
    b = await start("b", secrets=authenticator(tls=tls_of(folder, "b")))
    try:
        a.transport.set_peers({"b": replace(b.address)})
        await wait_for(lambda: a.transport.unreachable().get("b"))
        assert not a.requests.began
    finally:
        await a.stop()
        await b.stop()


@pytest.mark.long
async def test_a_hello_with_a_wrong_certificate_changes_nothing(folder: Path) -> None:
    """Its generation is not recorded, so the real node, which has a lower one, is still accepted."""
    impostor = await start("a", generation=1_000, secrets=authenticator(tls=tls_of(folder, "c", client_auth=True)))
    async with two_peers(folder, "a", "b") as (a, b):
        try:
            connect_all(impostor, b)
            await wait_for(lambda: "ringhold://ringhold/node/c" in str(impostor.transport.unreachable().get("b")))
        finally:
            await impostor.stop()
        connect_all(a, b)
        await wait_for(lambda: all(peer.of(kind).open for peer in (a, b) for kind in KINDS))
