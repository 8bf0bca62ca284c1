"""Reading all entries between many ranges finds what a seek in each finds."""

import random

from support.memory_engine import MemoryEngine

from ringhold.node.state.reading.sparse_ranges import FAILURES_AHEAD_MAX, SparseRanges
from ringhold.node.state.storage.engine import WriteBatch

RANGES = [(b"%03d" % number, b"%03d" % (number + 3)) for number in range(10, 210, 10)]


def view_with(keys):
    engine, batch = MemoryEngine(), WriteBatch()
    for key in keys:
        batch.put(key, b"")
    engine.write(batch)
    return engine.snapshot()


def test_sparse_and_dense_groups_give_the_keys_of_a_seek():
    dice = random.Random(0)
    begins = [b"a", b"b", b"c"]
    for _ in range(50):
        view = view_with(each + b"%03d" % n for each in begins for n in dice.sample(range(220), dice.randint(0, 90)))
        options = {"limit": dice.choice((1, 2, 9)), "reverse": dice.random() < 0.5}
        expected = {
            (first, second): keys
            for first, begin in enumerate(begins)
            for second, (start, end) in enumerate(RANGES)
            if (keys := view.scan_keys([(begin + start, begin + end)], **options)[0])
        }
        assert SparseRanges(view).first_keys(begins, RANGES, **options) == expected


def test_in_a_large_index_it_soon_only_seeks():
    reader = SparseRanges(view_with(b"%03d" % number for number in range(220)))
    for _ in range(100):
        reader.first_keys([b""], RANGES, limit=1)
    assert reader.seeks == 100 * len(RANGES) + FAILURES_AHEAD_MAX
