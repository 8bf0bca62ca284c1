"""Compares and changes model objects in Python, so that their JSON can be checked without trusting a serializer."""

import copy
import json
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from enum import Enum, EnumType
from functools import partial
from typing import Any, TypeAlias

import msgspec

from ringhold.core.language.subclasses import base_values

from .annotations import decoded_class, of_model
from .models import (
    SCALARS,
    ModelField,
    annotation_parts,
    computed_fields,
    decoded_by_hook,
    is_model,
    is_pydantic,
    is_pydantic_dataclass,
    is_root_model,
    is_unset,
    mismatch,
    model_fields,
    namesake_problem,
    unfit,
)
from .nanoseconds import to_microseconds

Path: TypeAlias = tuple[Any, ...]
"""The way into an object: names of fields, keys of dictionaries and positions in arrays."""

Changes: TypeAlias = Mapping[Path, object]

SEQUENCES = (list, tuple, deque)


@dataclass(frozen=True, slots=True)
class ObjectDifference:
    """A difference between two objects: at `path`, the intended one has `meant` and the actual one `found`."""

    path: Path
    meant: Any
    found: Any

    @property
    def is_only_the_class(self) -> bool:
        """Whether `meant` is of a subclass that adds no field."""
        kind = type(self.found)
        return (
            is_model(kind) and isinstance(self.meant, kind) and set(fields_of(self.meant)) == set(fields_of(self.found))
        )


def dotted(path: Path) -> str:
    return ".".join(map(str, path))


def members(value: Any) -> dict[Any, Any] | None:
    """The fields of a model, the items of a dictionary, or the elements of an array. None for all other values."""
    if type(value) in SCALARS:
        return None
    if type(value) is list:  # a shortcut, since each write compares all of its lists
        return dict(enumerate(value))
    if is_model(type(value)):
        return fields_of(value)
    if isinstance(value, Mapping):
        return dict(value)
    return dict(enumerate(value)) if isinstance(value, SEQUENCES) else None


def values_at(value: Any, names: Sequence[str]) -> Iterator[Any]:
    """The values at the end of a path, without None. An array stands for its elements."""
    if isinstance(value, (*SEQUENCES, set, frozenset)):
        for each in value:
            yield from values_at(each, names)
    elif names and has_computed(value, names[0]):
        yield from values_at(getattr(value, names[0]), names[1:])
    elif names:
        for name, each in (members(value) or {}).items():
            if key_text(name) == names[0]:
                yield from values_at(each, names[1:])
    elif value is not None and not is_unset(value):
        yield value


def has_computed(value: Any, name: str) -> bool:
    kind: Any = type(value)
    return name in computed_fields(kind)


def key_text(key: object) -> str:
    return str(key.value if isinstance(key, Enum) else key)


def fields_of(value: Any) -> dict[str, Any]:
    """The values of an object's fields by name, with pydantic's extra fields but without private attributes."""
    fields = {name: getattr(value, name, msgspec.UNSET) for name in model_fields(type(value))}
    return (getattr(value, "__pydantic_extra__", None) or {}) | fields


def differences(meant: Any, found: Any, path: Path = ()) -> Iterator[ObjectDifference]:
    """The innermost places in which two objects differ. It does not ask a model's `==`, which may skip fields.

    >>> [each.path for each in differences({"a": [1, float("nan")], "b": (1,)}, {"a": [2, float("nan")], "b": [1]})]
    [('a', 0), ('b',)]
    """
    left, right = members(meant), members(found)
    if left is None or right is None:
        if not is_same_value(meant, found):
            yield ObjectDifference(path, meant, found)
        return
    if shape_of(meant) is not shape_of(found) or left.keys() != right.keys():
        yield (difference := ObjectDifference(path, meant, found))
        if not difference.is_only_the_class:
            return
    for name, member in left.items():
        other = right[name]
        if type(member) not in SCALARS or member != other:
            yield from differences(member, other, (*path, name))


def is_same(meant: Any, found: Any) -> bool:
    return next(differences(meant, found), None) is None


def shape_of(value: Any) -> Any:
    kind = type(value)
    if kind is list:
        return list
    if is_pydantic(kind):
        return value.__pydantic_generic_metadata__["origin"] or kind
    if is_model(kind):
        return kind
    return next(each for each in (Mapping, *SEQUENCES) if isinstance(value, each))


