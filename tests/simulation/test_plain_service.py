"""The mixed workload checks concurrent callers of the original service at one gateway."""

from collections.abc import Sequence

import pytest
from simulation.workloads.mixed_run import MixedRun, run_mixed
from simulation.workloads.swarm import Draw

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Frame
from ringhold.core.wire import coalescing
from ringhold.core.wire.coalesced_pages import CoalescedLookup
from ringhold.node.cluster.peers.request_queue import RequestQueue

pytestmark = pytest.mark.long

SEEDS = range(8)


def healthy(seed: int) -> Draw:
    return Draw.only(seed, "plain_service", faults_s=0)


def test_its_lookups_are_coalesced_and_its_calls_are_packed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the workload would not test them."""
    take_frame, frames, joined = RequestQueue.take_frame, list[Frame](), list[int]()

    def recording(queue: RequestQueue) -> Frame:
        frames.append(take_frame(queue))
        return frames[-1]

    async def script(run: MixedRun) -> None:
        await run.start()
        await run.work_before_faults(6)
        await run.finish()
        joined.extend(each.node.gateway.coalescer.coalesced for each in run.simulator.machines)

    monkeypatch.setattr(RequestQueue, "take_frame", recording)
    assert run_mixed(healthy(0), script).violations == []
    assert sum(joined) > 10
    assert max(len(frame.reads.ids) for frame in frames) > 1
    assert max(len(frame.commands.ids) for frame in frames) > 1


@pytest.mark.exhaustive
def test_it_detects_a_lookup_that_joins_a_query_in_flight(monkeypatch: pytest.MonkeyPatch) -> None:
    """The planted bug leaves a party open after its request was sent."""

    def close(group: coalescing.LookupGroup) -> Sequence[CoalescedLookup]:
        group._included = group.lookups
        group._state.in_flight.add(group)
        if len(group.lookups) == 1:
            group._state.collecting = None
        return group.lookups

    def end(group: coalescing.LookupGroup) -> None:
        if group._state.collecting is group:
            group._state.collecting = None
        group.is_closed = True
        original_end(group)

    original_end = coalescing.LookupGroup.end
    monkeypatch.setattr(coalescing.LookupGroup, "close", close)
    monkeypatch.setattr(coalescing.LookupGroup, "end", end)
    violations = (each for seed in SEEDS for each in run_mixed(healthy(seed)).violations)
    assert "is missing" in next(violations, "")
