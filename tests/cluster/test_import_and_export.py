"""`export` and `import` with a real node: records at the limits are kept exactly."""

import random
from collections.abc import Iterator
from dataclasses import replace
from datetime import date
from decimal import Decimal
from pathlib import Path

import pytest
from support.nodes import node_processes, running_nodes

from ringhold import Client, Record, Set
from ringhold.api.limits import KIB, MIB
from ringhold.node.cli.app import main

OPERATIONS = [
    Set(b"\xff" * 4 * KIB, random.Random(0).randbytes(MIB), {"n": [bytes([n]) * KIB for n in range(32)]}),
    Set("escaped", b"\0" * MIB),
    Set("quoted", b'"\n' * (MIB // 2)),
    Set("typed", "", {"price": Decimal("19.99"), "day": date(2026, 1, 31), "city": ["Köln", "Bonn"]}, ttl=3_600),
]


@pytest.fixture(scope="module")
def endpoint(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A node with smaller pages than an export asks for."""
    (node,) = node_processes(tmp_path_factory.mktemp("one"), 1, ["--partitions", "2"])
    node.environment = {"RINGHOLD_LIMITS__PAGE_ITEMS_MAX": "500"}
    with running_nodes([node]):
        yield node.grpc


def without_versions(records: list[Record]) -> list[Record]:
    return [replace(each, version=0, create_version=0, ttl_s=each.ttl_s and round(each.ttl_s, -3)) for each in records]


@pytest.mark.parametrize("file", ["all.jsonl", "all.csv", "all.tsv", "all.parquet"])
def test_an_export_restores_all_records(endpoint: str, tmp_path: Path, file: str) -> None:
    """The largest keys and values, index entries with their types, and TTLs."""
    with Client(endpoint, timeout=60) as client:
        for operation in OPERATIONS:
            client.batch([operation])
        before = list(client.scan())
        options = (str(tmp_path / file), "--endpoints", endpoint, "--timeout", "60")
        assert main(["export", *options]) == 0
        assert client.delete_range(prefix="") == len(OPERATIONS)
        assert main(["import", *options]) == 0
        assert without_versions(list(client.scan())) == without_versions(before)


def test_records_beyond_the_limits_are_bad_lines(
    endpoint: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Also one that does not fit into a message."""
    rows = [f"a,{'x' * (MIB + 1)}", f"b,{'x' * 5 * MIB}", f"{'k' * 5 * KIB},v", ",v", "a,v"]
    (tmp_path / "rows.csv").write_text("\n".join(["key,value", *rows]))
    assert main(["import", str(tmp_path / "rows.csv"), "--endpoints", endpoint, "--timeout", "60"]) == 1
    captured = capsys.readouterr()
    assert captured.out == "imported 1 record, 4 bad lines\n"
    assert sorted(line[:6] for line in captured.err.splitlines()) == ["line 2", "line 3", "line 4", "line 5"]
