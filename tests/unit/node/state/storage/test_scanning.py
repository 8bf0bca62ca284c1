"""`scan_all` returns all rows of a range of any size."""

from support.memory_engine import MemoryEngine

from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.scanning import ROWS_PER_SCAN, scan_all


def test_every_row_is_returned_once_in_order() -> None:
    """This holds over several slices. Rows outside of the range are not included."""
    engine = MemoryEngine()
    rows = {b"k%06d" % number: b"%d" % number for number in range(2 * ROWS_PER_SCAN + 1)}
    engine.write(WriteBatch({b"j": b"", **rows, b"l": b""}))
    assert list(scan_all(engine, b"k", b"l")) == list(rows.items())


def test_empty_range_is_not_read() -> None:
    """This includes ranges whose end is before their start."""
    engine = MemoryEngine()
    engine.write(WriteBatch({b"b": b""}))
    assert list(scan_all(engine, b"c", b"a")) == []
    assert list(scan_all(engine, b"c", b"d")) == []
