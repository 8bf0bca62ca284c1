"""The file with the history of the shell."""

import stat
from pathlib import Path

import pytest

from ringhold.api.cli.shell import terminal
from ringhold.api.cli.shell.terminal import open_history


def test_the_file_stays_private(tmp_path: Path) -> None:
    """Also if others could read it before, and if it is deleted while a shell runs."""
    file = tmp_path / "history"
    file.touch(0o644)
    opened = open_history(file)
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    file.unlink()
    opened.store_string("get k")
    assert stat.S_IMODE(file.stat().st_mode) == 0o600


def test_a_large_file_loses_its_older_entries(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No entry is cut: the rest of a transaction would be taken for commands."""
    monkeypatch.setattr(terminal, "HISTORY_BYTES_MAX", 1_000)
    entries = [f"txn\n\nincr {number}\n\n" for number in range(50)]
    first = open_history(tmp_path / "history")
    for entry in entries:
        first.store_string(entry)
    kept = list(open_history(tmp_path / "history").load_history_strings())
    assert 0 < len(kept) < 20
    assert kept == entries[::-1][: len(kept)]


def test_the_shell_works_without_the_file(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """It says that the history is not saved."""
    open_history(tmp_path).append_string("get k")
    assert capsys.readouterr().err == f"the history is not saved in {tmp_path}: Is a directory\n"


@pytest.mark.parametrize("variable", [None, "HOME", "XDG_STATE_HOME"])
def test_a_user_without_a_home_gets_no_directory_named_tilde(variable, tmp_path, monkeypatch, capsys) -> None:
    """A container can run with a user ID that has no entry in /etc/passwd. Either variable is enough for a history."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("os.getuid", lambda: 1_000_620_000)
    for name in ("HOME", "XDG_STATE_HOME"):
        monkeypatch.delenv(name, raising=False)
    if variable:
        monkeypatch.setenv(variable, str(tmp_path / "given"))
    open_history(None).append_string("get k")
    assert [each.name for each in tmp_path.iterdir()] == (["given"] if variable else [])
    assert ("no home directory" in capsys.readouterr().err) == (variable is None)
