"""A batch waits for further operations, but only briefly."""

import asyncio

import pytest
from support.virtual_time import virtual_time

from ringhold.node.base.runtime.batching import ITERATIONS_MAX, coalesce


@pytest.mark.parametrize(("iteration_s", "iterations"), [(0.0001, ITERATIONS_MAX), (0.025, 3), (0.1, 1)])
@virtual_time
async def test_long_iterations_end_the_wait(monkeypatch, iteration_s, iterations):
    """Operations arrive in every iteration of a node that lacks CPU, and its writes must not wait for all of them."""
    counts = []

    def count():
        counts.append(len(counts))
        return counts[-1]

    with monkeypatch.context() as patch:
        patch.setattr(asyncio.get_running_loop(), "time", lambda: iteration_s * max(counts, default=0))
        await coalesce(count)
    assert counts[-1] == iterations
