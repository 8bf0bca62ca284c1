"""The queue of claims that are verified before they are merged.

A *claim* is an update that nobody but the member itself can confirm: a process that has never answered this node, a new
address, or that a running member has left. See docs/internals/network.md, "Gossip".
"""

from collections.abc import Iterator

from .member import MemberUpdate

CLAIMS_MAX = 4_096
"""Claims that wait. With further ones, the oldest are dropped; they arrive again with the next push-pull."""

VERIFICATIONS_MAX = 16
"""Claims that are verified at the same time. Raising it accepts many new members faster, but leaves fewer of
`requests_in_flight_max` to probes."""


class ClaimQueue:
    """At most one claim for each node id and address to ask. A new one replaces the old one.

    The newest claims are verified first, so that a node can join soon after someone has sent thousands of false ones.
    """

    def __init__(self) -> None:
        self._waiting: dict[tuple[str, str], MemberUpdate] = {}
        self._running: dict[tuple[str, str], None] = {}

    def put(self, claim: MemberUpdate, address: str) -> None:
        """Adds a claim that the node at `address` can confirm."""
        key = claim.member.node.id, address
        self._waiting.pop(key, None)
        if len(self._waiting) >= CLAIMS_MAX:
            del self._waiting[next(iter(self._waiting))]
        self._waiting[key] = claim

    def take(self) -> Iterator[tuple[str, MemberUpdate]]:
        """The claims to verify now, each with the address to ask. `finish` must follow for each."""
        if not self._waiting or len(self._running) >= VERIFICATIONS_MAX:
            return
        for key in [key for key in reversed(self._waiting) if key not in self._running]:
            self._running[key] = None
            yield key[1], self._waiting.pop(key)
            if len(self._running) >= VERIFICATIONS_MAX:
                return

    def finish(self, claim: MemberUpdate, address: str) -> None:
        """The verification has ended. Another claim with the same key can be taken."""
        self._running.pop((claim.member.node.id, address), None)
