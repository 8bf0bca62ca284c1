"""Selections, chosen fields and deletions by a query, from clients and other nodes, and their page tokens."""

import asyncio
from contextlib import suppress
from datetime import date
from itertools import chain
from operator import add

import msgspec
from fuzz.choices import Choices
from support.client_core import set_request
from support.small_cluster import SmallCluster, small_cluster
from support.virtual_time import virtual_time

from ringhold.api.errors import InvalidRequest, RingholdError
from ringhold.api.limits import Limits
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import QueryRequest, Request, Rivals
from ringhold.api.proto.ringhold.v1 import kv_pb2, queries_pb2
from ringhold.core.language.indexes.index_definitions import SIGNED_RULES, IndexDefinition
from ringhold.core.language.indexes.index_values import encode_index_value
from ringhold.core.language.indexes.selections import selects_whole_index
from ringhold.core.language.slicing import finished
from ringhold.core.wire import page_token
from ringhold.core.wire.hash_tags import home_key_of
from ringhold.node.requests.query.planning.selection_ranges import equal_values, selected_ranges
from ringhold.node.requests.transactions.plans import group_of_key
from ringhold.node.state.reading.projection import chosen_by, project_row
from ringhold.node.state.statemachine.encoding import StoredRecord, decode_row
from ringhold.node.state.statemachine.operations import NOTE, Command, encode_operation

VALUES = (b"", b"v", b"1", b"1\x00", b"-1e999", b"true", b"2026-01-31", b"\xf8", b"\xfb", b"\xff", b"\xfdv\x00")
TYPED = tuple(map(encode_index_value, (1, 2, True, ("v",), ("v", None, 1), 1e23, date.min, date.max)))
FIELDS = ("a", "b.c", "n:number", "d:date", "t:datetime", "u:uuid", "z:datetime:zone=+05:30")
PATHS = ("a", "b", "b.c", "b.c.d", "e.f", "", ".")
DOCUMENT = {"a": 1.5, "b": {"c": {"d": None}, "g": "text"}, "e": [{"f": 1}]}
KEPT = b"other"


def any_value(choices: Choices) -> bytes:
    return choices.pick((*VALUES, *TYPED)) if choices.byte() % 4 < 3 else choices.octets()


def select(choices: Choices, selecting: kv_pb2.GetByIndexRequest | kv_pb2.IndexFilter) -> None:
    selecting.index, selecting.infer_types = choices.pick("ij"), bool(choices.byte() % 2)
    selecting.floats.extend([1e23, float("nan")])
    if choices.byte() % 4 == 3:
        selecting.equals = any_value(choices)
        return
    selecting.select.SetInParent()
    for _ in range(choices.byte() % 4):
        field = selecting.select.fields.add()
        match choices.byte() % 4:
            case 0 | 1:
                for _ in range(choices.byte() % 4):
                    field.any_of.values.add(value=any_value(choices) if choices.byte() % 8 < 7 else None)
            case 2:
                field.prefix = any_value(choices)
            case _:
                start, end = (any_value(choices) if choices.byte() % 2 else None for _ in range(2))
                field.range.CopyFrom(kv_pb2.Range(start=start, end=end))


def check_selection(choices: Choices) -> None:
    """Ranges are in order and do not overlap, or a match would be found twice."""
    query, fields = (
        kv_pb2.GetByIndexRequest(),
        dict.fromkeys(choices.pick(FIELDS) for _ in range(choices.byte() % 3 + 1)),
    )
    select(choices, query)
    for signs in ("+++", "-+-", "+--"):
        check_ranges(query, IndexDefinition.parse("i", b"", map(add, signs, fields), rules=SIGNED_RULES))


def check_ranges(query: kv_pb2.GetByIndexRequest, definition: IndexDefinition) -> None:
    with suppress(InvalidRequest):
        edges = list(chain.from_iterable(selected_ranges(query, definition, Limits())))
        closed = edges if edges[-1:] != [b""] else edges[:-1]
        assert closed == sorted(closed)
        if query.HasField("equals"):
            stored = equal_values(query.equals, definition, Limits(), infers=query.infer_types, floats=query.floats)
            assert len(stored) == len(edges) // 2


def check_projection(choices: Choices) -> None:
    """Any value becomes a JSON object, which a second cut leaves as it is."""
    chosen = chosen_by(choices.pick(PATHS) for _ in range(choices.byte() % 4))
    row = finished(project_row(StoredRecord(choices.json_text(DOCUMENT), 1, 1).encode(), chosen))
    assert decode_row(row).value.startswith(b"{")
    assert finished(project_row(row, chosen)) == row


async def ask_as_client(choices: Choices, cluster: SmallCluster) -> None:
    gateway, query = cluster.nodes["a"].gateway, choices.message(kv_pb2.GetByIndexRequest)
    select(choices, query)
    for _ in range(choices.byte() % 3):
        select(choices, query.where.add())
    query.fields.extend(choices.pick(PATHS) for _ in range(choices.byte() % 3))
    query.hash_tag = choices.pick((query.hash_tag, b"t"))
    with suppress(RingholdError):
        if token := (await gateway.get_by_index(query, cluster.deadline)).next_page_token:
            query.page_token = page_token.encode(choices.octets(), token[1 : page_token.HEADER_BYTES])
            await gateway.get_by_index(query, cluster.deadline)
    deletion = kv_pb2.DeleteMatchesRequest(query=query, key_prefix=b"{", whole_index=selects_whole_index(query))
    with suppress(RingholdError):
        if token := (await gateway.delete_matches(deletion, cluster.deadline)).next_page_token:
            keys = [[choices.number(64), choices.pick((b"{t}1", KEPT, b""))] for _ in range(choices.byte() % 3)]
            position = choices.pick((msgspec.msgpack.encode([choices.octets(), keys, choices.octets()]), b"\x93"))
            forged = page_token.encode(position, token[1 : page_token.HEADER_BYTES])
            deletion.page_token = choices.pick((token, forged))
            await gateway.delete_matches(deletion, cluster.deadline)
    await patch_with_any_token(choices, cluster)
    await patch_any_first(choices, cluster)


