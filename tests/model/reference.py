"""What a cluster stores and answers according to the manual, in dictionaries. It imports nothing of the product.

The manual leaves three things open: the number of a version, the exact time of an expiry, and which error wins if
several apply. The model answers with a `Version`, a `Within` and a `Refused`, which checker.py compares with results.
"""

import json
import re
from copy import copy
from dataclasses import dataclass, field, replace
from decimal import Decimal
from functools import cache
from operator import eq, ge, gt, le, lt, ne
from typing import Any, NamedTuple

from simulation.checkers.index_model import Definition, object_in, rows_of

EXPIRY_LATE_S = 0.3
MISSING = object()
RELATIONS = {"<": lt, "<=": le, ">": gt, ">=": ge, "==": eq, "!=": ne}
NULL, TEXT, BOOL, NUMBER = range(4)
"""The types of index values, in their order."""


class Version(NamedTuple):
    """The version that a key gets by its `write`-th change."""

    key: bytes
    write: int


class Within(NamedTuple):
    low: float
    high: float


class Refused(Exception):
    """The call changes nothing, and fails for one of the `reasons`."""

    def __init__(self, *reasons: str, current_version: Version | int | None = None) -> None:
        super().__init__(*reasons)
        self.current_version = current_version


@dataclass(frozen=True)
class Stored:
    value: bytes
    version: Version
    created: Version
    explicit: tuple[tuple[str, Any], ...]
    expiry: Within | None


@dataclass
class Model:
    """All values in the dictionaries are immutable, so `copy` is cheap."""

    value_bytes_max: int
    records: dict[bytes, Stored] = field(default_factory=dict)
    definitions: dict[str, Definition] = field(default_factory=dict)
    versions: dict[bytes, tuple[int | None, ...]] = field(default_factory=dict)
    """The number of each version that a key has had, or None while no result has shown it."""
    outcomes: dict[bytes, Any] = field(default_factory=dict)
    """By request id."""
    watches: dict[int, Any] = field(default_factory=dict)
    unread: dict[tuple[int, bytes], tuple[Any, ...]] = field(default_factory=dict)
    """The changes that a watch has yet to report for a key."""
    is_read_only: bool = False
    now: Within = Within(0, 0)  # noqa: RUF009 - it is immutable
    """The start and the end of the running call."""

    def copy(self) -> "Model":
        twin = copy(self)
        vars(twin).update({name: dict(part) for name, part in vars(self).items() if isinstance(part, dict)})
        return twin

    def frozen(self) -> tuple[Any, ...]:
        return tuple(frozenset(part.items()) for part in vars(self).values() if isinstance(part, dict))

    def get(self, key: bytes) -> tuple[Any, ...] | None:
        if (record := self.records.get(key)) is None:
            return None
        left = record.expiry and Within(record.expiry.low - self.now.high, record.expiry.high - self.now.low)
        return *shown(record), left

    def check_writable(self) -> None:
        if self.is_read_only:
            raise Refused("READ_ONLY")

    def has_version(self, key: bytes, number: int) -> bool:
        return key in self.records and self.versions[key][self.records[key].version.write] == number

    def expiry_after(self, ttl: float | None) -> Within | None:
        return None if ttl is None else Within(self.now.low + ttl, self.now.high + ttl + EXPIRY_LATE_S)

    def put(self, key: bytes, value: bytes, explicit: tuple[Any, ...], expiry: Within | None) -> Version:
        if not self.is_indexable(key, value):
            raise Refused("RECORD_NOT_INDEXABLE")
        version, old = self._next_version(key), self.records.get(key)
        self.records[key] = Stored(value, version, old.created if old else version, explicit, expiry)
        self._report("set", version, old, self.records[key])
        return version

    def change_value(self, key: bytes, value: bytes, ttl: float | None) -> Version:
        """A record keeps its explicit entries and its expiry. `ttl` is for a new one."""
        if old := self.records.get(key):
            return self.put(key, value, old.explicit, old.expiry)
        return self.put(key, value, (), self.expiry_after(ttl))

    def touch(self, key: bytes, ttl: float | None) -> Version:
        self.records[key] = replace(self.records[key], expiry=self.expiry_after(ttl))
        return self.records[key].version

    def remove(self, key: bytes, kind: str = "delete") -> Version | int:
        if key not in self.records:
            return 0
        version = self._next_version(key)
        self._report(kind, version, self.records.pop(key), None)
        return version

    def _next_version(self, key: bytes) -> Version:
        self.versions[key] = (*self.versions.get(key, ()), None)
        return Version(key, len(self.versions[key]) - 1)

    def _report(self, kind: str, version: Version, old: Stored | None, new: Stored | None) -> None:
        for number, watch in self.watches.items():
            if any(record and watch.selects(self, version.key, record) for record in (old, new)):
                change = kind, version, new and shown(new), shown(old) if old and watch.with_previous else None
                self.unread[number, version.key] = (*self.unread.get((number, version.key), ()), change)

    def is_indexable(self, key: bytes, value: bytes) -> bool:
        return all(derived(definition, key, value) is not None for definition in self.definitions.values())

    def entries(self, name: str, key: bytes, record: Stored) -> set[tuple[Any, ...]]:
        """The values of a record in an index, each as a tuple of ranked fields."""
        if name in self.definitions:
            return derived(self.definitions[name], key, record.value) or set()
        return {(rank(value),) for index, value in record.explicit if index == name}

    def read(self, name: str, place: int, wanted: Any) -> Any:
        """What a value in a query stands for in a field of an index."""
        return self.definitions[name].read(place, wanted) if name in self.definitions else wanted

    def index(self, name: str) -> list[tuple[tuple[Any, ...], bytes]]:
        rows = [(entry, key) for key, it in sorted(self.records.items()) for entry in self.entries(name, key, it)]
        definition = self.definitions.get(name, Definition(b"", ("explicit",)))
        for place in reversed(range(len(definition.fields))):
            rows.sort(key=lambda row, place=place: row[0][place], reverse=place in definition.descending)
        return rows

    def has_duplicates(self) -> bool:
        unique = [self.index(name) for name, definition in self.definitions.items() if definition.unique]
        return any(len(dict(index)) < len(index) for index in unique)


