"""A leader's pages of an aggregate: each record counts once, and work and size are bounded."""

import json
import random
from collections import Counter

import pytest
from support.rows import DictEngine, run_in_slices

from ringhold.api.limits import KIB, MIB
from ringhold.api.proto.ringhold.v1.aggregates_pb2 import AggregatePart
from ringhold.core.language.aggregates.notation import NamedAggregation
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.node.state.reading import aggregates
from ringhold.node.state.reading.aggregates import aggregate_in_slices
from ringhold.node.state.reading.queries import NO_TTL, RowsDamaged
from ringhold.node.state.statemachine.encoding import StoredRecord
from ringhold.node.state.statemachine.expiry import ReadTime
from ringhold.node.state.statemachine.query_spec import (
    AggregateSpec,
    MeasuredIndex,
    Output,
    PageLimits,
    QuerySpec,
    Source,
)
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.keyspace import Bounds, equals_bounds, index_key, range_bounds, row_key

BY_KEY = NamedAggregation.parse({"m": {"$max": "m"}}, "key", skip_invalid=False).aggregation
SCAN = QuerySpec(
    source=Source(index="", bounds=Bounds(b"", b"")),
    limits=PageLimits(matches_max=50_000, bytes_max=MIB),
    result=Output(with_records=True, count_only=True, aggregate=AggregateSpec(BY_KEY, b"", b"", {})),
)
ROUTES = {
    "scan": SCAN,
    "one value": SCAN.with_source(index="i", bounds=equals_bounds(b"b")),
    "range": SCAN.with_source(index="i", bounds=range_bounds(b"a", b"d")),
    "values": SCAN.with_source(index="i", ranges=[equals_bounds(b"b"), equals_bounds(b"c")]),
}


def store(engine, group, key, entries=(b"b",), expiry_ms=0, **fields):
    """Each record is a group of the aggregate, which so shows how often it was counted."""
    for value in (b"a", b"b", b"c", b"z"):
        engine.rows.pop(index_key(group, "i", value, key), None)
    record = StoredRecord(json.dumps({"key": key.decode(), **fields}).encode(), 1, 1, [("i", b"b")], expiry_ms)
    engine.rows[row_key(group, key)] = add_checksum(record.encode())
    engine.rows |= {index_key(group, "i", each, key): b"" for each in entries}


def page(engine, groups, spec, times=NO_TTL, is_late=lambda: False):
    """The answer, and the number of pauses."""
    return run_in_slices(aggregate_in_slices(engine, groups, spec, times, is_late))


def counted(engine, groups, next_spec, **options):
    """How often each key is in all pages."""
    found = Counter()
    left = dict.fromkeys(groups, b"")
    while left:
        spec = next_spec()
        answer, _ = page(
            engine, list(left), spec.with_result(aggregate=spec.result.aggregate._replace(after=left)), **options
        )
        assert len(answer.part) <= max(spec.limits.bytes_max, 3 * KIB)
        for group in AggregatePart.FromString(answer.part).groups:
            found[json.loads(group.key[0]).encode()] += group.count
        for count in answer.counts:
            assert not count.last or count.last > left[count.group]
            left[count.group] = count.last
            if not count.last:
                del left[count.group]
    return found


@pytest.mark.parametrize("seed", range(25))
def test_a_match_counts_once_while_its_entries_move_and_the_route_changes(seed, monkeypatch):
    """Whatever ends a page. Records that have expired, or lack the prefix or the tag, never count."""
    dice = random.Random(seed)
    monkeypatch.setattr(aggregates, "PAIR_WORK", dice.choice((16_384, 64)))
    monkeypatch.setattr(aggregates, "KEYS_BYTES_MAX", dice.choice((30, MIB)))
    engine = DictEngine()
    keys = {
        b"%b{%b}%d" % (dice.choice((b"o/", b"p/", b"p/", b"q/")), dice.choice((b"s", b"t")), each): 1 + each % 3
        for each in range(40)
    }
    expiries = {key: dice.choice((0, 0, 1, 1_000)) for key in keys}
    hits = {key for key in keys if dice.random() < 0.7}
    tag = dice.choice((b"", b"t"))
    routes = dice.choice((list(ROUTES), ["range"], ["values"], ["one value"]))

    def write_and_plan():
        route = dice.choice(routes)
        for key, group in keys.items():
            entries = {*dice.sample([b"a", b"b", b"c"], 2), *[b"b"] * (route == "one value")}
            store(
                engine,
                group,
                key,
                entries if key in hits else [dice.choice((b"b", b"z"))],
                expiries[key],
                hit=key in hits,
            )
        return (
            ROUTES[route]
            .with_limits(matches_max=dice.choice((1, 3, 30, 1_000)), bytes_max=dice.choice((300, MIB)))
            .with_test(filter=parse_filter('{"hit": true}'))
            .with_result(aggregate=AggregateSpec(BY_KEY, b"p/", tag, {}))
        )

    times = dict.fromkeys((1, 2, 3), ReadTime(2, 2))
    found = counted(engine, (1, 2, 3), write_and_plan, times=times, is_late=lambda: dice.random() < 0.3)
    wanted = [key for key in hits if key.startswith(b"p/{" + tag) and expiries[key] != 1]
    assert found == Counter(wanted)


