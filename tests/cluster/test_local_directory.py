"""`Client.local`. The tutorial's test grows such a directory into a cluster."""

import os
import re
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from types import SimpleNamespace

import grpc
import psutil
import pytest
from support.fronts import channel_over
from support.network_peers import KINDS, PeerAddress, hello_status
from support.nodes import wait_until
from support.ports import free_ports
from support.transcripts import check_commands

from ringhold import AccessDenied, AsyncClient, Client, Unavailable
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Hello
from ringhold.api.proto.ringhold.v1.kv_pb2 import GetRequest
from ringhold.gossip.http import PATH_PREFIX
from ringhold.node.datadir.folder import DataFolder
from ringhold.node.local import children

GUIDE = Path(__file__).parents[2] / "docs" / "guide" / "local.md"

OWNER = """
import os, signal, sys
from ringhold import Client

client = Client.local(sys.argv[1], timeout=60)
try:
    signal.signal(signal.SIGINT, signal.default_int_handler)
    os.killpg(0, signal.SIGINT)
    sys.stdin.read()
except KeyboardInterrupt:
    client.increment("n")
if not (child := os.fork()):
    client.increment("n")
    client.close()
    sys.exit()
os.waitpid(child, 0)
if os.fork():
    print(client.increment("n"), flush=True)
sys.stdin.read()
"""


def nodes_of(path: Path) -> list[psutil.Process]:
    descendants = psutil.Process().children(recursive=True)
    return [each for each in descendants if {"serve", str(path)} <= set(each.as_dict(["cmdline"])["cmdline"] or ())]


def status_of(address: str, method: str, path: str, token: str = "") -> int:
    with closing(HTTPConnection(address, timeout=60)) as connection:
        cluster = {"Ringhold-Cluster": "ringhold"} if path.startswith(PATH_PREFIX) else {}
        credentials = {"Authorization": f"Bearer {token}"} if token else {}
        connection.request(method, path, headers=credentials | cluster)
        with connection.getresponse() as response:
            return response.status


def check_is_private(client: Client, path: Path) -> None:
    (process,) = nodes_of(path)
    assert {each.laddr.ip.removeprefix("::ffff:") for each in process.net_connections()} == {"127.0.0.1"}
    assert [each for each in (path, *path.rglob("*")) if each.stat().st_mode & 0o077] == []
    (node,) = client.admin.topology().nodes
    for token in (None, "wrong"):
        with Client(node.grpc_address, token=token, timeout=60) as stranger, pytest.raises(AccessDenied, match="owner"):
            stranger.get("n")
    own = (path / "local.token").read_text()
    with channel_over("direct", SimpleNamespace(grpc=node.grpc_address, http=node.http_address)) as direct:
        get = direct.unary_unary("/ringhold.v1.KV/Get", GetRequest.SerializeToString)
        assert get(GetRequest(key=b"n"), timeout=60, metadata=[("authorization", f"Bearer {own}")])
        for headers in ([], [("authorization", "Bearer wrong")]):
            with pytest.raises(grpc.RpcError) as refused:
                get(GetRequest(key=b"n"), timeout=60, metadata=headers)
            assert refused.value.code() == grpc.StatusCode.UNAUTHENTICATED
    for route in ("/v1/kv/n", "/metrics"):
        assert [status_of(node.http_address, "GET", route, token) for token in ("", "wrong", own)] == [401, 401, 200]
    assert status_of(node.http_address, "GET", "/console/") == 404
    assert status_of(node.http_address, "POST", f"{PATH_PREFIX}topology") == 401


async def check_refuses_other_nodes(client: AsyncClient) -> None:
    (node,) = (await client.admin.topology()).nodes
    peer = PeerAddress(grpc=node.grpc_address, http=node.http_address, name=node.name)
    for kind in KINDS:  # with another cluster's secret
        assert await hello_status(peer, Hello(node_id="other"), kind) is grpc.StatusCode.UNAUTHENTICATED


@pytest.mark.long
async def test_the_clients_of_a_process_share_one_private_node(tmp_path: Path) -> None:
    """It stops when the last one is closed, and a dropped client does not count."""
    path = tmp_path / "new" / "data"
    with ThreadPoolExecutor() as threads:
        first, dropped = threads.map(lambda each: Client.local(each, timeout=60), [path, f"{path}/../data"])
    async with AsyncClient.local(path, timeout=60) as last:
        with first:
            assert [first.increment("n"), dropped.increment("n")] == [1, 2]
            check_is_private(first, path)
            await check_refuses_other_nodes(last)
        del dropped
        assert await last.increment("n") == 3
    assert nodes_of(path) == []