def is_same_value(meant: Any, found: Any) -> bool:
    if all(isinstance(each, float | Decimal) and str(each).lower().endswith("nan") for each in (meant, found)):
        return True
    if all(isinstance(each, datetime) and each.utcoffset() is not None for each in (meant, found)):
        return not meant - found  # `==` is false for a time in the hour that a change of the clocks repeats
    try:
        return bool(meant == found)
    except ValueError, ArithmeticError:  # an array of numpy, or a signaling NaN
        return False


def replaced(value: Any, new: Mapping[Any, object]) -> Any:
    """A copy with other members, also of a frozen object. Nothing is validated."""
    if isinstance(value, SEQUENCES) and not is_model(type(value)):
        return shape_of(value)(new.get(position, each) for position, each in enumerate(value))
    if not is_model(type(value)):
        return {**value, **new}
    result = copy.copy(value)
    for name, member in new.items():
        if isinstance(result, msgspec.Struct):
            msgspec.structs.force_setattr(result, name, member)
        elif name in model_fields(type(value)):
            object.__setattr__(result, name, member)
        else:
            result.__pydantic_extra__[name] = member
    if is_pydantic(type(value)):
        result.__pydantic_fields_set__.update(new)
    return result


def by_first_name(changes: Changes) -> dict[Any, dict[Path, object]]:
    groups: dict[Any, dict[Path, object]] = {}
    for path, value in changes.items():
        groups.setdefault(path[0], {})[path[1:]] = value
    return groups


def assigned(value: Any, changes: Changes) -> Any:
    """A copy with other values at some paths. Nothing is validated."""
    if () in changes:  # the empty path is the value itself
        return changes[()]
    present = members(value) or {}
    return replaced(value, {name: assigned(present.get(name), it) for name, it in by_first_name(changes).items()})


def changed(value: Any, changes: Changes) -> Any:
    """Returns a copy with other values at some paths, converted and validated by the model. Raises ModelMismatch."""
    # Validators also run on the other fields, which have passed them before. `adopted` discards those results.
    return adopted(value, ObjectRebuilder(type(value)).of(value, changes, ()), changes) if changes else value


def adopted(old: Any, validated: Any, changes: Changes) -> Any:
    """Returns `old` with the values that `validated` has at the paths of the changes."""
    before, after = members(old), members(validated)
    if () in changes or before is None or after is None or shape_of(old) is not shape_of(validated):
        return validated
    groups = by_first_name(changes)
    if any(name in before and name not in after for name in groups):
        return validated
    new = {name: adopted(before.get(name), after[name], below) for name, below in groups.items() if name in after}
    if isinstance(old, Mapping):  # the model may have converted a new key
        new = {name: each for name, each in after.items() if name not in before} | new
    if is_pydantic_dataclass(type(old)):
        new = derived_fields(old, after) | new
    return replaced(old, new)


def derived_fields(old: Any, after: Mapping[str, object]) -> dict[str, object]:
    """What the validators of a pydantic dataclass have changed in other fields. msgspec loads it without them."""
    before = fields_of(old)
    others = {name: each for name, each in after.items() if not is_same(before[name], each)}
    try:
        again = fields_of(validated_by_pydantic(old, {}))
    except ValueError:  # the change repairs the object
        return others
    return {name: each for name, each in others.items() if is_same(before[name], again[name])}


class ObjectRebuilder:
    """Rebuilds and validates the objects of a `model`, from the innermost changed one outwards."""

    def __init__(self, model: type) -> None:
        self._model = model

    def of(self, value: Any, changes: Changes, path: Path, *, is_within_pydantic: bool = False) -> Any:
        """Returns `value`, which lies at `path`, rebuilt with the changes. Raises ModelMismatch."""
        if () in changes:
            return changes[()]
        kind, present = type(value), members(value) or {}
        has_validator = is_pydantic(kind) or is_pydantic_dataclass(kind)
        new = {
            name: self.of(present.get(name), it, (*path, name), is_within_pydantic=is_within_pydantic or has_validator)
            for name, it in by_first_name(changes).items()
        }
        if not is_model(kind):
            return replaced(value, new)
        if is_within_pydantic and not has_validator:
            return present | new  # pydantic validates the fields of a plain dataclass, but not an instance
        if not has_validator:
            new = {name: self._converted(kind, name, each, path) for name, each in new.items()}
        try:
            return validated_by_pydantic(value, new) if has_validator else initialized(replaced(value, new))
        except (TypeError, ValueError) as error:
            raise mismatch(self._model, error, dotted(path)) from error

    def _converted(self, owner: type, name: str, value: object, path: Path) -> object:
        annotation = model_fields(owner)[name].annotation
        try:
            return converted_by_msgspec(value, annotation)
        except (TypeError, ValueError) as error:
            if problem := namesake_problem([value, *(members(value) or {}).values()], annotation):
                raise unfit(self._model, dotted((*path, name)), problem) from error
            raise mismatch(self._model, error, dotted((*path, name))) from error


