"""24 real nodes on 8 hosts form a cluster, lose a host and gain one, under load (P1, P2, P4, P6).

Each host is one `ringhold serve --processes`. LARGE_CLUSTER=4x2 runs 4 hosts of 2 nodes instead, and
`pytest -s` prints each phase. See docs/operate/scale.md.
"""

import os
import signal
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from threading import Event

import pytest
from simulation.checkers.history import History
from support.changing_cluster import PROGRESS_TIMEOUT_S, SETTLE_TIMEOUT_S, ChangingCluster, IndexReader
from support.history_checks import check_final_state, log_tails
from support.load import DEADLINE_S, running_load
from support.nodes import NodeProcess, running_nodes, wait_until
from support.ports import free_ports

from ringhold import Client, Get, RingholdError, Set
from ringhold.api.limits import MIB
from ringhold.ring.node import process_name

pytestmark = pytest.mark.exhaustive

HOSTS, PROCESSES = map(int, os.environ.get("LARGE_CLUSTER", "8x3").split("x"))
PARTITIONS = 128 if HOSTS * PROCESSES > 20 else 32
"""As docs/operate/capacity-planning.md advises."""

NODES_PER_CORE_MAX = 8
PATIENCE = 1 if (HOSTS + 1) * PROCESSES / (os.cpu_count() or 1) <= NODES_PER_CORE_MAX else 6
"""Multiplies the deadlines. 27 nodes on two cores wait for a core nine tenths of the time."""

PRELOADED_RECORDS = 2_000
BATCH_SIZE = 200
VALUE_BYTES = 500
WRITE_PAUSE_S = 0.05
NUMBER_INDEX = "number"


@dataclass
class Host(NodeProcess):
    """A supervisor and its nodes. `name`, `grpc` and `http` are those of the first node."""

    @property
    def node_names(self) -> list[str]:
        return [process_name(self.name, number) for number in range(1, PROCESSES + 1)]

    def kill(self) -> None:
        """SIGKILL for all processes at once. The supervisor is frozen first, so that it restarts none."""
        assert self.process is not None
        self.check_not_failed()
        self.signal(signal.SIGSTOP)
        for children in Path(f"/proc/{self.process.pid}/task").glob("*/children"):
            for pid in children.read_text().split():
                with suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
        super().kill()


