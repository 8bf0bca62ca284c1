"""A descending order and `$ne: null` use the index of an optional field, and miss no record (P19)."""

import random
from datetime import UTC, date, datetime
from functools import partial
from typing import Any

import pytest
from client.queries.test_planned_queries import by_pages, keys_of, store
from client.queries.test_sort_costs import observe_sorts
from model.cluster import client_of
from pydantic import BaseModel, Field
from support.earlier_indexes import gaps_are_not_tracked
from support.virtual_time import virtual_time

from ringhold import Index, InvalidRequest, Set
from ringhold.node.requests.query.execution import sort_warnings
from ringhold.node.requests.query.leader import indexed_sorts

pytestmark = pytest.mark.long

VALUES = (None, None, "", "a", "a", "a\x00", False, 0, 0, 0, [], [1, 7], ["a", None], [[3], 11])


def sweep(*values):
    return pytest.param(*values, marks=pytest.mark.exhaustive)


@pytest.mark.ci_variants("1-2-fields0")
@pytest.mark.parametrize(
    ("nodes", "examined_max", "fields"),
    [
        (1, 2, ["a"]),
        (1, 100, ["-a", "b"]),
        sweep(3, 100, ["a"]),
        sweep(3, 2, ["a", "b"]),
        sweep(1, 100, ["a", "-b", "g"]),
        sweep(3, 2, ["-a"]),
    ],
)
@virtual_time
async def test_pages_and_tokens_are_the_same_with_and_without_the_index(nodes, examined_max, fields, monkeypatch):
    monkeypatch.setattr(indexed_sorts, "FEW_RECORDS", 1)
    dice = random.Random(nodes)
    documents = [{"a": a, "b": dice.choice(VALUES), "g": dice.randrange(2)} for a in VALUES] + [{}, {"b": 1}]
    async with client_of(nodes, page_examined_max=examined_max) as client:
        await store(client, {f"r/{number}": each for number, each in enumerate(documents)} | {"s/1": {"a": 1}})
        await client.set("r/raw", "no JSON")
        orders = ["-a"], ["-a", "-b"], ["-a", "b"]
        queries = [partial(client.query, prefix="r/", order_by=order) for order in orders]
        queries.append(partial(queries[0], {"g": 1}, allow_scan=True))
        before = []
        for query in queries:
            await keys_of(begun := query(limit=2))
            before.append((await keys_of(query()), begun.next_page_token))
        not_null = await keys_of(queries[0]({"a": {"$ne": None}}, allow_scan=True))
        # With a small budget, the short pages of a wider index would fall back to a plain sort.
        await client.create_index("by_a", prefix="r/" if examined_max < len(documents) else "", fields=fields)
        for query, (expected, token) in zip(queries, before, strict=True):
            assert (await query(limit=1).explain()).index == "by_a"
            assert await by_pages(query, 3) == (expected, expected)
            assert await keys_of(query(page_token=token)) == await keys_of(query(offset=2)) == expected[2:]
        assert await keys_of(queries[0]({"a": {"$ne": None}}, page_size=4)) == not_null
        assert b"r/10" in not_null, "an empty array is not null, although it has no entry"


@virtual_time
async def test_not_null_is_listed_and_counted_and_warns_only_when_it_scans(monkeypatch):
    monkeypatch.setattr(sort_warnings, "QUIET_SCAN_RECORDS_MAX", 1)
    async with client_of() as client:
        await store(client, {str(number): {"a": a} for number, a in enumerate([None, [], *range(8)])})
        query = partial(client.query, {"a": {"$ne": None}}, order_by="-a")
        with pytest.raises(InvalidRequest, match="no index serves the filter"):
            await query().count()
        await client.create_index("by_a", fields=["a"])
        assert await keys_of(query(limit=2)) == [b"9", b"8"]
        with pytest.warns(UserWarning, match="this query scans all records.* give a a value or a range"):
            assert len(await keys_of(query())) == 9
        with pytest.warns(UserWarning, match=r"count\(\) scans all records"):
            assert await query().count() == 9
        assert len(await keys_of(query(allow_scan=True))) == await query(allow_scan=True).count() == 9
        by_range = client.query({"a": {"$ne": None, "$gte": 0}}, order_by="-a")
        assert await by_range.count() == len(await keys_of(by_range)) == 8


