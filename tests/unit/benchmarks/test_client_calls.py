"""The number of Python functions that the client runs for one operation does not grow unnoticed."""

from collections import Counter
from types import CodeType

import pytest

from benchmarks.calls.client_calls import CALLERS, OPERATIONS, run_operation
from benchmarks.calls.python_calls import counting_calls, own_calls

COUNT = 4 * CALLERS


@pytest.mark.long
@pytest.mark.ci_variants("batch-21")
@pytest.mark.parametrize(("operation", "calls_max"), [("set", 52), ("get", 47), ("batch", 21)])
async def test_an_operation_takes_a_bounded_number_of_calls(operation: str, calls_max: float) -> None:
    """Of the client's own functions, without gRPC."""
    readings: list[Counter[CodeType]] = []
    with counting_calls() as calls:
        await run_operation(operation, COUNT, lambda: readings.append(calls.copy()))
    before, between, after = map(own_calls, readings)
    own = ((after - between) - (between - before)) / COUNT
    print(f"{operation}: {own:.1f} calls, of {calls_max}")
    assert own <= calls_max


def test_all_operations_are_counted() -> None:
    """Each has a limit above."""
    assert set(OPERATIONS) == {"set", "get", "batch"}
