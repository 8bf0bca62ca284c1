"""`ringhold import` against a fake cluster: what is stored, and what is reported."""

import json
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.client_core import batch_results, keys_of
from support.command_line import CommandResult, RunCommand, command_runner
from support.exports import workbook
from support.fake_server import FakeCluster, Fault, fake_cluster
from support.nodes import wait_until

from ringhold import Client
from ringhold.api.bulk import FileLayout, ImportEvents, ImportStop, ImportStopped, import_file, loading, repeated_keys
from ringhold.api.bulk import importing as importing_module
from ringhold.api.bulk.importing import BadLines, load_records, partial_result_text
from ringhold.api.bulk.loading import Loader, line_ranges
from ringhold.api.bulk.rows import NewRecord
from ringhold.api.errors import RingholdError, error_for


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster() as cluster:
        yield cluster


@pytest.fixture
def one_leader(cluster: FakeCluster) -> None:
    """One node leads all partitions, so that all records can share a batch."""
    cluster.leaders = dict.fromkeys(cluster.leaders, 0)


@pytest.fixture
def ringhold(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]
) -> RunCommand:
    return command_runner(cluster, monkeypatch, capsysbinary)


def test_import(ringhold: RunCommand, cluster: FakeCluster, tmp_path: Path) -> None:
    """Valid rows become records. Bad lines are reported and counted, and the exit code is 1."""
    file = tmp_path / "rows.jsonl"
    file.write_text('{"id": "a", "tags": ["x", "y"]}\nnonsense\n{"id": 2}\n{"no": "id"}\n')
    ended = ringhold("import", str(file), "--key", "id", "--index", "tags", "-o", "json")
    assert ended.code == 1
    assert json.loads(ended.out) == {"imported": 2, "bad_lines": 2, "replaced": 0, "expired": 0}
    assert [line.split(":")[0] for line in ended.err.splitlines()] == ["line 2", "line 4", "ringhold"]
    assert "2 bad lines not stored (lines 2, 4)" in ended.err
    assert cluster.store.rows[b"a"].value == b'{"id": "a", "tags": ["x", "y"]}'
    assert [entry.value for entry in cluster.store.rows[b"a"].indexes] == [b"x", b"y"]
    assert sorted(cluster.store.rows) == [b"2", b"a"]


@pytest.mark.long
def test_import_csv(ringhold: RunCommand, cluster: FakeCluster, tmp_path: Path) -> None:
    """A CSV row is stored as a JSON object. Rows are sent in batches."""
    file = tmp_path / "rows.CSV"
    file.write_text("id,city\n" + "".join(f"{number},c{number % 3}\n" for number in range(1200)))
    ended = ringhold("import", str(file), "--key", "id", "--index", "city")
    assert ended == CommandResult(0, b"imported 1200 records, 0 bad lines\n", "")
    assert json.loads(cluster.store.rows[b"7"].value) == {"id": "7", "city": "c1"}
    assert sum(len(call.request.operations) for call in cluster.calls_of("Batch")) == 1200
    assert not cluster.calls_of("Set")


@pytest.mark.long
def test_each_batch_is_sent_to_the_leader_of_its_records(
    ringhold: RunCommand, cluster: FakeCluster, tmp_path: Path
) -> None:
    """The gateway has nothing to pass on."""
    file = tmp_path / "rows.jsonl"
    file.write_text("".join(f'{{"id": {number}}}\n' for number in range(4_000)))
    assert ringhold("import", str(file), "--key", "id").out == b"imported 4000 records, 0 bad lines\n"
    batches = cluster.calls_of("Batch")
    assert {call.address for call in batches} == set(cluster.endpoints)
    for call in batches:
        assert {cluster.leader_of(operation.set.key).address for operation in call.request.operations} == {call.address}


