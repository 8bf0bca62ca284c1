"""Finds the constraints and indexes that a model declares for another library, which a collection does not enforce.

They are refused rather than adopted: a new unique index could fail on existing records. No such library is imported.
"""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from inspect import getattr_static
from typing import Any, NamedTuple

from ..schema.models import (
    MODELS_CACHED_MAX,
    ModelField,
    annotation_parts,
    current_fields,
    is_model,
    is_root_model,
    plain_class,
)
from ..schema.paths import declaration_of
from .definitions import CASELESS, Index

UNIQUE = "unique constraint"
INDEX = "index"
PRIMARY_KEY = "primary key"
FOREIGN_KEY = "foreign key"

FIELD_OPTIONS = {
    "unique": UNIQUE,
    "index": INDEX,
    "db_index": INDEX,
    "primary_key": PRIMARY_KEY,
    "foreign_key": FOREIGN_KEY,
    "foreign_keys": FOREIGN_KEY,
}
SQLALCHEMY_CLASSES = {
    "UniqueConstraint": UNIQUE,
    "Index": INDEX,
    "PrimaryKeyConstraint": PRIMARY_KEY,
    "ForeignKeyConstraint": FOREIGN_KEY,
    "CheckConstraint": "check constraint",
}
MISSPELLED_INDEXES = ("indexes", "indices", "_indexes", "_indexes_", "__index__", "__indices__", "__indexs__")


class Constraint(NamedTuple):
    kind: str
    fields: tuple[str, ...] = ()

    def is_met_by(self, index: Index) -> bool:
        paths = tuple(each.removesuffix(CASELESS) for each in index._unsigned_fields)
        if self.kind in (UNIQUE, PRIMARY_KEY):
            return index.unique and set(paths) <= set(self.fields)
        return self.kind == INDEX and paths[: len(self.fields)] == self.fields

    def __str__(self) -> str:
        if not self.fields:
            return f"the {self.kind}"
        names = ", ".join(map(repr, self.fields))
        index = f"Index('by_{'_'.join(self.fields).replace('.', '_')}', {names}"
        remedy = {
            INDEX: f"add {index}) to __indexes__",
            UNIQUE: f"add {index}, unique=True) to __indexes__",
            PRIMARY_KEY: "use the value as the record's key instead",
        }.get(self.kind, "check it in a transaction instead")
        return f"the {self.kind} on {names} ({remedy})"


@lru_cache(MODELS_CACHED_MAX)
def ignored_constraints(model: Any) -> tuple[Constraint, ...]:
    """The constraints for which `__indexes__` has no equivalent."""
    return _unmet(model, {*_of_model(model), *_of_nested_models(model)})


def _of_model(model: Any) -> set[Constraint]:
    found = {*_of_table(model), *_of_settings(model)}
    if not hasattr(model, "__table__"):  # a table also has the constraints of its columns
        found.update(each for field in current_fields(model).values() for each in _of_field(field))
    return found - {Constraint(INDEX, each.fields) for each in found if each.kind == UNIQUE}


def _of_nested_models(model: Any) -> Iterator[Constraint]:
    """Yields the constraints of nested models, except what their own collections could meet by key or `__indexes__`."""
    seen = {model}
    waiting = [(model, "")]
    for owner, prefix in waiting:
        with suppress(NameError):  # it may refer to a class that is defined later
            declared = _unmet(owner, _of_model(owner)) if owner is not model else ()
            for kind, names in declared:
                if kind != PRIMARY_KEY:
                    label = kind if names else f"{kind} in {owner.__name__}"
                    yield Constraint(label, tuple(prefix + each for each in names))
            for field in current_fields(owner).values():
                path = prefix if is_root_model(owner) else f"{prefix}{field.name}."
                parts = map(plain_class, annotation_parts(field.annotation))
                nested = [each for each in parts if is_model(each) and each not in seen]
                seen.update(nested)
                waiting += [(each, path) for each in nested]


def _unmet(model: Any, found: set[Constraint]) -> tuple[Constraint, ...]:
    indexes = [each for each in _listed(getattr(model, "__indexes__", ())) if isinstance(each, Index)]
    return tuple(sorted(each for each in found if not any(map(each.is_met_by, indexes))))


def _of_field(field: ModelField) -> Iterator[Constraint]:
    declaration = declaration_of(field)
    holders = [declaration]
    holders += [getattr(declaration, name, None) for name in ("metadata", "json_schema_extra")]
    for part in annotation_parts(field.annotation):
        match getattr(part, "_indexed", None):  # Beanie
            case (_, options):
                holders.append({"index": True, **options})
        if not isinstance(part, type):
            holders += [part, getattr(part, "extra", None)]
    holders += [getattr(each, name, None) for each in holders for name in ("sa_column", "sa_column_kwargs")]
    for holder in holders:
        for option, kind in FIELD_OPTIONS.items():
            value = holder.get(option) if isinstance(holder, Mapping) else getattr(holder, option, None)
            if value is True or (kind == FOREIGN_KEY and isinstance(value, str | set) and value):
                yield Constraint(kind, (field.name,))


def _of_table(model: Any) -> Iterator[Constraint]:
    """Yields the constraints of SQLAlchemy and SQLModel. Without a table, `__table_args__` has only column names."""
    table = getattr(model, "__table__", None)
    if table is not None and hasattr(model, "__sqlmodel_relationships__"):
        yield Constraint("field types and limits, which SQLModel does not validate with table=True (remove it)")
    items = [*getattr(table, "constraints", ()), *getattr(table, "indexes", ())]
    for item in items or _listed(getattr_static(model, "__table_args__", None)):
        if kind := SQLALCHEMY_CLASSES.get(type(item).__name__):
            columns = list(getattr(item, "columns", ())) or getattr(item, "_pending_colargs", [])
            names = tuple(str(getattr(each, "key", each)) for each in columns)
            yield Constraint(UNIQUE if getattr(item, "unique", False) else kind, names)


def _of_settings(model: Any) -> Iterator[Constraint]:
    """Yields the constraints in the inner classes of Django and Beanie, and in a misspelled `__indexes__`."""
    for name in MISSPELLED_INDEXES:
        yield from (_of_index(each) for each in _listed(getattr_static(model, name, None)) if isinstance(each, Index))
    for name in ("Meta", "Settings"):
        settings = getattr_static(model, name, None)
        yield from map(_of_index, _listed(getattr(settings, "indexes", None)))
        for each in _listed(getattr(settings, "constraints", None)):
            kind = SQLALCHEMY_CLASSES.get(type(each).__name__, "constraint")
            yield Constraint(kind, _names(getattr(each, "fields", ())))
        together = _listed(getattr(settings, "unique_together", None))
        for names in [together] if together and isinstance(together[0], str) else together:
            yield Constraint(UNIQUE, _names(_listed(names)))


def _of_index(index: Any) -> Constraint:
    """Converts a name, a list of names or pairs, PyMongo's `IndexModel`, or an object with `fields`."""
    document = getattr(index, "document", {})
    is_unique = document.get("unique") or getattr(index, "unique", False)
    fields = document.get("key") or _listed(getattr(index, "fields", index))
    return Constraint(UNIQUE if is_unique else INDEX, _names(fields))


def _names(fields: Iterable[Any]) -> tuple[str, ...]:
    names = [each[0] if isinstance(each, tuple) else each for each in fields]
    return tuple(str(each).removeprefix("-").removesuffix(CASELESS) for each in names)


def _listed(value: Any) -> list[Any]:
    if isinstance(value, str | Index):
        return [value]
    return list(value) if isinstance(value, list | tuple) else []
