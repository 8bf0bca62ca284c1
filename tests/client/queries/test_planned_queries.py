"""`query` on whole nodes gives what a scan with the filter gives, whichever indexes there are (P19)."""

import json
from collections import Counter
from dataclasses import dataclass, replace
from datetime import UTC, date, datetime
from decimal import Decimal
from functools import partial
from uuid import UUID

import pytest
from model.cluster import client_of
from model.worlds import draw_world
from simulation.world.loop import simulate
from support.planner_cases import Cases, entries_of
from support.virtual_time import virtual_time

from ringhold import AnyOf, Between, Conflict, Index, InvalidRequest, Set
from ringhold.core.language.indexes.index_derivation import Deriver
from ringhold.core.language.indexes.index_values import UntypedText

# Drawn calls make this mistake on purpose.
pytestmark = [
    pytest.mark.long,
    pytest.mark.filterwarnings(
        "ignore:numbers are stored as text", "ignore:.*sampled record", "ignore:.*got no entries"
    ),
]

KEYS = [f"{table}/{tag}{number}".encode() for table in "rs" for tag in ("", "{a}", "{b}") for number in range(7)]
NO_ORDER = ("INDEX_NEEDED", "RECORD_NOT_SORTABLE")


async def keys_of(results):
    return [record.key async for record in results]


async def store(client, documents):
    await client.batch([Set(key, json.dumps(document)) for key, document in documents.items()])


async def by_pages(query, size):
    """The pages from the first to the last by their tokens, and then the same from the last to the first."""
    pages, token = [], None
    while True:
        results = query(limit=size, page_token=token)
        pages.append(await keys_of(results))
        if (token := results.next_page_token) is None:
            break
    back = [pages[-1]]
    while (token := results.previous_page_token) is not None:
        results = query(limit=size, page_token=token)
        back.append(await keys_of(results))
        assert len(back) <= len(pages) + 1
    return [key for page in pages for key in page], [key for page in reversed(back) for key in page]


async def fill(client, cases):
    definitions = [cases.definition(f"i{number}", cases.dice.choice((b"", b"r/"))) for number in range(3)]
    deriver = Deriver(definitions)
    documents = {key: cases.document() for key in KEYS}
    documents = {key: value for key, value in documents.items() if entries_of(deriver, key, value) is not None}
    await client.batch([Set(key, value) for key, value in {**documents, b"r/text": b"no JSON"}.items()])
    for each in definitions:
        await client.create_index(
            each.name, prefix=each.prefix, fields=list(map(str, each.fields)), filter=each.filter_text or None
        )
    return definitions, documents


def assert_sorted(keys, field, documents, *, descending):
    """A record with several values may stand at any of them, so some choice of one for each must be in order."""
    deriver = Deriver([replace(field, prefix=b"")])
    last = b""
    for key in keys[::-1] if descending else keys:
        values = [b"+" + each for each in entries_of(deriver, key, documents[key])]
        has_null = not values or any(word in documents[key] for word in (b"[", b"null", b"NaN"))
        last = min(each for each in [*values, *[b""] * has_null] if each >= last)


async def check_seed(seed, seen):
    cases = Cases(seed)
    dice = cases.dice
    limits = {name: size for name, size in draw_world(seed).limits.items() if name.startswith("page_")}
    async with client_of(dice.choice((1, 1, 3)), seed, **limits) as client:
        definitions, documents = await fill(client, cases)
        for _ in range(25):
            definition = dice.choice(definitions)
            wanted = cases.filter_for(definition)
            prefix = dice.choice((definition.prefix, b"r/", b"r/", b"r/{a}", b"r/1"))
            tag = dice.choice((None, None, None, b"a"))
            field = dice.choice((None, *definition.fields, definition.fields[-1]))
            sign = dice.choice("+-")
            options = {"prefix": prefix, "hash_tag": tag, "page_size": dice.choice((1, 3, 200))}
            options |= {"order_by": sign + str(field)} if field else {"allow_scan": True}

            def query(wanted=wanted, options=options, **more):
                return client.query(wanted, **options, **more)

            try:
                found = await keys_of(query())
            except (InvalidRequest, Conflict) as error:
                is_ambiguous = "in different ways" in error.message or "are sorted as text" in error.message
                assert field and (error.reason in NO_ORDER or is_ambiguous)  # noqa: PT017, PT018
                continue
            scanned = await keys_of(client.scan(prefix=prefix, filter=wanted))
            assert sorted(found) == [key for key in scanned if not tag or b"{a}" in key], (wanted, options)
            if not field:
                assert await query().count() == len(found)
            explained = await query().explain()
            if explained.sorted_by:
                seen["sorted"] += 1
            elif field and explained.index and (used := definitions[int(explained.index[1:])]) is definition:
                assert_sorted(found, replace(used, fields=(field,)), documents, descending=sign == "-")
            if len(found) > 1:
                assert await by_pages(query, dice.choice((2, 5))) == (found, found)
                seen["scan" if not explained.index else "ordered" if field else "index"] += 1


