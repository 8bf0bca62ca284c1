"""Real nodes wait for their syncs on the event loop. A disk that suddenly hangs must not hold them there."""

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
from chaos.disk import HANGING_SYNC, preload_sync_faults, sync_fault
from support.nodes import NodeProcess, metrics_of, node_processes, running_nodes, wait_until
from support.skips import skip_without

from ringhold import Client, Set

pytestmark = pytest.mark.exhaustive

KEYS = [f"key-{number}" for number in range(40)]


def write_all(client: Client, value: str) -> None:
    results = client.batch([Set(key, value) for key in KEYS], raise_on_error=False)
    assert all(isinstance(result, int) for result in results), results


def wait_until_stuck(nodes: Sequence[NodeProcess]) -> None:
    """Only a node whose event loop runs can notice its disk, and say so."""
    for node in nodes:
        wait_until(lambda node=node: 'reason="sync stuck"} 1' in metrics_of(node), f"{node.name} notices its disk")
        wait_until(lambda node=node: node.http_status("/health/live") == 200, f"{node.name} passes its probe")


@pytest.mark.exhaustive
def test_nodes_keep_running_while_their_disks_hang(tmp_path: Path) -> None:
    """With one such disk, writes go on (P6). With three, none is acknowledged until the disks return (P1)."""
    skip_without("cc")
    # SQLite may restart its log at any moment, and writes wait for that sync. RocksDB does so only after megabytes.
    nodes = node_processes(tmp_path, 3, ["--engine", "rocksdb", "--partitions", "8"])
    for node in nodes:
        preload_sync_faults(node)
    with running_nodes(nodes), Client([node.grpc for node in nodes], timeout=100) as client:
        write_all(client, "fast")
        with sync_fault(nodes[0], HANGING_SYNC):  # it leads some partitions, and follows in the others
            write_all(client, "one hangs")
            wait_until_stuck(nodes[:1])
            write_all(client, "one still hangs")
        with ThreadPoolExecutor(1) as thread, ExitStack() as faults:
            for node in nodes:
                faults.enter_context(sync_fault(node, HANGING_SYNC))
            writing = thread.submit(write_all, client, "all hang")
            wait_until_stuck(nodes[1:])
            assert not writing.done()
        writing.result()
        assert {client.get(key).value for key in KEYS} == {b"all hang"}
        assert [node.terminate() for node in nodes] == [0, 0, 0]
