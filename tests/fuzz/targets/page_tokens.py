"""The page tokens of index queries, scans and counts."""

from contextlib import suppress

from fuzz.choices import Choices
from xxhash import xxh3_64_digest, xxh32_digest

from ringhold.api.client._core import pages
from ringhold.api.errors import InvalidRequest
from ringhold.core.language.documents.json_forms import token_text
from ringhold.core.language.filters.arrangements import Conditions, conditions_in
from ringhold.core.language.indexes.index_fields import IndexField
from ringhold.core.wire import page_token
from ringhold.core.wire.token_envelopes import MARK, envelope_in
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
