"""Decides which failed tests run once more. See tests/README.md."""

from collections.abc import Generator
from pathlib import Path

import pytest

from .polling import Starved

FAILURES = pytest.StashKey[list[BaseException]]()
"""What the setup, the call and the teardown of a test have raised."""


class RerunPolicy:
    """A plugin of pytest. A test in `folder` is rerun if `Starved` is all that it has raised."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def pytest_itemcollected(self, item: pytest.Item) -> None:
        if item.get_closest_marker("flaky"):
            raise pytest.UsageError(f"{item.nodeid} is marked as flaky: find the cause instead")
        failures = item.stash[FAILURES] = []
        if item.path.is_relative_to(self._folder):
            # pytest-rerunfailures by itself would accept one matching phase, or one matching exception in a chain.
            item.add_marker(pytest.mark.flaky(reruns=1, condition=lambda: are_all_starved(failures)))

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[None]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        if call.excinfo is not None:
            item.stash[FAILURES].append(call.excinfo.value)
        return (yield)

    @pytest.hookimpl(tryfirst=True, optionalhook=True)
    def pytest_handlecrashitem(self) -> bool:
        """A test that has crashed its worker process fails. Otherwise it would be rerun, whatever the condition."""
        return True


def are_all_starved(failures: list[BaseException]) -> bool:
    """A timeout in a `finally` block may hide a failed assertion, which is then its context."""
    return bool(failures) and all(isinstance(each, Starved) and each.__context__ is None for each in failures)
