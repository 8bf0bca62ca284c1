"""What polling a queue costs after many jobs are done, compared with a queue that never had any."""

import time
from statistics import median

from ringhold import AsyncClient
from ringhold.api.client.operations import Set

from ..errors import BenchmarkFailed
from ..steady_load import write_all

JOBS = 20_000
JOBS_PER_BATCH = 1_000
POLLS = 200


async def drained_per_fresh(client: AsyncClient) -> float:
    """The ratio of the median times. Raises BenchmarkFailed."""
    for state in ("waiting", "done"):
        for first in range(0, JOBS, JOBS_PER_BATCH):
            numbers = range(first, first + JOBS_PER_BATCH)
            await write_all(client, [Set(f"job/{number:06}", b"", {"drained": state}) for number in numbers])
    seconds: dict[str, list[float]] = {"drained": [], "fresh": []}
    for _ in range(POLLS):
        for index, times in seconds.items():
            began = time.perf_counter()
            if [each async for each in client.find(index, "waiting", limit=1)]:
                raise BenchmarkFailed(f"the queue {index} has a job")
            times.append(time.perf_counter() - began)
    return median(seconds["drained"]) / median(seconds["fresh"])
