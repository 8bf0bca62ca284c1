"""Real nodes copy replicas from and to earlier releases (P14), and over a connection that breaks (P22)."""

import asyncio
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import count
from threading import Event

import pytest
from support.gateways import replicas_have
from support.nodes import found_with, metrics_of, node_processes, restart_with_seeds, running_nodes, wait_until
from support.relay import relay_to
from support.releases import RELEASE_0_12

from ringhold import Client
from ringhold.api.limits import KIB, MIB

pytestmark = pytest.mark.long


def source_and_target(folder):
    """The second node joins the first, and gets a replica of its only partition."""
    source, target = node_processes(folder, 2)
    source.arguments = ["--partitions", "1"]
    target.arguments = ["--seeds", source.http]
    return source, target


def snapshot_metric(node, name):
    lines = metrics_of(node).splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith(f"ringhold_{name} "))


@contextmanager
def writing(node, large_records):
    """Yields the records that the cluster has after the block. Small ones change meanwhile, and no write may fail."""
    records, stopped = {}, Event()

    def write(key, value):
        client.set(key, value, {"start": value[:8]})
        records[key] = value

    def keep_writing():
        numbers = count()
        while not stopped.wait(0.02):
            number = next(numbers)
            write(b"changing-%d" % (number % 200), b"%08d" % number)

    with Client([node.grpc], timeout=60) as client, ThreadPoolExecutor(1) as pool:
        for number in range(large_records):
            write(b"large-%d" % number, bytes([number]) * (100 * KIB if number % 2 else MIB))
        writer = pool.submit(keep_writing)
        try:
            yield records
        finally:
            stopped.set()
        writer.result()


def wait_for_copy(target):
    wait_until(lambda: snapshot_metric(target, "snapshots_installed_total"), "the copy has ended")


def check_copy(source, target, records):
    """The target answers alone, from its first copy."""
    wait_until(lambda: replicas_have(target.grpc, records), "the target has applied the last write")
    source.kill()
    with Client([target.grpc], timeout=60) as client:
        matches = client.find("start", consistency="stale")
        found = {match.key: (match.index_value, match.record.value) for match in matches}
    assert found == {key: (value[:8], value) for key, value in records.items()}
    assert target.output.count("snapshot_started") == 1, target.output


@pytest.mark.parametrize(
    "releases",
    [
        pytest.param((RELEASE_0_12, None), id="from"),
        pytest.param((None, RELEASE_0_12), id="to", marks=pytest.mark.exhaustive),
    ],
)
def test_a_replica_is_copied_between_this_release_and_the_last(tmp_path, releases):
    """While a client writes."""
    source, target = source_and_target(tmp_path)
    source.release, target.release = releases
    if target.release:
        found_with(target.release, source)
    with running_nodes([source]), ExitStack() as stack:
        with writing(source, large_records=4) as records:
            restart_with_seeds(source, target)
            stack.enter_context(running_nodes([target]))
            wait_for_copy(target)
        check_copy(source, target, records)


async def test_a_copy_is_resumed_after_its_connection_has_broken(tmp_path):
    """It does not begin again, and has what was written meanwhile."""
    source, target = source_and_target(tmp_path)
    target.environment = {"RINGHOLD_SNAPSHOT_BYTES_PER_S_MAX": str(MIB)}  # so the windows are full
    loop = asyncio.get_running_loop()

    def run():
        with running_nodes([source]), ExitStack() as stack:
            with writing(source, large_records=16) as records:
                restart_with_seeds(source, target)
                stack.enter_context(running_nodes([target]))
                wait_until(lambda: snapshot_metric(target, "snapshot_received_bytes_total") > MIB, "rows arrive")
                asyncio.run_coroutine_threadsafe(relay.end(), loop).result()
                assert snapshot_metric(target, "snapshot_received_bytes_total") < 6 * MIB, "the break came too late"
                wait_for_copy(target)
            check_copy(source, target, records)

    async with relay_to(int(source.grpc.rpartition(":")[2])) as relay:
        source.arguments += ["--advertise-grpc", f"127.0.0.1:{relay.port}"]
        await asyncio.to_thread(run)


@pytest.mark.exhaustive
@pytest.mark.parametrize("releases", [(RELEASE_0_12, None), (None, RELEASE_0_12)], ids=["from", "to"])
def test_table_files_pass_between_the_releases(tmp_path, releases):
    """The replica is large enough for tables, and both nodes run RocksDB."""
    source, target = source_and_target(tmp_path)
    for node in (source, target):
        node.arguments += ["--engine", "rocksdb"]
    found_with(RELEASE_0_12, source)
    source.release, target.release = releases
    with running_nodes([source]), ExitStack() as stack:
        with writing(source, large_records=34) as records:
            restart_with_seeds(source, target)
            stack.enter_context(running_nodes([target]))
            wait_for_copy(target)
        check_copy(source, target, records)


@pytest.mark.exhaustive
def test_a_node_that_has_ingested_table_files_can_roll_back(tmp_path):
    source, target = source_and_target(tmp_path)
    for node in (source, target):
        node.arguments += ["--engine", "rocksdb", "--log-format", "json"]
    found_with(RELEASE_0_12, source)
    with running_nodes([source]), ExitStack() as stack:
        with writing(source, large_records=34) as records:
            restart_with_seeds(source, target)
            stack.enter_context(running_nodes([target]))
            wait_for_copy(target)
        assert target.terminate() == 0
        assert re.search(r'"tables": ?[1-9]', target.output), target.output
        target.release = RELEASE_0_12
        target.start()
        target.wait_until_ready()
        check_copy(source, target, records)
