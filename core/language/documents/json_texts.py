"""Checks, splits and rewrites the raw JSON of records for the nodes' parser, which is fast because it is strict.

Python's `json.dumps` also writes NaN, Infinity and lone surrogates, and Windows adds a byte order mark. Such a text is
*masked*: rewritten as strict JSON, in a way that can be undone. The mark is the character U+0000, because JSON has only
one spelling for it, and no path of an index contains it. Large JSON is cut into *pieces*, so that a node can pause:
a `Sliced` function yields only how much work it has done (slicing.py), and returns its result.
"""

import re
from codecs import BOM_UTF8
from collections.abc import Iterator, Sequence
from itertools import accumulate
from operator import add, itemgetter

import msgspec

from ..slicing import NEEDS_MEMORY, Sliced

DEPTH_MAX = 64
PIECE_BYTES = 32_768
MASKING_WORK_FACTOR = 16
"""Masking a piece costs this many times the work of parsing it."""

MEMBERS_AT_ONCE_MAX = 16_384
DECODED_MEMBER_WORK = 64
"""An object that may have more members is decoded in pieces. The second number is the work of each member."""

FEW_VALUES_MAX = 8_192
"""This many values take at most about 2 MiB when decoded."""

_BITS = bytes.maketrans(b"[{]}", b"1100")
_NOT_BRACKET_OR_QUOTE = bytes(set(range(256)) - set(b'"[]{}'))
_DEPTHS = [list(accumulate(1 if bit == "1" else -1 for bit in f"{byte:08b}")) for byte in range(256)]
_NOT_OPENING = bytes(set(range(256)) - set(b"{["))
_RISE, _PEAK = (bytes(pick(depths) % 256 for depths in _DEPTHS) for pick in (itemgetter(-1), max))
"""Tables that map a byte of eight bracket bits to the signed change of depth: after all eight, and at the deepest."""

_OBJECT_START = re.compile(rb"(?:\xef\xbb\xbf)?[ \t\r\n]*+\{|\xff\xfe\{\x00|\xfe\xff\x00\{")
_COMMA_OR_QUOTE = re.compile(rb'[,"]')
_STRING_OR_STRUCTURE = re.compile(rb'"[^"]*"|([][{},])')
_CONSTANTS = (b"NaN", b"-Infinity", b"Infinity")
_MASKS = (rb'"\u0000nan"', rb'"\u0000-inf"', rb'"\u0000inf"')
_CONSTANT_AS_NAME = re.compile(rb"(?<=[Ny])(?=[ \t\r\n]*+:)")
_HIGH = rb"[dD][89abAB][0-9a-fA-F]{2}"
_LOW = rb"[dD][c-fC-F][0-9a-fA-F]{2}"
_ESCAPE_TO_MASK = re.compile(rb"\\u(?:(?=0000)|(?=%b(?!\\u%b))|(?=%b)(?<!\\u%b\\u))" % (_HIGH, _LOW, _LOW, _HIGH))
r"""The `\u` of the mark itself, of a high surrogate without a low one, and of a low one without a high one."""
_ESCAPE_NOT_ENDING_PAIR = re.compile(rb"\\u(?!(?<=\\u%b\\u)%b)" % (_HIGH, _LOW))

# UTF-8 never has these bytes, so they can stand in for others while a text is rewritten.
_ESCAPED_BACKSLASH = b"\xf8"
_ESCAPED_QUOTE = b"\xf9"
_PLACEHOLDER = b"\xfa"

_validate = msgspec.json.Decoder(msgspec.Raw).decode
_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class BrokenJson(Exception):
    """A value is not valid JSON. The message continues "the value ...", says where, and contains nothing of it."""


def begins_like_object(value: bytes) -> bool:
    """Whether a value starts like a JSON object, even in UTF-16, which nodes don't read but is meant as JSON."""
    return _OBJECT_START.match(value) is not None


def is_too_deep(value: bytes) -> bool:
    """Whether JSON is nested beyond DEPTH_MAX. The parser's own limit depends on the depth of the caller's stack."""
    is_flat = value.find(b"[") < 0 and value.find(b"{", 1) < 0  # searching is several times faster than counting
    if is_flat or value.count(b"{") + value.count(b"[") <= DEPTH_MAX:
        return False
    if b"\\" in value:
        value = value.replace(b"\\\\", b"").replace(b'\\"', b"")  # so that each quote begins or ends a string
    # To loop in C, eight brackets are packed into each byte, padded with closing ones. The depth before a byte is the
    # sum of the earlier rises, and the deepest point within it adds its peak.
    bits = _brackets(value)
    size = len(bits) // 8 + 1
    packed = int(bits.ljust(8 * size, b"0"), 2).to_bytes(size)
    rises, peaks = (memoryview(packed.translate(table)).cast("b") for table in (_RISE, _PEAK))
    depth: int = max(map(add, accumulate(rises, initial=0), peaks))
    return depth > DEPTH_MAX


