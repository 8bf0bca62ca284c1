"""Tests the computations of the benchmarks."""

import doctest
import json
from pathlib import Path

import pytest

from benchmarks import manual
from benchmarks.__main__ import parse_arguments as arguments_of
from benchmarks.__main__ import plan_from
from benchmarks.availability.failover import Outage, Writer, durations_of, figures_of, first_acknowledged
from benchmarks.calls import in_process
from benchmarks.harness import bodies, figures, rounds, tables
from benchmarks.harness.bodies import keys_by_leader, leader_of
from benchmarks.harness.errors import InvalidRun
from benchmarks.harness.figures import Figure, Percentiles, Row, Run, cpu, percentiles, rate
from benchmarks.harness.report import Report, row_table
from benchmarks.harness.rounds import INVALID_RUNS_MAX, run_case
from benchmarks.systems import etcd
from benchmarks.systems.etcd import put_request, transaction_of, varint
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.ring.hashing import partition_of

PARTITIONS = 16


def second_of(operations: int, latency_ms: float = 1.0) -> Run:
    """A run of one second with this latency and one millisecond of CPU time per operation."""
    return Run(operations, 1.0, operations / 1000, Percentiles(latency_ms, latency_ms, latency_ms))


def row(**rates: list[int]) -> Row:
    """A row with the rates of each system by round."""
    return Row("get_32", "Get", {name: [second_of(each) for each in rounds] for name, rounds in rates.items()})


def topology(leaders: list[int]) -> cluster_pb2.TopologyResponse:
    nodes = [cluster_pb2.Node(name=f"node-{number}") for number in range(3)]
    partitions = [cluster_pb2.Partition(leader=leader) for leader in leaders]
    return cluster_pb2.TopologyResponse(nodes=nodes, partitions=partitions)


@pytest.mark.long
def test_docstring_examples() -> None:
    """The examples in the docstrings are correct."""
    for module in (bodies, etcd, figures, in_process, manual, rounds, tables):
        assert doctest.testmod(module).failed == 0


def test_keys_by_leader() -> None:
    """Each node gets the requested number of keys that it leads, all of different partitions."""
    leaders = [partition % 3 for partition in range(PARTITIONS)]
    keys = keys_by_leader(topology(leaders), 4)
    partitions = [[partition_of(key, PARTITIONS) for key in own] for own in keys]
    assert [[leaders[partition] for partition in own] for own in partitions] == [[node] * 4 for node in range(3)]
    assert all(len(set(own)) == 4 for own in partitions)


def test_leader_of_a_key() -> None:
    """The leader of a key is taken from the given topology, and is None if unknown there."""
    (key, *_), _, _ = keys_by_leader(topology([partition % 3 for partition in range(PARTITIONS)]), 4)
    assert leader_of(topology([2] * PARTITIONS), key) == 2
    assert leader_of(cluster_pb2.TopologyResponse(partitions=[cluster_pb2.Partition()] * PARTITIONS), key) is None


def test_distant_searches_find_different_keys() -> None:
    """Searches that start at distant numbers have no key in common."""
    leaders = topology([partition % 3 for partition in range(PARTITIONS)])
    samples = [{key for own in keys_by_leader(leaders, 4, first) for key in own} for first in (0, 1_000)]
    assert samples[0].isdisjoint(samples[1])


def test_too_few_partitions_for_keys() -> None:
    """The search fails at once if a node leads too few partitions."""
    with pytest.raises(ValueError, match="known to lead 4 partitions"):
        keys_by_leader(topology([0] * PARTITIONS), 4)


def test_ratios_are_computed_within_rounds() -> None:
    """A round in which all systems were slow does not change the ratio."""
    assert row(etcd=[1000, 100, 1000], ringhold=[500, 50, 500]).ratio("ringhold", "etcd", rate) == 0.5


def test_cpu_per_thousand_operations() -> None:
    """CPU time is reported per 1,000 operations. The ratio to an unmeasurably small cost is infinite."""
    assert second_of(2000).cpu_s_per_1000 == 1.0
    free = Run(10, 1.0, 0.0, Percentiles(1, 1, 1))
    assert Row("get", "Get", {"ours": [second_of(10)], "free": [free]}).ratio("ours", "free", cpu) == float("inf")


