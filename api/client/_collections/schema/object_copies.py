"""Copies what the application has passed to a write, before a validator gets to see it.

A validator may change its input: one that merges the lines of a cart adds to the first of them. That must change
neither the application's objects, nor what a patch applies again after a conflict, or to the next record.

Only data is copied. `copy.deepcopy` would also copy what private attributes refer to, such as a lock, a connection or
the session of an ORM. And its copy of an object that is compared by identity equals nothing that the model loads.
"""

import copy
from collections import OrderedDict, deque
from collections.abc import Callable, Container, Hashable
from functools import lru_cache
from typing import Any

import msgspec

from ringhold.core.language.arguments import DICT_TYPES

from .models import MODELS_CACHED_MAX, SCALARS, is_attrs, is_model, model_fields

DICT_VALUES: Any = type({}.values())
PLAIN_SETTERS = (dict.__setitem__, OrderedDict.__setitem__, list.__setitem__, deque.__setitem__)


def detached[Value](value: Value) -> Value:
    """A copy of the containers and the objects of models in `value`. No validator or constructor runs.

    >>> cart = {"lines": [["pen"]], "token": object()}
    >>> other = detached(cart)
    >>> other == cart, other["lines"][0] is cart["lines"][0]
    (True, False)
    """
    if type(value) in SCALARS:
        return value
    copier = _Copier()
    result: Value = copier.copy_of(value)
    copier.finish()
    return result


class _Copier:
    """Makes shallow copies first, and replaces their members later, because objects may refer to each other."""

    def __init__(self) -> None:
        self._copies: dict[int, Any] = {}
        self._originals: list[Any] = []  # a `__copy__` may have made one, and its `id` would be reused once it is freed
        self._shallow: list[Any] = []

    def copy_of(self, value: Any) -> Any:
        kind = type(value)
        if kind in SCALARS:
            return value
        if kind is list and SCALARS.issuperset(map(type, value)):
            return value.copy()
        if (known := id(value)) not in self._copies:
            self._originals.append(value)
            self._copies[known] = self._new_copy(value)
        return self._copies[known]

    def finish(self) -> None:
        for shallow in self._shallow:  # it grows meanwhile
            self._replace_members(shallow)

    def _new_copy(self, value: Any) -> Any:
        kind: Any = type(value)
        if _has_mutable_members(kind):
            shallow = _copy_if_possible(copy.copy, value)
            if shallow is not value:
                self._shallow.append(shallow)
            return shallow
        if kind in (tuple, set, frozenset):
            return kind(map(self.copy_of, value))
        if kind in DICT_TYPES:  # a frozendict, whose values may be lists
            return kind({name: self.copy_of(each) for name, each in value.items()})
        if isinstance(value, tuple) and hasattr(kind, "_make"):  # a named tuple
            return kind._make(map(self.copy_of, value))
        if isinstance(value, DICT_VALUES):  # pydantic takes it for a list
            return dict(enumerate(map(self.copy_of, value))).values()
        if isinstance(value, Hashable | dict | list | deque):  # immutable, compared by identity, or with its own setter
            return value
        return _copy_if_possible(copy.deepcopy, value)  # such as a bytearray

    def _replace_members(self, shallow: Any) -> None:
        if hasattr(type(shallow), "__pydantic_private__"):
            self._replace_pydantic_members(shallow)
        elif isinstance(shallow, dict):
            self._replace_values(shallow)
        elif isinstance(shallow, list | deque):
            for position, each in enumerate(list(shallow)):
                shallow[position] = self.copy_of(each)
        elif isinstance(shallow, msgspec.Struct):
            for name in shallow.__struct_fields__:
                msgspec.structs.force_setattr(shallow, name, self.copy_of(getattr(shallow, name)))
        else:
            self._replace_attributes(shallow)

    def _replace_values(self, items: dict[Any, Any]) -> None:
        for name, each in items.items():
            if type(each) not in SCALARS:
                items[name] = self.copy_of(each)

    def _replace_pydantic_members(self, shallow: Any) -> None:
        self._replace_state(shallow.__dict__, type(shallow).__pydantic_fields__)
        if shallow.__pydantic_extra__:
            self._replace_values(shallow.__pydantic_extra__)
        if shallow.__pydantic_private__:
            self._replace_state(shallow.__pydantic_private__, ())

    def _replace_attributes(self, shallow: Any) -> None:
        """For a dataclass or an attrs class, which may be frozen, and may have slots."""
        kind = type(shallow)
        attributes = getattr(shallow, "__dict__", {})
        names = [each.name for each in kind.__attrs_attrs__] if is_attrs(kind) else model_fields(kind)
        self._replace_state(attributes, names)
        for name in names:
            if name not in attributes and type(member := getattr(shallow, name, None)) not in SCALARS:
                object.__setattr__(shallow, name, self.copy_of(member))

    def _replace_state(self, attributes: dict[str, Any], fields: Container[str]) -> None:
        """Copies the `fields`. Any other attribute gets a list, dictionary or set of its own, with the same members."""
        for name, each in attributes.items():
            if type(each) in SCALARS:
                continue
            if name in fields:
                attributes[name] = self.copy_of(each)
            elif type(each) in (list, dict, set):
                attributes[name] = each.copy()


def _copy_if_possible[Value](copier: Callable[[Value], Value], value: Value) -> Value:
    """A class may refuse to be copied, or fail at it. Its objects can still be written, so they are shared."""
    try:
        return copier(value)
    except TypeError, ValueError, LookupError, AttributeError, RuntimeError, copy.Error:
        return value


@lru_cache(MODELS_CACHED_MAX)
def _has_mutable_members(kind: Any) -> bool:
    """A frozen model counts too, because its fields may hold lists.

    A container with a `__setitem__` of its own does not: it may be read-only, or report its changes to an ORM.
    """
    return getattr(kind, "__setitem__", None) in PLAIN_SETTERS or is_model(kind) or is_attrs(kind)
