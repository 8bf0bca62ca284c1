"""Handles an annotation of a model that Python can't evaluate, such as a type that only type checkers import.

msgspec evaluates every annotation of a dataclass or a struct, even that of a ClassVar, and names neither the class nor
the attribute when it fails. A collection's own dataclass is then read through a stand-in that has only its fields.
Any other such class gets an error that names the annotation.
"""

import dataclasses
import inspect
from collections.abc import Iterator
from functools import lru_cache
from typing import Any, NamedTuple, get_origin

from typing_extensions import is_typeddict

from .models import (
    MODELS_CACHED_MAX,
    annotation_parts,
    current_fields,
    evaluated,
    is_model,
    is_pydantic,
    own_annotations,
)


class UndefinedName(NamedTuple):
    """The annotation of an `attribute` of the class `owner` uses a `name` that its module does not have."""

    owner: type
    attribute: str
    name: str

    def error(self) -> NameError:
        return NameError(
            f"the annotation of {self.owner.__name__}.{self.attribute} uses {self.name!r}, which is not defined at "
            f"run time in {self.owner.__module__}: import it outside of `if TYPE_CHECKING`, or define it at the top "
            "level of that module",
            name=self.name,
        )


@lru_cache(MODELS_CACHED_MAX)
def decoded_class(model: Any) -> Any:
    """The class that msgspec decodes for a model: the model itself, or a stand-in for `of_model`."""
    if not hasattr(model, "__dataclass_fields__") or hasattr(model, "__pydantic_fields__"):
        return model
    own = {each.name: each for each in dataclasses.fields(model)}
    undefined = [each for each in undefined_names(model, set()) if each.owner in inspect.getmro(model)]
    if not undefined:
        return model
    if wrong := [each for each in undefined if each.attribute in own]:
        raise wrong[0].error()
    fields = [
        (name, each.annotation, dataclasses.field(default=own[name].default, default_factory=own[name].default_factory))
        for name, each in current_fields(model).items()
    ]
    return dataclasses.make_dataclass(model.__name__, fields, kw_only=True)


def of_model(model: Any, decoded: Any) -> Any:
    """Makes an object of the model from one of its stand-in, as msgspec would. Raises ValueError."""
    value = object.__new__(model)
    for each in dataclasses.fields(decoded):
        object.__setattr__(value, each.name, getattr(decoded, each.name))
    try:
        if hasattr(value, "__post_init__"):
            value.__post_init__()
    except TypeError as error:
        raise ValueError(str(error)) from error
    return value


def explained(error: NameError, model: type) -> NameError:
    """Returns an error that names the annotation, or `error` itself if it comes from other code."""
    return next((each.error() for each in undefined_names(model, set()) if each.name == error.name), error)


def undefined_names(model: type, seen: set[type]) -> Iterator[UndefinedName]:
    """Examines a class and those in its fields. pydantic finds names in other ways, and explains its own failures."""
    seen.add(model)
    for owner in () if is_pydantic(model) else inspect.getmro(model):
        for attribute, annotation in own_annotations(owner).items():
            try:
                parts = annotation_parts(evaluated(annotation, owner))
            except NameError as error:
                if not _is_overridden(model, owner, attribute):
                    yield UndefinedName(owner, attribute, error.name or "")
                continue
            except TypeError, AttributeError, SyntaxError:  # no name is missing, and msgspec may accept it
                continue
            for kind in (get_origin(each) or each for each in parts):
                if (is_model(kind) or is_typeddict(kind)) and kind not in seen:
                    yield from undefined_names(kind, seen)


def _is_overridden(model: type, owner: type, attribute: str) -> bool:
    classes = inspect.getmro(model)
    return any(attribute in own_annotations(each) for each in classes[: classes.index(owner)])
