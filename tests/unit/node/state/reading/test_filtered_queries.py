"""Pages and counts with a filter, as one node reads them."""

import json
import random
from dataclasses import dataclass

import pytest
from support.rows import DictEngine, run_in_slices

from ringhold.api.limits import MIB
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.wire.merge import response_bytes
from ringhold.node.state.reading import filtered_queries, pair_counts, queries
from ringhold.node.state.reading.filtered_queries import filtered_count, filtered_query
from ringhold.node.state.reading.queries import NO_TTL, RowsDamaged
from ringhold.node.state.statemachine.encoding import StoredRecord, decode_row
from ringhold.node.state.statemachine.expiry import ReadTime
from ringhold.node.state.statemachine.query_spec import (
    Output,
    PageLimits,
    QuerySpec,
    RecordTest,
    Source,
)
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.keyspace import Bounds, bounds_after, make_pair

ALL = Bounds(b"", b"")
HITS = parse_filter('{"hit": true}')
SPEC = QuerySpec(
    source=Source(index="", bounds=ALL),
    limits=PageLimits(matches_max=100, bytes_max=3 * MIB, examined_max=10_000),
    test=RecordTest(filter=HITS),
    result=Output(with_records=True),
)
EXPIRED_MS, NOW_MS, LIVE_MS = 1, 2, 1_000


@dataclass
class Row:
    key: bytes
    group: int
    hit: bool
    entry: bytes = b"v"
    padding: int = 0
    expiry_ms: int = 0

    @property
    def value(self):
        return json.dumps({"hit": self.hit, "pad": "p" * self.padding}).encode()


def engine_with(rows):
    engine = DictEngine()
    for row in rows:
        record = StoredRecord(row.value, 1, 1, [("i", row.entry)], row.expiry_ms)
        engine.rows[keyspace.row_key(row.group, row.key)] = add_checksum(record.encode())
        engine.rows[keyspace.index_range(row.group, "i", ALL).start + make_pair(row.entry, row.key)] = b""
    return engine


def all_pages(engine, groups, spec, times=NO_TTL):
    while True:
        page, _ = run_in_slices(filtered_query(engine, groups, spec, times))
        yield page
        if not page.has_more and not page.read_until:
            return
        last = page.read_until or page.matches[-1][0]
        rest = bounds_after(spec.source.bounds, last, descending=spec.source.descending)
        assert rest != spec.source.bounds
        spec = spec.with_source(bounds=rest)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_the_pages_have_each_live_match_once_and_in_order_whatever_ends_them(seed, monkeypatch):
    dice = random.Random(seed)
    for _ in range(60):
        groups, chance = range(1, dice.choice((2, 3, 6))), dice.choice((0.05, 0.5, 1))
        rows = [
            Row(b"%c%03d" % (dice.choice(b"ab"), number), dice.choice(groups), dice.random() < chance)
            for number in range(dice.choice((0, 5, 60)))
        ]
        for row in rows:
            row.entry, row.padding = dice.choice((b"u", b"v", b"w")), dice.choice((0, 0, 400))
            row.expiry_ms = dice.choice((0, 0, EXPIRED_MS, LIVE_MS))
        monkeypatch.setattr(filtered_queries, "TESTED_BYTES_PER_PAGE_MAX", dice.choice((1, 3_000, MIB)))
        monkeypatch.setattr(filtered_queries, "HELD_BYTES_MAX", dice.choice((1, 600, MIB)))
        spec = SPEC.with_source(index=dice.choice(("", "i")), descending=dice.random() < 0.5).with_limits(
            matches_max=dice.choice((1, 3, 100)),
            bytes_max=dice.choice((1, 700, MIB)),
            examined_max=dice.choice((0, 2, 25, 10_000)),
        )
        wanted = [row for row in rows if row.hit and row.expiry_ms != EXPIRED_MS]
        if spec.source.index and dice.random() < 0.5:
            spec = spec.with_source(ranges=[keyspace.equals_bounds(b"u"), keyspace.equals_bounds(b"w")])
            wanted = [row for row in wanted if row.entry != b"v"]
        if spec.source.index and dice.random() < 0.5:
            spec = spec.with_test(key_prefixes=(b"a",))
            wanted = [row for row in wanted if row.key.startswith(b"a")]
        times = dict.fromkeys(groups, ReadTime(NOW_MS, NOW_MS))
        pages = list(all_pages(engine_with(rows), groups, spec, times))
        found = [(pair, decode_row(row).value) for page in pages for pair, row in page.matches]
        pairs = [(make_pair(row.entry, row.key) if spec.source.index else row.key, row.value) for row in wanted]
        assert found == sorted(pairs, reverse=spec.source.descending)
        for page in pages:
            assert len(page.matches) <= spec.limits.matches_max
            assert len(page.matches) <= 1 or response_bytes(page.matches) <= spec.limits.bytes_max


