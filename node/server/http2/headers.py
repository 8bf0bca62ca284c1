"""Translates between HTTP/2 header fields and gRPC's metadata, timeouts and statuses ("gRPC over HTTP2"). No I/O."""

import binascii
from base64 import b64decode, b64encode
from collections.abc import Iterable
from dataclasses import dataclass
from typing import TypeAlias
from urllib.parse import quote

import grpc

Fields: TypeAlias = tuple[tuple[bytes, bytes], ...]
Metadata: TypeAlias = Iterable[tuple[str, str | bytes]]

FIELD_OVERHEAD_BYTES = 32
"""What each field adds to the size of the headers (RFC 9113, section 6.5.2)."""

TIMEOUT_UNITS_S = {b"H": 3600.0, b"M": 60.0, b"S": 1.0, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
TIMEOUT_DIGITS_MAX = 19
"""The specification allows 8, but grpcio accepts as many as fit into an integer."""

TRANSPORT_FIELDS = frozenset({b"te", b"content-type", b"content-length", b"grpc-encoding", b"grpc-accept-encoding"})
UNESCAPED = "".join(map(chr, range(0x20, 0x7F))).replace("%", "")

RESPONSE_HEADERS: Fields = ((b":status", b"200"), (b"content-type", b"application/grpc"))
STATUS_OK: Fields = ((b"grpc-status", b"0"),)


class InvalidCall(Exception):
    """A call violates the protocol or a limit. `http_status` is not 200 if the request is not gRPC at all."""

    def __init__(self, code: grpc.StatusCode, details: str, *, http_status: int = 200) -> None:
        super().__init__(details)
        self.code = code
        self.http_status = http_status


@dataclass(frozen=True, slots=True)
class RequestHeaders:
    """The headers of a call, without its timeout. `encoding` names the compression of its messages."""

    path: str
    metadata: Metadata
    encoding: str


def size_of(fields: Fields) -> int:
    return sum([len(name) + len(value) + FIELD_OVERHEAD_BYTES for name, value in fields])


def split_timeout(fields: Fields) -> tuple[Fields, float | None]:
    """Return the other fields, which most calls of a client share, and the timeout. Raises InvalidCall.

    >>> split_timeout(((b"te", b"trailers"), (b"grpc-timeout", b"250m")))
    (((b'te', b'trailers'),), 0.25)
    """
    for position, (name, value) in enumerate(fields):
        if name == b"grpc-timeout":
            digits = value[:-1]
            unit_s = TIMEOUT_UNITS_S.get(value[-1:])
            if unit_s is None or len(digits) > TIMEOUT_DIGITS_MAX or not digits.isdigit():
                raise InvalidCall(grpc.StatusCode.INTERNAL, "the header grpc-timeout is malformed")
            return fields[:position] + fields[position + 1 :], int(digits) * unit_s
    return fields, None


def parse_request(fields: Fields) -> RequestHeaders:
    """Parse the headers of a call. A repeated header stays repeated in the metadata. Raises InvalidCall."""
    named = dict(fields)
    if named.get(b":method") != b"POST":
        raise InvalidCall(grpc.StatusCode.INTERNAL, "this port serves gRPC, whose method is POST", http_status=405)
    if not named.get(b"content-type", b"").startswith(b"application/grpc"):
        text = "this port serves gRPC, whose content type is application/grpc"
        raise InvalidCall(grpc.StatusCode.INTERNAL, text, http_status=415)

    metadata: list[tuple[str, str | bytes]] = []
    for name, value in fields:
        if name.startswith(b":") or name in TRANSPORT_FIELDS:
            continue
        key = name.decode("latin-1")
        if key.endswith("-bin"):  # a proxy may have joined repeated headers with commas
            metadata.extend((key, decode_binary(part)) for part in value.split(b","))
        else:
            metadata.append((key, value.decode("latin-1")))
    path = named.get(b":path", b"").decode("latin-1")
    encoding = named.get(b"grpc-encoding", b"identity").decode("latin-1")
    return RequestHeaders(path, tuple(metadata), encoding)


def decode_binary(value: bytes) -> bytes:
    """Decode base64, with or without padding. Raises InvalidCall."""
    unpadded = value.strip().rstrip(b"=")
    try:
        return b64decode(unpadded + b"=" * (-len(unpadded) % 4), validate=True)
    except binascii.Error as error:
        raise InvalidCall(grpc.StatusCode.INTERNAL, "a binary header is not valid base64") from error


def encode_metadata(metadata: Metadata) -> Fields:
    return tuple(
        (name.encode(), b64encode(value).rstrip(b"=") if isinstance(value, bytes) else value.encode())
        for name, value in metadata
    )


def encode_status(code: grpc.StatusCode, details: str, metadata: Metadata = ()) -> Fields:
    """Return the trailers that end a call.

    >>> encode_status(grpc.StatusCode.NOT_FOUND, "5 % näher ")
    ((b'grpc-status', b'5'), (b'grpc-message', b'5 %25 n%C3%A4her%20'))
    """
    status = [("grpc-status", str(code.value[0]))]
    if details:
        message = quote(details, UNESCAPED, errors="replace")
        if message != message.strip():  # HTTP/2 forbids a value that begins or ends with a space
            message = message[0].replace(" ", "%20") + message[1:]
            message = message[:-1] + message[-1].replace(" ", "%20")
        status.append(("grpc-message", message))
    return encode_metadata([*status, *metadata])
