"""The encoding of stored keys and values."""

import doctest

import pytest
from support.stored_keys import GROUP_MAX

from ringhold.node.state.storage import keyspace
from ringhold.node.state.storage.checksums import Damaged, add_checksum, verify_checksum
from ringhold.node.state.storage.keyspace import Bounds, Kind


def test_doctests() -> None:
    """The examples in the docstrings are correct."""
    assert doctest.testmod(keyspace).failed == 0


def test_golden_keys() -> None:
    """The encoding of keys never changes, because they are stored on disk."""
    for stored, hexadecimal in (
        (keyspace.node_key("identity"), "01 69 64 65 6e 74 69 74 79"),
        (keyspace.state_key(1), "02 00 00 00 01"),
        (keyspace.vote_key(1), "03 00 00 00 01"),
        (keyspace.replica_key(1), "09 00 00 00 01"),
        (keyspace.log_key(1, 258), "04 00 00 00 01 00 00 00 00 00 00 01 02"),
        (keyspace.row_key(7, b"k\x00"), "05 00 00 00 07 6b 00"),
        (
            keyspace.index_key(7, "city", b"Paris", b"user:1"),
            "06 00 00 00 07 63 69 74 79 00 01 50 61 72 69 73 00 01 75 73 65 72 3a 31",
        ),
        (keyspace.index_key(7, "tag", b"a\x00", b"k"), "06 00 00 00 07 74 61 67 00 01 61 00 ff 00 01 6b"),
        (keyspace.dedupe_key(7, 3, b"id"), "07 00 00 00 07 00 00 00 00 00 00 00 03 69 64"),
    ):
        assert stored.hex(" ") == hexadecimal


def test_numbers_of_kinds() -> None:
    """The numbers are stored on disk."""
    assert {kind.name: kind.value for kind in Kind} == {
        "NODE": 1, "STATE": 2, "VOTE": 3, "LOG": 4, "ROW": 5, "INDEX": 6, "DEDUPE": 7, "EXPIRY": 8, "REPLICA": 9,
        "HISTORY": 10, "CATALOG": 11, "PRESERVED": 12, "PREPARED": 13, "DECISION": 14, "CLAIM": 15, "POSTPONED": 16,
    }  # fmt: skip


def test_range_of_highest_group_and_kind() -> None:
    """The range is correct for the highest numbers."""
    assert keyspace.kind_range(Kind.ROW, GROUP_MAX) == Bounds(b"\x05\xff\xff\xff\xff", b"\x06\x00\x00\x00\x00")


def test_split_pair_without_end() -> None:
    """A pair without a terminator is rejected."""
    for encoded in (
        b"",
        b"no end",
        b"a\x00\xff",
        b"a\x00",
    ):
        with pytest.raises(ValueError, match="without an end"):
            keyspace.split_pair(encoded)


def test_envelope_round_trip() -> None:
    """The payload is unchanged, and the stored form is 9 bytes longer."""
    for payload in (
        b"",
        b"x",
        b"payload" * 1000,
    ):
        assert verify_checksum(add_checksum(payload)) == payload
        assert len(add_checksum(payload)) == len(payload) + 9


def test_envelope_golden() -> None:
    """The envelope never changes: format, xxh3_64 big-endian, payload."""
    assert add_checksum(b"a").hex(" ") == "01 e6 c6 32 b6 1e 96 4e 1f 61"


def test_envelope_detects_every_flipped_bit() -> None:
    """This includes format, checksum and payload."""
    for bit in range(8 * 12):
        stored = bytearray(add_checksum(b"abc"))
        stored[bit // 8] ^= 1 << bit % 8
        with pytest.raises(Damaged):
            verify_checksum(bytes(stored))


def test_envelope_detects_truncation() -> None:
    """This includes an empty value."""
    for length in range(12):
        with pytest.raises(Damaged):
            verify_checksum(add_checksum(b"abc")[:length])
