"""Garbage is collected by the size of the process, not only by the number of objects."""

import asyncio
import gc
import platform
import subprocess
import sys
import weakref

import pytest
from support.virtual_time import end_tasks, pass_time, virtual_time

from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.base.runtime.reclaiming import reclaim_memory

pytestmark = pytest.mark.long


class Cycle:
    def __init__(self):
        self.itself = self


@virtual_time
async def test_it_begins_at_half_of_the_budget_and_repeats_after_growth():
    """A process that stays at the same size is not collected again and again."""
    resident, collected = 0, []
    task = asyncio.ensure_future(reclaim_memory(1_600, LoopClock(), lambda: resident))
    gc.disable()
    try:
        for resident in (800, 801, 901, 902, 500, 801):  # noqa: B007 - the task reads it
            garbage = weakref.ref(Cycle())
            await pass_time(1)
            collected.append(garbage() is None)
    finally:
        gc.enable()
        await end_tasks([task])
    assert collected == [False, True, False, True, False, True]


@virtual_time
async def test_a_process_with_much_room_is_measured_rarely():
    """Near half of its budget it is measured ten times as often."""
    resident, sizes = 0, []
    task = asyncio.ensure_future(reclaim_memory(2**32, LoopClock(), lambda: sizes.append(resident) or resident))
    for resident in (2**27, 2**31 - 2**26):  # noqa: B007 - the task reads it
        await pass_time(10.5)
    await end_tasks([task])
    assert sizes.count(2**27) == 11
    assert sizes.count(2**31 - 2**26) >= 99


COPIES = """
import resource, sys
from ringhold.node.base.runtime.reclaiming import keep_freed_memory
keep_freed_memory(int(sys.argv[1]))
record = b"x" * 2**20
for _ in range(2):
    before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    copies = [record[1:] for _ in range(16)]
    del copies
print(resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="the settings are those of glibc")
def test_large_records_reuse_the_pages_of_earlier_ones():
    """Counts page faults, in processes of their own because the settings can't be undone."""
    kept, returned = (int(subprocess.check_output([sys.executable, "-c", COPIES, str(size)])) for size in (2**26, 0))
    assert kept * 4 < returned
