"""How a migration cuts the writes of a page into batches."""

from itertools import chain

import pytest

from ringhold import Set
from ringhold.api.client._collections.migrations import BATCH_BYTES_MAX, BATCH_RECORDS_MAX, batches_of
from ringhold.ring.hashing import partition_of

WRITES = [Set(b"%04d" % number, b"{}") for number in range(1_000)]


@pytest.mark.parametrize(("partition_count", "commands_max"), [(32, 32 + 10), (0, 32 * 10)])
def test_a_page_takes_about_one_command_for_each_partition(partition_count: int, commands_max: int) -> None:
    """If the client does not know the number of partitions, it still writes each record once."""
    batches = list(batches_of(WRITES, partition_count))
    assert sorted(chain(*batches), key=lambda each: each.key) == WRITES
    assert {len(batch) for batch in batches} == {BATCH_RECORDS_MAX}
    assert sum(len({partition_of(each.key, 32) for each in batch}) for batch in batches) <= commands_max


def test_a_large_record_is_written_alone() -> None:
    large = Set(b"large", bytes(BATCH_BYTES_MAX + 1))
    assert list(batches_of([large, *WRITES[:2]], 0)) == [[large], WRITES[:2]]
