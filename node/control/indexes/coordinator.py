"""Brings the catalog of the system group to all partitions, and removes the definitions that all of them have dropped.

The leader of the system group does this until nothing is left to do. Each step is a compare-and-set or idempotent, so
gateways may do the same at any time. It also tells all partitions when a build has failed in one of them, and
replaces an index by its successor when that is ready in all of them.
"""

from collections.abc import Collection, Container, Iterable, Sequence

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Catalog, CatalogEntry
from ringhold.ring.topology import SYSTEM_GROUP

from ...cluster.replication.groups import Groups
from ...context import NodeContext
from ...state.statemachine.catalog import (
    BUILDING,
    DROPPED,
    DROPPING,
    FAILED,
    MAINTAINED,
    NAME_TAKEN,
    CatalogCopy,
    Outline,
)
from .catalogs import Catalogs
from .successors import complete_successors, switch_to

ROUND_S_MAX = 5.0
INTERVAL_S = 1.0
SETTLED_INTERVAL_S = 30.0
"""While there are definitions, partitions are still checked, because `ringhold recover` may have set one back."""


class CatalogCoordinator:
    """Spreads the catalog. Its task runs only on the system group's leader, and only if an index was ever declared."""

    def __init__(self, *, context: NodeContext, groups: Groups, catalogs: Catalogs) -> None:
        self._context = context
        self._groups = groups
        self._catalogs = catalogs
        self._is_running = False

    @property
    def partitions(self) -> list[int]:
        return [group for group in self._context.topology_store.topology.groups if group != SYSTEM_GROUP]

    def wake(self) -> None:
        """Start the task if needed, after the leader or the state of the system group has changed."""
        if not self._is_running and self._catalogs_adopted():
            self._is_running = True
            self._context.supervisor.spawn("catalog_coordinator", self._run())

    def _catalogs_adopted(self) -> int:
        """The number of catalogs that the system group has adopted; 0 unless this node leads it."""
        groups = self._groups
        return groups.state_machine(SYSTEM_GROUP).state.catalogs_adopted if groups.is_leader(SYSTEM_GROUP) else 0

    async def _run(self) -> None:
        clock, checked, due_at = self._context.clock, 0, 0.0
        while adopted := self._catalogs_adopted():
            if adopted != checked or clock.now() >= due_at:
                checked = 0
                try:
                    catalog, copies = await self.reconcile(clock.now() + ROUND_S_MAX)
                except RingholdError as error:
                    self._context.warn("catalog_not_spread", reason=error.message)
                    await clock.sleep(ROUND_S_MAX)
                else:
                    if all(copy.outline.unfinished is None for copy in copies):
                        checked, due_at = adopted, clock.now() + SETTLED_INTERVAL_S
                        if not catalog.entries and adopted == self._catalogs_adopted():
                            break
            await clock.sleep(INTERVAL_S)
        self._is_running = False

    async def replace(self, before: Catalog, entries: Iterable[CatalogEntry], deadline: float) -> bool:
        """Give the system group the next version of a catalog. False if it has another one now."""
        after = Catalog(version=before.version + 1, entries=entries)
        found = await self._catalogs.offer([SYSTEM_GROUP], after, deadline, before.version)
        return found[SYSTEM_GROUP].stored.catalog == after

    async def reconcile(self, deadline: float) -> tuple[Catalog, Sequence[CatalogCopy]]:
        """Return the catalog and the copy of each partition, once all have it. Raises RingholdError."""
        catalogs = self._catalogs
        while True:
            copies = await catalogs.read(self.partitions, deadline)
            catalog = await catalogs.read_system(deadline)
            newest = max((copy.stored.catalog for copy in copies.values()), key=lambda each: each.version)
            if newest.version > catalog.version:  # it was read earlier, so the system group has been set back
                await catalogs.offer([SYSTEM_GROUP], newest, deadline, catalog.version)
                continue
            behind = {each for each in outlines_of(copies.values()) if is_behind(each, catalog)}
            copies |= await catalogs.offer([it for it in copies if copies[it].outline in behind], catalog, deadline)
            outlines = outlines_of(copies.values())
            left = ids_in(outlines, (*MAINTAINED, NAME_TAKEN, DROPPING))
            kept = [entry for entry in catalog.entries if not entry.is_dropped or entry.id in left]
            failed = newly_failed(kept, outlines)
            complete = complete_successors(catalog, outlines)
            if len(kept) == len(catalog.entries) and not failed and not complete:
                return catalog, list(copies.values())
            for entry in failed:
                entry.has_failed = True
            for entry in complete:
                switch_to(entry, catalog)
            if await self.replace(catalog, kept, deadline):
                for entry in complete:
                    self._context.log("index_rebuilt", index=entry.name)


def outlines_of(copies: Iterable[CatalogCopy]) -> list[Outline]:
    """The distinct outlines of the partitions' catalogs, which are few."""
    return list({copy.outline: None for copy in copies})


def ids_in(outlines: Iterable[Outline], states: Container[int]) -> set[int]:
    """The indexes that have one of the states in any partition."""
    return set().union(*[outline.ids_in(states) for outline in outlines])


def newly_failed(entries: Iterable[CatalogEntry], outlines: Collection[Outline]) -> list[CatalogEntry]:
    """The indexes whose build has failed, although the catalog does not say so yet.

    The build ends in all partitions first, so that it reports all records that must be corrected.
    """
    failed = ids_in(outlines, (FAILED, NAME_TAKEN)) - ids_in(outlines, (BUILDING,))
    return [entry for entry in entries if entry.id in failed and not entry.has_failed and not entry.is_dropped]


def is_behind(outline: Outline, catalog: Catalog) -> bool:
    """Whether a partition has another catalog, or has finished dropping an index that is no longer in it."""
    dropped = outline.ids_in((DROPPED,))
    return outline.stored.catalog != catalog or bool(dropped and dropped - {entry.id for entry in catalog.entries})
