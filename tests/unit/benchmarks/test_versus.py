"""Tests the records, the checks of answers and the tables of the comparison with other systems."""

import json
import re
import shutil
from collections import Counter
from dataclasses import replace
from datetime import datetime
from itertools import islice
from pathlib import Path
from random import Random
from statistics import mean
from types import SimpleNamespace

import pytest

from benchmarks import manual
from benchmarks.__main__ import TABLES, parse_arguments, run_and_publish
from benchmarks.harness import ghz
from benchmarks.harness.errors import BenchmarkFailed, InvalidRun
from benchmarks.harness.figures import Percentiles, Row, Run, rate
from benchmarks.harness.report import Report, wide_console
from benchmarks.systems.names import name_of, turn_of, variant_of
from benchmarks.versus import comparison, gateway, lookups, records, request_ids, scaling, transactions
from benchmarks.versus.program import (
    Task,
    call_at_once,
    call_in_turn,
    counts,
    loads,
    ticket_loads,
    tickets_by,
    transfers,
)
from ringhold.node.config import PARTITIONS_DEFAULT
from ringhold.ring.hashing import partition_of

OURS = name_of("rocksdb")
STORED = 3 * records.PER_CITY


def test_expected_answers_are_those_of_the_loaded_records() -> None:
    """The parts of a load have each record once, and give the pages and counts that the benchmark expects."""
    parts = (Task("load", 4, STORED, first=first, end=end) for first, end in ((0, 1_234), (1_234, STORED)))
    people = sorted(each for part in parts for batch, _ in loads(part, Random(0)) for each in batch)
    assert len({each.key for each in people}) == len(people) == STORED
    assert set(Counter(each.city for each in people).values()) == {records.PER_CITY}
    assert records.first_page(1, STORED) == [each[:3] for each in people if each.city == b"city-1"][: records.PAGE]


@pytest.mark.long
def test_tickets_have_their_routes() -> None:
    """The tickets of a buyer share a partition, those of a show mostly don't, and a serial has one."""
    loaded = [
        each for batch, _ in ticket_loads(Task("load_tickets", 4, STORED, end=STORED), Random(0)) for each in batch
    ]
    partitions = {each.value: partition_of(each.key, PARTITIONS_DEFAULT) for each in loaded}
    spread = {}
    for field, matches in zip(records.TICKET_FIELDS, (1, 5, 5), strict=True):
        answers = tickets_by(field, STORED)
        assert {len(values) for _, values in answers} == {matches}
        assert all(json.loads(each)[field] == value for value, values in answers for each in values)
        spread[field] = mean(len({partitions[each] for each in values}) for _, values in answers)
    assert spread["buyer"] == 1
    assert spread["show"] > 4


def test_growth_is_the_ratio_of_measured_rates() -> None:
    """CPU time only shows how much of its quota a node used. The target applies to the control with equal callers."""
    rates = {"3 nodes": (100, 100, 50), "6 nodes": (150, 180, 100), "9 nodes": (300, 240, 100)}
    rates[scaling.CONTROL] = (200, 150, 50)
    shares = {"3 nodes": 1.0, scaling.CONTROL: 1.0, "6 nodes": 0.9, "9 nodes": 0.8}
    runs = {
        name: [
            Run(2 * each, 2.0, 1.0, Percentiles(1, 1, 1), busiest_cpu_s=2 * scaling.QUOTA * shares[name])
            for each in rounds
        ]
        for name, rounds in rates.items()
    }
    rows = [Row("plain_set", "Set", runs)]
    assert [(each.value, each.is_reached) for each in scaling.figures_of(rows)] == [(1.6, False)]
    assert "| Set | 100 | 1.80 (1.50 to 2.00) | 2.40 (2.00 to 3.00) | 1.60 (1.50 to 2.00) | 80 |" in scaling.gains(rows)


class ClusterOf:
    """The parts of a contestant from which its cases are made."""

    def __init__(self, name: str, nodes: int) -> None:
        self.name, self.servers = name, SimpleNamespace(servers=range(nodes))


def test_the_control_has_the_callers_of_the_largest_cluster() -> None:
    """It runs in the turn of the smallest cluster, and under that cluster's quotas."""
    clusters = {ClusterOf(name, nodes): [name] for name, nodes in scaling.SIZES.items()}
    cases = scaling.limited_cases(scaling.ROWS["get"], clusters, STORED, Report("scaling", "", {}))
    assert [(turn_of(each.system), *each.cgroups, each.case.task.callers) for each in cases] == [
        ("3 nodes", "3 nodes", 192),
        ("3 nodes", "3 nodes", 576),
        ("6 nodes", "6 nodes", 384),
        ("9 nodes", "9 nodes", 576),
    ]


