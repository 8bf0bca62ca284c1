"""When a node finds its disk slow or stalled."""

from collections.abc import Sequence

import pytest
from support.raft_replica import harness

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat
from ringhold.node.cluster.replication.disk_health import AFTER_TRANSFER_S, RECOVERY_S_MIN, DiskHealth
from ringhold.node.cluster.replication.events import DiskState
from ringhold.node.state.raft.configuration import Configuration, ReplicaDescriptor
from ringhold.node.state.raft.support import Support

TICK_S = 0.25
FAST, SLOW = {"usual_sync_us": 1_000}, {"usual_sync_us": 300_000}
OF_0_3_0: dict[str, int] = {}


class Disk:
    """That of n1. `peers` are the fields of the heartbeats of n2 and up, of which each two share a group with it."""

    def __init__(self, peers: Sequence[dict] = (FAST, FAST)) -> None:
        self.peers = {f"n{number}": fields for number, fields in enumerate(peers, 2)}
        groups = [["n1", *list(self.peers)[at : at + 2]] for at in range(0, len(peers), 2)]
        self.replicas = [
            harness(configuration=Configuration(tuple(ReplicaDescriptor(node, 0) for node in group))).replica
            for group in groups
        ]
        self.support = Support(1)
        self.health = DiskHealth(self.support, lambda: self.replicas)
        self.now = self.running_s = 0.0
        self.changes: list[DiskState] = []

    def run(self, seconds: float, sync_s: float | None, late_s: float = 0.0) -> DiskState:
        """One sync follows the other. With None there is nothing to store."""
        end = self.now + seconds
        while self.now < end:
            self.now += TICK_S + late_s
            for peer, fields in self.peers.items():
                heartbeat = Heartbeat(generation=1, number=int(self.now * 100), **fields)
                self.support.receive_heartbeat(peer, heartbeat, self.now)
            ended_s = None
            if sync_s is not None:
                waited_s = self.running_s
                self.running_s += TICK_S + late_s
                if self.running_s >= sync_s:
                    ended_s, self.running_s = max(sync_s, waited_s), 0.0
            self.health.observe(self.now, late_s=late_s, ended_s=ended_s, running_s=self.running_s)
            if change := self.health.judge(self.now):
                self.changes.append(change.state)
        return self.health.state


CASES = {
    "far slower": ((FAST, FAST), 0.7, 0, [DiskState.SLOW]),
    "far slower, but fast enough": ((FAST, FAST), 0.05, 0, []),
    "idle": ((FAST, FAST), None, 0, []),
    "alone": ((), 0.7, 0, []),
    "all slow": ((SLOW, SLOW), 0.7, 0, []),
    "a majority is slow": ((FAST, SLOW), 0.7, 0, []),
    "one of many peers is slow too": ((SLOW, *[FAST] * 5), 0.7, 0, [DiskState.SLOW]),
    "a busy partition": ((SLOW, SLOW, *[FAST] * 4), 0.7, 0, []),
    "a late event loop": ((FAST, FAST), 0.7, 0.2, []),
    "a process that hardly runs": ((FAST, FAST), 45, 15, []),
    "peers without figures": ((OF_0_3_0, OF_0_3_0), 0.7, 0, []),
    "one peer without figures": ((OF_0_3_0, FAST), 0.7, 0, [DiskState.SLOW]),
    "peers that store nothing": (({**FAST, "disk_full": True}, {**FAST, "disk_stalled": True}), 0.7, 0, []),
    "hangs": ((FAST, FAST), 1_000, 0, [DiskState.STALLED]),
    "hangs under load": ((FAST, FAST), 1_000, 0.3, [DiskState.STALLED]),
    "a sync ends now and then": ((FAST, FAST), 20, 0, [DiskState.STALLED]),
    "all take very long": ([{"usual_sync_us": 8_000_000}] * 2, 12, 0, []),
}


@pytest.mark.parametrize(("peers", "sync_s", "late_s", "expected"), CASES.values(), ids=CASES)
def test_only_a_disk_that_stands_out_is_sick(peers, sync_s, late_s, expected) -> None:
    """Load, a lack of processor time and disks that are all slow change nothing (P13)."""
    disk = Disk(peers)
    disk.run(200, sync_s, late_s)
    assert disk.changes == expected


@pytest.mark.parametrize("afterwards_s", [0.001, None])
def test_a_few_slow_syncs_prove_nothing(afterwards_s: float | None) -> None:
    """Not even if they are the last ones for a long time."""
    disk = Disk()
    disk.run(5, 0.7)
    disk.run(100, afterwards_s)
    assert disk.changes == []


def test_a_copy_excuses_slow_syncs() -> None:
    """Until some time after its end."""
    disk = Disk((FAST,) * 4)
    disk.replicas[1].invalidate_rows()
    assert disk.run(100, 0.7) is DiskState.HEALTHY
    del disk.replicas[1]
    assert disk.run(AFTER_TRANSFER_S, 0.7) is DiskState.HEALTHY
    assert disk.run(15, 0.7) is DiskState.SLOW


def test_each_relapse_doubles_the_recovery() -> None:
    """And a disk that is just below the limit has not recovered."""
    disk = Disk()
    for factor in (1, 2, 4):
        assert disk.run(20, 0.11) is DiskState.SLOW
        assert disk.run(100, 0.09) is DiskState.SLOW
        assert disk.run(factor * RECOVERY_S_MIN, 0.001) is DiskState.SLOW
        assert disk.run(5, 0.001) is DiskState.HEALTHY
