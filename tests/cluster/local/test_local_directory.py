"""`Client.local`. The tutorial's test grows such a directory into a cluster."""

import asyncio
import os
import re
import shutil
import signal
import subprocess
import sys
import sysconfig
import venv
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from math import inf
from pathlib import Path
from threading import Event
from types import SimpleNamespace

import grpc
import pytest
from support.interfaces import channel_over
from support.local_directories import nodes_of, wait_until_stopped
from support.network_peers import KINDS, PeerAddress, hello_status
from support.nodes import wait_until
from support.ports import free_ports
from support.transcripts import check_commands

from ringhold import AccessDenied, AsyncClient, Client, InvalidRequest, Unavailable
from ringhold.api import backup
from ringhold.api.backup.continuous.following import Archiver
from ringhold.api.backup.retention import proven_ms
from ringhold.api.connecting.directories import NodeHandle
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Hello
from ringhold.api.proto.ringhold.v1.kv_pb2 import GetRequest
from ringhold.core.host.installation import PACKAGE
from ringhold.core.host.interpreter import python_executable
from ringhold.core.local.locks import CLIENTS_FILE, GATE_FILE, LOG_FILE, is_locked
from ringhold.gossip.http import PATH_PREFIX
from ringhold.node.cluster.replication.downtime import LAG_KEY, WALL_CLOCK_KEY
from ringhold.node.local.children import is_ready
from ringhold.node.state.datadir.directory import DataDirectory, read_identity
from ringhold.node.state.datadir.disk_space import SMALL_BALLAST_BYTES
from ringhold.node.state.storage.checksums import add_checksum, verify_checksum
from ringhold.node.state.storage.directory_lock import DirectoryLock
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.opening import open_engine

GUIDE = Path(__file__).parents[3] / "docs" / "guide" / "local.md"

HANGING_STOP = """
import pathlib, sys, threading
from ringhold.node.local import lifetime

lifetime.STOP_TIMEOUT_S = 0
node = lifetime.Lifetime(pathlib.Path(sys.argv[1]))
node.stop_with(lambda: None)
node.start()
threading.Event().wait()
"""

COUNTER = """
import sys
from ringhold import Client

print("imported", flush=True)
for _ in sys.stdin:
    print(Client.local(sys.argv[1], timeout=60).increment("n"), flush=True)
"""

FORKING = """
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
print(client.increment("n"), flush=True)
"""

WORKERS = """
import ctypes, multiprocessing, os, sys
from ringhold import Client

client = Client.local(sys.argv[1], timeout=60)
if not (child := ctypes.PyDLL(None).fork()):  # without Python's hooks, like uWSGI
    sys.exit()
os.waitpid(child, 0)
worker = multiprocessing.get_context("fork").Process(target=client.increment, args=["n"])
worker.start()
worker.join()
print(client.increment("n"))
"""

SERVICE = """
import atexit, json, os, pathlib, signal, sys

def node_pid():
    return json.loads(pathlib.Path(sys.argv[1], "local.node").read_text())["pid"]

atexit.register(lambda: print(client.increment("n"), node_pid() == first))
sys.path += sys.argv[2:]
from ringhold import Client

client = Client.local(sys.argv[1], keep_alive=120, timeout=60)
first = node_pid()
os.kill(first, signal.SIGTERM)
while pathlib.Path(sys.argv[1], "local.gate").read_text():  # until the signal has cancelled keep_alive
    client.exists("n")
"""


def start(program: str, path: Path) -> "subprocess.Popen[bytes]":
    command = [sys.executable, "-P", "-c", program, str(path)]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0, process_group=0)


def count_at_once(processes: "list[subprocess.Popen[bytes]]") -> list[int]:
    for each in processes:
        each.stdin.write(b"\n")
    return sorted(int(each.stdout.readline()) for each in processes)


def shift_stored_wall_time(path: Path, seconds: int) -> None:
    with closing(open_engine("sqlite", path / "engine")) as engine:
        row = verify_checksum(engine.get(WALL_CLOCK_KEY))
        wall_ms = int.from_bytes(row[:8]) + seconds * 1000
        engine.write(WriteBatch({WALL_CLOCK_KEY: add_checksum(wall_ms.to_bytes(8) + row[8:])}))


@contextmanager
def serving(path: Path, *more: str) -> Iterator[Client]:
    address, http = (f"127.0.0.1:{port}" for port in free_ports(2))
    options = ["--data-dir", str(path), "--grpc", address, "--http", http, "--stop-with-stdin", *more]
    command = [sys.executable, "-P", "-m", "ringhold", "serve", *options]
    with subprocess.Popen(command, stdin=subprocess.PIPE), Client(address, timeout=60) as client:
        yield client


