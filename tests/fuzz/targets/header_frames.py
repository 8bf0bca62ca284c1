"""The header blocks that the gRPC server decodes before libnghttp2 reads a connection's input."""

import hpack
from fuzz.choices import Choices
from support.http2 import CONTINUATION, DATA, END_HEADERS, HEADERS, PADDED, PREFACE, PRIORITY, string
from support.raw_http2 import frame

from ringhold.api.limits import KIB
from ringhold.node.server.http2.header_frames import HeaderFrames, InvalidFrames
from ringhold.node.server.http2.headers import InvalidCall, parse_request, size_of

LIMIT_BYTES = 4 * KIB
HELD_BYTES_MAX = 28 * KIB
"""The limit, a name that is just too short to be skipped, the stand-in for its value, and a fragment."""
POST = ((b":method", b"POST"), (b"te", b"trailers"))


def block_of(choices):
    """Any bytes, and strings that are longer than the fuzzer's inputs."""
    parts = []
    for _ in range(choices.byte() % 6):
        kind = choices.byte() % 4
        if kind == 0:
            parts.append(choices.octets())
        elif kind == 1:
            parts.append(choices.pick((b"\x83", b"\xbe", b"\xbf", b"\x20", b"\x3f\xe1\x1f")))
        elif kind == 2:
            parts.append(hpack.Encoder().encode([(choices.octets()[:9], choices.octets()[:99], choices.byte() % 2)]))
        else:
            name = choices.pick((b"\x01", b"\x41", b"\x7e", b"\x40" + string(b"n" * choices.pick((16_000, 17_000)))))
            parts.append(name + string(b"v" * choices.pick((2_000, 4_054, 4_055, 16_000, 17_000))))
    return b"".join(parts)


def frames_of(choices, stream, block):
    fragment_bytes = min(16_000, choices.pick((16_000, 1_000, 1 + len(block) // 9)))
    first, *others = [block[start : start + fragment_bytes] for start in range(0, len(block) or 1, fragment_bytes)]
    flags = choices.byte() & (PADDED | PRIORITY)
    if flags & PRIORITY:
        first = bytes(5) + first
    if flags & PADDED:
        first = b"\3" + first + bytes(3)
    frames = frame(HEADERS, flags | (0 if others else END_HEADERS), stream, first)
    for number, fragment in enumerate(others, 1):
        frames += frame(CONTINUATION, END_HEADERS if number == len(others) else 0, stream, fragment)
    return frames + frame(DATA, 0, stream, frames[:20])


def read(sent, piece_bytes):
    """Return the input for the library and the requests, or None if the connection must end."""
    reader, passed, requests = HeaderFrames(LIMIT_BYTES), b"", {}
    try:
        for start in range(0, len(sent), piece_bytes):
            frames, new_requests = reader.read(sent[start : start + piece_bytes])
            passed += frames
            requests |= new_requests
            assert reader.held_bytes <= HELD_BYTES_MAX
    except InvalidFrames:
        return None
    return passed, {stream: within_limit(fields) for stream, fields in requests.items()}


def within_limit(fields):
    return None if fields is None or size_of(fields) > LIMIT_BYTES else tuple(map(tuple, fields))


def decoded_by_hpack(blocks):
    decoder = hpack.Decoder(max_header_list_size=2**30)
    try:
        return {stream: within_limit(decoder.decode(block, raw=True)) for stream, block in blocks.items()}
    except hpack.HPACKError:
        return None


def refusal_of(fields):
    try:
        parse_request(fields)
    except InvalidCall as error:
        return str(error)
    return ""


def check(data: bytes) -> None:
    """Blocks are decoded or refused as by the `hpack` package, and no input is read differently if it is cut."""
    choices = Choices(data)
    blocks = {2 * number + 1: block_of(choices) for number in range(choices.byte() % 4)}
    sent = PREFACE + b"".join(frames_of(choices, stream, block) for stream, block in blocks.items())
    outcome = read(sent, 4 * KIB)
    requests = outcome and outcome[1]
    expected = decoded_by_hpack(blocks)
    may_have_skipped_the_error = expected is None and None in (requests or {}).values()
    assert requests == expected or may_have_skipped_the_error
    for fields in filter(None, (requests or {}).values()):
        assert len(refusal_of(fields + POST)) < KIB, "a proxy may refuse a long status"

    piece_bytes = 1 + choices.byte() + len(sent) // 100
    sent += choices.rest()
    assert read(sent, piece_bytes) == read(sent, 4 * KIB)
