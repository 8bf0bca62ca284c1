"""The stored wall time of a local directory. tests/cluster/test_local_directory.py checks its effect on TTLs."""

import pytest
from support.raft_disk import GROUP
from support.raft_group import RaftGroup

from ringhold.node.raft.clock_readings import LOG_TIME_MS_MAX, encode_readings
from ringhold.node.replication.downtime import Downtime
from ringhold.node.runtime.clock import BootClock
from ringhold.node.storage.checksums import Damaged, add_checksum

NOW_MS = 1_800_000_000_000
HOUR_MS = 3_600_000


class StartedNode:
    """Resumes from a row, and stores the next one."""

    def __init__(self, row: bytes, wall_ms: int = NOW_MS) -> None:
        self.row = row
        self.wall_ms = wall_ms
        self.damage: list[Damaged] = []
        replica = RaftGroup(1).nodes["n1"].replica
        self.downtime = Downtime(
            replicas={GROUP: replica}, store=self.store, clock=BootClock(), wall_clock_ms=lambda: self.wall_ms
        )
        self.downtime.resume(row, self.damage.append)
        self.downtime.record()
        *_, self.log_time_ms = replica.clock_reading(0.0)

    def store(self, _key: bytes, row: bytes) -> None:
        self.row = row


def an_hour_ago(log_time_ms: int) -> bytes:
    return (NOW_MS - HOUR_MS).to_bytes(8) + encode_readings([(GROUP, 0, 0, log_time_ms)])


def test_a_damaged_row_adds_no_time_and_is_replaced() -> None:
    """A wrong wall time could expire every record."""
    row = add_checksum(an_hour_ago(5))
    assert StartedNode(row).log_time_ms == 5 + HOUR_MS
    flipped = [row[:at] + bytes([row[at] ^ 1]) + row[at + 1 :] for at in range(len(row))]
    truncated = [row[:at] for at in range(len(row))]
    malformed = [add_checksum(an_hour_ago(5)[:-1]), add_checksum(an_hour_ago(LOG_TIME_MS_MAX))]
    for damaged in (*flipped, *truncated, *malformed):
        node = StartedNode(damaged)
        assert (node.log_time_ms, len(node.damage)) == (1, 1), damaged
        assert StartedNode(node.row).damage == []


@pytest.mark.parametrize("jump_ms", [-HOUR_MS, HOUR_MS])
def test_a_clock_that_is_set_while_the_node_runs_is_no_downtime(jump_ms: int) -> None:
    """The next start adds only the time since the jump."""
    node = StartedNode(add_checksum(an_hour_ago(5)))
    node.wall_ms += jump_ms
    node.downtime.record()
    assert StartedNode(node.row, node.wall_ms + 7).log_time_ms == node.log_time_ms + 7
