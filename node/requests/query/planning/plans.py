"""The types of planning: a gateway's copy of the index catalog, and the plans that it makes from that (planner.py)."""

from collections.abc import Hashable, Mapping, Sequence
from functools import cached_property
from typing import NamedTuple, TypeAlias

from msgspec import Struct

from ringhold.api.errors import Reason, RingholdError, error_for, format_key
from ringhold.api.limits import MIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import CatalogEntry, GroupCatalog, LocalIndex
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.indexes.conversions import Conversion
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_fields import IndexField, own_path
from ringhold.core.language.indexes.prefix_table import PrefixTable
from ringhold.core.language.values.paths import Path
from ringhold.node.state.reading.assumed_indexes import serving_in
from ringhold.node.state.statemachine.catalog import DROPPING, FAILED, definition_of, records_passed
from ringhold.node.state.statemachine.query_spec import Edges, PageLimits, QuerySpec, RecordTest, Source
from ringhold.node.state.statemachine.stored_names import with_rebuilt_id
from ringhold.node.state.storage.keyspace import NOTHING, entry_range
from ringhold.ring.access import Permissions, Right
from ringhold.ring.topology import Topology, group_of_partition

from ...router.records import is_stale
from ..large_queries import QueryWeight
from .plan_cache import FilterShapes
from .request_filters import filter_identity

PageRequest: TypeAlias = kv_pb2.GetByIndexRequest | kv_pb2.ScanRequest


EDGE_BYTES_MAX = MIB
"""The limit for the bounds of all ranges of a query, which go to each node and into each delete operation."""


class Reading(Struct):
    """Which replicas may answer, and whether all partitions must. A planner ends `is_stale` if replicas disagree."""

    is_stale: bool = False
    allows_partial: bool = False
    weight: QueryWeight | None = None
    """Makes the request wait for a turn if its reads are large. Without it, they never wait and are never stopped."""


def reading_of(request: PageRequest, weight: QueryWeight | None = None) -> Reading:
    """The consistency options of a request. Raises InvalidRequest."""
    return Reading(is_stale(request.consistency), request.allow_partial, weight)


def groups_of(topology: Topology) -> Sequence[int]:
    return range(group_of_partition(0), group_of_partition(topology.partitions))


class KnownIndex(NamedTuple):
    """A declared index. Page tokens are bound to `token_id`, which a rebuild with the same fields does not change.

    It has all its claims in the cluster with `claims_cluster_id`.
    """

    id: int
    token_id: int
    definition: IndexDefinition
    claims_cluster_id: str


class Plan(NamedTuple):
    """The selection of a request as a query, the groups to ask, and the definition of its index if it is declared.

    The query has stored names. `declared` has its declared indexes, by the names in the request.
    """

    spec: QuerySpec
    groups: Sequence[int]
    definition: IndexDefinition | None
    declared: Mapping[str, KnownIndex]

    @property
    def index_name(self) -> str:
        return self.definition.name if self.definition else self.spec.source.index

    @property
    def rebuilds(self) -> int:
        """A number that grows whenever an index of the query is replaced and `identity` stays the same."""
        return sum([each.id - each.token_id for each in self.declared.values()])

    def identity(self) -> list[Edges]:
        """What the page tokens of the query are bound to."""
        spec = self.spec
        ids = [(name.encode(), b"%d" % each.token_id) for name, each in self.declared.items()]
        where = [with_rebuilt_id(edges, 0) for edges in spec.test.where] if ids and spec.test.where else spec.test.where
        tag = [(spec.test.hash_tag,)] if spec.test.hash_tag else []
        return [spec.source.bounds, *where, *spec.source.ranges, *ids, *tag, *filter_identity(spec.test.filter)]


class PlanShape(NamedTuple):
    """The part of a plan that depends on no value of the query: its indexes, and a `spec` without bounds."""

    names: Sequence[str]
    declared: Mapping[str, KnownIndex]
    spec: QuerySpec


