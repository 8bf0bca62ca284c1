"""Staged batches return rows as if the batch were already written."""

from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.rows import DictEngine

from ringhold.node.state.statemachine.staged import CACHED_KEYS_MAX, StagedBatch
from ringhold.node.state.storage.engine import WriteBatch


def staged(content: dict[bytes, bytes]) -> tuple[StagedBatch, DictEngine]:
    rows = DictEngine()
    rows.rows = content
    return StagedBatch(rows, WriteBatch()), rows


def test_get_sees_pending_writes() -> None:
    """Pending puts and deletes hide the stored value. An empty value is a value."""
    view, _ = staged({b"a": b"1", b"b": b"2", b"c": b"3"})
    view.changes[b"a"] = b""
    view.changes[b"b"] = None
    assert [view.get(key) for key in (b"a", b"b", b"c", b"d")] == [b"", None, b"3", None]


def test_prefetch_reads_once() -> None:
    """Prefetched keys need no further read, including missing ones. Pending keys are not read."""
    view, rows = staged({b"a": b"1", b"b": b"2"})
    view.changes[b"b"] = b"3"
    view.prefetch([b"a", b"b", b"absent"])
    assert rows.reads == 1
    assert [view.get(key) for key in (b"a", b"b", b"absent")] == [b"1", b"3", None]
    view.changes[b"a"] = None
    assert view.get(b"a") is None
    assert rows.reads == 1


def test_size_of_the_prefetch_cache_is_limited() -> None:
    """Results stay correct when the cache is cleared."""
    view, rows = staged({b"a": b"1"})
    view.prefetch([b"a"])
    view.prefetch([b"%d" % number for number in range(CACHED_KEYS_MAX)])
    reads = rows.reads
    assert view.get(b"a") == b"1"
    assert rows.reads == reads + 1


def test_only_unknown_keys_are_prefetched() -> None:
    """Keys that were prefetched or changed before are not read again."""
    read: list[bytes] = []

    class RecordingEngine(DictEngine):
        def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
            read.extend(keys)
            return super().get_many(keys)

    view = StagedBatch(RecordingEngine(), WriteBatch())
    view.changes[b"b"] = b""
    view.changes[b"c"] = None
    view.prefetch([b"a", b"b", b"c"])
    view.prefetch([b"a", b"b", b"c", b"d"])
    assert read == [b"a", b"d"]


def test_scan_merges_pending_writes() -> None:
    """A scan includes pending puts, omits pending deletes, and still returns up to `limit` rows."""
    view, _ = staged({b"%d" % number: b"" for number in range(1, 9)})
    view.changes[b"25"] = b"new"
    view.changes[b"9"] = b"outside"
    view.changes[b"2"] = None
    view.changes[b"4"] = None
    assert [key for key, _ in view.scan(b"1", b"9", limit=4)] == [b"1", b"25", b"3", b"5"]
    assert [key for key, _ in view.scan(b"1", b"9", limit=99)] == [b"1", b"25", b"3", b"5", b"6", b"7", b"8"]
    assert [key for key, _ in view.scan(b"2", b"9", limit=2)] == [b"25", b"3"]
    assert [key for key, _ in view.scan(b"4", b"9", limit=4)] == [b"5", b"6", b"7", b"8"]
    assert [key for key, _ in view.scan(b"25", b"4", limit=9)] == [b"25", b"3"]


KEYS = st.sampled_from([bytes([number]) for number in range(8)])
VALUES = st.binary(max_size=4)


@pytest.mark.long
@given(st.dictionaries(KEYS, VALUES), st.dictionaries(KEYS, st.none() | VALUES), st.integers(1, 8), st.integers(0, 9))
def test_a_scan_does_not_depend_on_what_is_written_already(stored, changes, limit, bytes_max):
    """Replicas cut their batches at different places, and must find the same rows."""
    rows = DictEngine()
    rows.rows = dict(stored)
    found = StagedBatch(rows, WriteBatch(changes)).scan(b"\1", b"\7", limit=limit, bytes_max=bytes_max)
    rows.write(WriteBatch(changes))
    assert found == rows.scan(b"\1", b"\7", limit=limit, bytes_max=bytes_max)
