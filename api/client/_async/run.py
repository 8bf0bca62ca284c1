"""The function through which the parts of a client send their calls."""

from typing import Protocol, TypeVar

from .._core.calls import Call

Result = TypeVar("Result")


class AsyncRun(Protocol):
    """Carries out a call with the connections of a client."""

    async def __call__(self, call: Call[Result]) -> Result: ...
