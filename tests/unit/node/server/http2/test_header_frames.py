"""The node decodes headers as the `hpack` package does, within limits, and passes all other frames on unchanged."""

import hpack
import ngh2
import pytest
from hpack.huffman import HuffmanEncoder
from hpack.huffman_constants import REQUEST_CODES, REQUEST_CODES_LENGTH
from hpack.table import HeaderTable
from hypothesis import given
from hypothesis import strategies as st
from support.http2 import (
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PADDED,
    PREFACE,
    PRIORITY,
    SETTINGS,
    literal,
    string,
)
from support.raw_http2 import frame

from ringhold.api.limits import KIB
from ringhold.node.server.http2.header_decoder import STATIC_TABLE, HeaderDecoder
from ringhold.node.server.http2.header_frames import (
    COMPRESSION_ERROR,
    ENHANCE_YOUR_CALM,
    FRAME_SIZE_ERROR,
    PROTOCOL_ERROR,
    HeaderFrames,
    InvalidFrames,
)
from ringhold.node.server.http2.huffman import decode_huffman

OPENING = PREFACE + frame(SETTINGS, 0, 0, b"")
LIMIT_BYTES = 16 * KIB


def read(sent, piece_bytes=4 * KIB):
    """Return the input for the library, the requests, and the most memory that was held."""
    reader, passed, requests, held_bytes = HeaderFrames(LIMIT_BYTES), b"", {}, 0
    sent = OPENING + sent
    for start in range(0, len(sent), piece_bytes):
        frames, new_requests = reader.read(sent[start : start + piece_bytes])
        passed += frames
        requests |= new_requests
        held_bytes = max(held_bytes, reader.held_bytes)
    return passed, requests, held_bytes


def frames_of(stream, block, frame_bytes=16 * KIB):
    fragments = [block[start : start + frame_bytes] for start in range(0, len(block), frame_bytes)]
    frames = frame(HEADERS, 0, stream, b"") + b"".join(frame(CONTINUATION, 0, stream, each) for each in fragments)
    return frames + frame(CONTINUATION, END_HEADERS, stream, b"")


def test_the_tables_are_those_of_the_specification():
    encoder = HuffmanEncoder(REQUEST_CODES, REQUEST_CODES_LENGTH)
    for shift in range(8):
        text = b"0" * shift + bytes(range(256))
        assert decode_huffman(encoder.encode(text)) == text
    assert STATIC_TABLE[1:] == HeaderTable.STATIC_TABLE


@pytest.mark.long
@given(
    blocks=st.lists(
        st.tuples(
            st.lists(st.tuples(st.sampled_from([b"te", b"x", b"A\n"]), st.binary(max_size=3), st.booleans())),
            st.sampled_from([None, None, 0, 80, 4096]),
            st.booleans(),
        ),
        max_size=5,
    ),
    frame_bytes=st.integers(1, 9),
    piece_bytes=st.sampled_from([1, 7, 4096]),
)
def test_any_fields_are_decoded_wherever_frames_and_reads_are_cut(blocks, frame_bytes, piece_bytes):
    encoder, whole, cut, expected = hpack.Encoder(), b"", b"", {}
    for number, (fields, table_bytes, uses_huffman) in enumerate(blocks):
        stream = 2 * number + 1
        if table_bytes is not None:
            encoder.header_table_size = table_bytes
        block = encoder.encode(fields, huffman=uses_huffman)
        whole += frame(HEADERS, END_HEADERS, stream, block)
        cut += frames_of(stream, block, frame_bytes)
        expected[stream] = tuple(each[:2] for each in fields)
    assert read(whole, piece_bytes)[1] == read(cut, piece_bytes)[1] == expected


def test_the_table_stays_that_of_the_client():
    """Timeouts fill it until the index of the path takes two bytes, and then evict the path."""
    encoder, decoder = hpack.Encoder(), HeaderDecoder(LIMIT_BYTES)
    for number in range(200):
        fields = ((b":path", b"/a"), (b"grpc-timeout", b"%dS" % number))
        assert decoder.decode(encoder.encode(fields)) == fields


@pytest.mark.parametrize("piece_bytes", [1, 7, 4096])
def test_the_library_sees_the_same_streams_and_messages(piece_bytes):
    """The message looks like a request, and so do the padding and the priority."""
    message = frame(HEADERS, END_HEADERS, 5, b"\x83")
    sent = frame(HEADERS, END_HEADERS | PADDED | PRIORITY, 1, b"\2" + b"\x82" * 5 + literal("x", " ") + b"\x82\x82")
    sent += frame(DATA, 0, 1, message)
    sent += frame(HEADERS, END_HEADERS | END_STREAM, 3, b"\x81")
    sent += frame(HEADERS, END_HEADERS | END_STREAM, 1, literal(":trailer", "\n"))
    passed, requests, _ = read(sent, piece_bytes)
    assert requests == {1: ((b"x", b" "),), 3: ((b":authority", b""),)}

    library = ngh2.Connection(ngh2.Role.SERVER)
    library.initiate_connection()
    library.receive_data(passed)
    _, first, data, second, trailers = library.events()
    assert [(each.stream_id, each.end_stream) for each in (first, second)] == [(1, False), (3, True)]
    assert data.data == message
    assert (type(trailers), trailers.stream_id) == (ngh2.TrailersReceived, 1)


