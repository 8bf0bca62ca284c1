"""The old names of the Python API, each of which warns and leads to the present one. See docs/deprecated.md.

A module that had other names calls its `add_to_…` function in its last line. This module imports none of them, so that
`import ringhold` stays fast.
"""

# ruff: noqa: TC004

import sys
import warnings
from collections.abc import Callable
from functools import update_wrapper
from opcode import opname
from types import ModuleType
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:  # for `import *` in the modules that had these names
    from .client import ClusterOperation as Order
    from .client import ClusterTopology as Topology
    from .client import OperationResult as Outcome
    from .client import RecommissionNode as KeepNode
    from .client import RequestOutcome as Fate

    __all__ = ["Fate", "KeepNode", "Order", "Outcome", "Topology"]

RESULTS = {"Fate": "RequestOutcome", "Topology": "ClusterTopology"}
OPERATIONS = {"KeepNode": "RecommissionNode", "Order": "ClusterOperation"}
BATCHES = {"Outcome": "OperationResult"}

MODULES = {
    **{name: f"_core.{name}" for name in ("access", "cluster_operations", "config", "retry_groups", "value_codecs")},
    "orders": "_core.cluster_operations",
    "tls": "_transport.tls",
    "unit": "_core.retry_groups",
}
"""The modules of the client in which a release defined public values. Its pickles name them."""

METHODS_WITH_TIMEOUT_S = (
    *("__init__", "get", "set", "delete", "batch", "find", "topology", "status", "explain", "change", "plan"),
    *("decommission", "recommission", "remove_node", "cordon", "uncordon", "set_replication_factor"),
)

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


def add_to_client(name: str) -> None:
    client = sys.modules[name]
    add_to_package(name)
    for old, present in MODULES.items():
        sys.modules[f"{name}.{old}"] = vars(client)[old] = sys.modules[f"{name}.{present}"]
    add_names(client.results, **RESULTS)
    add_names(client.cluster_operations, **OPERATIONS)
    add_names(client.retry_groups, **BATCHES)
    for kind in (client.Client, client.AsyncClient):
        for method in METHODS_WITH_TIMEOUT_S:
            add_keywords(kind, method, timeout_s="timeout")
        add_keywords(kind, "resolve", timeout_s="timeout", doubt="error")
        add_attributes(kind, keep="recommission")
    add_fields(
        client.ClientConfig,
        avoidance_s_min="endpoint_backoff_s_min",
        avoidance_s_max="endpoint_backoff_s_max",
        coalesced_above="coalescing_threshold",
    )
    add_fields(client.NodeStatus, reluctant_for="leadership_blockers")
    add_fields(client.Resolution, fate="outcome", changes="results")
    add_resolved_changes(client)
    client.Match.__init__.__defaults__ = (None, *client.Match.__init__.__defaults__)  # `record` may be left out


def add_resolved_changes(client: ModuleType) -> None:
    """`Change` is the name of two things: what a watch reports, and what `MutationResult` is today.

    The arguments of the constructor tell them apart.
    """
    from dataclasses import dataclass

    @dataclass(frozen=True)
    class ResolvedFields:
        version: int
        existed: bool

        def __eq__(self, other: object) -> bool:
            is_result = isinstance(other, ResolvedFields | client.MutationResult)
            return is_result and (self.version, self.existed) == (other.version, other.existed)  # type: ignore[attr-defined]

        def __hash__(self) -> int:
            return hash(client.MutationResult(self.version, self.existed))

        def __reduce__(self) -> tuple[Any, ...]:
            return client.MutationResult, (self.version, self.existed)

    resolved = type("Change", (ResolvedFields, client.Change), {})

    def create(kind: type, /, *arguments: Any, **keywords: Any) -> Any:
        if len(arguments) + len(keywords) == 2 and kind is client.Change:
            warn("Change(version, existed)", "MutationResult")
            kind = resolved
        return object.__new__(kind)

    def changes(resolution: Any) -> tuple[Any, ...]:
        warn("Resolution.changes", "results")
        return tuple(resolved(each.version, each.existed) for each in resolution.results)

    client.Change.__new__ = staticmethod(update_wrapper(create, client.Change.__init__))
    client.Resolution.changes = property(changes)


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
