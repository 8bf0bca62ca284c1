"""A waiting node logs each address's error when it changes, and notices that nobody calls it."""

import socket
from dataclasses import replace

import pytest
from support.bootstrapping import BootstrapNetwork, BootstrappingNode
from support.cluster_secrets import gossip_transport
from support.virtual_time import eventually, pass_time, virtual_time

from ringhold.gossip.core.member import Member, MemberState
from ringhold.gossip.http import ClusterGuard
from ringhold.gossip.ports import GossipRequestFailed, IncompatiblePeer
from ringhold.node.cluster.membership.contact_failures import CALL_BACK_S_MAX


def reasons(node: BootstrappingNode, event: str, address: str) -> list[str]:
    return [each["reason"] for name, each in node.logged if name == event and each["address"] == address]


def member(node: BootstrappingNode, name: str) -> Member:
    return Member(replace(node.settings.node, id=f"id-{name}", name=name), 1, 1, 1, MemberState.ALIVE, 0)


@virtual_time
async def test_an_error_is_logged_when_it_changes() -> None:
    """A wrong setting is shown rather than a seed that is only down, and is forgotten once the seed answers."""
    network = BootstrapNetwork()
    a, b, c = (BootstrappingNode(network, name) for name in "abc")

    async def wrong_port(route: str, body: bytes) -> bytes:
        raise IncompatiblePeer("c:2 is a gRPC port")

    a.start()
    await pass_time(30)
    network.handlers["c:2"] = wrong_port
    await pass_time(30)
    assert len(reasons(a, "bootstrap_request_failed", "b:2")) == 1
    assert reasons(a, "bootstrap_request_failed", "c:2")[1:] == ["c:2 is a gRPC port"]
    assert a.bootstrap.waiting_for.endswith("b:2, c:2; c:2 is a gRPC port")
    c.start()
    await pass_time(5)
    assert "c:2" not in a.bootstrap.waiting_for
    b.start()
    await eventually(lambda: a.is_formed)
    await network.stop(a, b, c)


@virtual_time
async def test_alternating_errors_do_not_fill_the_log() -> None:
    node = BootstrappingNode(BootstrapNetwork(), "a")
    node.start()
    for number in range(100):
        node.contact.record_failure("x:2", GossipRequestFailed(f"error {number % 2}"))
    assert reasons(node, "bootstrap_request_failed", "x:2") == ["error 0", "error 1"]
    await node.network.stop(node)


@virtual_time
async def test_silent_seeds_are_not_said_to_have_no_cluster() -> None:
    """That would suggest --bootstrap-expect to the operator of a node that only has to join."""
    node = BootstrappingNode(BootstrapNetwork(), "d", expect=0)
    node.start()
    await pass_time(2)
    assert node.bootstrap.waiting_for.startswith("no valid answer yet from these seeds, which may have a cluster: a:2")
    await node.network.stop(node)


@pytest.mark.parametrize(
    ("known", "caller", "is_reported"),
    [("b", "", True), ("b", "a~2", True), ("b", "b", False), ("", "", False), ("a~2", "", False)],
    ids=["no call", "call of its own machine", "call", "others start later", "only its own machine runs"],
)
@virtual_time
async def test_a_missing_call_back_is_reported(known: str, caller: str, is_reported: bool) -> None:
    """The time counts from the first answer of another machine, however long this node has been alone."""
    node = BootstrappingNode(BootstrapNetwork(), "a")
    node.start()
    await pass_time(30)
    node.members = [member(node, known)] if known else []
    await pass_time(CALL_BACK_S_MAX - 1)
    assert reasons(node, "node_not_reached", "a:2") == []
    if caller:
        node.contact.record_caller(member(node, caller))
    await pass_time(30)
    assert len(reasons(node, "node_not_reached", "a:2")) == is_reported
    assert ("--advertise-http" in node.bootstrap.waiting_for) == is_reported
    await node.network.stop(node)


async def test_a_name_that_does_not_resolve_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    """The resolver is replaced, so that the test asks no DNS server."""

    def unknown(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    transport = gossip_transport(ClusterGuard("demo"))
    with pytest.raises(GossipRequestFailed, match="the name in db1:2 does not resolve: Name or service not known"):
        await transport.request("db1:2", "formation", b"", 30)
    await transport.close()
