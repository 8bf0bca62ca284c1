"""`watch` while the cluster fails, and when it is interrupted."""

from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from ringhold.api.cli.change_stream import print_changes, stored_token
from ringhold.api.client import Change, ChangeKind
from ringhold.api.errors import Unavailable
from ringhold.api.views.output import OutputFormat
from ringhold.core.wire.watch_token import WatchToken


def token_at(revision: int) -> bytes:
    return WatchToken(b"checksum", {0: revision}).encode()


def watch_of(answers: Iterator[Change | BaseException]) -> Any:
    def poll(_wait: float) -> Change:
        answer = next(answers)
        if isinstance(answer, BaseException):
            raise answer
        watch.token = token_at(answer.version)
        return answer

    watch = SimpleNamespace(poll=poll, token=token_at(0))
    return watch


def test_a_watch_outlasts_failures_and_saves_its_position(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    """An outage is reported once. After Ctrl-C the file has the position of the last change that was printed."""
    change = Change(ChangeKind.DELETE, b"k", 0, 7, None, None)
    outage = Unavailable("NO_QUORUM", "no leader")
    watch = watch_of(iter([outage, outage, change, KeyboardInterrupt()]))
    with pytest.raises(KeyboardInterrupt):
        print_changes(watch, OutputFormat.TABLE, None, tmp_path / "position")
    printed = capsys.readouterr()
    assert printed.out == "delete k (version 7)\n"
    assert printed.err.splitlines()[1:] == ["waiting for the cluster: no leader", "watching again"]
    assert stored_token(tmp_path / "position") == token_at(7)
