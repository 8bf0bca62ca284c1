"""What a client says if its TLS settings and those of the endpoint don't fit."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest
from support.grpc_servers import grpcio_credentials
from support.node_certificates import certificates, tls_of
from support.relay import relay_to

from ringhold import AsyncClient, Client, InvalidRequest, Tls, Unavailable, Unsupported
from ringhold.api.client._transport.tls import ClientTls


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    created = certificates(tmp_path_factory.mktemp("tls") / "certs", "n-1", users=("alice",))
    certificates(created / "other")
    return created


@pytest.fixture(scope="module")
def ports(folder: Path) -> Iterator[tuple[int, int]]:
    """The ports of a server with TLS, which asks for certificates, and without."""
    server = grpc.server(ThreadPoolExecutor(1), options=[("grpc.so_reuseport", 0)])
    with_tls = server.add_secure_port("127.0.0.1:0", grpcio_credentials(tls_of(folder, "n-1")))
    without_tls = server.add_insecure_port("127.0.0.1:0")
    server.start()
    yield with_tls, without_tls
    server.stop(None)


@pytest.mark.parametrize(
    ("has_tls", "files", "problem"),
    [
        (True, None, "the endpoint may require TLS, and the client has no `tls`, or it is a tunnel or proxy"),
        (True, ("ca.crt", None, None), "may accept only clients with a certificate, and `tls` has no `cert_file`"),
        (True, ("other/ca.crt", "alice.crt", "alice.key"), r"the CA in .*other/ca\.crt has not signed the certificate"),
        (False, ("ca.crt", "alice.crt", "alice.key"), "the endpoint does not use TLS, and the client has `tls`"),
    ],
)
def test_errors_name_the_setting(
    folder: Path, ports: tuple[int, int], has_tls: bool, files: tuple[str | None, ...] | None, problem: str
) -> None:
    """If the connection fails because of TLS, the error says which setting of the client is wrong."""
    tls = Tls(*(folder / name if name else None for name in files)) if files else False
    with (
        Client(f"127.0.0.1:{ports[0] if has_tls else ports[1]}", tls=tls, timeout=1.0) as client,
        pytest.raises(Unavailable, match=problem),
    ):
        client.get("k")


def test_unusable_files(folder: Path) -> None:
    """A client whose files can't work is not created."""
    for tls, problem in (
        (Tls(folder / "none"), "none can't be used: No such file"),
        (Tls(folder / "alice.key"), r"alice\.key can't be used: it has no certificate in PEM format"),
        (Tls(folder / "ca.crt", folder / "alice.crt"), "key_file is missing"),
        (Tls(folder / "ca.crt", folder / "alice.crt", folder / "n-1.key"), "the key does not belong to the certifi"),
    ):
        with pytest.raises(InvalidRequest, match=problem):
            Client("127.0.0.1:1", tls=tls)
    with pytest.raises(TypeError, match="tls must be a Tls, True or False, not str"):
        Client("127.0.0.1:1", tls="ca.crt")  # type: ignore[arg-type]


def test_keys_are_in_no_text(folder: Path) -> None:
    """The key is not in the text of an object, which may get into a log."""
    loaded = ClientTls.load(Tls(folder / "ca.crt", folder / "alice.crt", folder / "alice.key"))
    assert loaded is not None
    assert "PRIVATE KEY" in str(loaded.contents)
    assert "PRIVATE KEY" not in repr(loaded)


def test_the_authorities_of_the_system(ports: tuple[int, int]) -> None:
    """`tls=True` accepts certificates that a CA of the machine has signed."""
    with (
        Client(f"127.0.0.1:{ports[0]}", tls=True, timeout=1.0) as client,
        pytest.raises(Unavailable, match="no CA of this machine has signed"),
    ):
        client.get("k")


@pytest.mark.long
async def test_a_client_connects_at_round_trips_of_800_ms(folder: Path, ports: tuple[int, int]) -> None:
    """The server has no methods, so its answer is UNIMPLEMENTED."""
    tls = Tls(folder / "ca.crt", folder / "alice.crt", folder / "alice.key")
    async with relay_to(ports[0], 0.8) as relay, AsyncClient(f"127.0.0.1:{relay.port}", tls=tls, timeout=60) as client:
        with pytest.raises(Unsupported):
            await client.admin.topology()
