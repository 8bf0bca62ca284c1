"""Clusters with TLS."""

import asyncio
import os
import random
import re
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import astuple, replace
from operator import gt
from pathlib import Path
from threading import Event
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
from support.node_certificates import certificates
from support.nodes import FEW_PARTITIONS, NodeProcess, metrics_of, node_processes, running_nodes, wait_until
from support.ports import free_ports
from support.releases import RELEASE_0_12

from ringhold import AsyncClient, Client, InvalidRequest, Set, Tls, Unavailable
from ringhold.node.base.tls.creation import CertificateAuthority
from ringhold.node.cli.app import main

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[3]
GUIDE = ROOT / "docs" / "operate" / "security.md"


@pytest.fixture(scope="module")
def three_with_tls(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sequence[NodeProcess]]:
    """Three nodes that accept only clients with a certificate."""
    folder = tmp_path_factory.mktemp("tls")
    created = certificates(folder / "certs", "node-1", "node-2", "node-3", users=("alice",))
    nodes = node_processes(folder, 3, ["--tls-client-auth", *FEW_PARTITIONS])
    for node in nodes:
        node.certificates = created
    with running_nodes(nodes) as running:
        yield running


def test_only_health_checks_need_no_certificate(three_with_tls: Sequence[NodeProcess]) -> None:
    """Callers without a certificate get the health, but no metrics or data. Without TLS there is no answer at all."""
    node = three_with_tls[0]
    assert node.certificates is not None
    assert "ringhold_requests_total" in metrics_of(node)
    stranger = ssl.create_default_context(cafile=node.certificates / "ca.crt")
    with urlopen(f"https://{node.http}/health/ready", context=stranger) as response:
        assert response.status == 200
    for path in ("/metrics", "/v1/scan"):
        with pytest.raises(HTTPError, match="401") as refused:
            urlopen(f"https://{node.http}{path}", context=stranger)
        refused.value.close()
    assert node.http_status("/v1/scan") == 200
    assert replace(node, certificates=None).http_status("/health/ready") == 0


@pytest.mark.skipif(sys.platform != "linux", reason="the image runs on Linux")
def test_the_health_check_of_the_image(three_with_tls: Sequence[NodeProcess]) -> None:
    """It finds a node that has its address and its TLS from flags, and fails for a process that is no node."""

    def check(pid: int) -> int:
        command = ["bash", ROOT / "manifests" / "health-check.sh", f"/proc/{pid}"]
        return subprocess.run(command, timeout=10, check=False).returncode

    assert check(three_with_tls[0].process.pid) == 0
    assert check(os.getpid()) == 1


def test_health_does_not_wait_with_wrong_tls_options(three_with_tls: Sequence[NodeProcess], capsys) -> None:
    """The node only closes the connection of a client without TLS or without a certificate."""
    node = three_with_tls[0]
    for options in ([], ["--tls-ca-file", str(node.certificates / "ca.crt")]):
        assert main(["health", "--wait", "30", "--endpoints", node.grpc, *options]) == 2
        assert capsys.readouterr().out.startswith("health unknown: can't connect to the cluster")


def test_the_handshakes_of_strangers_delay_nobody(three_with_tls: Sequence[NodeProcess]) -> None:
    """50 connections send random bytes, or begin a handshake that they never complete."""
    node = three_with_tls[0]
    host, _, port = node.grpc.rpartition(":")
    with ExitStack() as opened:
        for number in range(50):
            stranger = opened.enter_context(socket.create_connection((host, int(port))))
            stranger.sendall((b"\x16\x03\x01\x3f\xff" if number % 2 else b"") + random.Random(number).randbytes(500))
        with Client([node.grpc], tls=tls_of_user(three_with_tls)) as client:
            client.set("k", b"v", timeout=2.0)


def folder_of(nodes: Sequence[NodeProcess]) -> Path:
    """The folder with the certificates."""
    folder = nodes[0].certificates
    assert folder is not None
    return folder


def tls_of_user(nodes: Sequence[NodeProcess], user: str = "alice") -> Tls:
    folder = folder_of(nodes)
    return Tls(folder / "ca.crt", folder / f"{user}.crt", folder / f"{user}.key")


