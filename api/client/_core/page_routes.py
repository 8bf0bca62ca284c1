"""Sends a query that needs only one leader straight to it, as a Get is sent. See docs/internals/pages.md.

Any node can answer any query, so a wrong choice costs a hop and never gives a wrong result.
"""

from collections.abc import Callable
from typing import Any

from google.protobuf.message import Message

from ..._internal.indexes.index_values import join_fields
from ..._internal.wire.claims import key_of_claim, whole_values
from ..._internal.wire.hash_tags import tag_of, tagged_key
from ..._internal.wire.merge import VALUE_END
from ...proto.ringhold.v1 import kv_pb2, queries_pb2
from .calls import Call, CallContext, Effect, Finish, ReadCall, Result
from .wire import PageRequest

CLAIMED_INDEXES_MAX = 1_024
"""With more, all are forgotten. That costs each of them one lookup by a longer way."""


def directing_key(context: CallContext, request: PageRequest) -> bytes | None:
    """A key of the partition whose leader can answer alone: that of the hash tag, or of the claim of a unique value."""
    if isinstance(request, kv_pb2.GetByIndexRequest) and (claims := context.claimed_indexes.get(request.index)):
        name, fields = claims
        if (values := whole_values(request, fields)) is not None:
            value = join_fields(values) if fields > 1 else values[0] or b""
            return key_of_claim(name + escaped(value))
    return tagged_key(request)


def query_call(
    context: CallContext, request: queries_pb2.QueryRequest, timeout_s: float, accept: Callable[..., Result]
) -> Call[Result]:
    """A gateway plans the query, so the client can only choose one that leads the partition of a hash tag."""
    if (key := tag_of(request.criteria)) is not None:
        return DirectedPageCall(context=context, key=key, timeout_s=timeout_s, request=request, accept=accept)
    return ReadCall(context, None, timeout_s, request, accept, attempt_timeout_s=context.config.bulk_attempt_timeout_s)


def observe_claims(context: CallContext, request: Message, response: Any) -> None:
    """Records whether the index of a query has claims for lookups. Each response says so, also a page share."""
    if not isinstance(request, kv_pb2.GetByIndexRequest):
        return
    known = context.claimed_indexes
    if response.HasField("claims"):
        if len(known) >= CLAIMED_INDEXES_MAX:
            known.clear()
        claims = response.claims
        known[request.index] = escaped(claims.name.encode()), claims.fields
    elif known:
        known.pop(request.index, None)


def escaped(part: bytes) -> bytes:
    """The name or the value of an index entry as nodes store it (node/storage/keyspace.py)."""
    return part.replace(b"\x00", b"\x00\xff") + VALUE_END


class DirectedPageCall(ReadCall[Result]):
    """Fetches a page from the leader of the partition of `key`."""

    lane = "lookups"
    _shares_calls = False

    def __init__(
        self, *, context: CallContext, key: bytes, timeout_s: float, request: Message, accept: Callable[..., Result]
    ) -> None:
        attempt_timeout_s = context.config.bulk_attempt_timeout_s
        super().__init__(context, key, timeout_s, request, accept, attempt_timeout_s=attempt_timeout_s)
        self._query = request

    def _handle_response(self, response: Any, now: float) -> Effect[Result]:
        header = kv_pb2.Header(partition=self._partition(), topology_epoch=response.topology_epoch)
        if response.stale or getattr(response, "missing_partitions", ()):  # then the leader may still be failing
            header.stale = True
        self._context.routing.observe_header(header, self._address, now)
        observe_claims(self._context, self._query, response)
        return Finish(self._parse(response))
