"""Tests the records, the checks of answers and the tables of the comparison with other systems."""

import json
from collections import Counter
from datetime import datetime
from itertools import islice
from pathlib import Path
from random import Random
from statistics import mean

import pytest

from benchmarks import ghz, manual
from benchmarks.__main__ import TABLES, parse_arguments, run_and_publish
from benchmarks.errors import BenchmarkFailed, InvalidRun
from benchmarks.figures import Percentiles, Row, Run
from benchmarks.report import Report, wide_console
from benchmarks.versus import comparison, gateway, lookups, records, scaling, transactions, unique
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


def test_capacity_is_that_of_the_busiest_node() -> None:
    """Neither the rate nor the CPU time of the other nodes counts."""
    busiest_s = dict(zip(scaling.SIZES, ((0.9, 0.9, 1.8), (0.5, 0.6, 0.6), (0.3, 0.45, 0.45)), strict=True))
    runs = {
        name: [Run(900, 2.0, 2.0, Percentiles(1, 1, 1), busiest_cpu_s=each) for each in rounds]
        for name, rounds in busiest_s.items()
    }
    rows = [Row("plain_set", "Set", runs)]
    assert [(each.value, each.is_reached) for each in scaling.figures_of(rows)] == [(3, True)]
    assert "| Set | 1,000 (500 to 1,000) | 1.80 (1.50 to 3.00) | 3.00 (2.00 to 4.00) |" in scaling.capacities(rows)


def test_the_gateway_tables_compare_with_etcd_and_the_baseline() -> None:
    """The printed table has the ratios. The page leaves out the baseline, and shows TLS in its engine's column."""
    ours, baseline, etcd = ([Run(calls, 1.0, 1.0, Percentiles(500 / calls, 2, 2))] for calls in (1000, 250, 2000))
    runs = {manual.OURS: ours, f"{manual.OURS}, baseline": baseline, "etcd": etcd}
    rows = [
        Row("get", "Get", runs),
        Row("secured_index", "TLS", {f"{manual.OURS}, TLS": ours}),
        Row("get_1", "1", runs),
    ]
    line = "| Get; rocksdb | 1,000 | 0.50 (0.50 to 0.50) | 1,000 | 0.25 (0.25 to 0.25) | 0.5 | 0.25 (0.25 to 0.25) |"
    assert line in gateway.summary(rows)
    page = manual.gateway_tables(rows).splitlines()
    assert {"| Get | 1,000 (1,000) | 2,000 (500) |", "| TLS | 1,000 (1,000) |  |", "| 1 | 0.5 (2) | 0.25 (2) |"} <= {
        *page
    }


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
    rows = [Row("get_1", "Get", {manual.OURS: slow, "etcd": fast}), Row("set_1", "Set", {manual.OURS: fast})]
    assert manual.comparison(rows).splitlines() == [
        "| Per second | Ringhold, rocksdb | etcd |",
        "|---|--:|--:|",
        "| Get | 100 | 300 |",
        "| Set | 300 |  |",
    ]
    assert manual.headline(rows) == ""
    assert [(each.name, each.is_reached) for each in comparison.figures_of(rows)] == [("get_1_of_etcd_rocksdb", False)]


def test_queries_are_judged_by_their_peers_and_by_find() -> None:
    """Each engine has its own figure."""
    fast, slow = ([Run(count, 1.0, 1.0, Percentiles(1, 1, 1))] for count in (400, 100))
    rows = [
        Row("equality_16", "Equality", {manual.OURS: slow}),
        Row("find_16", "Find", {manual.OURS: fast}),
        Row("filtered_page", "Page", {manual.OURS: fast, manual.name_of("sqlite"): slow, "sharded MongoDB": fast}),
    ]
    report = Report("lookups", "", {}, rows)
    report.figures += lookups.figures_of(rows)
    assert [(each.value, each.is_reached) for each in report.figures] == [(1, True), (0.25, False), (0.25, False)]


def test_a_unique_index_is_judged_by_the_cpu_of_the_nodes() -> None:
    """That of the client is the same for both indexes, and would hide a part of the cost."""
    plain, claimed = ([Run(count, 1.0, 1.0, Percentiles(1, 1, 1), client_cpu_s=count)] for count in (500, 100))
    rows = [Row("batch_100", "Batch", {manual.OURS: claimed, manual.OURS + unique.PLAIN_SUFFIX: plain})]
    assert [(each.value, each.is_reached) for each in unique.figures_of(rows)] == [(5, False)]
    assert manual.unique_table(rows).endswith("| Batch | 5 |")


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


