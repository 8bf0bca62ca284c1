"""The newest update of each remote member."""

from collections.abc import Iterator, Mapping

from .member import Member, MemberState, MemberUpdate


class MemberTable:
    """Updates by node id, in the order in which the members were added. Merging happens in `Membership`."""

    def __init__(self) -> None:
        self._updates: dict[str, MemberUpdate] = {}
        self._reachable_count = 0

    def __len__(self) -> int:
        return len(self._updates)

    @property
    def updates(self) -> Mapping[str, MemberUpdate]:
        """All updates by node id. Valid until the next change."""
        return self._updates

    @property
    def reachable_count(self) -> int:
        """The number of reachable members. Kept up to date, because each new suspicion needs it."""
        return self._reachable_count

    def update(self, node_id: str) -> MemberUpdate | None:
        return self._updates.get(node_id)

    def member(self, node_id: str) -> Member | None:
        known = self._updates.get(node_id)
        return known.member if known else None

    def members(self) -> Iterator[Member]:
        return (update.member for update in self._updates.values())

    def reachable(self) -> list[Member]:
        """The members that are ALIVE or SUSPECT."""
        return [member for member in self.members() if member.is_reachable]

    def in_state(self, *states: MemberState) -> Iterator[Member]:
        return (member for member in self.members() if member.state in states)

    def put(self, update: MemberUpdate) -> None:
        before = self.member(update.member.node.id)
        self._updates[update.member.node.id] = update
        self._reachable_count += _reachable(update.member) - _reachable(before)

    def remove(self, node_id: str) -> Member | None:
        """Deletes a member and returns it. None if there was none."""
        member = self.member(node_id)
        self._updates.pop(node_id, None)
        self._reachable_count -= _reachable(member)
        return member


def _reachable(member: Member | None) -> int:
    return 1 if member is not None and member.is_reachable else 0
