"""The fields and the JSON of models: pydantic models, dataclasses and msgspec structs. See docs/guide/models.md.

pydantic is imported only for a model that needs it, and then the program has already loaded it.
"""

import dataclasses
import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from datetime import date, datetime, time
from decimal import Decimal
from functools import lru_cache, partial
from types import NoneType, UnionType
from typing import Annotated, Any, Union, get_args, get_origin, get_type_hints
from uuid import UUID

import msgspec
from typing_extensions import is_typeddict

from ...errors import format_key
from ...json_values import dumped_model
from .value_codecs import validated_model

MODELS_CACHED_MAX = 1_024
NO_DEFAULT = object()
"""The default of a key of a dictionary. Each library has a marker of its own for fields without a plain default."""

KEPT_TYPES = (bytes, date, datetime, time, Decimal, UUID, msgspec.Raw)

_encode = msgspec.json.Encoder(enc_hook=dumped_model).encode


class ModelMismatch(ValueError):
    """A name or a value does not fit a model.

    `field` is the dotted path of the field, or empty if no single one is wrong. `key` is the whole key if a stored
    record is wrong, and None if an argument is.
    """

    def __init__(self, message: str, field: str = "", key: bytes | None = None) -> None:
        super().__init__(message)
        self.field = field
        self.key = key


@dataclass(frozen=True, slots=True)
class ModelField:
    """A field of `owner`. It has `stored_name` in JSON, and `annotation` includes its constraints."""

    owner: Any
    stored_name: str
    annotation: Any
    default: object = NO_DEFAULT
    is_required: bool = False


def is_pydantic(kind: Any) -> bool:
    return isinstance(kind, type) and hasattr(kind, "model_validate_json")


def is_model(kind: Any) -> bool:
    return isinstance(kind, type) and (
        is_pydantic(kind) or issubclass(kind, msgspec.Struct) or dataclasses.is_dataclass(kind)
    )


@lru_cache(MODELS_CACHED_MAX)
def model_fields(model: Any) -> Mapping[str, ModelField]:
    """The fields of a model or a TypedDict, by their names in Python. Raises ModelMismatch."""
    if is_pydantic(model):
        model.model_rebuild()  # resolves forward references, if it has any left
        return {name: pydantic_field(model, name, each) for name, each in model.model_fields.items()}
    if issubclass(model, msgspec.Struct):
        if model.__struct_config__.array_like:
            raise ModelMismatch(f"{model.__name__} is array_like, but indexes and patches need JSON objects")
        fields = msgspec.structs.fields(model)
        return {
            each.name: ModelField(model, each.encode_name, each.type, each.default, each.required) for each in fields
        }
    hints = get_type_hints(model, include_extras=not is_typeddict(model))
    if is_typeddict(model):
        return {name: ModelField(model, name, hint) for name, hint in hints.items()}
    return {
        each.name: ModelField(
            model,
            each.name,
            hints[each.name],
            each.default,
            each.default is each.default_factory is dataclasses.MISSING,
        )
        for each in dataclasses.fields(model)
    }


def pydantic_field(model: Any, name: str, field: Any) -> ModelField:
    stored, read = field.serialization_alias or name, field.validation_alias
    if stored != name and stored not in getattr(read, "choices", [read]):
        message = f"{model.__name__}.{name} is written as {stored!r}, but not read by that name: give it an `alias`"
        raise ModelMismatch(message, name)
    annotation = Annotated[field.annotation, *field.metadata] if field.metadata else field.annotation
    return ModelField(model, stored, annotation, field.default, field.is_required())


def check_storable(model: Any) -> None:
    """Raises ModelMismatch if a model or a nested one would lose a field, before the first record does."""
    models = [model]
    for each in models:
        for name, field in model_fields(each).items():
            kinds = element_types(field.annotation)
            models += [kind for kind in kinds if is_model(kind) and kind not in models]
            is_secret = is_pydantic(each) and any(hasattr(kind, "get_secret_value") for kind in kinds)
            if is_secret and not each.__pydantic_decorators__.field_serializers:
                message = f"{each.__name__}.{name} is a secret, which is written as asterisks: add a field_serializer"
                raise ModelMismatch(message, name)


def alternatives(annotation: Any) -> list[Any]:
    """The types that an annotation allows, without constraints, aliases and new types.

    >>> alternatives(Annotated[int, "positive"] | None)
    [<class 'int'>, <class 'NoneType'>]
    """
    origin = get_origin(annotation)
    if origin is Annotated:
        return alternatives(get_args(annotation)[0])
    if origin in (Union, UnionType):
        return [kind for each in get_args(annotation) for kind in alternatives(each)]
    for wrapped in ("__supertype__", "__value__"):
        if hasattr(annotation, wrapped):
            return alternatives(getattr(annotation, wrapped))
    return [NoneType if annotation is None else annotation]


def element_types(annotation: Any) -> list[Any]:
    """Like `alternatives`, without None, and with the elements in place of an array."""
    found = []
    for kind in alternatives(annotation):
        container = get_origin(kind) or kind
        is_array = isinstance(container, type) and issubclass(container, Collection)
        if is_array and not issubclass(container, str | bytes | bytearray | Mapping):
            found += [each for inner in get_args(kind) or [Any] if inner is not ... for each in element_types(inner)]
        elif kind not in (NoneType, msgspec.UnsetType):
            found.append(kind)
    return found