@pytest.mark.exhaustive
def test_writes_survive_a_killed_application(tmp_path: Path) -> None:
    """Neither Ctrl-C nor the end of a fork stops the node, and a surviving fork does not keep the directory locked."""
    command = [sys.executable, "-c", OWNER, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, process_group=0) as owner:
        assert owner.stdout.readline() == b"3\n"
        with pytest.raises(RuntimeError, match=f"in use by process {owner.pid}. To share.*ringhold serve"):
            Client.local(tmp_path)
        os.kill(owner.pid, signal.SIGKILL)
        owner.wait()
        with Client.local(tmp_path, timeout=60) as client:
            assert client.increment("n") == 4


@pytest.mark.exhaustive
def test_writes_survive_a_killed_node(tmp_path: Path) -> None:
    """Calls say what has happened, and work again once the directory is reopened."""
    with Client.local(tmp_path, timeout=60) as client:
        client.increment("n")
        nodes_of(tmp_path)[0].kill()
        wait_until(lambda: not nodes_of(tmp_path), "the node has ended")
        with pytest.raises(Unavailable, match="killed by SIGKILL"):
            client.get("n", timeout=1)
        Client.local(tmp_path).close()
        assert client.increment("n") == 2


@pytest.mark.exhaustive
def test_a_deleted_directory_starts_empty_and_can_have_users(tmp_path: Path) -> None:
    """The old node must not serve files that no longer exist."""
    with Client.local(tmp_path, timeout=60) as old:
        old.increment("n")
        shutil.rmtree(tmp_path)
        with Client.local(tmp_path, timeout=60) as new:
            old.close()
            assert (new.increment("n"), len(nodes_of(tmp_path))) == (1, 1)
            token = new.admin.create_user("root", roles=["admin"])
            with pytest.raises(AccessDenied, match="has users: pass the token"):
                new.get("n")
            with Client.local(tmp_path, token=token, timeout=60) as root:
                assert root.increment("n") == 2


@pytest.mark.exhaustive
def test_a_directory_opens_after_a_move_and_without_its_file_modes(tmp_path: Path) -> None:
    """A notebook may rename it while it is open, and git and zip files lose the modes."""
    with Client.local(tmp_path / "old", timeout=60) as old:
        old.increment("n")
        path = (tmp_path / "old").rename(tmp_path / "new")
        (path / "cluster-secret").chmod(0o644)
        with Client.local(path, timeout=60) as new:
            assert new.increment("n") == 2
            assert nodes_of(tmp_path / "old") == []


@pytest.mark.long
def test_an_interrupted_start_leaves_nothing_running(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The second attempt gets as far as the first."""
    monkeypatch.setattr(children, "is_ready", lambda _: signal.default_int_handler(signal.SIGINT, None))
    for _ in range(2):
        with pytest.raises(KeyboardInterrupt):
            Client.local(tmp_path)
        assert nodes_of(tmp_path) == []


@pytest.mark.parametrize(
    ("file", "message"),
    [("sales.csv", "such as 'sales.csv'"), ("node-1/identity.json", "ringhold dev"), ("identity.json", "unknown")],
)
def test_a_directory_with_other_files_is_left_alone(tmp_path: Path, file: str, message: str) -> None:
    """Nothing is added to it."""
    (tmp_path / file).parent.mkdir(exist_ok=True)
    (tmp_path / file).write_text("{}")
    with pytest.raises(RuntimeError, match=message):
        Client.local(tmp_path)
    assert len(list(tmp_path.iterdir())) == 1


def test_the_directory_of_a_running_or_removed_node_is_refused(tmp_path: Path) -> None:
    """Starting on the latter would set its data aside."""
    with closing(DataFolder(tmp_path)) as folder:
        folder.open_identity(name="a", cluster="ringhold", engine="sqlite")
        folder.mark_left()
        with pytest.raises(RuntimeError, match="To share the data"):
            Client.local(tmp_path)
    with pytest.raises(RuntimeError, match="cluster of several nodes"):
        Client.local(tmp_path)


@pytest.mark.exhaustive
def test_the_guide_prints_what_it_says(tmp_path: Path) -> None:
    """A single server passes `health`, and `Client.local` opens its directory again."""
    markdown = GUIDE.read_text()
    (tmp_path / "visits.py").write_text(re.findall(r"```python\n(.*?)```", markdown, re.DOTALL)[0])
    address, http = (f"127.0.0.1:{port}" for port in free_ports(2))
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RINGHOLD_")}
    addresses = {"RINGHOLD_GRPC": address, "RINGHOLD_HTTP": http, "RINGHOLD_ENDPOINTS": address}
    check_commands(markdown, tmp_path, environment | addresses)