async def patch_any_first(choices: Choices, cluster: SmallCluster) -> None:
    """A node may have stored any note under the id of the request, which is then also resolved."""
    gateway = cluster.nodes["a"].gateway
    request = queries_pb2.PatchFirstRequest(criteria={"filter": "{}", "allow_scan": True}, edits={"merge": b'{"a":2}'})
    request.MergeFrom(choices.message(queries_pb2.PatchFirstRequest))
    request.criteria.prefix = b"{"
    request.request_id = b"first"
    home_key = home_key_of(request.criteria)
    home = group_of_key(home_key, gateway._topology().partitions)
    request.anchor = max(1, (await gateway.router.read(home, (), cluster.deadline)).log_time_ms)
    if choices.byte() % 2:
        choice = [choices.pick((KEPT, b"")), choices.number(64), bytes(16), choices.number(64)]
        note = choices.pick((msgspec.msgpack.encode([choices.octets(), choice]), choices.octets()))
        command = Command(request.request_id, request.anchor, encode_operation(NOTE, home_key, note), 1, owner=b"")
        await gateway.router.propose(home, command, cluster.deadline)
    with suppress(RingholdError):
        await gateway.patch_first(request, cluster.deadline)
    with suppress(RingholdError):
        resolve = kv_pb2.ResolveRequest(request_id=request.request_id, anchor=request.anchor, key=home_key)
        await gateway.resolve(resolve, cluster.deadline)
    assert b'"a":1.5' in (await gateway.get(kv_pb2.GetRequest(key=KEPT), cluster.deadline)).value


async def patch_with_any_token(choices: Choices, cluster: SmallCluster) -> None:
    gateway, criteria = cluster.nodes["a"].gateway, {"prefix": b"{", "allow_scan": True}
    request = queries_pb2.PatchMatchesRequest(criteria=criteria, edits={"merge": b'{"a":2}'})
    checksum = (await gateway.patch_matches(request, cluster.deadline)).next_page_token[1 : page_token.HEADER_BYTES]
    keys = [[choices.number(64), choices.pick((b"{t}1", KEPT, b""))] for _ in range(choices.byte() % 3)]
    following = [
        choices.number(64),
        choices.number(8),
        choices.pick((b"", b"{t", choices.octets())),
        choices.byte() > 99,
    ]
    turn = [bytes(16), choices.number(64)]
    page = [[choices.octets(), keys, b""], choices.pick((following, None)), choices.pick((turn, None))]
    request.page_token = page_token.encode(choices.pick((msgspec.msgpack.encode(page), choices.octets())), checksum)
    with suppress(RingholdError):
        await gateway.patch_matches(request, cluster.deadline)
    deletion = queries_pb2.DeleteByCriteriaRequest(criteria={**criteria, "filter": "{}"})
    checksum = (await gateway.delete_by_criteria(deletion, cluster.deadline)).next_page_token[
        1 : page_token.HEADER_BYTES
    ]
    deletion.page_token = page_token.encode(msgspec.msgpack.encode(page[:2]), checksum)
    with suppress(RingholdError):
        await gateway.delete_by_criteria(deletion, cluster.deadline)
    assert b'"a":1.5' in (await gateway.get(kv_pb2.GetRequest(key=KEPT), cluster.deadline)).value


async def ask_as_node(choices: Choices, cluster: SmallCluster) -> None:
    query = QueryRequest(groups=cluster.nodes["a"].groups.led_groups, index="i", limit=3, bytes_max=999)
    query.MergeFrom(choices.message(QueryRequest))
    for ranges in (query.ranges, query.where):
        for _ in range(choices.byte() % 3):
            ranges.add(start=any_value(choices), end=any_value(choices), alternatives=[b"j"] * (choices.byte() % 3))
    query.fields.extend(choices.pick(PATHS) for _ in range(choices.byte() % 3))
    if choices.byte() % 2:
        query.filter = '{"a":1.5,"b.g":"text"}'
        query.rivals.MergeFrom(Rivals(indexes=[1, choices.number(64)], groups=1))
        query.rivals.MergeFrom(choices.message(Rivals))
    answer = asyncio.get_running_loop().create_future()
    cluster.nodes["a"].service.serve(Request(query=query, timeout_ms=100), answer.set_result)
    await asyncio.wait_for(answer, 5)


@virtual_time
async def check_requests(choices: Choices) -> None:
    async with small_cluster("a", is_checked=False) as cluster:
        indexes, value = {"i": [*VALUES, *TYPED], "j": "v"}, msgspec.json.encode(DOCUMENT)
        await cluster.store(*(set_request(key, value, indexes) for key in (b"{t}1", b"{u}2", KEPT)))
        await choices.pick((ask_as_client, ask_as_node))(choices, cluster)
        await cluster.nodes["a"].gateway.get(kv_pb2.GetRequest(key=KEPT), cluster.deadline)


def check(data: bytes) -> None:
    """Each request has an answer or an error of api/errors.py, and no token deletes a key outside of its prefix."""
    choices = Choices(data)
    choices.pick((check_requests, check_selection, check_projection))(choices)