def new_hosts(folder: Path) -> list[Host]:
    """The founders, and one host that joins later. They are not started."""
    ports = [free_ports(2 * PROCESSES)[0] for _ in range(HOSTS + 1)]
    seeds = ",".join(f"127.0.0.1:{port + 1}" for port in ports[:HOSTS])
    hosts = []
    for number, port in enumerate(ports, 1):
        name = f"host{number}"
        options = ["--host", name, "--processes", str(PROCESSES), "--memory-bytes", str(PROCESSES * 512 * MIB)]
        options += ["--seeds", seeds, "--partitions", str(PARTITIONS)]
        if number <= HOSTS:
            options += ["--bootstrap-expect", str(HOSTS)]
        hosts.append(Host(name, f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}", folder / name, options))
    return hosts


def record_of(number: int) -> Set:
    key = b"record/%06d" % number
    return Set(key, key.ljust(VALUE_BYTES, b"."), {NUMBER_INDEX: b"%06d" % number})


def write_records(endpoints: Sequence[str], stopped: Event) -> int:
    """Add records until stopped, and return how many there are. Nothing overwrites them, so no loss stays hidden."""
    with Client(endpoints, timeout=PATIENCE * DEADLINE_S) as client:
        for number in count(PRELOADED_RECORDS):
            if stopped.wait(WRITE_PAUSE_S):
                break
            record = record_of(number)
            client.set(record.key, record.value, record.indexes)
    return number


def batches_of(records: int) -> Iterator[list[Set]]:
    for first in range(0, records, BATCH_SIZE):
        yield [record_of(number) for number in range(first, min(first + BATCH_SIZE, records))]


def check_records(client: Client, records: int) -> None:
    """Each record is there, and the index has each once."""
    for batch in batches_of(records):
        found = client.batch([Get(each.key) for each in batch])
        assert [getattr(each, "value", each) for each in found] == [each.value for each in batch]
    matches = client.find(NUMBER_INDEX, with_records=False)
    assert [match.key for match in matches] == [record_of(number).key for number in range(records)]


def leading_host(client: Client, hosts: Sequence[Host]) -> Host:
    """The host that leads the most partitions."""
    leaders = [partition.leader for partition in client.admin.topology().partitions]
    return max(hosts, key=lambda host: sum(leader in host.node_names for leader in leaders))


def serves_without(client: Client, host: Host) -> bool:
    """Whether the cluster misses exactly the nodes of this host, and every partition has a leader."""
    try:
        status = client.admin.status()
    except RingholdError:
        return False
    missing = {each.node.name for each in status.nodes if not each.reachable}
    return missing == set(host.node_names) and not status.unavailable_partitions


def check_spread(client: Client, hosts: Sequence[Host]) -> None:
    """No partition has two replicas on one host, and every node has some."""
    host_of = {name: host.name for host in hosts for name in host.node_names}
    replicas = [partition.replicas for partition in client.admin.topology().partitions]
    assert {len({host_of[name] for name in names}) for names in replicas} == {3}
    assert {name for names in replicas for name in names} == set(host_of)


def lose_a_host_and_gain_one(cluster: ChangingCluster, client: Client, founders: Sequence[Host], added: Host) -> None:
    with cluster.timed(f"{HOSTS * PROCESSES} nodes serve"):
        cluster.wait_until_settled()
    check_spread(client, founders)
    killed = leading_host(client, founders)
    with cluster.timed(f"{killed.name} is killed"):
        killed.kill()
        wait_until(lambda: serves_without(client, killed), "the others serve", PATIENCE * SETTLE_TIMEOUT_S)
        cluster.wait_for_load()
        cluster.wait_for_index_reads(1)
        cluster.check_no_failures()
    with cluster.timed(f"{added.name} joins, and {killed.name} returns"):
        cluster.nodes.append(added)
        added.start()
        wait_until(added.is_ready, f"{added.name} is ready")
        killed.start()
        cluster.wait_until_settled()
        cluster.wait_for_index_reads(1)
    check_spread(client, [*founders, added])


@contextmanager
def ending_with_logs(hosts: Sequence[Host]) -> Iterator[None]:
    """No host outlives the block, and a failure has their logs."""
    try:
        yield
    except (AssertionError, RingholdError) as error:
        error.add_note(log_tails(hosts))
        raise
    finally:
        for host in hosts:
            if host.is_running:
                host.kill()


@pytest.fixture(autouse=True)
def deadlines_for_this_machine(monkeypatch):
    monkeypatch.setattr("support.load.DEADLINE_S", PATIENCE * DEADLINE_S)
    monkeypatch.setattr("support.changing_cluster.DEADLINE_S", PATIENCE * DEADLINE_S)
    monkeypatch.setattr("support.changing_cluster.SETTLE_TIMEOUT_S", PATIENCE * SETTLE_TIMEOUT_S)
    monkeypatch.setattr("support.changing_cluster.PROGRESS_TIMEOUT_S", PATIENCE * PROGRESS_TIMEOUT_S)
    print(f"\neach call has {PATIENCE * DEADLINE_S:g} s")


@pytest.mark.exhaustive
@pytest.mark.timeout(900)
def test_a_large_cluster_loses_a_host_and_gains_one(tmp_path: Path) -> None:
    """No request fails, every acknowledged write is there, and every answer of an index is complete."""
    hosts = new_hosts(tmp_path)
    founders = hosts[:HOSTS]
    endpoints = [host.grpc for host in founders]
    history = History()
    stopped = Event()
    began = time.monotonic()
    with ending_with_logs(hosts), running_nodes(founders), Client(endpoints, timeout=PATIENCE * DEADLINE_S) as client:
        print(f"{HOSTS} hosts with {PARTITIONS} partitions are ready: {time.monotonic() - began:.1f} s")
        for batch in batches_of(PRELOADED_RECORDS):
            outcomes = client.batch(batch, raise_on_error=False)
            assert all(isinstance(each, int) for each in outcomes), outcomes
        with (
            IndexReader(endpoints[:2]) as reader,
            running_load(endpoints, history, seed=0) as load,
            ThreadPoolExecutor(1) as pool,
        ):
            writing = pool.submit(write_records, endpoints[-2:], stopped)
            cluster = ChangingCluster(founders, load, reader, client)
            try:
                lose_a_host_and_gain_one(cluster, client, founders, hosts[-1])
            finally:
                stopped.set()
            records = writing.result()
        cluster.check_no_failures()
        history.end_pending(time.monotonic())
        check_final_state(hosts, history)
        check_records(client, records)
        operations = sum(each.finished for each in load.clients)
        print(f"{operations} operations, {records} records and {reader.complete_reads} reads of an index are right")
