"""A minimum, a maximum and the count of a range read index entries, and give what reading every record gives (P19)."""

import json
import random
from collections import Counter
from datetime import UTC, datetime

import pytest
from client.queries.test_planned_queries import keys_of, store
from model.cluster import client_of
from pydantic import BaseModel
from support.virtual_time import pass_time, virtual_time

from ringhold import Conflict, Index, Right, Set
from ringhold.node.requests.query.execution import aggregates
from ringhold.node.state.reading.aggregates import AggregatePage
from ringhold.node.state.reading.filtered_queries import RecordTester
from ringhold.node.state.reading.index_ends import IndexEnds
from ringhold.ring.access import Permissions

pytestmark = pytest.mark.long

NUMBERS = ["5", "5.0", "5.00", "0.5e1", "-3", "-3.0", "0", "2.5", "2.50"]
TIMES = ['"2026-03-01T10:00:00+09:00"', '"2026-03-01T01:00:00Z"', '"2026-03-01 05:00:00Z"', '"2026-03-01T01:00:00.5Z"']
THEMES = [
    ("n", NUMBERS),
    ("n", [*NUMBERS, '""', '"a"', '"a\\u0000"', '"é"', '"\\ud800"', "true", "false"]),
    ("n", [*TIMES, '"2026-03-01T03:00:00-05:00"', '"2026-03-01T06"']),
    ("n:default=5.000", NUMBERS),
    ("n:was=m", NUMBERS),
    ("n:number", [*NUMBERS, '"5.0000"', '"10"', '"-3"']),
    ("n:datetime", TIMES),
    ("n:caseless", ['"a"', '"A"', '"b"', '"B"', "5"]),
]
"""A field, and the JSON of its values."""
UNUSUAL = ["[5]", "[]", "[5, null]", "[9, -9]", "[[5]]", "NaN", '"NaN"', "Infinity", "-Infinity"]
FILTERS = [
    {},
    {},
    {"s": 1},
    {"s": {"$in": [0, 1]}},
    {"$or": [{"s": 0}, {"s": 2}]},
    {"s": 1, "n": {"$lt": 5}},
    {"n": {"$gte": 0}},
    {"n": {"$gt": -3, "$lte": 5}},
    {"n": {"$gt": 0}, "n.0": {"$exists": False}},
    {"n": {"$gte": "a"}},
    {"s": 1, "x": 1},
]


def value_of(dice, values, unusual):
    members = {"s": dice.choice(["0", "1", "1", "2", "null"]), "x": dice.choice("012")}
    if dice.random() < 0.9:
        members[dice.choice("nnnm")] = dice.choice([*values, "null"])
    if unusual:
        name, text = dice.choice([("s", "[0, 1]"), ("x", "[0, 1]"), ("", ""), *[("n", each) for each in UNUSUAL]])
        if not name:
            return "no object"
        members[name] = text
    return "{" + ", ".join(f'"{name}": {text}' for name, text in members.items()) + "}"


async def outcome_of(query, field, nodes):
    """Among several nodes, the spelling of equal values is that of the first one to answer."""
    try:
        found = await query.aggregate({"low": {"$min": field}, "high": {"$max": field}, "values": {"$count": field}})
    except Conflict as error:
        return error.reason
    return repr(found.total) if nodes == 1 else found.total


@pytest.mark.ci_variants("0-1-50000")
@pytest.mark.parametrize(("seed", "nodes", "page"), [(0, 1, 50_000), (1, 1, 1), (2, 3, 1)])
@virtual_time
async def test_the_entries_give_what_the_records_give(seed, nodes, page, monkeypatch):
    """Also the spelling of equal values, in any mix of groups that are read either way."""
    dice, taken = random.Random(seed), Counter()
    add_group = IndexEnds.add_group

    def counting(self, group):
        is_added = yield from add_group(self, group)
        taken[is_added] += 1
        return is_added

    monkeypatch.setattr(IndexEnds, "add_group", counting)
    async with client_of(nodes, seed, page_counted_max=page) as client:
        for number, (field, values) in enumerate(THEMES):
            prefix = f"{number}/"

            async def write(count, unusual=False, prefix=prefix, values=values, **options):
                keys = sorted({f"{prefix}{dice.choice(['a', 'b', '{t}'])}{dice.randrange(40)}" for _ in range(count)})
                writes = [Set(key, value_of(dice, values, unusual), **options) for key in keys]
                await client.batch(writes, raise_on_error=not unusual)  # an index may refuse such a value

            await write(dice.choice([5, 60]))
            for name, leading in enumerate([[field], ["s", field]]):
                fields = [dice.choice(["", "-"]) + each for each in [*leading, *dice.choice([[], ["x"]])]]
                await client.create_index(f"i{number}_{name}", prefix=prefix, fields=fields)
            for step in range(3):
                await write(3, ttl=dice.choice([1, 1_000]))
                await write(step, unusual=True)
                await pass_time(1.5)
                for wanted in dice.sample(FILTERS, 5):
                    scope = prefix + dice.choice(["", "", "a", "{t}"])
                    query = client.query(wanted, prefix=scope, allow_scan=True)
                    with monkeypatch.context() as without_ends:
                        without_ends.setattr(aggregates, "measured_field", lambda _: None)
                        expected = await outcome_of(query, field, nodes), len(await keys_of(query))
                    assert (await outcome_of(query, field, nodes), await query.count()) == expected, (
                        field,
                        wanted,
                        scope,
                    )
    assert taken[True] > 50
    assert taken[False] or page > 1


