"""Sends a query that needs only one leader straight to it, as a Get is sent. See docs/internals/pages.md.

Any node can answer any query, so a wrong choice costs a hop and never gives a wrong result.
"""

from collections.abc import Callable
from typing import Any

from ...proto.ringhold.v1 import kv_pb2
from .calls import CallContext, Effect, Finish, ReadCall, Result
from .wire import PageRequest


class DirectedPageCall(ReadCall[Result]):
    """Fetches a page from the leader of the partition of `key`."""

    _shares_calls = False

    def __init__(
        self, context: CallContext, key: bytes, timeout_s: float, request: PageRequest, accept: Callable[..., Result]
    ) -> None:
        attempt_timeout_s = context.config.bulk_attempt_timeout_s
        super().__init__(context, key, timeout_s, request, accept, attempt_timeout_s=attempt_timeout_s)

    def _handle_response(self, response: Any, now: float) -> Effect[Result]:
        header = kv_pb2.Header(partition=self._partition(), topology_epoch=response.topology_epoch)
        header.stale = response.stale or bool(response.missing_partitions)  # then the leader may still be failing
        self._context.routing.observe_header(header, self._address, now)
        return Finish(self._parse(response))
