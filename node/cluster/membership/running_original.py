"""Keeps the copy of a data directory from displacing the node that it was copied from.

Peers accept any process of a node whose engine is newer than the one that they know, and a rebuilt engine always is.
So before a node with a rebuilt engine and no replicas announces itself, it looks for a running process with its id. It
asks its seeds and the members that it remembers who they are, and where their topology has this node.

Only an answer stops the node. One that has really lost its engine gets none, and continues within `SEARCH_S_MAX`.
See docs/internals/network.md, "Old and copied disks".
"""

import asyncio
from collections.abc import Iterable
from contextlib import suppress

from ringhold.gossip.core.wire import WireError, decode
from ringhold.gossip.ports import GossipRequestFailed, GossipTransport
from ringhold.ring.topology import TOPOLOGY_BYTES_MAX, InvalidTopology, Topology

from .formation import FORMATION_ROUTE, REQUEST_NEWEST, TOPOLOGY_ROUTE, FormationState

SEARCH_S_MAX = 2.0
"""Higher: a node without its engine rejoins later if an address drops packets. Lower: a slow original is missed."""

CONTACTS_MAX = 32
TOPOLOGIES_MAX = 3
"""How many members are asked for their topology. One is enough unless it is outdated, and a topology can be large."""


class OriginalSearch:
    """One search for another process of the node `node_id`.

    This process must not serve its HTTP port yet, so that every answer is from another one. `own_address` is an address
    that can only lead to this process, and is not asked; it may be empty.
    """

    def __init__(self, *, node_id: str, own_address: str, transport: GossipTransport) -> None:
        self._node_id = node_id
        self._transport = transport
        self._asked = {own_address}
        self._topologies_left = TOPOLOGIES_MAX

    async def run(self, contacts: Iterable[str]) -> str | None:
        """The HTTP address at which another process of this node answers; None if none does in time."""
        addresses = list(dict.fromkeys(contacts))[:CONTACTS_MAX]
        found = None
        with suppress(TimeoutError):
            async with asyncio.timeout(SEARCH_S_MAX), asyncio.TaskGroup() as tasks:
                searches = [tasks.create_task(self._search_from(address)) for address in addresses]
                for search in asyncio.as_completed(searches):
                    if found := await search:
                        break
                for task in searches:
                    task.cancel()
        return found

    async def _search_from(self, address: str) -> str | None:
        """Ask who is at `address`. If it is another member, continue where that has this node."""
        if address in self._asked:
            return None
        self._asked.add(address)
        try:
            state = decode(await self._transport.request(address, FORMATION_ROUTE, b"", SEARCH_S_MAX), FormationState)
            if state.node.id == self._node_id:
                return address
            known_address = await self._address_known_to(address) if state.cluster_id else None
        except GossipRequestFailed, WireError, InvalidTopology:  # no evidence; the bootstrap reports such failures
            return None
        return await self._search_from(known_address) if known_address else None

    async def _address_known_to(self, member_address: str) -> str | None:
        if not self._topologies_left:
            return None
        self._topologies_left -= 1
        answer = await self._transport.request(
            member_address, TOPOLOGY_ROUTE, REQUEST_NEWEST, SEARCH_S_MAX, answer_bytes_max=TOPOLOGY_BYTES_MAX
        )
        node = Topology.from_json(answer).node(self._node_id)
        return node.http_address if node else None


def copy_text(original_address: str) -> str:
    """Why a node does not start if the search has found its original."""
    return (
        f"another process with this node's identity is running at {original_address}, and this one has no replicas: "
        "its data directory is a copy. Leave it stopped, unless it should replace the other process; then stop that "
        "first. To add a node, start it with an empty data directory. For a staging cluster, see "
        "docs/operate/backup.md#make-a-staging-copy"
    )
