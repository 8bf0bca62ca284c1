"""Plans a query by the *catalog* of indexes that this gateway last saw, and again if a partition has another one.

Each partition checks what was assumed, so a page never mixes partitions that disagree, and the cache needs no expiry.
See docs/internals/query-execution.md.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol, TypeVar

from ringhold.api.errors import Reason, RingholdError, error_for
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupCatalog
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.node.state.reading.assumed_indexes import CatalogDiffers
from ringhold.node.state.statemachine.query_spec import QuerySpec
from ringhold.ring.access import Permissions, Right
from ringhold.ring.topology import Topology

from .criteria_planning import NO_PREFERENCES, CriteriaPlanning, Preferences, QueryPlan
from .named_index_planning import DeclarationPlanning, PagePlanning, SelectionPlanning
from .plans import KnownCatalog, Plan, Probe, Reading

Answer = TypeVar("Answer")
Planned_co = TypeVar("Planned_co", covariant=True)

PLANS_MAX = 48
"""The most plans for one call. Each further one follows a catalog change, or leaves out one more index."""

NO_PERMISSIONS = Permissions("", {Right.READ: ()})


class Planning(Protocol[Planned_co]):
    """Makes the plans of one call."""

    async def plan(self, catalog: KnownCatalog) -> Planned_co:
        """Make a plan from a catalog. Raises RingholdError if that catalog can't serve the call."""

    def probe_for(self, error: RingholdError) -> Probe | None:
        """What to ask before the call fails, if the error may only be due to an outdated catalog."""

    def learn(self, sent: KnownCatalog, newest: KnownCatalog, /) -> KnownCatalog:
        """Take the catalog that a partition has `sent`; return the one for the next plan. Raises INDEX_NOT_READY."""


class PartitionReader(Protocol):
    """What the planner needs to send a `Probe`."""

    @property
    def limits(self) -> Limits: ...

    def gather(self, groups: Sequence[int], spec: QuerySpec, reading: Reading, deadline: float, /) -> Awaitable[object]:
        """Query the groups. Raises CatalogDiffers if a partition disagrees with what the query assumes."""


class Planner:
    """Plans the queries of one gateway, and caches the newest catalog that it has seen.

    A call gets its `Plans`. Or it passes an `answer` to a `run` method, which calls that with one plan after another
    until it no longer raises CatalogDiffers. Both raise InvalidRequest and INDEX_NOT_READY.
    """

    def __init__(self, scatter_gather: PartitionReader) -> None:
        self.reader = scatter_gather
        self.catalog = KnownCatalog(GroupCatalog())

    def for_page(
        self, request: kv_pb2.GetByIndexRequest, topology: Topology, deadline: float, user: Permissions | None = None
    ) -> "Plans[Plan]":
        """The plans for a page of GetByIndex, which names its indexes."""
        planning = PagePlanning(request=request, topology=topology, limits=self.reader.limits, user=user)
        return Plans(planner=self, planning=planning, deadline=deadline)

    def for_criteria(
        self,
        criteria: queries_pb2.Criteria,
        topology: Topology,
        deadline: float,
        user: Permissions | None,
        preferences: Preferences = NO_PREFERENCES,
    ) -> "Plans[QueryPlan]":
        """The plans for a query that leaves the index to the gateway. The user may read all keys with its prefix."""
        planning = CriteriaPlanning(
            criteria=criteria, topology=topology, limits=self.reader.limits, user=user, preferences=preferences
        )
        return Plans(planner=self, planning=planning, deadline=deadline)

    def run_selection(
        self,
        request: kv_pb2.GetByIndexRequest,
        topology: Topology,
        deadline: float,
        answer: Callable[[Plan], Awaitable[Answer]],
        user: Permissions | None,
    ) -> Awaitable[Answer]:
        """Plan and answer what a GetByIndex selects, ignoring its token, `explain`, consistency and `allow_partial`."""
        planning = SelectionPlanning(request=request, topology=topology, limits=self.reader.limits, user=user)
        return Plans(planner=self, planning=planning, deadline=deadline).until_agreed(answer)

    def run_criteria(
        self,
        criteria: queries_pb2.Criteria,
        topology: Topology,
        deadline: float,
        user: Permissions | None,
        answer: Callable[[QueryPlan], Awaitable[Answer]],
        *,
        preferences: Preferences = NO_PREFERENCES,
    ) -> Awaitable[Answer]:
        """Plan and answer a query with criteria."""
        return self.for_criteria(criteria, topology, deadline, user, preferences).until_agreed(answer)

    async def declaration(self, name: str, topology: Topology, deadline: float) -> tuple[int, IndexDefinition] | None:
        """The id and the definition of an index in all partitions; None if it is not declared."""

        async def confirm(plan: Plan) -> tuple[int, IndexDefinition] | None:
            await self.reader.gather(plan.groups, plan.spec, Reading(), deadline)
            return None if plan.definition is None else (plan.declared[name].id, plan.definition)

        planning = DeclarationPlanning(name=name, topology=topology, limits=self.reader.limits, user=NO_PERMISSIONS)
        return await Plans(planner=self, planning=planning, deadline=deadline).until_agreed(confirm)


class Plans[Planned]:
    """The plans of one call. It reads by the `next` plan, and calls `revise` with the error if either step fails."""

    def __init__(self, *, planner: Planner, planning: Planning[Planned], deadline: float) -> None:
        self._planner = planner
        self._planning = planning
        self._deadline = deadline
        self._catalog = planner.catalog
        self._count = 1

    def next(self) -> Awaitable[Planned]:
        """Raises RingholdError if the catalog can't serve the call."""
        return self._planning.plan(self._catalog)

    async def revise(self, error: CatalogDiffers | RingholdError) -> None:
        """Return if a partition has another catalog, so that a new plan may succeed. Otherwise raise the error."""
        planner = self._planner
        try:
            if isinstance(error, RingholdError) and (probe := self._planning.probe_for(error)) is not None:
                await planner.reader.gather(probe.groups, probe.spec, probe.reading, self._deadline)
            raise error
        except CatalogDiffers as differs:
            sent = KnownCatalog(differs.catalog)
        finally:
            del error  # its traceback has this frame, and the cycle would keep the call's records in memory
        if sent.version >= planner.catalog.version:
            planner.catalog = sent
        self._catalog = self._planning.learn(sent, planner.catalog)
        self._count += 1
        if self._count > PLANS_MAX:
            raise error_for(Reason.INDEX_NOT_READY, "the indexes of the query keep changing")

    async def until_agreed(self, answer: Callable[[Planned], Awaitable[Answer]]) -> Answer:
        """Return the `answer` to the first plan that all partitions agree with."""
        while True:
            try:
                return await answer(await self.next())
            except (CatalogDiffers, RingholdError) as error:
                await self.revise(error)
