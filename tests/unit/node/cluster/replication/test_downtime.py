"""The stored wall time of a sole node. tests/cluster/local/test_local_directory.py checks its effect on TTLs."""

import pytest
from support.raft_disk import GROUP
from support.raft_group import RaftGroup

from ringhold.node.cluster.replication.downtime import LAG_KEY, WALL_CLOCK_KEY, Downtime
from ringhold.node.state.raft.clock_readings import LOG_TIME_MS_MAX, encode_readings
from ringhold.node.state.storage.checksums import Damaged, add_checksum
from ringhold.ring.topology import FEATURE_LEVEL

NOW_MS = 1_800_000_000_000
HOUR_MS = 3_600_000
YEAR_HOURS = 365 * 24


class StartedNode:
    """Resumes from rows and a log time, and stores the next rows. It is its own clock."""

    def __init__(self, rows: dict[bytes, bytes], wall_ms: int = NOW_MS, log_time_ms: int = 0) -> None:
        self.rows = dict(rows)
        self.wall_ms = wall_ms
        self.uptime_s = 0.0
        self.damage: list[Damaged] = []
        self.replica = RaftGroup(1).nodes["n1"].replica
        self.replica.adopt_clock_reading((GROUP, 0, 0, log_time_ms))
        self.downtime = Downtime(
            replicas={GROUP: self.replica}, store=self.rows.__setitem__, clock=self, wall_clock_ms=lambda: self.wall_ms
        )
        self.downtime.resume(self.rows.get, self.damage.append, FEATURE_LEVEL)
        self.downtime.record()

    def now(self) -> float:
        return self.uptime_s

    @property
    def log_time_ms(self) -> int:
        return self.replica.clock_reading(0.0)[3]

    def run(self, duration_ms: int) -> None:
        self.wall_ms += duration_ms
        self.uptime_s += duration_ms / 1000
        self.replica.adopt_clock_reading((GROUP, 0, 0, self.log_time_ms + duration_ms))
        self.downtime.record()

    def restarted(self, wall_ms: int) -> "StartedNode":
        return StartedNode(self.rows, wall_ms, self.log_time_ms)


def an_hour_ago(log_time_ms: int) -> bytes:
    return (NOW_MS - HOUR_MS).to_bytes(8) + encode_readings([(GROUP, 0, 0, log_time_ms)])


def test_a_damaged_row_adds_no_time_and_is_replaced() -> None:
    """A wrong wall time could expire every record."""
    row = add_checksum(an_hour_ago(5))
    assert StartedNode({WALL_CLOCK_KEY: row}).log_time_ms == 5 + HOUR_MS
    flipped = [row[:at] + bytes([row[at] ^ 1]) + row[at + 1 :] for at in range(len(row))]
    truncated = [row[:at] for at in range(len(row))]
    malformed = [add_checksum(an_hour_ago(5)[:-1]), add_checksum(an_hour_ago(LOG_TIME_MS_MAX))]
    for damaged in (*flipped, *truncated, *malformed):
        node = StartedNode({WALL_CLOCK_KEY: damaged})
        assert (node.log_time_ms, len(node.damage)) == (1, 1), damaged
        assert StartedNode(node.rows).damage == []
    node = StartedNode({WALL_CLOCK_KEY: row, LAG_KEY: b"damaged"})
    assert (node.log_time_ms, len(node.damage), StartedNode(node.rows).damage) == (1, 1, [])


@pytest.mark.parametrize("jump_ms", [-HOUR_MS, HOUR_MS])
def test_a_clock_that_is_set_while_the_node_runs_is_no_downtime(jump_ms: int) -> None:
    """The next start adds only the time since the jump."""
    node = StartedNode({WALL_CLOCK_KEY: add_checksum(an_hour_ago(5))})
    node.wall_ms += jump_ms
    node.downtime.record()
    assert node.restarted(node.wall_ms + 7).log_time_ms == node.log_time_ms + 7


@pytest.mark.parametrize(
    ("clock_hours", "counted_hours"),
    [
        pytest.param([-YEAR_HOURS, 2, 3], [0, 2, 3], id="behind once"),
        pytest.param([-YEAR_HOURS, 1 - YEAR_HOURS, -YEAR_HOURS, 5], [0, 1, 1, 5], id="behind several times"),
        pytest.param([-YEAR_HOURS, -YEAR_HOURS // 2, -1, 2], [0, 0, 0, 2], id="corrected in steps"),
        pytest.param([YEAR_HOURS, 1, 3], [YEAR_HOURS, YEAR_HOURS, YEAR_HOURS + 2], id="ahead once"),
    ],
)
def test_no_time_counts_twice(clock_hours: list[int], counted_hours: list[int]) -> None:
    """The directory is opened at each of these times. Downtime still counts after the clock was wrong."""
    node = StartedNode({})
    first_ms = node.log_time_ms
    for clock, counted in zip(clock_hours, counted_hours, strict=True):
        node = node.restarted(NOW_MS + clock * HOUR_MS)
        assert node.log_time_ms - first_ms == counted * HOUR_MS


@pytest.mark.parametrize("moment", ["while it runs", "while it is closed"])
def test_the_time_for_which_a_node_has_run_does_not_count_again(moment: str) -> None:
    """The row is older than the end of the run, and the clock goes back."""
    node = StartedNode({})
    node.run(5 * HOUR_MS)
    if moment == "while it runs":
        node.wall_ms = 0
    else:
        node = node.restarted(0)
    node.run(HOUR_MS)
    assert node.restarted(NOW_MS + 6 * HOUR_MS + 7).log_time_ms == node.log_time_ms + 7
