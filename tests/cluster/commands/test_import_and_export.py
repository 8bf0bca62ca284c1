"""Export and import with a real node, as commands and as a library."""

import io
import json
import random
import sqlite3
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext
from dataclasses import replace
from datetime import date, timedelta
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.nodes import node_processes, running_nodes, wait_until

from ringhold import Client, Conflict, Record, Set
from ringhold.api.backup import snapshots
from ringhold.api.bulk import (
    ExportCounts,
    ExportInterrupted,
    FileLayout,
    Format,
    ImportEvents,
    ImportStop,
    ImportStopped,
    InvalidOptions,
    export_file,
    export_pages,
    import_file,
    loading,
)
from ringhold.api.limits import KIB, MIB
from ringhold.node.cli.app import main

pytestmark = pytest.mark.long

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


@pytest.mark.ci_variants("all.jsonl", "all.csv", "all.parquet")
@pytest.mark.parametrize("file", ["all.jsonl", "all.csv", "all.tsv", "all.parquet"])
def test_an_export_restores_all_records(endpoint: str, tmp_path: Path, file: str) -> None:
    """The largest keys and values, index entries with their types, and TTLs."""
    with Client(endpoint, timeout=60) as client:
        for operation in OPERATIONS:
            client.batch([operation])
        before = list(client.scan())
        options = (str(tmp_path / file), "--endpoints", endpoint, "--timeout", "60")
        assert main(["export", *options]) == 0
        assert client.delete_range(whole_cluster=True) == len(OPERATIONS)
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
    assert sorted(line[:6] for line in captured.err.splitlines()[:-1]) == ["line 2", "line 3", "line 4", "line 5"]


@pytest.fixture
def client(endpoint: str) -> Iterator[Client]:
    """A client of the node, which has no records before and after the test."""
    with Client(endpoint, timeout=60) as client:
        client.delete_range(whole_cluster=True)
        yield client
        client.delete_range(whole_cluster=True)


def numbered_rows(folder: Path, count: int) -> Path:
    (folder / "rows.jsonl").write_text("".join(f'{{"id": {number}}}\n' for number in range(count)))
    return folder / "rows.jsonl"


