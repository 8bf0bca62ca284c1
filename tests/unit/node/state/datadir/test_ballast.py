"""The file that keeps some space for a node whose device other programs have filled."""

import asyncio
from pathlib import Path

import pytest

from ringhold.api.limits import MIB
from ringhold.node.state.datadir import disk_space
from ringhold.node.state.datadir.disk_space import (
    BALLAST_BYTES_MAX,
    BALLAST_FILE,
    SMALL_BALLAST_BYTES,
    DirectoryDevice,
    DiskSpace,
    LocalDirectoryDevice,
)
from ringhold.node.state.storage.directory_lock import DataDirectoryError


@pytest.fixture
def free_bytes(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The free bytes of the device."""
    free = [1024 * MIB]
    monkeypatch.setattr(disk_space, "read_disk_space", lambda folder: DiskSpace(free[0], 2048 * MIB))
    return free


def free_with_ballast(device: DirectoryDevice) -> int:
    return asyncio.run(device.disk_space()).free_bytes


def test_the_ballast_is_deleted_when_the_device_is_almost_full(tmp_path: Path, free_bytes: list[int]) -> None:
    """It counts as free space, and is created again when there is twice the reserve."""
    device, ballast = DirectoryDevice(tmp_path, 100 * MIB), tmp_path / BALLAST_FILE
    assert free_with_ballast(device) == free_bytes[0] + BALLAST_BYTES_MAX
    assert ballast.stat().st_blocks * 512 >= BALLAST_BYTES_MAX
    free_bytes[0] = 10 * MIB
    assert free_with_ballast(device) == 10 * MIB + BALLAST_BYTES_MAX
    free_bytes[0] = 7 * MIB
    assert free_with_ballast(device) == 7 * MIB
    assert not ballast.exists()
    free_bytes[0] = 199 * MIB
    assert free_with_ballast(device) == 199 * MIB
    free_bytes[0] = 200 * MIB
    free_with_ballast(device)
    assert ballast.exists()


def test_a_local_directory_gets_its_whole_ballast_when_it_has_grown(tmp_path: Path, free_bytes: list[int]) -> None:
    """Until then that would be most of its size. It gets the small one even below the reserve."""
    device = LocalDirectoryDevice(tmp_path, 100 * MIB)
    (tmp_path / "engine").mkdir()
    for size, free_mib, ballast_bytes in (
        (MIB, 7, 0),
        (MIB, 8, SMALL_BALLAST_BYTES),
        (MIB, 200, SMALL_BALLAST_BYTES),
        (BALLAST_BYTES_MAX, 200, BALLAST_BYTES_MAX),
    ):
        free_bytes[0] = free_mib * MIB
        (tmp_path / "engine" / "rows").write_bytes(bytes(size))
        assert free_with_ballast(device) == free_bytes[0] + ballast_bytes


def test_without_a_reserve_there_is_no_ballast(tmp_path: Path, free_bytes: list[int]) -> None:
    """With a small reserve it is half of that."""
    assert free_with_ballast(DirectoryDevice(tmp_path, 0)) == free_bytes[0]
    assert free_with_ballast(DirectoryDevice(tmp_path, 2 * MIB)) == free_bytes[0] + MIB


def test_a_ballast_that_cannot_be_deleted_is_reported(
    tmp_path: Path, free_bytes: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    """For example on a read-only device."""
    device = DirectoryDevice(tmp_path, None)
    free_with_ballast(device)
    free_bytes[0] = 0

    def refuse(path: Path) -> None:
        raise PermissionError(13, "Permission denied")

    monkeypatch.setattr(Path, "unlink", refuse)
    with pytest.raises(DataDirectoryError, match="permission denied"):
        device.release_ballast()
