"""A count of usage may take longer than the timeout of its call, as long as it advances."""

from support.client_core import core_with_topology, error, topology

from ringhold.api.client._core.calls import AttemptFailed, Fail, ResponseReceived, SendRequest, Sleep, SleepEnded
from ringhold.api.errors import Incomplete
from ringhold.api.proto.ringhold.v1.usage_pb2 import CountUsageRequest


def test_the_call_stays_with_a_count_that_advances_and_ends_when_it_does_not() -> None:
    """Each attempt has the same id, so that it joins the count."""
    call = core_with_topology().usage(CountUsageRequest(), 10)
    first = call.start(0.0)
    for now in range(5, 100, 5):
        effect = call.handle(AttemptFailed(error("INCOMPLETE", counted=str(now))), now)
        assert isinstance(effect, SendRequest)
        assert (effect.address, effect.request.count_id) == (first.address, first.request.count_id)
    assert first.request.count_id
    while not isinstance(effect, Fail):
        now += 2
        event = SleepEnded() if isinstance(effect, Sleep) else AttemptFailed(error("INCOMPLETE", counted="95"))
        effect = call.handle(event, now)
    assert isinstance(effect.error, Incomplete)
    assert now <= 95 + 2 * (10 + 2)  # the other node has its time, too


def test_the_count_of_another_node_gets_its_time_although_it_is_behind() -> None:
    """The first node has answered too late."""
    call = core_with_topology().usage(CountUsageRequest(), 10)
    first = call.start(0.0)
    call.handle(AttemptFailed(error("INCOMPLETE", counted="1000")), 4.0)
    call.handle(AttemptFailed(error("NO_ANSWER")), 9.0)
    second = call.handle(ResponseReceived(topology()), 9.0)
    third = call.handle(AttemptFailed(error("INCOMPLETE", counted="10")), 14.0)
    assert isinstance(third, SendRequest)
    assert first.address != second.address == third.address
