"""The position of a watch: for each of its partitions, the last revision that it has passed.

    checksum of the cluster and the selection (8) | partition (4) and revision (8) of each | xxh3_64 of all before (8)

Like a page token it is protected against mistakes, not against forgery: it only says where a watch begins.
"""

from collections.abc import Mapping
from struct import Struct
from typing import NamedTuple

from xxhash import xxh3_64_digest

from ...api.errors import InvalidRequest, Reason

CHECKSUM_BYTES = 8
_POSITION = Struct(">IQ")


class WatchToken(NamedTuple):
    """A decoded watch token: the checksum of its cluster and selection, and the last revision by partition."""

    selection: bytes
    revisions: Mapping[int, int]

    def encode(self) -> bytes:
        body = self.selection + b"".join([_POSITION.pack(*each) for each in sorted(self.revisions.items())])
        return body + xxh3_64_digest(body)


def token_bytes(partitions: int) -> int:
    return 2 * CHECKSUM_BYTES + partitions * _POSITION.size


def decode_watch_token(token: bytes) -> WatchToken:
    """Decodes a watch token. Raises InvalidRequest (BAD_WATCH_TOKEN).

    >>> decode_watch_token(WatchToken(b"checksum", {3: 70}).encode())
    WatchToken(selection=b'checksum', revisions={3: 70})
    """
    body = token[:-CHECKSUM_BYTES]
    if len(body) % _POSITION.size != CHECKSUM_BYTES or token[-CHECKSUM_BYTES:] != xxh3_64_digest(body):
        raise InvalidRequest(Reason.BAD_WATCH_TOKEN, "the token is damaged")
    return WatchToken(body[:CHECKSUM_BYTES], dict(_POSITION.iter_unpack(body[CHECKSUM_BYTES:])))
