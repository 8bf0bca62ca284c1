"""When a leader gives up because its link is too slow, and when it must not (P6, P13)."""

import pytest

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat
from ringhold.node.cluster.replication.link_health import PROBATION_S, LinkHealth
from ringhold.node.state.raft.support import Support


def handovers(*, waited_s=lambda now: 0.8, peer=lambda now: {}, late_s=0.0, refuses=True, gained_at=0.0):
    """The seconds at which a node hands over, if its writes wait whenever it leads."""
    support, times = Support(1), []
    link = LinkHealth(support)
    link.leadership_gained(gained_at)
    for now in range(200):
        support.receive_heartbeat("b", Heartbeat(generation=1, number=now + 1, **peer(now)), now)
        link.observe(now, late_s=late_s, waited_s=0.0 if link.is_slow else waited_s(now), refused=now * refuses)
        if link.judge(now):
            times.append(now)
    return times


CASES = {
    "each relapse doubles the backoff": ({}, [3, 67, 191]),
    "refusals keep emptying the queue": ({"waited_s": lambda now: 0.1 if now % 2 else 0.8}, [4, 70, 196]),
    "the successor is no faster": ({"peer": lambda now: {"has_write_queue": 5 < now < 30}}, [3]),
    "this is the successor": ({"peer": lambda now: {"refuses_leadership": now < 20}}, []),
    "all links are slow": ({"peer": lambda now: {"has_write_queue": True}}, []),
    "a follower's disk is slow": ({"peer": lambda now: {"usual_sync_us": 400_000}}, []),
    "one large request": ({"waited_s": lambda now: now if now < 9 else 0.0}, []),
    "short of CPU": ({"late_s": 0.5}, []),
    "no write is refused": ({"refuses": False}, []),
    "it has led for long": ({"gained_at": -PROBATION_S}, []),
}


@pytest.mark.parametrize(("conditions", "expected"), CASES.values(), ids=CASES)
def test_handovers(conditions, expected):
    """Only a new leader hands over, and only if another may do better."""
    assert handovers(**conditions) == expected