@pytest.mark.parametrize(
    "seeds",
    [
        range(5),
        pytest.param(range(5, 20), marks=pytest.mark.exhaustive),
        pytest.param(range(20, 200), marks=[pytest.mark.exhaustive, pytest.mark.full_dose]),
    ],
)
def test_random_queries_give_what_a_scan_gives(seeds):
    seen = Counter()
    for seed in seeds:
        simulate(check_seed(seed, seen))
    assert seen.keys() == {"scan", "index", "ordered", "sorted"}


@pytest.mark.ci_variants("limits0")
@pytest.mark.parametrize("limits", [{}, {"page_examined_max": 2, "page_bytes_max": 300}])
@virtual_time
async def test_several_leading_values_merge_into_one_order(limits):
    """A record with several of the values comes once, and one without the ordered field comes first."""
    tags = (["a"], ["b"], ["a", "b"], ["c"], ["b", "d", "a\0"], [])
    documents = {f"r/{n:02}".encode(): {"tags": tags[n % 6], "n": n * 7 % 31, "even": n % 2 == 0} for n in range(31)}
    documents[b"r/none"] = {"tags": "a", "even": True}
    async with client_of(3, **limits) as client:
        await store(client, documents)
        await client.create_index("by_tag", prefix="r/", fields=["tags", "n"])
        for more, prefix in (({}, b"r/"), ({"even": True}, b"r/"), ({}, b"r/1")):
            wanted = {"tags": {"$in": ["a", "b", "a\0", "d"]}, **more}
            matching = await keys_of(client.scan(prefix=prefix, filter=wanted))
            expected = sorted(matching, key=lambda key: documents[key].get("n", -1))
            for order, keys in (("n", expected), ("-n", expected[::-1])):
                query = partial(client.query, wanted, prefix=prefix, order_by=order)
                assert await by_pages(query, 4) == (keys, keys)
        explained = await client.query({"tags": {"$in": ["a", "c"]}}, prefix="r/", order_by="-n", limit=3).explain()
        assert (explained.index, explained.ranges, explained.matches) == ("by_tag", 2, 3)


@virtual_time
async def test_a_record_with_several_values_stands_at_the_first_in_each_direction():
    async with client_of() as client:
        await store(client, {"wide": {"n": [1, 9]}, "middle": {"n": 5}})
        await client.create_index("n", fields=["n"])
        for order in ("n", "-n"):
            query = partial(client.query, {"n": {"$gte": 0}}, order_by=order)
            assert await by_pages(query, 1) == ([b"wide", b"middle"],) * 2


@virtual_time
async def test_a_range_uses_both_bounds_until_the_first_array_and_after_a_rebuild():
    async with client_of(3) as client:
        await client.create_index("n", fields=["n"])
        await store(client, {f"{n:02}": {"n": n} for n in range(40)})
        query = partial(client.query, {"n": {"$gte": 10, "$lt": 14}})
        assert (await query().explain()).examined == 4
        assert not (await query().explain()).advice
        first = query(limit=2)
        assert await keys_of(first) == [b"10", b"11"]
        await client.patch("13", {"n": [0, 99]})
        assert (await query().explain()).advice.endswith('add {"n.0": {"$exists": false}}')
        assert await keys_of(query(page_token=first.next_page_token)) == [b"12", b"13"]
        assert await query().count() == 4
        await client.rebuild_index("n")
        assert await query().count() == 4
        await client.patch("13", {"n": 13})
        await client.rebuild_index("n")
        assert (await query().explain()).examined == 4


