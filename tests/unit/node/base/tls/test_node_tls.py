"""A node uses changed files for new connections."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import grpc
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from support.grpc_servers import add_tls_port, make_http2_server
from support.network_peers import wait_for
from support.node_certificates import certificates, shorten_authority, tls_of

from ringhold.node.base.runtime.clock import BootClock
from ringhold.node.base.tls import credentials, node_tls
from ringhold.node.base.tls.creation import CertificateAuthority
from ringhold.node.base.tls.errors import CertificateError
from ringhold.node.base.tls.node_tls import NodeTls


@pytest.fixture(autouse=True)
def fast_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node_tls, "READ_EVERY_S", 0.001)


@asynccontextmanager
async def followed(tls: NodeTls) -> AsyncIterator[list[tuple[str, object]]]:
    """Follow the files during the block. Yields the logged events, each with its first figure."""
    events: list[tuple[str, object]] = []

    def log(event: str, /, **figures: object) -> None:
        events.append((event, next(iter(figures.values()))))

    following = asyncio.ensure_future(tls.follow_files("localhost", clock=BootClock(), log=log, warn=log))
    try:
        yield events
    finally:
        following.cancel()


async def served_certificate(port: int) -> bytes:
    """The certificate that a server shows in a new handshake."""
    certificate = await asyncio.to_thread(ssl.get_server_certificate, ("127.0.0.1", port))
    return certificate.encode()


async def test_both_servers_use_a_changed_certificate(tmp_path: Path) -> None:
    """New connections to the gRPC and the HTTP server get the new certificate."""
    folder = certificates(tmp_path / "certs", "n-1")
    tls = tls_of(folder, "n-1", client_auth=False)
    server = make_http2_server()
    grpc_port = add_tls_port(server, "127.0.0.1:0", tls)
    await server.start()
    http = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0, ssl=tls.server_context)
    ports = grpc_port, http.sockets[0].getsockname()[1]
    try:
        async with followed(tls) as events:
            before = (folder / "n-1.crt").read_bytes()
            assert [await served_certificate(port) for port in ports] == [before, before]
            CertificateAuthority.load(folder).create_node("n-1", [], replace=True)
            after = (folder / "n-1.crt").read_bytes()
            await wait_for(lambda: tls.credentials.certificate == after)
            assert [await served_certificate(port) for port in ports] == [after, after]
            assert ("certificate_changed", 364) in events
    finally:
        http.close()
        await server.stop(0)


async def test_unusable_files_are_not_used(tmp_path: Path) -> None:
    """The node keeps its certificate, and logs the reason once."""
    folder = certificates(tmp_path / "certs", "n-1", "n-2")
    tls, before = tls_of(folder, "n-1"), (folder / "n-1.crt").read_bytes()
    async with followed(tls) as events:
        for name in ("n-1.key", "n-1.crt"):  # after the first step the key does not belong to the certificate
            (folder / name.replace("1", "2")).replace(folder / name)
            await wait_for(lambda: name.endswith("key") == (len(events) == 1) and events)  # noqa: B023
        assert tls.credentials.certificate == before
    assert [event for event, _ in events] == ["certificate_unusable"] * 2
    assert "is not the key of" in str(events[0][1])
    assert "is for the node n-2, but this node is n-1" in str(events[1][1])


async def test_files_that_change_while_they_are_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The node reads them again, without a warning."""
    folder = certificates(tmp_path / "certs", "n-1")
    tls, authority, make_contexts = tls_of(folder, "n-1"), CertificateAuthority.load(folder), credentials.make_contexts

    def renew_once(files: credentials.TlsFiles) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        monkeypatch.setattr(credentials, "make_contexts", make_contexts)
        authority.create_node("n-1", [], replace=True)
        return make_contexts(files)

    monkeypatch.setattr(credentials, "make_contexts", renew_once)
    authority.create_node("n-1", [], replace=True)
    async with followed(tls) as events:
        await wait_for(lambda: events)
    assert events == [("certificate_changed", 364)]


@pytest.mark.parametrize(("days", "warned"), [(31, []), (20, [("certificate_expires", 19)])])
async def test_a_warning_before_the_certificate_expires(
    tmp_path: Path, days: int, warned: list[tuple[str, object]]
) -> None:
    """The node warns in the last 30 days, and only once a day."""
    folder = certificates(tmp_path / "certs", "n-1")
    CertificateAuthority.load(folder).create_node("n-1", [], days=days, replace=True)
    reads = 0

    class CountingClock(BootClock):
        async def sleep(self, seconds: float) -> None:
            nonlocal reads
            reads += 1
            await super().sleep(seconds)

    events: list[tuple[str, object]] = []

    def log(event: str, /, **figures: object) -> None:
        events.append((event, figures["days"]))

    following = asyncio.ensure_future(
        tls_of(folder, "n-1").follow_files("localhost", clock=CountingClock(), log=log, warn=log)
    )
    await wait_for(lambda: reads > 3)
    following.cancel()
    assert events == warned


