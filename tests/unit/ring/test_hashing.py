"""The mapping of keys to partitions, which must never change."""

import subprocess
import sys

import pytest
from xxhash import xxh3_64_intdigest

from ringhold.ring.hashing import PARTITIONS_MAX, check_partition_count, key_hash, partition_of

GOLDEN = [
    (b"", 0x2D06800538D394C2, 11, 2881),
    (b"a", 0xE6C632B61E964E1F, 57, 14769),
    (b"\x00", 0xC44BDFF4074EECDB, 49, 12562),
    (b"Europe/Paris", 0x59ED39A433935F7A, 22, 5755),
    ("schlüssel".encode(), 0x1ACA8EF6171A20DE, 6, 1714),
    (b"key:_idx:1", 0x47B76EF645B80746, 17, 4589),
    (b"\xff" * 4096, 0x074CFAC273851DD6, 1, 467),
    (b"city/{Europe/Paris}/1", 0x59ED39A433935F7A, 22, 5755),
    (b"{a}{Europe/Paris}", 0xE6C632B61E964E1F, 57, 14769),
]


def test_hashes_and_partitions_never_change() -> None:
    """The fixed values hold for all releases."""
    for key, hashed, of_64, of_16384 in GOLDEN:
        assert (key_hash(key), partition_of(key, 64), partition_of(key, 16_384)) == (hashed, of_64, of_16384)


def test_keys_without_a_complete_hash_tag_are_hashed_whole() -> None:
    """The tag must not be empty, and must end after it begins."""
    for key in (b"{}", b"{}a}", b"}a{", b"a{b", b"a}b"):
        assert key_hash(key) == xxh3_64_intdigest(key)


def test_partitions_are_equal_ranges_of_hashes() -> None:
    """Every key is in one partition."""
    for partitions in [1, 2, 64, 4_096, 16_384, PARTITIONS_MAX]:
        keys = [f"key-{at}".encode() for at in range(200)]
        assert all(partition_of(key, partitions) == key_hash(key) * partitions // 2**64 for key in keys)


def test_powers_of_two_are_accepted() -> None:
    """Up to the maximum."""
    for partitions in [1, 2, 1_024, PARTITIONS_MAX]:
        check_partition_count(partitions)


def test_other_counts_are_refused() -> None:
    """The message has the number."""
    for partitions in [-64, 0, 3, 63, 2 * PARTITIONS_MAX, 2**64]:
        with pytest.raises(ValueError, match=str(partitions)):
            check_partition_count(partitions)


@pytest.mark.long
def test_hashing_does_not_load_uhashring() -> None:
    """The client imports this module."""
    code = "import sys, ringhold.ring.hashing, ringhold.ring.topology; print('uhashring' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=True, capture_output=True).stdout == b"False\n"