@pytest.mark.ci_variants("limits0")
@pytest.mark.parametrize("limits", [{}, {"page_examined_max": 3}])
@virtual_time
async def test_entries_are_tested_alike_for_pages_counts_and_aggregates(limits):
    wanted = {"n": {"$gte": 10, "$lt": 50}, "rest": 1}
    async with client_of(3, **limits) as client:
        await client.create_index("i", fields=["n", "rest"])
        await store(client, {f"{n:02}": {"n": n, "rest": n % 5} for n in range(60)})
        for expected in (8, 9):
            assert len(await keys_of(client.query(wanted))) == await client.query(wanted).count() == expected
            assert (await client.aggregate({"n": {"$count": {}}}, filter=wanted)).total.values == {"n": expected}
            await store(client, {"20": {"n": 20, "rest": [0, 1]}})


@virtual_time
async def test_the_rule_chooses_unique_then_equalities_and_sees_each_new_index():
    wanted = {"email": "3@x", "city": "Paris", "age": 3}
    async with client_of(3) as client:
        await store(
            client, {f"u/{{{n % 2}}}{n}": {"email": f"{n}@x", "city": "Paris", "age": n % 4} for n in range(12)}
        )

        async def plan(**options):
            explained = await client.query(wanted, **{"prefix": "u/", **options}).explain()
            return explained.index, explained.route, explained.examined, explained.matches

        assert await plan(allow_scan=True) == ("", "ALL_PARTITIONS", 12, 1)
        assert await plan(prefix="u/{1}") == ("", "ONE_PARTITION", 6, 1)
        await client.create_index("city", prefix="u/", fields=["city"])
        assert await plan(allow_scan=True) == ("city", "ALL_PARTITIONS", 12, 1)
        await client.create_index("city_age", prefix="u/", fields=["city", "age"])
        assert await plan() == ("city_age", "ALL_PARTITIONS", 3, 1)
        await client.create_index("email", fields=["email"], unique=True)
        assert await plan() == ("email", "CLAIM", 1, 1)
        assert await plan(hash_tag="1") == ("email", "ONE_PARTITION", 1, 1)
        assert await plan(prefix="v/") == ("email", "CLAIM", 1, 0)
        assert await client.query(wanted, prefix="u/").count() == 1
        assert await keys_of(client.query({**wanted, "age": 2}, prefix="u/")) == []
        assert [each.value async for each in client.query(wanted, fields=["age"])] == [b'{"age":3}']
        await client.drop_index("email")
        assert await plan() == ("city_age", "ALL_PARTITIONS", 3, 1)


@virtual_time
async def test_a_token_keeps_its_index_also_through_a_rebuild():
    wanted = {"city": "Paris", "age": {"$gte": 0}}
    async with client_of() as client:
        await store(client, {f"u/{n}": {"city": "Paris", "age": 9 - n} for n in range(6)})
        await client.create_index("city", fields=["city"])
        first = client.query(wanted)
        assert (await anext(first)).key == b"u/0"
        await client.create_index("city_age", fields=["city", "age"])
        await client.rebuild_index("city")
        assert (await anext(client.query(wanted))).key == b"u/5"
        rest = partial(client.query, wanted, page_token=first.next_page_token)
        assert await keys_of(rest()) == [b"u/%d" % n for n in range(1, 6)]
        with pytest.raises(InvalidRequest, match="another query"):
            client.query({"city": "Rome"}, page_token=first.next_page_token)
        await client.drop_index("city")
        with pytest.raises(InvalidRequest, match="restart the query"):
            await keys_of(rest())


