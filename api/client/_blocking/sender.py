# Written by `make client` from _async/sender.py: change that module instead.
"""Sends the calls of one client, and holds the state that its views, collections and transactions share."""

import time
from functools import cached_property
from typing import TYPE_CHECKING, Any, Protocol

from ..._internal.arguments import Duration
from ...errors import (
    RingholdError,
)
from .._core.calls import AllEnded, Call, Fail, Finish, SendAll, SendRequest, SleepEnded
from .._core.client_core import ClientCore, find_tracer
from .._core.declared_indexes import (
    RecentIndexes,
)
from .connections import LANES_WITH_WINDOW, BlockingConnections
from .flow import run_in_flow
from .run import Result

if TYPE_CHECKING:
    from .._core.hints import Suspicions
    from .turns import Turn, Turns


class Sender:
    """`core` creates calls, and `run` carries them out over the `connections`."""

    def __init__(self, core: ClientCore, connections: BlockingConnections) -> None:
        self.core = core
        self.connections = connections
        self._tracer = find_tracer()
        self._turn_queue: dict[Turn, None] = {}

    @cached_property
    def recent_indexes(self) -> RecentIndexes:
        """Collections share them, because a program may make one for each call."""
        return RecentIndexes()

    @cached_property
    def suspicions(self) -> "Suspicions":
        """What the client has looked into for a warning. Its module is loaded on first use."""
        from .._core.hints import Suspicions

        return Suspicions()

    @property
    def transaction_turns(self) -> "Turns":
        """The turns of transactions, which the views of a client share."""
        from .turns import Turns

        # Not stored: a reference cycle would keep the connections of a dropped client until a garbage collection.
        return Turns(queue=self._turn_queue, core=self.core, run=self.run)

    def bulk_read(self, request: Any, timeout: Duration | None) -> Any:
        """Sends a request that any node can answer and that is safe to repeat, and returns the response."""
        return self.run(self.core.bulk_read(request, timeout))

    def outcome_of(self, call: Call[Result]) -> Result | RingholdError:
        try:
            return self.run(call)
        except RingholdError as error:
            return error

    def run(self, call: Call[Result]) -> Result:
        if self._tracer is not None and self._tracer.needs_span(call):
            with self._tracer.span_of(call) as traced:
                return self.run(traced)
        connections = self.connections
        if getattr(call, "lane", "") in LANES_WITH_WINDOW:  # what only stands for a call has none
            return run_in_flow(connections.traffic, call, self.run)
        effect = connections.start(call)
        while True:
            if isinstance(effect, SendRequest):  # `match` takes three times as long
                event = connections.send(effect)
            elif isinstance(effect, Finish):
                return effect.result
            elif isinstance(effect, Fail):
                raise effect.error
            elif isinstance(effect, SendAll):
                event = AllEnded(connections.send_all(effect.sends))
            else:
                time.sleep(effect.seconds)
                event = SleepEnded()
            effect = connections.handle(call, event)


class HasSender(Protocol):
    _sender: Sender


def sender_of(client: HasSender) -> Sender:
    """The sender of a client. It is not a public attribute, because applications must not depend on it."""
    return client._sender
