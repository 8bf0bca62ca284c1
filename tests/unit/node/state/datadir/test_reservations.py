"""Copies reserve their disk space, and stop before clients lose the room to write (P22)."""

import os
from contextlib import closing, suppress
from pathlib import Path

import pytest
from support.devices import small_disk

from ringhold.api.limits import MIB
from ringhold.node.state.datadir.disk_space import DiskSpace, NoRoom, Reserve, TransferReservation, read_disk_space
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import row_key
from ringhold.node.state.storage.opening import open_engine

RESERVE, FLOOR, TOTAL = 1_000, 1_250, 100_000


def reserve_with(free_bytes: int) -> Reserve:
    reserve = Reserve(RESERVE)
    reserve.update(DiskSpace(free_bytes, TOTAL), 0)
    return reserve


def write(reserve: Reserve, reservation: TransferReservation, size: int) -> None:
    """Write small chunks, and check the device whenever the reserve asks for it."""
    free_bytes = reserve.space.free_bytes
    for _ in range(size // 20):
        reservation.use(20)
        free_bytes -= 25
        if reserve.is_check_due.is_set():
            reserve.is_check_due.clear()
            reserve.unchecked_bytes = 0
            reserve.update(DiskSpace(free_bytes, TOTAL), 0)


def test_reservations_add_up_until_they_are_released() -> None:
    reserve = reserve_with(FLOOR + 1_000)
    first = reserve.reserve_transfer(600)
    with pytest.raises(NoRoom) as refused:
        reserve.reserve_transfer(600)
    assert refused.value.missing_bytes == 200
    first.release()
    first.release()
    reserve.reserve_transfer(600)
    assert reserve.reserved_bytes == 600


def test_what_a_copy_has_written_does_not_count_twice() -> None:
    reserve = reserve_with(FLOOR + 1_000)
    write(reserve, reserve.reserve_transfer(600), 400)
    reserve.reserve_transfer(400)
    assert reserve.reserved_bytes == 500


@pytest.mark.parametrize(("expected", "replaced"), [(0, 0), (100, 0), (100, 100), (0, 100)])
def test_a_copy_that_outgrows_its_estimate_leaves_room_for_clients_and_other_copies(expected, replaced) -> None:
    reserve = reserve_with(FLOOR + 2_000)
    reserve.reserve_transfer(500)
    reservation = reserve.reserve_transfer(expected, replaced_bytes=replaced)
    with pytest.raises(NoRoom):
        write(reserve, reservation, 2_000)
    assert FLOOR + 500 <= reserve.space.free_bytes < FLOOR + 600


def test_clients_may_take_what_a_copy_has_reserved() -> None:
    reserve = reserve_with(FLOOR + 1_000)
    reservation = reserve.reserve_transfer(1_000)
    assert reserve.admits(500)
    reserve.charge(500)
    with pytest.raises(NoRoom):
        reservation.use(20)


def test_a_full_member_replaces_its_rows_by_no_larger_ones_until_the_device_has_almost_no_space() -> None:
    reserve = reserve_with(RESERVE - 1)
    for expected, replaced in [(101, 100), (0, 0)]:
        with pytest.raises(NoRoom):
            reserve.reserve_transfer(expected, replaced_bytes=replaced)
    reservation = reserve.reserve_transfer(100, replaced_bytes=100)
    write(reserve, reservation, 400)
    with pytest.raises(NoRoom):
        write(reserve, reservation, 400)


@pytest.mark.parametrize(("free_bytes", "spare_bytes"), [(RESERVE - 100, 650), (RESERVE + 100, 100)])
def test_a_replacement_may_add_the_temporary_rows_that_fit(free_bytes: int, spare_bytes: int) -> None:
    """But no records."""
    for growth, temporary in [(spare_bytes + 1, spare_bytes + 1), (spare_bytes, spare_bytes - 1)]:
        with pytest.raises(NoRoom):
            reserve_with(free_bytes).reserve_transfer(100 + growth, replaced_bytes=100, added_temporary_bytes=temporary)
    reserve_with(free_bytes).reserve_transfer(100 + spare_bytes, replaced_bytes=100, added_temporary_bytes=spare_bytes)


def test_a_replacement_stops_at_the_reserve_if_the_old_rows_keep_their_space() -> None:
    reserve = reserve_with(FLOOR)
    reservation = reserve.reserve_transfer(5_000, replaced_bytes=5_000)
    with pytest.raises(NoRoom):
        write(reserve, reservation, 400)
    assert RESERVE <= reserve.space.free_bytes < RESERVE + 100


def test_compressed_rows_use_up_their_reservation_at_their_real_size() -> None:
    reserve = reserve_with(FLOOR + 1_000)
    reserve.reserve_transfer(500, file_ratio=0.25).use(800)
    assert reserve.reserved_bytes == 250


def test_a_full_member_keeps_rows_whose_space_a_copy_could_not_reuse() -> None:
    """Unless deleting them ends the shortage. Even then it writes nothing before their space is free."""
    reserve = reserve_with(RESERVE - 1)
    with pytest.raises(NoRoom):
        reserve.reserve_transfer(600, replaced_bytes=600, reuses_space=False)
    reservation = reserve.reserve_transfer(600, replaced_bytes=900, reuses_space=False)
    with pytest.raises(NoRoom):
        reservation.use(20)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["sqlite", "rocksdb"])
def test_a_copy_to_a_full_disk_stops_before_the_engine_fails(kind: str, tmp_path: Path) -> None:
    """Even if its estimate is far too low, and the next check of the device is late."""
    with small_disk(tmp_path / "disk", "19m") as disk, closing(open_engine(kind, disk / "engine")) as engine:
        reserve = Reserve(20 * MIB)
        reserve.update(read_disk_space(disk), 0)
        reservation = reserve.reserve_transfer(MIB, replaced_bytes=MIB, reuses_space=engine.reuses_space_at_once)
        with suppress(NoRoom):
            for number in range(100):
                reservation.use(MIB // 4)
                engine.write(WriteBatch({row_key(1, b"%d" % number): os.urandom(MIB // 4)}))
        assert engine.try_sync(60)
        assert engine.get(row_key(1, b"0"))
        assert read_disk_space(disk).free_bytes >= reserve.bytes // 5
