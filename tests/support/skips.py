"""The skipped tests that CI accepts, from `allowed_skips.txt`."""

import os
import subprocess
from collections.abc import Iterable
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

from ringhold.node.state.storage.opening import has_rocksdb_wheel

from .missing_rocksdb import NO_ROCKSDB
from .toolchains import why_unusable

NO_HISTORY = "the git history with the release"
"""In the reason for which `Release.unpack` skips a test."""


class SkipGuard:
    """A plugin of pytest. With CI=true, a test that is not listed may neither be skipped nor be expected to fail."""

    def __init__(self, allowed: Path) -> None:
        self._allowed = allowed
        self._forbidden: list[str] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        if not report.skipped or os.environ.get("CI", "") in {"", "0", "false"}:
            return
        if NO_ROCKSDB in str(report.longrepr) and not has_rocksdb_wheel():
            return
        if NO_HISTORY not in str(report.longrepr) or has_whole_history(self._allowed.parent):
            self._forbidden += unlisted([report.nodeid], allowed_patterns(self._allowed.read_text()))

    pytest_collectreport = pytest_runtest_logreport

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self, session: pytest.Session, exitstatus: int) -> None:
        if self._forbidden and exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        for test_id in self._forbidden:
            terminalreporter.write_line(f"SKIPPED in CI but not in {self._allowed.name}: {test_id}", red=True)


def skip_without(*commands: str) -> None:
    """Skip the test if one of the commands is not on the PATH, or is too old."""
    for command in commands:
        if reason := why_unusable(command):
            pytest.skip(reason)


def has_whole_history(folder: Path) -> bool:
    """False in a shallow clone, and outside of a clone."""
    asked = ["git", "rev-parse", "--is-shallow-repository"]
    return subprocess.run(asked, cwd=folder, capture_output=True, text=True, check=False).stdout.strip() == "false"


def allowed_patterns(text: str) -> list[str]:
    """The patterns of test ids in `allowed_skips.txt`. Raises ValueError for a line without a reason."""
    lines = [line.strip() for line in text.splitlines()]
    return [pattern_of(line) for line in lines if line and not line.startswith("#")]


def pattern_of(line: str) -> str:
    pattern, separator, reason = line.partition(" : ")
    if not separator or not reason.strip():
        raise ValueError(f"an allowed skip needs a pattern, ' : ' and a reason: {line!r}")
    return pattern.strip()


def unlisted(test_ids: Iterable[str], patterns: Iterable[str]) -> list[str]:
    """The ids that match no pattern. Brackets in a pattern are literal."""
    literal = [pattern.replace("[", "[[]") for pattern in patterns]
    return [test_id for test_id in test_ids if not any(fnmatchcase(test_id, pattern) for pattern in literal)]
