"""The drill's verification fails for each kind of wrong answer, and its figures say what the logs say."""

import json
import zlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from benchmarks.copies.ledger import Ledger
from benchmarks.copies.logs import Copies, copies_of
from benchmarks.copies.records import FIELDS, SMALL_BYTES, Dataset, key_of, order_of, total_of
from benchmarks.harness.errors import BenchmarkFailed
from benchmarks.systems.servers import Server
from ringhold import Match, Record
from ringhold.core.language.indexes.index_values import encode_index_value

RIGHT = [(0, 0), (1, 1), (2, 2)]
"""Numbers and revisions. Record 3 is deleted, and the write that would give record 2 its revision 3 has failed."""


async def verify(what: str, answer: list[tuple[int, int]]) -> None:
    async def records() -> AsyncIterator[Record]:
        for number, revision in answer:
            yield Record(key_of(number), order_of(number, revision), 1, 1)

    async def matches() -> AsyncIterator[Match]:
        for number, revision in answer:
            yield Match(key_of(number), encode_index_value(total_of(number, revision)), None)

    ledger = Ledger(Dataset("sqlite", 4, 1), acknowledged={1: 1, 2: 2, 3: 47}, in_doubt={2})
    await (ledger.check_records(records()) if what == "records" else ledger.check_index("total", matches()))


@pytest.mark.parametrize("what", ["records", "index"])
async def test_only_right_answers_pass(what: str) -> None:
    """A failed write may have been applied. Nothing else may be missing, old, repeated, undeleted or unknown."""
    await verify(what, RIGHT)
    await verify(what, [*RIGHT[:2], (2, 3)])
    for answer, complaint in (
        (RIGHT[1:], "is missing"),
        (RIGHT[:2], "is missing"),
        ([(0, 0), (1, 0), (2, 2)], "should have"),
        ([*RIGHT, (2, 3)], "twice"),
        ([*RIGHT, (3, 46)], "should have"),
        ([*RIGHT, (4, 0)], "never written"),
    ):
        with pytest.raises(BenchmarkFailed, match=complaint):
            await verify(what, answer)


async def test_an_index_must_be_in_order() -> None:
    """Also if all its entries are right."""
    with pytest.raises(BenchmarkFailed, match="out of order"):
        await verify("index", RIGHT[::-1])


def test_orders_have_their_size_and_fields() -> None:
    """They also compress too little for an engine to hide their size."""
    orders = [order_of(number, 3) for number in range(200)]
    assert {len(order) for order in orders} == {SMALL_BYTES}
    assert json.loads(orders[7]).items() >= {name: value_of(7, 3) for name, value_of in FIELDS.items()}.items()
    assert len(zlib.compress(b"".join(orders))) > 0.6 * SMALL_BYTES * len(orders)


def test_copies_are_counted_from_the_log(tmp_path: Path) -> None:
    """Not those of an earlier step, of the system group, or of a line that is still being written."""
    events = [("started", 1), ("started", 0), ("started", 1), ("aborted", 1), ("started", 1), ("completed", 1)]
    lines = [
        {"time": f"1970-01-01T00:00:0{at}Z", "event": f"snapshot_{name}", "group": group, "bytes": 9, "reason": "why"}
        for at, (name, group) in enumerate(events)
    ]
    log = tmp_path / "node.log"
    log.write_text("\n".join([*map(json.dumps, lines), '{"event": "snapshot_']))
    assert copies_of([Server("", log, None)], since=1) == Copies(2, 1, 1, 9, 2.0, 5.0, {"why": 1})
