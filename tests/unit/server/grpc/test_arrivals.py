"""Few messages are received at a time, and slow ones neither fill the memory nor hold up small ones (P12)."""

import asyncio

from support.virtual_time import pass_time, virtual_time

from ringhold.node.server.grpc.arrivals import WAITING_MAX, Arrivals

COUNT, YOUNG_S = 8, 0.05


class Message:
    """Arrives `takes_s` after it was asked for."""

    def __init__(self, arrivals, caller, takes_s):
        self.state = "waiting"
        self._arrivals, self._caller, self._takes_s = arrivals, caller, takes_s
        arrivals.begin(self)

    def start_receiving(self):
        self.state = "receiving"
        asyncio.get_running_loop().call_later(self._takes_s, self._arrive)

    def _arrive(self):
        self._arrivals.end(self)
        if self.state == "receiving":
            self.state = "received"

    def refuse(self, error):
        self.state = error.reason

    def caller(self):
        return self._caller


def count(messages, state):
    return sum(message.state == state for message in messages)


def make_arrivals():
    return Arrivals(count_max=COUNT, young_s=YOUNG_S, slow_s_max=60)


@virtual_time
async def test_small_messages_take_turns():
    """They are received a few at a time. Only those beyond the limit of the queue are refused."""
    arrivals = make_arrivals()
    messages = [Message(arrivals, "a", 0.001) for _ in range(WAITING_MAX + COUNT + 1)]
    assert count(messages, "receiving") == COUNT
    await pass_time(1)
    assert [message.state for message in messages] == ["received"] * (WAITING_MAX + COUNT) + ["OVERLOADED"]


@virtual_time
async def test_a_caller_that_stalls_leaves_room_and_speed_for_others():
    """Its messages are refused, at the latest when their time is up."""
    arrivals = make_arrivals()
    stalled = [Message(arrivals, "a", 1_000) for _ in range(200)]
    await pass_time(3 * YOUNG_S)
    small, slow = [Message(arrivals, "b", 0.001) for _ in range(100)], Message(arrivals, "b", 5)
    await pass_time(YOUNG_S)
    assert count(small, "received") == len(small)
    assert count(stalled, "waiting") > 100
    await pass_time(10)
    assert slow.state == "received"
    assert count(stalled, "receiving") == arrivals.receiving == COUNT * 3 // 4
    await pass_time(60)
    assert (count(stalled, "OVERLOADED"), arrivals.receiving) == (len(stalled), 0)


@virtual_time
async def test_many_callers_share_one_limit():
    """Young and slow messages stay within their limits at any time."""
    arrivals = make_arrivals()
    stalled = [Message(arrivals, str(number), 1_000) for number in range(100)]
    for _ in range(100):
        await pass_time(YOUNG_S)
        assert count(stalled, "receiving") <= 2 * COUNT
    assert count(stalled, "receiving") == COUNT