def shown(record: Stored) -> tuple[Any, ...]:
    explicit = tuple(sorted((name, rank(value)) for name, value in record.explicit))
    return record.value, record.version, record.created, explicit


def rank(value: Any) -> tuple[Any, ...]:
    """Makes index values comparable: by type, and then by value."""
    if value is None:
        return (NULL,)
    return (TEXT if isinstance(value, str) else BOOL if isinstance(value, bool) else NUMBER), value


def document_of(value: bytes) -> dict[str, Any] | None:
    return object_in(value)


def encoded(document: Any) -> bytes:
    return json.dumps(document, separators=(",", ":")).encode()


@cache
def derived(definition: Definition, key: bytes, value: bytes) -> set[tuple[Any, ...]] | None:
    """The entries of a record in a declared index. None if the index refuses the record."""
    if not definition.covers(key, value):
        return set()
    if (document := document_of(value)) is None:
        return None if value.startswith(b"{") else set()
    rows = rows_of(document, definition.fields)
    return None if rows is None else {tuple(map(rank, row)) for row in rows}


def merged(target: Any, patch: Any) -> Any:
    """RFC 7396."""
    if not isinstance(patch, dict):
        return patch
    result = dict(target) if isinstance(target, dict) else {}
    for name, change in patch.items():
        if change is None:
            result.pop(name, None)
        else:
            result[name] = merged(result.get(name), change)
    return result


def incremented(value: bytes, by: int) -> int:
    """Raises Refused."""
    if not re.fullmatch(rb"-?\d+", value) or not -(2**63) <= int(value) < 2**63:
        raise Refused("NOT_A_NUMBER")
    if not -(2**63) <= int(value) + by < 2**63:
        raise Refused("NUMBER_OUT_OF_RANGE")
    return int(value) + by


def names_in(path: str) -> list[str]:
    return [name.replace("\0", ".") for name in path.replace("\\.", "\0").split(".")]


def field_at(value: bytes, path: str) -> Any:
    found: Any = document_of(value)
    for name in names_in(path):
        if isinstance(found, list):
            found = {str(position): each for position, each in enumerate(found)}
        found = found.get(name, MISSING) if isinstance(found, dict) else MISSING
    return found


def relates(found: Any, relation: str, operand: Any) -> bool:
    if found is MISSING:
        return False
    if operand is None:
        return RELATIONS[relation](found, None)
    if isinstance(operand, Decimal) and isinstance(found, str) and found.isdigit():
        found = Decimal(found)
    is_same_type = not isinstance(found, list | dict) and rank(found)[0] == rank(operand)[0]
    return is_same_type and RELATIONS[relation](found, operand)