def test_a_program_imports_a_table_and_exports_it(
    client: Client, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """It learns of bad lines, warnings and progress by its callbacks, and nothing is printed."""
    (tmp_path / "cities.csv").write_text("name,people\nLyon,1\nLyon,500000\nRome,many\nBonn,330000\n")
    client.set("other", "")
    bad, warnings, progress = [], [], []
    layout = FileLayout(keys=["name"], indexes=["people:number"], prefix=b"city/")
    events = ImportEvents(bad_line=bad.append, warning=warnings.append)
    with pytest.raises(ImportStopped, match=r"1 bad line not stored \(line 4\); 1 row was replaced") as raised:
        import_file(client, tmp_path / "cities.csv", layout, overwrite=True, events=events)
    assert (raised.value.counts, [row.line for row in bad], warnings) == ((3, 1, 1), [4], [])
    assert [match.key for match in client.find("people", start=400_000)] == [b"city/Lyon"]
    before = without_versions(list(client.scan(prefix="city/")))
    assert export_file(client, tmp_path / "all.parquet", prefix="city/", on_progress=progress.append) == (2, 2, 2)
    assert (progress[0].records, progress[-1].records) == (0, 2)
    client.delete_range(whole_cluster=True)
    assert import_file(client, str(tmp_path / "all.parquet")).stored == 2
    assert without_versions(list(client.scan())) == before
    assert capfd.readouterr() == ("", "")


@pytest.mark.parametrize("form", [None, Format.CSV, Format.PARQUET])
def test_a_program_uses_streams(client: Client, form: Format | None) -> None:
    """They stay open."""
    client.batch([Set(key, key) for key in "abc"])
    stream = io.BytesIO()
    assert export_file(client, stream, form=form, start="b", end="c").records == 1
    client.delete_range(whole_cluster=True)
    stream.seek(0)
    assert import_file(client, stream, FileLayout(form)).stored == 1
    assert (list(client.scan(keys_only=True)), stream.closed) == ([b"b"], False)


def test_a_program_stops_and_resumes_an_import(client: Client, tmp_path: Path) -> None:
    """The error says what was stored, and the counts of the second call are those of the whole file."""
    file, layout, stop, notes = numbered_rows(tmp_path, 700), FileLayout(keys=["id"]), ImportStop(), []
    with pytest.raises(ImportStopped) as raised:
        import_file(client, file, layout, events=ImportEvents(progress=lambda _: stop.request()), stop=stop)
    stopped = raised.value
    assert (stopped.is_requested, stopped.error, stopped.stored, stopped.unknown) == (True, None, 500, [])
    assert import_file(client, file, layout, resume=True, events=ImportEvents(note=notes.append)).stored == 700
    assert (notes, client.count()) == (["resuming after line 500"], 700)


def exported_lines(*rows: dict) -> io.BytesIO:
    return io.BytesIO("\n".join(map(json.dumps, rows)).encode())


@pytest.mark.parametrize(
    ("row", "difference"),
    [
        ({"value": "w", "indexes": {"a": ["x", "y"]}}, "another value"),
        ({"value": "v", "indexes": {"a": ["x"]}}, "other index entries"),
        ({"value": "v"}, "other index entries"),
        ({"value": "v", "indexes": {"b": [], "a": ["y", "x"]}}, ""),
    ],
)
def test_only_overwrite_replaces_a_record_that_differs(client: Client, row: dict, difference: str) -> None:
    """The other rows are stored. An equal record is not written, and counts as stored."""
    version, bad = client.set("k", "v", {"a": ["x", "y"]}), []
    rows = {"key": "k", **row}, {"key": "new", "value": ""}
    with pytest.raises(ImportStopped, match="pass overwrite=True") if difference else nullcontext():
        assert import_file(client, exported_lines(*rows), events=ImportEvents(bad_line=bad.append)).stored == 2
    problems = [f"it would replace the record 'k', which has {difference}"] if difference else []
    assert ([each.problem for each in bad], client.get("k").version, client.exists("new")) == (problems, version, True)
    assert import_file(client, exported_lines(*rows), overwrite=True).stored == 2
    assert (client.get("k").value.decode(), client.get("k").version > version) == (row["value"], True)


def test_an_equal_row_extends_a_ttl_and_never_shortens_it(client: Client) -> None:
    hours = {f"{old} {new}": (old, new) for old in (1, 2, None) for new in (1, 2, None)}
    client.batch([Set(key, "v", ttl=old and old * 3_600) for key, (old, _) in hours.items()])
    rows = [{"key": key, "value": "v", "ttl_s": new and new * 3_600} for key, (_, new) in hours.items()]
    assert import_file(client, exported_lines(*rows)).stored == len(rows)
    left = {each.key.decode(): each.ttl_s and round(each.ttl_s / 3_600) for each in client.scan()}
    assert left == {key: None if None in both else max(both) for key, both in hours.items()}


def test_a_write_between_the_comparison_and_the_extension_of_a_ttl_is_kept(client: Client, monkeypatch) -> None:
    client.set("k", "v", ttl=60)
    monkeypatch.setattr(loading, "outlives", lambda *_: client.set("k", "newer"))
    with pytest.raises(ImportStopped, match="existing records differ"):
        import_file(client, exported_lines({"key": "k", "value": "v"}))
    assert client.get("k").value == b"newer"


def test_an_import_is_repeated_under_declared_indexes(client: Client) -> None:
    """Their entries are not compared, and a unique one does not take a record for the duplicate of its row."""
    client.create_index("by_mail", fields=["mail"], prefix="user/", unique=True)
    rows, layout = [{"id": n, "mail": f"{n}@example.org"} for n in range(120)], FileLayout(keys=["id"], prefix=b"user/")
    try:
        assert [import_file(client, exported_lines(*rows), layout).stored for _ in range(2)] == [120, 120]
    finally:
        client.drop_index("by_mail", wait=True)


def test_ctrl_c_reaches_a_program(client: Client, tmp_path: Path) -> None:
    """An import does not take it for the end of the file. An export can be resumed after it."""

    def interrupt(_: object) -> None:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):  # the warning is raised while the row is read
        import_file(
            client, io.BytesIO(b'{"id": " a"}'), FileLayout(keys=["id"]), events=ImportEvents(warning=interrupt)
        )
    import_file(client, numbered_rows(tmp_path, 50), FileLayout(keys=["id"]))
    with pytest.raises(ExportInterrupted, match="--resume"):
        export_file(client, tmp_path / "all.csv", on_progress=lambda done: done.records == 50 and interrupt(done))
    assert export_file(client, tmp_path / "all.csv", resume=True).records == 50
    assert len((tmp_path / "all.csv").read_text().splitlines()) == 51


