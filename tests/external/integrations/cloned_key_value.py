"""The store under the tests that py-key-value has for all its stores. No package has them, so this needs a clone.

make integrations-test INTEGRATIONS=tests/external/integrations/cloned_key_value.py KEY_VALUE_CLONE=/path/to/clone
"""

import os
import shutil
from pathlib import Path

import pytest
from support.host_tests import run_host_tests

SUITE = """
import pytest
from tests.stores.base import BaseStoreTests

from ringhold import AsyncClient
from ringhold.integrations.key_value import RingholdKeyValueStore


class TestRinghold(BaseStoreTests):
    @pytest.fixture
    async def store(self):
        async with AsyncClient() as client:
            store = RingholdKeyValueStore(client=client)
            await store.destroy()
            yield store
"""
LEFT_OUT = {"test_not_unbounded": "expects a cache that evicts entries"}


@pytest.mark.usefixtures("ringhold_cluster")
def test_own_tests_of_py_key_value(tmp_path):
    """All of its BaseStoreTests but one."""
    shutil.copytree(Path(os.environ["KEY_VALUE_CLONE"]) / "tests", tmp_path / "tests")
    (tmp_path / "test_ringhold.py").write_text(SUITE)
    deselected = [f"test_ringhold.py::TestRinghold::{name}" for name in LEFT_OUT]
    assert run_host_tests(tmp_path, ["test_ringhold.py"], deselected=deselected) > 50