def kill_node(path: Path) -> None:
    (node,) = nodes_of(path)
    node.kill()
    wait_until(lambda: not is_locked(path / "local.node"), "the node has ended")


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
    assert sum(each.stat().st_size for each in path.rglob("*")) < 2**20 + SMALL_BALLAST_BYTES


@pytest.mark.parametrize(
    "count", [pytest.param(2, marks=pytest.mark.long), pytest.param(16, marks=pytest.mark.exhaustive)]
)
def test_processes_that_open_a_new_directory_at_once_share_one_node(tmp_path: Path, count: int) -> None:
    """They drop each client, as Streamlit does. The node outlives its starter, but not the last process."""
    path = tmp_path / "new"
    with ExitStack() as stack:
        *first, last = processes = [stack.enter_context(start(COUNTER, path)) for _ in range(count + 1)]
        assert {each.stdout.readline() for each in processes} == {b"imported\n"}
        assert count_at_once(first) == list(range(1, count + 1))
        assert count_at_once([last]) == [count + 1]
        for each in first:
            os.killpg(each.pid, signal.SIGKILL)
            each.wait()
        assert count_at_once([last]) == [count + 2]
        last.kill()
    wait_until_stopped(path)
    assert read_identity(path).generation == 1


@pytest.mark.exhaustive
@pytest.mark.parametrize("moment", ["before the node notices", "while the node stops"])
def test_a_process_opens_while_the_last_one_closes(tmp_path: Path, moment: str) -> None:
    """It keeps the node or starts the next one, and `close` returns in both cases."""
    with start(COUNTER, tmp_path) as other, ThreadPoolExecutor() as threads:
        other.stdout.readline()
        client = Client.local(tmp_path, timeout=60)
        client.increment("n")
        address = client.admin.topology().nodes[0].http_address
        closed = threads.submit(client.close)
        while moment == "while the node stops" and is_ready(SimpleNamespace(http=address)):
            pass
        assert count_at_once([other]) == [2]
        closed.result()
    assert nodes_of(tmp_path) == []


@pytest.mark.long
def test_the_last_write_of_a_vendored_service_succeeds(tmp_path: Path) -> None:
    """It follows a SIGTERM to the node, in the last `atexit` function. Only `sys.path` leads to the packages."""
    venv.create(tmp_path / "bare", symlinks=True)
    (tmp_path / "vendor").mkdir()
    (tmp_path / "vendor" / "ringhold").symlink_to(PACKAGE)
    (tmp_path / "service.py").write_text(SERVICE)
    for name in ("sqlite3", "aiohttp"):  # only the node imports them
        (tmp_path / f"{name}.py").write_text("raise SystemExit('a module of the application')")
    command = [tmp_path / "bare/bin/python", "-E", "service.py", "data", "vendor", sysconfig.get_path("purelib")]
    environment = os.environ | {"PYTHONHOME": str(tmp_path / "missing")}
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert (done.stdout, done.returncode) == ("1 True\n", 0), done.stderr
    assert nodes_of(tmp_path / "data") == []


