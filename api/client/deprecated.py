"""The old names of the client's classes, modules, arguments and fields. See docs/reference/deprecated.md."""

# ruff: noqa: TC004

import sys
from collections.abc import Mapping
from dataclasses import dataclass, is_dataclass
from functools import update_wrapper
from inspect import iscoroutinefunction, isfunction, signature
from itertools import product
from typing import TYPE_CHECKING, Any

from .._internal.deprecated import (
    BATCHES,
    OPERATIONS,
    PAGING,
    RESULTS,
    add_fields,
    add_keywords,
    add_member,
    add_method,
    add_methods,
    add_names,
    add_to_package,
    moved_to_admin,
    warn,
)
from .._internal.pickles import load_fields, loads_earlier_pickles
from . import results
from ._async.admin import AsyncAdmin
from ._async.client import AsyncClient
from ._async.iterators import AsyncMatches, AsyncResults
from ._async.view import AsyncView
from ._async.watch import AsyncWatch
from ._blocking.admin import Admin
from ._blocking.client import Client
from ._blocking.iterators import Matches, Results
from ._blocking.sender import sender_of
from ._blocking.view import View
from ._blocking.watch import Watch
from ._core import access, cluster_operations, config, retry_groups, value_codecs
from ._transport import tls
from .operations import Delete, Get, Increment, Patch, Set, Touch
from .results import Change, Match, MutationResult, NodeStatus, Resolution

if TYPE_CHECKING:  # for `import *` in the modules that had these names
    from ._core.cluster_operations import ClusterOperation as Order
    from ._core.cluster_operations import RecommissionNode as KeepNode
    from ._core.retry_groups import OperationResult as Outcome
    from ._models.model_indexes import RecordPage
    from .results import ClusterTopology as Topology
    from .results import RequestOutcome as Fate

    __all__ = ["Fate", "KeepNode", "Order", "Outcome", "RecordPage", "Topology"]

MODULES = {
    "access": access,
    "cluster_operations": cluster_operations,
    "config": config,
    "orders": cluster_operations,
    "retry_groups": retry_groups,
    "tls": tls,
    "unit": retry_groups,
    "value_codecs": value_codecs,
}
"""The modules in which a release defined public values. Its pickles name them."""

MOVED_TO_ADMIN = (
    *("topology", "status", "explain", "change", "plan", "decommission", "recommission", "remove_node", "cordon"),
    *("uncordon", "set_replication_factor", "list_access", "change_access", "create_user", "create_token"),
)

INTERNALS: Mapping[tuple[type, ...], tuple[str, ...]] = {
    (Client, AsyncClient): ("transaction_turns",),
    (Results, AsyncResults): ("after_empty_page", "converted"),
    (Matches, AsyncMatches): ("within",),
    (Watch, AsyncWatch): ("begin_with", "converted", "started"),
    (Get, Set, Delete, Increment, Touch, Patch): ("fill", "request_type"),
}
"""The members that only the client itself needs, and that a release had without their underscore."""

INTERNAL_ADVICE = "only the members in the manual; this one is internal"


def add_to_client(name: str) -> None:
    add_to_package(name)
    for old, module in MODULES.items():
        sys.modules[f"{name}.{old}"] = vars(sys.modules[name])[old] = module
    add_names(results, **RESULTS)
    add_names(cluster_operations, **OPERATIONS)
    add_names(retry_groups, **BATCHES)
    for kind in (Client, AsyncClient):
        for method in ("__init__", "get", "set", "delete", "batch", "find"):
            add_keywords(kind, method, timeout_s="timeout")
        add_keywords(kind, "resolve", timeout_s="timeout", doubt="error")
        add_methods(kind, indexes="index_sizes")
        adapt_subclasses(kind)
    for reader in (Client, AsyncClient, View, AsyncView):
        add_methods(reader, index_definitions="list_indexes")
        add_keywords(reader, "get_many", consistent="atomic")
    for iterator in (Results, AsyncResults):
        add_method(iterator, "next_page", iterator._next_page, f"a loop over the results, or {PAGING}")
    add_admin_methods(Client, Admin)
    add_admin_methods(AsyncClient, AsyncAdmin)
    add_internals()
    add_fields(
        config.ClientConfig,
        avoidance_s_min="endpoint_backoff_s_min",
        avoidance_s_max="endpoint_backoff_s_max",
        coalesced_above="coalescing_threshold",
    )
    add_fields(NodeStatus, reluctant_for="leadership_blockers")
    add_fields(Resolution, fate="outcome", changes="results")
    add_resolved_changes(Change, Resolution)
    for public in vars(sys.modules[name]).values():
        if isinstance(public, type) and is_dataclass(public) and "__setstate__" in vars(public):
            loads_earlier_pickles(public)
    Resolution.__setstate__ = load_resolution  # type: ignore[attr-defined]
    create_match: Any = Match.__init__
    create_match.__defaults__ = (None, *create_match.__defaults__)  # `record` may be left out