def test_transfers_are_judged_by_other_rows() -> None:
    """A transfer is divided by a Set with the client's CPU, and few accounts by many."""
    runs = {"set_1": (600, 1), "transfer_1": (100, 3), "transfer_64": (1_000, 9), "transfer_hot": (300, 9)}
    report = Report("transactions", "", {})
    for name, (calls, latency) in runs.items():
        run = Run(calls, 1.0, 1.0, Percentiles(latency, 9, 9), client_cpu_s=0.5, slowest_s=0.7)
        report.rows.append(Row(name, name, {manual.OURS: [run]}))
    report.figures += transactions.figures_of(report.rows)
    report.facts |= transactions.facts_of(report.rows)
    assert [(round(each.value, 2), each.is_reached) for each in report.figures] == [(3, True), (6, False), (0.3, True)]
    assert "the slowest call takes 0.70 s" in report.facts[f"transfer_hot: {manual.OURS}"]


def test_other_tables_do_not_repeat_the_rates_of_the_comparison() -> None:
    """Single calls appear with their latencies."""
    ours = [Run(100, 1.0, 1.0, Percentiles(2, 5, 9))]
    theirs = [Run(400, 1.0, 1.0, Percentiles(1, 1, 1))]
    runs = {manual.OURS: ours, manual.name_of("sqlite"): ours, "etcd": theirs}
    reports = {name: Report(name, "", {}, [Row(name, name, runs)]) for name in ("unary", "batches", "bulk")}
    assert {"| unary | 2 (5) | 2 (5) |", "| bulk | 100 | 100 |"} <= set(manual.rates(reports).splitlines())


def test_pages_have_the_sections_of_the_stages() -> None:
    """No stage measures for minutes and then finds no place for its table."""
    results = ["comparison", "secured", "declared", "rates", "failover", "memory", "overload", "transactions"]
    results += ["backup", "follow", "move", "lookups", "scaling", "filters", "unique", "ycsb", "maintenance"]
    results += ["gateway", "partitions"]
    for page, names in ((manual.PAGE, results), (manual.METHOD_PAGE, ["shortcuts"]), (manual.README, ["headline"])):
        assert manual.with_sections(page.read_text(), dict.fromkeys(names, "@new")).count("@new") == len(names)


def test_the_comparison_rewrites_its_pages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The rates and the headline each reach their page, in tables that are narrow enough for the site."""
    runs = {each: [Run(100, 1.0, 1.0, Percentiles(1, 1, 1))] for each in (*manual.HEADLINE_SYSTEMS, "MongoDB")}
    names = {"comparison": [*comparison.CLIENT_ROWS], "lookups": [*lookups.ROWS, *lookups.PAGE_ROWS]}
    reports = {table: Report(table, "", {}, [Row(name, "@new", runs) for name in names[table]]) for table in names}
    monkeypatch.setattr(manual, "measure", lambda table, *_: reports[table])
    monkeypatch.setattr(manual, "origin", lambda *_: "")
    total = sum(map(len, names.values()))
    expected_rows = {"PAGE": total, "README": len(manual.HEADLINE_ROWS)}
    for page in expected_rows:
        (tmp_path / page).write_text(getattr(manual, page).read_text())
        monkeypatch.setattr(manual, page, tmp_path / page)
    manual.comparison_stage(manual.PLAN, {})
    for page, count in expected_rows.items():
        text = (tmp_path / page).read_text()
        assert text.count("| @new |") == count
        assert max(line.count("|") - 1 for line in text.splitlines()) <= 7


def test_a_failed_run_keeps_its_finished_rows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The figure of a load is written, and marked, even if a store then fails to reopen."""

    def load_and_fail(report: Report, *_: object) -> None:
        report.rows.append(Row("load", "Load", {manual.OURS: [Run(500, 2.0, 1.0, Percentiles(1, 2, 3))]}))
        raise BenchmarkFailed("not ready")

    monkeypatch.setitem(TABLES, "comparison", load_and_fail)
    monkeypatch.setattr("benchmarks.__main__.RESULTS", tmp_path)
    assert not run_and_publish("comparison", manual.PLAN, Report("comparison", "", {}), wide_console())
    (written,) = (json.loads(each.read_text()) for each in tmp_path.iterdir())
    assert written["rows"][0]["systems"][manual.OURS]["medians"]["operations_per_s"] == 250
    assert "Incomplete" in written["facts"]


@pytest.mark.parametrize("option", ["--records=2001", "--records=0", "--seconds=nan", "--rounds=0", "--baseline=/none"])
def test_bad_options_are_refused(option: str) -> None:
    """A bad option ends the program before a server starts."""
    with pytest.raises(SystemExit):
        parse_arguments(["comparison", option])
