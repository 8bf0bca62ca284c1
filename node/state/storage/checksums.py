"""The envelope of stored values: a format byte and a checksum, so that damage is detected before a value is used.

Only index entries have none, because their values are empty. See docs/internals/formats.md.

    format (1 byte) | xxh3_64 of the payload (8 bytes, big-endian) | payload
"""

from collections.abc import Sequence
from operator import itemgetter

from google.protobuf.message import DecodeError, Message
from xxhash import xxh3_64_digest

from .keyspace import Kind

FORMAT = 1
HEADER_BYTES = 9

_FORMAT = bytes([FORMAT])
_header_of = itemgetter(slice(HEADER_BYTES))
_payload_of = itemgetter(slice(HEADER_BYTES, None))

KINDS_WITHOUT_VALUES = (Kind.INDEX, Kind.EXPIRY)
"""Their rows are only keys, and have no checksum."""


class Damaged(Exception):
    """Stored bytes have a wrong checksum, or a format that this version does not know."""


def add_checksum(payload: bytes) -> bytes:
    """Return the stored form of `payload`, which is 9 bytes longer."""
    return _FORMAT + xxh3_64_digest(payload) + payload


def verify_checksum(stored: bytes) -> bytes:
    """Return the payload of a stored value. Raises Damaged."""
    payload = stored[HEADER_BYTES:]
    if stored[:HEADER_BYTES] == _FORMAT + xxh3_64_digest(payload):
        return payload
    if len(stored) < HEADER_BYTES:
        raise Damaged(f"{len(stored)} stored bytes are too short for the envelope")
    if stored[0] != FORMAT:
        raise Damaged(f"unknown storage format {stored[0]}")
    raise Damaged(f"checksum mismatch in {len(stored)} stored bytes")


def verify_checksums(stored: Sequence[bytes]) -> list[bytes]:
    """`verify_checksum` for many values, with all loops in C."""
    payloads = list(map(_payload_of, stored))
    # No header is longer than HEADER_BYTES, so the joined ones are equal only if each one is.
    if b"".join(map(_header_of, stored)) != _FORMAT + _FORMAT.join(map(xxh3_64_digest, payloads)):
        return list(map(verify_checksum, stored))
    return payloads


def decode_message[MessageKind: Message](kind: type[MessageKind], stored: bytes) -> MessageKind:
    """Return the message in a stored value. Raises Damaged, also if only the checksum is right."""
    try:
        return kind.FromString(verify_checksum(stored))
    except DecodeError as error:
        raise Damaged(f"a stored {kind.__name__} can't be decoded") from error


def verify_rows(kind: int, values: Sequence[bytes]) -> None:
    """Verify stored rows before they are sent to another node, so that damage does not spread. Raises Damaged."""
    if kind not in KINDS_WITHOUT_VALUES:
        verify_checksums(values)
    elif any(values):
        raise Damaged("an index entry has a value")
