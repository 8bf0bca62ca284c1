"""Reads of the RocksDB engine next to tombstones: their results, and the number of keys that RocksDB skips for them."""

import re
from contextlib import closing
from random import Random

import pytest

from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.rocksdb import gaps, views
from ringhold.node.state.storage.rocksdb import options as rocksdb_options
from ringhold.node.state.storage.rocksdb.engine import RocksdbEngine
from ringhold.node.state.storage.rocksdb.options import RocksdbConfig
from ringhold.node.state.storage.rocksdb.views import BOUND_BYTES, SKIPPED_MAX

OWN = [(b"m%d" % number, b"v") for number in range(3)]
TOMBSTONES = 2_000


@pytest.fixture(params=["in the memtable", "in tables"])
def engine(request, tmp_path, monkeypatch):
    """An engine with statistics, whose only rows are OWN. Many rows before and behind them are deleted."""
    plain = rocksdb_options._options_of

    def with_statistics(config, cache):
        options = plain(config, cache)
        options.enable_statistics()
        return options

    monkeypatch.setattr(rocksdb_options, "_options_of", with_statistics)
    others = [b"%s%05d" % (side, number) for side in (b"c", b"t") for number in range(TOMBSTONES)]
    with closing(RocksdbEngine(tmp_path)) as engine:
        for value in (b"other", None):
            engine.write(WriteBatch(dict.fromkeys(others, value) | dict(OWN)))
            if request.param == "in tables":
                engine._database.flush()
        yield engine


def skipped_keys(engine):
    """By the iterators that were closed so far."""
    statistics = engine._database.property_value("rocksdb.options-statistics")
    return int(re.search(r"rocksdb.number.iter.skip COUNT : (\d+)", statistics)[1])


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize(("start", "end", "rows"), [(b"m", b"n", OWN), (b"d", b"e", []), (b"p", b"q", [])])
def test_scans_stop_at_the_end_of_their_range(engine, start, end, rows, reverse):
    """A view does so even after a later write to the range, which it does not see."""
    rows = sorted(rows, reverse=reverse)
    assert engine.scan(start, end, limit=9, reverse=reverse) == rows
    with closing(engine.snapshot()) as view:
        engine.write(WriteBatch({start + b"5": b"later", b"m1": None}))
        assert view.scan(start, end, limit=9, reverse=reverse) == rows
        assert view.scan_keys([(start, end)], limit=9, reverse=reverse) == [[key for key, _ in rows]]
    assert skipped_keys(engine) < (4 * SKIPPED_MAX if reverse else 20)


def test_missing_keys_of_a_view(engine):
    """The search ends soon after the key."""
    with closing(engine.snapshot()) as view:
        assert view.get_many([b"b", b"c00000", b"m1", b"s"]) == [None, None, b"v", None]
    assert skipped_keys(engine) < 4 * SKIPPED_MAX


@pytest.mark.parametrize("reverse", [False, True])
def test_scans_pass_the_tombstones_within_their_range(engine, reverse):
    """These count as skipped, so the other tests would notice them."""
    engine.write(WriteBatch({b"a": b"v", b"z": b"v"}))
    assert engine.scan(b"", b"zz", limit=9, reverse=reverse) == sorted(
        [(b"a", b"v"), *OWN, (b"z", b"v")], reverse=reverse
    )
    assert skipped_keys(engine) >= 2 * TOMBSTONES


def test_keys_that_are_longer_than_a_bound(engine):
    """They are found all the same."""
    long = b"n" * BOUND_BYTES
    engine.write(WriteBatch({long + b"1": b"1", long + b"2": b"2"}))
    with closing(engine.snapshot()) as view:
        assert view.get_many([b"m0", long + b"2", long]) == [b"v", b"2", None]
        assert view.scan(b"n", long + b"2", limit=9) == [(long + b"1", b"1")]


