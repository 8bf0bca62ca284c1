"""`python -m benchmarks scans`: keys per second of one Python client that reads, counts and deletes all records."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from ringhold import Client

from .bodies import batch_request
from .figures import Figure
from .plan import Plan, Progress
from .report import Report
from .systems import running_ringhold

KEYS_PER_S_MIN = 100_000
PAGE_SIZE = 1_000
SEGMENTS_AT_ONCE = 6


def run_table(report: Report, plan: Plan, folder: Path, progress: Progress) -> None:
    """Measure the last engine of the plan. Raises BenchmarkFailed."""
    engine = plan.engines[-1]
    with running_ringhold(folder, engine, None) as ringhold, Client(ringhold.cluster.addresses) as client:
        ringhold.gateway.import_records(plan.matches, batch_request)
        scans: dict[str, Callable[[], int]] = {
            "records": lambda: sum(1 for _ in client.scan(page_size=PAGE_SIZE)),
            "records in segments": lambda: scan_segments(client),
            "keys": lambda: sum(1 for _ in client.scan(keys_only=True, page_size=PAGE_SIZE)),
            "count": client.count,
        }
        for name, scan in scans.items():
            rate = median(keys_per_s(scan) for _ in range(plan.pace.rounds))
            report.figures.append(
                Figure(name, f"Scan, {name}, {engine}", rate, "keys/s", KEYS_PER_S_MIN, is_at_least=True)
            )
        progress(f"delete_range: {keys_per_s(lambda: client.delete_range(prefix='')):,.0f} keys/s")


def scan_segments(client: Client) -> int:
    """Read each partition on its own, several at a time. Returns the number of records."""
    total = len(client.admin.topology().partitions)
    scans = [client.scan(segment=(number, total), page_size=PAGE_SIZE) for number in range(total)]
    with ThreadPoolExecutor(SEGMENTS_AT_ONCE) as threads:
        return sum(threads.map(lambda scan: sum(1 for _ in scan), scans))


def keys_per_s(work: Callable[[], int]) -> float:
    began = time.perf_counter()
    return work() / (time.perf_counter() - began)