def constructed(model: Any, arguments: Mapping[str, object]) -> Any:
    """A new, validated object. Nested objects may be given as dictionaries. Raises ModelMismatch."""
    try:
        if is_pydantic(model):
            return validated_by_any_name(model, arguments)
        if is_pydantic_dataclass(model):
            return model(**arguments)
        kind = decoded_class(model)
        converted = converted_by_msgspec(arguments, kind)
        return converted if kind is model else of_model(model, converted)
    except (TypeError, ValueError) as error:
        raise mismatch(model, error) from error


def validated_by_any_name(model: Any, value: object) -> Any:
    is_sqlmodel = hasattr(model, "__sqlmodel_relationships__")  # its `model_validate` lacks these options
    validate = model.__pydantic_validator__.validate_python if is_sqlmodel else model.model_validate
    return validate(value, by_alias=True, by_name=True)


def argument_name(field: ModelField) -> str:
    """The name under which `constructed` takes a field. pydantic may write a field under a name that it never reads."""
    is_declared = field.name in getattr(field.owner, "__pydantic_fields__", ())
    if is_declared and field.stored_name and model_fields(field.owner)[field.name].names == field.names:
        return input_name(field.owner, field.name)
    return field.stored_name  # also a key of a dictionary


def converted_by_msgspec(value: object, annotation: Any) -> Any:
    if value is msgspec.UNSET:
        return value
    convert = partial(msgspec.convert, type=annotation, str_keys=True, dec_hook=converted_by_hook)
    try:
        return convert(to_microseconds(value, annotation))
    except msgspec.ValidationError:  # only now, because the annotation may ask for the subclass
        # msgspec takes no member of an enum of integers, unless that derives from int.
        enums = tuple(each for each in annotation_parts(annotation) if isinstance(each, EnumType))
        return convert(to_microseconds(base_values(value, enums), annotation))


def converted_by_hook(kind: Any, value: object) -> Any:
    """The `dec_hook` for Python values, which may be more than JSON: a `Box` for a `Box[int]`, or a date in a dict."""
    try:
        return decoded_by_hook(kind, value)
    except TypeError:
        if not is_pydantic(kind):
            raise
    return validated_by_any_name(kind, value)


def initialized(value: Any) -> Any:
    if hasattr(value, "__post_init__"):
        value.__post_init__()
    return value


def validated_by_pydantic(value: Any, new: Mapping[str, object]) -> Any:
    """An object from the fields of `value` and the `new` ones. Raises pydantic's ValidationError."""
    kind = type(value)
    validate = kind.__pydantic_validator__.validate_python
    if is_root_model(kind):
        return validate(new["root"], by_alias=True, by_name=True)
    fields = model_fields(kind)
    keys = {name: input_name(kind, name) if name in fields else name for name in (*fields_of(value), *new)}
    given = {keys[name]: each for name, each in (fields_of(value) | dict(new)).items()}
    try:
        return validate(given, by_alias=True, by_name=True)
    except (TypeError, ValueError, AttributeError) as error:
        wrong = {each["loc"][0] for each in error.errors() if each["loc"]} if hasattr(error, "errors") else set()
        if wrong & {*new, *(keys[name] for name in new)}:
            raise
    # The validator of another field may take only what its serializer writes, as with `Json` or `Base64Str`.
    written = json.loads(kind.__pydantic_serializer__.to_json(value, by_alias=False, round_trip=True, warnings=False))
    if isinstance(written, dict):
        given |= {keys[name]: written[name] for name in fields if name in written and name not in new}
    return validate(given, by_alias=True, by_name=True, strict=False)


def input_name(model: Any, name: str) -> str:
    """The name under which pydantic reads a field. A simple alias wins, and model validators expect it."""
    alias = model.__pydantic_fields__[name].validation_alias
    return alias if isinstance(alias, str) else name
