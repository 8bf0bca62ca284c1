"""The fields and the JSON of models: pydantic models, dataclasses and msgspec structs. See docs/guide/models.md.

pydantic reads and writes a pydantic model with all that is in it, and msgspec all others. That includes a pydantic
dataclass outside of a pydantic model, whose records have that form in every release. pydantic is imported only for a
model that needs it, and then the application has already loaded it.
"""

import dataclasses
import inspect
import json
import re
import sys
from annotationlib import Format, get_annotations
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import Enum
from functools import lru_cache, partial
from types import NoneType
from typing import (
    Annotated,
    Any,
    Final,
    Literal,
    NotRequired,
    ReadOnly,
    Required,
    Self,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

import msgspec
from msgspec import Raw
from typing_extensions import is_typeddict

from ringhold.api.errors import format_key
from ringhold.core.language.arguments import DICT_TYPES, encodable_scalar, wrong_type
from ringhold.core.language.documents.json_values import dumped_model, refuse_nat, validated_model
from ringhold.core.language.values.paths import names_of

from ..._core.model_mismatch import ModelMismatch

SCALARS = frozenset({str, int, float, bool, bytes, type(None)})
MODELS_CACHED_MAX = 1_024
NO_DEFAULT = object()
"""The default of a key of a dictionary. Each library has a marker of its own for fields without a plain default."""


@dataclass(frozen=True, slots=True)
class ModelField:
    """A field of `owner`, or a key of a dictionary in such a field. `annotation` includes its constraints.

    It is written as `stored_name`, which is empty for the root of a `RootModel`, and also read from `other_names`.
    """

    owner: Any
    name: str
    stored_name: str
    annotation: Any
    default: object = NO_DEFAULT
    is_required: bool = False
    other_names: tuple[str, ...] = ()
    is_excluded: bool = False
    is_computed: bool = False
    is_resolved: bool = True
    """False if the annotation uses a name that only pydantic can find. `annotation` is then `Any`."""

    @property
    def names(self) -> tuple[str, ...]:
        return (self.stored_name, *self.other_names)


def is_pydantic(kind: Any) -> bool:
    return isinstance(kind, type) and hasattr(kind, "model_validate_json")


def is_pydantic_dataclass(kind: Any) -> bool:
    return isinstance(kind, type) and "__pydantic_validator__" in vars(kind) and not is_pydantic(kind)


def is_root_model(kind: Any) -> bool:
    return is_pydantic(kind) and bool(kind.__pydantic_root_model__)


def is_model(kind: Any) -> bool:
    return isinstance(kind, type) and (
        is_pydantic(kind) or issubclass(kind, msgspec.Struct) or dataclasses.is_dataclass(kind)
    )


def plain_class(kind: Any) -> Any:
    """The class of a generic model or TypedDict with arguments, such as `Box[int]`. Any other type stays as it is."""
    origin = get_origin(kind)
    return origin if is_model(origin) or is_typeddict(origin) else kind


def is_unset(value: object) -> bool:
    """Whether it is msgspec's UNSET or pydantic's MISSING, for which a model writes no field."""
    return value is msgspec.UNSET or value is getattr(sys.modules.get("pydantic_core"), "MISSING", msgspec.UNSET)


def not_a_model(given: object) -> TypeError:
    """The error for a collection of something other than a model."""
    generic: Any = get_origin(given)
    if is_model(generic):
        return TypeError(
            f"the model is the generic class {generic.__name__} with type arguments, which its objects do not have: "
            f"use a subclass, such as `class Mine({generic.__name__}[…]): pass`"
        )
    error = wrong_type("model", "a pydantic model, a dataclass or a msgspec struct", given)
    if not is_mapping(given):
        return error
    return TypeError(f'{error}: to store dictionaries, use client.namespace(prefix).with_codec("json")')


def is_attrs(kind: Any) -> bool:
    """Whether it is an attrs class. msgspec reads and writes one within a model, but paths do not lead into it."""
    return hasattr(kind, "__attrs_attrs__")


@lru_cache(MODELS_CACHED_MAX)
def attrs_fields(kind: Any) -> Mapping[str, ModelField]:
    try:
        hints = get_type_hints(kind, include_extras=True)
    except NameError:
        hints = {}
    names = [each.name for each in kind.__attrs_attrs__]
    return {name: ModelField(kind, name, name, hints.get(name, Any)) for name in names}


def check_is_object(model: Any) -> None:
    if issubclass(model, msgspec.Struct) and model.__struct_config__.array_like:
        raise ModelMismatch(f"{model.__name__} is array_like, but indexes and patches need JSON objects")


def model_fields(model: Any, within: Any = None) -> Mapping[str, ModelField]:
    """The fields of a model or a TypedDict, by their names in Python.

    `within` is the nearest pydantic model around it, if there is one. Only then does a dataclass have aliases.
    """
    return cached_fields(model, within)


@lru_cache(MODELS_CACHED_MAX)
def cached_fields(model: Any, within: Any) -> Mapping[str, ModelField]:
    return current_fields(model, within)


def current_fields(model: Any, within: Any = None) -> Mapping[str, ModelField]:
    """`model_fields` without the cache, for callers that may run before the model's forward references are defined."""
    if is_pydantic(model):
        model.model_rebuild()  # resolves forward references, if it has any left
        return {name: pydantic_field(model, name, each) for name, each in model.model_fields.items()}
    if is_pydantic_dataclass(model):
        known = {each.name for each in dataclasses.fields(model)}  # without those that only `__init__` has
        found = [pydantic_field(model, name, each) for name, each in model.__pydantic_fields__.items() if name in known]
        if within is None:
            found = [replace(each, stored_name=each.name, other_names=(), is_excluded=False) for each in found]
        return {each.name: each for each in found}
    if issubclass(model, msgspec.Struct):
        return {
            each.name: ModelField(model, each.name, each.encode_name, each.type, each.default, each.required)
            for each in struct_fields(model)
        }
    if is_typeddict(model):
        hints = get_type_hints(model)
        if within is None:  # pydantic ignores the type arguments of the bases
            hints = {name: as_inherited(model, name, hint) for name, hint in hints.items()}
        found = [ModelField(model, name, name, hint) for name, hint in hints.items()]
    else:
        found = list(dataclass_fields(model))
    return {each.name: with_generated_alias(each, within) for each in found}


@lru_cache(MODELS_CACHED_MAX)
def computed_fields(model: Any) -> Mapping[str, ModelField]:
    """The computed fields of a pydantic model. `model_fields` omits them, because an object is not made of them."""
    if not is_pydantic(model) or is_root_model(model):
        return {}
    model.model_rebuild()  # resolves the types
    declared = {name: each.info for name, each in model.__pydantic_decorators__.computed_fields.items()}
    return {
        name: ModelField(
            model,
            name,
            each.alias or name,
            each.return_type,
            is_required=True,
            is_excluded=bool(getattr(each, "exclude_if", None)),
            is_computed=True,
        )
        for name, each in declared.items()
    }


def struct_fields(model: Any) -> Sequence[msgspec.structs.FieldInfo]:
    try:
        return msgspec.structs.fields(model)
    except NameError as error:
        message = f"an annotation of {model.__name__} uses {error.name!r}, which is not defined at run time"
        raise NameError(message, name=error.name) from None


def dataclass_fields(model: Any) -> Iterator[ModelField]:
    try:
        hints = get_type_hints(model, include_extras=True)
    except NameError:  # pydantic also resolves the names of the function that has defined the class
        hints = field_hints(model)
    for each in dataclasses.fields(model):
        is_required = each.default is each.default_factory is dataclasses.MISSING
        hint = hints.get(each.name, Any)
        annotation = as_inherited(model, each.name, hint)
        yield ModelField(
            model, each.name, each.name, annotation, each.default, is_required, is_resolved=each.name in hints
        )


def field_hints(model: Any) -> dict[str, Any]:
    """The types of a dataclass's fields, whatever those of its ClassVars are, as far as they can be evaluated."""
    declared = {
        name: (it, owner) for owner in inspect.getmro(model)[::-1] for name, it in own_annotations(owner).items()
    }
    hints = {}
    for each in dataclasses.fields(model):
        with suppress(NameError):
            hints[each.name] = evaluated(*declared[each.name])
    return hints


def own_annotations(owner: type) -> Mapping[str, Any]:
    """The annotations in the body of a class, also those that can't be evaluated."""
    return get_annotations(owner, format=Format.FORWARDREF)


def evaluated(annotation: Any, owner: type) -> Any:
    """One annotation of a class, without forward references. Raises NameError."""
    holder = type("Holder", (), {"__annotations__": {"it": annotation}, "__module__": owner.__module__})
    parameters = {each.__name__: each for each in getattr(owner, "__type_params__", ())}
    module = getattr(sys.modules.get(owner.__module__), "__dict__", {})
    return get_type_hints(holder, {**vars(owner), **parameters}, module, include_extras=True)["it"]


def as_inherited(model: Any, name: str, hint: Any) -> Any:
    """The type of a field whose class derives from a generic one, such as `Box[Decimal]`."""
    for base in vars(model).get("__orig_bases__", model.__bases__):
        parent = get_origin(base) or base
        if is_typeddict(model):
            is_inherited = is_typeddict(parent) and get_type_hints(parent).get(name) == hint
        else:
            is_inherited = getattr(parent, "__dataclass_fields__", {}).get(name) is model.__dataclass_fields__[name]
        if is_inherited:
            return with_arguments_of(base, as_inherited(parent, name, hint))
    return hint


def with_arguments_of(generic: Any, annotation: Any) -> Any:
    """An annotation in a class, with the type arguments that `generic` gives that class.

    >>> class Box[T]: ...
    >>> with_arguments_of(Box[int], list[Box.__parameters__[0]])
    list[int]
    """
    types = dict(zip(getattr(get_origin(generic), "__parameters__", ()), get_args(generic), strict=False))
    return substituted(annotation, types) if types else annotation


def pydantic_field(model: Any, name: str, field: Any) -> ModelField:
    stored = "" if is_root_model(model) else field.serialization_alias or name
    read = [name, *getattr(field.validation_alias, "choices", [field.validation_alias])]
    return ModelField(
        model,
        name,
        stored,
        Annotated[field.annotation, *field.metadata] if field.metadata else field.annotation,
        field.default,
        field.is_required(),
        other_names=tuple(dict.fromkeys(each for each in read if stored and isinstance(each, str) and each != stored)),
        is_excluded=bool(field.exclude or getattr(field, "exclude_if", None)),  # a JSON view takes any pydantic 2
    )


def with_generated_alias(field: ModelField, within: Any) -> ModelField:
    """Applies the alias generator of a dataclass or a TypedDict: its own, or that of the enclosing pydantic model."""
    config = {} if within is None else getattr(field.owner, "__pydantic_config__", within.model_config)
    generator: Any = config.get("alias_generator")
    if hasattr(generator, "serialization_alias"):
        generator = generator.serialization_alias or generator.alias
    if generator is None or generator(field.name) == field.name:
        return field
    return replace(field, stored_name=generator(field.name), other_names=(field.name,))


def unwrapped(annotation: Any) -> Any:
    """The type in a qualifier or a generic alias, or the bound of a type variable. None for other annotations.

    >>> unwrapped(Final[int]), unwrapped(list[int])
    (<class 'int'>, None)
    """
    origin = get_origin(annotation)
    if origin in (Final, Required, NotRequired, ReadOnly):
        return get_args(annotation)[0]
    if isinstance(annotation, TypeVar):
        return annotation.__bound__
    if hasattr(origin, "__value__"):
        return substituted(origin.__value__, dict(zip(origin.__type_params__, get_args(annotation), strict=False)))
    return None


def substituted(annotation: Any, types: Mapping[Any, Any]) -> Any:
    """Replaces the type variables of an annotation."""
    if isinstance(annotation, TypeVar):
        return types.get(annotation, annotation)
    variables = getattr(annotation, "__parameters__", ()) if get_origin(annotation) else ()
    return annotation[tuple(types.get(each, each) for each in variables)] if variables else annotation


def alternatives(annotation: Any) -> list[Any]:
    """The types that an annotation allows, without constraints, aliases and new types.

    >>> alternatives(Annotated[int, "positive"] | None)
    [<class 'int'>, <class 'NoneType'>]
    """
    origin = get_origin(annotation)
    if origin is Annotated:
        return alternatives(get_args(annotation)[0])
    if origin is Union:
        return [kind for each in get_args(annotation) for kind in alternatives(each)]
    if (inner := unwrapped(annotation)) is not None:
        return alternatives(inner)
    if getattr(annotation, "__name__", "") == "JsonValue" and annotation.__module__.startswith("pydantic."):
        return [Any]
    for wrapped in ("__supertype__", "__value__"):
        if hasattr(annotation, wrapped):
            return alternatives(getattr(annotation, wrapped))
    return [NoneType if annotation is None else msgspec.UnsetType if is_unset(annotation) else annotation]


def element_types(annotation: Any, around: tuple[Any, ...] = ()) -> list[Any]:
    """Like `alternatives`, without None, and with the elements in place of an array. `around` are the outer arrays."""
    found: list[Any] = []
    for kind in alternatives(annotation):
        if is_array(kind) and kind not in around:  # an alias may refer to itself
            found += [each for inner in element_annotations(kind) for each in element_types(inner, (*around, kind))]
        elif not is_array(kind) and kind not in (NoneType, msgspec.UnsetType):
            found.append(Any if is_anything(kind) else kind)
    return found


def element_annotations(array: Any) -> list[Any]:
    """The type arguments of a named tuple describe its elements only if it has no fields of other types."""
    if any(not isinstance(each, TypeVar) for each in named_tuple_fields(array).values()):
        return [Any]
    return [each for each in get_args(array) or [Any] if each is not ...]


def named_tuple_fields(kind: Any) -> Mapping[str, Any]:
    """The annotations of a named tuple's fields. Empty for any other type."""
    origin = get_origin(kind) or kind
    names = getattr(origin, "_fields", ()) if is_array(kind) else ()
    return {name: own_annotations(origin).get(name, Any) for name in names}


def is_anything(kind: Any) -> bool:
    """Whether an annotation loads any JSON as it is, like `Any`."""
    if isinstance(kind, TypeVar):
        return not (kind.__bound__ or kind.__constraints__ or kind.has_default())
    return kind is Any or kind is object


def is_understood(kind: Any) -> bool:
    """Whether one of the `element_types` names a class or values, unlike a type variable or a forward reference."""
    return get_origin(kind) is Literal or isinstance(get_origin(kind) or kind, type)


def types_in(field: ModelField) -> list[Any]:
    return [field.owner if each is Self else each for each in element_types(field.annotation)]


def annotation_parts(annotation: Any) -> list[Any]:
    """All types and constraints that an annotation is made of. It does not look into models.

    >>> annotation_parts(dict[str, Annotated[int, "positive"]])
    [dict[str, typing.Annotated[int, 'positive']], <class 'str'>, <class 'int'>, 'positive']
    """
    parts: list[Any] = []
    waiting, aliases = [annotation], []
    for each in waiting:
        if get_origin(each) in (Annotated, Union):
            waiting += get_args(each)
        elif hasattr(each, "__supertype__"):
            waiting.append(each.__supertype__)
        elif (inner := unwrapped(each) or getattr(each, "__value__", None)) is not None:
            waiting += [] if each in aliases else [inner]  # an alias may refer to itself
            aliases.append(each)
        else:
            parts.append(each)
            waiting += get_args(each) if isinstance(get_origin(each), type) else ()
    return parts


def is_array(kind: Any) -> bool:
    container = get_origin(kind) or kind
    is_collection = isinstance(container, type) and issubclass(container, Collection)
    return is_collection and not issubclass(container, str | bytes | bytearray | memoryview | Mapping | Enum)


def is_mapping(kind: Any) -> bool:
    container = get_origin(kind) or kind
    return isinstance(container, type) and issubclass(container, Mapping)


def has_serializer(field: ModelField) -> bool:
    """Whether code of the application writes the field."""
    hooks = getattr(field.owner, "__pydantic_decorators__", None)
    if hooks is not None:
        named = [name for each in hooks.field_serializers.values() for name in each.info.fields]
        config = getattr(field.owner, "model_config", {})
        if field.name in named or "*" in named or hooks.model_serializers or config.get("json_encoders"):
            return True
    return any(
        type(each).__name__ in ("PlainSerializer", "WrapSerializer") for each in annotation_parts(field.annotation)
    )


def path_choices(model: type, path: str, names: Sequence[str] = ()) -> list[list[ModelField]]:
    """The fields for each name of a dotted path: several if members of a union share the name.

    The path may pass through arrays and dictionaries. `names` take the place of its own. Raises ModelMismatch.
    """
    steps: list[list[ModelField]] = []
    names = names or names_of(path)
    within = None
    for depth, name in enumerate(names):
        kinds = [kind for each in steps[-1] for kind in types_in(each)] if steps else [model]
        models = [each for each in kinds if is_model(plain_class(each)) or is_typeddict(plain_class(each))]
        fields = [
            replace(field, annotation=with_arguments_of(each, field.annotation)) if get_origin(each) else field
            for each in models
            for field in model_fields(plain_class(each), within).values()
        ]
        fields += [field for each in models for field in computed_fields(plain_class(each)).values()]
        free = [each for each in kinds if each not in models and (each is Any or is_mapping(each))]
        if named := [each for each in fields if each.name == name]:
            owner = named[-1].owner
            check_is_object(owner)
            within = owner if is_pydantic(owner) else within
            steps.append(named)
        elif steps and (reason := why_closed(steps[-1], name, has_keys=bool(free or fields))):
            raise ModelMismatch(f"{'.'.join([model.__name__, *names[:depth]])} {reason}", path)
        elif free:
            member = int if get_origin(free[0]) is Counter else (get_args(free[0]) or [Any])[-1]
            steps.append([ModelField(steps[-1][-1].owner, name, name, member)])
        else:
            place = ".".join([model.__name__, *names[:depth]])
            by_alias = [each.name for each in fields if each.stored_name == name]
            known = dict.fromkeys(each.name for each in fields)
            advice = suggestion(name, known, by_alias)
            if name.startswith("$") and not by_alias:
                advice = "; a path has no operators. In a patch, name the fields themselves, or use add= or append="
            elif steps and name.isdigit() and any(map(is_array, alternatives(steps[-1][-1].annotation))):
                advice += ". Only a filter takes a position in a list: to change an element, use update()"
            elif depth > 1 and not known and any(map(is_mapping, element_types(steps[-2][-1].annotation))):
                advice += f". A dot within a name needs a backslash: {names[depth - 1]}\\.{name}"
            raise ModelMismatch(f"{place} has no field {name!r}{advice}", path)
    return steps


def why_closed(parents: Sequence[ModelField], name: str, *, has_keys: bool) -> str:
    """Why no path leads to an attribute that the value of a field may well have. Empty if there is no such reason."""
    tuples = [named_tuple_fields(kind) for each in parents for kind in alternatives(each.annotation)]
    if places := [list(each).index(name) for each in tuples if name in each]:
        return f"is a named tuple, which is stored as an array: a filter names {name!r} by its position, {places[0]}"
    for kind in () if has_keys else (kind for each in parents for kind in types_in(each)):
        if is_attrs(get_origin(kind) or kind):
            return "is an attrs class, whose fields no filter, index or patch can name"
        if not is_understood(kind):
            return not_understood(kind)
    return ""


def not_understood(annotation: Any) -> str:
    return f"has the annotation {annotation!r}, which Ringhold does not understand: name the types of its values"


def suggestion(wrong: str, known: Iterable[str], meant: Iterable[str] = ()) -> str:
    """The end of a message about a wrong name.

    >>> suggestion("costumer", ["customer", "total"]), suggestion("x", ["customer", "total"])
    ("; did you mean 'customer'?", '; it has customer, total')
    """
    from difflib import get_close_matches

    names = list(known)
    nearest = [*meant, *get_close_matches(wrong, names, n=1)]
    return f"; did you mean {nearest[0]!r}?" if nearest else f"; it has {', '.join(names) or 'none'}"


DIGITS_DECODER = json.JSONDecoder(parse_int=Raw, parse_float=Raw, parse_constant=Raw)
"""`json.loads` with these options would build a decoder for each call, which takes as long as a small document."""


def parsed(text: bytes) -> Any:
    """A JSON document whose numbers keep their digits. Raises ValueError and RecursionError."""
    return DIGITS_DECODER.decode(text.decode(json.detect_encoding(text), "surrogatepass"))


def decoded_by_hook(kind: Any, value: object) -> Any:
    """The `dec_hook` for types that msgspec does not know. An object of the right type needs no conversion."""
    return value if isinstance(kind, type) and isinstance(value, kind) else validated_model(kind, value)


def unchecked_json(value: Any) -> bytes:
    """What the library of a model writes, which may load as something else. Raises TypeError and ValueError."""
    if is_pydantic(type(value)):
        dump = partial(value.model_dump_json, by_alias=True, round_trip=True, warnings=False)
        try:
            return str(dump()).encode()
        except ValueError:  # only now, because a model may override the method without this parameter
            refuse_nat(value)
            return str(dump(fallback=encodable_scalar)).encode()
    adopt_defaults(value)
    return msgspec.json.encode(value, enc_hook=encoded_by_hook)


def adopt_defaults(value: Any) -> None:
    """Copies a dataclass's defaults into its objects. msgspec leaves them in the class, and then doesn't write them."""
    inner: Iterable[Any] = ()
    if isinstance(value, msgspec.Struct):
        inner = msgspec.structs.astuple(value)
    elif isinstance(value, DICT_TYPES):
        inner = value.values()
    elif isinstance(value, list | tuple | set | frozenset):
        inner = value
    elif hasattr(type(value), "__dataclass_fields__"):
        fields = {name: getattr(value, name) for name in model_fields(type(value)) if hasattr(value, name)}
        for name in fields.keys() - getattr(value, "__dict__", fields).keys():
            object.__setattr__(value, name, fields[name])
        inner = fields.values()
    for each in inner:
        if type(each) not in SCALARS:
            adopt_defaults(each)


def encoded_by_hook(value: object) -> Any:
    """The `enc_hook` for pydantic models and subclasses of builtin types, whose own `__str__` it bypasses."""
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, int | float):
        return int(value) if isinstance(value, int) else float(value)
    return dumped_model(value)


