"""Chunks of a snapshot: they contain the same rows however they are divided, and an invalid chunk is rejected."""

from collections.abc import Callable, Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.memory_engine import MemoryEngine
from support.raft_replica import initial_configuration

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RowChanges, SnapshotChunk
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState
from ringhold.node.cluster.snapshots import chunks
from ringhold.node.cluster.snapshots.chunks import (
    InvalidChunk,
    SnapshotRows,
    batch_of,
    checksum_of,
    group_state_of,
    validate_chunk,
)
from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import Damaged, add_checksum
from ringhold.node.state.storage.engine import Row, WriteBatch

MEMBERS = initial_configuration(["a"]).encode()
STATE = add_checksum(GroupState(applied_index=9, configuration=MEMBERS).SerializeToString())
GROUP = 3

ROWS: list[Row] = [
    (keyspace.row_key(GROUP, b"a"), add_checksum(b"1")),
    (keyspace.row_key(GROUP, b"b"), add_checksum(b"2")),
    (keyspace.index_key(GROUP, "i", b"v", b"a"), b""),
    (keyspace.dedupe_key(GROUP, 5, b"id"), add_checksum(b"3")),
    (keyspace.prefix(keyspace.Kind.EXPIRY, GROUP) + b"5a", b""),
]


def make_chunk(rows: Sequence[Row], before: int, *, state: bytes, is_last: bool) -> SnapshotChunk:
    changes = RowChanges(keys=[key for key, _ in rows], values=[value for _, value in rows])
    chunk = SnapshotChunk(transfer_id=7, state=state, changes=changes.SerializeToString(), is_last=is_last)
    chunk.checksum = checksum_of(chunk, before)
    return chunk


def chain(rows: Sequence[Row], cuts: set[int]) -> list[SnapshotChunk]:
    """The rows in chunks, with a new chunk at each of these positions."""
    starts = [0, *sorted(split for split in cuts if 0 < split < len(rows))]
    sent: list[SnapshotChunk] = []
    before = 0
    for start, end in zip(starts, [*starts[1:], len(rows)], strict=True):
        is_last = end == len(rows)
        chunk = make_chunk(rows[start:end], before, state=STATE if is_last or not start else b"", is_last=is_last)
        sent.append(chunk)
        before = chunk.checksum
    return sent


def received_rows(given: Sequence[SnapshotChunk]) -> list[Row]:
    """The rows of consecutive chunks. Raises InvalidChunk if they are not consecutive."""
    rows: list[Row] = []
    view = before = 0
    for chunk in given:
        validate_chunk(chunk, view, before)
        view, before = chunk.transfer_id, chunk.checksum
        rows += batch_of(chunk, GROUP).changes.items()
    return rows


def engine_of(rows: Sequence[Row]) -> MemoryEngine:
    engine = MemoryEngine()
    engine.write(WriteBatch({**dict(rows)}))
    return engine


def split(engine: MemoryEngine) -> list[list[Row]]:
    """All rows, in the parts that `SnapshotRows` makes."""
    rows, pieces = SnapshotRows(group=GROUP, reader=engine), []
    while not rows.is_at_end:
        pieces.append(rows.next_rows())
    return pieces


@pytest.mark.long
@given(cuts=st.sets(st.integers(0, len(ROWS))))
def test_chunks_contain_the_same_rows_wherever_they_are_divided(cuts: set[int]) -> None:
    """The receiver gets all rows in any case."""
    assert received_rows(chain(ROWS, cuts)) == ROWS


def test_a_group_without_rows_is_one_chunk() -> None:
    """The chunk contains the state of the group and is the last one."""
    (chunk,) = chain([], set())
    assert received_rows([chunk]) == []
    assert group_state_of(chunk).applied_index == 9


Change = Callable[[list[SnapshotChunk]], None]


def damage_value(sent: list[SnapshotChunk]) -> None:
    sent[1].changes = sent[1].changes[:-1] + b"?"


def damage_state(sent: list[SnapshotChunk]) -> None:
    sent[0].state += b"x"


def lose_one(sent: list[SnapshotChunk]) -> None:
    del sent[1]


def lose_the_first(sent: list[SnapshotChunk]) -> None:
    del sent[0]


def repeat_one(sent: list[SnapshotChunk]) -> None:
    sent.insert(1, sent[1])


def swap(sent: list[SnapshotChunk]) -> None:
    sent[1:3] = sent[2:0:-1]


def end_early(sent: list[SnapshotChunk]) -> None:
    sent[1].is_last = True


def change_view(sent: list[SnapshotChunk]) -> None:
    sent[1].transfer_id = 8


def without_view(sent: list[SnapshotChunk]) -> None:
    sent[0].transfer_id = 0


