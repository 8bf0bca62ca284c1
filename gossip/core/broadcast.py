"""The queue of member updates that are piggybacked on messages, each a limited number of times.

See SWIM, section 4.1, and docs/internals/network.md, "Gossip".
"""

from dataclasses import dataclass

from .member import MemberUpdate


@dataclass(slots=True)
class _Entry:
    update: MemberUpdate
    transmissions: int
    number: int


class BroadcastQueue:
    """Holds at most one update per member: a new one replaces the old one."""

    def __init__(self) -> None:
        self._entries: dict[str, _Entry] = {}
        self._number = 0

    def __len__(self) -> int:
        return len(self._entries)

    def put(self, update: MemberUpdate) -> None:
        self._number += 1
        self._entries[update.member.node.id] = _Entry(update, 0, self._number)

    def remove(self, node_id: str) -> None:
        self._entries.pop(node_id, None)

    def take(self, count_max: int, transmissions_max: int) -> tuple[MemberUpdate, ...]:
        """The updates for one message: least sent, then newest first. Each leaves after `transmissions_max` of them."""
        if not self._entries:
            return ()
        chosen = sorted(self._entries.values(), key=lambda entry: (entry.transmissions, -entry.number))[:count_max]
        for entry in chosen:
            entry.transmissions += 1
            if entry.transmissions >= transmissions_max:
                del self._entries[entry.update.member.node.id]
        return tuple(entry.update for entry in chosen)
