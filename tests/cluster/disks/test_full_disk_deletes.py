"""Deleting records is the remedy for a full disk, so every kind of deletion must work there."""

import os
from pathlib import Path

import pytest
from support.devices import leave_free, small_disk
from support.nodes import metrics_of, node_processes, running_nodes, wait_until

from ringhold import Client, Delete, Set
from ringhold.api.limits import KIB, MIB
from ringhold.node.state.datadir.disk_space import reserve_in_bytes
from ringhold.node.state.storage.opening import ENGINES

pytestmark = pytest.mark.long

DEVICE_MIB = 100
TTL_S = 8
RESERVE_BYTES = reserve_in_bytes(None, DEVICE_MIB * MIB)
SIZES = {MIB: 4, 100 * KIB: 20, 2 * KIB: 400, 20: 200}
"""The sizes of the values that each kind of deletion removes, and their numbers. Together more than the reserve."""


def store(client: Client, prefix: str, ttl: float | None = None) -> list[str]:
    """Returns the keys."""
    keys = []
    for size, count in SIZES.items():
        sets = [
            Set(f"{prefix}/{size}/{n}", os.urandom(size), indexes={"n": n, "size": size}, ttl=ttl) for n in range(count)
        ]
        for at in range(0, count, MIB // size):
            assert all(isinstance(version, int) for version in client.batch(sets[at : at + MIB // size]))
        keys += [each.key for each in sets]
    return keys


@pytest.mark.ci_variants("sqlite")
@pytest.mark.skipif(os.geteuid() != 0, reason="only root may mount a small device")
@pytest.mark.parametrize("engine", ENGINES)
def test_deletions_work_with_the_default_reserve_of_a_small_disk(tmp_path: Path, engine: str) -> None:
    """Each kind starts with half of the reserve free, which is 2.5 MiB, and without the ballast."""
    with small_disk(tmp_path / "disk", f"{DEVICE_MIB}m") as disk:
        (node,) = node_processes(disk, 1, ["--engine", engine, "--partitions", "4"])
        node.log = tmp_path / "node.log"
        with running_nodes([node]), Client([node.grpc], timeout=10) as client:
            keys = {kind: store(client, kind) for kind in ("single", "range", "batch", "{transaction}")}
            store(client, "expiry", ttl=TTL_S)
            node.terminate()  # removes the logs of the engine, whose space it could use again
            (node.data_dir / "ballast").unlink(missing_ok=True)
            leave_free(disk, RESERVE_BYTES)
            node.start()
            node.wait_until_ready()

            def is_short() -> bool:
                assert node.is_running, node.output
                leave_free(disk, RESERVE_BYTES // 2 - 64 * KIB)
                return "ringhold_disk_full 1.0" in metrics_of(node)

            def fill() -> None:
                wait_until(is_short, "the node reports the full disk")

            fill()
            kept = sum(map(len, keys.values()))
            assert client.admin.status().nodes[0].keys > kept, "the records have expired too early"
            wait_until(lambda: not node.is_running or client.admin.status().nodes[0].keys == kept, "the records expire")
            fill()
            assert client.delete_range(prefix="range/") == len(keys["range"])
            fill()
            assert all(version > 0 for version in client.batch([Delete(key) for key in keys["batch"]]))
            fill()
            for at in range(0, len(keys["{transaction}"]), 64):
                deletes = [Delete(key) for key in keys["{transaction}"][at : at + 64]]
                assert client.transact().then(*deletes).commit().succeeded
            fill()
            assert client.delete(keys["single"].pop(), return_previous=True)
            assert all(client.delete(key) for key in keys["single"])
            assert list(client.scan(keys_only=True)) == []
            assert node.is_running