@pytest.mark.parametrize("consistent", [True, False])
def test_an_import_does_not_revive_an_expired_record(client: Client, monkeypatch, consistent: bool) -> None:
    """An hour passes between the export and the import. The other records keep what is left of their TTLs."""
    client.batch([Set("token", "", ttl=60), Set("session", "", ttl=7_200), Set("user", "")])
    export_file(client, file := io.BytesIO(), consistent=consistent)
    client.delete_range(start="a", end="z")
    monkeypatch.setattr(loading, "time", SimpleNamespace(time=lambda: time.time() + 3_600))
    counts = import_file(client, io.BytesIO(file.getvalue()))
    assert (counts, counts.expired) == ((2, 0, 0), 1)
    assert [(each.key, each.ttl_s and round(each.ttl_s / 600)) for each in client.scan()] == [
        (b"session", 6),
        (b"user", None),
    ]


def test_an_export_is_a_snapshot_and_keeps_it_while_its_reader_stalls(client: Client, monkeypatch) -> None:
    """Nothing is read until the lease was renewed twice, and the records are replaced meanwhile."""
    client.set_many({f"k{number}": "old" for number in range(20)})
    monkeypatch.setattr(export_pages, "RENEWAL_CHECK_S", 0.01)
    monkeypatch.setattr(export_pages, "PAGES_IN_FLIGHT_MAX", 1)
    monkeypatch.setattr(snapshots, "RENEWAL_S", 0.05)
    keep, renewals = snapshots.LeasedSnapshot.keep, []
    monkeypatch.setattr(snapshots.LeasedSnapshot, "keep", lambda snapshot: renewals.append(keep(snapshot)))

    def stall(counts: ExportCounts) -> None:
        if counts.records:
            client.set_many({f"k{number}": "new" for number in range(20)})
            before = len(renewals)
            wait_until(lambda: len(renewals) > before + 1, "the lease is renewed")

    export_file(client, file := io.BytesIO(), on_progress=stall)
    assert (file.getvalue().count(b"old"), file.getvalue().count(b"new")) == (20, 0)


def test_exports_leave_two_snapshots_to_backups(client: Client) -> None:
    """Also if they begin at once. Another export is told how to do without."""
    backups = client.admin.backups
    with ThreadPoolExecutor(4) as threads:
        attempts = [threads.submit(backups.begin, is_export=True) for _ in range(4)]
    held = [each.result().instant for each in attempts if not each.exception()]
    try:
        assert len(held) == 2
        with pytest.raises(Conflict, match=r"at most 2 of them for exports.*--no-consistent"):
            export_file(client, io.BytesIO())
        assert export_file(client, io.BytesIO(), consistent=False).records == 0
        held += [backups.begin().instant, backups.begin().instant]
    finally:
        for instant in held:
            backups.end(instant)


def test_an_export_that_starts_over_ends_its_earlier_snapshot(client: Client, tmp_path: Path) -> None:
    """Otherwise the third attempt would be refused."""

    def interrupt(counts: ExportCounts) -> None:
        if counts.records == 20:
            raise KeyboardInterrupt

    client.set_many({f"k{number}": "" for number in range(20)})
    for _ in range(2):
        with pytest.raises(ExportInterrupted, match="--resume"):
            export_file(client, tmp_path / "all.csv", on_progress=interrupt)
    assert export_file(client, tmp_path / "all.csv").records == 20