@virtual_time
async def test_an_index_that_is_not_ready_is_left_out():
    async with client_of() as client:
        await store(client, {"good": {"a": 1, "b": 1}, "bad": {"a": 1, "b": {"an": "object"}}})
        with pytest.raises(Conflict):
            await client.create_index("failed", fields=["a", "b"])
        with pytest.raises(Conflict, match="'failed' is FAILED"):
            await keys_of(client.query({"a": 1}))
        assert await keys_of(client.query({"a": 1}, allow_scan=True)) == [b"bad", b"good"]
        await client.create_index("new", fields=["a"], wait=False)
        assert await keys_of(client.query({"a": 1}, allow_scan=True)) == [b"bad", b"good"]
        await client.create_index("new", fields=["a"])
        assert (await client.query({"a": 1, "b": 1}).explain()).index == "new"


@virtual_time
async def test_the_partial_index_of_a_model_serves_a_client_without_the_model():
    """The index also has the records that lack `deleted`. One branch of an `$or` is enough, but not a part of one."""

    @dataclass
    class Member:
        __indexes__ = (Index("by_login", "login", filter={"deleted": False}),)
        login: str
        deleted: bool = False

    async with client_of() as client:
        await client.collection(Member, prefix="m/").ensure_indexes()
        await client.create_index("by_n", fields=["n"], filter={"c": 1, "$or": [{"a": 1, "b": 1}, {"a": 2}]})
        flags = {"m/1": {"deleted": False}, "m/2": {"deleted": True}, "m/3": {}}
        await store(client, {key: {"login": "ann", **flag} for key, flag in flags.items()})
        assert await keys_of(client.query({"login": "ann", "deleted": False}, prefix="m/")) == [b"m/1"]
        for wanted in ({"a": 1, "b": 1, "c": 1}, {"a": 2, "c": 1}):
            assert (await client.query({"n": 1, **wanted}).explain()).index == "by_n"
        for wanted in ({"login": "ann", "deleted": True}, {"n": 1, "a": 1, "c": 1}, {"n": 1, "a": 2}):
            with pytest.raises(InvalidRequest, match="is partial"):
                await keys_of(client.query(wanted, prefix="m/"))


@virtual_time
async def test_a_refusal_says_what_to_do():
    async with client_of(sort_examined_max=1) as client:
        await client.create_index("old", prefix="u/", fields=["old"], rules=1)
        await client.create_index("by_age", prefix="u/", fields=["age"])
        await store(client, {f"u/too many to sort/{number}": {"age": 1, "genre": "A"} for number in range(2)})
        await client.create_index("plain", prefix="u/", fields=["city", "total"])
        await client.create_index("converted", prefix="u/", fields=["city", "total:number"])
        await client.create_index("by_time", prefix="u/", fields=["seen:datetime"])
        await client.create_index("by_title", prefix="u/", fields=["genre", "title:caseless"])
        since = {"$gte": {"$date": "2026-01-01T00:00:00Z"}}
        for wanted, options, message in (
            (
                {"seen": {"$gte": "2026"}},
                {},
                "'by_time' has seen:datetime: write its operands as ...date.* --field seen$",
            ),
            ({"genre": "A"}, {"order_by": "title"}, "'by_title' has title:caseless: write that in the order"),
            ({"name": "A", "at": since}, {}, "index create by_name_at --prefix u/ --field name --field at:datetime"),
            ({"name": "A"}, {"order_by": "age", "allow_scan": True}, "'by_age' is in that order.* --field age$"),
            ({"name": "A"}, {"order_by": "-at"}, "--field name --field at$"),
            ({}, {"order_by": "at"}, "An index has no entry .* --field at$"),
            ({"name": {"$ne": None}}, {}, "all records under 'u/'. To read them all.* --field name$"),
            ({"age": None}, {}, "all records under 'u/'. Index 'by_age' begins with age.* give allow_scan"),
            ({"age": 1}, {"prefix": ""}, "only the keys under 'u/': give that prefix"),
            ({"old": 1}, {}, "ringhold index rebuild"),
            ({"city": "A"}, {"order_by": "total"}, "name one: total or total:number"),
            ({"age": 1}, {"order_by": "a..b"}, "in the order, the path"),
        ):
            with pytest.raises(InvalidRequest, match=message):
                await keys_of(client.query(wanted, **{"prefix": "u/", **options}))


