"""A pytest plugin that skips the tests that need RocksDB if rocksdict is not installed, as on Python 3.15.

Tests reach RocksDB by imports, by the name of the engine and through the nodes that they start. So they have no marker.
Instead, a test or a file counts as skipped if it fails with the error that the missing package causes. Where rocksdict
is installed, the plugin changes nothing. `SkipGuard` accepts these skips only on a Python that has no wheel.
"""

import traceback
from collections.abc import Generator
from importlib.util import find_spec

import pytest

NO_ROCKSDB = "needs RocksDB, and rocksdict is not installed"
"""The reason of these skips."""
ERRORS = ("No module named 'rocksdict'", "needs the package rocksdict")
"""Those of Python and of Ringhold."""
IS_INSTALLED = find_spec("rocksdict") is not None


def skip_if_caused(report: pytest.TestReport | pytest.CollectReport, failure: str) -> None:
    """Turn a failed report into a skipped one if the missing package has caused the failure."""
    if not IS_INSTALLED and any(error in failure for error in ERRORS):
        report.outcome = "skipped"
        report.longrepr = (report.fspath, None, NO_ROCKSDB)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    if report.failed:
        skip_if_caused(report, report.longreprtext)
    return report


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(call: pytest.CallInfo[None]) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed and call.excinfo is not None:
        skip_if_caused(report, "".join(traceback.format_exception(call.excinfo.value)))
    return report
