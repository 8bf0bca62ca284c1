"""The applied configuration of a replica, and the later ones in its log. The newest is valid (section 4.1)."""

from collections.abc import Sequence
from math import inf

from .configuration import Configuration


class ConfigurationLog:
    """Configurations with the index of their entries, oldest first. The first is applied; the others may be undone."""

    def __init__(self, recovered: Sequence[tuple[int, Configuration]]) -> None:
        self._entries = list(recovered)
        self.newest_index, self.newest = self._entries[-1]

    @property
    def applied(self) -> tuple[int, Configuration]:
        return self._entries[0]

    @property
    def all(self) -> Sequence[Configuration]:
        """Every configuration that may turn out to be valid."""
        return [each for _, each in self._entries]

    def at(self, index: int) -> Configuration:
        """The configuration that is valid after the entry `index`; the applied one if that is later."""
        return next((each for at, each in reversed(self._entries) if at <= index), self._entries[0][1])

    def may_have_member(self, node_id: str, replica_id: int) -> bool:
        """False if this replica of the node was removed from the group, or never existed.

        Raft accepts a leader that is in no known configuration, because a later one may add it (section 4.1). But the
        id of a replica is the index of the entry that added it. So the applied configuration, which is committed,
        contains every member with an id up to its index. A new replica has no configuration yet.
        """
        index, applied = self._entries[0]
        return replica_id > index or applied.replica_ids.get(node_id) == replica_id or not applied.voters

    def append(self, index: int, configuration: Configuration) -> None:
        self._entries.append((index, configuration))
        self.newest_index, self.newest = index, configuration

    def truncate(self, index: int) -> None:
        """Removes the configurations of the entries from `index` on, so that the previous one is valid again."""
        while self._entries[-1][0] >= index:
            self._entries.pop()
        self.newest_index, self.newest = self._entries[-1]

    def apply(self, index: int) -> None:
        """Removes configurations that were replaced by an entry up to `index`, which is applied."""
        while len(self._entries) > 1 and self._entries[1][0] <= index:
            del self._entries[0]

    def restore(self, index: int, configuration: Configuration, *, keeps_later: bool) -> None:
        """Starts from the configuration of a snapshot. Later ones remain if their entries are still in the log."""
        kept_after = index if keeps_later else inf
        self._entries = [(index, configuration), *(each for each in self._entries if each[0] > kept_after)]
        self.newest_index, self.newest = self._entries[-1]
