"""The rules of macOS and Windows that no imitated process reaches, and that only one module knows them."""

import errno
import fcntl
import os
import re
from pathlib import Path
from typing import NoReturn

import pytest

import ringhold
from ringhold.core.host import system


@pytest.mark.parametrize(("number", "falls_back"), [(errno.ENOTSUP, True), (errno.EIO, False)])
def test_only_an_unknown_full_sync_is_replaced(
    number: int, falls_back: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After an error of the drive, a plain fsync would report a success."""

    def fail(*_: object) -> NoReturn:
        raise OSError(number, os.strerror(number))

    synced: list[int] = []
    monkeypatch.setattr(system, "FULL_SYNC", 51)
    monkeypatch.setattr(fcntl, "fcntl", fail)
    monkeypatch.setattr(os, "fsync", synced.append)
    if falls_back:
        system.sync_path(tmp_path)
    else:
        with pytest.raises(OSError, match=os.strerror(number)):
            system.sync_path(tmp_path)
    assert bool(synced) == falls_back


def test_a_closed_pipe_is_an_invalid_argument_only_on_windows(monkeypatch: pytest.MonkeyPatch) -> None:
    """An invalid name of a file is another error."""
    errors = [BrokenPipeError(), OSError(errno.EINVAL, ""), OSError(errno.EINVAL, "", "a?.csv")]
    assert [*map(system.is_broken_pipe, errors)] == [True, False, False]
    monkeypatch.setattr(system, "IS_POSIX", False)
    assert [*map(system.is_broken_pipe, errors)] == [True, True, False]


@pytest.mark.long
def test_no_other_module_uses_what_a_system_lacks() -> None:
    """They call core/host/system.py."""
    lacking = re.compile(r"os\.(fsync|fdatasync|posix_fallocate|fchmod)\(|time\.CLOCK_|import fcntl|pthread_sigmask\(")
    root = Path(ringhold.__file__).parent
    modules = [path for folder in ("api", "core", "gossip", "node") for path in (root / folder).rglob("*.py")]
    assert [path.name for path in modules if lacking.search(path.read_text())] == ["system.py"]
