"""A page token contains the end of its page and is valid only for the same query."""

import pytest
from xxhash import xxh3_64_digest

from ringhold.api.errors import InvalidRequest
from ringhold.core.wire import page_token
from ringhold.node.state.storage.keyspace import Bounds, equals_bounds, make_pair, prefix_bounds, range_bounds

CHECKSUM = page_token.query_checksum("city", "equals", equals_bounds(b"Paris"), descending=False)
LAST = make_pair(b"Paris", b"user:1")
TOKEN = page_token.encode(LAST, CHECKSUM)


def refused(token: bytes, checksum: bytes = CHECKSUM) -> str:
    with pytest.raises(InvalidRequest) as caught:
        page_token.decode(token, checksum)
    assert caught.value.reason == "BAD_PAGE_TOKEN"
    return caught.value.message


def test_round_trip() -> None:
    """Decoding returns the encoded pair."""
    assert page_token.decode(TOKEN, CHECKSUM) == LAST


def test_golden() -> None:
    """The encoding is fixed, because tokens must stay valid during an upgrade."""
    assert TOKEN.hex() == "0156fd03a6cb22052750617269730001757365723a31b83ad7ed1633b365"


def test_every_flipped_bit_is_detected() -> None:
    """A damaged token is rejected, wherever the damage is."""
    for bit in range(8 * len(TOKEN)):
        damaged = bytearray(TOKEN)
        damaged[bit // 8] ^= 1 << bit % 8
        assert "damaged" in refused(bytes(damaged))


def test_other_bytes_are_rejected() -> None:
    """This includes empty, truncated and extended tokens."""
    for token in (
        b"",
        b"x",
        TOKEN[:-1],
        TOKEN[1:],
        TOKEN + b"x",
        b"\x00" * 17,
    ):
        assert "damaged" in refused(token)


def test_token_without_a_valid_pair_is_rejected() -> None:
    """Its checksums are correct."""
    assert "damaged" in refused(page_token.encode(b"no pair", CHECKSUM))


def test_unknown_format() -> None:
    """The error distinguishes a newer format from damage."""
    body = b"\x02" + TOKEN[1:-8]
    assert "format 2" in refused(body + xxh3_64_digest(body))


def test_token_of_another_query() -> None:
    """A token is rejected for another index, kind of match, bounds or order."""
    for index, kind, bounds, descending in (
        ("town", "equals", equals_bounds(b"Paris"), False),
        ("city", "prefix", equals_bounds(b"Paris"), False),
        ("city", "equals", equals_bounds(b"London"), False),
        ("city", "equals", equals_bounds(b"Paris"), True),
        ("city", "prefix", prefix_bounds(b"Paris"), False),
        ("city", "range", range_bounds(b"Paris", None), False),
    ):
        other = page_token.query_checksum(index, kind, bounds, descending=descending)
        assert "another query" in refused(TOKEN, other)


def test_checksum_separates_the_parts_of_a_query() -> None:
    """Queries whose joined parts are equal have different checksums."""
    one = page_token.query_checksum("ab", "c", Bounds(b"d", b""), descending=False)
    assert one != page_token.query_checksum("a", "bc", Bounds(b"d", b""), descending=False)
    assert one != page_token.query_checksum("ab", "c", Bounds(b"", b"d"), descending=False)
