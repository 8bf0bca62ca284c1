"""The definitions of declared indexes, and the conversions of their fields. index_derivation.py applies them.

The limits are no settings, and the formats are narrower than what Python accepts: all nodes must derive the same
entries from a record, whatever their version of Python (P15).
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from enum import StrEnum
from typing import Self
from uuid import UUID

from ...errors import InvalidRequest, Reason, format_key

DEFINITIONS_MAX = 32
FIELDS_MAX = 4
NAME_BYTES_MAX = 128
PREFIX_BYTES_MAX = 1_024
PATH_BYTES_MAX = 256
PATH_NAMES_MAX = 16
NUMBER_CHARACTERS_MAX = 1_024

FIRST_RULES = 1
LATEST_RULES = 2
"""The versions of the rules of derivation. A definition keeps its version, or its stored entries would be wrong."""
LATEST_RULES_LEVEL = 3
"""The feature level from which all nodes know the latest rules."""

_PATH_NAME = re.compile(r'[^\x00-\x1f"\\:\ud800-\udfff]+')
_DATE = r"[0-9]{4}-[0-9]{2}-[0-9]{2}"
_HOUR = r"(?:[01][0-9]|2[0-3]):[0-5][0-9]"


class Conversion(StrEnum):
    """The type that the text of a field stands for."""

    DATETIME = "datetime"
    DATE = "date"
    UUID = "uuid"
    NUMBER = "number"


_FORMATS = {
    Conversion.DATETIME: (
        re.compile(rf"{_DATE}[T ]{_HOUR}(?::[0-5][0-9](?:\.[0-9]{{1,9}})?)?(?:Z|[+-]{_HOUR})"),
        datetime.fromisoformat,
        "a datetime with a time zone, such as 2026-01-31T12:00:00Z",
    ),
    Conversion.DATE: (re.compile(_DATE), date.fromisoformat, "a date such as 2026-01-31"),
    Conversion.UUID: (re.compile(r"[0-9a-fA-F]{8}(-?)(?:[0-9a-fA-F]{4}\1){3}[0-9a-fA-F]{12}"), UUID, "a UUID"),
    Conversion.NUMBER: (
        re.compile(r"[+-]?[0-9]+(?:\.[0-9]+)?(?:[eE][+-]?0*[0-9]{1,5})?"),
        Decimal,
        f"a number of at most {NUMBER_CHARACTERS_MAX} characters from 1e-4000 to 1e4000",
    ),
}


def convert_text(text: str, conversion: Conversion) -> datetime | date | UUID | Decimal:
    """Returns the value that a text stands for. Raises InvalidRequest, whose message does not contain the text.

    >>> convert_text("19.90", Conversion.NUMBER)
    Decimal('19.90')
    """
    pattern, parse, expected = _FORMATS[conversion]
    if len(text) > NUMBER_CHARACTERS_MAX or not pattern.fullmatch(text):
        raise InvalidRequest(Reason.ARGUMENT_INVALID, f"the value is not {expected}")
    try:
        value: datetime | date | UUID | Decimal = parse(text)  # type: ignore[operator]
    except ValueError:
        raise InvalidRequest(Reason.ARGUMENT_INVALID, "the value has a day that does not exist") from None
    return value


@dataclass(frozen=True, slots=True)
class IndexField:
    """A field of JSON records. `path` has the names of nested fields, joined by dots. Raises InvalidRequest."""

    path: str
    conversion: Conversion | None = None

    def __post_init__(self) -> None:
        names = self.path.split(".", PATH_NAMES_MAX)
        if not all(map(_PATH_NAME.fullmatch, names)):
            rule = 'names joined by dots, without control characters and without any of : " \\'
            raise _invalid(f"the path {self.path[:PATH_BYTES_MAX]!a} is invalid: it consists of {rule}")
        if len(names) > PATH_NAMES_MAX or len(self.path.encode()) > PATH_BYTES_MAX:
            raise _invalid(f"a path has at most {PATH_NAMES_MAX} names and {PATH_BYTES_MAX} bytes")

    @classmethod
    def parse(cls, text: str) -> Self:
        """The inverse of `str`.

        >>> IndexField.parse("order.created:datetime").path
        'order.created'
        """
        path, colon, conversion = text.partition(":")
        if colon and conversion not in tuple(Conversion):
            raise _invalid(f"there is no conversion {conversion[:40]!a}: use one of {', '.join(Conversion)}")
        return cls(path, Conversion(conversion) if colon else None)

    def __str__(self) -> str:
        return f"{self.path}:{self.conversion}" if self.conversion else self.path


@dataclass(frozen=True, slots=True)
class IndexDefinition:
    """An index on fields of the JSON records whose keys start with `prefix`. Raises InvalidRequest.

    If it is `unique`, no two records have the same entry. `rules` is the version of the rules that derive its entries.
    """

    name: str
    prefix: bytes
    fields: tuple[IndexField, ...]
    unique: bool = False
    rules: int = LATEST_RULES
    stored_suffix: str = ""
    """What follows the name in the entries of an index that a rebuild has made. Only nodes know it."""

    @property
    def stored_name(self) -> str:
        return self.name + self.stored_suffix

    def __post_init__(self) -> None:
        if not 0 < len(self.name.encode(errors="replace")) <= NAME_BYTES_MAX or re.search("[\ud800-\udfff]", self.name):
            raise InvalidRequest(Reason.INDEX_NAME_INVALID, f"an index name has 1 to {NAME_BYTES_MAX} bytes of UTF-8")
        if len(self.prefix) > PREFIX_BYTES_MAX:
            raise _invalid(f"the prefix of an index has at most {PREFIX_BYTES_MAX} bytes")
        if not 0 < len(self.fields) <= FIELDS_MAX:
            raise _invalid(f"an index has 1 to {FIELDS_MAX} fields")
        if len(set(self.fields)) < len(self.fields):
            raise _invalid(f"index {format_key(self.name.encode())} has a field twice")
        if not FIRST_RULES <= self.rules <= LATEST_RULES:
            raise _invalid(f"this release knows the rules {FIRST_RULES} to {LATEST_RULES} of indexes")

    @classmethod
    def parse(
        cls, name: str, prefix: bytes, fields: Iterable[str], unique: bool = False, rules: int = LATEST_RULES
    ) -> Self:
        """Creates a definition from fields such as "customer" and "created:datetime"."""
        texts = [text for _, text in zip(range(FIELDS_MAX + 1), fields, strict=False)]
        return cls(name, prefix, tuple(map(IndexField.parse, texts)), unique, rules)


def why_outdated(definition: IndexDefinition) -> list[str]:
    """How the answers of an index can differ from those under the latest rules. Each phrase continues "the index ...".

    The list is empty if the index has these rules. Whether an answer does differ depends on the records.
    """
    if definition.rules == LATEST_RULES:
        return []
    reasons = ["misses records with NaN, Infinity, a lone surrogate or a byte order mark"]
    parents = [field.path.partition(".")[0] for field in definition.fields]
    if len(set(parents)) < len(parents):
        reasons.append("combines the fields of different objects in one array")
    return reasons


def _invalid(message: str) -> InvalidRequest:
    return InvalidRequest(Reason.INDEX_DEFINITION_INVALID, message)
