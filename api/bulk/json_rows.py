"""Parses JSON into rows: an object on each line, an array of objects, or indented objects one after another."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from typing import NoReturn

import msgspec

from ..limits import KIB
from .rows import BadRow, Row, RowError
from .text_lines import LINE_CHARACTERS_MAX, TextLines, too_long_text

READ_CHARACTERS = 64 * KIB
TOKEN_CHARACTERS_MAX = len("-Infinity")
"""A value or an error this close to the end of the text may be due to a token that is cut."""

ARRAY_START = re.compile(r"\[\s*+(?:[{\]]|$)")
SEPARATORS = re.compile(r"[\s,\ufeff]*+")


def reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not allowed")


DECODER = json.JSONDecoder(parse_constant=reject_constant)
END_FINDER = json.JSONDecoder(parse_int=str, strict=False)
"""Finds the end of a value, also of one that DECODER refuses, so that the rows after it can be read."""


def json_rows(lines: TextLines) -> Iterator[Row | BadRow]:
    """The rows of a file. Its first lines tell whether each line is a row. Raises RowError."""
    numbered = enumerate(lines, 1)
    head: list[tuple[int, str]] = []
    for number, text in numbered:
        if not text.strip():
            continue
        head.append((number, text))
        is_line_based = has_rows_on_lines([text.strip() for _, text in head])
        if is_line_based is None and len(text) <= LINE_CHARACTERS_MAX:
            continue
        if is_line_based is False:
            # The blank lines between the two are restored, to keep the line numbers.
            start = head[0][1] + "\n" * (number - head[0][0] - 1) + text if len(head) > 1 else text
            yield from JsonValues(lines=lines, start=start, line=head[0][0]).rows()
            return
        break
    for number, text in chain(head, numbered):
        if len(text) > LINE_CHARACTERS_MAX:
            yield BadRow(number, too_long_text())
        elif stripped := text.strip():
            yield json_row(number, stripped, lines)


def has_rows_on_lines(head: list[str]) -> bool | None:
    """Whether a file that begins with these lines is JSON Lines, maybe with a bad line. None if a second line decides.

    >>> has_rows_on_lines(['{"a": 1}']), has_rows_on_lines(["{"]), has_rows_on_lines(["{", '"a": 1'])
    (True, None, False)
    """
    first = head[0]
    if len(head) > 1:
        return head[1].startswith("{") and not (first.endswith("[") or ends_within_array(first))
    if not first.startswith("{"):
        return not ARRAY_START.match(first)
    try:
        end = END_FINDER.raw_decode(first)[1]
    except json.JSONDecodeError as error:
        return None if error.pos == len(first) else True
    except RecursionError:
        return True
    return not first[end:].lstrip().startswith(("{", ","))


def ends_within_array(line: str) -> bool:
    """Whether the line ends with a comma after which an object may follow, as the first line of GeoJSON often does."""
    if not line.endswith(","):
        return False
    try:
        END_FINDER.raw_decode(line + "{}")
    except json.JSONDecodeError as error:
        return error.pos > len(line)
    except RecursionError:
        return False
    return False


def json_row(number: int, text: str, lines: TextLines) -> Row | BadRow:
    try:
        value = text.encode()
        try:
            fields = msgspec.json.decode(value)
        except msgspec.DecodeError:  # the slower decoder explains the error, or accepts a lone surrogate
            fields = DECODER.decode(text)
    except UnicodeEncodeError:
        return BadRow(number, lines.decoding_problem)
    except json.JSONDecodeError as error:
        return BadRow(number, f"not valid JSON: {error.msg.removesuffix(' at')} at character {error.pos + 1}")
    except (ValueError, RecursionError) as error:
        return BadRow(number, f"not valid JSON: {error}")
    if not isinstance(fields, dict):
        return BadRow(number, "not a JSON object")
    return Row(number, fields, value)


class JsonValues:
    """Reads the values of a file, and the items of those that are arrays, with about one of them in memory.

    `start` is the text that was already read, and `line` the line on which it begins.
    """

    def __init__(self, *, lines: TextLines, start: str, line: int) -> None:
        self._lines = lines
        self._text = start
        self._at = 0
        self._line = line

    def rows(self) -> Iterator[Row | BadRow]:
        """The rows of the file. Raises RowError at a syntax error, after which the start of the next row is unknown.

        A row has the number of its first line. Checkpoints need distinct numbers, so it is at least that of the
        previous row plus one: the rows of a file with a single line are counted from 1.
        """
        number, is_in_array = 0, False
        while sign := self._skip_separators():
            if sign == ("]" if is_in_array else "["):
                is_in_array = not is_in_array
                self._at += 1
                continue
            number = max(number + 1, self._line)
            text = self._take(self._end_of_value())
            row = json_row(number, text, self._lines)
            if isinstance(row, Row) and "\n" in text:
                with suppress(msgspec.DecodeError):  # a lone surrogate: the value keeps its indentation
                    row.value = msgspec.json.format(row.value, indent=-1)
            yield row
        if is_in_array:
            raise RowError("the file ends before the `]` of its array, so it is incomplete")

    def _skip_separators(self) -> str:
        """Skip white space and commas, and return the next character, or "" at the end of the file."""
        while True:
            separators = SEPARATORS.match(self._text, self._at)
            assert separators, "it matches the empty text"
            self._take(separators.end())
            if self._at < len(self._text) or not self._read_more():
                return self._text[self._at : self._at + 1]

    def _end_of_value(self) -> int:
        while True:
            try:
                end = END_FINDER.raw_decode(self._text, self._at)[1]
                if not (self._is_near_end(end) and self._read_more()):
                    return end
            except json.JSONDecodeError as error:
                may_be_cut = self._is_near_end(error.pos) or error.msg.startswith("Unterminated")
                if not (may_be_cut and self._read_more()):
                    line = self._line + self._text.count("\n", self._at, error.pos)
                    shown = repr(self._text[error.pos : error.pos + 20]) if self._text[error.pos :] else "the end"
                    problem = f"{error.msg.removesuffix(' at')} at {shown}"
                    raise RowError(f"line {line} is not valid JSON: {problem}") from error
            except RecursionError as error:
                raise RowError(f"the value at line {self._line} is nested too deeply") from error

    def _is_near_end(self, position: int) -> bool:
        return position + TOKEN_CHARACTERS_MAX >= len(self._text)

    def _read_more(self) -> bool:
        """Double the text that is left, so that a long value is not parsed often. False at the end of the file."""
        left = len(self._text) - self._at
        if left > LINE_CHARACTERS_MAX:
            advice = "if the rows are in one of its fields, import the output of `jq .FIELD`"
            raise RowError(f"the value at line {self._line} is {too_long_text()}; {advice}")
        more = self._lines.read(min(max(READ_CHARACTERS, left), LINE_CHARACTERS_MAX + 1 - left))
        if more:
            self._text, self._at = self._text[self._at :] + more, 0
        return bool(more)

    def _take(self, end: int) -> str:
        text, self._at = self._text[self._at : end], end
        self._line += text.count("\n")
        return text
