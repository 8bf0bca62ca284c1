"""Gives the tests of `limits` Ringhold's URL in place of those of all other storages, and runs no other test."""

from uuid import uuid4

import pytest

from ringhold.integrations.limits import AsyncRingholdStorage, RingholdStorage

PARAMETERS = ("uri, args, fixture", "uri, args, expected_instance, fixture")


@pytest.hookimpl(tryfirst=True)
def pytest_generate_tests(metafunc):
    is_async = metafunc.definition.get_closest_marker("asyncio") is not None
    storage = AsyncRingholdStorage if is_async else RingholdStorage
    values = {"uri": f"{storage.STORAGE_SCHEME[0]}://", "args": {}, "expected_instance": storage, "fixture": None}
    for node in metafunc.definition.listchain():
        for position, mark in enumerate(node.own_markers):
            if mark.name == "parametrize" and mark.args[0] in PARAMETERS:
                row = [values[name] for name in mark.args[0].split(", ")]
                node.own_markers[position] = pytest.mark.parametrize(mark.args[0], [row], ids=["ringhold"]).mark


def pytest_collection_modifyitems(config, items):
    others = [item for item in items if not item.name.endswith("[ringhold]")]
    config.hook.pytest_deselected(items=others)
    items[:] = [item for item in items if item not in others]


@pytest.fixture(autouse=True)
def empty_storage(args):
    """Each test expects one."""
    args["key_prefix"] = f"{uuid4()}/"
