"""A pytest plugin for the tiers: it applies the marker `ci_variants`, and keeps collection cheap.

Compiling a test file costs more than running most of its tests.
"""

import fcntl
import re
from collections.abc import Generator
from pathlib import Path

import pytest

QUICK_TIER = "not long and not exhaustive"
MARKED_MODULE = re.compile(r"^pytestmark = (\[\n)?.*pytest\.mark\.(long|exhaustive)\b", re.MULTILINE)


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


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem() -> Generator[None, object, object]:
    made = yield
    if isinstance(made, list) and made:  # all variants of one test function
        mark_further_variants(made)
    return made


def mark_further_variants(variants: list[pytest.Function]) -> None:
    """Marks as exhaustive the variants that `ci_variants` does not name."""
    marker = variants[0].get_closest_marker("ci_variants")
    if marker is None:
        return
    # Otherwise a renamed parameter would take the whole test out of CI unnoticed.
    if unknown := set(marker.args) - {variant.callspec.id for variant in variants}:
        raise ValueError(f"{variants[0].originalname} has no variants with the IDs {sorted(unknown)}")
    for variant in variants:
        if variant.callspec.id not in marker.args:
            variant.add_marker(pytest.mark.exhaustive)
