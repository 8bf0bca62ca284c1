"""`ringhold export --no-consistent` against a fake cluster: files, selections, failures and `--resume`."""

import errno
import fcntl
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.command_line import CommandResult, RunCommand, command_runner
from support.fake_server import FakeCluster, fake_cluster
from support.nodes import wait_until

from ringhold.api.bulk import export_pages, exporting
from ringhold.api.errors import RingholdError, error_for
from ringhold.api.proto.ringhold.v1 import kv_pb2

pytestmark = pytest.mark.long

FORMATS = ("jsonl", "csv", "parquet")
KEYS = [b"k%03d" % number for number in range(300)]
MISSING = error_for("INCOMPLETE", "1 partitions did not answer in time: 7", {"missing": "7"})
DENIED = error_for("PERMISSION_DENIED", "not allowed")


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster() as cluster:
        for key in KEYS:
            cluster.store.set(kv_pb2.SetRequest(key=key, value=b"value of " + key))
        yield cluster


@pytest.fixture
def ringhold(
    cluster: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]
) -> RunCommand:
    """Runs commands in an empty folder. The fake cluster has no snapshots."""
    monkeypatch.chdir(tmp_path)
    run = command_runner(cluster, monkeypatch, capsysbinary)
    return lambda *words, **more: run(*words, *(["--no-consistent"] if words[0] == "export" else []), **more)


@contextmanager
def failing_partition(cluster: FakeCluster, error: RingholdError, *, after_pages: int) -> Iterator[None]:
    """The last partition fails after some pages."""
    scan, answered = cluster.store.scan, []

    def failing_scan(request: kv_pb2.ScanRequest) -> kv_pb2.ScanResponse:
        if request.segment.number == 7:
            answered.append(request)
            if len(answered) > after_pages:
                raise error
        return scan(request)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cluster.store, "scan", failing_scan)
        yield


def keys_in(lines: bytes) -> list[bytes]:
    return sorted(json.loads(line)["key"].encode() for line in lines.splitlines())


def assert_has_each_record_once(ringhold: RunCommand, cluster: FakeCluster, file: str) -> None:
    cluster.store.rows.clear()
    assert ringhold("import", file, "-o", "plain") == CommandResult(0, b"%d\n" % len(KEYS), "")
    assert {key: row.value for key, row in cluster.store.rows.items()} == {key: b"value of " + key for key in KEYS}
    assert os.listdir() == [file]


