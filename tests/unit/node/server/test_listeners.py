"""A server listens on every address that its host name resolves to."""

import asyncio
import socket
from collections.abc import Sequence
from contextlib import closing

import pytest
from support.ports import free_ports, has_ipv6

from ringhold.node.server.listeners import AddressUnavailable, bind


def resolve_to(monkeypatch: pytest.MonkeyPatch, *hosts: str) -> None:
    """`name.test` resolves to these addresses. The sockets are real."""
    resolve = socket.getaddrinfo

    def answer(_host: str, port: int, **hints: int) -> Sequence[object]:
        return [found for host in hosts for found in resolve(host, port, **hints)]

    monkeypatch.setattr(socket, "getaddrinfo", answer)


def hosts_of(address: str) -> list[str]:
    listeners = bind(address, "HTTP")
    hosts = [str(listener.getsockname()[0]) for listener in listeners]
    for listener in listeners:
        listener.close()
    return hosts


def test_all_local_addresses_are_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    """Addresses of other machines and of unsupported protocols are skipped."""
    (port,) = free_ports(1)
    resolve_to(monkeypatch, "127.0.0.1", "127.0.0.2", "192.0.2.1")
    assert hosts_of(f"name.test:{port}") == ["127.0.0.1", "127.0.0.2"]


def test_name_without_a_local_address(monkeypatch: pytest.MonkeyPatch) -> None:
    """The server does not start, and the error has the reason."""
    resolve_to(monkeypatch, "192.0.2.1")
    with pytest.raises(AddressUnavailable, match=r"HTTP can't listen on name.test:5: Cannot assign requested address"):
        bind("name.test:5", "HTTP")
    monkeypatch.undo()
    with pytest.raises(AddressUnavailable, match=r"gRPC can't listen on name.invalid:5: "):
        bind("name.invalid:5", "gRPC")


def test_one_address_in_use(monkeypatch: pytest.MonkeyPatch) -> None:
    """No address is bound, because a server that listens on some addresses only would be surprising."""
    with socket.create_server(("127.0.0.2", 0)) as taken:
        port = taken.getsockname()[1]
        resolve_to(monkeypatch, "127.0.0.1", "127.0.0.2")
        with pytest.raises(AddressUnavailable, match="the port is in use"):
            bind(f"name.test:{port}", "HTTP")
    assert hosts_of(f"name.test:{port}") == ["127.0.0.1", "127.0.0.2"]


@pytest.mark.skipif(not has_ipv6(), reason="this machine has no IPv6")
@pytest.mark.parametrize("wildcard", ["0.0.0.0", "[::]"])
def test_wildcard_addresses(wildcard: str) -> None:
    """Both wildcards bind IPv4 and IPv6, as in gRPC, so pods of an IPv6 cluster need no other flags."""
    (port,) = free_ports(1)
    (listener,) = bind(f"{wildcard}:{port}", "HTTP")
    with listener:
        listener.listen()
        for host in ("127.0.0.1", "::1"):
            socket.create_connection((host, port), timeout=5).close()


async def test_accepted_connections_send_at_once():
    """With Nagle's algorithm, a response on a direct connection can wait 40 ms for an acknowledgement."""
    (listener,) = bind(f"127.0.0.1:{free_ports(1)[0]}", "HTTP")
    accepted = asyncio.Queue()
    async with await asyncio.start_server(lambda _, writer: accepted.put_nowait(writer), sock=listener):
        with socket.create_connection(listener.getsockname()), closing(await accepted.get()) as writer:
            assert writer.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
