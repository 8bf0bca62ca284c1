"""A node believes a new IP address of a name only if the node with that name answers there."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from support.cluster_secrets import authenticator
from support.network_peers import KINDS, start, wait_for
from support.node_certificates import certificates, tls_of
from support.virtual_time import pass_time, run_ready_tasks, virtual_time

from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.cluster.peers.learned_addresses import CHECK_INTERVAL_S, LearnedAddresses


@asynccontextmanager
async def learning(nodes: dict[str, str], own: str = "a.test:2") -> AsyncIterator[tuple[LearnedAddresses, list[str]]]:
    """`nodes` has the advertised address of the node at each address. The list gets the addresses that are called."""
    called = []

    async def identify(address: str) -> str | None:
        called.append(address)
        return nodes.get(address)

    addresses = LearnedAddresses(own_address=own, identify=identify, clock=LoopClock(), log=lambda *_, **__: None)
    task = asyncio.ensure_future(addresses.run())
    try:
        yield addresses, called
    finally:
        task.cancel()


async def observe(addresses: LearnedAddresses, *ips: str) -> None:
    for ip in ips:
        addresses.observe(ip)
    await run_ready_tasks()


@virtual_time
async def test_a_name_follows_its_node() -> None:
    """For both ports, and also to an IP address that another node had before."""
    nodes = {"10.0.0.1:2": "b.test:2", "[fd00::1]:2": "b.test:2"}
    async with learning(nodes) as (addresses, called):
        await observe(addresses, "10.0.0.1", "10.0.0.1")
        assert (addresses.target("b.test:1"), called) == ("10.0.0.1:1", ["10.0.0.1:2"])
        await observe(addresses, "fd00::1")
        assert addresses.target("b.test:2") == "[fd00::1]:2"
        nodes["[fd00::1]:2"] = "c.test:2"
        await pass_time(CHECK_INTERVAL_S + 1)
        addresses.record_failure("b.test:2", "[fd00::1]:2")
        await run_ready_tasks()
        assert (addresses.target("b.test:1"), addresses.target("c.test:1")) == ("b.test:1", "[fd00::1]:1")


@virtual_time
async def test_a_proxy_teaches_nothing() -> None:
    """Nor does a node with another port. Nodes without names call nobody back."""
    async with learning({"10.0.0.2:2": "b.test:3"}) as (addresses, called):
        for _ in range(3):
            await observe(addresses, "10.0.0.9", "10.0.0.2", "", "fe80::1%eth0")
        assert (addresses.target("b.test:3"), called) == ("b.test:3", ["10.0.0.9:2", "10.0.0.2:2"])
    async with learning({}, own="10.0.0.1:2") as (addresses, called):
        await observe(addresses, "10.0.0.2")
        assert called == []


@virtual_time
async def test_a_sidecar_is_not_the_address_of_its_node() -> None:
    """The call back to it reaches the node itself. Clients would send their tokens to their own machines."""
    async with learning({"127.0.0.6:2": "a.test:2"}) as (addresses, _):
        for known in ("", "10.0.0.1"):
            addresses.observe_own(known)
            addresses.observe("127.0.0.6")
            addresses.observe_own("127.0.0.6")
            await pass_time(CHECK_INTERVAL_S + 1)
            assert addresses.ip_of("a.test:1") == known


@virtual_time
async def test_the_name_is_tried_after_a_failure() -> None:
    """The gRPC port may listen on another interface than the one that has called."""
    async with learning({"10.0.0.1:2": "b.test:2"}) as (addresses, _):
        await observe(addresses, "10.0.0.1")
        targets = []
        for _ in range(3):
            targets.append(addresses.target("b.test:1"))
            addresses.record_failure("b.test:1", targets[-1])
        assert targets == ["10.0.0.1:1", "b.test:1", "10.0.0.1:1"]


@pytest.mark.long
@pytest.mark.parametrize("owner", ["b", "c"])
async def test_the_certificate_is_verified_at_a_learned_address(tmp_path: Path, owner: str) -> None:
    """All streams reach the peer without DNS, but only if it has the certificate of its name."""
    folder = certificates(tmp_path / "certs", "a", "b", "c")
    async with learning({"127.0.0.1:2": "b.test:2"}) as (addresses, _):
        await observe(addresses, "127.0.0.1")
        addresses.record_failure = lambda *_: None  # the name must not reach the resolver of this machine
        secrets = authenticator(tls=tls_of(folder, "a"))
        secrets.addresses = addresses
        a, b = await start("a", secrets=secrets), await start("b", secrets=authenticator(tls=tls_of(folder, owner)))
        try:
            b.transport.set_peers({"a": a.address})
            a.transport.set_peers({"b": replace(b.address, grpc=f"b.test:{b.ports[0]}", http=f"b.test:{b.ports[1]}")})
            if owner == "b":
                await wait_for(lambda: all(a.of(kind).open for kind in KINDS))
            else:
                await wait_for(lambda: "b" in a.transport.unreachable())
                assert not any(a.of(kind).open for kind in KINDS)
        finally:
            await a.stop()
            await b.stop()