@pytest.mark.ci_variants("fields0-[]--a")
@pytest.mark.parametrize(
    ("fields", "gap", "order"),
    [
        *[(["a"], "[]", order) for order in ("-a", "a", "b", None)],
        *[sweep(["-a", "b"], "NaN", order) for order in ("-a", "a", ["a", "-b"], ["a", "b"], "-b", None)],
        *[sweep(["a:number"], '"NaN"', order) for order in ("-a", "a", None)],
        *[sweep(["a:default=0"], "[[null]]", order) for order in ("-a", "a", None)],
    ],
)
@virtual_time
async def test_not_null_reads_only_the_index_until_a_match_has_no_entry(fields, gap, order, monkeypatch):
    monkeypatch.setattr(sort_warnings, "QUIET_SCAN_RECORDS_MAX", 1)
    values = [*range(8), [1, 9], [2, None], *[None] * 30]
    async with client_of(3, page_examined_max=4) as client:
        await store(client, {str(number): {"a": a, "b": number % 3, "tags": []} for number, a in enumerate(values)})
        query = partial(client.query, {"a": {"$ne": None}}, order_by=order)
        in_order = list if order else sorted
        scanned = await keys_of(query(allow_scan=True))
        await client.create_index("by_a", fields=fields)
        assert [*map(in_order, await by_pages(query, 4))] == [scanned, scanned]
        assert (await query().explain()).examined < 30
        assert await query().count() == len(scanned) == 9

        await client.set("gap", f'{{"a": {gap}}}')
        with pytest.warns(UserWarning, match="this query scans all records"):
            with_gap = await keys_of(query(page_size=4))
        assert with_gap == ([b"gap", *scanned] if order and order[0] in "ab" else [*scanned, b"gap"])
        with pytest.warns(UserWarning, match=r"count\(\) scans all records"):
            assert await query().count() == 10

        await client.delete("gap")
        await client.rebuild_index("by_a")
        assert await query().count() == len(await keys_of(query())) == 9


@pytest.mark.parametrize("mixed", ['[{"b": 3}, 4]', '[{"b": []}, {"b": 3}]', '{"b": [NaN, 3]}'])
@virtual_time
async def test_not_null_sorts_an_array_by_the_elements_that_have_a_value(mixed):
    async with client_of() as client:
        await store(client, {str(number): {"a": {"b": number}} for number in (0, 1, 2, 4)})
        await client.set("3", f'{{"a": {mixed}}}')
        query = partial(client.query, {"a.b": {"$ne": None}}, order_by="a.b")
        expected = [b"0", b"1", b"2", b"3", b"4"]
        assert await keys_of(query(allow_scan=True)) == expected
        await client.create_index("by_b", fields=["a.b"])
        assert await by_pages(query, 2) == (expected, expected)


@virtual_time
async def test_a_gap_between_two_pages_of_not_null_fails_no_query():
    async with client_of() as client:
        await client.create_index("by_a", fields=["a"])
        await store(client, {str(number): {"a": number, "b": number} for number in range(4)})
        query = partial(client.query, {"a": {"$ne": None}})
        unsorted, by_b = query(limit=2), query(limit=2, order_by="b")
        assert await keys_of(unsorted) == await keys_of(by_b) == [b"0", b"1"]
        await store(client, {"3": {"a": [], "b": 3}})
        assert await keys_of(query(page_token=unsorted.next_page_token)) == [b"2"]
        with pytest.warns(UserWarning, match="this query scans all records"):  # the record has kept its place
            assert await keys_of(query(page_token=by_b.next_page_token, order_by="b")) == [b"2", b"3"]


@virtual_time
async def test_a_transaction_does_not_rely_on_an_index_for_not_null():
    """Its commit would not notice a new match without an entry."""
    async with client_of() as client:
        await client.create_index("by_a", fields=["a"])
        with pytest.raises(InvalidRequest, match="no index serves the filter"):
            await client.transaction(lambda txn: txn.query({"a": {"$ne": None}}).count())


