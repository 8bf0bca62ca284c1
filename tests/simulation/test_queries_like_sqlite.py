"""Random queries of declared indexes give what SQLite gives. RINGHOLD_QUERY_SEEDS sets the number of seeds."""

import json
import os
import sqlite3
from collections import Counter
from contextlib import closing
from functools import partial
from operator import add
from random import Random

import pytest
from support import simulated_cluster
from support.simulated_cluster import cluster, put
from support.virtual_time import pass_time, virtual_time

from ringhold import AnyOf, Between, InvalidRequest, RingholdError, decode_index_value
from ringhold.api.client._core.wire import with_fields
from ringhold.api.client.operations import index_request
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.v1 import indexes_pb2, kv_pb2
from ringhold.core.language.indexes.index_values import UntypedText
from ringhold.core.language.indexes.selections import require_select, selects_whole_index
from ringhold.node.control.indexes import build_pace

pytestmark = pytest.mark.long

VALUES = {"a": ["x", "xy", "y", ""], "b": [-1, 0, 2, 10], "c.d": [1, 2, 3], "e:number": ["1", "5", "20"]}


def column(field):
    return f"f{list(VALUES).index(field)}"


def sort_term(sign, field):
    return f"{column(field)} desc" if sign else column(field)


def entries(fields):
    """The entries of an index in SQL: each distinct combination of the elements of its fields."""
    columns, joins = [], []
    for field in fields:
        name = column(field)
        joins.append(f"left join json_each(records.value, '$.{field.partition(':')[0]}') as each_{name}")
        columns.append(
            f"cast(each_{name}.atom as integer) as {name}" if ":" in field else f"each_{name}.atom as {name}"
        )
    return f"(select distinct records.key as key, {', '.join(columns)} from records {' '.join(joins)})"


def random_record(rng):
    """Each field is a value, null, or an array, which may be empty or repeat a value."""
    a, b, d, e = (
        rng.choices(values, k=rng.randrange(4)) if rng.random() < 0.25 else rng.choice([*values, None])
        for values in VALUES.values()
    )
    return json.dumps({"a": a, "b": b, "c": {"d": d, "other": 0}, "e": e})


def random_selection(rng, fields):
    """A selection, and its condition in SQL."""
    selected, terms = [], [f"{column(fields[0])} is not null"]
    for place, field in enumerate(fields[: rng.randint(1, len(fields))]):
        literal = (lambda value: value) if ":" in field else repr
        low, high = (VALUES[field][at] for at in sorted(rng.sample(range(len(VALUES[field])), 2)))
        if field == "a":
            low, high = sorted((low, high))
        kind = rng.randrange(5)
        if kind < 2:
            selected.append(Between(low, high, include_end=True) if kind else Between(low))
            terms.append(
                f"{column(field)} between {literal(low)} and {literal(high)}"
                if kind
                else f"{column(field)} >= {literal(low)}"
            )
            break
        values = [high, low] if kind == 2 else [None] if kind == 3 and place else [low]
        selected.append(AnyOf(*values) if kind == 2 else values[0])
        terms.append(
            "("
            + " or ".join(f"{column(field)} is {'null' if each is None else literal(each)}" for each in values)
            + ")"
        )
    return tuple(selected), " and ".join(terms)


async def all_pages(node, request):
    pages = [await node.gateway.get_by_index(request, node._clock.now() + 30)]
    while pages[-1].next_page_token:
        request.page_token = pages[-1].next_page_token
        pages.append(await node.gateway.get_by_index(request, node._clock.now() + 30))
    request.page_token = b""
    return pages


async def create(node, name, fields):
    request = indexes_pb2.CreateIndexRequest(definition=indexes_pb2.IndexDefinition(name=name, fields=fields))
    return (await node.indexes.create(request, node._clock.now() + 30)).index.state


async def check_matches(node, request, database, rows, rng):
    request.limit, request.descending, request.with_records = rng.choice([2, 7]), rng.random() < 0.5, True
    is_cut = rng.random() < 0.5
    found = await all_pages(node, with_fields(request, ["b", "c.d"] if is_cut else None))
    cut = "json_object('b', json_extract(value, '$.b'), 'c', json_object('d', json_extract(value, '$.c.d')))"
    values = dict(database.execute(f"select key, {cut if is_cut else 'value'} from records"))
    expected = [(row[0], json.loads(values[row[0]])) for row in rows][:: -1 if request.descending else 1]
    assert [(each.key.decode(), json.loads(each.record.value)) for page in found for each in page.matches] == expected


async def check_counts(node, request, selected, fields, rows):
    request.count_by_value = True
    require_select(request)
    counted = min(len(fields), 1 + sum(not isinstance(each, Between) for each in selected))
    is_tuple = any(isinstance(each, AnyOf) for each in selected[: counted - 1])
    counts = Counter()
    for page in await all_pages(node, request):
        for each in page.value_counts:
            counts[decode_index_value(each.value) if each.HasField("value") else None] += each.count
    assert counts == Counter(row[1 : counted + 1] if is_tuple else row[counted] for row in rows)
    request.count_by_value = False


