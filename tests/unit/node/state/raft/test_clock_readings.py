"""Log times outside the log. See docs/internals/consensus.md#log-time."""

import pytest
from support.raft_replica import harness

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, RaftMessage
from ringhold.node.state.raft.clock_readings import LOG_TIME_MS_MAX, encode_readings
from ringhold.node.state.raft.messages import VOTE_RESPONSE
from ringhold.node.state.raft.validation import InvalidMessage, check_heartbeat, check_numbers


def test_a_reading_only_advances_a_log_with_the_same_last_entry() -> None:
    """Time that was counted from another entry could make a TTL end early."""
    replica = harness().replica
    group, index, term, before_ms = replica.clock_reading(0.0)
    replica.adopt_clock_reading((group, index + 1, term, 9_000))
    replica.adopt_clock_reading((group, index, term + 1, 9_000))
    assert replica.log_time_ms(0.0) == before_ms
    replica.adopt_clock_reading((group, index, term, 5_000))
    replica.adopt_clock_reading((group, index, term, 4_000))
    assert replica.log_time_ms(60.0) == 5_000


@pytest.mark.parametrize("encoded", [b"short", encode_readings([(1, 1, 1, LOG_TIME_MS_MAX)])], ids=["short", "late"])
def test_malformed_readings_are_refused(encoded: bytes) -> None:
    with pytest.raises(InvalidMessage):
        check_heartbeat(Heartbeat(generation=1, clock_readings=encoded), 1)
    with pytest.raises(InvalidMessage):
        check_numbers(RaftMessage(kind=VOTE_RESPONSE, term=1, clock_reading=encoded))
