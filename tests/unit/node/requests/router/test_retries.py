"""The policy of retries: the timeout of an attempt, and the pauses between attempts."""

from random import Random

from support.virtual_time import virtual_time

from ringhold.node.base.runtime.clock import LoopClock
from ringhold.node.requests.router.retries import RetryConfig, RetryPolicy

CONFIG = RetryConfig(attempt_s_max=1.0, backoff_s_min=0.01, backoff_s_max=0.25)


@virtual_time
async def test_pauses_grow_up_to_a_limit() -> None:
    """The longest of many pauses is close to its bound, which doubles with each failure."""
    clock = LoopClock()
    policy = RetryPolicy(config=CONFIG, clock=clock, rng=Random(1))
    for failures, bound_s in ((0, 0.01), (1, 0.02), (4, 0.16), (5, 0.25), (1_000, 0.25)):
        pauses = []
        for _ in range(100):
            began = clock.now()
            assert await policy.pause(failures, began + 10)
            pauses.append(clock.now() - began)
        assert 0.9 * bound_s < max(pauses) <= bound_s + 1e-6, failures


@virtual_time
async def test_there_is_neither_a_pause_nor_a_long_attempt_after_the_deadline() -> None:
    """An attempt ends at the deadline at the latest."""
    clock = LoopClock()
    policy = RetryPolicy(config=CONFIG, clock=clock, rng=Random(1))
    began = clock.now()
    assert not await policy.pause(0, began)
    assert clock.now() == began
    assert policy.timeout_s(began + 10) == 1.0
    assert 0 < policy.timeout_s(began - 10) <= 0.001


@virtual_time
async def test_an_attempt_may_take_longer_after_others_without_an_answer() -> None:
    """A leader that is overloaded gets time to answer."""
    policy = RetryPolicy(config=CONFIG, clock=LoopClock(), rng=Random(1))
    deadline = LoopClock().now() + 10
    assert [policy.timeout_s(deadline, unanswered) for unanswered in (0, 1, 2, 3, 9_999)] == [1, 2, 4, 8, 10]
