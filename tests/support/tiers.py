"""A pytest plugin that keeps collection cheap. Compiling a test file costs more than running most of its tests."""

import fcntl
import re
from collections.abc import Generator
from pathlib import Path

import pytest

QUICK_TIER = "not long and not exhaustive"
MARKED_MODULE = re.compile(r"^pytestmark = .*pytest\.mark\.(long|exhaustive)\b", re.MULTILINE)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """The quick tier doesn't import a file whose tests it would all deselect."""
    if config.getoption("markexpr") != QUICK_TIER or not collection_path.match("test_*.py"):
        return None
    return True if MARKED_MODULE.search(collection_path.read_text()) else None


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Workers import a file in turn, so that the first compiles it and the others load its cached bytecode."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open() as source:
        fcntl.flock(source, fcntl.LOCK_EX)
        return (yield)