class Order(BaseModel):
    __indexes__ = (Index("total", "total"), Index("status", "status"), Index("at", "status", "at"))

    status: str
    total: int = 7
    at: datetime


@virtual_time
async def test_a_collection_reads_only_the_records_at_the_ends(monkeypatch):
    async with client_of(3) as client:
        orders = client.collection(Order, prefix="o/")
        await orders.ensure_indexes()
        times = [datetime(2026, 1, 1, minute=n, tzinfo=UTC) for n in range(60)]
        await orders.set_many({str(n): Order(status="ab"[n % 2], total=n, at=times[n]) for n in range(60)})
        monkeypatch.delattr(RecordTester, "read")
        monkeypatch.delattr(AggregatePage, "_add_group")
        found = await orders.query(allow_scan=True).aggregate({"most": {"$max": "total"}})
        assert (found["most"], found.total.count, found.total.counts) == (59, 60, {"most": 60})
        assert 120 < found.examined <= 120 + 2 * 3  # keys, entries, and the two ends on each node
        assert (await orders.query({"status": "a"}).aggregate({"last": {"$max": "at"}}))["last"] == times[58]
        assert await orders.query({"total": {"$gte": 5, "$lt": 25}}).count() == 20
        assert await orders.query({"status": "a", "at": {"$gte": times[50]}}).count() == 5


@pytest.mark.parametrize("is_written_first", [True, False])
@virtual_time
async def test_an_array_of_one_value_is_not_taken_for_that_value(is_written_first):
    """Its entry is the same, whether the build or a later write has met it. A rebuild without it uses entries again."""
    async with client_of() as client:
        await store(client, {"r/1": {"a": 9}, "r/2": {"a": [5] if is_written_first else 5}})
        await client.create_index("a", prefix="r/", fields=["a"])
        if not is_written_first:
            await client.set("r/2", json.dumps({"a": [5]}))
        everything = client.query(prefix="r/", allow_scan=True)
        found = await everything.aggregate({"most": {"$max": "a"}})
        assert (found["most"], found.examined) == ([5], 2)
        assert await client.query({"a": {"$gt": 0}, "a.0": {"$exists": False}}, prefix="r/").count() == 1
        await client.delete("r/2")
        await client.rebuild_index("a")
        found = await everything.aggregate({"most": {"$max": "a"}})
        assert (found["most"], found.examined) == (9, 3)


@virtual_time
async def test_only_an_index_that_is_open_to_the_user_is_read(monkeypatch):
    """Its entries count in `examined`, which must not tell of hidden keys."""
    page = aggregates.Aggregates.page
    async with client_of() as client:
        await store(client, {f"r/{n}": {"a": n} for n in range(20)})
        await client.create_index("a", prefix="r/", fields=["a"])
        for readable, indexes, is_read in [(b"r/", (b"a",), True), (b"r/1", (b"a",), False), (b"r/", (), False)]:
            user = Permissions("ann", {Right.READ: (readable,), Right.QUERY: indexes})
            monkeypatch.setattr(aggregates.Aggregates, "page", lambda *given, user=user: page(*given[:4], user))
            found = await client.query(prefix="r/1", allow_scan=True).aggregate({"most": {"$max": "a"}})
            assert (found["most"], found.total.count, found.examined > 11) == (19, 11, is_read)
