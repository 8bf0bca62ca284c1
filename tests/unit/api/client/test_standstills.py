"""Calls that wake after their deadline. tests/cluster/local/test_local_conditions.py lets real processes sleep."""

from random import Random

import pytest

from ringhold.api.client._core.calls import STANDSTILLS_MAX, AttemptFailed, Fail, SendRequest, SleepEnded
from ringhold.api.client._core.client_core import ClientCore
from ringhold.api.errors import Reason, error_for


@pytest.mark.parametrize(
    ("is_local", "step_s", "steps"), [(True, 25.0, 1 + STANDSTILLS_MAX), (True, 10.1, 1), (False, 25.0, 1)]
)
def test_only_a_local_call_that_stood_still_gets_more_time(is_local: bool, step_s: float, steps: int) -> None:
    """It still ends if the process is always late."""
    core = ClientCore(endpoints="127.0.0.1:1", timeout=10, config=None, rng=Random(0))
    core.routing.is_local = is_local
    call = core.get("k", None)
    effect = call.start(0.0)
    for step in range(1, steps + 1):
        assert not isinstance(effect, Fail)
        event = AttemptFailed(error_for(Reason.NO_ANSWER, "")) if isinstance(effect, SendRequest) else SleepEnded()
        effect = call.handle(event, step * step_s)
    assert isinstance(effect, Fail)