@virtual_time
async def test_an_index_from_an_earlier_level_is_not_trusted_to_have_all_values():
    async with client_of() as client:
        with gaps_are_not_tracked():
            await client.create_index("by_a", fields=["a"])
            await store(client, {"1": {"a": 1, "b": 1}, "2": {"a": []}})
        await client.create_index("by_b", fields=["b"])
        query = client.query({"a": {"$ne": None}}, order_by="-a")
        assert await keys_of(query) == [b"1", b"2"]
        with pytest.warns(UserWarning, match="Rebuild the index"):
            assert await query.count() == 2


@virtual_time
async def test_a_collection_counts_an_optional_float():
    class Film(BaseModel):
        __indexes__ = (Index("by_score", "score"),)

        score: float | None = None

    async with client_of() as client:
        films = client.collection(Film, prefix="f/", key_type=int)
        await films.ensure_indexes()
        await films.batch([Set(0, Film()), Set(1, Film(score=0.5)), Set(2, Film(score=-1.5))])
        query = films.query({"score": {"$ne": None}}, order_by="-score")
        assert (await query.count(), await keys_of(query)) == (2, [1, 2])


class Reading(BaseModel):
    __indexes__ = (Index("by_value", "value"),)

    value: Any = None
    sensor: int = 1
    is_valid: bool = True


@virtual_time
async def test_a_collection_counts_the_untyped_values_that_it_lists():
    async with client_of() as client:
        readings = client.collection(Reading, prefix="r/", key_type=int)
        await readings.ensure_indexes()
        await readings.batch([Set(0, Reading()), Set(1, Reading(value=3)), Set(2, Reading(value=4, sensor=2))])
        query = partial(readings.query, {"value": {"$ne": None}, "sensor": 1})
        assert await keys_of(query(order_by="-value")) == [1]
        assert await readings.query({"value": {"$ne": None}, "is_valid": True}).count() == 2
        await readings.set(3, Reading(value=[]))
        for order in ("-value", "value", None):
            with pytest.warns(UserWarning, match=r"count\(\) scans all records"):
                assert await query(order_by=order).count() == 2


class Note(BaseModel):
    __indexes__ = tuple(Index(name, name) for name in ("created", "edited", "day", "stars"))

    created: datetime | None = Field(default_factory=lambda: datetime.now(UTC))
    edited: datetime | None = None
    day: date | None = None
    stars: int | None = 0


@virtual_time
async def test_a_collection_beyond_the_sort_limit_is_listed_newest_first():
    async with client_of(3, sort_examined_max=4) as client:
        notes = client.collection(Note, prefix="n/", key_type=int)
        await notes.ensure_indexes()
        times = {day: datetime(2026, 1, day, tzinfo=UTC) for day in range(7, 30)}
        await notes.batch([Set(n, Note(created=at, edited=at, day=at.date(), stars=n)) for n, at in times.items()])
        await notes.batch([Set(n, Note(created=None, stars=None)) for n in range(7)])
        for name in Note.model_fields:
            how = await notes.query(order_by=f"-{name}", limit=1).explain()
            assert (how.index, how.sorted_by) == (name, ())
            assert how.examined <= 9
            assert await keys_of(notes.query(order_by=f"-{name}", page_size=13)) == [*range(29, -1, -1)]
            not_none = partial(notes.query, {name: {"$ne": None}})
            assert await keys_of(not_none(order_by=name)) == [*times]
            assert await keys_of(not_none(order_by=f"-{name}", limit=2)) == [29, 28]
            assert await not_none().count() == len(times)


@virtual_time
async def test_a_small_prefix_does_not_read_all_of_a_wider_index(monkeypatch):
    monkeypatch.setattr(indexed_sorts, "FEW_RECORDS", 1)
    async with client_of(page_examined_max=5) as client:
        await client.create_index("by_a", prefix="", fields=["a"])
        await store(client, {f"{'r' if a < 3 else 's'}/{a}": {"a": a} for a in range(100)})
        query = partial(client.query, prefix="r/", order_by="-a")
        pages = observe_sorts(monkeypatch, [0] * 100)
        assert await keys_of(query()) == [b"r/2", b"r/1", b"r/0"]
        assert len(pages) == 1