def are_readable(objects: Sequence[bytes]) -> bool:
    """Checks the depth and the encoding of many JSON objects at once. A decoder checks neither in what it skips."""
    joined = b"".join(objects)
    # Each of the other objects has a brace. If one is no object, the decoder refuses it.
    may_be_deep = len(joined.translate(None, _NOT_OPENING)) - (len(objects) - 1) > DEPTH_MAX
    if may_be_deep and any(map(is_too_deep, objects)):
        return False
    try:
        if not joined.isascii():
            joined.decode()
    except UnicodeDecodeError:
        return False
    return True


def is_strict(text: bytes) -> bool:
    """Whether a text that is not too deep is JSON by RFC 8259, without lone surrogates."""
    try:
        _validate(text if text.isascii() else text.decode())
    except msgspec.DecodeError, UnicodeDecodeError:
        return False
    return True


def has_many_values(*texts: bytes | msgspec.Raw) -> bool:
    """Whether the texts together may have more than FEW_VALUES_MAX values, at any depth."""
    if sum(map(len, texts)) <= PIECE_BYTES:
        return False
    return sum(text.count(mark) for text in map(bytes, texts) for mark in b",[{") > FEW_VALUES_MAX


def members_of(text: bytes | msgspec.Raw) -> Sliced[dict[str, msgspec.Raw]]:
    """The members of an object that is not too deep. Raises msgspec.DecodeError and UnicodeDecodeError."""
    # Only many members need pauses: a MiB has room for 150,000, which take ten times as long as other JSON.
    if len(text) <= PIECE_BYTES or bytes(text).count(b":") <= MEMBERS_AT_ONCE_MAX:
        return _decode_members(text)  # not of a copy, which its members would keep in memory at each level
    yield NEEDS_MEMORY
    text = bytes(text)
    members: dict[str, msgspec.Raw] = {}
    opening, start = b"", 0  # the first piece has its own opening brace
    for comma in _outer_commas(text):
        if comma is None:
            yield PIECE_BYTES
            continue
        members |= (added := _members_of_piece(b"%b%b}" % (opening, text[start:comma])))
        yield comma - start + len(added) * DECODED_MEMBER_WORK
        opening, start = b"{", comma + 1
    members |= _members_of_piece(b"{" + text[start:]) if start else _decode_members(text)
    return members


def array_cuts(text: bytes | msgspec.Raw) -> Sliced[list[int]]:
    """Positions of commas between the elements of a valid array, about one in each piece; none if it has few."""
    cuts: list[int] = []
    if bytes(text).count(b",") > MEMBERS_AT_ONCE_MAX:
        for comma in _outer_commas(bytes(text)):
            cuts += [] if comma is None else [comma]
            yield PIECE_BYTES
    return cuts


def _members_of_piece(text: bytes) -> dict[str, msgspec.Raw]:
    """Decodes one piece of an object. The object is valid if every piece is valid and has a member."""
    members = _decode_members(text)
    if not members:
        raise msgspec.DecodeError("a comma stands beside no member")
    return members


def _outer_commas(text: bytes) -> Iterator[int | None]:
    """Yields for each piece of an object or array the position of its first top-level comma, or None."""
    depth = start = 0
    for piece in _pieces(text.replace(b"\\\\", b"__").replace(b'\\"', b"__")):
        unmatched = _brackets(piece)
        for _ in range(DEPTH_MAX):
            unmatched = unmatched.replace(b"10", b"")  # cancels pairs such as {}, one level of nesting per pass
        closed = unmatched.count(b"0")  # brackets of earlier pieces, so the least depth here is depth - closed
        comma = _first_outer_comma(piece, depth) if start and depth - closed <= 1 else None
        yield None if comma is None else start + comma
        depth += len(unmatched) - 2 * closed  # opened minus closed
        start += len(piece)


def _first_outer_comma(piece: bytes, depth: int) -> int | None:
    for token in _STRING_OR_STRUCTURE.finditer(piece):
        if token[1] in (b"[", b"{"):
            depth += 1
        elif token[1] in (b"]", b"}"):
            depth -= 1
        elif token[1] and depth == 1:
            return token.start()
    return None


