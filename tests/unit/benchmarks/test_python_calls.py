"""The number of Python functions that run for one operation does not grow unnoticed."""

from pathlib import Path

import pytest

from benchmarks.calls.python_calls import count_calls, own_calls

pytestmark = pytest.mark.long


@pytest.mark.ci_variants("get-44", "set_32-252")
@pytest.mark.parametrize(
    ("operation", "calls_max"), [("get", 44), ("set_1", 714), ("set_32", 252), ("page", 4_400), ("key_page", 1_900)]
)
def test_an_operation_takes_a_bounded_number_of_calls(operation: str, calls_max: int, tmp_path: Path) -> None:
    """Of the product's functions, on three nodes in memory. `python -m benchmarks.calls.python_calls` lists them."""
    calls = count_calls(operation, tmp_path)
    own = own_calls(calls)
    print(f"{operation}: {own:.1f} calls, of {calls_max}")
    assert own <= calls_max
