"""When a snapshot is quicker than the log."""

import pytest

from ringhold.node.control.rebalance.snapshot_advice import Lag, quicker_by_snapshot

CASES = {
    "a slow replay": ([(101, 100, 200)], [0]),
    "a fast replay": ([(103, 100, 200)], []),
    "the replay is almost over": ([(9, 8, 1)], []),
    "writes outrun the replay": ([(100, 101, 10)], []),
    "a short log that hardly moves": ([(101, 100, 2_000), (50, 50.99, 2_000)], []),
    "the greatest saving first": ([(100, 100, 300), (101, 100, 100), (100, 100, 500)], [1, 0]),
}
"""For each group, its lag a second ago, its lag now and its size. Snapshots copy 4 per second."""


@pytest.mark.parametrize(("groups", "expected"), CASES.values(), ids=CASES)
def test_a_snapshot_must_save_time(groups, expected):
    """The groups of a peer replay at their combined speed."""
    before = {group: Lag(lag, size) for group, (lag, _, size) in enumerate(groups)}
    after = {group: Lag(lag, size) for group, (_, lag, size) in enumerate(groups)}
    assert list(quicker_by_snapshot(before, after, 1.0, 4)) == expected
