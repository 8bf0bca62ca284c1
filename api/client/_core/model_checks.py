"""Finds the records that a model can't load, and those that its indexes miss. See docs/guide/changing-models.md.

An index has what is stored, and `get` shows what the model makes of that. No list says where the two differ: the
values of the loaded object are looked up among the entries that the cluster derives from the record.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from ..._internal.indexes.index_definitions import IndexDefinition
from ..._internal.indexes.index_derivation import NotIndexable, deriver_of
from ..._internal.indexes.index_values import encode_index_value
from ...errors import InvalidRequest, format_key
from ..results import Record
from .hints import warn_program
from .model_indexes import ModelIndex, ModelIndexField
from .model_objects import SEQUENCES, members
from .model_patches import key_text
from .model_writes import has_json_form
from .models import ModelMismatch, load_model, unchecked_json

OUTDATED = (
    "the record lacks the value that the model shows, as with a default, an earlier name or a number stored as text. "
    "Call migrate() of the collection, which stores it"
)
WRITTEN_OTHERWISE = (
    "the model does not write the value as it shows it, as with a serializer, an excluded field or a union. "
    "Index a field that is stored as it is shown, or query for the stored value with Client.find"
)


@dataclass(frozen=True, slots=True)
class RecordProblem:
    """What is wrong with the record `key`, which is without the prefix of its collection.

    `field` is a dotted path, or empty if no single field is wrong. If `index` is a name, the record fits the model, but
    this index does not find it by the value of the field.
    """

    key: bytes
    field: str
    message: str
    index: str | None = None


class RecordChecker:
    """Checks records under a `prefix` against a `model` and some of its `indexes`."""

    def __init__(self, *, model: type, prefix: bytes, indexes: Mapping[str, ModelIndex]) -> None:
        self._model = model
        self._prefix = prefix
        self._indexes = indexes

    def problems(self, record: Record) -> list[RecordProblem]:
        """At most one for each index."""
        key = record.key.removeprefix(self._prefix)
        try:
            value = load_model(self._model, record.value, record.key)
        except ModelMismatch as error:
            return [RecordProblem(key, error.field, str(error))]
        except Exception as error:  # a validator of the program can fail in any way on a record that it does not expect
            return [RecordProblem(key, "", f"{self._model.__name__} raises {error!r} for {format_key(record.key)}")]
        found = []
        for name, index in self._indexes.items():
            if (field := missed_field(index, value, record.value)) is not None:
                is_outdated = has_json_form(value) and missed_field(index, value, unchecked_json(value)) is not field
                cause = OUTDATED if is_outdated else WRITTEN_OTHERWISE
                message = f"index {name!r} does not find {format_key(record.key)} by {field.path!r}: {cause}"
                found.append(RecordProblem(key, field.path, message, name))
        return found


class MissedRecords:
    """Counts the records that indexes miss, for one warning about each index."""

    def __init__(self, checker: RecordChecker) -> None:
        self._checker = checker
        self._examined = 0
        self._counts: Counter[str] = Counter()
        self._examples: dict[str, str] = {}

    def add(self, records: Sequence[Record]) -> None:
        self._examined += len(records)
        for record in records:
            for problem in self._checker.problems(record):
                if problem.index is not None:
                    self._counts[problem.index] += 1
                    self._examples.setdefault(problem.index, problem.message)

    def warn(self) -> None:
        for name, count in self._counts.items():
            warn_program(
                f"queries miss {count} of {self._examined} records that were examined; check() lists all. "
                f"For example, {self._examples[name]}"
            )


def missed_field(index: ModelIndex, value: Any, text: bytes) -> ModelIndexField | None:
    """The first field for which the JSON `text` gives the index no entry with a value that the object has."""
    fields = list(index.fields.values())
    wanted = [shown_values(field, value) for field in fields]
    if not wanted[0]:  # an index has no entries for None
        return None
    return next(
        (field for field, shown in zip(fields, wanted, strict=True) if shown - stored_values(field, text)), None
    )


def shown_values(field: ModelIndexField, value: Any) -> set[bytes]:
    """The encoded values by which a query should find an object."""
    found = set()
    for each in values_at(value, field.path.split(".")):
        with suppress(ModelMismatch, InvalidRequest, TypeError):  # a query for it raises this, and so misses nothing
            found.add(encode_index_value(field.exact_value(each)))
    return found


def values_at(value: Any, names: Sequence[str]) -> Iterator[Any]:
    if isinstance(value, (*SEQUENCES, set, frozenset)):
        for each in value:
            yield from values_at(each, names)
    elif names:
        for name, each in (members(value) or {}).items():
            if key_text(name) == names[0]:
                yield from values_at(each, names[1:])
    elif value is not None:
        yield value


def stored_values(field: ModelIndexField, text: bytes) -> set[bytes]:
    try:
        return {value for _, value in deriver_of(IndexDefinition("any", b"", (field.stored,))).entries(b"", text)}
    except NotIndexable:
        return set()