def test_the_mistakes_of_a_program_are_typed_errors(client: Client, tmp_path: Path) -> None:
    """None of them stores a record or leaves a file."""
    file = numbered_rows(tmp_path, 3)
    for layout in (FileLayout(keys="id"), FileLayout(keys=["id"], prefix="p"), FileLayout(trim=True), FileLayout("x")):
        with pytest.raises(InvalidOptions):
            import_file(client, file, layout)
    with pytest.raises(ImportStopped, match="3 bad lines"):
        import_file(client, file, bad_lines_max=3)
    with pytest.raises(FileNotFoundError):
        import_file(client, tmp_path / "missing.csv")
    with pytest.raises(InvalidOptions, match="regular file"):
        export_file(client, io.BytesIO(), resume=True)
    with pytest.raises(InvalidOptions, match="either"):
        export_file(client, tmp_path / "all.csv", prefix="a", end="b")
    with pytest.raises(TypeError, match="prefx"):
        export_file(client, tmp_path / "all.csv", prefx="a")
    assert (client.count(), list(tmp_path.iterdir())) == (0, [file])


def test_the_libraries_load_no_terminal_code() -> None:
    """Neither the client nor import and export need the command line or a node."""
    script = "import sys; from ringhold import Client; from ringhold.api.bulk import *; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", script], capture_output=True, check=True, text=True).stdout.split()
    assert {"typer", "rich", "ringhold.api.cli", "ringhold.node", "ringhold.gossip"}.isdisjoint(loaded)


def test_declared_indexes_on_typed_columns_answer_as_sqlite_does(client: Client, endpoint: str, tmp_path: Path) -> None:
    """The invoices are saved as a spreadsheet on Windows does."""
    draw = random.Random(1)
    invoices = [(key, draw.randrange(3000), date(2026, draw.randint(1, 12), draw.randint(1, 28))) for key in range(200)]
    lines = [f"{key};{cents // 100},{cents % 100:02};{day:%d/%m/%Y}\r\n" for key, cents, day in invoices]
    file = tmp_path / "invoices.csv"
    file.write_bytes("".join(["id;total;day\r\n", *lines, "200;NULL;\r\n"]).encode("utf-8-sig"))
    options = "--key id --prefix invoice/ --infer-types --decimal-comma --type day:date:%d/%m/%Y --null NULL"
    assert main(["import", str(file), *options.split(), "--endpoints", endpoint]) == 0
    questions = {
        "total:number": (Decimal("9.90"), "cents >= 990 ORDER BY cents"),
        "day:date": (date(2026, 7, 2), "day >= '2026-07-02' ORDER BY day"),
    }
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE invoice (key, cents, day)")
        rows = [(f"invoice/{key}".encode(), cents, day.isoformat()) for key, cents, day in invoices]
        database.executemany("INSERT INTO invoice VALUES (?, ?, ?)", rows)
        for field, (start, condition) in questions.items():
            name = f"invoices_{field.partition(':')[0]}"
            create = f"index create {name} --prefix invoice/ --field {field} --wait --endpoints {endpoint}"
            assert main(create.split()) == 0
            expected = [key for (key,) in database.execute(f"SELECT key FROM invoice WHERE {condition}, key")]
            assert expected
            assert [match.key for match in client.find(name, start=start)] == expected
            client.drop_index(name, wait=True)


def test_a_stored_ttl_that_looks_like_a_unix_time_is_imported(client: Client) -> None:
    """Version 0.11.0 accepted such a number as a TTL."""
    client.set("session", "", ttl=timedelta(seconds=(ttl_s := time.time())))
    export_file(client, file := io.BytesIO())
    client.delete("session")
    import_file(client, io.BytesIO(file.getvalue()))
    assert client.get("session").ttl_s == pytest.approx(ttl_s, abs=600)
