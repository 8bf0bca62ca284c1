"""Sends a query that needs only one leader straight to it, like a Get. Start at `directing_key`.

One kind of such a query is limited to a hash tag, whose keys are all in one partition. The other looks up a value in a
unique index. Each such value has a *claim*, a row that names its record, and the client can compute the claim's
partition from the value. Responses tell the client which indexes have claims (`observe_claims`).

Any node can answer any query, so a wrong guess costs a hop and never gives a wrong result. See
docs/internals/query-execution.md.
"""

from collections.abc import Callable, Sequence
from typing import Any

from google.protobuf.message import Message

from ringhold.core.language.filters.conditions import And, Compare, OneOf, Or
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes.index_values import encode_index_value, join_fields, with_directions
from ringhold.core.language.values.comparisons import Operand, Operator
from ringhold.core.language.values.paths import Path, names_of
from ringhold.core.wire.claims import first_whole_values, key_of_claim
from ringhold.core.wire.hash_tags import tag_of, tagged_key
from ringhold.core.wire.merge import VALUE_END

from ...errors import InvalidRequest
from ...proto.ringhold.v1 import kv_pb2, queries_pb2
from .calls import (
    CallContext,
    Effect,
    Finish,
    ReadCall,
    Result,
)
from .merged_pages import AnyPageRequest
from .wire import copy_message, missing_partitions_of

CLAIMED_INDEXES_MAX = 1_024
"""The size at which a cache of indexes with claims is cleared. That costs each of them one slower lookup."""


class DirectedPageCall(ReadCall[Result]):
    """Fetches a page from the leader of the partition of `key`."""

    lane = "lookups"
    _fits_in_batch = False

    def __init__(
        self, *, context: CallContext, key: bytes, timeout_s: float, request: Message, accept: Callable[..., Result]
    ) -> None:
        attempt_timeout_s = context.config.bulk_attempt_timeout_s
        super().__init__(context, key, timeout_s, request, accept, attempt_timeout_s=attempt_timeout_s)
        self._query = request

    @property
    def window_key(self) -> str:
        """Sorts and counts within a hash tag can be large, so lookups of unique values don't wait with them."""
        query: Any = self._query
        may_be_large = query.count_only or (isinstance(query, queries_pb2.QueryRequest) and query.order_by)
        return f"{super().window_key} sorts and counts" if may_be_large else super().window_key

    def _handle_response(self, response: Any, now: float) -> Effect[Result]:
        """A page has no header as a Get's response does, so this builds one to tell the routing who has answered."""
        header = kv_pb2.Header()  # faster than with keywords
        header.partition = self._partition() or 0
        header.topology_epoch = response.topology_epoch
        if response.stale or missing_partitions_of(response):  # then the leader may still be failing
            header.stale = True
        self._context.routing.observe_header(header, self._address, now)
        observe_claims(self._context, self._query, response)
        return Finish(self._parse(response))


def directing_key(context: CallContext, request: AnyPageRequest) -> bytes | None:
    """Returns a key in the partition whose leader can answer the request alone, or None if there is no such leader.

    That is the partition of the request's hash tag, or of the claim on the unique value that it looks up.
    A lookup of several unique values has no partial results, so the leader of the first serves as its gateway.
    """
    if isinstance(request, queries_pb2.QueryRequest):
        return tag_of(request.criteria) or _claim_of(context, request)
    if isinstance(request, kv_pb2.GetByIndexRequest) and (claims := context.claimed_indexes.get(request.index)):
        values = first_whole_values(request, claims.fields)
        if values is not None:
            return _claim_key(claims, values)
    return tagged_key(request)


def _claim_key(claims: kv_pb2.IndexClaims, values: Sequence[bytes | None]) -> bytes:
    """The key that determines the partition of a claim, given the encoded value of each field of the index."""
    if claims.descending:
        values = with_directions(values, claims.descending)
    value = join_fields(values) if len(values) > 1 else values[0] or b""
    return key_of_claim(escaped(claims.name.encode()) + escaped(value))


def _detached(claims: kv_pb2.IndexClaims) -> kv_pb2.IndexClaims:
    """Copies the claims, because a part of a message keeps the whole response in memory."""
    return copy_message(claims)


def _claim_of(context: CallContext, request: queries_pb2.QueryRequest) -> bytes | None:
    """Guesses the key of the query's claim from the unique indexes that have served queries of this prefix."""
    known = context.claimed_paths.get(request.criteria.prefix)
    if not known or request.consistency == kv_pb2.CONSISTENCY_STALE:
        return None
    given = equalities_in(request.criteria.filter)
    for paths, claims in list(known.items()):
        if all(path in given for path in paths):
            try:
                values = [None if given[path] is None else encode_index_value(given[path]) for path in paths]
            except InvalidRequest:  # no index has such a value
                return None
            return _claim_key(claims, values)
    return None


def equalities_in(text: str) -> dict[Path, Any]:
    """The first value with which a filter compares each path. A model's filter has that within an `$or`.

    >>> equalities_in('{"a": 1, "b": {"$gt": 2}, "$or": [{"c": 3}, {"c": 4}, {"d": {"$in": [5]}}]}')
    {('a',): 1, ('c',): 3, ('d',): 5}
    """
    parsed = parse_filter(text or "{}")
    if parsed.equality is not None:
        return {(parsed.equality.field,): parsed.equality.value}
    found: dict[Path, list[Operand]] = {}
    conditions = [parsed.root]
    for each in conditions:
        if isinstance(each, And | Or):
            conditions += each.parts
        elif isinstance(each, OneOf):
            found.setdefault(each.path, []).extend(each.operands)
        elif isinstance(each, Compare) and each.operator is Operator.EQUAL:
            found.setdefault(each.path, []).append(each.operand)
    return {path: operands[0].value for path, operands in found.items() if operands and not operands[0].is_composite}


def _observe_claimed_paths(context: CallContext, criteria: queries_pb2.Criteria, response: Any) -> None:
    """Remembers the unique index that has served a Query. If none has, forgets those that `_claim_of` would guess."""
    known = context.claimed_paths
    if response.HasField("claims"):
        if response.claims in list(known.get(criteria.prefix, {}).values()):
            return
        if len(known) >= CLAIMED_INDEXES_MAX:
            known.clear()
        paths = tuple(map(names_of, response.claims.paths))
        known.setdefault(criteria.prefix, {})[paths] = _detached(response.claims)
    elif indexes := known.get(criteria.prefix):
        given = equalities_in(criteria.filter).keys()
        known[criteria.prefix] = {paths: each for paths, each in list(indexes.items()) if not given >= set(paths)}


def observe_claims(context: CallContext, request: Message, response: Any) -> None:
    """Records whether the index of a query has claims for lookups. Each response and partial result says so."""
    if isinstance(request, kv_pb2.GetByIndexRequest):
        known = context.claimed_indexes
        if response.HasField("claims"):
            if len(known) >= CLAIMED_INDEXES_MAX:
                known.clear()
            known[request.index] = _detached(response.claims)
        elif known:
            known.pop(request.index, None)
    elif isinstance(request, queries_pb2.QueryRequest):
        _observe_claimed_paths(context, request.criteria, response)


def escaped(part: bytes) -> bytes:
    """The name or the value of an index entry as nodes store it (node/state/storage/keyspace.py)."""
    return part.replace(b"\x00", b"\x00\xff") + VALUE_END
