"""Reads the `__indexes__` of a model, and translates their fields and filters into those of stored records."""

from contextlib import suppress

from ..._core.application_warnings import warn_application
from ..._core.model_mismatch import ModelMismatch
from ..queries.filters import stored_filter
from ..schema.computed import declared_computed, stored_computed
from .constraints import INDEX, ignored_constraints
from .definitions import Index, ModelIndex


def indexes_of_model(model: type, prefix: bytes, index_prefix: str) -> dict[str, ModelIndex]:
    """The indexes of a model, by their names in `__indexes__`. Raises TypeError, ModelMismatch and InvalidRequest."""
    declared = getattr(model, "__indexes__", ())
    if not isinstance(declared, tuple | list) or not all(isinstance(each, Index) for each in declared):
        raise TypeError(f'{model.__name__}.__indexes__ must be a tuple like (Index("by_city", "city"),)')
    if [it.names for it in declared_computed(model)] != [it.names for it in stored_computed(model)]:
        raise ModelMismatch(f"the computed fields in {model.__name__}.__indexes__ have changed since its first use")
    indexes = {}
    for each in declared:
        if each.name in indexes:
            raise ModelMismatch(f"{model.__name__} declares the index {each.name!r} twice")
        try:
            text = "" if each.filter is None else stored_filter(model, each.filter)
        except ModelMismatch as error:
            raise ModelMismatch(f"the filter of index {each.name!r}: {error}", error.field) from None
        name = index_prefix + each.name
        indexes[each.name] = ModelIndex(model=model, declared=each, name=name, prefix=prefix, filter_text=text)
    with suppress(NameError):  # a model may refer to a class that is defined later
        if ignored := [str(each) for each in ignored_constraints(model) if each.kind == INDEX]:
            warn_application(f"queries of {model.__name__} may be slow, because Ringhold ignores {'; '.join(ignored)}")
    return indexes


def check_constraints(model: type) -> None:
    """Raises ModelMismatch if a write could break a constraint that the model declares for another library."""
    if ignored := [str(each) for each in ignored_constraints(model) if each.kind != INDEX]:
        raise ModelMismatch(
            f"Ringhold would not enforce these declarations of {model.__name__}, so replace or remove them: "
            + "; ".join(ignored)
        )
