"""macOS, Windows and musl, as far as Linux can imitate them: see support/imitation/sitecustomize.py."""

import fcntl
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import grpc
import pytest
import support.nodes
from support.nodes import NodeProcess, node_processes, running_nodes
from support.ports import free_ports

from ringhold import Client
from ringhold.api.proto.ringhold.v1.kv_pb2 import GetByIndexRequest
from ringhold.node.server.methods import KV
from ringhold.testing import LocalCluster

pytestmark = pytest.mark.long

IMITATION = Path(support.nodes.__file__).with_name("imitation")
MUSL = {"PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": "python"}
"""The only wheel of protobuf that pip finds there."""


def imitating(system: str) -> dict[str, str]:
    if system == "musl":
        return {**os.environ, **MUSL}
    folders = [str(IMITATION), *filter(None, [os.environ.get("PYTHONPATH")])]
    return {**os.environ, "IMITATED_SYSTEM": system, "PYTHONPATH": os.pathsep.join(folders)}


def python(system: str, folder: Path, *arguments: str, stdin: str = "") -> "subprocess.CompletedProcess[str]":
    command, environment = [sys.executable, *arguments], imitating(system)
    return subprocess.run(
        command, input=stdin, env=environment, cwd=folder, capture_output=True, text=True, timeout=120, check=False
    )


CLIENTS = """
import asyncio, sys
from ringhold import AsyncClient, Client

async def read():
    async with AsyncClient(sys.argv[1]) as client:
        return await client.get("k")

with Client(sys.argv[1], timeout=60) as client, client.watch("k") as watch, client.lock("lock"):
    client.set("k", "v")
    print(next(watch).key, asyncio.run(read()).value)
"""

COMMANDS = """
import shlex, sys
from ringhold.node.cli.app import main

for line in sys.stdin:
    print("exit code", main(shlex.split(line)), flush=True)
"""


@pytest.mark.parametrize(
    "system", ["Windows", *(pytest.param(each, marks=pytest.mark.exhaustive) for each in ("macOS", "musl"))]
)
def test_both_clients_work(shared_one: NodeProcess, system: str, tmp_path: Path) -> None:
    """With a watch and a lock, which use the clock."""
    done = python(system, tmp_path, "-c", CLIENTS, shared_one.grpc)
    assert (done.returncode, done.stdout, done.stderr) == (0, "b'k' b'v'\n", "")


@pytest.mark.exhaustive
def test_the_commands_of_clients_work_on_windows(shared_one: NodeProcess, tmp_path: Path) -> None:
    """Also those that write, lock and rename files, or handle signals."""
    (tmp_path / "rows.csv").write_text("id,city\nw/1,Paris\nw/2,Rome\n")
    connected = [
        "import rows.csv --key id --index city",
        "find city Rome",
        "export all.jsonl --prefix w/",
        "export all.parquet --prefix w/",
        "bench a --records 10 --operations 10",
        "status",
    ]
    lines = [
        "--help",
        "serve --help",
        "certs create-ca",
        *(f"{line} --endpoints {shared_one.grpc} --timeout 60" for line in connected),
    ]
    done = python("Windows", tmp_path, "-c", COMMANDS, stdin="\n".join(lines))
    codes = [line for line in done.stdout.splitlines() if line.startswith("exit code")]
    assert codes == ["exit code 0"] * len(lines), done.stderr
    assert {json.loads(line)["key"] for line in (tmp_path / "all.jsonl").read_text().splitlines()} == {"w/1", "w/2"}
    assert sorted(path.name for path in tmp_path.glob("all.*")) == ["all.jsonl", "all.parquet"]


@pytest.mark.exhaustive
def test_two_exports_do_not_write_one_file_on_windows(shared_one: NodeProcess, tmp_path: Path) -> None:
    """It has other locks than Linux. The command starts as a user starts it."""
    with (tmp_path / "all.jsonl.partial").open("w") as other:
        fcntl.flock(other, fcntl.LOCK_EX)
        done = python("Windows", tmp_path, "-m", "ringhold", "export", "all.jsonl", "--endpoints", shared_one.grpc)
    assert done.returncode == 1
    assert "another export is writing" in done.stderr


def test_the_commands_of_nodes_say_where_they_run(tmp_path: Path) -> None:
    """On Windows they create nothing."""
    lines = ["serve --data-dir d", "dev --data-dir d", "recover --data-dir d", "upgrade d"]
    done = python("Windows", tmp_path, "-c", COMMANDS, stdin="\n".join(lines))
    assert done.stdout == "exit code 1\n" * len(lines)
    assert done.stderr.count("need Linux or macOS") == len(lines)
    assert list(tmp_path.iterdir()) == []


