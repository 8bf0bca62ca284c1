"""Defines the *plain* models and fields, which the cluster may patch without the model. See docs/guide/models.md.

The cluster knows nothing of models. It gets only changes whose result is the same as that of loading, changing and
storing, whatever else the record has. Anything that is not listed here is patched by the client, which is only slower.
"""

from collections.abc import Sequence
from datetime import time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from types import EllipsisType, GenericAlias, NoneType
from typing import Any, Literal, get_origin
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec

from ringhold.core.language.arguments import DICT_TYPES
from ringhold.core.language.subclasses import Exact

from .models import (
    MODELS_CACHED_MAX,
    ModelField,
    annotation_parts,
    decoded_by_hook,
    encoded_by_hook,
    is_model,
    is_pydantic,
    is_pydantic_dataclass,
    is_root_model,
    is_unset,
    model_fields,
    unchecked_json,
)
from .object_copies import detached
from .objects import converted_by_msgspec, is_same

TYPES = (
    *(str, int, float, bool, bytes, Decimal, UUID, Exact.date, Exact.datetime, time, timedelta),
    *(list, tuple, set, frozenset, *DICT_TYPES, Literal, Any, NoneType, msgspec.UnsetType),
)
PYDANTIC_TYPES = frozenset({"AwareDatetime", "NaiveDatetime", "AnyUrl", "AnyHttpUrl", "HttpUrl", "EmailStr"})
CONSTRAINTS = frozenset(
    {
        *("Gt", "Ge", "Lt", "Le", "Interval", "MultipleOf", "MinLen", "MaxLen", "Len"),
        *("Meta", "Strict", "StringConstraints", "UuidVersion", "_PydanticGeneralMetadata"),
    }
)
LIBRARIES = ("annotated_types", "msgspec", "pydantic")
SETTINGS = frozenset(
    {
        *("alias_generator", "populate_by_name", "serialize_by_alias", "validate_by_alias", "validate_by_name"),
        *("extra", "frozen", "strict", "from_attributes", "use_enum_values", "validate_assignment"),
        *("str_strip_whitespace", "str_max_length", "str_min_length", "title", "json_schema_extra"),
    }
)
"""The settings that a plain pydantic model may have."""

METHODS = ("__init__", "model_validate_json", "model_dump_json", "__get_pydantic_core_schema__")
"""The methods that a plain pydantic model must not override."""

AMOUNT_MAX = 2**63
"""The largest amount that the cluster adds. No number of such additions takes a float beyond its range."""


def is_plain_path(steps: Sequence[ModelField]) -> bool:
    """Whether every record that fits has the field in one known place, and no code has a say about its value."""
    *parents, _ = steps
    if not all(is_plain_model(each.owner) and not each.other_names for each in steps):
        return False
    return all(
        parent.is_required
        and parent.annotation is child.owner
        and is_pydantic(parent.owner) == is_pydantic(child.owner)
        for parent, child in zip(parents, steps[1:], strict=True)
    )


@lru_cache(MODELS_CACHED_MAX)
def is_plain_model(model: Any) -> bool:
    """Whether a model's fields are independent of each other. A nested model can't see them, so any is allowed."""
    if not is_model(model) or is_pydantic_dataclass(model) or hasattr(model, "__post_init__"):
        return False
    if is_pydantic(model) and not is_plain_pydantic_model(model):
        return False
    return all(
        is_plain_part(part) for each in model_fields(model).values() for part in annotation_parts(each.annotation)
    )


def is_plain_pydantic_model(model: Any) -> bool:
    hooks = model.__pydantic_decorators__
    kinds_of_hooks = [name for name in hooks.__dataclass_fields__ if getattr(hooks, name)]
    return (
        set(kinds_of_hooks) <= {"computed_fields"}
        and model.model_config.keys() <= SETTINGS
        and not (is_root_model(model) or model.__pydantic_post_init__)
        and all(is_of_library(getattr(model, name)) for name in METHODS)
        and all(
            each.validation_alias == each.serialization_alias
            and not (each.exclude or each.exclude_if or each.default_factory_takes_validated_data or each.discriminator)
            for each in model.model_fields.values()
        )
    )


def is_plain_part(part: Any) -> bool:
    kind = get_origin(part) or part
    if any(kind is each for each in TYPES) or is_model(kind) or isinstance(kind, EllipsisType | str) or is_unset(kind):
        return True
    if isinstance(kind, type):
        return issubclass(kind, Enum) or (is_of_library(kind) and kind.__name__ in PYDANTIC_TYPES)
    return is_of_library(type(part)) and type(part).__name__ in CONSTRAINTS


def is_of_library(defined: Any) -> bool:
    return str(defined.__module__).partition(".")[0] in LIBRARIES


