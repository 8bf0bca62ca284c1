"""A node on a real device that is full starts, serves reads and deletes, and recovers."""

import os
import re
from collections.abc import Callable
from pathlib import Path

import pytest
from support.devices import leave_free, small_disk
from support.nodes import metrics_of, node_processes, running_nodes, wait_until

from ringhold import Client, Compare, Delete, Get, RingholdError
from ringhold.api.limits import KIB, MIB
from ringhold.node.state.datadir.disk_space import LAST_BYTES_MAX
from ringhold.node.state.storage.opening import ENGINES

pytestmark = [
    pytest.mark.exhaustive,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root may mount a small device"),
]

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
            hasty.batch([Delete(os.urandom(4 * KIB)) for _ in range(700)], raise_on_error=False)
            assert node.is_running, node.output

            assert client.get("record/0").value == RECORDS["record/0"]
            assert client.delete("record/0")
            assert client.delete_range(prefix="record/") == len(RECORDS) - 1
            (disk / "other").unlink()
            wait_until(lambda: "ringhold_disk_full 0.0" in metrics_of(node), "the node has recovered")
            client.set("new", "1")


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("moment", ["before", "during"])
def test_a_snapshot_near_the_reserve_does_not_stop_the_node(tmp_path: Path, engine: str, moment: str) -> None:
    """The device fills up before or during a snapshot that would overflow it. The repair ends once there is room."""
    reserve_bytes, values = 20 * MIB, {}
    flags = ["--engine", engine, "--partitions", "1", "--disk-reserve-bytes", str(reserve_bytes)]
    nodes = node_processes(tmp_path, 3, flags)
    with small_disk(tmp_path / "disk", "300m") as disk:
        target = nodes[2]
        target.data_dir = disk / "node"
        with running_nodes(nodes), Client([node.grpc for node in nodes[:2]], timeout=10) as client:

            def overwrite_all() -> None:
                for number in range(120):
                    values[f"record/{number}"] = value = os.urandom(256 * KIB)
                    client.set(f"record/{number}", value)

            def is_log_cut() -> bool:
                sizes = [
                    re.search(r"^ringhold_log_bytes (.+)", metrics_of(node), re.MULTILINE)[1] for node in nodes[:2]
                ]
                return max(map(float, sizes)) < 50 * MIB

            def lacks_room() -> bool:
                assert target.is_running, target.output
                client.set("small", "1")
                return any(copy.reason == "NO_ROOM" for copy in client.admin.status().copies)

            overwrite_all()
            wait_until(lambda: target.http_status("/health/caught-up") == 200, "the target has the records")
            assert target.terminate() == 0
            overwrite_all()
            overwrite_all()
            wait_until(is_log_cut, "the target needs a snapshot", 60)
            if moment == "during":
                target.environment = {**target.environment, "RINGHOLD_SNAPSHOT_BYTES_PER_S_MAX": str(8 * MIB)}
                target.start()
                wait_until(lambda: "snapshot_started" in target.output, "the snapshot has begun")
            leave_free(disk, reserve_bytes * 45 // 100)  # with the ballast, just below the reserve
            if moment == "before":
                target.start()
            # SQLite can reuse the pages of the old rows.
            wait_until(lambda: lacks_room() or "snapshot_completed" in target.output, "the snapshot ends", 60)
            (disk / "other").unlink()
            wait_until(lambda: client.admin.status().health == "HEALTHY", "the replica is repaired", 60)
            assert target.is_running, target.output
            assert "snapshot_completed" in target.output
            nodes[0].kill()
            client.set("small", "2")
            assert all(client.get(key).value == value for key, value in values.items())
