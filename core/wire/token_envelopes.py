"""The envelope around a page token, which lets it continue with a filter that is written in another way.

    MARK | an `Envelope`, as a MessagePack array

The token inside is bound to the text of the filter that began the query (page_token.py). The envelope has what is
needed to write that text again. It holds no condition, so a forged one selects no other records.

A gateway makes envelopes for stock clients, and the Python client makes its own. Every gateway opens both kinds,
because a client of 0.12.0 sends on the envelope of a later one. See docs/internals/query-execution.md.
"""

from typing import Annotated

import msgspec

from ...api.limits import KIB
from .page_token import damaged_token

MARK = b"\x00open"
"""No token of a node begins like this, and an encrypted one only once in 2**40 times."""

Arrangement = Annotated[bytes, msgspec.Meta(max_length=4 * KIB)]
"""See filters/arrangements.py. The limit leaves room for any order of the most values that a filter may have."""


class Envelope(msgspec.Struct, array_like=True, frozen=True):
    """A reader ignores further items, so this may grow at its end. Only the Python client reads the last two."""

    token: bytes
    arrangement: Arrangement | None = None
    checksum: bytes = b""
    """That of the client's query, without the order of its conditions."""
    translation: bytes = b""
    """How a collection has translated its filter."""

    def encode(self) -> bytes:
        return MARK + msgspec.msgpack.encode(self)


def envelope_in(token: bytes) -> Envelope | None:
    """Returns None for a token without an envelope. Raises InvalidRequest."""
    return decoded(token[len(MARK) :], Envelope) if token.startswith(MARK) else None


def decoded[Struct](encoded: bytes, kind: type[Struct]) -> Struct:
    """Decodes a struct in a page token. Raises InvalidRequest."""
    try:
        return msgspec.msgpack.decode(encoded, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise damaged_token() from error
