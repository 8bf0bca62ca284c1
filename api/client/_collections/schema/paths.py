"""Derives an index's *substitutes* from a model: the earlier names of a field, and its default if a record lacks it.

Only what is known to be the same for all records and processes is declared. checks.py finds the records that an
index misses for any other reason.
"""

import dataclasses
import dis
import inspect
import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal
from enum import Flag
from types import FunctionType
from typing import Any, NamedTuple

import msgspec

from ringhold.api.errors import InvalidRequest
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import check_defaults
from ringhold.core.language.indexes.index_fields import IndexField, PathStep
from ringhold.core.language.values.paths import escaped_name

from .models import (
    NO_DEFAULT,
    ModelField,
    annotation_parts,
    element_types,
    has_serializer,
    is_model,
    is_pydantic,
    is_unset,
)
from .objects import values_at
from .plain_models import json_form

CONSTANT_FACTORIES = (str, int, float, bool)
ANNOTATED_VALIDATORS = {
    "BeforeValidator": "before",
    "WrapValidator": "wrap",
    "PlainValidator": "plain",
    "AfterValidator": "after",
}


class Validator(NamedTuple):
    """Code of the application that runs at a load. In the `mode` "after" it gets loaded objects, and otherwise JSON."""

    mode: str
    function: Any


def with_substitutes(plain: IndexField, steps: Sequence[ModelField], within: Any) -> IndexField:
    """`plain` with the earlier names and the defaults of `steps`, as far as a definition can hold them.

    `within` is the innermost pydantic model on the path, or None.
    """
    declared: list[PathStep] = []
    keeps_defaults = not may_replace_default(steps)
    for depth, field in reversed(list(enumerate(steps))):
        if not field.stored_name:
            continue
        # The index can't tell which member of a union an object is, and each has names and defaults of its own.
        is_certain = all(len(element_types(each.annotation)) == 1 for each in steps[:depth])
        name, *earlier = map(escaped_name, names_read(field) if is_certain else [field.stored_name])
        default = default_json(steps[depth:], within) if is_certain and keeps_defaults else None
        has_inner_default = any(each.default is not None for each in declared)
        if default is None and has_inner_default and not (field.is_required or is_built_from_defaults(field)):
            default = "null"
        declared.insert(0, PathStep(name, tuple(earlier), default))
    for candidate in (declared, [replace(each, default=None) for each in declared]):
        with suppress(InvalidRequest):  # such as a default that is too long, or not of the type of its field
            checked = IndexField.parse(str(replace(plain, steps=tuple(candidate))))
            check_defaults(IndexDefinition("any", b"", (checked,)))
            return checked
    return plain


def names_read(field: ModelField) -> list[str]:
    """The names that the model reads a field from, in the order in which it tries them."""
    aliases = [path[0] for path in alias_paths(field) if len(path) == 1]
    return list(dict.fromkeys([*(each for each in aliases if each in field.names), *field.names]))


def alias_paths(field: ModelField) -> list[list[Any]]:
    alias = getattr(declaration_of(field), "validation_alias", None)
    return [] if alias is None else [getattr(each, "path", [each]) for each in getattr(alias, "choices", [alias])]


def declaration_of(field: ModelField) -> Any:
    """What the library of the model knows of a field. None for a key of a dictionary."""
    if field.default is NO_DEFAULT:
        return None
    if field.name in getattr(field.owner, "__pydantic_fields__", ()):
        return field.owner.__pydantic_fields__[field.name]
    list_fields: Any = msgspec.structs.fields if issubclass(field.owner, msgspec.Struct) else dataclasses.fields
    return next(each for each in list_fields(field.owner) if each.name == field.name)


def is_built_from_defaults(field: ModelField) -> bool:
    """Whether a missing object is the same as an empty one."""
    factory = getattr(declaration_of(field), "default_factory", None)
    return is_model(factory) and [factory] == element_types(field.annotation)


def constant_default(field: ModelField) -> object:
    """The default of a field, if every record that lacks the field loads with that same value. Otherwise None."""
    declaration = declaration_of(field)
    is_read_elsewhere = any(len(path) > 1 for path in alias_paths(field))
    if declaration is None or field.is_required or is_read_elsewhere:
        return None
    factory = declaration.default_factory
    if not callable(factory):
        return field.default
    return factory() if factory in CONSTANT_FACTORIES or returns_literal(factory) else None


def as_declared(value: Any, kinds: Sequence[Any]) -> Any:
    """Converts between bools and numbers, which Python takes for equal and the nodes don't. No model checks a default.

    >>> as_declared(0, [bool]), as_declared([True], [int]), as_declared(0, [bool, int])
    (False, [1], 0)
    """
    if type(value) in (list, tuple, set, frozenset):
        return type(value)(as_declared(each, kinds) for each in value)
    if type(value) is dict:
        return {name: as_declared(each, kinds) for name, each in value.items()}
    if type(value) is bool:
        return int(value) if kinds and all(each in (int, float, Decimal) for each in kinds) else value
    return bool(value) if kinds == [bool] and type(value) in (int, float) and value in (0, 1) else value