@pytest.mark.long
def test_batches_are_filled_by_partition(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """A partition gets one batch for each window of rows, and the windows grow."""
    assert ringhold("import", "-", "--key", "id", stdin=rows(7_500).encode()).code == 0
    batches = [
        {cluster.store.partition_of(operation.set.key) for operation in call.request.operations}
        for call in cluster.calls_of("Batch")
    ]
    assert sum(0 in partitions for partitions in batches) == len([500, 1_000, 2_000, 4_000])


def test_import_from_stdin(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """Without --format, stdin has JSON Lines. It can't be resumed."""
    assert ringhold("import", "-", "--key", "id", stdin=b'{"id": 1}').code == 0
    assert ringhold("import", "-", "--format", "csv", "--key", "id", stdin=b"id\n2\n").code == 0
    assert list(cluster.store.rows) == [b"1", b"2"]
    assert ringhold("import", "-", "--resume") == CommandResult(2, b"", "ringhold: --resume needs a regular file\n")


def test_import_of_a_rejected_record(ringhold: RunCommand, cluster: FakeCluster, tmp_path: Path) -> None:
    """A record that the cluster rejects is a bad line. The others of its batch are imported."""
    file = tmp_path / "rows.jsonl"
    file.write_text('{"id": 1}\n{"id": 2}\n')
    refusal = error_for("INDEX_NAME_INVALID", "no such name")
    cluster.faults += [Fault("Batch", error=refusal, times=99), Fault("Set", error=refusal, times=1)]
    ended = ringhold("import", str(file), "--key", "id", "-o", "plain")
    (stored,) = cluster.store.rows
    refused_line = {b"1": 2, b"2": 1}[stored]  # the two batches are sent at the same time
    summary = f"ringhold: 1 bad line not stored (line {refused_line}); it is safe to repeat the import\n"
    assert ended == CommandResult(1, b"1\n", f"line {refused_line}: no such name\n{summary}")


@pytest.mark.long
@pytest.mark.usefixtures("_virtual_deadlines")
def test_import_stops(ringhold: RunCommand, cluster: FakeCluster, tmp_path: Path) -> None:
    """An error that is not caused by a record ends the import. The message says what was stored."""
    file = tmp_path / "rows.jsonl"
    file.write_text('{"id": 1}\n')
    cluster.faults += [Fault(call, error=error_for("NOT_READY", "not yet"), times=1_000) for call in ("Set", "Batch")]
    ended = ringhold("import", str(file), "--key", "id", "--timeout", "2")
    assert ended.code == 4
    assert ended.err.endswith("; nothing was stored\n")


def test_a_wrong_key_stops_the_import(ringhold: RunCommand, cluster: FakeCluster, tmp_path: Path) -> None:
    """A key field that does not exist is reported with the existing fields: for JSON Lines after 20 bad lines."""
    csv, jsonl = tmp_path / "rows.csv", tmp_path / "rows.jsonl"
    csv.write_text("id,name\n" + "1,Ada\n" * 20_000)
    jsonl.write_text('{"id": 1, "name": "Ada"}\n' * 20_000)
    ended = ringhold("import", str(csv), "--key", "idd")
    assert ended.err == (
        "ringhold: the file has no field 'idd' (did you mean 'id'?); its fields are 'id', 'name'; "
        "if no field identifies a row, use --number-rows in place of --key; "
        "if the file has no header, add --columns; nothing was stored\n"
    )
    assert ringhold("import", str(csv), "--key", "id", "--index", "nam").code == 1
    ended = ringhold("import", str(jsonl), "--key", "idd")
    *named, last = ended.err.splitlines()
    assert named == [f"line {number}: the key field 'idd' is missing" for number in range(1, 21)]
    assert last == (
        "ringhold: stopped after 20 bad lines (see --bad-lines-max); the fields of the first one are 'id', 'name'; "
        "if no field identifies a row, use --number-rows in place of --key; nothing was stored"
    )
    assert ringhold("import", str(jsonl), "--key", "idd", "--bad-lines-max", "3").err.count("\nline ") == 2
    assert not cluster.store.rows


@pytest.mark.long
@pytest.mark.parametrize("error", [None, error_for("BATCH_TOO_LARGE", "too large")])
def test_the_last_row_of_a_key_wins(
    ringhold: RunCommand,
    cluster: FakeCluster,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    error: RingholdError | None,
) -> None:
    """The last row of a key is stored, even if concurrent batches are lost or rejected."""
    monkeypatch.setattr(loading, "BATCH_RECORDS_MAX", 7)
    cluster.faults = [Fault("Batch", times=3, error=error)]
    file = tmp_path / "rows.jsonl"
    file.write_text("".join(f'{{"id": {number % 11}, "n": {number}}}\n' for number in range(1_001)))
    ended = ringhold("import", str(file), "--key", "id", "--allow-repeated-keys", "--overwrite")
    assert ended == CommandResult(0, b"imported 1001 rows as 11 records, 0 bad lines\n", "")
    stored = {int(key): json.loads(row.value)["n"] for key, row in cluster.store.rows.items()}
    assert stored == {number % 11: number for number in range(1_001)}


class FailingClient:
    """A client that returns the given errors, by key."""

    def __init__(self, errors: dict[bytes, RingholdError]) -> None:
        self._errors = errors

    def batch(self, operations: list[Any], **_: object) -> list[object]:
        return [self._errors.get(operation.key, 1) for operation in operations]

    def resolve(self, _: RingholdError) -> None:
        raise error_for("NO_QUORUM", "one of three is alive")


def test_an_early_end_accounts_for_every_line(monkeypatch: pytest.MonkeyPatch) -> None:
    """If an import ends early, each line was stored, was not stored, has an unknown outcome, or was never read."""
    monkeypatch.setattr(loading, "BATCH_RECORDS_MAX", 10)
    not_applied, unknown = error_for("NO_QUORUM", "one of three is alive"), error_for("IN_DOUBT", "no answer came")
    errors = {b"%d" % line: not_applied for line in (13, 16, 17, 18)} | {b"12": unknown, b"20": unknown}
    client: Any = FailingClient(errors)
    records = (NewRecord(line, b"%d" % line, b"", {}) for line in range(1, 10_001))
    complete: list[int] = []
    with Loader(
        client=client, leaders=[None], on_rejected=lambda row: None, on_complete=lambda line, *_: complete.append(line)
    ) as loader:
        line = load_records(records, loader, BadLines(20, print), lambda _: None)
        text = partial_result_text(loader, line)
    found = re.fullmatch(
        r"(\d+) records were stored, none after line (\d+); not stored: lines 13, 16-18(.*); "
        r"outcome unknown: lines 12, 20",
        text,
    )
    assert found, text
    assert int(found[1]) + len(loader.not_stored) + 2 == int(found[2]) == line < 10_000
    assert complete == []


@pytest.mark.usefixtures("one_leader", "_virtual_deadlines")
@pytest.mark.parametrize("is_applied", [False, True])
def test_a_batch_that_times_out_is_resolved_and_stored_once(
    ringhold: RunCommand, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, is_applied: bool
) -> None:
    """The cluster answers only small batches. Those rows of a large one that it has not applied are sent again."""
    apply = cluster.store.batch
    answered = []

    def batch(request: Any) -> Any:
        keys = [each.set.key for each in request.operations if each.HasField("set")]
        if len(keys) <= 4:
            answered.extend(keys)
            return apply(request)
        if is_applied:
            apply(request)
        raise error_for("IN_DOUBT", "no answer came")

    monkeypatch.setattr(cluster.store, "batch", batch)
    ended = ringhold("import", "-", "--key", "id", "--timeout", "1.5", stdin=rows(12).encode())
    assert ended == CommandResult(0, b"imported 12 records, 0 bad lines\n", "")
    assert len(cluster.store.rows) == 12
    assert sorted(answered) == ([] if is_applied else sorted(cluster.store.rows))


@pytest.mark.usefixtures("one_leader")
def test_a_row_is_stored_if_the_record_in_its_way_vanishes(
    ringhold: RunCommand, cluster: FakeCluster, monkeypatch
) -> None:
    """The record is deleted between the refused write and the comparison."""
    assert ringhold("import", "-", "--key", "id", stdin=b'{"id": 1, "old": true}').code == 0
    read = loading.existing_records
    monkeypatch.setattr(loading, "existing_records", lambda client, keys: (client.delete("1"), read(client, keys))[1])
    assert ringhold("import", "-", "--key", "id", stdin=rows(2).encode()).code == 0
    assert cluster.store.rows[b"1"].value == b'{"id": 1}'


def test_a_user_who_may_not_read_needs_overwrite(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """Already in the first import, although only a repeated one would have to read."""
    cluster.faults = [Fault("Get", error=error_for("PERMISSION_DENIED", "may not read"), times=99)]
    ended = ringhold("import", "-", "--key", "id", stdin=b'{"id": 1}')
    assert (ended.code != 0, "add --overwrite; nothing was stored" in ended.err) == (True, True)
    assert ringhold("import", "-", "--key", "id", "--overwrite", stdin=b'{"id": 1}').code == 0


def test_a_failed_row_is_not_sent_again_after_a_later_row_of_its_key(monkeypatch: pytest.MonkeyPatch) -> None:
    client: Any = FailingClient({})
    busy = error_for("OVERLOADED", "busy")
    answers = {(b"1", b"2", b"3", b"4"): [busy, 7, 8, busy], (b"4",): [9]}
    monkeypatch.setattr(
        loading, "store_batch", lambda _, rows, overwrite: answers.pop(tuple(row.value for row in rows))
    )
    with Loader(client=client, leaders=[None], on_rejected=print, on_complete=lambda *_: None) as loader:
        records = (NewRecord(line, key.encode(), b"%d" % line, {}) for line, key in enumerate("aabb", start=1))
        load_records(records, loader, BadLines(20, print), lambda _: None)
    assert (loader.stored, loader.error, answers) == (4, None, {})


def test_a_long_list_of_lines_is_cut() -> None:
    """The lines of a partition are spread over the file, and the error is still one short line."""
    assert line_ranges(range(1, 10_000, 2)).endswith("37, 39 and 4980 more up to 9999")


@pytest.mark.long
@pytest.mark.usefixtures("one_leader")
@pytest.mark.parametrize(("error", "code"), [(error_for("NO_QUORUM", "one of three is alive"), 4), (None, 5)])
@pytest.mark.usefixtures("_virtual_deadlines")
def test_a_failed_import_has_the_exit_code_of_its_error(
    ringhold: RunCommand, cluster: FakeCluster, error: RingholdError | None, code: int
) -> None:
    """The exit code tells whether nothing was applied or the outcome is unknown."""
    cluster.faults = [Fault(call, times=10_000, error=error) for call in ("Batch", "Set", "Resolve")]
    options = ("--format", "jsonl", "--key", "id", "--timeout", "1.5")
    ended = ringhold("import", "-", *options, stdin=rows(3).encode())
    assert (ended.code, ended.out) == (code, b"")
    assert ended.err.endswith("nothing was stored\n" if error else "lines 1-3; it is safe to repeat the import\n")


@pytest.mark.usefixtures("one_leader")
def test_all_rejected_rows_are_reported(
    ringhold: RunCommand, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Up to --bad-lines-max, rows are reported with their problem. Further ones are listed by number."""
    monkeypatch.setattr(loading, "BATCH_RECORDS_MAX", 10)
    rejection = error_for("INDEX_NAME_INVALID", "no such name")
    cluster.faults = [Fault("Batch", times=10_000, error=rejection), Fault("Set", times=10_000, error=rejection)]
    options = ("--format", "jsonl", "--key", "id", "--bad-lines-max", "2")
    ended = ringhold("import", "-", *options, stdin=rows(8).encode())
    assert ended.err == (
        "line 1: no such name\nline 2: no such name\n"
        "ringhold: stopped after 8 bad lines (see --bad-lines-max); the others are 3-8; nothing was stored\n"
    )


def importing(cluster: FakeCluster, *options: str) -> "subprocess.Popen[str]":
    command = [sys.executable, "-m", "ringhold", "import", "-", "--format", "jsonl", "--key", "id", *options]
    return subprocess.Popen(
        [*command, "--endpoints", ",".join(cluster.endpoints)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


def rows(count: int) -> str:
    return "".join(f'{{"id": {number}}}\n' for number in range(1, count + 1))


def wait_until_blocked(process: "subprocess.Popen[str]") -> None:
    """Python handles a signal that arrives just before a blocking read only when that read returns.

    A sleeping thread may still be before its read, waiting for another to take the GIL. So this looks at the system
    call, which must be a read of stdin.
    """
    call = Path(f"/proc/{process.pid}/syscall")
    read = Path("/proc/thread-self/syscall").read_text().split()[0]  # the number depends on the architecture
    wait_until(lambda: call.read_text().split()[:2] == [read, "0x0"], "the import waits for input")


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
@pytest.mark.usefixtures("one_leader")
def test_ctrl_c_stores_what_was_read(cluster: FakeCluster) -> None:
    """After Ctrl-C the lines that were read are stored, and the message says which these are."""
    with importing(cluster) as process:
        assert process.stdin
        assert process.stderr
        process.stdin.write(rows(600))
        process.stdin.flush()
        wait_until(lambda: len(cluster.store.rows) == 500, "a batch is stored")
        wait_until_blocked(process)
        process.send_signal(signal.SIGINT)
        assert process.stderr.read().splitlines()[-1] == (
            "ringhold: interrupted; 600 records were stored, none after line 600; it is safe to repeat the import"
        )
    assert process.returncode == -signal.SIGINT


@pytest.mark.exhaustive
@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
@pytest.mark.usefixtures("one_leader")
def test_a_second_ctrl_c_stops_immediately(cluster: FakeCluster) -> None:
    """The lines whose outcome is unknown are listed."""
    cluster.faults = [Fault("Batch", times=10_000, hangs=True)]
    with importing(cluster, "--timeout", "60") as process:
        assert process.stdin
        assert process.stderr
        process.stdin.write(rows(600))
        process.stdin.flush()
        wait_until(lambda: cluster.calls_of("Batch"), "a batch is sent")
        wait_until_blocked(process)
        process.send_signal(signal.SIGINT)
        assert "Ctrl-C again" in process.stderr.readline()
        process.send_signal(signal.SIGINT)
        assert re.search("outcome unknown: lines 1-[56]00", process.stderr.read())
    assert process.returncode == -signal.SIGINT
    cluster.faults.clear()


HOSTILE_FILES = {
    "long line.jsonl": (
        b'{"id": 1}\n{"id": 2, "v": "' + b"x" * 10_000_000 + b'"}\n{"id": 3}\n',
        2,
        "longer than 8 MiB",
    ),
    "long line.csv": (b"id,v\n1,a\n2," + b"x" * 10_000_000 + b"\n3,b\n", 2, "longer than 8 MiB"),
    "nul.jsonl": (b'{"id": 1}\n{"id": "\0"}\n{"id": "\\u0000"}\n', 2, "not valid JSON"),
    "nul.csv": (b"id,v\n1,\0\n\0\0\0\n\0,b\n", 2, "1 cell, but the header has 2"),
    "broken.jsonl": (b'{"id": 1}\n{"id": "\xc3"}\n', 1, "not UTF-8"),
    "broken.csv": (b"id,v\n1,a\n2,\xc3\n", 1, "not UTF-8"),
    "wide.jsonl": (json.dumps({"id": 1, **dict.fromkeys(map(str, range(10_000)))}).encode() + b"\n[]", 1, "object"),
    "wide.csv": (
        b"id," + b",".join(b"%d" % n for n in range(9_999)) + b"\n1" + b"," * 9_999 + b"\n2,a\n",
        1,
        "2 cells, but the header has 10000",
    ),
}


@pytest.mark.parametrize("name", HOSTILE_FILES)
def test_hostile_files_end_with_counts(ringhold: RunCommand, cluster: FakeCluster, tmp_path: Path, name: str) -> None:
    """The bad line is reported in one short line, and all others are stored."""
    content, stored, problem = HOSTILE_FILES[name]
    (tmp_path / name).write_bytes(content)
    ended = ringhold("import", str(tmp_path / name), "--key", "id")
    assert (ended.code, ended.out) == (1, b"imported %s, 1 bad line\n" % (b"2 records" if stored == 2 else b"1 record"))
    assert re.fullmatch(rf"line \d: .{{0,30}}{problem}.{{0,60}}\nringhold: 1 bad line not stored.*\n", ended.err)
    assert len(cluster.store.rows) == stored


def test_an_ambiguous_key_stores_nothing(ringhold: RunCommand) -> None:
    """Also among 10,000 columns."""
    header = b"id," + b",".join(b"%d" % n for n in (*range(10_000), 7))
    ended = ringhold("import", "-", "--format", "csv", "--key", "7", stdin=header + b"\n1\n")
    message = "ringhold: the header has two fields named '7': rename one of them; nothing was stored\n"
    assert ended == CommandResult(1, b"", message)


def test_a_table_without_key_is_not_taken_for_an_export(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """No column is dropped silently, and the message names --key."""
    for form, content in (("csv", b"id,name\n1,Ada\n"), ("csv", b"key,value,age\nk,v,1\n"), ("jsonl", b'{"id": 1}')):
        ended = ringhold("import", "-", "--format", form, stdin=content)
        assert ended.code == 1
        assert "add --key FIELD" in ended.err
    assert ringhold("import", "-", "--index", "name").code == 2
    assert not cluster.store.rows


@pytest.mark.long
@pytest.mark.ci_variants("9")
@pytest.mark.parametrize("stop", [signal.SIGINT, signal.SIGKILL])
def test_an_interrupted_and_resumed_import_gives_exactly_the_rows(
    ringhold: RunCommand, cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, stop: int
) -> None:
    """The last row of each key wins, the counts are those of the whole file, and the first rows are not sent again."""
    file, checkpoint = tmp_path / "rows.jsonl", tmp_path / "rows.jsonl.import-state"
    file.write_text("bad\n" + "".join(f'{{"id": {number % 3_000}, "n": {number}}}\n' for number in range(4_000)))
    batch = cluster.batch

    def refuse_later_rows(request: Any) -> Any:
        if any(json.loads(each.set.value)["n"] >= 1_500 for each in request.operations):
            raise error_for("NOT_READY", "not yet")
        return batch(request)

    with monkeypatch.context() as patch:
        patch.setattr(cluster, "batch", refuse_later_rows)
        command = [
            sys.executable,
            "-m",
            "ringhold",
            "import",
            str(file),
            "--key",
            "id",
            "--overwrite",
            "--timeout",
            "60",
        ]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
            wait_until(checkpoint.exists, "there is a checkpoint")

            def has_ended_after_signal() -> bool:
                process.send_signal(stop)
                return process.poll() is not None

            wait_until(has_ended_after_signal, "the import has ended")
    cluster.calls.clear()
    for other in (["--key", "n"], ["--key", "id", "--extended-json", "convert"]):
        assert "one of the options is not the same" in ringhold("import", str(file), *other, "--resume").err
    ended = ringhold("import", str(file), "--key", "id", "--overwrite", "--resume")
    assert (ended.code, ended.out) == (1, b"imported 4000 rows as 3000 records, 1 bad line\n")
    assert ended.err.splitlines()[0] in {"resuming after line 501", "resuming after line 1501"}
    stored = {int(key): json.loads(row.value)["n"] for key, row in cluster.store.rows.items()}
    assert stored == {number % 3_000: number for number in range(4_000)}
    assert not checkpoint.exists()


LAYOUT_OF_0_12 = (
    "FileLayout(form=<Format.JSONL: 'jsonl'>, keys=['id'], indexes=[], encoding=None, prefix=b'', trim=False, "
    "quotes=None, sheet=None, decimal_comma=False, time_zone=None, types=(), infer_types=False, nulls=(), "
    "number_rows=False, decimal_point=False, delimiter=None, columns=(), header_line=None)"
)


@pytest.mark.parametrize("options", [[], ["--overwrite"], ["--extended-json", "keep"]])
def test_an_import_of_0_12_is_resumed(ringhold, cluster, tmp_path, options):
    file, checkpoint = tmp_path / "rows.jsonl", tmp_path / "rows.jsonl.import-state"
    file.write_text(rows(500) + "bad\n" + '{"id": "last"}\n')
    assert ringhold("import", str(file), "--key", "id", "--bad-lines-max", "1").code == 1
    saved = json.loads(checkpoint.read_text())
    saved["task"] |= {"the release": "2", "one of the options": LAYOUT_OF_0_12}
    checkpoint.write_text(json.dumps(saved))
    ended = ringhold("import", str(file), "--key", "id", "--resume", *options)
    assert (ended.err.splitlines()[0], ended.out) == ("resuming after line 501", b"imported 501 records, 1 bad line\n")


def test_an_import_of_0_12_is_not_resumed_if_its_times_had_another_form(ringhold, cluster, tmp_path):
    file, checkpoint = tmp_path / "rows.csv", tmp_path / "rows.csv.import-state"
    file.write_text("id,at\n" + "".join(f"{n},2026-01-31T12:00+01:00\n" for n in range(500)) + "bad,bad\n")
    command = ("import", str(file), "--key", "id", "--type", "at:datetime", "--bad-lines-max", "1")
    assert ringhold(*command).code == 1
    saved = json.loads(checkpoint.read_text())
    saved["task"]["the release"] = "2"
    checkpoint.write_text(json.dumps(saved))
    assert "the release is not the same" in ringhold(*command, "--resume").err


@pytest.mark.long
def test_a_changed_file_is_not_resumed(ringhold: RunCommand, cluster: FakeCluster, tmp_path: Path) -> None:
    """Its lines may have other numbers. Nor is a damaged checkpoint used. Without one, the import starts at line 1."""
    file = tmp_path / "rows.jsonl"
    file.write_text(rows(500) + "bad\n" + rows(5))
    command = ("import", str(file), "--key", "id", "--bad-lines-max", "1")
    assert ringhold(*command).err.endswith("none after line 501; add --resume to continue after line 501\n")
    file.write_text(rows(5))
    ended = ringhold(*command, "--resume")
    assert (ended.code, "the size or the time of the file is not the same" in ended.err) == (2, True)
    (tmp_path / "rows.jsonl.import-state").write_text("{")
    assert "is damaged" in ringhold(*command, "--resume").err
    assert len(cluster.store.rows) == 500
    assert ringhold(*command).code == 0
    assert ringhold(*command, "--resume") == CommandResult(
        0, b"imported 5 records, 0 bad lines\n", "nothing to resume\n"
    )


@pytest.mark.long
def test_an_import_does_not_need_its_checkpoint(ringhold: RunCommand, cluster: FakeCluster, tmp_path: Path) -> None:
    """If the checkpoint can't be written, the import says that once and continues."""
    (tmp_path / "rows.jsonl").write_text(rows(1_600))
    (tmp_path / "rows.jsonl.import-state.new").mkdir()
    ended = ringhold("import", str(tmp_path / "rows.jsonl"), "--key", "id")
    assert (ended.code, ended.err.count("--resume will not work"), len(cluster.store.rows)) == (0, 1, 1_600)


def test_repeated_keys_fail_unless_they_are_allowed(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """Each way out that the error names works."""
    command, table = ("import", "-", "--format", "csv"), b"name,land,n\nParis,FR,1\nLyon,FR,2\nParis,US,3\n"
    ended = ringhold(*command, "--key", "name", stdin=table)
    assert (ended.code, ended.out) == (1, b"imported 2 records, 1 bad line\n")
    assert "rows have the same key (line 4 has the key of line 2): name a further --key" in ended.err
    assert "existing records" not in ended.err
    ended = ringhold(*command, "--key", "name", "--allow-repeated-keys", stdin=table)
    assert (ended.code, "needs --overwrite" in ended.err) == (2, True)
    ended = ringhold(*command, "--key", "name", "--overwrite", stdin=table)
    assert (ended.code, ended.out) == (1, b"imported 3 rows as 2 records, 0 bad lines\n")
    assert "1 row was replaced by a later one with the same key (line 4 has the key of line 2)" in ended.err
    assert "name a further --key, use --number-rows, or add --allow-repeated-keys --overwrite to" in ended.err
    ended = ringhold(*command, "--key", "name", "--allow-repeated-keys", "--overwrite", "-o", "json", stdin=table)
    assert (ended.code, json.loads(ended.out)["replaced"]) == (0, 1)
    assert ringhold(*command, "--key", "name", "--key", "land", "--prefix", "city/", stdin=table).code == 0
    assert sorted(cluster.store.rows) == [b"Lyon", b"Paris", b"city/Lyon/FR", b"city/Paris/FR", b"city/Paris/US"]


def test_python_is_told_the_argument_that_allows_repeated_keys(cluster: FakeCluster, tmp_path: Path) -> None:
    """The error names no option of the command."""
    file, layout = tmp_path / "cities.csv", FileLayout(keys=["name"])
    file.write_text("name,land\nParis,FR\nParis,US\n")
    with Client(cluster.endpoints) as client:
        with pytest.raises(
            ImportStopped, match="number_rows=True, or pass allow_repeated_keys=True and overwrite=True"
        ):
            import_file(client, file, layout)
        assert import_file(client, file, layout, allow_repeated_keys=True, overwrite=True).replaced == 1


@pytest.mark.long
@pytest.mark.parametrize(
    ("first", "code", "said"),
    [
        ("bad", 1, "1 bad line not stored (1 up to line 501, before --resume)"),
        ('{"key": "600", "value": ""}', 1, "line 602 has the key of line 1"),
        ('{"key": "k", "value": "", "expires_at": "2020-01-01T00:00:00Z"}', 0, "700 records, 0 bad lines, 1 expired"),
    ],
)
def test_a_resumed_import_accounts_for_the_rows_before_its_checkpoint(
    ringhold: RunCommand, cluster: FakeCluster, tmp_path: Path, first: str, code: int, said: str
) -> None:
    """The first line is bad, has the key of a late one, or has expired. An interruption does not hide that."""
    file, stop = tmp_path / "all.jsonl", ImportStop()
    file.write_text("\n".join([first, *(f'{{"key": "{number}", "value": ""}}' for number in range(700))]))
    events = ImportEvents(progress=lambda _: stop.request())
    with Client(cluster.endpoints) as client, pytest.MonkeyPatch.context() as patch:
        patch.setattr(importing_module, "WINDOW_RECORDS_MIN", 1)
        with pytest.raises(ImportStopped, match="add --resume"):
            import_file(client, file, events=events, stop=stop)
    ended = ringhold("import", str(file), "--resume")
    assert (ended.code, ended.err.startswith("resuming after"), b"k" in cluster.store.rows) == (code, True, False)
    assert said in ended.out.decode() + ended.err


@pytest.mark.long
def test_replaced_rows_are_counted_on_disk(
    ringhold: RunCommand, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Without a temporary folder, the import fails unless repeated keys are allowed."""
    monkeypatch.setattr(repeated_keys, "RUN_ROWS", 64)
    command, table = ("import", "-", "--key", "id"), (rows(200) + rows(150) + rows(3)).encode()
    assert ringhold(*command, stdin=table).out == b"imported 353 rows as 200 records, 0 bad lines\n"
    with monkeypatch.context() as patch:
        patch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
        ended, allowed = (
            ringhold(*command, *more, stdin=table) for more in ([], ["--allow-repeated-keys", "--overwrite"])
        )
    assert (ended.code, "set TMPDIR" in ended.err) == (1, True)
    assert (allowed.code, allowed.out) == (0, b"imported 353 records, 0 bad lines\n")


@pytest.mark.long
@pytest.mark.parametrize("name", ["rows.json", "rows.xlsx"])
def test_an_array_and_a_workbook_are_resumed(
    ringhold: RunCommand, cluster: FakeCluster, tmp_path: Path, name: str
) -> None:
    """Also if all rows are on one line, and only with the same options."""
    table = [{"id": number, "n": "none" if number == 600 else 5} for number in range(700)]
    sheet = [["id", "n"], *(list(row.values()) for row in table)]
    (tmp_path / name).write_bytes(json.dumps(table).encode() if name == "rows.json" else workbook({"S": sheet}))
    command = ("import", str(tmp_path / name), "--key", "id", "--key", "n", "--index", "n:number", "--prefix", "p/")
    assert "add --resume" in ringhold(*command, "--bad-lines-max", "1").err
    assert "one of the options is not the same" in ringhold(*command[:-1], "q/", "--resume").err
    for changed in (["--trim"], ["--decimal-comma"], ["--time-zone", "UTC"], ["--key", "x"]):
        assert "one of the options is not the same" in ringhold(*command, *changed, "--resume").err
    cluster.store.rows.clear()
    assert ringhold(*command, "--resume").out == b"imported 699 records, 1 bad line\n"
    assert set(cluster.store.rows) == {b"p/%d/5" % number for number in range(601, 700)}


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        ("import a.csv --prefix p", "--prefix needs --key"),
        ("import a.xlsx", "a workbook needs --key"),
        ("import a.xls --key id", "save the sheet as .xlsx or CSV"),
        ("import a.json --key id --quotes none", "--quotes is for CSV"),
        ("import a.csv --key id --sheet S", "--sheet is for xlsx"),
        ("import a.csv --key id --time-zone Paris", "unknown time zone Paris"),
        ("export a.xlsx", "xlsx can only be imported: add --format jsonl, csv or parquet"),
    ],
)
def test_options_that_do_not_fit_are_refused(ringhold: RunCommand, arguments: str, problem: str) -> None:
    """Before the file is opened."""
    ended = ringhold(*arguments.split())
    assert (ended.code, problem in ended.err) == (2, True)


@pytest.mark.usefixtures("one_leader", "_virtual_deadlines")
def test_a_row_that_had_to_wait_is_not_reported_as_the_duplicate_beside_it(
    ringhold: RunCommand, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The partition is busy until the first batch's deadline, and refuses its last row."""
    apply = cluster.store.batch

    def batch(request: Any) -> Any:
        if len(request.operations) < 12 or not request.operations[0].HasField("set"):
            return apply(request)
        failing = {key: error_for("NO_QUORUM", "no leader") for key in keys_of(request)}
        return batch_results(request, failing | {keys_of(request)[-1]: error_for("DUPLICATE_VALUE", "it is taken")})

    monkeypatch.setattr(cluster.store, "batch", batch)
    ended = ringhold("import", "-", "--key", "id", "--timeout", "1.5", stdin=rows(12).encode())
    assert ended.out == b"imported 11 records, 1 bad line\n"
    assert len(cluster.store.rows) == 11