async def test_both_clients_connect(three_with_tls: Sequence[NodeProcess]) -> None:
    """Both clients work with the certificate of a user, and through all nodes."""
    tls, endpoints = tls_of_user(three_with_tls), [node.grpc for node in three_with_tls]
    with Client(endpoints, tls=tls) as client:
        client.batch([Set(f"k{number}", "v") for number in range(20)])
    async with AsyncClient(endpoints[:1], tls=tls) as async_client:
        records = await asyncio.gather(*(async_client.get(f"k{number}") for number in range(20)))
    assert {record.value for record in records} == {b"v"}


def test_a_client_connects_directly(three_with_tls: Sequence[NodeProcess]) -> None:
    """It finds the HTTP port in the topology, and is accepted there with its certificate."""
    with Client([node.grpc for node in three_with_tls], tls=tls_of_user(three_with_tls)) as client:

        def is_connected() -> bool:
            client.get("k", default=None)
            return any(each.has_answered for node in pool._by_address.values() for each in node.idle)

        pool = client._sender.connections._direct
        wait_until(is_connected, "a call is answered over a direct connection")
        assert any("ringhold_direct_connections 0" not in metrics_of(node) for node in three_with_tls)


@pytest.mark.parametrize("is_async", [False, True])
async def test_a_client_uses_changed_files(
    three_with_tls: Sequence[NodeProcess], tmp_path: Path, is_async: bool
) -> None:
    """A client whose certificate is no longer accepted reads the files again. It need not be created again."""
    other = certificates(tmp_path / "other", users=("alice",))
    files = {name: tmp_path / name for name in ("ca.crt", "alice.crt", "alice.key")}

    def use(folder: Path) -> None:
        for name, path in files.items():
            path.write_bytes((folder / name).read_bytes())

    use(other)
    (tmp_path / "ca.crt").write_bytes((folder_of(three_with_tls) / "ca.crt").read_bytes())
    endpoints, tls = [node.grpc for node in three_with_tls], Tls(*files.values())
    with Client(endpoints, tls=tls) as client:
        async with AsyncClient(endpoints, tls=tls) as async_client:

            async def write() -> None:
                if is_async:
                    await async_client.set("k", "v", timeout=2.0 if refused else 30.0)
                else:
                    await asyncio.to_thread(client.set, "k", "v", timeout=2.0 if refused else 30.0)

            refused = True
            with pytest.raises(Unavailable):
                await write()
            refused = False
            use(folder_of(three_with_tls))
            await write()


def test_the_reference_has_the_metrics(three_with_tls: Sequence[NodeProcess]) -> None:
    """The page, which is written from the source, has each metric that a node serves under its present name."""
    served = re.findall(r"^# HELP (ringhold_\w+) (.+)", metrics_of(three_with_tls[0]), re.MULTILINE)
    listed = re.findall(r"^\| `(\w+)`.* \| (.+) \|$", (ROOT / "docs/reference/metrics.md").read_text(), re.MULTILINE)
    assert "ringhold_certificate_expires_in_seconds" in dict(served)
    assert set(served) <= set(listed)