CHANGES: list[Change] = [
    damage_value,
    damage_state,
    lose_one,
    lose_the_first,
    repeat_one,
    swap,
    end_early,
    change_view,
    without_view,
]


def test_an_invalid_chunk_is_rejected() -> None:
    """A changed, missing, repeated or misplaced chunk, or one of another view."""
    for change in CHANGES:
        sent = chain(ROWS, {1, 2, 3})
        change(sent)
        with pytest.raises(InvalidChunk):
            received_rows(sent)


FOREIGN_ROWS: list[list[Row]] = [
    [(keyspace.row_key(GROUP + 1, b"a"), add_checksum(b""))],
    [(keyspace.log_key(GROUP, 1), add_checksum(b""))],
    [(keyspace.vote_key(GROUP), add_checksum(b""))],
    [(keyspace.state_key(GROUP), add_checksum(b""))],
    [(keyspace.node_key("x"), b"")],
    [(b"", b"")],
    [(b"\x7f", b"")],
]


def test_rows_of_other_groups_and_kinds_are_rejected() -> None:
    """A sender with valid checksums can still only write rows of the group."""
    for rows in FOREIGN_ROWS:
        chunk = make_chunk(rows, 0, state=STATE, is_last=True)
        with pytest.raises(InvalidChunk):
            received_rows([chunk])


def test_changes_outside_of_the_group_are_rejected() -> None:
    """Neither a row, nor a deleted key, nor a deleted range may reach beyond it. Keys and values come in pairs."""
    start, end = keyspace.kind_range(keyspace.Kind.ROW, GROUP)
    invalid = [RowChanges(keys=[start]), RowChanges(deleted_starts=[start], deleted_ends=[end + b"a"])]
    for ((key, value),) in FOREIGN_ROWS:
        invalid += [RowChanges(keys=[key], values=[value]), RowChanges(deleted_keys=[key])]
        invalid.append(RowChanges(deleted_starts=[key], deleted_ends=[key + b"a"]))
    for encoded in [b"\xff", *(changes.SerializeToString() for changes in invalid)]:
        with pytest.raises(InvalidChunk):
            batch_of(SnapshotChunk(changes=encoded), GROUP)


def test_a_chunk_without_changes_is_rejected() -> None:
    chunk = make_chunk([], 0, state=STATE, is_last=False)
    chunk.ClearField("changes")
    with pytest.raises(InvalidChunk):
        received_rows([chunk])


def test_a_damaged_state_is_rejected() -> None:
    """The receiver verifies the checksum of the state, and whether a group can have it."""
    without_members, full = GroupState(), GroupState(revision=2**62, configuration=MEMBERS)
    ahead = GroupState(applied_index=9, configuration_index=10, configuration=MEMBERS)
    payloads = (b"\xff", *(each.SerializeToString() for each in (without_members, full, ahead)))
    for state in (STATE[:-1] + b"?", *map(add_checksum, payloads)):
        with pytest.raises(InvalidChunk):
            group_state_of(make_chunk([], 0, state=state, is_last=True))


@pytest.mark.long
@given(
    sizes=st.lists(st.sampled_from([0, 1, 100, 5_000, 40_000, 70_000, 200_000]), max_size=30),
)
def test_chunks_have_a_limited_size(sizes: list[int]) -> None:
    """A chunk ends with the row that fills it."""
    rows = [(keyspace.row_key(GROUP, b"%04d" % number), add_checksum(bytes(size))) for number, size in enumerate(sizes)]
    rows += [(keyspace.row_key(GROUP + 1, b"other"), add_checksum(b""))]
    engine = engine_of(rows)
    pieces = split(engine)
    assert [row for piece in pieces for row in piece] == rows[:-1]
    for piece in pieces:
        size = sum(len(key) + len(value) for key, value in piece[:-1])
        assert size < chunks.CHUNK_BYTES_MAX
        assert len(piece) <= chunks.CHUNK_ROWS_MAX


def test_a_snapshot_contains_every_kind_of_rows() -> None:
    """Records, index entries, outcomes and expiry entries, but neither log nor vote nor state."""
    others = [(keyspace.log_key(GROUP, 1), b"l"), (keyspace.vote_key(GROUP), b"v"), (keyspace.state_key(GROUP), b"s")]
    engine = engine_of([*ROWS, *others])
    assert [row for piece in split(engine) for row in piece] == ROWS


def test_a_damaged_row_is_not_sent() -> None:
    """Each kind of row is verified. An index entry must have no value."""
    for at in [0, 2, 3]:
        rows = [*ROWS]
        rows[at] = (rows[at][0], rows[at][1][:-1] + b"?")
        with pytest.raises(Damaged):
            split(engine_of(rows))
