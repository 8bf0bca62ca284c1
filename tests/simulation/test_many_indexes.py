"""A thousand indexes, and a thousand entries of one record: their limits, and what they cost other requests."""

import json
import sys
from contextlib import contextmanager

import pytest
from hypothesis import given
from hypothesis import strategies as st
from simulation.test_index_builds import damage_on, found, listed, settled, soon
from support.simulated_cluster import cluster, put
from support.virtual_time import pass_time, virtual_time

from ringhold.api.errors import ChangeRefused, DuplicateValue, InvalidRequest
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Catalog
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2, queries_pb2
from ringhold.core.language.indexes.index_definitions import DEFINITIONS_MAX, IndexDefinition
from ringhold.core.language.indexes.index_derivation import Deriver, NotIndexable
from ringhold.core.language.indexes.prefix_table import PrefixTable
from ringhold.core.wire.declared_indexes import create_request, rebuild_request
from ringhold.node.control.indexes import permissions
from ringhold.node.control.indexes.permissions import check_room_for_index
from ringhold.node.state.statemachine import branches, declared_indexes, rehearsal
from ringhold.node.state.statemachine.catalog import entry_of


async def create(node, name, prefix, fields=("a",), **options):
    return (await node.indexes.create(create_request(name, prefix, fields, **options), soon(node))).index


def definition(number, prefix=None):
    return IndexDefinition.parse(f"i{number}", b"t%d/" % number if prefix is None else prefix, ["a"], number % 2 == 1)


def catalog_of(definitions):
    entries = [entry_of(each, number) for number, each in enumerate(definitions, 1)]
    return Catalog(version=len(entries), entries=entries)


async def declare_at_once(node, numbers):
    """In one version of the catalog, which saves a thousand rounds."""
    catalog, _ = await node.indexes.coordinator.reconcile(soon(node))
    added = [entry_of(definition(number), catalog.version + place) for place, number in enumerate(numbers, 1)]
    after = Catalog(version=catalog.version + len(added), entries=[*catalog.entries, *added])
    await node.indexes.catalogs.offer([0], after, soon(node), catalog.version)
    await node.indexes.coordinator.reconcile(soon(node))
    give_up_at = node._clock.now() + 3600
    while node.indexes.builder.unfinished_partitions:
        assert node._clock.now() < give_up_at, "the builds do not end"
        await pass_time(1)


@contextmanager
def counting_lines(*parts):
    """Counts the lines that run in the product's files with one of these parts in their paths."""
    lines = []

    def trace_line(frame, event, _):
        lines.append(event == "line")
        return trace_line

    def trace_call(frame, *_):
        path = frame.f_code.co_filename
        return trace_line if "/tests/" not in path and any(each in path for each in parts) else None

    before = sys.gettrace()
    sys.settrace(trace_call)
    try:
        yield lines
    finally:
        sys.settrace(before)


async def lines_of_requests(node, round_name):
    """Of a Set, a query, a unique Set, a lookup and a planned query. The least is without background work."""
    rounds = []
    for value in (f"{round_name}{number}" for number in range(4)):
        rounds.append(counts := [])
        for request in (
            put(node, b"t0/k", json.dumps({"a": value}).encode()),
            found(node, value.encode(), "i0"),
            put(node, b"t1/k", json.dumps({"a": value}).encode()),
            found(node, value.encode(), "i1"),
            planned(node, value),
        ):
            with counting_lines("/indexes/", "statemachine/", "node/requests/query/") as lines:
                await request
            counts.append(sum(lines))
            await pass_time(0.01)
    return list(map(min, *rounds))


async def planned(node, value):
    criteria = {"filter": json.dumps({"a": value}), "prefix": b"t0/"}
    await node.gateway.query(queries_pb2.QueryRequest(criteria=criteria), soon(node))


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "count", [pytest.param(200, marks=pytest.mark.long), pytest.param(DEFINITIONS_MAX, marks=pytest.mark.exhaustive)]
)
@virtual_time
async def test_a_request_pays_only_for_its_own_indexes(monkeypatch, count):
    """One loop over the catalog would add a line for each index. The last index fits, and one more does not."""
    monkeypatch.setattr(permissions, "DEFINITIONS_MAX", count)
    async with cluster(1) as made:
        node = made.node(0)
        await create(node, "i0", "t0/")
        await create(node, "i1", "t1/", unique=True)
        await settled(node)
        few = await lines_of_requests(node, "few")
        await declare_at_once(node, range(2, count - 1))
        many = await lines_of_requests(node, "many")
        assert all(0 < after < before + 100 for before, after in zip(few, many, strict=True)), (few, many)

        await put(node, b"last/k", b'{"a": "x"}')
        passed = node.indexes.builder.records
        await create(node, "last", "last/")
        assert [each.state for each in await settled(node)] == [indexes_pb2.INDEX_STATE_READY] * count
        assert (await found(node, b"x", "last"), node.indexes.builder.records - passed) == (1, 1)
        with pytest.raises(ChangeRefused, match=f"at most {count} declared"):
            await create(node, "more", "more/")
        await node.indexes.rebuild(rebuild_request("last", None, ["a:caseless"], None), soon(node))
        assert await damage_on(node) == []


