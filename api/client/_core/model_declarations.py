"""Reads the `__indexes__` of a model, and translates their fields and filters into those of stored records."""

from .model_filters import stored_filter
from .model_indexes import Index, ModelIndex
from .models import ModelMismatch


def indexes_of_model(model: type, prefix: bytes, index_prefix: str) -> dict[str, ModelIndex]:
    """By the names in `__indexes__`. Raises TypeError, ModelMismatch and InvalidRequest."""
    declared = getattr(model, "__indexes__", ())
    if not isinstance(declared, tuple | list) or not all(isinstance(each, Index) for each in declared):
        raise TypeError(f'{model.__name__}.__indexes__ must be a tuple like (Index("by_city", "city"),)')
    indexes = {}
    for each in declared:
        if each.name in indexes:
            raise ModelMismatch(f"{model.__name__} declares the index {each.name!r} twice")
        try:
            filter_text = stored_filter(model, each.filter) or ""
        except ModelMismatch as error:
            raise ModelMismatch(f"the filter of index {each.name!r}: {error}", error.field) from None
        name = index_prefix + each.name
        indexes[each.name] = ModelIndex(model=model, declared=each, name=name, prefix=prefix, filter_text=filter_text)
    return indexes