def test_projected_capacity_is_that_of_the_busiest_node() -> None:
    """Neither the rate nor the CPU time of the other nodes counts, and the header calls it a projection."""
    busiest_s = dict(zip(scaling.PARTITIONS, ((0.9, 0.9, 1.8), (1.8, 1.2, 2.0)), strict=True))
    runs = {
        name: [Run(900, 2.0, 2.0, Percentiles(1, 1, 1), busiest_cpu_s=each) for each in rounds]
        for name, rounds in busiest_s.items()
    }
    header, _, line = scaling.capacities([Row("set", "Set", runs)]).splitlines()
    assert header.startswith("| Projected capacity |")
    assert line == "| Set | 1,000 | 0.75 | 0.50 | 0.90 |"


def test_the_cost_of_ids_is_cpu_time_under_load_and_latency_alone() -> None:
    runs = {
        OURS: [Run(100, 1.0, 1.0, Percentiles(2, 9, 9))],
        variant_of(OURS, request_ids.WITH_IDS): [Run(50, 1.0, 0.55, Percentiles(3, 9, 9))],
    }
    rows = [Row("set_1", "Latency", runs), Row("set", "CPU", runs)]
    lines = request_ids.summary(rows, ["rocksdb"]).splitlines()
    assert lines[2:] == ["| Latency | 1.50 (1.50 to 1.50) |", "| CPU | 1.10 (1.10 to 1.10) |"]
    assert [each.is_reached for each in request_ids.figures_of(rows, ["rocksdb"])] == [False, True]


def test_ghz_expands_the_template_of_ids(tmp_path: Path) -> None:
    """Templates are on only for a caller with IDs, which keeps its token."""
    caller = ghz.Caller("node:1", Path("kv.proto"), "Set", [b""], in_flight=1, token="secret")
    assert "--disable-template-data" in ghz.prepare(caller, 1.0, tmp_path / "without")
    assert "--disable-template-data" not in ghz.prepare(replace(caller, sends_ids=True), 1.0, tmp_path / "with")
    sent = [json.loads((tmp_path / each / "metadata").read_text()) for each in ("without", "with")]
    assert [list(each) for each in sent] == [["authorization"], ["authorization", "ringhold-request-id"]]


def test_the_gateway_tables_compare_with_etcd_and_the_baseline() -> None:
    """The printed table has the ratios. The page leaves out the baseline, and shows TLS in its engine's column."""
    ours, baseline, etcd = ([Run(calls, 1.0, 1.0, Percentiles(500 / calls, 2, 2))] for calls in (1000, 250, 2000))
    runs = {OURS: ours, f"{OURS}, baseline": baseline, "etcd": etcd}
    rows = [
        Row("get", "Get", runs),
        Row("secured_index", "TLS", {f"{OURS}, TLS": ours}),
        Row("get_1", "1", runs),
    ]
    line = "| Get; rocksdb | 1,000 | 0.50 (0.50 to 0.50) | 1,000 | 0.25 (0.25 to 0.25) | 0.5 | 0.25 (0.25 to 0.25) |"
    assert line in gateway.summary(rows)
    page = manual.gateway_tables(rows).splitlines()
    assert "| Get | 1,000 | 2,000 | 1,000 | 500 |" in page
    assert "| TLS | 1,000 |  | 1,000 |  |" in page
    assert "| 1 | 0.5 | 0.25 | 2 | 2 |" in page


def test_one_failed_call_of_ghz_invalidates_the_run() -> None:
    """The time and the CPU time of a valid run count from the first request of any process to the last response."""

    def report(ended: str, status: str) -> dict[str, object]:
        return {
            "count": 1,
            "statusCodeDistribution": {status: 1},
            "errorDistribution": {} if status == "OK" else {"overloaded": 1},
            "details": [{"timestamp": f"2027-01-01T00:00:{ended}Z", "latency": 250_000_000}],
        }

    first = report("01.250000000", "OK")
    midnight_s = datetime.fromisoformat("2027-01-01T00:00:00Z").timestamp()
    samples = [ghz.CpuSample(midnight_s + second, [second / 4, second / 2]) for second in range(5)]
    run = ghz.run_of([first, report("03", "OK")], samples)
    assert (run.operations, run.seconds, run.latency.p50_ms) == (2, 2.0, 250)
    assert (run.server_cpu_s, run.busiest_cpu_s) == (1.5, 1.0)
    with pytest.raises(InvalidRun, match="1 of 2 calls have failed, such as: overloaded"):
        ghz.run_of([first, report("03", "ResourceExhausted")], samples)


async def test_a_wrong_answer_fails_the_run() -> None:
    """Neither one caller nor many count a call whose answer is wrong."""

    async def too_few(_: bytes) -> int:
        return records.PER_CITY - 1

    calls = counts(Task("count", 1, STORED), Random(0))
    with pytest.raises(BenchmarkFailed, match="wrong answer"):
        call_in_turn(lambda _: records.PER_CITY - 1, calls, 0.0)
    with pytest.raises(BenchmarkFailed, match="wrong answer"):
        await call_at_once(too_few, calls, 0.0, 2)


