"""Reads the `__indexes__` of a model, and translates their fields and filters into those of stored records."""

from contextlib import suppress

from ..._internal.application_warnings import warn_application
from .model_computed import declared_computed, stored_computed
from .model_constraints import ignored_constraints
from .model_descriptors import NotStored
from .model_filters import earlier_filter, stored_filter
from .model_indexes import Index, ModelIndex
from .models import ModelMismatch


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
            text, earlier = filter_texts(model, each)
        except ModelMismatch as error:
            raise ModelMismatch(f"the filter of index {each.name!r}: {error}", error.field) from None
        name = index_prefix + each.name
        indexes[each.name] = ModelIndex(
            model=model, declared=each, name=name, prefix=prefix, filter_text=text, earlier_filter_text=earlier
        )
    with suppress(NameError):  # a model may refer to a class that is defined later
        if ignored := ignored_constraints(model):
            warn_application(f"Ringhold ignores these declarations of {model.__name__}: {'; '.join(map(str, ignored))}")
    return indexes


def filter_texts(model: type, index: Index) -> tuple[str, str]:
    """The stored filter of an index, and the form that version 0.3.0 declared, whose applications must still start."""
    if index.filter is None:
        return "", ""
    earlier = earlier_filter(model, index.filter)
    try:
        text = stored_filter(model, index.filter)
    except NotStored as error:
        if earlier is None:
            raise
        warn_application(f"the filter of index {index.name!r} tests what is stored, and not the objects: {error}")
        text = earlier
    return text, earlier or text