def _brackets(text: bytes) -> bytes:
    """The brackets outside strings, as 1 (opening) or 0 (closing). The text must have no escaped quotes."""
    marks = text.translate(None, _NOT_BRACKET_OR_QUOTE)
    return b"".join(marks.replace(b'""', b"").split(b'"')[::2]).translate(_BITS)  # odd parts are in strings


def masked(text: bytes) -> Sliced[bytes]:
    r"""Strict JSON for a text that is not too deep. Raises BrokenJson.

    >>> from ringhold.core.language.slicing import finished
    >>> finished(masked(rb'[NaN, "NaN", "\ud83d"]'))
    b'["\\u0000nan", "NaN", "\\u0000d83d"]'
    """
    text = text.removeprefix(BOM_UTF8)
    try:
        text.decode()
    except UnicodeDecodeError as error:
        raise BrokenJson(f"is not valid JSON: no UTF-8 {_line_and_column(text[: error.start])}") from None
    pieces = []
    for piece in _pieces(_hide_escapes(text)):
        parts: list[bytes] = []
        for part in _parts_between_escapes(piece):
            if parts:
                yield PIECE_BYTES
            parts.append(_ESCAPE_TO_MASK.sub(_PLACEHOLDER, part).replace(_PLACEHOLDER, rb"\u0000"))
        pieces.append(_show_escapes(_with_masked_constants(b"".join(parts))))
        yield len(piece) * MASKING_WORK_FACTOR
    text = b"".join(pieces)
    try:
        _validate(text)
    except msgspec.DecodeError as error:
        raise BrokenJson(f"is not valid JSON: {_problem(text, error)}") from None
    yield len(text)
    return text


def unmasked(text: bytes) -> bytes:
    """The inverse of `masked`, also for a part of its result. The byte order mark stays away."""
    if rb"\u0000" not in text:
        return text
    text = _hide_escapes(text)
    for constant, mask in zip(_CONSTANTS, _MASKS, strict=True):
        text = text.replace(mask, constant)
    return _show_escapes(text.replace(rb"\u0000", rb"\u"))


def masked_path(path: str) -> str:
    """The path that a field has in a masked text."""
    return path.replace("\0", "\0" + "0000")


def _pieces(text: bytes) -> Iterator[bytes]:
    """Cuts a text without escaped quotes between its tokens: before a comma or a string."""
    start = 0
    while start < len(text):
        end = start + PIECE_BYTES
        if text.count(b'"', start, end) % 2:  # the cut would be inside a string
            end = text.find(b'"', end) + 1 or len(text)
        token = _COMMA_OR_QUOTE.search(text, end)
        end = token.start() if token else len(text)
        yield text[start:end]
        start = end


def _parts_between_escapes(piece: bytes) -> Iterator[bytes]:
    """Cuts a piece that is long because of one string, but not within a pair of surrogates."""
    start = 0
    while cut := _ESCAPE_NOT_ENDING_PAIR.search(piece, start + 2 * PIECE_BYTES):
        yield piece[start : cut.start()]
        start = cut.start()
    yield piece[start:]


def _with_masked_constants(piece: bytes) -> bytes:
    if b"NaN" not in piece and b"Infinity" not in piece:
        return piece
    parts = piece.split(b'"')  # every second one is outside of strings
    # A mask is a string, so {NaN: 1} would become valid. The question mark keeps it broken.
    outside = _CONSTANT_AS_NAME.sub(b"?", _PLACEHOLDER.join(parts[::2]))
    for constant, mask in zip(_CONSTANTS, _MASKS, strict=True):
        outside = outside.replace(constant, mask)
    parts[::2] = outside.split(_PLACEHOLDER)
    return b'"'.join(parts)


def _hide_escapes(text: bytes) -> bytes:
    return text.replace(b"\\\\", _ESCAPED_BACKSLASH).replace(b'\\"', _ESCAPED_QUOTE)


def _show_escapes(text: bytes) -> bytes:
    return text.replace(_ESCAPED_BACKSLASH, b"\\\\").replace(_ESCAPED_QUOTE, b'\\"')


def _problem(text: bytes, error: msgspec.DecodeError) -> str:
    found = re.fullmatch(r"JSON is malformed: (.*) \(byte (\d+)\)", str(error))
    if found is None:
        return f"unexpected end {_line_and_column(unmasked(text))}"
    return f"{found[1]} {_line_and_column(unmasked(text[: int(found[2])]))}"


def _line_and_column(before: bytes) -> str:
    line = before.count(b"\n") + 1
    column = len(before.rpartition(b"\n")[2].decode(errors="replace")) + 1
    return f"at line {line}, column {column}"
