"""The page tokens of index queries, scans and counts."""

from contextlib import suppress

from fuzz.choices import Choices
from xxhash import xxh3_64_digest

from ringhold.api.errors import InvalidRequest
from ringhold.node.gateway import page_token
from ringhold.node.gateway.counts import decode_count_position
from ringhold.node.storage.keyspace import bounds_after, make_pair, prefix_bounds, split_pair

GROUPS = range(1, 33)
BOUNDS = prefix_bounds(b"a")
CHECKSUM = page_token.query_checksum("index", "prefix", BOUNDS, descending=False)


def check(data: bytes) -> None:
    """A token is refused with InvalidRequest, or the next page stays within the bounds of the query."""
    choices = Choices(data)
    if choices.byte() % 4 == 3:
        token = choices.rest()
    else:
        pair = make_pair(choices.octets(), choices.octets()) if choices.byte() % 2 else choices.octets()
        body = bytes([choices.pick((page_token.FORMAT, 0, 2))]) + choices.pick((CHECKSUM, bytes(8))) + pair
        token = body + xxh3_64_digest(body)
    try:
        last = page_token.decode_position(token, CHECKSUM)
    except InvalidRequest:
        return
    assert last
    with suppress(InvalidRequest):
        split_pair(page_token.decode(token, CHECKSUM))
    with suppress(InvalidRequest):
        assert decode_count_position(last, GROUPS)[0]
    for descending in (False, True):
        after = bounds_after(BOUNDS, last, descending=descending)
        assert after.start >= BOUNDS.start
        assert after.end <= BOUNDS.end
