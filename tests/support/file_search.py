"""Searches all files of a directory for planted secrets, as someone with the disk would: also in compressed blocks."""

import re
from collections.abc import Iterator
from pathlib import Path
from random import Random

TABLE_MAGIC = bytes.fromhex("f7cff485b741e288")
FOOTER_BYTES = 53
SNAPPY = 1
SECRET_BYTES = 24
PIECE_BYTES = 12
"""A secret counts as found by either half: a page may end within it, and a table omits what a key shares with the
previous one."""


def secret(name: str) -> str:
    """A random text that stands for `name`, and shares no long prefix with any other."""
    return "".join(Random(name).choices("ghijklmnopqrstuvwxyz", k=SECRET_BYTES))


def find_secrets(folder: Path, names: list[str]) -> dict[str, set[str]]:
    """For each of the names whose `secret` is in a file, plainly or in hexadecimal, the paths of those files."""
    pieces = {}
    for name in names:
        text = secret(name).encode()
        for piece in (text[:PIECE_BYTES], text[PIECE_BYTES:]):
            pieces |= dict.fromkeys((piece, piece.hex().encode(), piece.hex().upper().encode()), name)
    found: dict[str, set[str]] = {}
    for path in folder.rglob("*"):
        try:
            content = path.read_bytes()
        except IsADirectoryError, FileNotFoundError:  # a running engine deletes files
            continue
        if content.endswith(TABLE_MAGIC):
            content = b"\0".join([content, *decompressed_blocks(content)])
        words = b" ".join(set(re.findall(rb"[g-z]{12,}|[67][0-9a-fA-F]{23,}", content)))
        for piece, name in pieces.items():
            if piece in words:
                found.setdefault(name, set()).add(str(path.relative_to(folder)))
    return found


def decompressed_blocks(table: bytes) -> Iterator[bytes]:
    """The compressed blocks of a RocksDB table, found without its index, so that the search trusts no metadata.

    A block is followed by its kind of compression and a checksum of 4 bytes. A block of Snappy has its own length. The
    end of any other one is the next place at which Snappy succeeds.
    """
    start = 0
    while start < len(table) - FOOTER_BYTES:
        block, end = snappy_at(table, start)
        if block is not None and table[end : end + 1] == bytes([SNAPPY]):
            yield block
            start = end + 5
        elif (trailer := table.find(b"\0", start)) >= 0:  # the kind of an uncompressed block
            start = trailer + 5 if _begins_block(table, trailer + 5) else trailer + 1
        else:
            return


def _begins_block(table: bytes, start: int) -> bool:
    block, end = snappy_at(table, start)
    return block is not None and table[end : end + 1] == bytes([SNAPPY])


def snappy_at(content: bytes, at: int) -> tuple[bytes | None, int]:
    """Decompress a block in Snappy's raw format. Returns it and its end, or None if no block begins there.

    >>> snappy_at(b"\\x08\\x04ab\\x09\\x02", 0)
    (b'abababab', 6)
    """
    size = shift = 0
    while at < len(content) and shift < 28:
        size |= (content[at] & 0x7F) << shift
        at, shift = at + 1, shift + 7
        if content[at - 1] < 0x80:
            break
    block = bytearray()
    while len(block) < size and at + 1 < len(content):
        kind, length = content[at] & 3, (content[at] >> 2) + 1
        at += 1
        if kind == 0:
            if length > 60:
                length, at = int.from_bytes(content[at : at + length - 60], "little") + 1, at + length - 60
            if len(block) + length > size:
                return None, at
            block += content[at : at + length]
            at += length
            continue
        if kind == 1:
            length, offset, at = 4 + (length - 1 & 7), (length - 1 >> 3) << 8 | content[at], at + 1
        else:
            offset, at = int.from_bytes(content[at : at + 2 * (kind - 1)], "little"), at + 2 * (kind - 1)
        if not 0 < offset <= len(block):
            return None, at
        block += (block[len(block) - offset : len(block) - offset + length] * (length // offset + 1))[:length]
    return (bytes(block) if 0 < size == len(block) else None), at
