"""The old names of the Python API, each of which warns and leads to the present one. See docs/reference/deprecated.md.

A module that had other names calls its `add_to_…` function in its last line; that of the client is in
client/deprecated.py. This module imports none of them, so that `import ringhold` stays fast.
"""

import sys
import warnings
from collections.abc import Callable
from functools import update_wrapper
from opcode import opname
from types import MethodType, ModuleType
from typing import Any, Concatenate, ParamSpec, TypeVar, cast

Parameters = ParamSpec("Parameters")
Result = TypeVar("Result")

RESULTS = {"Fate": "RequestOutcome", "Topology": "ClusterTopology"}
OPERATIONS = {"KeepNode": "RecommissionNode", "Order": "ClusterOperation"}
BATCHES = {"Outcome": "OperationResult"}

NAMING_INSTRUCTIONS = {"IMPORT_FROM", "LOAD_ATTR", "LOAD_METHOD"}
"""By these a program names an attribute. `import *`, `help` and `inspect` take every name, and are not warned."""


def add_to_package(name: str) -> None:
    add_names(sys.modules[name], **RESULTS, **OPERATIONS, **BATCHES)


def add_to_errors(name: str) -> None:
    errors = sys.modules[name]
    add_names(errors, REASONS="CLASS_BY_REASON", CODES="CODE_BY_REASON", CLASSES="CLASS_BY_CODE")
    add_attributes(errors.InDoubt, about="with_key")


def add_to_cluster_messages(name: str) -> None:
    add_names(sys.modules[name], Change="ClusterOperation")


def warn(old: str, new: str) -> None:
    """Warns the caller of the function that calls this one."""
    warnings.warn(f"{old} is deprecated: use {new}", DeprecationWarning, stacklevel=3)


def add_names(module: ModuleType, **names: str) -> None:
    """Adds old names to a module, as OLD="PRESENT". Its own `__getattr__`, if it has one, gets all other names."""
    own: Callable[[str], Any] | None = vars(module).get("__getattr__")

    def find(name: str) -> Any:
        if name in names:
            from inspect import currentframe

            caller = getattr(currentframe(), "f_back", None)
            if caller and opname[caller.f_code.co_code[caller.f_lasti]] in NAMING_INSTRUCTIONS:
                warn(name, names[name])
            return getattr(module, names[name])
        if own is None:
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
        return own(name)

    vars(module)["__getattr__"] = find
    vars(module).get("__all__", []).extend(names)


def add_attributes(kind: type, **names: str) -> None:
    """Adds old names of attributes and methods to a class."""

    def alias(old: str, new: str) -> property:
        def read(instance: object) -> Any:
            warn(f"{kind.__name__}.{old}", new)
            return getattr(instance, new)

        return property(read, doc=f"Deprecated: use `{new}`.")

    for old, new in names.items():
        setattr(kind, old, alias(old, new))


def add_keywords(kind: type, method: str, **names: str) -> None:
    """Lets a method accept old names of its parameters.

    If both names are given the old one counts, because `dataclasses.replace` itself gives every present name.
    """
    from inspect import iscoroutinefunction

    function, old_names = getattr(kind, method), frozenset(names)

    def rename(keywords: dict[str, Any]) -> None:
        for old in old_names.intersection(keywords):
            warnings.warn(f"{old}= is deprecated: use {names[old]}=", DeprecationWarning, stacklevel=3)
            keywords[names[old]] = keywords.pop(old)

    def call(*arguments: Any, **keywords: Any) -> Any:
        if keywords and not old_names.isdisjoint(keywords):
            rename(keywords)
        return function(*arguments, **keywords)

    async def call_and_await(*arguments: Any, **keywords: Any) -> Any:
        if keywords and not old_names.isdisjoint(keywords):
            rename(keywords)
        return await function(*arguments, **keywords)

    # Mocks and decorators of programs ask whether a method is a coroutine function.
    accepting = update_wrapper(call_and_await if iscoroutinefunction(function) else call, function)
    vars(accepting)["old_keywords"] = names
    setattr(kind, method, accepting)


def add_fields(kind: type, **names: str) -> None:
    """Adds old names of fields to a dataclass."""
    add_attributes(kind, **names)
    add_keywords(kind, "__init__", **names)


def moved_to_admin(
    method: Callable[Concatenate[Any, Parameters], Result], admin_of: Callable[[Any], object], old: str = ""
) -> Callable[Concatenate[Any, Parameters], Result]:
    """The method of a client that warns and calls `method` of `admin_of(client)`. It also accepts `timeout_s`."""
    from inspect import iscoroutinefunction

    new = method.__name__

    def present(client: Any, keywords: dict[str, Any]) -> Any:
        warnings.warn(f"client.{old or new} is deprecated: use client.admin.{new}", DeprecationWarning, stacklevel=3)
        if "timeout_s" in keywords:
            warnings.warn("timeout_s= is deprecated: use timeout=", DeprecationWarning, stacklevel=3)
            keywords["timeout"] = keywords.pop("timeout_s")
        return MethodType(method, admin_of(client))

    def call(client: Any, /, *arguments: Any, **keywords: Any) -> Any:
        return present(client, keywords)(*arguments, **keywords)

    async def call_and_await(client: Any, /, *arguments: Any, **keywords: Any) -> Any:
        return await present(client, keywords)(*arguments, **keywords)

    moved: Any = update_wrapper(call_and_await if iscoroutinefunction(method) else call, method)
    moved.__doc__, moved.old_keywords = f"Deprecated: use `client.admin.{new}`.", {"timeout_s": "timeout"}
    return cast("Callable[Concatenate[Any, Parameters], Result]", moved)