def returns_literal(function: object) -> bool:
    """Whether a function refers to no name outside itself, so that it can't read a clock or draw an id.

    >>> returns_literal(lambda: ["new"]), returns_literal(lambda: id(0))
    (True, False)
    """
    if not isinstance(function, FunctionType):
        return False
    code = function.__code__
    has_inner_code = any(isinstance(each, type(code)) for each in code.co_consts)
    return not (code.co_names or code.co_freevars or code.co_varnames or has_inner_code)


def default_json(steps: Sequence[ModelField], within: Any) -> str | None:
    """The JSON of the first step's default, reduced to the rest of the path, because others can read a definition."""
    first, *inner = steps
    default = constant_default(first)
    names = [each.name for each in inner]
    values = as_declared(list(values_at(default, names)), element_types(steps[-1].annotation))
    if not values or any(map(has_serializer, steps)) or any(hasattr(each, "get_secret_value") for each in values):
        return None
    if any(len(list(values_at(default, names[:depth]))) > 1 for depth in range(len(names))):
        return None  # once they are cut apart, the fields of several objects would not stay together
    try:
        # The order of a set differs between processes.
        texts = sorted({json.dumps(json_form(each, within), ensure_ascii=False) for each in values})
    except TypeError, ValueError:
        return None
    text = texts[0] if len(texts) == 1 else f"[{','.join(texts)}]"
    for name in reversed([each.stored_name for each in inner if each.stored_name]):
        text = f"{{{json.dumps(name, ensure_ascii=False)}:{text}}}"
    return text


def reads_numbers_from_text(steps: Sequence[ModelField]) -> bool:
    """Whether pydantic itself parses stored strings. Application code might accept what a conversion refuses.

    A flag and a field that can be `MISSING` do not count, because the stored indexes on them have no conversion.
    """
    parts = annotation_parts(steps[-1].annotation)
    if any(is_unset(each) or (isinstance(each, type) and issubclass(each, Flag)) for each in parts):
        return False
    return any(is_pydantic(each.owner) for each in steps) and not any(
        has_serializer(each) or has_early_validator(each) for each in steps
    )


def has_early_validator(field: ModelField) -> bool:
    return any(each.mode != "after" for each in (*model_validators(field.owner), *field_validators(field)))


def may_replace_default(steps: Sequence[ModelField]) -> bool:
    """Whether code of the model may show another value, so that a query for the default would find wrong records.

    Most late validators only check, and without the default the index would miss their records. So these count only if
    they assign a field of the path.
    """
    *parents, last = steps
    if validates_default(last) and field_validators(last):
        return True
    validators = [each for field in steps for each in model_validators(field.owner)]
    validators += [each for field in parents for each in field_validators(field)]
    return any(each.mode != "after" or assigns(each.function, field.name) for each in validators for field in steps)


def validates_default(field: ModelField) -> bool:
    config: Any = getattr(field.owner, "model_config", None) or getattr(field.owner, "__pydantic_config__", {})
    return bool(getattr(declaration_of(field), "validate_default", None) or config.get("validate_default"))


def assigns(function: Any, name: str) -> bool:
    """Whether a function sets an attribute, or has its name as text, as for `setattr`. True if it has no code."""
    code = getattr(inspect.unwrap(function), "__code__", None)
    if code is None or name in code.co_consts:
        return True
    return any(each.opname == "STORE_ATTR" and each.argval == name for each in dis.get_instructions(code))


def model_validators(model: Any) -> list[Validator]:
    hooks = decorated_with(model, "model_validators", "root_validators")
    last = [getattr(model, name, None) for name in ("__post_init__", "model_post_init")]
    return [Validator(each.info.mode, each.func) for each in hooks] + [Validator("after", it) for it in last if it]


def field_validators(field: ModelField) -> list[Validator]:
    hooks = decorated_with(field.owner, "field_validators", "validators")
    found = [Validator(each.info.mode, each.func) for each in hooks if {field.name, "*"} & set(each.info.fields)]
    annotated = [each for each in annotation_parts(field.annotation) if type(each).__name__ in ANNOTATED_VALIDATORS]
    return found + [Validator(ANNOTATED_VALIDATORS[type(each).__name__], each.func) for each in annotated]


def decorated_with(model: Any, *kinds: str) -> list[Any]:
    hooks = getattr(model, "__pydantic_decorators__", None)
    return [each for kind in kinds for each in getattr(hooks, kind, {}).values()]