@pytest.mark.exhaustive
def test_the_guide(tmp_path: Path) -> None:
    """The commands and the program of the section "TLS" start a cluster and use it, as they are written."""
    text = GUIDE.read_text().partition("\n## TLS\n")[2].partition("\n## ")[0]
    for port, free in zip(range(50_051, 50_057), free_ports(6), strict=True):
        text = text.replace(str(port), str(free))
        if port == 50_051:
            endpoint = f"127.0.0.1:{free}"
    commands = "".join(re.findall(r"^```sh\n(.*?)^```", text, re.DOTALL | re.MULTILINE))
    (program,) = re.findall(r"^```python\n(.*?)^```", text, re.DOTALL | re.MULTILINE)
    (tmp_path / "program.py").write_text(program)
    (tmp_path / "ringhold").write_text(f'#!/bin/sh\nexec {sys.executable} -m ringhold "$@"\n')
    (tmp_path / "ringhold").chmod(0o755)
    end = f"{sys.executable} program.py; kill $(jobs -p); wait"
    done = subprocess.run(
        ["bash", "-euc", f"trap 'kill $(jobs -p)' ERR\n{commands}\n{end}"],
        cwd=tmp_path,
        env={**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}", "RINGHOLD_ENDPOINTS": endpoint},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "value    world" in done.stdout
    assert done.stdout.endswith("b'world'\n")


def test_a_certificate_is_replaced_under_load(three_with_tls: Sequence[NodeProcess]) -> None:
    """While clients write over open and new connections, all nodes get new certificates. No request fails."""
    tls, endpoints = tls_of_user(three_with_tls), [node.grpc for node in three_with_tls]
    stopped, finished = Event(), [0, 0]

    def write_over_one_connection() -> None:
        with Client(endpoints, tls=tls) as client:
            while not stopped.is_set():
                client.set("one", str(finished[0]))
                finished[0] += 1

    def write_over_new_connections() -> None:
        while not stopped.is_set():
            with Client(endpoints, tls=tls) as client:
                client.set("new", str(finished[1]))
                finished[1] += 1

    folder = folder_of(three_with_tls)
    with ThreadPoolExecutor(2) as threads:
        writing = [threads.submit(write) for write in (write_over_one_connection, write_over_new_connections)]
        try:
            for node in three_with_tls:
                CertificateAuthority.load(folder).create_node(node.name, [], replace=True)
                wait_until(lambda: "certificate_changed" in node.output, "the change")  # noqa: B023
                counts = list(finished)
                wait_until(lambda: all(map(gt, finished, counts)) or any(w.done() for w in writing), "writes")  # noqa: B023
                new = (folder / f"{node.name}.crt").read_text()
                for address in (node.grpc, node.http):
                    host, _, port = address.rpartition(":")
                    assert ssl.get_server_certificate((host, int(port))) == new
        finally:
            stopped.set()
        for each in writing:
            each.result()
    [left_s] = re.findall(r"^ringhold_certificate_expires_in_seconds (.+)", metrics_of(three_with_tls[0]), re.MULTILINE)
    assert round(float(left_s) / 86_400) == 365
    with Client(endpoints, tls=tls) as client:
        assert [round((each.certificate_expires_in_s or 0) / 86_400) for each in client.admin.status().nodes] == [
            365
        ] * 3


def test_pem_files_as_windows_saves_them(three_with_tls: Sequence[NodeProcess], tmp_path: Path) -> None:
    """A byte order mark and CRLF change nothing. Another encoding is named."""

    def saved(encoding: str) -> Tls:
        for path in paths:
            (tmp_path / path.name).write_text(path.read_text(), encoding, newline="\r\n")
        return Tls(*(tmp_path / path.name for path in paths))

    paths = list(map(Path, astuple(tls_of_user(three_with_tls))))
    with Client(three_with_tls[0].grpc, tls=saved("utf-8-sig")) as client:
        assert client.count(prefix="never written") == 0
    with pytest.raises(InvalidRequest, match=r"ca\.crt can't be used: it is not PEM in UTF-8; .* save it as UTF-8"):
        Client(three_with_tls[0].grpc, tls=saved("utf-16"))


@pytest.mark.exhaustive
@pytest.mark.timeout(300)
def test_nodes_of_the_earlier_release_take_part(tmp_path: Path) -> None:
    created = certificates(tmp_path / "certs", "node-1", "node-2", "node-3", users=("alice",))
    nodes = node_processes(tmp_path, 3, ["--tls-client-auth", "--partitions", "8"])
    for node in nodes:
        node.certificates = created
        node.release = RELEASE_0_12
    with running_nodes(nodes):
        for upgraded in nodes[:2]:
            assert upgraded.terminate() == 0
            upgraded.release = None
            upgraded.start()
            upgraded.wait_until_ready()
            for node in nodes:
                wait_until(lambda node=node: node.http_status("/health/caught-up") == 200, "all links work")
                assert node.http_status("/v1/scan") == 200  # it asks every leader
