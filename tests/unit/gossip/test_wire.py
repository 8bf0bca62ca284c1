"""The encoding of gossip messages, and the rejection of everything else."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.gossip import member

from ringhold.gossip.config import BODY_BYTES_MAX, DIGESTS_MAX, UPDATES_MAX
from ringhold.gossip.core.member import COUNT_MAX, GENERATION_MAX, Member, MemberState, MemberUpdate
from ringhold.gossip.core.messages import (
    Ack,
    Digest,
    Message,
    Ping,
    PingReq,
    PingReqAck,
    Push,
    PushPull,
    PushPullAck,
    Request,
)
from ringhold.gossip.core.wire import (
    ROUTES,
    WireError,
    decode_answer,
    decode_request,
    encode,
    route_of,
)
from ringhold.ring.node import WEIGHT_MAX

UPDATES = (MemberUpdate(member("b")), MemberUpdate(member("c", state=MemberState.DEAD, zone="Zurich West"), "b"))
DIGEST = Digest("b", 1, 2, 3, MemberState.SUSPECT)
REQUESTS: list[Request] = [
    Ping(member("a"), "b", UPDATES),
    PingReq(member("a"), "b", UPDATES),
    PushPull(member("a"), "", "b", (DIGEST,)),
    Push(member("a", state=MemberState.LEFT), UPDATES),
]
ANSWERS: list[tuple[str, Any]] = [
    ("ping", Ack(member("a"), UPDATES)),
    ("push", Ack(member("a"))),
    ("ping-req", PingReqAck(member("a"), True, UPDATES)),
    ("push-pull", PushPullAck(member("a"), UPDATES, ("b", "c"), "c")),
]


def largest() -> Member:
    """A member whose fields have their maximum sizes, in characters that JSON escapes if the field allows them."""
    return member(
        '"' * 64,
        generation=GENERATION_MAX,
        nonce=COUNT_MAX,
        incarnation=COUNT_MAX,
        state=MemberState.SUSPECT,
        name='"' * 128,
        grpc_address="h" * 256 + ":65535",
        http_address="h" * 256 + ":65535",
        host='"' * 255,
        zone='"' * 128,
        weight=WEIGHT_MAX,
        topology_epoch=COUNT_MAX,
    )


def test_requests_are_decoded_as_they_were_encoded() -> None:
    """On the route of each request."""
    for request_ in REQUESTS:
        assert decode_request(route_of(request_), encode(request_)) == request_


def test_answers_are_decoded_as_they_were_encoded() -> None:
    """By the route of the request."""
    for route, answer in ANSWERS:
        assert decode_answer(route, encode(answer)) == answer


def test_unknown_keys_are_ignored() -> None:
    """A later version may add some."""
    fields = json.loads(encode(REQUESTS[0]))
    fields["new"] = fields["sender"]["node"]["new"] = fields["updates"][0]["new"] = {"x": [1]}
    assert decode_request("ping", json.dumps(fields).encode()) == REQUESTS[0]


def test_the_largest_messages_fit() -> None:
    """A message with the maximum number of items of the maximum size does not exceed the limit of a body."""
    messages: list[Message] = [
        Push(member("a"), (MemberUpdate(largest(), '"' * 64),) * UPDATES_MAX),
        PushPull(
            member("a"), "", "", (Digest('"' * 64, GENERATION_MAX, COUNT_MAX, COUNT_MAX, MemberState.DEAD),) * 500
        ),
        PushPullAck(member("a"), (MemberUpdate(largest(), "b"),) * UPDATES_MAX, ('"' * 64,) * DIGESTS_MAX, "b"),
    ]
    for message in messages:
        assert len(encode(message)) <= BODY_BYTES_MAX


def with_changed_field(path: list[Any], value: Any, message: Message = REQUESTS[0]) -> bytes:
    """Returns the body of a message with one field replaced. If the value is `...`, the field is removed."""
    fields = json.loads(encode(message))
    place = fields
    for step in path[:-1]:
        place = place[step]
    if value is ...:
        del place[path[-1]]
    else:
        place[path[-1]] = value
    return json.dumps(fields).encode()


def test_invalid_fields_are_refused() -> None:
    """Wrong types, missing fields, values over their limit, and contradictions."""
    node = ["sender", "node"]
    changes: list[tuple[list[Any], Any]] = [
        (["sender"], ...),
        (["sender"], []),
        (["sender", "state"], MemberState.DEAD),
        (["sender", "state"], 4),
        (["sender", "state"], "ALIVE"),
        (["sender", "incarnation"], 0),
        (["sender", "incarnation"], True),
        (["sender", "incarnation"], -1),
        (["sender", "generation"], 1.0),
        (["sender", "generation"], GENERATION_MAX + 1),
        (["sender", "incarnation"], COUNT_MAX + 1),
        (["sender", "topology_epoch"], COUNT_MAX + 1),
        (["updates", 0, "member", "generation"], 2**63 - 1),
        (["sender", "nonce"], "1"),
        (node, ...),
        ([*node, "id"], ""),
        ([*node, "id"], "x" * 65),
        ([*node, "name"], ""),
        ([*node, "name"], "x" * 129),
        ([*node, "name"], "two\nlines"),
        ([*node, "name"], "line\n"),
        ([*node, "name"], "é"),
        ([*node, "name"], "\ud800"),
        ([*node, "host"], "x" * 256),
        ([*node, "zone"], "x" * 129),
        ([*node, "zone"], None),
        ([*node, "weight"], 0),
        ([*node, "weight"], WEIGHT_MAX + 1),
        ([*node, "weight"], None),
        ([*node, "http_address"], "no-port"),
        ([*node, "http_address"], ":1"),
        ([*node, "http_address"], "user@host:1"),
        ([*node, "http_address"], "host/path:1"),
        ([*node, "http_address"], "host:65536"),
        ([*node, "http_address"], "host:0"),
        ([*node, "http_address"], "host:1\n"),
        ([*node, "http_address"], "h" * 261 + ":1"),
        ([*node, "grpc_address"], "host:²"),
        (["target"], ""),
        (["target"], 7),
        (["updates"], None),
        (["updates"], {}),
        (["updates"], [7]),
        (["updates"], [None]),
        (["updates", 0, "reported_by"], "b"),
        (["updates", 1, "reported_by"], ""),
        (["updates", 1, "reported_by"], "x" * 65),
        (["updates", 1, "member"], None),
    ]
    for path, value in changes:
        with pytest.raises(WireError):
            decode_request("ping", with_changed_field(path, value))


def test_the_number_of_items_is_limited() -> None:
    """A message with one item too many is refused."""
    update = json.loads(encode(REQUESTS[0]))["updates"][0]
    digest = json.loads(encode(REQUESTS[2]))["digests"][0]
    with pytest.raises(WireError, match=r"length <= 100 - at `\$.updates`"):
        decode_request("push", with_changed_field(["updates"], [update] * (UPDATES_MAX + 1), REQUESTS[3]))
    with pytest.raises(WireError, match=r"length <= 500 - at `\$.digests`"):
        decode_request("push-pull", with_changed_field(["digests"], [digest] * (DIGESTS_MAX + 1), REQUESTS[2]))
    with pytest.raises(WireError, match=r"length <= 500 - at `\$.wanted`"):
        decode_answer("push-pull", with_changed_field(["wanted"], ["b"] * (DIGESTS_MAX + 1), ANSWERS[3][1]))


GARBAGE = [
    b"",
    b"\xff\xfe",
    b"null",
    b"[]",
    b"NaN",
    b"{",
    b"[" * 200_000,
    b'{"sender":' * 20_000,
    b"9" * 10_000,
    b'{"sender":{}}',
    b" " * (BODY_BYTES_MAX + 1),
]


def test_garbage_is_refused_on_every_route() -> None:
    """The error is always a WireError."""
    for body in GARBAGE:
        for route in ROUTES:
            with pytest.raises(WireError):
                decode_request(route, body)
            with pytest.raises(WireError):
                decode_answer(route, body)


@pytest.mark.long
@given(st.sampled_from(ROUTES), st.recursive(st.none() | st.booleans() | st.floats() | st.text(), st.lists), st.text())
def test_any_json_is_refused_with_a_wire_error(route: str, value: object, key: str) -> None:
    """No JSON causes another error."""
    for body in (value, {key: value}, {"sender": value, "updates": value}):
        with pytest.raises(WireError):
            decode_request(route, json.dumps(body).encode())


def test_an_unknown_route_is_refused() -> None:
    """Only four routes exist."""
    with pytest.raises(WireError, match="no route"):
        decode_request("nonsense", encode(REQUESTS[0]))
