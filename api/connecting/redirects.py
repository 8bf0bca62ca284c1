"""Lets the pytest plugin send all clients without explicit endpoints to its cluster. See docs/guide/testing.md."""
# ruff: noqa: SLF001 (it is a part of the client, but the plugin must import it without loading that package)

import os
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple
from weakref import WeakValueDictionary

CLUSTER_VARIABLES = ("RINGHOLD_ENDPOINTS", "RINGHOLD_CONTEXT")
OTHER_CLUSTER = ("RINGHOLD_CONTEXT", "RINGHOLD_TOKEN", "RINGHOLD_TLS_")
"""The beginnings of the variables with which a client would connect to the developer's own cluster."""


class RedirectTarget(NamedTuple):
    """A test cluster. `replacements` tells successive clusters at the same addresses apart."""

    endpoints: tuple[str, ...]
    replacements: int


class Redirects:
    """Tracks the clients that were configured by the environment. Each gets another sender while there is a target."""

    def __init__(self) -> None:
        self._clients: WeakValueDictionary[int, Any] = WeakValueDictionary()  # a subclass may not be hashable
        self._target: RedirectTarget | None = None
        self.trusts_environment = False
        """True once the plugin has set the variables for a test, which may then change them on purpose."""
        self.on_call: Callable[[Sequence[str]], None] | None = None
        """Under pytest, it gets the endpoints of each call that is not redirected."""

    def add(self, client: Any) -> None:
        self._clients[id(client)] = client
        client._sender.on_call = self.on_call
        if self._target is None:
            return
        # A test that only clears the variables has not chosen the default address, which is the developer's cluster.
        is_chosen = self.trusts_environment and any(map(os.environ.get, CLUSTER_VARIABLES))
        if not is_chosen or tuple(client._sender.core.endpoints) == self._target.endpoints:
            client._sender = client._sender.redirected(self._target)

    def point_at(self, target: RedirectTarget | None) -> None:
        """Redirects all clients to the target. None returns each client to its own cluster."""
        self._target = target
        for reference in self._clients.valuerefs():
            if (client := reference()) is not None:
                client._sender = client._sender.redirected(target)


REDIRECTS = Redirects()


class Inheritance:
    """Gives the variables and the target of this process to the worker of a process pool that unpickles it."""

    def __reduce__(self) -> tuple[Any, ...]:
        import ctypes

        # A wider fixture changes the environment without `os.environ`.
        read = ctypes.CDLL(None).getenv
        read.restype = ctypes.c_char_p
        names = {*CLUSTER_VARIABLES, *(name for name in os.environ if name.startswith(OTHER_CLUSTER))}
        variables = {name: os.fsdecode(value) for name in names if (value := read(os.fsencode(name))) is not None}
        return inherit, (variables, REDIRECTS._target)


def inherit(variables: dict[str, str], target: RedirectTarget | None) -> None:
    for name in [name for name in os.environ if name.startswith(CLUSTER_VARIABLES + OTHER_CLUSTER)]:
        del os.environ[name]
    os.environ.update(variables)
    REDIRECTS.trusts_environment = True
    REDIRECTS.point_at(target)  # for the clients of the modules that a fork server has preloaded
