"""The old names of the Python API, each of which warns and leads to the present one. See docs/reference/deprecated.md.

A module that had other names calls its `add_to_…` function in its last line; that of the client is in
client/deprecated.py. This module imports none of them, so that `import ringhold` stays fast.
"""

import sys
import warnings
from collections.abc import Callable, Iterable
from functools import update_wrapper
from importlib import import_module
from opcode import opname
from types import MethodType, ModuleType
from typing import Any

RESULTS = {"Fate": "RequestOutcome", "Topology": "ClusterTopology"}
OPERATIONS = {"KeepNode": "RecommissionNode", "Order": "ClusterOperation"}
BATCHES = {"Outcome": "OperationResult"}

PAGING = "find(…, limit=…, page_token=…) and its next_page_token"
RETIRED_CLASSES = {"RecordPage": "..client._core.model_indexes"}
"""The classes without a successor, each with the module that re-exports it for old pickles."""

OLD_NAMES_OF_PACKAGE = {**RESULTS, **OPERATIONS, **BATCHES, "RecordPage": PAGING}

NAMING_INSTRUCTIONS = {"IMPORT_FROM", "LOAD_ATTR", "LOAD_METHOD"}
"""The bytecodes that name one attribute. `import *`, `help` and `inspect` take every name, and get no warning."""


def add_to_package(name: str) -> None:
    add_names(sys.modules[name], **OLD_NAMES_OF_PACKAGE)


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
            if name in RETIRED_CLASSES:
                return getattr(import_module(RETIRED_CLASSES[name], __package__), name)
            return getattr(module, names[name])
        if own is None:
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
        return own(name)

    vars(module)["__getattr__"] = find
    vars(module).get("__all__", []).extend(names)


def without_old_names(names: Iterable[str], old: Iterable[str]) -> list[str]:
    """Removes the old names from the result of a `__dir__`, so that prompts don't complete them."""
    from inspect import currentframe

    own_dir = getattr(currentframe(), "f_back", None)
    asking = getattr(own_dir, "f_back", None)
    # A mock with a `spec` refuses whatever `dir` does not list, so it gets the old names too.
    if asking is not None and asking.f_globals.get("__name__") in {"unittest.mock", "mock.mock"}:
        return sorted(names)
    return sorted(set(names).difference(old))


def add_member(kind: Any, old: str, member: object) -> None:
    """Adds a member under its old name. Editors don't offer it, and `dir` of an instance leaves it out."""

    def present_names(instance: Any) -> list[str]:
        return without_old_names(object.__dir__(instance), instance._old_members)  # noqa: SLF001

    setattr(kind, old, member)
    kind._old_members = {*getattr(kind, "_old_members", ()), old}  # noqa: SLF001
    kind.__dir__ = present_names


def add_method(kind: type, old: str, function: Callable[..., Any], advice: str) -> None:
    """Adds a method that warns and calls `function`. Unlike a property, an application can replace it on one object."""
    from inspect import iscoroutinefunction

    def call(*arguments: Any, **keywords: Any) -> Any:
        warn(f"{kind.__name__}.{old}", advice)
        return function(*arguments, **keywords)

    async def call_and_await(*arguments: Any, **keywords: Any) -> Any:
        warn(f"{kind.__name__}.{old}", advice)
        return await function(*arguments, **keywords)

    method = update_wrapper(call_and_await if iscoroutinefunction(function) else call, function)
    method.__name__ = old
    method.__doc__ = f"Deprecated: use {advice}."
    add_member(kind, old, method)


def add_methods(kind: type, **names: str) -> None:
    """Adds old names of methods. They skip a subclass, whose own method of the present name may call the old one."""
    for old, new in names.items():
        add_method(kind, old, getattr(kind, new), new)


def add_attributes(kind: type, **names: str) -> None:
    def alias(old: str, new: str) -> property:
        def read(instance: object) -> Any:
            warn(f"{kind.__name__}.{old}", new)
            return getattr(instance, new)

        return property(read, doc=f"Deprecated: use `{new}`.")

    for old, new in names.items():
        add_member(kind, old, alias(old, new))


def add_keywords(kind: type, method: str, **names: str) -> None:
    """Lets a method accept old keywords. An old one wins, because `dataclasses.replace` passes all present ones."""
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

    # Mocks and decorators of applications ask whether a method is a coroutine function.
    accepting = update_wrapper(call_and_await if iscoroutinefunction(function) else call, function)
    vars(accepting)["old_keywords"] = names
    setattr(kind, method, accepting)


def add_fields(kind: type, **names: str) -> None:
    """Adds old names of fields to a dataclass."""
    add_attributes(kind, **names)
    add_keywords(kind, "__init__", **names)


def moved_to_admin(method: Callable[..., Any], admin_of: Callable[[Any], object], old: str) -> Any:
    """The method of a client that warns and calls `method` of `admin_of(client)`. It also accepts `timeout_s`."""
    from inspect import iscoroutinefunction

    new = method.__name__

    def present(client: Any, keywords: dict[str, Any]) -> Any:
        warnings.warn(f"client.{old} is deprecated: use client.admin.{new}", DeprecationWarning, stacklevel=3)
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
    return moved
