"""A filter, on the next line an order, and then the fields of an index. The whole is also a token and a pair."""

import json
from contextlib import suppress
from itertools import chain

from ringhold.api.errors import InvalidRequest
from ringhold.api.proto.ringhold.v1.queries_pb2 import QueryRequest
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes.field_values import NotIndexable
from ringhold.core.language.indexes.index_definitions import SIGNED_RULES, IndexDefinition
from ringhold.core.language.indexes.index_values import join_fields
from ringhold.core.language.indexes.sort_values import sort_values
from ringhold.core.language.slicing import finished
from ringhold.core.wire import page_token
from ringhold.core.wire.coalesced_pages import coalesced_request, lookup_of
from ringhold.core.wire.positions import QueryCursor, position_in
from ringhold.node.requests.gateway.bulk.delete_matches import MatchesPage
from ringhold.node.requests.query.execution.counts import Begun
from ringhold.node.requests.query.execution.key_walk import WalkPosition
from ringhold.node.requests.query.execution.mirrored_pairs import mirrored_edge, stored_edge
from ringhold.node.requests.query.leader.rivals import Ranges, Rival, RivalIndex, RivalSearch
from ringhold.node.requests.query.planning.field_bounds import Scope
from ringhold.node.requests.query.planning.index_advice import Unserved, advice_on, needs_index
from ringhold.node.requests.query.planning.index_choice import access_to, parse_order
from ringhold.node.state.reading.united_indexes import BranchOrder
from ringhold.node.state.statemachine.query_spec import IndexBranch
from ringhold.node.state.storage.keyspace import leading_fields, make_pair


def check_joined(text: str) -> None:
    """What is taken for an equality means the same to the parser, alone and joined."""
    if (member := lookup_of(QueryRequest(criteria={"filter": text}), None)) is not None:
        record = json.dumps({member.field: member.value}, default=str)
        with suppress(InvalidRequest):
            general = parse_filter(" " + text)
            assert (general.text, general.root) == (parse_filter(text).text, parse_filter(text).root)
            assert parse_filter(coalesced_request([member], 100).criteria.filter).matches(record.encode())


def check_position(position: bytes) -> None:
    """Whatever a token holds, it divides the entries of a branch where it divides their pairs."""
    for is_compound, rest in (
        (False, make_pair(b"a\0", b"k")),
        (True, make_pair(join_fields([b"a\0", None]), b"k")[1:]),
    ):
        order = BranchOrder(IndexBranch("i", [], is_compound), b"\x02", 1)
        assert (rest >= order.rest_at(position)) == (order.pair_of(rest) >= position)


def check_rivals(rivals: list[Rival]) -> None:
    """A leader reads the ranges of a rival in their order, and those of an `$or` only if each branch has some."""
    for rival in rivals:
        if isinstance(rival, Ranges):
            edges = list(chain.from_iterable(rival.ranges))
            assert edges == sorted(edges)
            continue
        assert all(rival)
        for branch in rival:
            check_rivals(branch)


def check(data: bytes) -> None:
    """What is valid has ascending ranges, or an error that says what to create."""
    for kind in (QueryCursor, WalkPosition, MatchesPage, Begun):
        with suppress(InvalidRequest):
            position_in(page_token.encode(data, bytes(8)), bytes(8), kind)
    assert data.startswith(leading_fields(data, 2))
    check_position(data)
    assert stored_edge(mirrored_edge(data)) == data
    with suppress(InvalidRequest):
        stored_edge(data)
    wanted, order_line, *fields = (data.decode(errors="replace") + "\n").split("\n")
    check_joined(wanted)
    try:
        parsed = parse_filter(wanted)
        order = parse_order(order_line.split())
        definition = IndexDefinition.parse("i", b"", filter(None, fields), rules=SIGNED_RULES)
    except InvalidRequest:
        return
    root = Scope().within(parsed.root)
    indexes = [RivalIndex(1, definition, single) for single in ((), range(len(definition.fields)))]
    check_rivals(finished(RivalSearch(indexes).of_filter(parsed.root, None)))
    unserved = Unserved(parsed, order, data, [definition])
    assert finished(needs_index(unserved)).reason == "INDEX_NEEDED"
    if order.fields:
        with suppress(NotIndexable):
            finished(sort_values(order.fields, order.inverted).of(wanted.encode(), descending=order.descending))
    if (access := finished(access_to(definition, root, order))) is not None:
        edges = list(chain.from_iterable(access.ranges()))
        assert edges == sorted(edges)
        advice_on(access, root)