@pytest.mark.long
@given(st.lists(st.binary(max_size=3).map(lambda raw: bytes(each % 3 for each in raw))), st.lists(st.integers(0, 2)))
def test_the_table_finds_exactly_the_prefixes_of_a_key(prefixes, key):
    table = PrefixTable((prefix, number) for number, prefix in enumerate(prefixes))
    assert table.on_key(bytes(key)) == [number for number, each in enumerate(prefixes) if bytes(key).startswith(each)]


@pytest.mark.parametrize(("prefix", "fits"), [(b"", False), (b"a/", False), (b"a/b/c", False), (b"a/c", True)])
def test_a_key_has_at_most_32_indexes(prefix, fits):
    """Whether the new index is above the others or below them. A successor takes the place of its index."""
    catalog = catalog_of(definition(number, (b"", b"a/", b"a/b/")[number % 3]) for number in range(32))
    check_room_for_index(None, definition(5, prefix), catalog)
    if fits:
        check_room_for_index(None, definition(32, prefix), catalog)
    else:
        with pytest.raises(ChangeRefused, match="at most 32 declared indexes, and those under 'a/b/"):
            check_room_for_index(None, definition(32, prefix), catalog)


def test_a_large_definition_counts_several_times():
    large = [definition(number, b"%01000d" % number) for number in range(513)]
    check_room_for_index(None, large[511], catalog_of(large[:511]))
    with pytest.raises(ChangeRefused, match="once for each 512 bytes"):
        check_room_for_index(None, large[512], catalog_of(large[:512]))


@virtual_time
async def test_a_rebuild_does_not_move_an_index_onto_a_full_key(monkeypatch):
    monkeypatch.setattr("ringhold.core.language.indexes.index_definitions.DEFINITIONS_PER_KEY_MAX", 1)
    async with cluster(1) as made:
        await create(node := made.node(0), "a", "a/")
        await create(node, "b", "b/")
        with pytest.raises(ChangeRefused, match="under 'a/'"):
            await node.indexes.rebuild(rebuild_request("b", "", None, None), soon(node))
        (only,) = (
            await node.indexes.list_definitions(indexes_pb2.ListDefinitionsRequest(name="b"), soon(node))
        ).indexes
        assert (only.definition.name, only.HasField("successor"), len(await listed(node))) == ("b", False, 2)


@virtual_time
async def test_a_large_catalog_only_counts_failures(monkeypatch):
    monkeypatch.setattr(declared_indexes, "FAILURES_KEPT_UNTIL_BYTES", 1)
    async with cluster(1) as made:
        await put(node := made.node(0), b"k", b'{"a": {}}')
        await create(node, "i", "")
        (index,) = await settled(node)
        assert (index.state, index.records_failed, len(index.failures)) == (indexes_pb2.INDEX_STATE_FAILED, 1, 0)


def listing(count, start=0, size=1):
    return json.dumps({"a": [f"{number:0{size}}" for number in range(start, start + count)]}).encode()


@pytest.mark.parametrize(
    ("rules", "count", "size", "problem"),
    [
        (1, 128, 127, None),
        (1, 129, 1, "at most 128"),
        (1, 128, 128, "more than 16384 bytes"),
        (2, 1_000, 130, None),
        (2, 1_001, 1, "more than 1000 elements"),
        (2, 1_000, 131, "more than 131072 bytes"),
    ],
)
def test_the_entries_of_a_list_are_limited_by_the_rules(rules, count, size, problem):
    deriver = Deriver([IndexDefinition.parse("i", b"", ["a"], rules=rules)])
    if problem is None:
        assert len(deriver.entries(b"k", listing(count, size=size))) == count
    else:
        with pytest.raises(NotIndexable, match=problem):
            deriver.entries(b"k", listing(count, size=size))


