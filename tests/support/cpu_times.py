"""The pytest option `--cpu-times FILE`, which records what each test costs, including the processes that it starts.

Wall time can't tell which tier a test belongs to: it depends on the other workers, and includes waiting.
"""

from collections.abc import Generator
from contextlib import suppress
from pathlib import Path

import psutil
import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--cpu-times", type=Path, metavar="FILE", help="append each test's CPU seconds and id to FILE")


def cpu_seconds() -> float:
    """The CPU time of this process and of its descendants, both running and ended."""
    own = psutil.Process()
    total = 0.0
    for process in (own, *own.children(recursive=True)):
        with suppress(psutil.NoSuchProcess):  # its parent gets its time
            times = process.cpu_times()
            total += times.user + times.system + times.children_user + times.children_system
    return total


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    path = item.config.getoption("--cpu-times")
    if path is None:
        return (yield)
    before = cpu_seconds()
    result = yield
    with path.open("a") as file:
        file.write(f"{cpu_seconds() - before:.2f}\t{item.nodeid}\n")
    return result
