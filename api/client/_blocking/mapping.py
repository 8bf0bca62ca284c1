"""A view as a dictionary. See docs/guide/records.md."""

from collections.abc import ItemsView, Iterator, MutableMapping, ValuesView
from typing import Any

from ringhold.core.language.arguments import NoDefault, check_str

from ...errors import ConditionNotMet
from .._core.value_codecs import Decoded
from .view import View


class RecordMapping(MutableMapping[str, Decoded]):
    """A dictionary interface to a view, sorted by key. Nothing is cached, so every access sends a request.

    `setdefault` and `pop` are atomic. Assigning a value also replaces the record's index entries and TTL. Key bytes
    that are not valid UTF-8 appear as surrogates, as in file names (PEP 383).
    """

    def __init__(self, view: View[Decoded]) -> None:
        self.view = view

    def __repr__(self) -> str:
        return f"<RecordMapping of {self.view!r}>"

    def __getitem__(self, key: str) -> Decoded:
        return self.view.get(encoded(key)).value

    def __setitem__(self, key: str, value: Decoded) -> None:
        self.view.set(encoded(key), value)

    def __delitem__(self, key: str) -> None:
        if not self.view.delete(encoded(key)):
            raise KeyError(key)

    def __iter__(self) -> Iterator[str]:
        return map(decoded, self.view.keys())

    def __len__(self) -> int:
        return self.view.count()

    def items(self) -> ItemsView[str, Decoded]:
        """The keys with their values. Iterating scans the records page by page."""
        return ScannedItems(self)

    def values(self) -> ValuesView[Decoded]:
        """The values in the order of their keys. Iterating scans the records page by page."""
        return ScannedValues(self)

    def clear(self) -> None:
        """Removes all records of the view, page by page."""
        self.view.delete_range(prefix=b"")

    def setdefault(self, key: str, default: Any = None) -> Any:
        """Returns the value of `key`. If there is none, atomically stores `default` and returns it."""
        while (found := self.view.get(encoded(key), default=None)) is None:
            try:
                self.view.set(encoded(key), default, if_absent=True)
            except ConditionNotMet:
                continue
            return default
        return found.value

    def pop(self, key: str, default: Any = NoDefault.NO_DEFAULT) -> Any:
        """Atomically deletes `key` and returns its value. If it is missing, returns `default` or raises KeyError."""
        _, previous = self.view.client.delete(self.view.key(encoded(key)), return_previous=True)
        if previous is not None:
            return self.view.codec.decode(previous.value)
        if default is NoDefault.NO_DEFAULT:
            raise KeyError(key)
        return default


class ScannedItems(ItemsView[str, Decoded]):
    """Reads pages of records. The base class would read each key again, and fail if it was deleted since."""

    _mapping: RecordMapping[Decoded]

    def __iter__(self) -> Iterator[tuple[str, Decoded]]:
        return ((decoded(record.key), record.value) for record in self._mapping.view.scan())


class ScannedValues(ValuesView[Decoded]):
    """See `ScannedItems`."""

    _mapping: RecordMapping[Decoded]

    def __iter__(self) -> Iterator[Decoded]:
        return (record.value for record in self._mapping.view.scan())


def encoded(key: str) -> bytes:
    return check_str("key", key).encode(errors="surrogateescape")


def decoded(key: bytes) -> str:
    return key.decode(errors="surrogateescape")