def test_tables_have_what_was_measured() -> None:
    """A system that lacks a row has empty cells and no figure there, and one that was not measured has no column."""
    fast, slow = ([Run(count, 1.0, 1.0, Percentiles(1, 1, 1))] for count in (300, 100))
    rows = [Row("get_1", "Get", {OURS: slow, "etcd": fast}), Row("set_1", "Set", {OURS: fast})]
    assert manual.by_system("Per second", rows, {"": rate}).splitlines() == [
        "| Per second | RocksDB | etcd |",
        "|---|--:|--:|",
        "| Get | 100 | 300 |",
        "| Set | 300 |  |",
    ]
    figures = comparison.figures_against(rows, comparison.TARGETS)
    assert [(each.name, each.is_reached) for each in figures] == [("get_1_of_etcd_rocksdb", False)]


def test_transfers_cross_partitions() -> None:
    """Also among few accounts no transfer stays in one partition, and each account takes part."""
    made = [transfer for transfer, _ in islice(transfers(Task("transfer", 1, transactions.FEW), Random(0)), 200)]
    assert all(len({partition_of(key, PARTITIONS_DEFAULT) for key in each[:2]}) == 2 for each in made)
    assert len({each.source for each in made}) == transactions.FEW


def test_a_wrong_total_fails_the_run() -> None:
    """A transfer that has taken an amount and not given it is noticed."""
    balances = [records.OPENING_BALANCE] * transactions.ACCOUNTS
    transactions.check_total("etcd", balances)
    with pytest.raises(BenchmarkFailed, match="wrong by -5"):
        transactions.check_total("etcd", [balances[0] - 5, *balances[1:]])


def test_the_page_has_a_section_for_each_stage() -> None:
    """No stage measures for minutes and then finds no place for its table, and no table lacks its stage."""
    of_page, of_gaps = (re.findall(r"<!-- measured: (\w+) -->", it.read_text()) for it in (manual.PAGE, manual.GAPS))
    assert sorted(of_page + of_gaps) == sorted(manual.STAGES)
    assert tuple(of_gaps) == manual.STAGES_IN_GAPS


def test_the_readme_agrees_with_the_page() -> None:
    _, shown, _ = manual.split_at(manual.README.read_text(), "headline")
    assert shown.strip() == manual.headline(manual.PAGE.read_text())


def test_a_failed_stage_loses_no_other(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The failed stage keeps its old table. The next one reaches the page, with its release, and the README."""

    def measure(name: str, *_: object) -> Report:
        if name == "gateway":
            raise OSError("disk full")
        runs = {OURS: [Run(77, 1.0, 1.0, Percentiles(1, 1, 1))]}
        return Report(name, "", {}, [Row("equality_16", lookups.ROWS["equality_16"][0], runs)])

    for page in ("PAGE", "README"):
        monkeypatch.setattr(manual, page, Path(shutil.copy(getattr(manual, page), tmp_path)))
    monkeypatch.setattr(manual, "measure", measure)
    machine = dict.fromkeys(("python", "etcd", "mongod", "postgres"), "1.0") | {"ringhold": "9.9", "processor": "Z80"}
    _, old_table, _ = manual.split_at(manual.PAGE.read_text(), "gateway")
    assert manual.run_stages(["gateway", "lookups"], machine) == ["gateway"]
    assert old_table in manual.PAGE.read_text()
    assert "| 77 |\n\nMeasured with Ringhold 9.9 on Z80;" in manual.PAGE.read_text()
    assert "| Query for whole records, Python client | 16 |  | 77 |  |  |\n" in manual.README.read_text()


def test_a_failed_run_keeps_its_finished_rows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The figure of a load is written, and marked, even if a store then fails to reopen."""

    def load_and_fail(report: Report, *_: object) -> None:
        report.rows.append(Row("load", "Load", {OURS: [Run(500, 2.0, 1.0, Percentiles(1, 2, 3))]}))
        raise BenchmarkFailed("not ready")

    monkeypatch.setitem(TABLES, "comparison", load_and_fail)
    monkeypatch.setattr("benchmarks.__main__.RESULTS", tmp_path)
    assert not run_and_publish("comparison", manual.PLAN, Report("comparison", "", {}), wide_console())
    (written,) = (json.loads(each.read_text()) for each in tmp_path.iterdir())
    assert written["rows"][0]["systems"][OURS]["medians"]["operations_per_s"] == 250
    assert "Incomplete" in written["facts"]


@pytest.mark.parametrize("option", ["--records=2001", "--records=0", "--seconds=nan", "--rounds=0", "--baseline=/none"])
def test_bad_options_are_refused(option: str) -> None:
    """A bad option ends the program before a server starts."""
    with pytest.raises(SystemExit):
        parse_arguments(["comparison", option])