class LookupPlan(NamedTuple):
    """The plan of an equality, whose `spec` serves other values once it has their bounds and filter.

    It holds only for this `user` object. A change of permissions makes a new one.
    """

    known: KnownIndex
    plan: Plan
    user: Permissions | None
    hides_keys: bool
    is_covered: bool


class KnownCatalog:
    """The catalog that a partition has sent. The shapes that were planned by it are forgotten with it."""

    def __init__(self, sent: GroupCatalog) -> None:
        self.version = sent.catalog.version
        self.local = serving_in(sent)
        """The indexes by name, with their states in that partition."""
        self.by_name = {name: known_index(each.entry) for name, each in self.local.items()}
        self.lasting = [self.by_name[name] for name, each in self.local.items() if each.state != DROPPING]
        """The indexes that are not being dropped."""
        self.by_prefix = PrefixTable((each.definition.prefix, each) for each in self.lasting)
        self.failed = {each.entry.id: each for each in self.local.values() if each.state == FAILED}
        """The failed indexes by id. Only a later catalog version can repair them."""
        entries = [each for each in sent.catalog.entries if not each.is_dropped]
        self.ids = {each.id for each in entries} | {each.token_id for each in entries if each.token_id}
        """The ids of the indexes that are not dropped, and of those that they have replaced with the same fields."""
        self.request_shapes: dict[bytes, PlanShape] = {}
        self.filter_shapes = FilterShapes()
        self.lookups: dict[Hashable, LookupPlan] = {}

    @cached_property
    def fields_by_path(self) -> Mapping[Path, Sequence[tuple[KnownIndex, IndexField]]]:
        """The fields of the lasting indexes, for each path that one of them reads as a number or in a zone."""
        found: dict[Path, list[tuple[KnownIndex, IndexField]]] = {}
        for index in self.lasting:
            for field in index.definition.fields:
                if not field.is_words:  # it says nothing about the type of a string
                    found.setdefault(own_path(field), []).append((index, field))
        return {
            path: fields
            for path, fields in found.items()
            if any(field.zone or field.conversion is Conversion.NUMBER for _, field in fields)
        }


class Probe(NamedTuple):
    """A query that finds nothing, and only makes some groups compare their catalogs with the gateway's."""

    groups: Sequence[int]
    spec: QuerySpec
    reading: Reading


def known_index(entry: CatalogEntry) -> KnownIndex:
    return KnownIndex(entry.id, entry.token_id or entry.id, definition_of(entry), entry.claims_cluster_id)


def definition_in(declared: Mapping[str, KnownIndex], name: str) -> IndexDefinition | None:
    return declared[name].definition if name in declared else None


def stored_name_in(declared: Mapping[str, KnownIndex], name: str) -> str:
    return declared[name].definition.stored_name if name in declared else name


def assumed_ids(declared: Mapping[str, KnownIndex]) -> dict[str, int]:
    return {each.definition.stored_name: each.id for each in declared.values()}


def probe_of(names: Sequence[str], declared: Mapping[str, KnownIndex]) -> QuerySpec:
    """A query that finds nothing, but makes a partition check what is assumed of these indexes."""
    index, *others = (stored_name_in(declared, name) for name in names)
    where = [entry_range(name, NOTHING) for name in others]
    return QuerySpec(
        source=Source(index=index, bounds=NOTHING, declared=assumed_ids(declared)),
        limits=PageLimits(matches_max=1, bytes_max=1),
        test=RecordTest(where=where),
    )


def not_ready(index: LocalIndex, user: Permissions | None) -> RingholdError:
    """The error for an index that is not ready, with the progress of one partition, which is typical of all.

    The progress would reveal how many records there are, so a user who may not read all keys does not get it.
    """
    state = LocalIndex.State.Name(index.state).removeprefix("STATE_")
    message = f"index {format_key(index.entry.name.encode())} is {state}"
    details = {"index": index.entry.name, "state": state}
    if user is None or user.allows(Right.READ):
        details["percent"] = str(min(100, 100 * records_passed(index) // max(1, index.records_total)))
        message += "" if state == "FAILED" else f" (about {details['percent']}% done)"
    return error_for(Reason.INDEX_NOT_READY, f"{message}; see `ringhold index list`", details)
