"""The benchmark of overload blames Ringhold for no delay of its own, and names the load of each fault."""

import asyncio
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from math import inf

from benchmarks.manual import overload_remarks
from benchmarks.overload import OverloadRun, Shares
from benchmarks.overload_callers import NOT_OFFERED, OK, in_free_thread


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


def test_the_remarks_name_the_load_of_each_fault():
    """Also that of a cluster which has not recovered."""
    run = OverloadRun(3, 1, 1, 1, Shares(1, 1), [], 9, Counter(IN_DOUBT=2), recovery_s=inf, elections=0)
    remarks = overload_remarks({("writes", "grpc", 3): run})
    assert "still not normal 30 s after a load (writes, plain gRPC, 3 times)" in remarks
    assert "2 `IN_DOUBT` (writes, plain gRPC, 3 times)" in remarks
