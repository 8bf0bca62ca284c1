"""The benchmark of overload blames Ringhold for no delay of its own, and its table hides no fault."""

import asyncio
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from math import inf

from benchmarks.manual import overload_table
from benchmarks.stress.overload import OverloadRun, Shares
from benchmarks.stress.overload_callers import NOT_OFFERED, OK, in_free_thread


def test_no_request_waits_for_a_thread():
    """The next one finds a thread again."""
    answered = threading.Event()

    async def reasons(send):
        burst = asyncio.gather(*(send("writes", number) for number in range(3)))
        asyncio.get_running_loop().call_soon(answered.set)
        return [*await burst, await send("writes", 3)]

    with ThreadPoolExecutor(2) as threads:
        send = in_free_thread(lambda *_: answered.wait() and OK, threads, 2)
        assert asyncio.run(reasons(send)) == [OK, OK, NOT_OFFERED, OK]


def test_the_table_has_the_spread_and_every_fault():
    """A fault of one round shows although the median hides that round. Without faults, there is only the table."""
    good = OverloadRun(3, 0.9, 1, 1, Shares(1, 1), [0.2], 9, Counter(), recovery_s=1, elections=0, calls=50)
    bad = replace(good, goodput=0.1, errors=Counter(IN_DOUBT=2), recovery_s=inf, elections=1)
    assert overload_table({"Writes": [good]}).endswith("| Writes | 90 | 90 | 90 | 200 | 1.0 |")
    assert overload_table({"Writes": [good, bad, good]}).endswith(
        "| Writes | 90 | 10 | 90 | 200 | none |\n\n"
        "2 of 150 calls failed with `IN_DOUBT`. Leader changes: 1. Latency was still high 30 s after a load."
    )
