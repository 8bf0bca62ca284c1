"""Engines and data folders on full and read-only devices. Requires root, to mount a small tmpfs."""

import errno
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support import engine_writer
from support.engine_writer import ExpectedRows, all_rows, last_batch_number, small_engine
from support.skips import skip_without

from ringhold.node.state.datadir.directory import DataDirectory
from ringhold.node.state.storage.directory_lock import DataDirectoryError
from ringhold.node.state.storage.engine import Engine, EngineFull, WriteBatch
from ringhold.node.state.storage.opening import ENGINES, open_engine

MIB = 1024 * 1024


@contextmanager
def mounted(path: Path, options: str) -> Iterator[Path]:
    skip_without("mount")
    path.mkdir()
    mount = subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", path], capture_output=True, check=False)
    if mount.returncode != 0:
        pytest.skip(f"this user may not mount a tmpfs: {mount.stderr.decode().strip()}")
    try:
        yield path
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


@pytest.mark.long
@pytest.mark.ci_variants("1-rocksdb", "1-sqlite")
@pytest.mark.parametrize("kind", ENGINES)
@pytest.mark.parametrize("size_mib", [1, 2])
def test_full_device_loses_no_synced_batches(kind: str, size_mib: int, tmp_path: Path) -> None:
    """The engine raises EngineFull. When there is space again, it opens with at least all synced batches."""
    with mounted(tmp_path / "device", f"size={size_mib + 1}m") as device:
        ballast = device / "ballast"
        ballast.write_bytes(bytes(MIB))
        command = [sys.executable, engine_writer.__file__, kind, str(device / "engine")]
        written = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()
        assert written[-1] == "full"
        ballast.unlink()
        engine = small_engine(kind, device / "engine")
        acknowledged = int(written[-2]) if len(written) > 1 else -1
        assert last_batch_number(engine) >= acknowledged
        assert all_rows(engine) == ExpectedRows().rows_after(last_batch_number(engine))
        engine.close()


@pytest.mark.parametrize("kind", ENGINES)
def test_engine_stays_failed_after_a_full_device(kind: str, tmp_path: Path) -> None:
    """Reads, writes and syncs raise EngineFull even when there is space again."""
    with mounted(tmp_path / "device", "size=3m") as device:
        engine = open_engine(kind, device / "engine")
        ballast = device / "ballast"
        ballast.write_bytes(bytes(MIB))
        with pytest.raises(EngineFull, match="no space is left"):
            write_megabytes(engine, 10)
        ballast.unlink()
        with pytest.raises(EngineFull):
            engine.get(b"0")
        with pytest.raises(EngineFull):
            engine.write(WriteBatch({b"k": b"v"}))
        engine.close()


def test_identity_on_a_full_device(tmp_path: Path) -> None:
    """The error says that the device is full, and the previous identity remains."""
    with mounted(tmp_path / "device", "size=64k") as device:
        folder = DataDirectory(device / "node")
        before = folder.open_identity(name="a", cluster="c", engine="sqlite")
        fill(device / "ballast")
        with pytest.raises(DataDirectoryError, match="no space is left"):
            folder.start_generation()
        assert folder.identity() == before
        folder.close()


def write_megabytes(engine: Engine, size: int) -> None:
    for number in range(10 * size):
        engine.write(WriteBatch({b"%d" % number: bytes(MIB // 10)}))


def fill(path: Path) -> None:
    with path.open("wb", buffering=0) as ballast:
        for _ in range(1_000):
            try:
                ballast.write(bytes(4096))
            except OSError as error:
                assert error.errno == errno.ENOSPC  # noqa: PT017 - the loop ends here
                return


@pytest.mark.parametrize("kind", ENGINES)
def test_read_only_device(kind: str, tmp_path: Path) -> None:
    """Neither the data folder nor an engine can be opened, and the error has one sentence."""
    with mounted(tmp_path / "device", "ro,size=1m") as device:
        with pytest.raises(DataDirectoryError, match="it is read-only"):
            DataDirectory(device)
        with pytest.raises(DataDirectoryError, match="it is read-only"):
            open_engine(kind, device / "engine")