def test_the_first_rules_never_reach_the_limit_of_all_indexes():
    """Not with 32 indexes, 8 successors and the longest stored names."""
    plain = IndexDefinition.parse("i", b"", ["a"], rules=1)
    deriver = Deriver(
        IndexDefinition("i", b"", plain.fields, rules=1, stored_suffix=f"\x1f#{n:019}") for n in range(40)
    )
    assert len(deriver.entries(b"k", listing(128, size=127))) == 40 * 128


@pytest.mark.exhaustive
@virtual_time
async def test_a_list_of_a_thousand_is_unique_and_a_record_stays_within_its_total():
    """A build fails at a record that the index would take beyond the total, so that the record can be written again."""
    async with cluster(1) as made:
        await put(node := made.node(0), b"built", listing(1_000))
        await create(node, "i", "", unique=True)
        await settled(node)
        await put(node, b"written", listing(1_000, start=1_000))
        with pytest.raises(DuplicateValue):
            await put(node, b"rival", listing(1_000, start=1_999))
        assert [await found(node, value) for value in (b"999", b"1999", b"2000")] == [1, 1, 0]
        await node.gateway.mutate(kv_pb2.DeleteRequest(key=b"written"), soon(node))

        for number in range(5):
            await create(node, f"plain{number}", "")
            await settled(node)
        (failed,) = [each for each in await settled(node) if each.state == indexes_pb2.INDEX_STATE_FAILED]
        assert (failed.definition.name, "6000 entries" in failed.failures[0].reason) == ("plain4", True)
        await put(node, b"built", listing(1_000, start=1))
        await create(node, "other", "other", unique=True)
        with pytest.raises(InvalidRequest, match="at most 5120 entries"):
            await put(node, b"other", listing(1_000, start=5_000))
        with pytest.raises(InvalidRequest, match="1024 new values"):
            await put(node, b"other", listing(600, start=5_000))
        assert await damage_on(node) == []


@pytest.mark.long
@pytest.mark.parametrize("others", [[], [b"a", b"b", b"c"]], ids=["alone", "with parts"])
@virtual_time
async def test_a_transaction_changes_few_records_with_long_unique_lists(monkeypatch, others):
    """Lists of 128 values, which 0.2.0 allows, do not count. Nor do records that keep their entries."""
    monkeypatch.setattr(branches, "LONG_LIST_VALUES_MAX", 2 * 129)
    values = {b"{t}%d" % number: listing(129 - number // 3, start=200 * number) for number in range(4)}
    deletes = [{"delete": {"key": key}} for key in values]

    async def transact(then):
        request = kv_pb2.TransactRequest(then=[*({"delete": {"key": key}} for key in others), *then])
        await node.gateway.transact(request, soon(node))

    async with cluster(1) as made:
        await create(node := made.node(0), "i", "", unique=True)
        await settled(node)
        sets = [{"set": {"key": key, "value": value}} for key, value in values.items()]
        with pytest.raises(InvalidRequest, match="change fewer at a time"):
            await transact(sets)
        for key, value in values.items():
            await put(node, key, value)
        await transact(sets)
        await transact([{"patch": {"key": key, "merge": b'{"b": 1}'}} for key in values])
        with pytest.raises(InvalidRequest, match="change fewer at a time"):
            await transact(deletes)
        await transact(deletes[1:])
        assert [await found(node, value) for value in (b"0", b"200", b"400", b"600")] == [1, 0, 0, 0]


@pytest.mark.long
@virtual_time
async def test_a_command_patches_few_records_with_long_unique_lists_and_a_filter_deletes_all(monkeypatch):
    monkeypatch.setattr(rehearsal, "LONG_LIST_VALUES_MAX", 1)
    keys = [b"{t}%d" % number for number in range(3)]

    async def refusals(merge):
        request = kv_pb2.BatchRequest(operations=[{"patch": {"key": key, "merge": merge}} for key in keys])
        return [each.error.reason for each in (await node.gateway.batch(request, soon(node))).results]

    async with cluster(1) as made:
        await create(node := made.node(0), "i", "", unique=True)
        await settled(node)
        for number, key in enumerate(keys):
            await put(node, key, listing(129, start=200 * number))
        assert await refusals(b'{"b": 1}') == ["", "", ""]
        assert await refusals(b'{"a": null}') == ["", "PATCHES_TOO_LARGE", "PATCHES_TOO_LARGE"]

        request = kv_pb2.DeleteRangeRequest(prefix=b"{t}", filter='{"b": 1}')
        deleted = (page := await node.gateway.delete_range(request, soon(node))).count
        while page.next_page_token:
            request.page_token = page.next_page_token
            deleted += (page := await node.gateway.delete_range(request, soon(node))).count
        assert (deleted, await found(node, b"400")) == (3, 0)
