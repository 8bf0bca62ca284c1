"""What the readers of an import yield: rows, records, and their problems. An invalid line is no exception."""

import difflib
import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import tzinfo
from decimal import Decimal
from math import inf
from typing import Any, TypeAlias

from ...core.text.listing import listed
from ...core.text.wording import worded

FIELDS_SHOWN_MAX = 50
NAME_CHARACTERS_SHOWN_MAX = 80
WRITTEN_OUT_EXPONENT_MAX = 100

NUMBERING_ADVICE = "if no field identifies a row, use --number-rows in place of --key"

Scalar: TypeAlias = str | int | float | Decimal | bool


class RowError(ValueError):
    """A line or the whole file can't be imported."""


class FieldMissing(RowError):
    """The file has no column of this `name`."""

    def __init__(self, message: str, name: str) -> None:
        super().__init__(message)
        self.name = name


@dataclass(slots=True)
class Row:
    """A parsed line, and the JSON that is stored as the value. `key_zones` has those of the key's times, by path."""

    line: int
    fields: Mapping[str, Any]
    value: bytes
    key_zones: Mapping[str, tzinfo] | None = None


@dataclass(frozen=True, slots=True)
class BadRow:
    """An invalid line. If its key is missing, `fields` are the fields that it has.

    It has a `key` if the cluster has rejected its record, and `is_duplicate` if a unique index has. With
    `would_replace`, its key has a record with another value or other index entries.
    """

    line: int
    problem: str
    fields: tuple[str, ...] = ()
    key: bytes | None = None
    is_duplicate: bool = False
    would_replace: bool = False


@dataclass(slots=True)
class NewRecord:
    """A record to store. `expires_at_s` is in seconds since 1970.

    `if_version` is the version of the equal record whose TTL it extends.
    """

    line: int
    key: bytes
    value: bytes
    indexes: Mapping[str, Sequence[bytes]]
    ttl_s: float | None = None
    expires_at_s: float | None = None
    if_version: int | None = None

    def ttl_at(self, now_s: float) -> float | None:
        """The TTL with which it is stored at this time, which is 0 if it has expired.

        It is at most `ttl_s`, because the clock of the exporting machine may have been ahead.
        """
        if self.expires_at_s is None:
            return self.ttl_s
        return max(0, min(round(self.expires_at_s - now_s, 3), self.ttl_s or inf))

    @property
    def size(self) -> int:
        """Approximate size in a batch, in bytes."""
        size = len(self.key) + len(self.value)
        for name, values in self.indexes.items():
            size += len(name) * len(values) + sum(map(len, values))
        return size


class ImportWarnings:
    """Passes on possible mistakes in a file, once for each topic. `note` gets what the import has decided itself."""

    def __init__(self, show: Callable[[str], object], note: Callable[[str], object] = lambda _text: None) -> None:
        self.note = note
        self._show = show
        self._topics: set[str] = set()

    def add(self, topic: str, text: str) -> None:
        if topic not in self._topics:
            self._topics.add(topic)
            self._show(text)


def overwrite_advice() -> str:
    return f"to replace such records, {worded(python='pass overwrite=True', command='add --overwrite')}"


def quoted_names(names: Sequence[str]) -> str:
    """Names in quotes. A long list is cut.

    >>> quoted_names(["id", "first name"])
    "'id', 'first name'"
    """
    return listed([repr(name[:NAME_CHARACTERS_SHOWN_MAX]) for name in names], FIELDS_SHOWN_MAX)


def similar_name_text(wanted: str, names: Iterable[str]) -> str:
    """An addition to the message about a missing field. Empty if no name is similar.

    >>> similar_name_text("first_name", ["id", "First Name"])
    " (did you mean 'First Name'?)"
    """
    folded = {name.casefold(): name for name in names if name != wanted and len(name) <= NAME_CHARACTERS_SHOWN_MAX}
    similar = difflib.get_close_matches(wanted.casefold(), folded, n=1, cutoff=0.75)
    return f" (did you mean {folded[similar[0]]!r}?)" if similar else ""


def decimal_text(number: Decimal) -> str:
    """The digits, without an exponent unless that is huge.

    >>> decimal_text(Decimal("1E-8")), decimal_text(Decimal("0E-18")), decimal_text(Decimal("0.00"))
    ('0.00000001', '0', '0.00')
    """
    text = str(number)
    if "E" not in text or abs(number.adjusted()) > WRITTEN_OUT_EXPONENT_MAX:
        return text
    return f"{number:f}" if number else "0"


def scalar_bytes(field: str, scalar: Scalar) -> bytes:
    """A scalar as in JSON, but text without quotes.

    >>> scalar_bytes("n", "Zürich"), scalar_bytes("n", True), scalar_bytes("n", 1.5)
    (b'Z\\xc3\\xbcrich', b'true', b'1.5')
    """
    if isinstance(scalar, Decimal):
        return decimal_text(scalar).encode()
    text = scalar if isinstance(scalar, str) else str(scalar) if type(scalar) is int else json.dumps(scalar)
    try:
        return text.encode()
    except UnicodeEncodeError:
        raise RowError(f"{field!r} contains a lone surrogate, which is not valid text") from None