def test_each_partition_is_read_from_its_leader(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """The file has every record, and nothing else is left in the folder."""
    ended = ringhold("export", "all.jsonl", "-o", "json")
    content = Path("all.jsonl").read_bytes()
    assert json.loads(ended.out) == {"exported": 300, "bytes": len(content)}
    assert (keys_in(content), os.listdir()) == (KEYS, ["all.jsonl"])
    asked = {call.request.segment.number: call.address for call in cluster.calls_of("Scan")}
    assert asked == {partition: cluster.nodes[node].address for partition, node in cluster.leaders.items()}


@pytest.mark.parametrize("form", FORMATS)
def test_only_its_owner_can_read_an_export(ringhold: RunCommand, form: str) -> None:
    """Also if an earlier export has left files that everybody can read."""
    for name in (f"left.{form}.partial", f"left.{form}.partial.new"):
        Path(name).touch()
        Path(name).chmod(0o644)
    for file in (Path(f"new.{form}"), Path(f"left.{form}")):
        assert (ringhold("export", str(file)).code, file.stat().st_mode & 0o777) == (0, 0o600)


def test_a_share_without_modes_takes_an_export(ringhold: RunCommand, monkeypatch: pytest.MonkeyPatch) -> None:
    """It refuses `chmod` as not supported."""

    def refuse(*_: object) -> None:
        raise OSError(errno.ENOTSUP, "Operation not supported")

    monkeypatch.setattr(Path, "chmod", refuse)
    assert ringhold("export", "all.jsonl").code == 0


def test_selections(ringhold: RunCommand) -> None:
    """A prefix or a range, whose end is excluded. Stdout has only the records."""
    assert keys_in(ringhold("export", "-", "--prefix", "k01").out) == KEYS[10:20]
    assert keys_in(ringhold("export", "-", "--prefix", "").out) == KEYS
    assert keys_in(ringhold("export", "-", "--from", "k005", "--to", "k008").out) == KEYS[5:8]
    assert keys_in(ringhold("export", "-", "--to", "k002").out) == KEYS[:2]
    assert ringhold("export", "-", "--prefix", "k", "--to", "l").code == 2


@pytest.mark.parametrize("form", FORMATS)
def test_streams_and_empty_exports_can_be_imported(ringhold: RunCommand, form: str) -> None:
    """In each format, also Parquet, which is read from its end."""
    exported = ringhold("export", "-", "--format", form).out
    assert ringhold("import", "-", "--format", form, "-o", "plain", stdin=exported).out == b"300\n"
    assert ringhold("export", f"none.{form}", "--prefix", "none", "-o", "plain").out == b"0\n"
    assert ringhold("import", f"none.{form}", "-o", "plain") == CommandResult(0, b"0\n", "")


@pytest.mark.ci_variants("jsonl")
@pytest.mark.parametrize("form", FORMATS)
def test_a_failed_export_keeps_the_old_file_and_is_resumed(
    ringhold: RunCommand, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, form: str
) -> None:
    """It continues within a partition, drops what was written after the checkpoint, and makes the file private."""
    monkeypatch.setattr(export_pages, "PAGE_RECORDS", 5)
    monkeypatch.setattr(exporting, "CHECKPOINT_INTERVAL_BYTES", 1)
    file = Path(f"all.{form}")
    file.write_text("old")
    file.chmod(0o644)
    with failing_partition(cluster, DENIED, after_pages=2):
        ended = ringhold("export", str(file))
    assert ended.err == "ringhold: not allowed; the export is unfinished: add --resume to continue it\n"
    assert (ended.code, file.read_text()) == (1, "old")
    assert "is an unfinished export" in ringhold("import", f"{file}.partial").err
    assert "the selection is not the same" in ringhold("export", str(file), "--resume", "--prefix", "k").err
    with open(f"{file}.partial", "ab") as partial:
        partial.write(b"half of a page")
    cluster.calls.clear()
    assert ringhold("export", str(file), "--resume", "-o", "plain").out == b"300\n"
    assert all(call.request.range.start for call in cluster.calls_of("Scan") if call.request.segment.number == 7)
    assert file.stat().st_mode & 0o777 == 0o600
    assert_has_each_record_once(ringhold, cluster, str(file))


@pytest.mark.ci_variants("9--9")
@pytest.mark.parametrize(("stop", "code"), [(signal.SIGINT, -signal.SIGINT), (signal.SIGKILL, -signal.SIGKILL)])
def test_an_interrupted_export_is_resumed(ringhold: RunCommand, cluster: FakeCluster, stop: int, code: int) -> None:
    """Until then there is no file of its name."""
    command = [sys.executable, "-m", "ringhold", "export", "all.csv", "--no-consistent", "--timeout", "60"]
    with failing_partition(cluster, MISSING, after_pages=0), subprocess.Popen(command) as process:
        wait_until(Path("all.csv.export-state").exists, "there is a checkpoint")
        process.send_signal(stop)
    assert (process.returncode, Path("all.csv").exists()) == (code, False)
    assert ringhold("export", "all.csv", "--resume").err.startswith("resuming after ")
    assert_has_each_record_once(ringhold, cluster, "all.csv")


def test_a_shortened_partial_file_is_not_resumed(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """Without --resume the export starts again."""
    with failing_partition(cluster, DENIED, after_pages=0):
        assert ringhold("export", "all.jsonl").code == 1
    Path("all.jsonl.partial").write_bytes(b"{")
    assert "was removed or shortened" in ringhold("export", "all.jsonl", "--resume").err
    assert ringhold("export", "all.jsonl").code == 0
    assert_has_each_record_once(ringhold, cluster, "all.jsonl")


@pytest.mark.parametrize("form", FORMATS)
def test_a_failed_stream_can_not_be_imported_without_an_error(
    ringhold: RunCommand, cluster: FakeCluster, form: str
) -> None:
    """P5: a reader that does not get the exit code still notices it."""
    with failing_partition(cluster, DENIED, after_pages=0):
        ended = ringhold("export", "-", "--format", form)
    assert ended.code == 1
    assert ringhold("import", "-", "--format", form, stdin=ended.out).code == 1


def test_files_that_can_not_be_written(ringhold: RunCommand) -> None:
    """Each is one line on stderr. A device is written to, not replaced."""
    assert ringhold("export", "no/all.csv").err == "ringhold: can't write no/all.csv: No such file or directory\n"
    assert ringhold("export", "/dev/full", "--format", "csv").err.endswith("No space left on device\n")
    assert ringhold("export", "-", "--resume").code == 2
    assert "use - and a pipe" in ringhold("export", "all.csv.gz").err
    with open("all.csv.partial", "wb") as other:
        fcntl.flock(other, fcntl.LOCK_EX)
        assert "another export is writing" in ringhold("export", "all.csv").err
    assert os.listdir() == ["all.csv.partial"]


def test_parquet_without_pyarrow(ringhold: RunCommand, monkeypatch: pytest.MonkeyPatch) -> None:
    """The message names the extra."""
    monkeypatch.setitem(sys.modules, "pyarrow", None)
    message = "ringhold: Parquet needs the package pyarrow: run `pip install '.[parquet]'` in a clone of Ringhold\n"
    assert ringhold("export", "all.parquet") == ringhold("import", "all.parquet") == CommandResult(2, b"", message)
