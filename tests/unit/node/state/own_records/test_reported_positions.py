"""Reported engine positions distinguish a restart from an old state of a disk, and survive restarts of this node."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.memory_engine import MemoryEngine

from ringhold.node.cluster.peers.incarnations import ProcessIncarnation, is_below_reported
from ringhold.node.state.own_records.reported_positions import (
    ReportedPosition,
    ReportedPositions,
    reported_position_key,
)
from ringhold.node.state.storage.checksums import Damaged, add_checksum
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.synced_position import EnginePosition, new_engine_id


def at(number: int, generation: int = 1) -> EnginePosition:
    return EnginePosition(new_engine_id(generation, lambda bits: 7), number)


def report(node_id: str, generation: int, nonce: int, number: int) -> ReportedPosition:
    return ReportedPosition.of_own_engine(node_id, generation, nonce, at(number))


def test_a_process_must_open_what_other_processes_reported() -> None:
    """Reports of the process itself do not count, because it may have opened less before it wrote more."""
    reported = report("a", 1, 5, 10)
    for generation, nonce, opened, is_old in [(1, 5, 3, False), (2, 6, 9, True), (1, 6, 9, True), (2, 6, 10, False)]:
        assert is_below_reported("a", ProcessIncarnation(generation, nonce, at(opened)), reported) is is_old


def test_a_report_that_the_node_has_not_made_does_not_count() -> None:
    """Whichever field is wrong, and also if it is the report of another node."""
    process, reported = ProcessIncarnation(2, 6, at(10)), report("a", 2, 6, 20)
    for wrong in (
        replace(reported, generation=1),
        replace(reported, nonce=5),
        replace(report("a", 1, 5, 10), position=at(11)),
        replace(report("a", 1, 5, 10), position=at(1, generation=2)),
        report("b", 1, 5, 11),
    ):
        assert not is_below_reported("a", process, wrong)


def test_the_highest_position_is_kept() -> None:
    """A late heartbeat of an earlier generation, or of another process with the same one, changes nothing."""
    positions = ReportedPositions(MemoryEngine())
    for generation, nonce, number, kept in [
        (2, 6, 10, 10),
        (1, 5, 99, 10),
        (2, 7, 99, 10),
        (3, 7, 9, 10),
        (3, 7, 11, 11),
    ]:
        positions.record("a", report("a", generation, nonce, number))
        assert positions.get("a") == (report("a", 2, 6, 10) if kept == 10 else report("a", 3, 7, 11))


def test_a_saved_report_that_its_node_has_not_made_is_dropped() -> None:
    """It would hide all true reports, and the node would refuse each hello that contains it."""
    engine = MemoryEngine()
    engine.write(WriteBatch({reported_position_key("a"): report("b", 1, 5, 10).encode()}))
    assert ReportedPositions(engine).get("a") is None


def test_a_later_engine_has_a_higher_position() -> None:
    """So a rebuilt engine is accepted although it has fewer batches. A recovery also gives the engine a higher id."""
    first = new_engine_id(4, lambda bits: 2**bits - 1)
    recovered = new_engine_id(4, lambda bits: 0, by_recovery=True)
    second = new_engine_id(5, lambda bits: 0)
    assert first < recovered < second < 2**64
    assert EnginePosition(first, 2**63) < EnginePosition(second, 0)
    assert EnginePosition(recovered, 0).generation == 4


def test_changed_positions_are_saved_in_one_batch() -> None:
    """Without a change nothing is written. Forgotten nodes are deleted."""
    engine = MemoryEngine()
    positions = ReportedPositions(engine)
    positions.save()
    assert engine.scan(b"", b"\xff", limit=9) == []
    for node_id, number in (("a", 3), ("b", 4), ("a", 5)):
        positions.record(node_id, report(node_id, 1, 0, number))
    positions.save()
    assert [key for key, _ in engine.scan(b"", b"\xff", limit=9)] == [*map(reported_position_key, "ab")]
    restarted = ReportedPositions(engine)
    assert restarted.get("a") == report("a", 1, 0, 5)
    assert restarted.get("b") == report("b", 1, 0, 4)
    assert restarted.get("c") is None
    restarted.forget(["a", "unknown"])
    restarted.save()
    assert ReportedPositions(engine).get("a") is None
    assert ReportedPositions(engine).get("b") == report("b", 1, 0, 4)


numbers = st.integers(0, 2**64 - 1)
positions = st.builds(EnginePosition, numbers, numbers)


@pytest.mark.long
@given(st.builds(ReportedPosition, numbers, numbers, positions, st.binary(min_size=16, max_size=16)))
def test_a_reported_position_is_the_same_in_hellos_and_on_disk(reported: ReportedPosition) -> None:
    """Both encodings are reversible."""
    assert ReportedPosition.from_proto(reported.to_proto()) == reported
    assert ReportedPosition.decode(reported.encode()) == reported


def test_damaged_positions_are_detected() -> None:
    """The constructor raises Damaged, so that the node does not start with an incomplete record."""
    for stored in (b"", add_checksum(b"short"), report("a", 1, 2, 3).encode()[:-1]):
        with pytest.raises(Damaged):
            ReportedPosition.decode(stored)
    engine = MemoryEngine()
    engine.write(WriteBatch({reported_position_key("a"): b"wrong"}))
    with pytest.raises(Damaged):
        ReportedPositions(engine)
