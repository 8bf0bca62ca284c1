"""A RocksDB node joins by table files in a cluster that is set up for production."""

import json
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from random import Random
from threading import Event

import pytest
from support.gateways import GatewayClient
from support.nodes import node_processes, restart_with_seeds, run_ringhold, running_nodes, wait_until

from ringhold import Client, Tls
from ringhold.api.client._transport.tls import ClientTls
from ringhold.api.limits import MIB
from ringhold.core.wire.channels import open_channel
from ringhold.node.state.storage.keyspace import Kind, kind_range
from ringhold.node.state.storage.opening import open_engine

pytestmark = [
    pytest.mark.exhaustive,
    pytest.mark.skipif(sys.platform != "linux" or os.geteuid() != 0, reason="needs a mount namespace"),
]

RECORDS = 200
ONLY_ONE_WRITABLE = 'mount --bind "$0" "$0" && mount -o remount,bind,ro / && exec "$@"'


def secured_nodes(folder):
    nodes = source, target = node_processes(folder, 2)
    for command in ("create-ca", "create-node node-1", "create-node node-2", "create-user root"):
        subprocess.run([sys.executable, "-m", "ringhold", "certs", *command.split()], cwd=folder, check=True)
    common = ["--engine", "rocksdb", "--tls-client-auth", "--log-format", "json", "--memory-bytes", str(512 * MIB)]
    source.arguments = [*common, "--partitions", "2"]
    target.arguments = [*common, "--seeds", source.http]
    for node in nodes:
        node.certificates = folder / "certs"
        node.command_prefix = ["unshare", "--mount", "--propagation=private", "sh", "-c", ONLY_ONE_WRITABLE, folder]
    return nodes


@contextmanager
def transacting(client):
    """Across both partitions. No transaction may fail."""
    rng, stopped = Random(1), Event()

    def change(txn):
        for number in rng.sample(range(RECORDS), 3):
            txn.set(f"{number}/small", rng.randbytes(8), {"tag": rng.randbytes(2)})

    def repeat():
        while not stopped.wait(0.05):
            client.transaction(change)

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(repeat)
        try:
            yield
        finally:
            stopped.set()
        writer.result()


def children_of(node):
    children = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(FileNotFoundError, ProcessLookupError):
            if int(stat.read_text().rpartition(")")[2].split()[1]) == node.process.pid:
                children.append(int(stat.parent.name))
    return children


def has_lost_a_table(node):
    """Kills its children until then."""
    if "snapshot_table_failed" in node.output:
        return True
    for child in children_of(node):
        with suppress(ProcessLookupError):
            os.kill(child, signal.SIGKILL)
    return False


def stored_rows(node):
    """Of the partitions."""
    assert not list(node.data_dir.glob("engine/transfers/*"))
    assert not list(node.data_dir.glob("engine/checkpoints/*"))
    with closing(open_engine("rocksdb", node.data_dir / "engine")) as engine:
        ranges = [kind_range(kind, group) for kind in (Kind.ROW, Kind.INDEX, Kind.EXPIRY) for group in (1, 2)]
        return {key: hash(value) for bounds in ranges for key, value in engine.scan(*bounds, limit=10**6)}


def test_a_node_joins_by_tables_although_a_child_is_killed(tmp_path):
    """With TLS, a user, TTLs, transactions, a continuous backup and a read-only root file system."""
    source, target = secured_nodes(tmp_path)
    names = {"ca_file": "ca.crt", "cert_file": "root.crt", "key_file": "root.key"}
    files = {name: str(tmp_path / "certs" / file) for name, file in names.items()}
    flags = ["--endpoints", source.grpc, *(f"--tls-{name.replace('_', '-')}={path}" for name, path in files.items())]
    with ExitStack() as stack:
        stack.enter_context(running_nodes([source]))
        created = run_ringhold("user", "create", "root", "--role", "admin", *flags)
        assert created.returncode == 0, created.stderr
        client = stack.enter_context(Client([source.grpc], tls=Tls(**files), timeout=60))
        for number in range(RECORDS):
            client.set(f"{number}/large", Random(number).randbytes(250_000), ttl=3_600)
        follow = [sys.executable, "-m", "ringhold", "backup", "follow", tmp_path / "backups", "--every", "1s", *flags]
        archiver = stack.enter_context(subprocess.Popen(follow))
        stack.callback(archiver.kill)
        wait_until(lambda: "last point" in run_ringhold("status", "-o", "table", *flags).stdout, "it archives")
        with transacting(client), ThreadPoolExecutor(1) as pool:
            restart_with_seeds(source, target)
            killing = pool.submit(wait_until, lambda: has_lost_a_table(source), "a table has failed")
            stack.enter_context(running_nodes([target]))
            killing.result()
            wait_until(lambda: len(tables_by_partition(target)) == 2, "both partitions are copied")
        assert all(tables_by_partition(target))
        assert "snapshot_aborted" not in target.output
        assert archiver.poll() is None
        wait_until(lambda: not children_of(source), "the children have ended")
        records = {each.key: each.value for each in client.scan() if each.key.endswith(b"small")}
        with open_channel(target.grpc, tls=ClientTls.load(Tls(**files)).channel) as channel:
            read = GatewayClient(channel).read_stale
            wait_until(lambda: {key: read(key).value for key in records} == records, "the target has caught up")
    assert stored_rows(target) == stored_rows(source)


def tables_by_partition(node):
    events = [json.loads(line) for line in node.output.split("\n")[:-1] if "snapshot_completed" in line]
    return [event["tables"] for event in events if event["group"]]