async def check_deletion(node, query, database, rows):
    """A record counts once, however many of its entries match."""
    keys, deadline = {row[0] for row in rows}, node._clock.now() + 30
    for dry_run in (True, False):
        request = kv_pb2.DeleteMatchesRequest(query=query, dry_run=dry_run, whole_index=selects_whole_index(query))
        pages = [await node.gateway.delete_matches(request, deadline)]
        while pages[-1].next_page_token:
            request.page_token = pages[-1].next_page_token
            pages.append(await node.gateway.delete_matches(request, deadline))
        assert sum(page.count for page in pages) == len(keys)
    deleted = [row for row in database.execute("select key, value from records") if row[0] in keys]
    left = await node.gateway.scan(kv_pb2.ScanRequest(prefix=b"", keys_only=True), deadline)
    assert {each.key.decode() for each in left.records} == {
        key for (key,) in database.execute("select key from records")
    } - keys
    for key, value in deleted:
        await put(node, key.encode(), value.encode())


@pytest.mark.ci_variants("0")
@pytest.mark.parametrize("seed", range(int(os.environ.get("RINGHOLD_QUERY_SEEDS", "2"))))
@virtual_time
async def test_queries_agree_with_sqlite(seed, monkeypatch):
    """Matches have the same order and fields, counts are equal, and the same records are deleted, at every gateway."""
    rng = Random(seed)
    if seed % 2:  # pages also end early
        monkeypatch.setattr(simulated_cluster, "Limits", partial(Limits, page_examined_max=8))
    indexes = {f"i{size}": rng.sample(list(VALUES), size) for size in (1, 2, 3)}
    signs = {name: [rng.choice(("", "-")) for _ in fields] for name, fields in indexes.items()}
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("create table records (key, value)")
        async with cluster() as made:
            for number in range(60):
                key, value = f"{{{number % 2}}}{number}", random_record(rng)
                database.execute("insert into records values (?, ?)", (key, value))
                await put(made.node(0), key.encode(), value.encode())
            for name, fields in indexes.items():
                signed = list(map(add, signs[name], fields))
                while await create(made.node(0), name, signed) == indexes_pb2.INDEX_STATE_BUILDING:
                    await pass_time(0.2)
            for turn in range(40):
                node, (name, other) = made.node(rng.randrange(3)), rng.sample(list(indexes), 2)
                (selected, sql), (wanted, further) = (random_selection(rng, indexes[each]) for each in (name, other))
                where, tag = rng.choice([None, {other: wanted}]), rng.choice([None, None, "1"])
                sql += f" and key in (select key from {entries(indexes[other])} where {further})" if where else ""
                sql += " and key like '{1}%'" if tag else ""
                columns = ", ".join(map(column, indexes[name]))
                order = ", ".join(map(sort_term, signs[name], indexes[name]))
                rows = database.execute(
                    f"select key, {columns} from {entries(indexes[name])} where {sql} order by {order}, key"
                ).fetchall()
                request = index_request(name, selected, None, None, None, where, tag)
                await check_matches(node, request, database, rows, rng)
                await check_counts(node, request, selected, indexes[name], rows)
                if turn % 8 == 0:
                    await check_deletion(node, request, database, rows)


@virtual_time
async def test_a_declared_index_answers_only_when_it_is_ready(monkeypatch):
    """Then it knows the types of its fields."""
    monkeypatch.setattr(build_pace, "STEP_RECORDS_MAX", 1)
    async with cluster() as made:
        node, fields = made.node(0), ["age", "born:date"]
        for number in range(60):
            await put(node, b"k%d" % number, b'{"age": %d, "born": "2000-01-01"}' % number)

        async def keys(value, name="i", where=None):
            pages = await all_pages(node, index_request(name, value, None, None, None, where))
            return [match.key for page in pages for match in page.matches]

        assert await create(node, "i", fields) == indexes_pb2.INDEX_STATE_BUILDING
        with pytest.raises(RingholdError, match="is BUILDING"):
            await keys("x", "explicit", {"i": 36})
        while await create(node, "i", fields) == indexes_pb2.INDEX_STATE_BUILDING:
            await pass_time(0.2)
        assert await keys((UntypedText(b"36"), "2000-01-01")) == [b"k36"]
        assert await keys(Between(UntypedText(b"9"), UntypedText(b"11"))) == [b"k9", b"k10"]
        assert await keys("36") == []
        for wrong, message in [((1, 2), "takes a date"), ((1, "soon"), "not a date"), ((1, None, 3), "has 3 fields")]:
            with pytest.raises(InvalidRequest, match=message):
                await keys(wrong)
