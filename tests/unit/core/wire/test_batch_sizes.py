"""Bulk jobs send more while the cluster answers quickly, and less when it does not."""

from ringhold.core.wire.batch_sizes import INITIAL_RECORDS, QUICK_S, BatchSizes

SLOW_S = 2 * QUICK_S


class Job:
    def __init__(self) -> None:
        self.now = 0.0
        self.sizes = BatchSizes(records_max=1_000, slots_max=3, now=lambda: self.now)

    def send(self, took_s: float, *, fails: bool = False) -> tuple[int, int]:
        """Returns the batch's size, and the slots while it was in flight."""
        slots = self.sizes.slots
        with self.sizes.slot() as size:
            self.now += took_s
            if fails:
                self.sizes.shrink(size)
        return size, slots


def test_the_size_grows_first_and_slow_answers_lower_only_the_concurrency() -> None:
    job = Job()
    assert [job.send(0) for _ in range(5)] == [(250, 1), (500, 1), (1_000, 1), (1_000, 2), (1_000, 3)]
    assert [job.send(SLOW_S) for _ in range(4)] == [(1_000, 3), (1_000, 2), (1_000, 1), (1_000, 1)]


def test_a_job_recovers_from_failures_even_if_every_answer_is_slow() -> None:
    job = Job()
    assert [job.send(0, fails=True) for _ in range(6)] == [(size, 1) for size in (250, 62, 15, 3, 1, 1)]
    size, slots = max(job.send(SLOW_S) for _ in range(100))
    assert INITIAL_RECORDS <= size < 2 * INITIAL_RECORDS
    assert slots == 1
    assert max(job.send(0) for _ in range(20)) == (1_000, 3)