@pytest.mark.parametrize("executable", ["", None, "/bin/sh"])
def test_a_host_that_embeds_python_is_not_run_as_the_node(
    executable: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Under uWSGI, `sys.executable` is the server."""
    interpreter = Path(sys.executable)
    monkeypatch.setattr(sys, "executable", executable)
    assert Path(python_executable()).parent == interpreter.parent


@pytest.mark.exhaustive
def test_a_fork_outlives_a_killed_application(tmp_path: Path) -> None:
    """Neither Ctrl-C nor the end of a fork stops the node. A fork needs the node only once it uses a client."""
    with start(FORKING, tmp_path) as parent:
        assert parent.stdout.readline() == b"3\n"
        assert read_identity(tmp_path).generation == 1
        parent.kill()
        wait_until_stopped(tmp_path)
        parent.stdin.close()
        assert parent.stdout.read() == b"4\n"
    wait_until_stopped(tmp_path)


@pytest.mark.long
def test_forked_workers_share_the_client_and_the_node_of_their_parent(tmp_path: Path) -> None:
    """Neither the start nor the exit of a worker closes the directory."""
    with start(WORKERS, tmp_path) as parent:
        assert parent.stdout.read() == b"2\n"
    assert read_identity(tmp_path).generation == 1
    assert nodes_of(tmp_path) == []


@pytest.mark.long
def test_the_next_call_restarts_a_killed_node_whose_ttls_have_run_on(tmp_path: Path) -> None:
    """Not even the first read returns an expired record."""
    with Client.local(tmp_path, timeout=60) as client:
        client.set("short", "v", {"kind": "cached"}, ttl=600)
        client.set("long", "v", {"kind": "cached"}, ttl=7_200)
        limiter = client.rate_limiter("calls", limit=1, per=600)
        assert limiter.acquire(wait=0)
        kill_node(tmp_path)
        shift_stored_wall_time(tmp_path, -3_600)
        assert [each.key for each in client.find("kind", "cached")] == [b"long"]
        assert not client.exists("short", consistency="stale")
        assert 3_400 < client.get("long").ttl_s < 3_600
        assert limiter.acquire(wait=0)


@pytest.mark.long
def test_ttls_run_on_while_a_sole_server_is_stopped(tmp_path: Path) -> None:
    with serving(tmp_path, "--engine", "sqlite", "--partitions", "4") as client:
        client.set("short", "v", ttl=600)
        client.set("long", "v", ttl=7_200)
    shift_stored_wall_time(tmp_path, -3_600)
    with serving(tmp_path) as client:
        assert not client.exists("short")
        assert 3_400 < client.get("long").ttl_s < 3_600


@pytest.mark.long
def test_a_stop_of_a_sole_server_ages_neither_watch_tokens_nor_backups(tmp_path: Path) -> None:
    """The archiver continues its journal too. A clock that is a month ahead at the start looks like such a stop."""
    path, destination = tmp_path / "node", backup.BackupDestination(tmp_path / "backups")
    events = backup.BackupEvents()

    def store_point(client):
        options = backup.FollowOptions()
        return Archiver(client=client, destination=destination, options=options, events=events).store_point(Event())

    with serving(path, "--engine", "sqlite", "--partitions", "2") as client:
        with client.watch(prefix="") as watch:
            token = watch.token
        client.set("k", "v", ttl=600)
        before = store_point(client)
    shift_stored_wall_time(path, -30 * 86_400)
    with serving(path) as client:
        with client.watch(prefix="", token=token) as watch:
            assert [next(watch).kind.name for _ in range(2)] == ["SET", "EXPIRE"]
        assert store_point(client).journal == before.journal
        backup.create_backup(client, destination)
    earlier, later = (each.manifest for each in backup.list_backups(destination))
    assert later.log_time_ms - earlier.log_time_ms > 30 * 86_400_000
    assert proven_ms(earlier, later) < 600_000


@pytest.mark.exhaustive
def test_ttls_never_expire_early(tmp_path: Path) -> None:
    """A clock that went backwards adds nothing, and neither does a stored wall time from before a later run."""
    with Client.local(tmp_path, timeout=60) as client:
        client.set("k", "v", ttl=600)
    shift_stored_wall_time(tmp_path, 3_600)
    with Client.local(tmp_path, timeout=60) as client:
        assert 400 < client.get("k").ttl_s <= 600
    with closing(open_engine("sqlite", tmp_path / "engine")) as engine:
        outdated = {key: engine.get(key) for key in (WALL_CLOCK_KEY, LAG_KEY)}
    with serving(tmp_path) as client:
        assert client.exists("k")
    with closing(open_engine("sqlite", tmp_path / "engine")) as engine:
        engine.write(WriteBatch(outdated))  # as after a run with peers
    shift_stored_wall_time(tmp_path, -7_200)
    with Client.local(tmp_path, timeout=60) as client:
        assert 400 < client.get("k").ttl_s <= 600


@pytest.mark.exhaustive
async def test_running_calls_and_watches_survive_a_killed_node(tmp_path: Path) -> None:
    """Each write is applied once."""

    async def count() -> None:
        for _ in range(50):
            await client.increment("n")

    async with AsyncClient.local(tmp_path, timeout=60) as client, await client.watch("n") as changes:
        writers = asyncio.gather(*(count() for _ in range(4)))
        for expected in range(1, 201):
            assert int((await anext(changes)).record.value) == expected
            if expected == 20:
                nodes_of(tmp_path)[0].kill()
        await writers
        assert (await client.get("n")).value == b"200"


@pytest.mark.long
def test_keep_alive_keeps_the_node_for_the_next_client(tmp_path: Path) -> None:
    """A client that does not give the argument leaves the time as it is."""
    Client.local(tmp_path, keep_alive=120).close()
    (node,) = nodes_of(tmp_path)
    Client.local(tmp_path).close()
    assert nodes_of(tmp_path) == [node]
    Client.local(tmp_path, keep_alive=0.1).close()
    wait_until_stopped(tmp_path)


@pytest.mark.exhaustive
def test_a_server_takes_over_from_an_idle_node(tmp_path: Path) -> None:
    """It does not wait for `keep_alive` to run out."""
    with Client.local(tmp_path, keep_alive=120, timeout=60) as client:
        client.increment("n")
    with serving(tmp_path) as client:
        assert client.increment("n") == 2


@pytest.mark.parametrize(("keep_alive", "error"), [(-1, InvalidRequest), (inf, InvalidRequest), (True, TypeError)])
def test_a_wrong_keep_alive_is_refused(tmp_path: Path, keep_alive: float, error: type[Exception]) -> None:
    """Nothing is created."""
    with pytest.raises(error, match="keep_alive"):
        Client.local(tmp_path, keep_alive=keep_alive)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.exhaustive
def test_a_deleted_directory_starts_empty_and_can_have_users(tmp_path: Path) -> None:
    """The old node must not serve files that no longer exist."""
    with Client.local(tmp_path, timeout=60) as old:
        old.increment("n")
        shutil.rmtree(tmp_path)
        wait_until(old._sender.lease.needs_renewal, "the node has ended")
        with pytest.raises(Unavailable, match="deleted or moved"):
            old.get("n")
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
            wait_until_stopped(tmp_path / "old")
            assert new.increment("n") == 3


@pytest.mark.long
def test_the_last_line_says_that_the_directory_was_moved(tmp_path: Path) -> None:
    with Client.local(tmp_path / "old", timeout=60):
        path = (tmp_path / "old").rename(tmp_path / "new")
        wait_until_stopped(tmp_path / "old")
    assert "was moved or deleted" in (path / LOG_FILE).read_text().splitlines()[-1]


def test_the_last_line_says_that_an_unused_node_did_not_stop(tmp_path: Path) -> None:
    for name in (GATE_FILE, CLIENTS_FILE):
        (tmp_path / name).touch()
    command = [sys.executable, "-c", HANGING_STOP, tmp_path]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (ended.returncode, ended.stderr) == (1, "the node has no clients, but did not stop in 0 s\n")


@pytest.mark.long
def test_an_interrupted_start_leaves_nothing_running(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The second attempt gets as far as the first."""
    monkeypatch.setattr(NodeHandle, "wait_until_ready", lambda *_: signal.default_int_handler(signal.SIGINT, None))
    for _ in range(2):
        with pytest.raises(KeyboardInterrupt):
            Client.local(tmp_path)
        assert nodes_of(tmp_path) == []


@pytest.mark.parametrize(
    ("file", "message"),
    [("sales.csv", "such as 'sales.csv'"), ("node-1/identity.json", "ringhold dev"), ("identity.json", "other files")],
)
def test_a_directory_with_other_files_is_left_alone(tmp_path: Path, file: str, message: str) -> None:
    """Nothing is added to it."""
    (tmp_path / file).parent.mkdir(exist_ok=True)
    (tmp_path / file).write_text("{}")
    with pytest.raises(RuntimeError, match=message):
        Client.local(tmp_path)
    assert len(list(tmp_path.iterdir())) == 1


@pytest.mark.parametrize(("lock", "holder"), [("node.lock", "a server"), ("local.lock", "a process with Ringhold 0.5")])
def test_a_directory_that_cannot_be_shared_is_refused(tmp_path: Path, lock: str, holder: str) -> None:
    """The error says who has it."""
    with ExitStack() as stack:
        stack.callback(DirectoryLock(tmp_path, lock).release)
        with pytest.raises(RuntimeError, match=f"in use by {holder}"):
            Client.local(tmp_path)


@pytest.mark.exhaustive
def test_the_directory_of_a_removed_node_is_refused(tmp_path: Path) -> None:
    """Starting on it would set its data aside."""
    with closing(DataDirectory(tmp_path)) as folder:
        folder.open_identity(name="a", cluster="ringhold", engine="sqlite")
        folder.mark_left()
    with pytest.raises(RuntimeError, match="cluster of several nodes"):
        Client.local(tmp_path)


@pytest.mark.exhaustive
def test_the_guide_prints_what_it_says(tmp_path: Path) -> None:
    """A single server passes `health`, and `Client.local` opens its directory again."""
    markdown, _ = GUIDE.read_text().split("## Grow into a cluster")  # tests/cluster/manual runs the rest
    (tmp_path / "visits.py").write_text(re.findall(r"```python\n(.*?)```", markdown, re.DOTALL)[0])
    address, http = (f"127.0.0.1:{port}" for port in free_ports(2))
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RINGHOLD_")}
    addresses = {"RINGHOLD_GRPC": address, "RINGHOLD_HTTP": http, "RINGHOLD_ENDPOINTS": address}
    check_commands(markdown, tmp_path, environment | addresses)
