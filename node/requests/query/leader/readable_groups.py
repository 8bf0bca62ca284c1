"""Decides which groups this node may read for a query, and captures their state for the view that it reads.

A leader may read a group while it holds a lease, or after a majority has confirmed its leadership. For a stale read,
any healthy replica will do. Each of these rules *selects* some groups and *refuses* the others. A selection holds only
until the next await, so the view must be opened before that (P4). See docs/internals/query-execution.md.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TypeAlias

from msgspec import Struct

from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.node.cluster.replication.groups import Groups
from ringhold.node.cluster.replication.pending import NotLeader
from ringhold.node.cluster.replication.replicas import ReplicaSet
from ringhold.node.state.reading.queries import ReadTimes
from ringhold.node.state.statemachine.array_fields import UNKNOWN_FACTS, FieldFacts
from ringhold.node.state.statemachine.catalog import Outline
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.storage.checksums import Damaged

CONFIRM_S_MAX = 0.5
"""If no majority confirms the leader within this time, the group is refused."""


class LeaseMissing(Exception):
    """This node is the leader of these groups but has no lease, so it must confirm its leadership first."""

    def __init__(self, groups: Sequence[int]) -> None:
        super().__init__(f"no lease for groups {groups}")
        self.groups = groups


class SelectedGroups(Struct, frozen=True):
    """The groups that this node reads and those that it refuses. `behind_ms` is the staleness bound of the former."""

    groups: Sequence[int]
    refused: Sequence[int]
    behind_ms: int | None = 0


SelectGroups: TypeAlias = Callable[[Sequence[int]], SelectedGroups]
"""A rule for which groups this node may read: `select_with_lease`, `select_confirmed` or `select_hosted`."""


class ViewedGroups(Struct, frozen=True):
    """The selected groups, and their in-memory state at the moment at which a view was opened."""

    selected: SelectedGroups
    records: Mapping[int, object]
    """The record of each replica, whose identity tells later whether the replica has been replaced."""
    times: ReadTimes
    outlines: Mapping[Outline | None, int]
    """The catalogs of indexes, each with one group that has it."""
    facts: Collection[FieldFacts]
    """The distinct facts among the groups, which usually all agree."""

    @property
    def array_fields(self) -> Collection[frozenset[int] | None]:
        """The indexed fields in which some record has had several values, by the distinct answers. None is unknown."""
        return {each.arrays for each in self.facts}

    def ready_index(self, index_id: int) -> IndexDefinition | None:
        """The definition of an index, if it is ready in all groups."""
        definitions = {outline.ready_definitions.get(index_id) if outline else None for outline in self.outlines}
        return definitions.pop() if len(definitions) == 1 else None


class GroupSelector:
    """The three rules that select groups, and the capture of what they have selected."""

    def __init__(self, *, groups: Groups, replica_set: ReplicaSet, timeout_factor: float) -> None:
        self._groups = groups
        self._replica_set = replica_set
        self._confirm_s_max = CONFIRM_S_MAX * timeout_factor

    def select_with_lease(self, groups: Sequence[int]) -> SelectedGroups:
        """Select the groups with a read lease. Raises LeaseMissing if this node leads one without a lease."""
        selected = self.select_confirmed(frozenset(), groups)
        if unconfirmed := [group for group in selected.refused if self._groups.is_leader(group)]:
            raise LeaseMissing(unconfirmed)
        return selected

    def select_confirmed(self, confirmed: frozenset[int], groups: Sequence[int]) -> SelectedGroups:
        """Select the groups with a read lease, and those that this node still leads after it was `confirmed`."""
        led = self._groups.groups_with_read_lease(groups)
        if len(led) == len(groups):
            return SelectedGroups(led, ())
        others = without(led, groups)
        led += [group for group in others if group in confirmed and self._groups.is_leader(group)]
        return SelectedGroups(led, without(led, groups))

    def select_hosted(self, groups: Sequence[int]) -> SelectedGroups:
        """Select the groups with a healthy replica on this node, for a stale read."""
        behind_ms: dict[int, int | None] = {}
        refused: list[int] = []
        for group in groups:
            try:
                behind_ms[group] = self._groups.behind_ms(group)
            except NotLeader:
                refused.append(group)
        return SelectedGroups(list(behind_ms), refused, max_behind_ms(behind_ms.values()))

    async def confirm_leaders(self, unconfirmed: Sequence[int]) -> frozenset[int]:
        """Return the groups for which a majority has confirmed this leader. Views opened afterwards are up to date."""
        confirmed: list[int] = []

        async def confirm(group: int) -> None:
            with suppress(NotLeader):
                await self._groups.confirm_leadership(group)
                confirmed.append(group)

        with suppress(TimeoutError):  # one group without a majority must not fail the others
            async with asyncio.timeout(self._confirm_s_max):
                await asyncio.gather(*map(confirm, unconfirmed))
        return frozenset(confirmed)

    def capture(self, selected: SelectedGroups) -> ViewedGroups:
        """Capture the groups' state. No await may come between their selection, this call, and opening the view."""
        groups, replica_set = selected.groups, self._replica_set
        machines, engine = replica_set.state_machines, replica_set.engine
        outlines: dict[Outline | None, int] = {}
        facts = set()
        for group in groups:
            outline, known = None, UNKNOWN_FACTS
            if isinstance(machine := machines[group], RecordStateMachine):  # a faulty node may ask for the system group
                try:  # noqa: SIM105 - `suppress` would cost each group of each query
                    outline, known = machine.indexes.outline(engine), machine.indexes.array_fields.facts
                except Damaged:
                    pass  # only index queries report an unreadable catalog
            outlines[outline] = group
            facts.add(known)
        records = {group: replica_set.records[group] for group in groups}
        return ViewedGroups(selected, records, self._groups.read_times(groups), outlines, facts)


def without(some: Sequence[int], groups: Sequence[int]) -> list[int]:
    """The elements of `groups` that are not in `some`.

    >>> without([1, 3], [1, 2, 3, 4])
    [2, 4]
    """
    chosen = set(some)
    return [group for group in groups if group not in chosen]


def max_behind_ms(behind_ms: Iterable[int | None]) -> int | None:
    """The staleness bound of a whole, given those of its parts; None if one of them is unknown.

    >>> max_behind_ms([3, 0, 12]), max_behind_ms([3, None]), max_behind_ms([])
    (12, None, 0)
    """
    furthest = 0
    for age in behind_ms:
        if age is None:
            return None
        furthest = max(furthest, age)
    return furthest
