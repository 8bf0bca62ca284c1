"""The options of `import` that say how to read a file and how its rows become records."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple, Self, TypeAlias

from ..json_forms import TypeName
from .formats import Format, Quotes

EXPORT_FIELDS = ("key", "value")
"""The fields that each row of an export has."""

TEXT = "text"
"""The type of an index value that is a string in JSON."""

Spellings: TypeAlias = Sequence[str]
"""The names under which a file may have a field. Messages show the first."""


class IndexedField(NamedTuple):
    """An `argument` of `--index`: a `path` and its type, which is None for text."""

    argument: str
    path: str
    kind: TypeName | None

    @classmethod
    def parse(cls, argument: str) -> Self:
        """A colon is a part of the path unless a type follows it.

        >>> IndexedField.parse("price:number").path, IndexedField.parse("dc:title").path
        ('price', 'dc:title')
        """
        path, _, kind = argument.rpartition(":")
        if not path or kind not in (TEXT, *TypeName):
            return cls(argument, argument, None)
        return cls(argument, path, None if kind == TEXT else TypeName(kind))


@dataclass(frozen=True, slots=True)
class FileLayout:
    """How to read a file. Without `keys` it is an export. What is None is detected.

    An import is resumed only with the same `repr`.
    """

    form: Format
    keys: Sequence[str] = ()
    indexes: Sequence[str] = ()
    encoding: str | None = None
    prefix: bytes = b""
    trim: bool = False
    quotes: Quotes | None = None
    sheet: str | None = None
    decimal_comma: bool = False
    time_zone: str | None = None

    @property
    def required_columns(self) -> list[Spellings]:
        """The columns that a header must have. In Parquet a path may lead into a column."""
        paths = [(name, name) for name in self.keys or EXPORT_FIELDS]
        paths += [(IndexedField.parse(argument).path, argument) for argument in self.indexes]
        if self.form is not Format.PARQUET:
            return list(paths)
        return [(path, whole, *(path[:at] for at, sign in enumerate(path) if sign == ".")) for path, whole in paths]
