"""The option `--every` of pytest, by which `make release` runs a part of a long stage."""

from collections import Counter

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--every", type=int, default=1, metavar="N", help="of each file, the first test and every N-th")


@pytest.hookimpl(trylast=True)  # after markers have chosen their tests
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    every, seen, totals = config.getoption("--every"), Counter(), Counter(item.path for item in items)
    chosen, others = [], []
    for item in items:
        if item.get_closest_marker("full_dose"):
            is_chosen = every == 1
        elif item.get_closest_marker("in_order"):  # as many of them, but without gaps
            is_chosen = seen[item.path] * every < totals[item.path]
        else:
            is_chosen = seen[item.path] % every == 0
        (chosen if is_chosen else others).append(item)
        seen[item.path] += 1
    config.hook.pytest_deselected(items=others)
    items[:] = chosen