@pytest.mark.parametrize("index", ["", "i"])
def test_a_page_tests_few_records_beyond_its_last_match(index):
    dice, groups = random.Random(0), range(1, 9)
    rows = [Row(b"%05d" % number, dice.choice(groups), number % 10 == 0) for number in range(2_000)]
    page, _ = run_in_slices(
        filtered_query(engine_with(rows), groups, SPEC.with_source(index=index).with_limits(matches_max=50))
    )
    assert len(page.matches) == 50
    assert 491 <= page.examined < 650


@pytest.mark.long
@pytest.mark.parametrize("index", ["", "i"])
def test_large_records_are_tested_one_in_a_slice_and_once_and_a_page_ends_by_their_size(index, monkeypatch):
    for module in (filtered_queries, pair_counts, queries):
        monkeypatch.setattr(module, "TESTED_BYTES_PER_PAGE_MAX", 8 * MIB)
    groups = range(1, 4)
    engine = engine_with([Row(b"%02d" % number, 1 + number % 3, False, padding=MIB - 100) for number in range(12)])
    spec = SPEC.with_source(index=index)
    page, pauses = run_in_slices(filtered_query(engine, groups, spec))
    assert page.read_until
    assert 1 < page.examined <= min(8, pauses)
    assert sum(each.examined for each in all_pages(engine, groups, spec)) == 12
    counted, pauses = run_in_slices(filtered_count(engine, groups, spec.with_result(count_only=True)))
    assert counted.counts[-1].last
    assert 1 < counted.examined <= min(8, pauses)


def test_a_small_record_that_is_much_work_for_the_filter_has_pauses():
    engine = DictEngine()
    record = StoredRecord(json.dumps({"a": [0] * 2_000}).encode(), 1, 1)
    engine.rows[keyspace.row_key(1, b"k")] = add_checksum(record.encode())
    costly = parse_filter(json.dumps({"$or": [{"a": {"$gt": number}} for number in range(50)]}))
    page, pauses = run_in_slices(filtered_query(engine, [1], SPEC.with_test(filter=costly)))
    assert not page.matches
    assert pauses > 20


def test_nothing_in_an_answer_depends_on_the_values_of_skipped_keys():
    spec = SPEC.with_source(index="i").with_limits(matches_max=3, examined_max=10).with_test(key_prefixes=(b"a",))

    def pages(hidden_hit):
        rows = [Row(b"a%02d" % number, 1, number % 4 == 0, b"%02d" % number) for number in range(30)]
        rows += [Row(b"b%02d" % number, 1, hidden_hit, b"%02d" % number, 900 * hidden_hit) for number in range(30)]
        return list(all_pages(engine_with(rows), [1], spec))

    assert pages(hidden_hit=True) == pages(hidden_hit=False)


@pytest.mark.parametrize("index", ["", "i"])
def test_a_damaged_row_is_an_error_and_no_mismatch(index):
    misses = [Row(b"%03d" % number, 1, False) for number in range(150)]  # they turn the sieve on
    engine = engine_with([*misses, Row(b"k", 1, True)])
    key = keyspace.row_key(1, b"k")
    engine.rows[key] = engine.rows[key].replace(b"true", b"null")
    with pytest.raises(RowsDamaged):
        run_in_slices(filtered_query(engine, [1], SPEC.with_source(index=index)))
