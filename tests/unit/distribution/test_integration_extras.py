"""An integration whose framework is not installed says which extra has it."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.long

EXTRAS = {"key_value": "key-value", "langgraph": "langgraph", "limits": "limits"}
WITHOUT_FRAMEWORKS = """
import sys

sys.modules.update(dict.fromkeys(["key_value", "langchain_core", "langgraph", "limits"]))  # None fails an import
"""
ATTEMPT = """
try:
    import ringhold.integrations.{}
except ModuleNotFoundError as error:
    print(str(error).rpartition(": ")[2])
"""


def test_the_error_names_the_extra(tmp_path):
    """For py-key-value, LangGraph and limits."""
    program = WITHOUT_FRAMEWORKS + "".join(map(ATTEMPT.format, EXTRAS))
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True, check=True)
    assert done.stdout.splitlines() == [
        f"run `pip install '.[{extra}]'` in a clone of Ringhold" for extra in EXTRAS.values()
    ]
