"""Whom a node serves while it has no users. cluster/access/test_who_gets_in.py asks real nodes."""

import os
import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.call_server import plain_caller
from support.nodes import wait_until

from ringhold.api.errors import Unavailable
from ringhold.core.wire.status import shortened_text
from ringhold.node.server.access import unix_users
from ringhold.node.server.access.caller import PROXY_HEADERS, Caller
from ringhold.node.server.access.own_machine import container_gateways
from ringhold.node.server.access.trust import Trust
from ringhold.node.server.access.unix_users import PeerSocket, UnknownUnixUser, unix_user_of

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells the user of a connection")

GATEWAY = "203.0.113.1"


def caller_from(host: str, user: int | None, *headers: str) -> Caller:
    caller = plain_caller(address=f"ipv4:{host}:5000")
    caller.headers, caller.unix_user = [(name, "x") for name in headers], lambda: user
    return caller


CALLERS = {
    "owner": caller_from("127.0.0.1", os.geteuid()),
    "root": caller_from("127.0.0.1", 0),
    "other user": caller_from("127.0.0.1", os.geteuid() + 1),
    "closed": caller_from("127.0.0.1", None),
    "gateway": caller_from(GATEWAY, None),
    "other host": plain_caller(address="ipv6:%5B2001:db8:aaaa:bbbb:cccc:dddd:eeee:ffff%5D:5000"),
    **{header: caller_from("127.0.0.1", 0, header) for header in PROXY_HEADERS},
}


def admitted_by(check: Callable[[Caller], None]) -> set[str]:
    admitted = set(CALLERS)
    messages = []
    for name, caller in CALLERS.items():
        try:
            check(caller)
        except Unavailable as error:
            admitted.remove(name)
            messages.append(error.message)
    assert [shortened_text(each) for each in messages] == messages
    return admitted


@pytest.mark.parametrize(
    ("level", "needs_certificate", "served"),
    [
        ("owner", False, {"owner", "root"}),
        ("host", False, CALLERS.keys() - {"other host", "gateway"}),
        ("gateway", False, CALLERS.keys() - {"other host"}),
        ("everyone", False, CALLERS.keys()),
        ("owner", True, CALLERS.keys()),
    ],
)
def test_trust_decides_who_is_served_but_not_who_creates_the_first_user(level, needs_certificate, served) -> None:
    trust = Trust(level=level, gateways={GATEWAY}, needs_certificate=needs_certificate)
    assert admitted_by(trust.check_served) == served
    assert admitted_by(trust.check_may_create_users) == {"owner", "root"}


def test_a_refusal_names_the_setting_that_would_admit_the_client() -> None:
    with pytest.raises(Unavailable, match=r"user create.*RINGHOLD_TRUST=host"):
        Trust(level="owner").check_served(CALLERS["other user"])
    with pytest.raises(Unavailable, match=r"user create.*RINGHOLD_TRUST=everyone"):
        Trust(level="host").check_served(CALLERS["other host"])


@pytest.mark.parametrize("level", ["owner", "host"])
@pytest.mark.parametrize("client", ["gateway", "other host"])
def test_a_container_advises_only_a_user(level, client: str) -> None:
    """It can't see whether its ports are published to other machines."""
    trust = Trust(level=level, gateways={GATEWAY}, first_user_command="ringhold user create root")
    with pytest.raises(Unavailable, match="`docker exec CONTAINER ringhold user create root`") as refusal:
        trust.check_served(CALLERS[client])
    assert "RINGHOLD_TRUST" not in refusal.value.message


def test_a_sandbox_that_forbids_the_routes_has_no_gateway(monkeypatch: pytest.MonkeyPatch) -> None:
    def forbidden(_path: Path) -> str:
        raise PermissionError

    with monkeypatch.context() as patch:
        patch.setattr(Path, "read_text", forbidden)
        assert container_gateways() == frozenset()


def test_a_client_that_the_kernel_does_not_identify_is_refused() -> None:
    def sandboxed() -> int:
        raise UnknownUnixUser("no netlink")

    caller = plain_caller(address="ipv4:127.0.0.1:5000")
    caller.unix_user = sandboxed
    with pytest.raises(Unavailable, match=r"no netlink.*RINGHOLD_FIRST_USERS_DIR.*RINGHOLD_TRUST=host"):
        Trust(level="owner").check_served(caller)
    Trust(level="host").check_served(caller)


def test_on_other_systems_the_machine_creates_the_first_user(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "platform", "darwin")
    assert admitted_by(Trust(level="host").check_may_create_users) == {"owner", "root", "other user", "closed"}


@pytest.fixture(params=["sock_diag", "no sock_diag"])
def kernel(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "no sock_diag":  # the kernel refuses an unknown protocol as gVisor refuses this one
        monkeypatch.setattr(unix_users, "NETLINK_SOCK_DIAG", 255)


@contextmanager
def connection(listen_host: str, host: str, device: bytes) -> Iterator[tuple[socket.socket, socket.socket]]:
    """The client's end and the server's."""
    server_family, client_family = (socket.AF_INET6 if ":" in each else socket.AF_INET for each in (listen_host, host))
    with (
        socket.create_server((listen_host, 0), family=server_family, dualstack_ipv6=listen_host == "::") as listener,
        socket.socket(client_family) as client,
    ):
        if device:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, device)
        client.connect((host, listener.getsockname()[1]))
        with listener.accept()[0] as accepted:
            yield client, accepted


@pytest.mark.usefixtures("kernel")
@pytest.mark.parametrize("device", [b"", b"lo"])
@pytest.mark.parametrize(
    ("listen_host", "host"),
    [("127.0.0.1", "127.0.0.1"), ("::", "127.0.0.2"), ("::1", "::1"), ("127.0.0.1", "::ffff:127.0.0.1")],
)
def test_a_connection_has_a_user_until_its_client_closes(listen_host: str, host: str, device: bytes) -> None:
    """A half-close keeps it. The kernel reports root for a closed socket."""
    if ":" in listen_host + host and not socket.has_dualstack_ipv6():
        pytest.skip("this machine has no IPv6")
    with connection(listen_host, host, device) as (client, accepted):
        details = {"socket": accepted, "peername": accepted.getpeername(), "sockname": accepted.getsockname()}
        transport = SimpleNamespace(get_extra_info=details.get, is_closing=lambda: False)
        assert PeerSocket(transport).unix_user() == os.geteuid()
        client.shutdown(socket.SHUT_WR)
        assert accepted.recv(1) == b""
        assert PeerSocket(transport).unix_user() == os.geteuid()
        client.close()
        wait_until(lambda: PeerSocket(transport).unix_user() is None, "the socket has no user")


@pytest.mark.usefixtures("kernel")
def test_a_listener_at_the_address_of_a_client_is_not_that_client() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert unix_user_of(listener.getsockname(), ("127.0.0.1", 1)) is None
