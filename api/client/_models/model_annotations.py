"""Explains an annotation of a model that Python can't evaluate, such as a type that only type checkers import.

msgspec evaluates every annotation of a dataclass or a struct, even that of a ClassVar, and names neither the class nor
the attribute when it fails. Only a change to the application's class could avoid that, so such a model is refused.
"""

import ast
import inspect
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any, NamedTuple, get_origin, get_type_hints

from typing_extensions import Format, get_annotations, is_typeddict

from .models import MODELS_CACHED_MAX, annotation_parts, is_model, is_pydantic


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
def check_annotations(model: type) -> None:
    """Raises NameError for a name that only type checkers see. Any other may still be defined before the first use."""
    for each in undefined_names(model, set()):
        if each.name in names_for_type_checkers(each.owner):
            raise each.error()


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
            except (TypeError, AttributeError, SyntaxError):  # no name is missing, and msgspec may accept it
                continue
            for kind in (get_origin(each) or each for each in parts):
                if (is_model(kind) or is_typeddict(kind)) and kind not in seen:
                    yield from undefined_names(kind, seen)


def own_annotations(owner: type) -> Mapping[str, Any]:
    """The annotations in the body of a class, also those that can't be evaluated."""
    return get_annotations(owner, format=Format.FORWARDREF)


def evaluated(annotation: Any, owner: type) -> Any:
    """One annotation of a class, without forward references. Raises NameError."""
    holder = type("Holder", (), {"__annotations__": {"it": annotation}, "__module__": owner.__module__})
    parameters = {each.__name__: each for each in getattr(owner, "__type_params__", ())}
    module = getattr(sys.modules.get(owner.__module__), "__dict__", {})
    return get_type_hints(holder, {**vars(owner), **parameters}, module, include_extras=True)["it"]


def _is_overridden(model: type, owner: type, attribute: str) -> bool:
    classes = inspect.getmro(model)
    return any(attribute in own_annotations(each) for each in classes[: classes.index(owner)])


def names_for_type_checkers(owner: Any) -> set[str]:
    """The names that the module of a class imports only under `if TYPE_CHECKING`. Empty without its source."""
    with suppress(OSError, TypeError, KeyError, SyntaxError):
        nodes = list(ast.walk(ast.parse(inspect.getsource(sys.modules[owner.__module__]))))
        guards = [each for each in nodes if isinstance(each, ast.If) and _is_type_checking(each.test)]
        guarded = {each for guard in guards for statement in guard.body for each in ast.walk(statement)}
        imported = {each: each.asname or each.name.partition(".")[0] for each in nodes if isinstance(each, ast.alias)}
        at_run_time = {name for each, name in imported.items() if each not in guarded}
        return set(imported.values()) - at_run_time
    return set()


def _is_type_checking(test: ast.expr) -> bool:
    return ast.unparse(test).rpartition(".")[2] == "TYPE_CHECKING"
