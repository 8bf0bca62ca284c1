"""A node on a real device that is full starts, serves reads and deletes, and recovers."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest
from support.devices import leave_free, small_disk
from support.nodes import metrics_of, node_processes, running_nodes, wait_until

from ringhold import Client, Compare, Delete, Get, RingholdError
from ringhold.api.limits import KIB, MIB
from ringhold.node.datadir.disk_space import LAST_BYTES_MAX
from ringhold.node.storage.opening import ENGINES

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="only root may mount a small device")]

DEVICE_MIB = 120
RESERVE_BYTES = 32 * MIB
"""The smallest with the whole ballast. RocksDB needs that after a crash, to write its memtable."""
RECORDS = {f"record/{number}": os.urandom(50 * KIB) for number in range(200)}


def reason_of(call: Callable[[], object]) -> str:
    try:
        call()
    except RingholdError as error:
        return error.reason
    return "OK"


def check_reads(client: Client) -> None:
    """Of one key, of a range, and of keys in all partitions at one moment."""
    keys = list(RECORDS)[:12]
    assert client.get(keys[0]).value == RECORDS[keys[0]]
    assert len(list(client.scan(prefix="record/", keys_only=True))) == len(RECORDS)
    read = client.transact().then(*map(Get, keys)).commit()
    assert [record.value for record in read.results] == [RECORDS[key] for key in keys]


@pytest.mark.parametrize("engine", ENGINES)
def test_another_program_fills_the_device_to_the_last_byte(tmp_path: Path, engine: str) -> None:
    """The node is down after a crash. Requests that free nothing can't use up what the ballast has left."""
    with small_disk(tmp_path / "disk", f"{DEVICE_MIB}m") as disk:
        (node,) = node_processes(
            disk, 1, ["--engine", engine, "--partitions", "4", "--disk-reserve-bytes", str(RESERVE_BYTES)]
        )
        node.log = tmp_path / "node.log"
        with (
            running_nodes([node]),
            Client([node.grpc], timeout=10) as client,
            Client([node.grpc], timeout=2) as hasty,
        ):
            for key, value in RECORDS.items():
                client.set(key, value)
            assert (node.data_dir / "ballast").exists()
            node.kill()
            leave_free(disk, 0)
            node.start()
            node.wait_until_ready()
            wait_until(lambda: "ringhold_disk_full 1.0" in metrics_of(node), "the node reports the full disk")
            assert reason_of(lambda: hasty.set("new", "1")) == "DISK_FULL"
            check_reads(client)

            def compare(size: int) -> object:
                return hasty.transact().when(Compare("record/0", value=os.urandom(size))).commit()

            assert reason_of(lambda: compare(1000 * KIB)) == "DISK_FULL"

            def refuses_comparisons() -> bool:
                leave_free(disk, LAST_BYTES_MAX * 3 // 4)  # an engine may return space at any time
                return reason_of(lambda: compare(60 * KIB)) == "DISK_FULL"

            wait_until(refuses_comparisons, "comparisons find no room")
            hasty.batch([Delete(os.urandom(4 * KIB)) for _ in range(700)])
            assert node.is_running, node.output

            assert client.get("record/0").value == RECORDS["record/0"]
            assert client.delete("record/0")
            assert client.delete_range(prefix="record/") == len(RECORDS) - 1
            (disk / "other").unlink()
            wait_until(lambda: "ringhold_disk_full 0.0" in metrics_of(node), "the node has recovered")
            client.set("new", "1")
