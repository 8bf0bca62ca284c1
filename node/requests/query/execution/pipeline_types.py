"""The inputs and results of the query pipeline (pipeline.py), which are the same for all kinds of requests."""

from collections.abc import Mapping, Sequence
from types import MappingProxyType

from msgspec import Struct

from ringhold.api.errors import InvalidRequest, Reason
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.wire.hash_tags import has_hash_tag, tag_of
from ringhold.core.wire.merge import NodeMatches, Page
from ringhold.core.wire.page_token import query_checksum
from ringhold.node.state.reading.pair_counts import IndexCount
from ringhold.ring.access import Permissions, Right
from ringhold.ring.topology import Topology

from ..planning.criteria_planning import QueryPlan
from ..planning.plans import Plan, Reading
from .scatter_gather import GatheredPage

PAGE_ITEMS_DEFAULT = 100
NO_PAGE = Page([], False, None)


class QuerySelection(Struct, frozen=True):
    """The records that a request selects, across all of its pages. `plan.spec` finds them."""

    plan: Plan
    has_tag: bool = False
    """All matches have the same hash tag, and so are in one partition."""
    hides_keys: bool = False
    """The index also has keys that the user may not read. Neither the ends of pages nor their number may show them."""
    claimed_by: Sequence[str] = ()
    """The `claim_names`, if one claim can answer alone."""
    criteria_prefix: bytes | None = None
    """Set if this prefix, the hash tag and the filter alone decide. Otherwise a match needs its index entries."""
    claim_names: Sequence[str] = ()
    """If the index has claims: the names of the indexes in the query, the unique one first."""

    @property
    def key_prefix(self) -> bytes:
        """A prefix that all matching keys have."""
        return self.criteria_prefix or (self.plan.definition.prefix if self.plan.definition else b"")


def by_criteria(criteria: queries_pb2.Criteria, planned: QueryPlan) -> QuerySelection:
    return QuerySelection(
        planned.plan, tag_of(criteria) is not None, planned.hides_keys, criteria_prefix=criteria.prefix
    )


def is_selected_key(criteria: queries_pb2.Criteria, key: bytes) -> bool:
    return key.startswith(criteria.prefix) and (not criteria.hash_tag or has_hash_tag(key, criteria.hash_tag))


class QueryContext(Struct, frozen=True):
    """Who asks for a page, and how. Unless `leaders_asked` is 0, the client merges that many partial results."""

    topology: Topology
    deadline: float
    user: Permissions | None
    reading: Reading
    leaders_asked: int = 0
    explains: bool = False

    @property
    def sees_all(self) -> bool:
        return self.user is None or self.user.allows(Right.READ)


class QueryResult(Struct):
    """A page of matches, or of a count. `gathered` is set if partitions were asked through the gateway."""

    page: Page = NO_PAGE
    examined: int = 0
    gathered: GatheredPage | None = None
    partial_header: kv_pb2.PageShare | None = None
    """The description of a partial result. Many pages may use the same object, so do not modify it."""
    explanation: kv_pb2.QueryExplanation | None = None
    count: int = 0
    values: Mapping[bytes, int] = MappingProxyType({})
    indexes: Sequence[IndexCount] = ()
    count_token: bytes = b""
    sorted_parts: Sequence[NodeMatches] = ()
    """The answers of a sort, for its warnings."""
    is_inexact: bool = False
    """A record can move across the position at which this page of a count begins or ends."""

    def add_work(self, earlier: "QueryResult | None") -> None:
        """Add the work of an earlier read for the same page."""
        if earlier is None:
            return
        self.examined += earlier.examined
        if self.explanation is not None and earlier.explanation is not None:
            self.explanation.nodes.extend(earlier.explanation.nodes)
            self.explanation.gather_ms += earlier.explanation.gather_ms
            self.explanation.merge_ms += earlier.explanation.merge_ms

    @property
    def answers(self) -> Sequence[NodeMatches]:
        return self.gathered.answers if self.gathered else ()

    @property
    def is_narrowed(self) -> bool:
        """Whether all leaders have narrowed the query's ranges (leader/narrowing.py)."""
        return bool(self.answers) and all(each.is_narrowed for each in self.answers)


def plan_checksum(plan: Plan, kind: str, *more: bytes, descending: bool = False) -> bytes:
    """Binds page tokens to a plan, and to the `kind` of their use. Released tokens fix what goes into it."""
    return query_checksum(plan.index_name, kind, *plan.identity(), more, descending=descending)


def has_claims(plan: Plan, topology: Topology) -> bool:
    """Whether a whole value of the plan's index can be looked up."""
    definition = plan.definition
    return definition is not None and plan.declared[definition.name].claims_cluster_id == topology.cluster_id


def page_limit(asked: int, limits: Limits) -> int:
    """The number of items in a page, if `asked` were requested; 0 means the default. Raises InvalidRequest."""
    items_max = limits.page_items_max
    if asked > items_max:
        message = f"a page has at most {items_max} items, {asked} were requested"
        raise InvalidRequest(Reason.PAGE_LIMIT_TOO_LARGE, message, {"limit": str(items_max), "asked": str(asked)})
    return asked or min(PAGE_ITEMS_DEFAULT, items_max)