def adapt_subclasses(client_class: Any) -> None:
    """Makes a `get_many` override written for 0.2.0 receive the argument `atomic` under its old name `consistent`."""

    def adapt(subclass: Any, /, **options: Any) -> None:
        super(client_class, subclass).__init_subclass__(**options)
        own = subclass.get_many
        if not isfunction(own) or signature(own).parameters.keys() & {"consistent", "atomic"} != {"consistent"}:
            return

        def call(*arguments: Any, **keywords: Any) -> Any:
            if "atomic" in keywords:
                keywords["consistent"] = keywords.pop("atomic")
            return own(*arguments, **keywords)

        async def call_and_await(*arguments: Any, **keywords: Any) -> Any:
            return await call(*arguments, **keywords)

        subclass.get_many = update_wrapper(call_and_await if iscoroutinefunction(own) else call, own)

    client_class.__init_subclass__ = classmethod(adapt)


def add_admin_methods(client_class: type, admin_class: type) -> None:
    def admin_of(client: Any) -> object:
        """Returns an admin that also sends short forms through a client's overridden `change` or `change_access`."""
        sender = sender_of(client)
        admin = admin_class(sender.core, sender.run)
        for name in ("change", "change_access"):
            own = getattr(client, name)
            if getattr(own, "__func__", None) is not methods[name]:
                setattr(admin, name, own)
        return admin

    names = {name: name for name in MOVED_TO_ADMIN} | {"keep": "recommission"}
    methods = {old: moved_to_admin(getattr(admin_class, new), admin_of, old) for old, new in names.items()}
    for old, method in methods.items():
        add_member(client_class, old, method)


def add_internals() -> None:
    clients: tuple[Any, ...] = (Client, AsyncClient)
    for client_class in clients:
        client_class._transaction_turns = property(lambda client: sender_of(client).transaction_turns)
    for kinds, names in INTERNALS.items():
        for kind, old in product(kinds, names):
            member = getattr(kind, f"_{old}")
            if isfunction(member):
                add_method(kind, old, member, INTERNAL_ADVICE)
            else:
                add_member(kind, old, InternalAttribute(old))


class InternalAttribute:
    """Reads the attribute with an underscore. Only on an object does it warn, because mocks and `help` read classes."""

    def __init__(self, old: str) -> None:
        self._old = old

    def __get__(self, instance: object, kind: type) -> Any:
        if instance is None:
            return getattr(kind, f"_{self._old}")
        warn(f"{kind.__name__}.{self._old}", INTERNAL_ADVICE)
        return getattr(instance, f"_{self._old}")


def load_resolution(instance: Resolution, values: list[Any]) -> None:
    if len(values) == 2:  # its results were `Change(version, existed)`
        values = [values[0], tuple(MutationResult(each.kind, each.key) for each in values[1])]
    load_fields(instance, values)


def add_resolved_changes(change: Any, resolution: Any) -> None:
    """Lets `Change(version, existed)` stand for what is now `MutationResult`. Other arguments make a watch event."""

    @dataclass(frozen=True)
    class ResolvedFields:
        version: int
        existed: bool

        def __eq__(self, other: object) -> bool:
            own = self.version, self.existed
            return isinstance(other, ResolvedFields | MutationResult) and own == (other.version, other.existed)

        def __hash__(self) -> int:
            return hash(MutationResult(self.version, self.existed))

        def __reduce__(self) -> tuple[Any, ...]:
            return MutationResult, (self.version, self.existed)

    resolved = type("Change", (ResolvedFields, change), {})

    def create(kind: type, /, *arguments: Any, **keywords: Any) -> Any:
        if len(arguments) + len(keywords) == 2 and kind is change:
            warn("Change(version, existed)", "MutationResult")
            kind = resolved
        return object.__new__(kind)

    def changes(resolution: Resolution) -> tuple[Any, ...]:
        warn("Resolution.changes", "results")
        return tuple(resolved(each.version, each.existed) for each in resolution.results)

    change.__new__ = staticmethod(update_wrapper(create, change.__init__))
    resolution.changes = property(changes, doc="Deprecated: use `results`.")
