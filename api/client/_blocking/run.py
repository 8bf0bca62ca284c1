# Written by `make client` from _async/run.py: change that module instead.
"""The function through which the parts of a client send their calls."""

from typing import Protocol, TypeVar

from .._core.calls import Call

Result = TypeVar("Result")


class Run(Protocol):
    """Carries out a call with the connections of a client."""

    def __call__(self, call: Call[Result]) -> Result: ...