def test_percentiles_of_few_values() -> None:
    """Percentiles are by nearest rank, even for one or two values."""
    assert percentiles([3000.0]) == Percentiles(3.0, 3.0, 3.0)
    assert percentiles([1000.0, 2000.0]) == Percentiles(1.0, 2.0, 2.0)


def test_a_target_is_a_minimum_or_a_maximum() -> None:
    """A figure reaches its target at or above it, or at or below it."""
    for value, is_at_least, reached in ((2, True, False), (2.5, True, True), (2.5, False, True), (3, False, False)):
        assert Figure("name", "title", value, "unit", 2.5, is_at_least=is_at_least).is_reached is reached


def test_encoding_of_etcd_transactions() -> None:
    """TxnRequest, RequestOp and PutRequest have the right field numbers and lengths. Long lengths take two bytes."""
    put = b"\x0a\x01k\x12\x64" + bodies.VALUE
    assert len(put) == 105
    assert transaction_of([put_request(b"k")]) == b"\x12\x6b\x12\x69" + put
    assert varint(127) + varint(128) == b"\x7f\x80\x01"


def test_failover_figures() -> None:
    """The duration of an outage is that of its slowest partition. The figures are the median and the worst outage."""
    found = [Outage([0.5, slowest], 1.0, ["InDoubt"] if slowest == 3.0 else [], 2.0) for slowest in (1.0, 1.5, 3.0)]
    assert [figure.value for figure in figures_of(found, "sqlite")] == [1.5, 3.0, 1]
    assert [(durations.median_s, durations.worst_s) for durations in durations_of(found, "sqlite")[:2]] == [
        (1.5, 3.0),
        (0.75, 3.0),
    ]


def test_first_acknowledged_write_of_each_key() -> None:
    """The first acknowledged write counts for each key. A key without one is missing."""

    async def write(_: bytes) -> None:
        """Is not called."""

    times = [(b"a", 2.0), (b"a", 1.0), (b"b", None), (b"c", 3.0)]
    writers = [Writer(key, write, 0.0, first_at=at) for key, at in times]
    assert first_acknowledged(writers) == {b"a": 1.0, b"c": 3.0}


class FailingCase:
    """The first `invalid_runs` runs are invalid."""

    system = "etcd"

    def __init__(self, invalid_runs: int) -> None:
        self._invalid_runs = invalid_runs

    def run(self, number: int, seconds: float) -> Run:
        if self._invalid_runs:
            self._invalid_runs -= 1
            raise InvalidRun("a request failed")
        return second_of(round(1000 * seconds))


def test_invalid_runs_are_repeated() -> None:
    """An invalid run is repeated. After INVALID_RUNS_MAX invalid runs in a row the measurement fails."""
    messages: list[str] = []
    run_case(FailingCase(INVALID_RUNS_MAX - 1), 0, 1.0, messages.append)
    assert sum("once more" in each for each in messages) == INVALID_RUNS_MAX - 1
    with pytest.raises(InvalidRun):
        run_case(FailingCase(INVALID_RUNS_MAX), 0, 1.0, messages.append)


def test_report_contains_every_run(tmp_path: Path) -> None:
    """The JSON has the medians and all runs. The table has a ratio only for references that were measured."""
    found = row(etcd=[1000, 1000], ringhold=[500, 600])
    Report("gateway", "command", {}, rows=[found]).write(tmp_path / "report.json")
    (written,) = json.loads((tmp_path / "report.json").read_text())["rows"]
    assert written["systems"]["ringhold"]["medians"]["operations_per_s"] == 550
    assert [run["operations"] for run in written["systems"]["ringhold"]["rounds"]] == [500, 600]
    columns = [column.header for column in row_table([found]).columns]
    assert "÷ etcd" in columns
    assert "÷ MongoDB" not in columns


def test_plan_from_options() -> None:
    """Options override the values of the quick plan."""
    plan = plan_from(arguments_of(["gateway", "--quick", "--engine", "rocksdb", "--row", "get_32", "--rounds", "3"]))
    assert (plan.engines, plan.pace.rounds, plan.includes("get_32"), plan.includes("get_1")) == (
        ("rocksdb",),
        3,
        True,
        False,
    )
    with pytest.raises(SystemExit):
        arguments_of(["unknown"])
