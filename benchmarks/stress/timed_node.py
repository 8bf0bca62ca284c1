"""`python timed_node.py FILE serve …` runs a node, and appends a line to FILE for each long callback of its event loop.

A line has the milliseconds and the name of the callback. They are CPU time of the loop's thread, which other programs
on the machine hardly change.
"""

# ruff: noqa: SLF001  (asyncio has no public hook around its callbacks)

import asyncio
import os
import sys
from time import thread_time

from ringhold.__main__ import run

NOTED_S_MIN = 0.005


def name_of(handle: asyncio.Handle) -> str:
    """The function of a callback. For a task, the last two functions in which it waits now."""
    callback = handle._callback
    task = getattr(callback, "__self__", None)
    if not isinstance(task, asyncio.Task):
        return str(getattr(callback, "__qualname__", type(callback).__name__))
    names, waiting = [], task.get_coro()
    while (code := getattr(waiting, "cr_code", None)) is not None:
        if "asyncio" not in code.co_filename:
            names.append(code.co_qualname)
        waiting = getattr(waiting, "cr_await", None)
    return " > ".join(names[-2:])


def time_callbacks(file: int) -> None:
    run_callback = asyncio.Handle._run

    def run_timed(handle: asyncio.Handle) -> None:
        began = thread_time()
        run_callback(handle)
        if (took_s := thread_time() - began) >= NOTED_S_MIN:
            os.write(file, f"{took_s * 1000:.1f} {name_of(handle)}\n".encode())

    asyncio.Handle._run = run_timed


if __name__ == "__main__":
    time_callbacks(os.open(sys.argv.pop(1), os.O_WRONLY | os.O_CREAT | os.O_APPEND))
    run()