@pytest.mark.long
@pytest.mark.ci_variants("1")
@pytest.mark.parametrize("seed", range(3))
def test_views_match_a_dict_while_their_bounds_move(tmp_path, seed):
    """With runs of tombstones and deleted ranges in many tables, which later writes and compactions change."""
    rng, rows, views = Random(seed), {}, []
    keys = sorted(b"%04d" % number + rng.choice([b"", b"\0", b"\xff" * 20]) for number in range(3_000))
    config = RocksdbConfig(write_buffer_bytes=64 * 1024, table_bytes=32 * 1024)
    with closing(RocksdbEngine(tmp_path, config)) as engine:
        for _ in range(60):
            first, batch = rng.randrange(len(keys) - 1), WriteBatch()
            run, choice = keys[first : first + rng.randrange(2, 400)], rng.random()
            if choice < 0.15:
                batch.delete_range(run[0], run[-1] + b"\0")
            else:
                batch.changes = {key: rng.randbytes(100) if choice > 0.5 else None for key in run}
            engine.write(batch)
            rows = {key: value for key, value in (rows | dict.fromkeys(run) | batch.changes).items() if value}
            views = [*views[-3:], (engine.snapshot(), dict(sorted(rows.items())))]
            for view, then in views * 3:
                start, end = sorted(rng.sample(keys, 2))
                limit, reverse = rng.choice([1, 50, 5_000]), rng.random() < 0.5
                within = [(key, value) for key, value in then.items() if start <= key < end]
                assert view.scan(start, end, limit=limit, reverse=reverse) == within[:: -1 if reverse else 1][:limit]
                assert view.get_many([end, start]) == [then.get(end), then.get(start)]


@pytest.mark.parametrize("reverse", [False, True])
def test_a_drained_queue_is_polled_without_its_tombstones(engine, reverse):
    """Jobs that come later are found, also one that sorts before all that are done."""

    def poll():
        with closing(engine.snapshot()) as view:
            return view.scan_keys([(b"queue/", b"queue0")], limit=1, reverse=reverse)[0]

    for value in (b"job", None):
        engine.write(WriteBatch({b"queue/%05d" % number: value for number in range(TOMBSTONES)}))
    assert not any(poll() for _ in range(gaps.SCANS_PER_SEARCH))
    skipped = skipped_keys(engine)
    for job in (b"queue/7", b"queue/8", b"queue/9"):
        engine.write(WriteBatch({job: b"job"}))
        assert poll() == [job]
        engine.write(WriteBatch({job: None}))
        assert poll() == []
    assert skipped_keys(engine) - skipped < TOMBSTONES // 2
    engine.write(WriteBatch({b"queue/": b"job"}))
    assert poll() == [b"queue/"]


@pytest.mark.long
def test_gaps_hide_no_row_from_any_view(tmp_path, monkeypatch):
    """Old and new views scan random ranges between random writes, and each finds what a dictionary had."""
    for name, value in {"SCANS_PER_SEARCH": 2, "GAPS_PER_PREFIX_MAX": 3, "CHANGES_PER_SWEEP": 500}.items():
        monkeypatch.setattr(gaps, name, value)
    monkeypatch.setattr(views, "SKIPPED_MAX", 1)
    rng, rows, opened, with_gap = Random(0), {}, [], 0
    keys = [b"grou%d%d" % (group, number) for group in range(2) for number in range(8)]
    with closing(RocksdbEngine(tmp_path)) as engine:
        for number in range(1_000):
            changes = {key: rng.choice([None, None, None, b"", b"%d" % number]) for key in rng.sample(keys, 3)}
            engine.write(WriteBatch(changes))
            rows = rows | changes
            opened = [(engine.snapshot(), rows), *opened[:3]]
            for view, had in rng.choices(opened, k=6):
                start, end = rng.choice([b"g", *keys[::2]]), rng.choice([*keys, b"z"])
                limit, reverse = rng.randrange(4), rng.random() < 0.3
                live = [key for key, value in had.items() if start <= key < end and value is not None]
                expected = sorted(live, reverse=reverse)[:limit]
                with_gap += view._behind_gaps([(start, end)]) != [(start, end)]
                if rng.random() < 0.5:
                    assert view.scan_keys([(start, end)], limit=limit, reverse=reverse) == [expected]
                else:
                    assert view.scan(start, end, limit=limit, reverse=reverse) == [(key, had[key]) for key in expected]
                assert view.get(end) == had.get(end)
    assert with_gap > 100
