"""Page tokens: where the next page of an index query or a scan starts. Nodes keep no state between pages.

    format (1 byte) | checksum of the query (8 bytes) | position | xxh3_64 of all before (8 bytes, big-endian)

The position is the last pair of the page (node/state/storage/keyspace.py). That of a count is the next group (4 bytes),
and the last pair that was counted there, if there is one. All others are structs (positions.py).

The checksums detect damage and mistakes, not forgery. That is sufficient: a forged token can only change where a page
starts within the bounds of the query.
"""

from collections.abc import Sequence
from itertools import chain

from xxhash import xxh3_64_digest

from ...api.errors import InvalidRequest, Reason
from .merge import VALUE_END, Page

FORMAT = 1
HEADER_BYTES = 9
CHECKSUM_BYTES = 8
GROUP_BYTES = 4
COMPARED_BYTES = 6
"""A token belongs to a query if their checksums begin with this many equal bytes. The rest is for
`partial_result_checksum`."""


class TokenOfOtherQuery(InvalidRequest):
    """An intact token has another checksum than the query."""


def query_checksum(index: str, match_kind: str, *bounds: Sequence[bytes], descending: bool) -> bytes:
    """8 bytes that identify a query, so that a token is not used for another one: xxh3_64 of the length-prefixed parts.

    `match_kind` is the name of the field that is set: equals, prefix or range. Scans have no index. `bounds` are
    those of the query and of its further conditions.
    """
    parts = (index.encode(), match_kind.encode(), *chain(*bounds), b"\x01" if descending else b"\x00")
    return xxh3_64_digest(b"".join([len(part).to_bytes(4) + part for part in parts]))


def partial_result_checksum(checksum: bytes, rebuilds: int) -> bytes:
    """The checksum of a query for a client that merges partial results. `rebuilds` changes when an index is replaced.

    Clients merge only results with equal checksums, and make their tokens from them. So no page has matches of both an
    index and its successor, and yet the token of one continues in the other.
    """
    mark = int.from_bytes(checksum[COMPARED_BYTES:]) ^ rebuilds % 2**16
    return checksum[:COMPARED_BYTES] + mark.to_bytes(CHECKSUM_BYTES - COMPARED_BYTES)


def encode(position: bytes, checksum: bytes) -> bytes:
    """Return the token that follows a page which ends at `position`; `checksum` is that of the query."""
    token = bytes([FORMAT]) + checksum + position
    return token + xxh3_64_digest(token)


def after_page(page: Page, checksum: bytes) -> bytes:
    """The token of the next page; empty if this is the last one."""
    return encode(page.resume, checksum) if page.more and page.resume is not None else b""


def count_position(group: int, last: bytes) -> bytes:
    """The position of a count that continues in a group: after the pair `last`, or at its start if that is empty."""
    return group.to_bytes(GROUP_BYTES, "big") + last


def check_intact(token: bytes) -> None:
    """Raises InvalidRequest if the token is damaged, whichever query it belongs to."""
    decode_position(token, token[1:HEADER_BYTES])  # with the token's own query checksum, so only damage raises


def belongs_to(token: bytes, checksum: bytes) -> bool:
    """Whether a token, if it is intact, is of the query with this checksum."""
    return token.startswith(checksum[:COMPARED_BYTES], 1)


def decode_position(token: bytes, checksum: bytes) -> bytes:
    """Return the end of the previous page. Raises InvalidRequest if the token is damaged or of another query."""
    body, end = token[:-CHECKSUM_BYTES], token[-CHECKSUM_BYTES:]
    if len(body) <= HEADER_BYTES or end != xxh3_64_digest(body):
        raise damaged_token()
    if body[0] != FORMAT:
        raise invalid_token(f"the page token has the unknown format {body[0]}")
    if not belongs_to(token, checksum):
        raise TokenOfOtherQuery(
            Reason.BAD_PAGE_TOKEN,
            "the page token belongs to another query: use the same index, bounds and order, or begin again if the "
            "definition of the index has changed",
        )
    return body[HEADER_BYTES:]


def decode(token: bytes, checksum: bytes) -> bytes:
    """Return the last pair of the previous page of an index query. Raises InvalidRequest like `decode_position`."""
    pair = decode_position(token, checksum)
    if VALUE_END not in pair:
        raise damaged_token()
    return pair


def invalid_token(message: str) -> InvalidRequest:
    return InvalidRequest(Reason.BAD_PAGE_TOKEN, message)


def damaged_token() -> InvalidRequest:
    return invalid_token("the page token is damaged")