async def test_grpc_needs_the_certificate_of_a_known_authority(tmp_path: Path) -> None:
    """A changed CA file counts for the certificates of clients, too."""
    folder, other = certificates(tmp_path / "a", "n-1", users=("eve",)), certificates(tmp_path / "b", users=("bob",))
    tls = tls_of(folder, "n-1")
    server = make_http2_server()
    port = add_tls_port(server, "127.0.0.1:0", tls)
    await server.start()

    async def is_accepted() -> bool:
        files = [folder / "ca.crt", other / "bob.key", other / "bob.crt"]
        credentials = grpc.ssl_channel_credentials(*(path.read_bytes() for path in files))
        async with grpc.aio.secure_channel(f"127.0.0.1:{port}", credentials) as channel:
            state = channel.get_state(try_to_connect=True)
            while state not in (grpc.ChannelConnectivity.READY, grpc.ChannelConnectivity.TRANSIENT_FAILURE):
                await channel.wait_for_state_change(state)
                state = channel.get_state()
            return state is grpc.ChannelConnectivity.READY

    try:
        async with followed(tls) as events:
            assert not await is_accepted()
            with (folder / "ca.crt").open("ab") as file:
                file.write((other / "ca.crt").read_bytes())
            await wait_for(lambda: events)
            assert await is_accepted()
    finally:
        await server.stop(0)


@pytest.mark.parametrize(("host", "warned"), [("10.0.0.1", []), ("10.0.0.2", [("certificate_lacks_host", "10.0.0.2")])])
async def test_a_warning_if_clients_will_not_accept_the_certificate(
    tmp_path: Path, host: str, warned: list[tuple[str, object]]
) -> None:
    """The node warns at start if its certificate is not valid for the address that it tells clients."""
    folder = certificates(tmp_path / "certs")
    CertificateAuthority.load(folder).create_node("n-1", ["10.0.0.1"])
    events: list[tuple[str, object]] = []

    def log(event: str, /, **figures: object) -> None:
        events.append((event, figures["host"]))

    following = asyncio.ensure_future(tls_of(folder, "n-1").follow_files(host, clock=BootClock(), log=log, warn=log))
    await asyncio.sleep(0)
    following.cancel()
    assert events == warned


def replace_key(folder: Path, key) -> None:
    """Give the node n-1 this key, and a certificate for it that is otherwise the same."""
    old = x509.load_pem_x509_certificate((folder / "n-1.crt").read_bytes())
    builder = x509.CertificateBuilder(
        old.issuer, old.subject, key.public_key(), 1, old.not_valid_before_utc, old.not_valid_after_utc
    )
    for extension in old.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    signer = serialization.load_pem_private_key((folder / "ca.key").read_bytes(), None)
    pem = serialization.Encoding.PEM
    (folder / "n-1.crt").write_bytes(builder.sign(signer, hashes.SHA256()).public_bytes(pem))
    (folder / "n-1.key").write_bytes(
        key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )


@pytest.mark.parametrize("client_auth", [True, False])
@pytest.mark.parametrize("kind", ["Ed25519", "P-521"])
async def test_keys_that_grpc_cannot_use_are_refused(tmp_path: Path, kind: str, client_auth: bool) -> None:
    """At the start, and by a running node, which keeps its certificate. Python's TLS accepts them."""
    folder = certificates(tmp_path / "certs", "n-1")
    tls, before = tls_of(folder, "n-1", client_auth=client_auth), (folder / "n-1.crt").read_bytes()
    key = ed25519.Ed25519PrivateKey.generate() if kind == "Ed25519" else ec.generate_private_key(ec.SECP521R1())
    replace_key(folder, key)
    with pytest.raises(CertificateError, match="gRPC can't use"):
        tls_of(folder, "n-1", client_auth=client_auth)
    async with followed(tls) as events:
        await wait_for(lambda: events)
    assert events[0][0] == "certificate_unusable"
    assert tls.credentials.certificate == before


@pytest.mark.long
def test_the_recommended_keys_are_accepted(tmp_path: Path) -> None:
    """The error and the guide name them. P-256 is the kind that `ringhold certs` creates."""
    folder = certificates(tmp_path / "certs", "n-1")
    for key in (rsa.generate_private_key(65537, 2048), ec.generate_private_key(ec.SECP384R1())):
        replace_key(folder, key)
        assert tls_of(folder, "n-1").name == "n-1"


def test_grpc_uses_the_first_copy_of_a_renewed_ca(tmp_path: Path) -> None:
    """Python's library passes over an expired one. The time that a node reports depends on this rule of gRPC."""
    folder = certificates(tmp_path / "certs", "n-1")
    renewed = (folder / "ca.crt").read_bytes()
    shorten_authority(folder, -0.01)
    expired = (folder / "ca.crt").read_bytes()
    (folder / "ca.crt").write_bytes(renewed + expired)
    assert tls_of(folder, "n-1").authority_expires_in_s > 0
    (folder / "ca.crt").write_bytes(expired + renewed)
    with pytest.raises(CertificateError, match="remove the expired copy"):
        tls_of(folder, "n-1")
