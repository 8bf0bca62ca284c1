"""Detects whether validators or serializers affect how a field is read or written, and runs them on single values.

The lists name what is known to be harmless, so a new feature of a library makes a filter slower and never wrong.
"""

import inspect
from collections.abc import Sequence
from enum import Enum
from functools import lru_cache
from typing import Any, get_args, get_origin

from typing_extensions import is_typeddict

from ringhold.api.errors import InvalidRequest
from ringhold.core.language.documents.json_values import encode_json
from ringhold.core.language.filters.parsing import parse_json
from ringhold.core.language.values.paths import MISSING

from .models import (
    MODELS_CACHED_MAX,
    NO_DEFAULT,
    ModelField,
    alternatives,
    annotation_parts,
    has_serializer,
    is_array,
    is_mapping,
    is_pydantic,
    is_root_model,
    model_fields,
    unchecked_json,
)
from .paths import ANNOTATED_VALIDATORS, alias_paths, decorated_with, field_validators, model_validators
from .plain_models import METHODS, SETTINGS, is_of_library, is_plain_part

TEXT_CHANGES = ("strip_whitespace", "to_lower", "to_upper", "coerce_numbers_to_str")
SERIALIZERS = ("PlainSerializer", "WrapSerializer")
READING_AS_USUAL = (SETTINGS - {"str_strip_whitespace"}) | {
    *("json_encoders", "ser_json_inf_nan", "ser_json_timedelta", "arbitrary_types_allowed", "protected_namespaces"),
}
"""The settings of a pydantic model that do not change which value is read."""


def is_read_by_code(field: ModelField) -> bool:
    """Whether anything but the field's type can decide which value a record shows there."""
    owner = field.owner
    if field.is_computed:
        return True
    if field_validators(field) or any(not _is_hook_of_library(each.function) for each in model_validators(owner)):
        return True
    attribute = inspect.getattr_static(owner, field.name, None)
    if inspect.isdatadescriptor(attribute) and not inspect.ismemberdescriptor(attribute):  # such as a property
        return True
    if is_pydantic(owner) and not _reads_as_usual(field):
        return True
    return any(_is_unknown(each) or _converts(each) for each in _parts(field))


def _is_hook_of_library(function: Any) -> bool:
    """Whether a hook is the library's own, as is the `model_post_init` that every pydantic model inherits."""
    return hasattr(function, "__module__") and is_of_library(function)


def _reads_as_usual(field: ModelField) -> bool:
    model = field.owner
    aliases = alias_paths(field)
    return (
        model.model_config.keys() <= READING_AS_USUAL
        and all(is_of_library(getattr(model, name)) for name in METHODS)
        and all(len(each) == 1 for each in aliases)
        and [field.stored_name] in ([field.name], *aliases)
    )


def _parts(field: ModelField) -> list[Any]:
    """The parts of a field's annotation, with each `Field(…)` replaced by its constraints."""
    parts = annotation_parts(field.annotation)
    return [each for part in parts for each in (part.metadata if type(part).__name__ == "FieldInfo" else [part])]


def _is_unknown(part: Any) -> bool:
    is_hook = type(part).__name__ in (*SERIALIZERS, *ANNOTATED_VALIDATORS, "Discriminator", "Tag")
    return not (is_hook or is_plain_part(part) or is_typeddict(part) or get_origin(part) is Sequence)


def _converts(part: Any) -> bool:
    if isinstance(part, type) and issubclass(part, Enum):
        return part._missing_.__module__ != "enum" or hasattr(part, "__get_pydantic_core_schema__")
    if is_mapping(part):
        return get_args(part)[:1] not in ((), (str,))  # "01" is the key 1
    return is_root_model(part) or any(getattr(part, name, None) is True for name in TEXT_CHANGES)


def is_written_by_code(field: ModelField) -> bool:
    """Whether a serializer may write a field that pydantic writes. An encoder for another type does not count."""
    parts = _parts(field)
    if any(_is_unknown(each) or type(each).__name__ in SERIALIZERS for each in parts):
        return True
    if decorated_with(field.owner, "field_serializers", "model_serializers"):
        return has_serializer(field)
    encoders = getattr(field.owner, "model_config", {}).get("json_encoders") or {}
    kinds = [kind for each in parts if isinstance(kind := get_origin(each) or each, type)]
    return any(base in encoders for each in kinds for base in inspect.getmro(each))


def written_for(fields: Sequence[ModelField], value: Any) -> Any:
    """The JSON that is written for a value, or a list element, at the end of these fields. MISSING if unknown."""
    containers = [next(filter(is_array, alternatives(each.annotation)), None) for each in fields]
    try:
        for field, container in zip(reversed(fields), reversed(containers), strict=True):
            kind = get_origin(container) or container
            member = value if kind is None else (kind if kind in (set, frozenset, tuple) else list)([value])
            value = _with_only(field, member)  # a serializer that needs another field fails
        written = parse_json(unchecked_json(value).decode())
        for field, container in zip(fields, containers, strict=True):
            written = written[field.stored_name] if field.stored_name else written
            if container is not None and not isinstance(written, list):
                return MISSING
            written = written if container is None else written[0]
    except TypeError, ValueError, LookupError, AttributeError, InvalidRequest:
        return MISSING
    return written


def loaded_for(field: ModelField, stored: Any) -> Any:
    """What the validators of a field make of JSON. MISSING if they refuse it, or need more than the field."""
    if field.default is NO_DEFAULT or (validator := _validator_of(field.owner, field.name)) is None:
        return MISSING
    try:
        return validator.validate_json(encode_json(stored))
    except TypeError, ValueError, LookupError, AttributeError, ArithmeticError:
        return MISSING


@lru_cache(MODELS_CACHED_MAX)
def _validator_of(owner: Any, name: str) -> Any:
    """Builds a validator for one field from pydantic's schema, which has both decorated and annotated validators."""
    from pydantic_core import SchemaValidator, core_schema

    schema = getattr(owner, "__pydantic_core_schema__", {})
    definitions = schema.get("definitions", [])
    config = None
    while schema and "fields" not in schema:
        config = schema.get("config", config)
        schema = schema.get("schema") or next((it for it in definitions if it["ref"] == schema.get("schema_ref")), {})
    fields = schema.get("fields", {})
    named = fields if isinstance(fields, dict) else {each["name"]: each for each in fields}
    if name not in named:
        return None
    return SchemaValidator(core_schema.definitions_schema(named[name]["schema"], definitions), config)


def _with_only(field: ModelField, member: Any) -> Any:
    """Builds an object with only this field. Unlike `model_construct`, it runs no factory or hook. Raises TypeError."""
    if field.default is NO_DEFAULT:
        return {field.name: member}
    value = object.__new__(field.owner)
    if is_pydantic(field.owner):
        value.__setstate__({"__dict__": {field.name: member}, "__pydantic_fields_set__": {field.name}})
    else:  # a dataclass is written only with all of its fields
        for name in model_fields(field.owner):
            object.__setattr__(value, name, member if name == field.name else None)
    return value
