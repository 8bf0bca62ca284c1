"""Tests the records and the timer of `benchmarks.stress.stalls`."""

import asyncio
import os
from itertools import count

import pytest

from benchmarks.stress import timed_node
from benchmarks.stress.heavy_requests import LIMITS, SHAPES
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import Deriver


@pytest.mark.parametrize("name", [name for name, shape in SHAPES.items() if shape.declared])
def test_a_heavy_record_is_legal(name):
    """A record that nodes refuse would measure nothing."""
    shape = SHAPES[name]
    value = shape.value(0xFFFF).encode()
    assert len(value) <= LIMITS.value_bytes_max
    assert Deriver([IndexDefinition.parse("i0", b"", shape.declared[0])]).entries(b"key", value)


def test_a_long_callback_is_noted_with_the_place_where_its_task_waits(monkeypatch, tmp_path):
    """With a clock that advances by 10 ms whenever it is read."""

    async def work():
        await asyncio.sleep(0)

    monkeypatch.setattr(timed_node, "thread_time", count(0, 0.01).__next__)
    monkeypatch.setattr(asyncio.Handle, "_run", asyncio.Handle._run)  # restores it afterwards
    file = os.open(tmp_path / "callbacks", os.O_WRONLY | os.O_CREAT)
    timed_node.time_callbacks(file)
    asyncio.run(work())
    os.close(file)
    assert (tmp_path / "callbacks").read_text().splitlines()[0] == f"10.0 {work.__qualname__}"
