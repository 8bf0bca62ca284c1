"""Decodes the text of a file for an import, and bounds the length of its lines."""

import codecs
import io
import json
from collections.abc import Iterator
from typing import BinaryIO, Self

from ..limits import MIB
from .formats import BINARY_MARKS
from .rows import RowError

LINE_CHARACTERS_MAX = 8 * MIB
BYTE_ORDER_MARK = "\ufeff"  # at the start of a file, or in the middle if files were concatenated
LINE_ENDS = "\r\n"
ENCODING_PROBE_BYTES = 4  # enough to distinguish UTF-8, UTF-16 and UTF-32


class TextLines:
    """The lines of a file as text, including line ends. Bytes that can't be decoded become lone surrogates.

    A line that exceeds LINE_CHARACTERS_MAX is cut one character after it. The default encoding is UTF-8, or UTF-16 or
    UTF-32 if the first bytes look like it. Raises RowError.
    """

    def __init__(self, file: BinaryIO, encoding: str | None = None) -> None:
        raw = file if isinstance(file, io.BufferedReader) else io.BufferedReader(file)  # type: ignore[type-var]
        self._own_buffer = None if raw is file else raw
        start = raw.peek(ENCODING_PROBE_BYTES)
        self.encoding = encoding or json.detect_encoding(start[:ENCODING_PROBE_BYTES])
        self._text = io.TextIOWrapper(raw, self.encoding, errors="surrogateescape", newline="")
        for what in (what for marks, what in BINARY_MARKS.items() if start.startswith(marks)):
            self.__exit__()
            raise RowError(f"the file is {what}")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Leave the file open, because the caller owns it. A wrapper closes its file when it is collected."""
        self._text.detach()
        if self._own_buffer is not None:
            self._own_buffer.detach()

    def __iter__(self) -> Iterator[str]:
        try:
            while text := self._text.readline(LINE_CHARACTERS_MAX + 1):
                yield text.removeprefix(BYTE_ORDER_MARK) if len(text) <= LINE_CHARACTERS_MAX else text
                while len(text) > LINE_CHARACTERS_MAX and text[-1] not in LINE_ENDS:  # skips the rest of a cut line
                    text = self._text.readline(LINE_CHARACTERS_MAX + 1)
        except UnicodeError as error:
            raise self._undecodable(error) from error

    def read(self, characters: int) -> str:
        """The text after the last line, or after the part of it that was not cut. Empty at the end of the file."""
        try:
            return self._text.read(characters)
        except UnicodeError as error:
            raise self._undecodable(error) from error

    def _undecodable(self, error: UnicodeError) -> RowError:
        return RowError(f"the file is not {self.encoding}: {error}")

    @property
    def decoding_problem(self) -> str:
        """The problem to report for a line with lone surrogates."""
        name = codecs.lookup(self.encoding).name.removesuffix("-sig").upper()
        return f"not {name}; set --encoding, for example windows-1252"


def too_long_text() -> str:
    return f"longer than {LINE_CHARACTERS_MAX // MIB} MiB"
