"""The call of a query inside a transaction, which returns a read token for the commit to check. No I/O."""

from copy import copy
from typing import Any

from ringhold.core.wire.read_tokens import key_of_query

from ...proto.ringhold.v1.queries_pb2 import QueryRequest, QueryResponse
from .calls import CallContext, Effect, Finish, ReadCall


class GuardedQueryCall(ReadCall[QueryResponse]):
    """A query with a read token. It goes to the node that queues its turns: for one shard, the shard's leader."""

    lane = "queries"

    def __init__(self, *, context: CallContext, query: QueryRequest, timeout_s: float) -> None:
        request = copy(query)
        request.with_read_token = True
        request.ClearField("stored_format")
        self._turn_key = key_of_query(request.criteria)
        super().__init__(context, self._turn_key, timeout_s, request, lambda response: response)

    def _handle_response(self, response: Any, _now: float) -> Effect[QueryResponse]:
        self._context.routing.observe_epoch(response.topology_epoch)
        # Turns work only at the leader, which a topology from the middle of an election does not name.
        self._context.routing.observe_served(self._partition(), self._address)
        self._context.queued_keys.observe(self._turn_key, response.last_ticket)
        return Finish(response)
