"""The client tells a node that is cut off from one that has missed a leadership transfer by a moment."""

import pytest

from ringhold.api.client._core.liveness import lacks_leader
from ringhold.api.proto.ringhold.v1.cluster_pb2 import TopologyResponse


def topology(leaders):
    partitions = [{} if leader is None else {"leader": leader, "log_time_ms": 1} for leader in leaders]
    return TopologyResponse(nodes=[{"id": name} for name in "abc"], partitions=partitions)


@pytest.mark.parametrize(
    ("own", "other", "is_cut_off"),
    [
        ([None, None, None], [1, 1, 2], True),
        ([0, 1, None], [0, 1, 2], True),
        ([0, 1, None], [0, 1, 1], False),
        ([0, 1, None], [0, 1, None], False),
    ],
)
def test_a_node_is_cut_off_if_only_another_reaches_a_leader(own, other, is_cut_off):
    """Otherwise each transfer during a join would make the client resend all its slow calls."""
    assert lacks_leader(topology(own), topology(other)) is is_cut_off
