"""Loads records as objects, and adds stored computed fields to what a model writes. Functions raise ModelMismatch."""

from codecs import BOM_UTF8
from contextlib import suppress
from functools import lru_cache
from typing import Any

import msgspec

from ..._core.model_mismatch import ModelMismatch
from .annotations import decoded_class, explained, of_model
from .computed import StoredComputed, stored_computed
from .exact_decimals import Place, decimals_of, with_exact_decimals
from .models import (
    MODELS_CACHED_MAX,
    decoded_by_hook,
    is_pydantic,
    is_pydantic_dataclass,
    mismatch,
    model_fields,
    parsed,
    unchecked_json,
    unfit,
)
from .nanoseconds import json_to_microseconds, rounds_up
from .objects import is_same

COMPUTING_ERRORS = (ValueError, LookupError, TypeError, AttributeError, ArithmeticError)


@lru_cache(MODELS_CACHED_MAX)
def _loading_of(model: type) -> tuple[tuple[StoredComputed, ...], bool, Any, Place | None]:
    computed, uses_pydantic = stored_computed(model), is_pydantic(model)
    return computed, uses_pydantic, decoded_class(model), decimals_of(model, by_name=True) if uses_pydantic else None


def load_model(model: Any, text: bytes, key: bytes | None = None) -> Any:
    """The object in a JSON text, which is that of the record `key` if one is given. Raises ModelMismatch."""
    text = text.removeprefix(BOM_UTF8)  # an index finds such a record
    try:
        computed_fields, uses_pydantic, kind, decimals = _loading_of(model)
        for computed in computed_fields:
            text = computed.hidden_in(text)
        if decimals is not None:
            text = with_exact_decimals(text, decimals)
        if uses_pydantic:
            return model.model_validate_json(text, by_alias=True, by_name=True)
        if rounds_up(text):
            text = json_to_microseconds(text, kind)
        loaded = msgspec.json.decode(text, type=kind, dec_hook=decoded_by_hook)
        if kind is not model:
            return of_model(model, loaded)
        if is_pydantic_dataclass(model):
            fill_defaults(loaded)
    except (ValueError, RecursionError) as error:
        raise mismatch(model, error, key=key) from error
    except NameError as error:
        raise explained(error, model) from None
    return loaded


def fill_defaults(value: Any) -> None:
    """Replaces each `Field(…)` of a pydantic dataclass, which msgspec takes for a value, by its default, or raises."""
    for name, field in value.__pydantic_fields__.items():
        if isinstance(getattr(value, name, None), type(field)):
            if field.is_required():
                raise ValueError(f"Object missing required field `{name}`")
            others = {each: getattr(value, each) for each in model_fields(type(value))}
            object.__setattr__(value, name, field.get_default(call_default_factory=True, validated_data=others))


def with_computed(model: type, text: bytes) -> bytes:
    """Adds the computed fields to a model's JSON. It reloads the object, which may have cached an outdated value."""
    if not (fields := stored_computed(model)):
        return text
    document = parsed(text)
    value, again = (load_model(model, text) for _ in range(2))
    for each in fields:
        try:
            each.add_to(document, value)
            is_stable = is_same(each.shown_in(document, value), each.shown_in(document, again))
        except COMPUTING_ERRORS as error:
            raise unfit(model, each.path, f"it can't be computed and stored: {error}") from error
        if not is_stable:
            raise unfit(model, each.path, "it has a new value at each read, so no index can have it")
    return msgspec.json.encode(document)


def written_json(value: Any) -> bytes:
    """Like `unchecked_json`, with the computed fields that a write would store."""
    return with_computed(type(value), unchecked_json(value))


def outdated_computed(model: type, stored: bytes, value: Any) -> list[StoredComputed]:
    """The computed fields that a record lacks, or stores with another value than its object has."""
    if not (fields := stored_computed(model)):
        return []
    try:
        expected = parsed(written_json(value))
    except ModelMismatch as error:
        return [each for each in fields if each.path == error.field] or list(fields)
    document = parsed(stored.removeprefix(BOM_UTF8))
    return [each for each in fields if each.stored_in(document) != each.stored_in(expected)]


def check_computed(model: type, stored: bytes) -> None:
    """Refuses a record with `outdated_computed` fields, which shows that their indexes miss or misplace records."""
    fields = stored_computed(model)
    value = load_model(model, stored)  # the application's object must not get a cached property
    with suppress(*COMPUTING_ERRORS):  # most records are as the model writes them, and need not be written again
        document = parsed(stored.removeprefix(BOM_UTF8))
        before = [each.stored_in(document) for each in fields]
        for each in fields:
            each.add_to(document, value)
        if before == [each.stored_in(document) for each in fields]:
            return
    for each in outdated_computed(model, stored, value):
        raise ModelMismatch(
            f"the computed field {model.__name__}.{each.path} is not stored with its current value, so its index "
            "misses or misplaces such records: check() lists them, and migrate() fixes them",
            each.path,
        )
