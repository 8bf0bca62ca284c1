"""Commands spend little time in the garbage collector."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.long

COLLECTIONS_MAX = 20
"""With Python's default threshold, the imports of the command line cause about 75."""

COUNT_COLLECTIONS = """
import atexit, gc, sys
from ringhold.__main__ import run

def collections():
    return sum(generation["collections"] for generation in gc.get_stats())

before = collections()
atexit.register(lambda: print(collections() - before))
sys.argv = ["ringhold", "--help"]
run()
"""


def test_the_imports_of_a_command_cause_few_collections() -> None:
    """The threshold is raised before the command line is imported."""
    ended = subprocess.run([sys.executable, "-c", COUNT_COLLECTIONS], capture_output=True, check=True, text=True)
    assert int(ended.stdout.split()[-1]) <= COLLECTIONS_MAX