STORED_MESSAGES = """
from google.protobuf.message_factory import GetMessageClass
from ringhold.api.proto.ringhold.storage.v1 import records_pb2

def fill(message, number):
    for field in reversed(message.DESCRIPTOR.fields):
        member = getattr(message, field.name)
        if field.message_type:
            assert not field.message_type.GetOptions().map_entry, field.full_name
            fill(member.add() if field.is_repeated else member, number)
            continue
        others = {field.TYPE_STRING: "ä" * number, field.TYPE_BYTES: bytes(number), field.TYPE_BOOL: bool(number)}
        value = others.get(field.type, number)
        member.extend([value, value]) if field.is_repeated else setattr(message, field.name, value)
    return message

for module in [records_pb2]:
    for name, descriptor in sorted(module.DESCRIPTOR.message_types_by_name.items()):
        kind = GetMessageClass(descriptor)
        for encoded in (fill(kind(), number).SerializeToString() for number in (0, 200)):
            print(name, encoded.hex(), kind.FromString(encoded * 2).SerializeToString().hex())
"""


def test_stored_messages_have_the_same_bytes_on_musl(tmp_path: Path) -> None:
    """Otherwise, the replicas of a cluster with both kinds of node would differ."""
    compiled = subprocess.check_output([sys.executable, "-c", STORED_MESSAGES], cwd=tmp_path, text=True)
    assert "GroupState" in compiled
    assert python("musl", tmp_path, "-c", STORED_MESSAGES).stdout == compiled


@pytest.mark.exhaustive
def test_a_node_works_on_musl(monkeypatch: pytest.MonkeyPatch) -> None:
    """It warns with the remedy, and rejects invalid UTF-8 as other nodes do."""
    monkeypatch.setattr("ringhold.core.host.interpreter.PARENT_VARIABLES", ("RINGHOLD_",))
    for name, value in MUSL.items():
        monkeypatch.setenv(name, value)
    with LocalCluster() as cluster, cluster.client(timeout=60) as client:
        client.create_index("by_city", fields=["city"], unique=True)
        client.set("a", '{"city": "Rome"}')
        assert [each.key for each in client.query({"city": "Rome"})] == [b"a"]
        malformed = GetByIndexRequest(index="name").SerializeToString().replace(b"name", b"\xff" * 4)
        with grpc.insecure_channel(cluster.endpoints[0]) as channel, pytest.raises(grpc.RpcError, match="not a valid"):
            channel.unary_unary(f"/{KV}/GetByIndex")(malformed, timeout=60)
        assert "--no-binary protobuf" in cluster.log("node-1")


@pytest.mark.ci_variants("1")
@pytest.mark.parametrize("processes", [1, 2])
def test_macos_creates_no_node_with_rocksdb(processes: int, tmp_path: Path) -> None:
    """The refusal leaves the directory free for the engine that it advises."""
    (node,) = node_processes(tmp_path, 1, ["--engine", "rocksdb", "--processes", str(processes)])
    node.command_prefix, node.environment = ["env"], imitating("macOS")
    node.start()
    assert node.wait() == 1
    assert "use --engine sqlite" in node.output.splitlines()[-1]
    node.arguments, node.command_prefix, node.environment = ["--engine", "sqlite", "--partitions", "1"], (), {}
    with running_nodes([node]):
        assert node.terminate() == 0


@pytest.mark.exhaustive
@pytest.mark.parametrize(("engine", "synced"), [("sqlite", "-wal"), ("rocksdb", "engine")])
def test_a_local_cluster_on_macos_empties_the_cache_of_the_drive(engine: str, synced: str, tmp_path: Path) -> None:
    """Before it acknowledges a write. It never relies on a plain fsync."""
    port, syncs = free_ports(2)[0], tmp_path / "syncs"
    command = [sys.executable, "-m", "ringhold", "dev", "--nodes=1", f"--base-port={port}", f"--data-dir={tmp_path}/d"]
    environment = imitating("macOS") | {"IMITATED_SYNCS": str(syncs), "RINGHOLD_ENGINE": engine}
    (earlier,) = node_processes(tmp_path / "d", 1, ["--engine", engine])  # macOS opens RocksDB, but creates none
    with running_nodes([earlier]):
        assert earlier.terminate() == 0
    with (
        (tmp_path / "dev.log").open("w") as log,
        subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=log, text=True) as cluster,
    ):
        try:
            assert cluster.stdout is not None
            assert cluster.stdout.readline() == f"ready 127.0.0.1:{port}\n"
            with Client(f"127.0.0.1:{port}", timeout=60) as client:
                client.set("k", "v")
                before = len(syncs.read_text().splitlines())
                client.set("k", "w")
            lines = syncs.read_text().splitlines()
        finally:
            cluster.send_signal(signal.SIGINT)
    assert cluster.returncode == 0
    assert [line for line in lines[before:] if line.endswith(synced)]
    assert {line.split()[0] for line in lines} == {"full"}
    (ballast,) = tmp_path.rglob("ballast")
    assert ballast.stat().st_blocks * 512 >= ballast.stat().st_size > 0