@pytest.mark.parametrize("route", ["one value", "range", "values"])
def test_an_index_spares_the_records_that_it_does_not_select(route):
    engine = DictEngine()
    for number in range(50):
        store(engine, 1, b"%d" % number, [b"z" if number % 10 else b"b"])
    assert page(engine, [1], ROUTES[route])[0].examined == 5


@pytest.mark.parametrize("limit", [4_000, 50_000], ids=["too many entries", "all entries"])
@pytest.mark.parametrize("route", ["one value", "range"])
def test_a_late_page_adds_records_in_proportion_to_the_entries_that_it_has_read(route, limit, monkeypatch):
    """The next page reads them again, so a busy node would do little else."""
    monkeypatch.setattr(aggregates, "RECORDS_PER_BATCH", 16)
    engine = DictEngine()
    for number in range(4_100):
        store(engine, 1, b"%d" % number)
    answer, _ = page(engine, [1], ROUTES[route].with_limits(matches_max=limit), is_late=lambda: True)
    assert 500 <= answer.examined < 600


def test_a_page_ends_before_its_groups_are_too_large():
    """Also if small values are replaced by large ones."""
    engine = DictEngine()
    for number in range(300):
        store(engine, 1, b"%03d" % number, m="x" * (1_000 if number > 100 else 1))
    assert len(counted(engine, [1], lambda: SCAN.with_limits(bytes_max=32 * KIB))) == 300


def test_large_records_have_pauses_and_end_a_page(monkeypatch):
    monkeypatch.setattr(aggregates, "WORK_PER_PAGE_MAX", MIB)
    engine = DictEngine()
    for number in range(20):
        store(engine, 1, b"%02d" % number, pad="p" * 200_000)
    for spec in (SCAN, SCAN.with_test(filter=parse_filter('{"none": 1}'))):
        answer, pauses = page(engine, [1], spec)
        assert answer.examined <= 6
        assert pauses >= answer.examined


@pytest.mark.parametrize("route", ["scan", "range"])
def test_a_damaged_row_is_an_error(route):
    engine = DictEngine()
    store(engine, 1, b"k", m=1)
    engine.rows[row_key(1, b"k")] = engine.rows[row_key(1, b"k")].replace(b"1}", b"7}")
    with pytest.raises(RowsDamaged, match="damaged"):
        page(engine, [1], ROUTES[route])
    del engine.rows[row_key(1, b"k")]
    with pytest.raises(RowsDamaged, match="no row"):
        page(engine, [1], ROUTES["range"])


def test_an_expired_record_is_no_end_of_an_index():
    engine = DictEngine()
    for key, value, expiry_ms in [(b"live", "b", 0), (b"gone", "c", 5)]:
        store(engine, 1, key, entries=[value.encode()], expiry_ms=expiry_ms, m=value)
    measured = MeasuredIndex(Source("i", Bounds(b"", b"")), 1, 0, False, False, True, False)
    largest = NamedAggregation.parse({"m": {"$max": "m"}}, [], skip_invalid=False).aggregation
    spec = SCAN.with_result(aggregate=AggregateSpec(largest, b"", b"", {}, measured=measured))
    for times, expected in [(NO_TTL, (2, [2], ['"c"'])), ({1: ReadTime(10, 10)}, (1, [1], ['"b"']))]:
        (group,) = AggregatePart.FromString(page(engine, [1], spec, times)[0].part).groups
        assert (group.count, group.counts, group.values) == expected