@pytest.mark.parametrize(
    ("large", "newest_entry"),
    [
        (b"\x40" + string(b"x") + string(b"y" * 4_000) + b"\xbe" * 5_000, (b"x", b"y" * 4_000)),
        (literal("x", "") * 5_000, (b"a", b"b")),
        (literal("x", "y" * 200_000), (b"a", b"b")),
        (b"\x7e" + string(b"y" * 200_000), None),
        (b"\x40" + string(b"x" * 200_000) + string(b"y" * 200_000), None),
    ],
    ids=["repeated entry", "many fields", "long value", "long entry", "long name"],
)
def test_headers_beyond_the_limit_take_no_memory_and_keep_the_table_right(large, newest_entry):
    """An entry that is larger than the table empties it."""
    sent = frames_of(1, b"\x40" + string(b"a") + string(b"b") + large)
    _, requests, held_bytes = read(sent + frame(HEADERS, END_HEADERS, 3, b"\x83"))
    assert requests == {1: None, 3: ((b":method", b"POST"),)}
    assert held_bytes < 2 * LIMIT_BYTES

    sent += frame(HEADERS, END_HEADERS, 3, b"\xbe")
    if newest_entry is None:
        with pytest.raises(InvalidFrames, match="not in the table"):
            read(sent)
    else:
        assert read(sent)[1][3] == (newest_entry,)


def test_headers_that_just_meet_the_limit_are_kept():
    value = "y" * (LIMIT_BYTES - 33)
    sent = frames_of(1, literal("x", value)) + frames_of(3, literal("xx", value))
    assert read(sent)[1] == {1: ((b"x", value.encode()),), 3: None}


@pytest.mark.parametrize("wrap", [frames_of, lambda stream, block: frame(HEADERS, END_HEADERS, stream, block)])
@pytest.mark.parametrize(
    "block",
    [
        pytest.param(b"\x80", id="index 0"),
        pytest.param(b"\xbe", id="index beyond the table"),
        pytest.param(b"\x7e\0", id="name beyond the table"),
        pytest.param(b"\x0f" + b"\x80" * 6 + b"\0\0", id="long integer"),
        pytest.param(b"\xff", id="cut integer"),
        pytest.param(b"\x01\x02a", id="cut string"),
        pytest.param(b"\x01\x7f\xff\xff\xff\x01a", id="cut long string"),
        pytest.param(b"\x01\x81\x00", id="padding of zeros"),
        pytest.param(b"\x01\x81\xff", id="padding of a whole byte"),
        pytest.param(b"\x01\x85\xff\xff\xff\xfc\x1f", id="end of string"),
        pytest.param(b"\x3f\xe2\x1f", id="table too large"),
        pytest.param(b"\x83\x20", id="table size after a field"),
    ],
)
def test_invalid_hpack_ends_the_connection(block, wrap):
    with pytest.raises(InvalidFrames) as raised:
        read(wrap(1, block))
    assert raised.value.code == COMPRESSION_ERROR


@pytest.mark.parametrize(
    ("sent", "code"),
    [
        (frame(HEADERS, 0, 1, b"") + frame(DATA, 0, 1, b""), PROTOCOL_ERROR),
        (frame(HEADERS, 0, 1, b"") + frame(CONTINUATION, END_HEADERS, 3, b""), PROTOCOL_ERROR),
        (frame(HEADERS, END_HEADERS | PADDED, 1, b"\2\x83"), PROTOCOL_ERROR),
        (frame(HEADERS, END_HEADERS | PRIORITY, 1, b"\0") + frame(SETTINGS, 0, 0, b""), PROTOCOL_ERROR),
        (frame(HEADERS, END_HEADERS, 1, b"\x83" * (16 * KIB + 1)), FRAME_SIZE_ERROR),
        (frames_of(1, literal("x", "y" * 1_100 * KIB)), ENHANCE_YOUR_CALM),
    ],
    ids=["other frame", "other stream", "padding", "priority", "large frame", "endless block"],
)
def test_invalid_frames_end_the_connection(sent, code):
    with pytest.raises(InvalidFrames) as raised:
        read(sent)
    assert raised.value.code == code