@pytest.mark.parametrize("descending", [False, True])
@virtual_time
async def test_find_and_scan_have_previous_pages(descending):
    async with client_of(3) as client:
        await store(client, {f"{table}/{n}": {"n": n % 4} for table in "ab" for n in range(9)})
        await client.create_index("n", fields=["n"])
        for query in (client.scan, partial(client.find, "n"), partial(client.namespace("a/").find, "n")):
            keys = await keys_of(query(descending=descending))
            assert await by_pages(partial(query, descending=descending, page_size=3), 4) == (keys, keys)
        first = client.scan(limit=4)
        keys = await keys_of(first)
        second = client.scan(limit=4, page_token=first.next_page_token)
        later = await keys_of(second)
        back = client.scan(limit=3, page_token=second.previous_page_token)
        assert await keys_of(back) == keys[1:]
        assert await keys_of(client.scan(limit=4, page_token=back.next_page_token)) == later
        with pytest.raises(InvalidRequest, match="needs a limit"):
            client.scan(page_token=second.previous_page_token)


@virtual_time
async def test_a_bound_can_leave_out_its_value():
    """Also after a conversion, for a day among times, and for a float that stands for two numbers."""
    times = ("2026-01-30T23:00:00Z", "2026-01-31T00:00:00Z", "2026-01-31T12:00:00Z", "2026-02-01T00:00:00Z")
    sizes = (5, 10**23, int(1e23), 10**24)
    documents = {f"r/{n}": {"g": "x", "at": times[n], "total": f"{n}.0", "size": sizes[n]} for n in range(4)}

    @dataclass
    class Sale:
        __indexes__ = (Index("at", "at"), Index("total", "g", "total"), Index("size", "size"))
        g: str
        at: datetime
        total: Decimal
        size: int

    def after(start, end=None):
        return Between(start, end, include_start=False)

    async with client_of() as client:
        await store(client, documents)
        sales = client.collection(Sale, prefix="r/")
        await sales.ensure_indexes()
        for source in (client, sales):
            for name, selection, expected in (
                ("at", after(times[1]), "23"),
                ("at", after(date(2026, 1, 31)), "3"),
                ("at", after("2026-01-30", "2026-02-01"), "12"),
                ("total", ("x", after("1")), "23"),
                ("total", ("x", after(Decimal(1), Decimal(1))), ""),
                ("size", after(1e23), "3"),
                ("size", after(None, 6), "0"),
            ):
                assert bytes(key[-1] for key in await keys_of(source.find(name, selection))) == expected.encode()
        assert await client.count_matches("size", after(UntypedText(b"5"))) == 3
        assert await keys_of(client.scan(after="r/1", end="r/3")) == [b"r/2"]
        assert await keys_of(sales.scan(after="2")) == [b"3"]
        assert await keys_of(client.scan(after="r" * 4_096)) == []
        with pytest.raises(InvalidRequest, match="only one of"):
            client.scan(start="a", after="a")


@virtual_time
async def test_a_find_by_a_type_that_the_index_can_not_have_is_refused():
    """A filter finds the text of such a value. It finds no text by a bool, so there an empty answer is right."""
    async with client_of() as client:
        await client.create_index("one", fields=["a"])
        await client.create_index("two", fields=["b", "a"])
        for value in (date(2026, 1, 31), datetime(2026, 1, 31, tzinfo=UTC), UUID(int=1)):
            await client.with_codec("json").set("k", {"a": str(value), "b": "true"})
            assert await client.count(filter={"a": value}) == 1
            for wanted in (value, AnyOf(value, value), Between(value), Between(end=value)):
                for arguments in (("one", wanted), ("two", ("true", wanted))):
                    with pytest.raises(InvalidRequest, match=f"index a:{type(value).__name__.lower()}"):
                        await client.find(*arguments, allow_partial=True).exists()
            assert await client.count_matches("one", AnyOf(value, str(value))) == 1
        assert await client.count_matches("two", True) == await client.count(filter={"b": True}) == 0
