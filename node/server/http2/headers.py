"""Translates between HTTP/2 header fields and gRPC's metadata, timeouts and statuses ("gRPC over HTTP2"). No I/O."""

import binascii
import re
from base64 import b64decode, b64encode
from collections.abc import Iterable
from dataclasses import dataclass
from sys import getsizeof
from typing import TypeAlias
from urllib.parse import quote

import grpc

from ringhold.core.wire.commands import REQUEST_ID_KEY

Fields: TypeAlias = tuple[tuple[bytes, bytes], ...]
Metadata: TypeAlias = Iterable[tuple[str, str | bytes]]

FIELD_OVERHEAD_BYTES = 32
"""What each field adds to the size of the headers (RFC 9113, section 6.5.2)."""

TIMEOUT_UNITS_S = {b"H": 3600.0, b"M": 60.0, b"S": 1.0, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
TIMEOUT_DIGITS_MAX = 19
UNUSUAL_TIMEOUT = re.compile(rb" *+(\d++) *+([HMSmun]) *+")
"""The specification allows 8 digits and no spaces, but grpcio accepts any number of both."""

FIELD_NAME = re.compile(rb"[a-z0-9!#$%&'*+.^_`|~-]+|:(authority|method|path|scheme|status)")
SHOWN_NAME_BYTES_MAX = 64

JOINING_COMMAS_MAX = 64
"""In all binary headers of a call. Each makes a further value, and with HPACK one byte can stand for 4,000 commas."""

REQUEST_ID_FIELD = REQUEST_ID_KEY.encode()
REQUEST_ID_TEXT_BYTES_MAX = 256
"""A longer request ID is invalid. It stays among the other fields, whose total size is limited."""

TRANSPORT_FIELDS = frozenset(b"te content-type content-length grpc-encoding grpc-accept-encoding grpc-timeout".split())
UNESCAPED = "".join(map(chr, range(0x20, 0x7F))).replace("%", "")

RESPONSE_HEADERS: Fields = ((b":status", b"200"), (b"content-type", b"application/grpc"))
STATUS_OK: Fields = ((b"grpc-status", b"0"),)

PROXY_BUFFER_BYTES = 4_000
"""nginx reads a response's headers into one page of memory, and counts larger ones as a failure of the node."""
RETRIED_STATUSES = frozenset({(b"grpc-status", b"8"), (b"grpc-status", b"14")})
"""RESOURCE_EXHAUSTED and UNAVAILABLE."""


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


def size_of(fields: Iterable[tuple[bytes, bytes]]) -> int:
    return sum([len(name) + len(value) + FIELD_OVERHEAD_BYTES for name, value in fields])


def memory_of(headers: RequestHeaders) -> int:
    """Return the bytes that parsed headers take. Short fields and text beyond ASCII take several times their size."""
    fields_bytes = sum([getsizeof(field) + getsizeof(field[0]) + getsizeof(field[1]) for field in headers.metadata])
    return fields_bytes + len(headers.encoding)


def too_much_metadata(bytes_max: int) -> InvalidCall:
    return InvalidCall(grpc.StatusCode.RESOURCE_EXHAUSTED, f"the metadata exceeds the limit of {bytes_max} bytes")


def split_timeout(fields: Fields) -> tuple[Fields, float | None]:
    """Return the other fields, which most calls of a client share, and the timeout. Raises InvalidCall.

    >>> split_timeout(((b"te", b"trailers"), (b"grpc-timeout", b"250m")))
    (((b'te', b'trailers'),), 0.25)
    """
    position = len(fields)
    for name, value in reversed(fields):  # the last one counts
        position -= 1
        if name == b"grpc-timeout":
            digits = value[:-1]
            unit_s = TIMEOUT_UNITS_S.get(value[-1:])
            if unit_s is not None and len(digits) <= TIMEOUT_DIGITS_MAX and digits.isdigit():
                timeout_s = int(digits) * unit_s
            else:
                timeout_s = parse_unusual_timeout(value)
            return fields[:position] + fields[position + 1 :], timeout_s
    return fields, None


def parse_unusual_timeout(value: bytes) -> float:
    """Return the timeout in seconds. Raises InvalidCall.

    >>> parse_unusual_timeout(b" 2 M")
    120.0
    """
    match = UNUSUAL_TIMEOUT.fullmatch(value)
    if match is None:
        raise InvalidCall(grpc.StatusCode.INTERNAL, "the header grpc-timeout is malformed")
    return min(float(match[1]), 10.0**TIMEOUT_DIGITS_MAX) * TIMEOUT_UNITS_S[match[2]]


def split_request_id(fields: Fields) -> tuple[Fields, bytes | None]:
    """Return the other fields, and the value of the request ID's header, which differs from call to call.

    >>> split_request_id(((b"te", b"trailers"), (b"ringhold-request-id", b"0aff")))
    (((b'te', b'trailers'),), b'0aff')
    """
    position = len(fields)
    for name, value in reversed(fields):  # the call appends it to its metadata, so repeated ones keep their order
        position -= 1
        if name == REQUEST_ID_FIELD and len(value) <= REQUEST_ID_TEXT_BYTES_MAX:
            return fields[:position] + fields[position + 1 :], value
    return fields, None


def parse_request(fields: Fields) -> RequestHeaders:
    """Parse the headers of a call. Raises InvalidCall.

    Handlers get each value as it was sent, also one that HTTP/2 forbids, and a repeated header stays repeated.
    """
    named = dict(fields)
    if named.get(b":method") != b"POST":
        raise InvalidCall(grpc.StatusCode.INTERNAL, "this port serves gRPC, whose method is POST", http_status=405)
    if not is_grpc(named):
        text = "this port serves gRPC, whose content type is application/grpc"
        raise InvalidCall(grpc.StatusCode.INTERNAL, text, http_status=415)

    metadata: list[tuple[str, str | bytes]] = []
    commas = 0
    for name, value in fields:
        if not FIELD_NAME.fullmatch(name):  # to ignore `Authorization` would let a certificate name another user
            shown = name[:SHOWN_NAME_BYTES_MAX].decode("latin-1")
            raise InvalidCall(grpc.StatusCode.INTERNAL, f"{shown!a} is not a valid header name in lower case")
        if name in (b":method", b":path") and value != named[name]:  # a proxy may have checked the other one
            raise InvalidCall(grpc.StatusCode.INTERNAL, f"the header {name.decode()} has two values")
        if name.startswith(b":") or name in TRANSPORT_FIELDS:
            continue
        key = name.decode()
        if not key.endswith("-bin"):
            metadata.append((key, decode_text(value)))
        elif value.startswith(b"\0"):  # grpcio's mark for a value that is not in base64
            metadata.append((key, value[1:]))
        else:  # a proxy may have joined repeated headers with commas
            commas += value.count(b",")
            if commas > JOINING_COMMAS_MAX:
                raise InvalidCall(grpc.StatusCode.INTERNAL, f"binary headers have over {JOINING_COMMAS_MAX} commas")
            metadata.extend((key, decode_binary(part)) for part in value.split(b","))
    path = named.get(b":path", b"").decode("latin-1")
    encoding = named.get(b"grpc-encoding", b"identity").decode("latin-1")
    return RequestHeaders(path, tuple(metadata), encoding)


def is_grpc(named: dict[bytes, bytes]) -> bool:
    """Whether a POST is meant as a gRPC call.

    grpcio serves any content type if the request has `te: trailers`. A browser may send that too, for any web page, but
    then adds the page's `origin`.
    """
    if named.get(b"content-type", b"").startswith(b"application/grpc"):
        return True
    return named.get(b"te") == b"trailers" and b"origin" not in named


def decode_text(value: bytes) -> str:
    try:
        return value.decode()
    except UnicodeDecodeError:
        return value.decode("latin-1")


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


def needs_own_frame(status: Fields) -> bool:
    """Whether the status of a call without a response must follow the headers, instead of being part of them.

    Clients don't retry a call that has received headers, so the statuses of retry policies never do.
    """
    return status[0] not in RETRIED_STATUSES and size_of(status) > PROXY_BUFFER_BYTES
