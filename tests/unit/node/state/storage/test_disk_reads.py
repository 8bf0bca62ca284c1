"""Prefetching starts only for reads that reach the disk."""

from itertools import count

import pytest
from support.memory_engine import ColdDisk, MemoryEngine

from ringhold.node.state.storage.cold_reads import ColdReadDetector

KEYS = [b"%d" % number for number in range(20)]


@pytest.mark.parametrize(
    ("is_cached", "is_counted", "is_cold"), [(True, True, False), (False, True, True), (True, False, True)]
)
def test_slow_reads_of_cached_rows_start_no_prefetching(is_cached, is_counted, is_cold):
    """Every read takes a second, as in a starved process. Without the kernel's count, only the time can decide."""
    engine = MemoryEngine()
    engine.disk = ColdDisk(read_s=0, cached_keys=len(KEYS), block=lambda _: None)
    if is_cached:
        engine.get_many(KEYS)
    if not is_counted:
        engine.disk_reads = lambda: None
    assert bool(ColdReadDetector(engine=engine, now=count().__next__).cold_keys(KEYS)) == is_cold
