"""Safety properties of the replicas of a group, checked on events that probes report.

Every method returns the violation, or None. The properties are those of Raft (Ongaro, figure 3.2) and P3.
"""

from typing import NamedTuple

from ringhold.node.state.raft.configuration import Configuration


class ElectionSafety:
    """Election safety: at most one leader per group and term."""

    def __init__(self) -> None:
        self._by_term: dict[tuple[int, int], str] = {}

    def elected(self, replica: str, group: int, term: int) -> str | None:
        """A replica has become or still is the leader of the group in this term."""
        first = self._by_term.setdefault((group, term), replica)
        return None if first == replica else f"{first} and {replica} both lead group {group} in term {term}"


class VoteSafety:
    """A replica votes at most once per term, even if its node loses data. A destroyed replica sends nothing."""

    def __init__(self) -> None:
        self._given: dict[tuple[str, int, int, int], str] = {}
        self._newest: dict[tuple[str, int], int] = {}
        self._gone: dict[tuple[str, int], int] = {}

    def message_sent(self, node: str, group: int, number: int) -> str | None:
        """A replica has sent a message. `number` is its replica id."""
        self._newest[node, group] = max(number, self._newest.get((node, group), 0))
        if number <= self._gone.get((node, group), -1):
            return f"replica {number} of group {group} on node {node} sends a message, but it was destroyed"
        return None

    def vote_granted(self, node: str, group: int, number: int, term: int, candidate: str) -> str | None:
        first = self._given.setdefault((node, group, number, term), candidate)
        if first == candidate:
            return None
        return f"replica {number} of group {group} on node {node} votes for {first} and for {candidate} in term {term}"

    def replica_destroyed(self, node: str, group: int, number: int) -> None:
        """A node has reported that it destroyed its replica `number`, which includes all earlier ones."""
        self._gone[node, group] = max(number, self._gone.get((node, group), -1))

    def engine_lost(self, node: str) -> None:
        """A node has lost its engine: none of its earlier replicas may send anything."""
        for (owner, group), number in self._newest.items():
            if owner == node:
                self.replica_destroyed(node, group, number)


class DurableStateSafety:
    """The durable state of a replica survives a restart: its term and vote, and how up to date its log is (5.4.1)."""

    def __init__(self) -> None:
        self._kept: dict[tuple[str, int, int], tuple[int, tuple[int, int]]] = {}
        self._votes: dict[tuple[str, int, int], tuple[int, str]] = {}

    def persisted(self, machine: str, group: int, number: int, term: int, position: tuple[int, int]) -> None:
        """The replica has persisted its term and a log that ends at `position`, a (term, index)."""
        self._kept[machine, group, number] = (term, position)

    def recovered(self, machine: str, group: int, number: int, term: int, position: tuple[int, int]) -> str | None:
        """The replica has been recovered from disk in this state."""
        kept_term, kept = self._kept.get((machine, group, number), (0, (0, 0)))
        if term >= kept_term and position >= kept:
            return None
        return (
            f"replica {number} of group {group} on {machine} restarts in term {term} with a log up to {position}; "
            f"it had term {kept_term} and a log up to {kept}"
        )

    def vote_persisted(self, machine: str, group: int, number: int, term: int, candidate: str) -> None:
        self._votes[machine, group, number] = (term, candidate)

    def vote_recovered(self, machine: str, group: int, number: int, term: int, candidate: str) -> str | None:
        """The replica has been recovered from disk with this vote. `candidate` is empty if it has none."""
        kept_term, kept = self._votes.get((machine, group, number), (0, ""))
        if term != kept_term or kept in ("", candidate):
            return None
        return f"replica {number} of group {group} on {machine} restarts in term {term} without its vote for {kept}"

    def engine_lost(self, machine: str) -> None:
        """The disk was damaged: its replicas must not continue, which `VoteSafety` checks."""
        self._kept = {key: kept for key, kept in self._kept.items() if key[0] != machine}
        self._votes = {key: vote for key, vote in self._votes.items() if key[0] != machine}


class CommittedEntry(NamedTuple):
    """A committed entry. `digest` is a hash of its content."""

    term: int
    digest: int


class LogSafety:
    """State machine safety: one entry per index of a group, and the applied index only grows within a process."""

    def __init__(self) -> None:
        self._committed: dict[tuple[int, int], tuple[CommittedEntry, str]] = {}
        self._applied: dict[tuple[str, int], tuple[object, int]] = {}
        self._states: dict[tuple[int, int], tuple[object, str]] = {}

    def committed(self, replica: str, group: int, index: int, entry: CommittedEntry) -> str | None:
        """A replica has this committed entry at the index."""
        known, first = self._committed.setdefault((group, index), (entry, replica))
        if known == entry:
            return None
        return f"entry {index} of group {group} is {known} for {first} and {entry} for {replica}"

    def state_reached(self, replica: str, group: int, index: int, state: object) -> str | None:
        """The state of a replica at an applied index, whether it was applied or installed."""
        known, first = self._states.setdefault((group, index), (state, replica))
        if known == state:
            return None
        return f"the state of group {group} at index {index} is {known} on {first} and {state} on {replica}"

    def applied(self, replica: str, life: object, group: int, index: int) -> str | None:
        """A replica has applied all entries up to `index` in the given process."""
        last_life, last_index = self._applied.get((replica, group), (life, 0))
        self._applied[replica, group] = (life, index)
        if life == last_life and index < last_index:
            return f"{replica} has applied group {group} up to {index}, but before up to {last_index}"
        return None


class AtMostOnce:
    """A request is applied at most once: at the same index on all replicas."""

    def __init__(self) -> None:
        self._effects: dict[tuple[int, bytes], int] = {}

    def applied(self, group: int, request_id: bytes, index: int) -> str | None:
        """The entry at `index` has applied the request. Replicas and replays report the same index."""
        first = self._effects.setdefault((group, request_id), index)
        if first == index:
            return None
        return f"request {request_id.hex()} was applied in group {group} at {first} and again at {index}"


class ConfigurationSafety:
    """Voters change one at a time or jointly, and only when the last change is committed (Ongaro, 4.1 and 4.3)."""

    def __init__(self) -> None:
        self._committed: dict[int, int] = {}

    def committed(self, group: int, index: int) -> None:
        """A leader has committed the group's log up to `index`."""
        self._committed[group] = max(index, self._committed.get(group, 0))

    def appended(
        self, group: int, before: Configuration, before_index: int, after: Configuration, index: int
    ) -> str | None:
        """A leader has appended the configuration `after` at `index`."""
        fresh = set(after.members.values()) - set(before.members.values())
        if any(member.replica_id != index for member in fresh):
            return f"group {group} has {fresh} since entry {index}, but a replica's id must be the index of its entry"
        if before_index > self._committed.get(group, 0):
            return f"group {group} changes {before} of entry {before_index}, which is not committed, to {after}"
        changed = set(before.voters) ^ set(after.voters)
        learners = set(before.learners) | set(before.voters)
        if before.outgoing:
            overlaps = not changed and not after.outgoing
        elif after.outgoing:
            overlaps = set(after.outgoing) == set(before.voters)
        else:
            overlaps = len(changed) <= 1
        if not overlaps or not set(after.voters) <= learners:
            return f"group {group} changes {before} to {after} in one step"
        return None

    def replica_destroyed(self, replica: str, group: int, index: int) -> str | None:
        """A replica was destroyed because the configuration at `index` does not contain it."""
        if index > self._committed.get(group, 0):
            return f"{replica} destroys its replica of group {group} by entry {index}, which is not committed"
        return None
