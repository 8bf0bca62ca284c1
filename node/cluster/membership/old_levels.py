"""Keeps this release apart from the earlier releases of a cluster whose stored level is below `FEATURE_LEVEL_MIN`.

A node always uses the features of the minimum level. An earlier release uses only those of the stored level, and may
not be able to read the others, so such a cluster is upgraded with a full stop. Four rules see to that:

* A node does not start for the first time while an earlier release runs in its cluster (`running_earlier_releases`).
* It then pins its directory, so that releases below the minimum can't open it again.
* It refuses the streams of earlier releases, which may have been down during that check (network_transport.py).
* It neither joins nor admits them (`lowest_release_for`).

The leader of the system group then raises the stored level to the minimum (cluster_upgrade.py). That needs this
release on all nodes, so serving does not wait for it. See docs/internals/cluster.md, "Feature levels".
"""

import asyncio
from collections.abc import Iterable

from ringhold.gossip.core.wire import WireError, decode
from ringhold.gossip.ports import GossipRequestFailed, GossipTransport
from ringhold.ring.topology import FEATURE_LEVEL_MIN, TOPOLOGY_BYTES_MAX, InvalidTopology, Topology

from .formation import FORMATION_ROUTE, REQUEST_NEWEST, TOPOLOGY_ROUTE, FormationState

REQUEST_TIMEOUT_S = 2.0

WAYS_TO_UPGRADE = (
    "Stop all nodes, copy their data directories, and start all with this release. To avoid that outage, first roll "
    "all nodes to 0.12.0 and run `ringhold cluster upgrade`. See docs/operate/upgrade.md"
)


def lowest_release_for(topology: Topology) -> int:
    """The lowest `feature_level_max` of a node that can run beside this one.

    A release whose highest level is the minimum has its features, but uses them only once the topology says so.
    """
    return topology.feature_level if topology.feature_level >= FEATURE_LEVEL_MIN else FEATURE_LEVEL_MIN + 1


def old_cluster_text(names: Iterable[str]) -> str:
    """Why this node stays away from a cluster in which the named nodes run an earlier release."""
    return (
        f"the cluster's feature level is below {FEATURE_LEVEL_MIN}, so this release can't run beside the earlier one "
        f"on {', '.join(sorted(names))}. {WAYS_TO_UPGRADE}"
    )


async def running_earlier_releases(
    cluster_id: str, addresses: Iterable[str], transport: GossipTransport, timeout_s: float
) -> set[str]:
    """The names of the members at these HTTP addresses that this node can't run beside. Silent ones don't count."""

    async def state_at(address: str) -> FormationState | None:
        try:
            return decode(await transport.request(address, FORMATION_ROUTE, b"", timeout_s), FormationState)
        except GossipRequestFailed, WireError:
            return None

    async def has_minimum(address: str) -> bool:
        try:
            answer = await transport.request(
                address, TOPOLOGY_ROUTE, REQUEST_NEWEST, timeout_s, answer_bytes_max=TOPOLOGY_BYTES_MAX
            )
            return Topology.from_json(answer).feature_level >= FEATURE_LEVEL_MIN
        except GossipRequestFailed, InvalidTopology:
            return False

    asked = list(dict.fromkeys(addresses))
    answers = zip(asked, await asyncio.gather(*map(state_at, asked)), strict=True)
    members = {address: state for address, state in answers if state and state.cluster_id == cluster_id}
    earlier = {state.node.name for state in members.values() if state.feature_level_max <= FEATURE_LEVEL_MIN}
    # The level may have been raised without this node, if it was removed or its directory is an old copy.
    if earlier and await has_minimum(max(members, key=lambda address: members[address].epoch)):
        return set()
    return earlier
