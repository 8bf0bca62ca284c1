"""Runs the computations of a page in slices, so that large records do not hold the event loop (P8)."""

from collections.abc import Iterable

from ....api._internal.slicing import Result, Sliced
from ....api.limits import KIB
from ...runtime.event_loop import next_slice

SLICE_WORK = 128 * KIB
TOKEN_WORK = 64
"""What a step in Python counts as, beside the bytes that a parser in C reads."""


async def with_pauses(steps: Sliced[Result]) -> Result:
    work = 0
    while True:
        try:
            work += next(steps)
        except StopIteration as end:
            result: Result = end.value
            return result
        if work >= SLICE_WORK:
            work = 0
            await next_slice()


def joined(parts: Iterable[str]) -> Sliced[str]:
    gathered = []
    for part in parts:
        gathered.append(part)
        yield TOKEN_WORK + len(part)
    return "".join(gathered)