def is_mapping(kind: Any) -> bool:
    container = get_origin(kind) or kind
    return isinstance(container, type) and issubclass(container, Mapping)


def resolve_path(model: type, path: str) -> list[ModelField]:
    """The field for each name of a dotted path. It may pass through arrays and dictionaries. Raises ModelMismatch."""
    steps: list[ModelField] = []
    names = path.split(".")
    for depth, name in enumerate(names):
        kinds = element_types(steps[-1].annotation) if steps else [model]
        models = [each for each in kinds if is_model(each) or is_typeddict(each)]
        fields = {known: field for each in models for known, field in model_fields(each).items()}
        free = [each for each in kinds if each not in models and (each is Any or is_mapping(each))]
        if name in fields:
            steps.append(fields[name])
        elif free:
            steps.append(ModelField(steps[-1].owner, name, (get_args(free[0]) or [Any])[-1]))
        else:
            place = ".".join([model.__name__, *names[:depth]])
            by_alias = [known for known, field in fields.items() if field.stored_name == name]
            raise ModelMismatch(f"{place} has no field {name!r}{suggestion(name, fields, by_alias)}", path)
    return steps


def suggestion(wrong: str, known: Iterable[str], meant: Iterable[str] = ()) -> str:
    """The end of a message about a wrong name.

    >>> suggestion("costumer", ["customer", "total"]), suggestion("x", ["customer", "total"])
    ("; did you mean 'customer'?", '; it has customer, total')
    """
    from difflib import get_close_matches

    names = list(known)
    nearest = [*meant, *get_close_matches(wrong, names, n=1)]
    return f"; did you mean {nearest[0]!r}?" if nearest else f"; it has {', '.join(names) or 'none'}"


def load_model(model: Any, text: bytes, key: bytes | None = None) -> Any:
    """The object in a JSON text, which is that of the record `key` if one is given. Raises ModelMismatch."""
    try:
        if is_pydantic(model):
            return model.model_validate_json(text, by_alias=True, by_name=True)
        return msgspec.json.decode(text, type=model, dec_hook=validated_model)
    except (ValueError, RecursionError) as error:
        raise mismatch(model, error, key=key) from error


def dump_model(model: Any, value: Any) -> bytes:
    """The JSON of an object, which is known to load again. Raises ModelMismatch, and TypeError for another class.

    Dataclasses and structs check no types when they are created, and no model does when a field is assigned.
    """
    if not isinstance(value, model):
        raise TypeError(f"the value must be of type {model.__name__}, not {type(value).__name__}")
    try:
        text = unchecked_json(value)
        if not is_pydantic(model):
            check_types(value, model)
    except (TypeError, ValueError) as error:
        wrong = [name for name in model_fields(model) if not has_json_form(getattr(value, name, None))]
        raise mismatch(model, error, "".join(wrong[:1])) from error
    return unchecked_json(load_model(model, text))  # as the model has converted it, so that indexes have its types


def unchecked_json(value: Any) -> bytes:
    if is_pydantic(type(value)):
        return str(value.model_dump_json(by_alias=True, round_trip=True, warnings=False)).encode()
    return _encode(value)


def check_types(value: object, annotation: Any) -> None:
    """Finds what JSON would hide, such as a datetime in a field for text. Raises msgspec's ValidationError."""
    plain = msgspec.to_builtins(value, builtin_types=KEPT_TYPES, enc_hook=dumped_model)
    msgspec.convert(plain, annotation, dec_hook=validated_model)


def has_json_form(value: object) -> bool:
    try:
        _encode(None if value is msgspec.UNSET else value)
    except (TypeError, ValueError):
        return False
    return True


def field_json(model: type, path: str, field: ModelField, value: object) -> bytes:
    """The JSON of a value of one field, checked like `dump_model`. Raises ModelMismatch."""
    try:
        if is_pydantic(field.owner):
            adapter = adapter_of(field)
            dump = partial(adapter.dump_json, by_alias=True, round_trip=True, warnings=False)
            text = dump(adapter.validate_python([value], by_name=True))
            return bytes(dump(adapter.validate_json(text, by_alias=True, by_name=True)))[1:-1]
        check_types(value, field.annotation)
        return _encode(msgspec.json.decode(_encode(value), type=field.annotation, dec_hook=validated_model))
    except (TypeError, ValueError) as error:
        raise mismatch(model, error, path) from error


def adapter_of(field: ModelField) -> Any:
    """Validates a list of values. Only for a list does pydantic apply the owner's configuration to any type."""
    from pydantic import TypeAdapter

    return TypeAdapter(list[field.annotation], config=field.owner.model_config)  # type: ignore[name-defined]


def mismatch(model: type, error: Exception, path: str = "", key: bytes | None = None) -> ModelMismatch:
    """The error for one of pydantic or msgspec about the whole model, or about the value of the field `path`."""
    if hasattr(error, "errors"):
        first = error.errors()[0]
        problem, names = first["msg"], list(map(str, first["loc"][bool(path) :]))
    else:
        problem, _, place = str(error).partition(" - at `$")
        names = [*re.findall(r"[^][.`]+", place), *re.findall(r"missing required field `(.*)`", problem)]
    field = ".".join(filter(None, [path, *names]))
    subject = "the value" if key is None else f"the record {format_key(key)}"
    place = f", field {field!r}" if field else ""
    return ModelMismatch(f"{subject} does not fit {model.__name__}{place}: {problem}", field, key)
