"""The clusters of other tests notice a violated invariant, although every call gets its answer."""

import pytest
from model.cluster import client_of
from simulation.world import seams
from simulation.world.patches import patched
from support.simulated_cluster import cluster, put
from support.virtual_time import pass_time, virtual_time

pytestmark = pytest.mark.long

DIVERGED = "the state of group"


def miscounting_once():
    """The first replica that applies an entry during the block has one key more than the others."""
    victims = []

    def make(original):
        def apply(machine, *arguments):
            if not victims and machine._group != 0:
                victims.append(machine)
                machine.state.keys += 1
            return original(machine, *arguments)

        return apply

    return patched(seams.RECORD_STATE_MACHINE_APPLY, make)


async def write_to_cluster(*, miscounts, violates=None):
    async with cluster(violates=violates) as made:
        if miscounts:
            with miscounting_once():
                await put(made.node(0), b"k")
        await pass_time(0.5)


@virtual_time
async def test_a_violation_fails_the_test_of_a_cluster():
    with pytest.raises(AssertionError, match=f"invariants are violated: .*{DIVERGED}"):
        await write_to_cluster(miscounts=True)


@pytest.mark.exhaustive
@virtual_time
async def test_a_test_names_the_violation_that_it_causes():
    await write_to_cluster(miscounts=True, violates=DIVERGED)
    with pytest.raises(AssertionError, match="invariants are violated"):
        await write_to_cluster(miscounts=True, violates="has a lease")
    with pytest.raises(AssertionError, match="no violation matches"):
        await write_to_cluster(miscounts=False, violates=DIVERGED)


@virtual_time
async def test_a_violation_fails_the_test_of_a_client():
    async def write():
        async with client_of(nodes=3) as client:
            with miscounting_once():
                await client.set("k", "v")
            await pass_time(0.5)

    with pytest.raises(AssertionError, match=DIVERGED):
        await write()
