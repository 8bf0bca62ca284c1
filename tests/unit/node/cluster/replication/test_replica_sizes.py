"""The estimate of a replica's size, compared with the files of real engines."""

import asyncio
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
from support.memory_engine import MemoryEngine

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.node.base.runtime.clock import BootClock
from ringhold.node.cluster.replication.replica_sizes import (
    REPORTED_BYTES_S,
    SAMPLED_RANGES_MAX,
    ReplicaSizes,
    SizeSample,
)
from ringhold.node.state.statemachine.encoding import ROW, ROW_HEAD_BYTES, encode_content
from ringhold.node.state.statemachine.records import record_bytes
from ringhold.node.state.storage.checksums import add_checksum
from ringhold.node.state.storage.engine import Engine, WriteBatch
from ringhold.node.state.storage.keyspace import Kind, index_key, kind_range, row_key
from ringhold.node.state.storage.opening import open_engine
from ringhold.node.state.storage.sampling import sample_rows

Collection = tuple[int, int, int, int, int]
"""Records, the bytes of a key and of a value, entries for each record, and the bytes of their values."""


def store(engine: Engine, collections: Iterable[Collection]) -> GroupState:
    """Write the rows in the order of their keys, as a copy does."""
    rng, state, rows = Random(0), GroupState(), {}
    for prefix, (records, key_bytes, value_bytes, count, entry_bytes) in enumerate(collections):
        for _ in range(records):
            key = b"%d/" % prefix + rng.randbytes(key_bytes)
            entries = sorted(("i", rng.randbytes(entry_bytes)) for _ in range(count))
            content = encode_content(rng.randbytes(value_bytes), entries)
            rows[row_key(1, key)] = add_checksum(ROW.ljust(ROW_HEAD_BYTES, b"\0") + content)
            rows.update((index_key(1, *entry, key), b"") for entry in entries)
            state.keys += 1
            state.bytes += record_bytes(key, content)
    engine.write(WriteBatch(dict(sorted(rows.items()))))
    return state


@pytest.mark.long
@pytest.mark.parametrize("kind", ["sqlite", "rocksdb"])
@pytest.mark.parametrize(
    "collections",
    [
        pytest.param([(2_000, 16, 500, 3, 10)], id="documents"),
        pytest.param([(300, 300, 100, 20, 4)], id="long keys"),
        pytest.param([(40, 600, 10, 20, 600)], id="long keys and entries"),
        pytest.param([(500, 16, 2_100, 0, 0)], id="values of half a page"),
        pytest.param([(20, 16, 100_000, 0, 0)], id="large values"),
        pytest.param([(3_000, 8, 8, 0, 0), (150, 500, 8, 30, 4), (3_000, 8, 8, 0, 0)], id="few records have entries"),
    ],
)
def test_the_estimate_covers_the_files(kind: str, collections: list[Collection], tmp_path: Path) -> None:
    engine = open_engine(kind, tmp_path)
    engine.allow_format(4)
    sample = SizeSample(store(engine, collections))
    for rows, weight in sample_rows(engine, *kind_range(Kind.ROW, 1), ranges_max=SAMPLED_RANGES_MAX):
        for key, stored in rows:
            sample.add(key, stored, weight)
    engine.close()
    real_bytes = sum(file.stat().st_size for file in tmp_path.rglob("*") if file.is_file())
    assert 0.9 <= sample.disk_bytes(sample.state) / real_bytes <= (1.4 if kind == "sqlite" else 4)


@pytest.mark.long
def test_replicas_divide_the_compressed_files_by_their_sizes(tmp_path: Path) -> None:
    value, counts = b'{"currency": "EUR"}' * 500, {1: 100, 2: 300}
    rows = {row_key(group, b"%d" % n): value for group, count in counts.items() for n in range(count)}
    machines = {group: SimpleNamespace(state=GroupState(keys=n, bytes=n * len(value))) for group, n in counts.items()}
    with closing(open_engine("rocksdb", tmp_path)) as engine:
        engine.write(WriteBatch(rows))
    with closing(open_engine("rocksdb", tmp_path)) as engine:
        sizes = ReplicaSizes(engine=engine, state_machines=machines, clock=BootClock())
        assert sizes.file_share(2).bytes == pytest.approx(0.75 * engine.stats().disk_bytes, rel=0.05)
        assert sizes.file_share(2).bytes < sizes.disk_bytes(2) / 4


@pytest.mark.long
def test_unflushed_rows_count_and_reports_list_the_files_rarely(tmp_path: Path) -> None:
    now = 0.0
    with closing(open_engine("rocksdb", tmp_path)) as engine:
        sizes = ReplicaSizes(engine=engine, state_machines={}, clock=SimpleNamespace(now=lambda: now))
        empty_bytes = sizes.recent_engine_bytes()
        engine.write(WriteBatch({row_key(1, b"key"): Random(0).randbytes(100_000)}))
        asyncio.run(engine.sync())
        assert sizes.recent_engine_bytes() == empty_bytes
        now += REPORTED_BYTES_S
        assert sizes.recent_engine_bytes() >= empty_bytes + 100_000


def test_a_sample_reads_a_small_part_of_the_rows_and_weighs_each_prefix() -> None:
    engine, counts = MemoryEngine(), {b"a": 30_000, b"b": 500, b"c": 10_000}
    engine.write(WriteBatch({b"%b/%06d" % (name, n): b"" for name, count in counts.items() for n in range(count)}))
    steps = sample_rows(engine, b"a", b"z", ranges_max=SAMPLED_RANGES_MAX)
    weights = [(key, weight) for rows, weight in steps for key, _ in rows]
    assert len(weights) < 7_000
    for name, count in counts.items():
        assert sum(weight for key, weight in weights if key.startswith(name)) == pytest.approx(count, rel=0.35)
