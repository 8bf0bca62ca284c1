"""Tests that need other programs or libraries. Each folder has a target in targets.mk, which names its files."""

import pytest


def pytest_itemcollected(item: pytest.Item) -> None:
    item.add_marker(pytest.mark.external)
