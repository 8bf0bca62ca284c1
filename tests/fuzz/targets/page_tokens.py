"""The page tokens of index queries, scans and counts."""

import json
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime

import msgspec
from fuzz.choices import Choices
from xxhash import xxh3_64_digest, xxh32_digest

from ringhold import ModelMismatch
from ringhold.api.client._collections.queries.continued_filters import ContinuedFilter
from ringhold.api.client._collections.queries.selections import IndexUse, PlannedSelection
from ringhold.api.client._collections.schema.keys import KeyType
from ringhold.api.client._collections.schema.shards import CollectionKeys
from ringhold.api.client._core import pages
from ringhold.api.errors import InvalidRequest
from ringhold.core.language.documents.json_forms import token_text
from ringhold.core.language.filters.arrangements import Conditions, conditions_in
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes.index_fields import IndexField
from ringhold.core.wire import page_token
from ringhold.core.wire.token_envelopes import MARK, Envelope, envelope_in
from ringhold.node.requests.query.execution.counts import decode_count_position
from ringhold.node.requests.query.leader.indexed_sorts import SortPositions
from ringhold.node.state.statemachine.query_spec import SortIndex, Sorting
from ringhold.node.state.storage.keyspace import Bounds, bounds_after, make_pair, prefix_bounds, split_pair

GROUPS = range(1, 33)
BOUNDS = prefix_bounds(b"a")
CHECKSUM = page_token.query_checksum("index", "prefix", BOUNDS, descending=False)


def check_token_of_client(data: bytes) -> None:
    """Any text is refused with InvalidRequest, and any content with the right checksums is a position."""
    with suppress(InvalidRequest):
        pages.decode_token(data.decode(errors="surrogateescape"))
    body = pages.FORMAT + b"1234" + data
    decoded = pages.decode_token(token_text(body + xxh32_digest(body)))
    assert pages.decode_token(pages.encode_token(*decoded)) == decoded


def check_envelope(data: bytes) -> None:
    """Any arrangement, in an envelope or by itself, gives an order of the same conditions."""
    conditions = conditions_in('{"$or": [{"a": 1}, {"b": {"$all": [1, 2, 3]}}], "c": {"$in": [2, 1]}}')
    arrangements = [data]
    with suppress(InvalidRequest):
        arrangements.append(envelope_in(MARK + data).arrangement or b"")
    assert {Conditions(conditions.arranged(each)).key for each in arrangements} == {conditions.key}


@dataclass
class Order:
    a: int
    b: datetime | None = None


def check_translation(choices: Choices) -> None:
    """Whatever an envelope says about the indexes of a collection's first page, the filter keeps its meaning."""
    given = {"$and": [{"a": {"$in": [1, 2]}}, {"b": {"$ne": None}}]}
    use = [[[["a", "b"], ['{"a":1}']], [["b"], []]], [1], False, False, "b", ["a"], ["a"]]
    try:
        translation = msgspec.msgpack.encode([choices.octets(), json.loads(choices.json_text({"use": use}))["use"]])
    except ValueError, OverflowError, RecursionError, LookupError, TypeError:  # no JSON, or none that msgpack has
        translation = choices.rest()
    token = pages.encode_token(b"1234", Envelope(b"t", translation=translation).encode(), None)
    with suppress(InvalidRequest, ModelMismatch):
        continued = ContinuedFilter(model=Order, given=given, token=token)
        keys = CollectionKeys(model=Order, prefix=b"o/", key_type=KeyType(bytes))
        selection = PlannedSelection(keys=keys, given=continued.given)
        sent = parse_filter(selection.translated_for(continued.first_use or IndexUse()).criteria()["filter"])
        assert [sent.matches(b'{"a":%d,"b":"2026-01-31T12:00:00Z"}' % a) for a in (1, 2, 3)] == [True, True, False]


def check_position_of_sort(position: bytes) -> None:
    """Any position translates to a range of an index, in any direction."""
    sorting = Sorting((IndexField.parse("a"), IndexField.parse("b")), frozenset({1}), descending=True, examined_max=1)
    for fields, descending in ((1, ()), (2, (0,)), (2, (1,))):
        positions = SortPositions(sorting, SortIndex(b"", fields, fields, frozenset(descending)))
        start, end = positions.entries_within(Bounds(position, position))
        assert not end or start <= end


def check(data: bytes) -> None:
    """A token is refused with InvalidRequest, or the next page stays within the bounds of the query."""
    check_token_of_client(data)
    check_envelope(data)
    check_translation(Choices(data))
    check_position_of_sort(data)
    choices = Choices(data)
    if choices.byte() % 4 == 3:
        token = choices.rest()
    else:
        pair = make_pair(choices.octets(), choices.octets()) if choices.byte() % 2 else choices.octets()
        body = bytes([choices.pick((page_token.FORMAT, 0, 2))]) + choices.pick((CHECKSUM, bytes(8))) + pair
        token = body + xxh3_64_digest(body)
    try:
        last = page_token.decode_position(token, CHECKSUM)
    except InvalidRequest:
        return
    assert last
    with suppress(InvalidRequest):
        split_pair(page_token.decode(token, CHECKSUM))
    with suppress(InvalidRequest):
        assert decode_count_position(last, GROUPS)[0]
    for descending in (False, True):
        after = bounds_after(BOUNDS, last, descending=descending)
        assert after.start >= BOUNDS.start
        assert after.end <= BOUNDS.end
