"""A background scrub that 0.4.0 has left unfinished goes on after a full stop."""

import re
import sqlite3
import sys
from contextlib import closing

import pytest
from support.memory_engine import MemoryEngine
from support.nodes import metrics_of, node_processes, running_nodes, wait_until
from support.releases import RELEASE_0_4, RELEASE_0_11
from support.scrubbing import steps_of

from ringhold import Client
from ringhold.node.cluster.scrub.group_checks import check_group
from ringhold.node.cluster.scrub.progress import SCRUB_KEY, ScrubRecord
from ringhold.node.cluster.scrub.sweep import Sweep
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import SWEEP_KEY, row_key
from ringhold.node.state.storage.sqlite.tables import SCAN_FROM

pytestmark = pytest.mark.exhaustive

WITHOUT_FIRST_DELAY = """
import runpy, sys
from {package} import scrubber
scrubber.FIRST_PASS_DELAY_S = scrubber.SAVE_INTERVAL_S = 0.5
del sys.argv[:3]
runpy.run_module("ringhold", run_name="__main__")
"""


FILL = """
client.create_index("a", prefix="k", fields=["a"])
for first in range(0, 2_000, 200):
    client.batch([Set(f"k{each:04}", b'{"a":%300d}' % each) for each in range(first, first + 200)])
"""


def scrubbing(node, release, bytes_per_s=50_000):
    package = "ringhold.node.cluster.scrub" if release is None else "ringhold.node.scrub"
    node.command_prefix = [sys.executable, "-c", WITHOUT_FIRST_DELAY.format(package=package)]
    node.release = release
    node.environment = {"RINGHOLD_SCRUB_BYTES_PER_S": str(bytes_per_s)}
    return running_nodes([node])


def run_old(node, program):
    connect = f"from ringhold import Client, Set\nclient = Client({node.grpc!r}, timeout=60)\n"
    ended = RELEASE_0_4.python("-P", "-c", connect + program)
    assert ended.returncode == 0, ended.stderr


def scrub_metric(node, name):
    return float(re.search(rf"^ringhold_scrub_{name}_total\S* (.+)", metrics_of(node), re.MULTILINE)[1])


def wait_for_some_records(node):
    wait_until(lambda: scrub_metric(node, "read_bytes") > 25_000, "the scrub has read some records")


def database_of(node):
    (file,) = node.data_dir.glob("engine/*.sqlite")
    return closing(sqlite3.connect(file, isolation_level=None))


def rows_of(node):
    copy = MemoryEngine()
    with database_of(node) as database:
        copy.write(WriteBatch(dict(database.execute(SCAN_FROM, (b"", -1)))))
    return copy


@pytest.fixture
def node(tmp_path):
    """A stopped node of 0.4.0 whose scrub is amid its records."""
    (node,) = node_processes(tmp_path, 1, ["--partitions", "1", "--engine", "sqlite"])
    with scrubbing(node, RELEASE_0_4, 0):
        run_old(node, FILL)
    with scrubbing(node, RELEASE_0_4):
        wait_for_some_records(node)
        assert node.terminate() == 0
    assert ScrubRecord.decode(rows_of(node).get(SCRUB_KEY)).background.position.rest.start > row_key(1, b"k")
    return node


def test_its_stored_sums_are_exact_after_a_crash(node):
    with scrubbing(node, None), Client(node.grpc, timeout=60) as client:
        wait_for_some_records(node)
        client.create_index("b", prefix="k", fields=["a", "b"])
        client.drop_index("a", wait=True)
        assert client.delete_range(prefix="k001") == 10
        client.set("k0001", b'{"a":"x"}', ttl=3_600)
    rows = rows_of(node)
    sweep = Sweep.decode(rows.get(SWEEP_KEY))
    assert sweep.count > 0
    for step in steps_of(check_group, rows, sweep):
        assert [*step.findings, *sweep.miscounts, *sweep.searched_buckets] == []


def test_sums_from_before_a_rollback_are_not_used(node):
    """0.11.0 has stored them, and 0.4.0 has then changed the records without them."""
    with scrubbing(node, RELEASE_0_11):
        wait_for_some_records(node)
        assert node.terminate() == 0
    rows = rows_of(node)
    assert Sweep.decode(rows.get(SWEEP_KEY)).count > 0
    with scrubbing(node, RELEASE_0_4):
        run_old(node, 'assert client.delete_range(prefix="k002") == 10')
        assert node.terminate() == 0
    assert rows_of(node).get(SWEEP_KEY) == rows.get(SWEEP_KEY)
    behind_cursor = row_key(1, b"k0000")
    with database_of(node) as database:
        database.execute("UPDATE rows SET value = ? WHERE key = ?", (rows.get(behind_cursor)[:-1], behind_cursor))

    node.log.unlink()
    with scrubbing(node, None, 10**9):
        wait_until(lambda: "scrub_completed" in node.output, "the scrub has ended")
        assert scrub_metric(node, "damage") == 1
        assert "the record of b'k0000': checksum mismatch" in node.output