def is_plain_sum(field: ModelField, amount: float | Decimal) -> bool:
    """Whether the cluster can add to a field: it has no constraints, and the model too counts a missing one as 0."""
    starts_at_zero = field.is_required or (type(field.default) in (int, float) and field.default == 0)
    return field.annotation in (int, float) and starts_at_zero and -AMOUNT_MAX <= amount <= AMOUNT_MAX


def omitted_json(field: ModelField) -> bytes | None:
    """The JSON of a value that the model does not write. msgspec knows a default by its identity, or by being empty."""
    owner = field.owner
    if field.is_required or not (issubclass(owner, msgspec.Struct) and owner.__struct_config__.omit_defaults):
        return None
    if any(each.name == field.name and each.default_factory in (list, set) for each in msgspec.structs.fields(owner)):
        return b"[]"
    if (text := plain_json(field, field.default)) is None:
        return None
    return text if round_trip(field, field.default)[2] is field.default else None


def plain_json(field: ModelField, value: object) -> bytes | None:
    """The JSON of a new value of a field on a plain path. None unless a merge patch with it loads as that value.

    In a merge patch null removes a field, and an object is merged with the stored one.
    """
    if is_unset(value):
        return None
    write_and_load = round_trip_by_pydantic if is_pydantic(field.owner) else round_trip
    try:
        given = value if has_no_validators(field.owner, field.name) else detached(value)
        meant, text, found = write_and_load(field, given)
    except TypeError, ValueError, RecursionError:  # the patch of the loaded object names the problem
        return None
    if not is_same(meant, found) or text.startswith(b"{") or (text == b"null" and field.default is not None):
        return None
    return text


@lru_cache(MODELS_CACHED_MAX)
def has_no_validators(model: Any, name: str) -> bool:
    """Whether it is certain that no code within a field of a plain model can change a value, which saves a copy."""
    fields, seen = [model_fields(model)[name]], set()
    for field in fields:  # it grows meanwhile
        for part in annotation_parts(field.annotation):
            kind = get_origin(part) or part
            if isinstance(kind, str):  # a forward reference may name any model
                return False
            if is_model(kind) and kind not in seen:
                if not has_known_types(kind) or not is_plain_model(kind):
                    return False
                seen.add(kind)
                fields += model_fields(kind).values()
    return True


def has_known_types(model: Any) -> bool:
    """A type that can't be evaluated here counts as `Any`, although pydantic may know it from the outer model."""
    try:
        return all(each.annotation is not Any for each in model_fields(model).values())
    except NameError:
        return False


def round_trip(field: ModelField, value: object) -> tuple[object, bytes, object]:
    meant = converted_by_msgspec(value, field.annotation)
    text = unchecked_json([meant])[1:-1]
    return meant, text, msgspec.json.decode(text, type=field.annotation, dec_hook=decoded_by_hook)


def round_trip_by_pydantic(field: ModelField, value: object) -> tuple[object, bytes, object]:
    adapter = adapter_of(field.owner, field.name)
    meant = adapter.validate_python([value], by_alias=True, by_name=True)
    text = bytes(adapter.dump_json(meant, by_alias=True, round_trip=True, warnings=False))
    return meant, text[1:-1], adapter.validate_json(text, by_alias=True, by_name=True)


@lru_cache(MODELS_CACHED_MAX)
def adapter_of(model: Any, name: str) -> Any:
    """Validates a list of values of a field. Only for a list does pydantic apply a configuration to any type."""
    from pydantic import TypeAdapter

    values: Any = GenericAlias(list, (model_fields(model)[name].annotation,))
    return TypeAdapter(values, config=model.model_config)


def json_form(value: object, within: Any) -> Any:
    """What is written for a value in a field without a serializer, `within` a pydantic model or None."""
    if within is None:
        return msgspec.to_builtins(value, enc_hook=encoded_by_hook)
    kind = ZoneInfo if isinstance(value, ZoneInfo) else Any  # pydantic writes it only where it is declared
    return adapter_of_kind(within, kind).dump_python([value], mode="json", warnings=False)[0]


def loaded_as(kind: type, value: object, within: Any) -> Any:
    """What a field of this class shows if the JSON of a value is stored in it. Raises TypeError and ValueError."""
    text = msgspec.json.encode([json_form(value, within)])
    if within is None:
        return msgspec.json.decode(text, type=GenericAlias(list, (kind,)), dec_hook=decoded_by_hook)[0]
    return adapter_of_kind(within, kind).validate_json(text)[0]


@lru_cache(MODELS_CACHED_MAX)
def adapter_of_kind(model: Any, kind: Any) -> Any:
    from pydantic import TypeAdapter

    values: Any = GenericAlias(list, (kind,))
    return TypeAdapter(values, config=model.model_config)
