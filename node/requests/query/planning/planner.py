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
from .plans import KnownCatalog, KnownIndex, Plan, Probe, Reading

Answer = TypeVar("Answer")
Planned = TypeVar("Planned")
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

    Its methods return the answer to a plan that all partitions agree with: `answer` is called again with another plan
    if it raises CatalogDiffers. They raise InvalidRequest, INDEX_NOT_READY, and as `answer`.
    """

    def __init__(self, scatter_gather: PartitionReader) -> None:
        self._scatter_gather = scatter_gather
        self.catalog = KnownCatalog(GroupCatalog())

    def run(
        self,
        request: kv_pb2.GetByIndexRequest,
        topology: Topology,
        deadline: float,
        answer: Callable[[Plan], Awaitable[Answer]],
        user: Permissions | None = None,
    ) -> Awaitable[Answer]:
        """Plan and answer a page of GetByIndex, which names its indexes."""
        planning = PagePlanning(request=request, topology=topology, limits=self._scatter_gather.limits, user=user)
        return self._until_agreed(planning, answer, deadline)

    def run_selection(
        self,
        request: kv_pb2.GetByIndexRequest,
        topology: Topology,
        deadline: float,
        answer: Callable[[Plan], Awaitable[Answer]],
        user: Permissions | None,
    ) -> Awaitable[Answer]:
        """Plan and answer what a GetByIndex selects, ignoring its token, `explain`, consistency and `allow_partial`."""
        planning = SelectionPlanning(request=request, topology=topology, limits=self._scatter_gather.limits, user=user)
        return self._until_agreed(planning, answer, deadline)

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
        """Plan and answer a query that leaves the index to the gateway. The user may read all keys with its prefix."""
        planning = CriteriaPlanning(
            criteria=criteria, topology=topology, limits=self._scatter_gather.limits, user=user, preferences=preferences
        )
        return self._until_agreed(planning, answer, deadline)

    def indexes_on(self, prefix: bytes) -> Sequence[KnownIndex]:
        """The indexes that have all keys with a prefix, in the newest catalog that this gateway has seen."""
        return self.catalog.by_prefix.on_key(prefix)

    async def declaration(self, name: str, topology: Topology, deadline: float) -> tuple[int, IndexDefinition] | None:
        """The id and the definition of an index in all partitions; None if it is not declared."""

        async def confirm(plan: Plan) -> tuple[int, IndexDefinition] | None:
            await self._scatter_gather.gather(plan.groups, plan.spec, Reading(), deadline)
            return None if plan.definition is None else (plan.declared[name].id, plan.definition)

        planning = DeclarationPlanning(
            name=name, topology=topology, limits=self._scatter_gather.limits, user=NO_PERMISSIONS
        )
        return await self._until_agreed(planning, confirm, deadline)

    async def _until_agreed(
        self, planning: Planning[Planned], answer: Callable[[Planned], Awaitable[Answer]], deadline: float
    ) -> Answer:
        catalog = self.catalog
        for _ in range(PLANS_MAX):
            try:
                try:
                    return await answer(await planning.plan(catalog))
                except RingholdError as error:
                    if (probe := planning.probe_for(error)) is not None:  # it may raise CatalogDiffers instead
                        await self._scatter_gather.gather(probe.groups, probe.spec, probe.reading, deadline)
                    raise
            except CatalogDiffers as differs:
                sent = KnownCatalog(differs.catalog)
            if sent.version >= self.catalog.version:
                self.catalog = sent
            catalog = planning.learn(sent, self.catalog)
        raise error_for(Reason.INDEX_NOT_READY, "the indexes of the query keep changing")
