"""The ways in which the parts of a client run their calls: once, or until no other write intervenes."""

from collections.abc import Awaitable, Callable
from typing import Protocol, TypeVar

from ringhold.core.host.system import suspended_s

from ...errors import ConditionNotMet
from .._core.calls import Call
from .._core.conflicts import conflict_pauses
from .._transport.channels import now_s
from . import timers

Prepared = TypeVar("Prepared")
Result = TypeVar("Result")


class AsyncRun(Protocol):
    """Carries out a call with the connections of a client."""

    async def __call__(self, call: Call[Result]) -> Result: ...


async def read_and_write(
    read: Callable[[], Awaitable[Prepared]], write: Callable[[Prepared], Awaitable[Result]], deadline: float
) -> Result:
    """Writes what `read` has prepared. Until `deadline` it begins again whenever `write` raises ConditionNotMet.

    The errors of `read` are final, also a ConditionNotMet: it may come from the caller's own condition or function.
    """
    pauses = conflict_pauses()
    awake_deadline = deadline - suspended_s()  # a laptop's sleep is no time spent on conflicts
    while True:
        prepared = await read()
        try:
            return await write(prepared)
        except ConditionNotMet:
            if now_s() - suspended_s() >= awake_deadline:
                raise
        await timers.sleep(next(pauses))