def namesake_problem(values: Iterable[object], annotation: Any) -> str | None:
    """Explains why one of the values does not fit although its class has the name of one in the annotation, if so."""
    classes = [each for each in annotation_parts(annotation) if isinstance(each, type)]
    for given in map(type, values):
        namesakes = [each for each in classes if each.__name__ == given.__name__]
        if not namesakes or any(each in given.__mro__ for each in namesakes):
            continue
        expected, found = (f"{each.__module__}.{each.__qualname__}" for each in (namesakes[0], given))
        return _redefined(given) if expected == found else f"the value must be of type {expected}, not {found}"
    return None


def _redefined(given: type) -> str:
    return (
        f"the value must be of type {given.__name__}, but is of another class with that name. If the class was defined "
        "again, as when a notebook's cell is rerun, also rerun the code that creates the models that contain it, the "
        "collection and the value"
    )


def mismatch(model: type, error: Exception, path: str = "", key: bytes | None = None) -> ModelMismatch:
    """Converts an error of pydantic or msgspec about the whole model, or about the value of the field `path`."""
    if hasattr(error, "errors"):
        first = error.errors()[0]
        problem, names = first["msg"], list(map(str, first["loc"]))
        given = type(first.get("input"))
        if first.get("ctx", {}).get("class_name") == given.__name__:
            problem = _redefined(given)
    else:
        problem, _, place = str(error).partition(" - at `$")
        names = [*re.findall(r"[^][.`]+", place), *re.findall(r"missing required field `(.*)`", problem)]
    return unfit(model, ".".join(filter(None, [path, *names])), problem, key)


def unfit(model: type, field: str, problem: str, key: bytes | None = None) -> ModelMismatch:
    subject = "the value" if key is None else f"the record {format_key(key)}"
    place = f", field {field!r}" if field else ""
    name = model.__name__ if isinstance(model, type) else model  # a codec's type may be a union or a list
    return ModelMismatch(f"{subject} does not fit {name}{place}: {problem}", field, key)
