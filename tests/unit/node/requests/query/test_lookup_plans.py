"""The cached plan of an equality is the one that planning anew would give (P19)."""

from dataclasses import replace
from uuid import UUID

import pytest
from support.stopped_nodes import known_topology
from support.virtual_time import virtual_time

from ringhold import RingholdError
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupCatalog, LocalIndex
from ringhold.api.proto.ringhold.v1.queries_pb2 import Criteria
from ringhold.core.language.filters.parsing import filter_text
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.slicing import finished
from ringhold.node.requests.query.planning import criteria_planning
from ringhold.node.requests.query.planning.covered_filters import is_covered
from ringhold.node.requests.query.planning.criteria_planning import NO_PREFERENCES, CriteriaPlanning
from ringhold.node.requests.query.planning.plans import KnownCatalog
from ringhold.node.state.statemachine.catalog import READY, entry_of
from ringhold.ring.access import Permissions, Right
from ringhold.ring.topology import FEATURE_LEVEL

TOPOLOGY = replace(known_topology(), feature_level=FEATURE_LEVEL)
NUMBERS = [0, 5, 10**19 - 1, -1]
VALUES = ["x", "5", "NaN", "", "é" * 600, *NUMBERS, *({"$numberDecimal": str(each)} for each in NUMBERS)]
VALUES += [UUID(int=0), UUID(int=2**128 - 1)]


def index(name, *fields, **options):
    return IndexDefinition.parse(name, b"k", list(fields), **options)


def catalog_of(definitions):
    entries = [entry_of(each, number) for number, each in enumerate(definitions, 1)]
    indexes = [LocalIndex(entry=each, state=READY) for each in entries]
    return KnownCatalog(GroupCatalog(catalog={"version": len(entries), "entries": entries}, indexes=indexes))


async def plan(catalog, wanted, user=None, **scope):
    criteria = Criteria(filter=filter_text(wanted), **{"prefix": b"k", **scope})
    planning = CriteriaPlanning(
        criteria=criteria, topology=TOPOLOGY, limits=Limits(), user=user, preferences=NO_PREFERENCES
    )
    try:
        planned = await planning.plan(catalog)
    except RingholdError as error:
        return error.reason
    assert not planned.is_known_as_covered or finished(is_covered(planned.filter, planned.access))
    return planned._replace(why_no_index=None, is_known_as_covered=False)


@pytest.mark.parametrize(
    ("definitions", "cached"),
    [
        ([index("i", "a")], 2),
        ([index("i", "a:number")], 1),
        ([index("i", "a:uuid")], 1),
        ([index("i", "a:caseless")], 0),
        ([index("i", "a", "b")], 0),
        ([index("i", "a"), index("j", "a", filter_text='{"a": 5}')], 0),
        ([index("i", "a:number"), index("j", "a")], 1),
    ],
)
@virtual_time
async def test_a_plan_is_reused_only_if_it_fits_all_values(definitions, cached):
    catalog = catalog_of(definitions)
    for scope in ({}, {"prefix": b"k/"}, {"hash_tag": b"t"}):
        for value in VALUES:
            expected = await plan(catalog_of(definitions), {"a": value}, **scope)
            assert await plan(catalog, {"a": value}, **scope) == expected
    assert len(catalog.lookups) == cached


@virtual_time
async def test_a_plan_ends_with_the_permission_for_its_index():
    catalog = catalog_of([index("i", "a"), index("j", "a")])
    users = [Permissions("ann", {Right.READ: (b"",), Right.QUERY: (name,)}) for name in (b"i", b"j", b"none")]
    first, second, third = [await plan(catalog, {"a": 1}, user) for user in users]
    assert (first.plan.index_name, second.plan.index_name, third) == ("i", "j", "INDEX_NEEDED")


@virtual_time
async def test_the_cache_is_bounded_and_skips_the_choice(monkeypatch):
    monkeypatch.setattr(criteria_planning, "FILTER_SHAPES_MAX", 1)
    catalog = catalog_of([index("i", "a")])
    await plan(catalog, {"a": "x"})
    await plan(catalog, {"a": 1})
    monkeypatch.delattr(criteria_planning, "choose")
    assert (await plan(catalog, {"a": 2})).plan.index_name == "i"
    assert len(catalog.lookups) == 1
