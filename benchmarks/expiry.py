"""`python -m benchmarks expiry`: the rate of Sets and the latency of Gets while a million records expire in a minute.

The expiry can't be paused, so the runs before it are the reference, and no runs are interleaved.
"""

import random
import time
from collections.abc import Sequence
from pathlib import Path
from statistics import median

from ringhold import Client
from ringhold.api.proto.ringhold.v1 import kv_pb2

from .bodies import batch_request
from .errors import BenchmarkFailed
from .figures import Figure, rate
from .load import send_at_rate
from .plan import Plan, Progress
from .report import Report
from .systems import RingholdCluster, running_ringhold

EXPIRIES_PER_S = 1_000_000 / 60
IMPORTS_PER_S_MIN = 5_000
FIRST_KEY = 10_000


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Measure the last engine of the plan. Raises BenchmarkFailed, InvalidRun."""
    count, rng = 10 * plan.matches, random.Random(0)
    span_s = count / EXPIRIES_PER_S
    with running_ringhold(folder, plan.engines[-1], None) as ringhold, Client(ringhold.cluster.addresses) as client:
        begin = time.monotonic() + count / IMPORTS_PER_S_MIN + span_s / 2

        def expiring_batch(keys: Sequence[bytes]) -> kv_pb2.BatchRequest:
            request, left_s = batch_request(keys), begin - time.monotonic()
            if left_s < span_s / 2:
                raise BenchmarkFailed("the import is too slow")
            for operation in request.operations:
                operation.set.ttl_ms = int(1000 * (left_s + rng.uniform(0, span_s)))
            return request

        ringhold.gateway.import_records(count, expiring_batch, first=FIRST_KEY)
        time.sleep(max(0, begin - span_s - time.monotonic()))
        rate_before, slowest_before = foreground(ringhold, begin)
        rate_during, slowest = foreground(ringhold, begin + span_s)
        while sum(node.keys for node in client.admin.status().nodes) > 3 * FIRST_KEY:
            time.sleep(1)
        progress(f"all were removed {time.monotonic() - begin:.0f} s after the first expiry")
    report.figures += [
        Figure(
            "expiry_sets", f"Sets lost while {count:,} records expire", 100 * (1 - rate_during / rate_before), "%", 5
        ),
        Figure("expiry_pause", f"Slowest Get meanwhile ({slowest_before:.0f} ms before)", slowest, "ms", 20),
    ]


def foreground(ringhold: RingholdCluster, until: float) -> tuple[float, float]:
    """Alternate between Sets at full rate and a few Gets. Returns the median rate, and the slowest Get in ms."""
    sets, gets = ringhold.case(lambda workloads: workloads.sets(128)), ringhold.workloads.gets(6)
    rates: list[float] = []
    slowest_us = 0.0
    while not rates or time.monotonic() < until - 4:
        rates.append(rate(sets.run(len(rates), 2)))
        slowest_us = max(slowest_us, *send_at_rate(gets.streams(0), 400, 2).latencies_us)
    time.sleep(max(0, until - time.monotonic()))
    return median(rates), slowest_us / 1000
