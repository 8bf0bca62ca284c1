"""The decoder of gossip messages: whatever arrives is a valid message or a WireError."""

import json
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.gossip import member

from ringhold.gossip.core.member import COUNT_MAX, GENERATION_MAX, MemberState, MemberUpdate
from ringhold.gossip.core.messages import Ack, Digest, Message, Ping, PingReq, PingReqAck, Push, PushPull, PushPullAck
from ringhold.gossip.core.wire import ROUTES, WireError, decode_answer, decode_request, encode

pytestmark = pytest.mark.long

UPDATES = (MemberUpdate(member("b")), MemberUpdate(member("c", state=MemberState.SUSPECT), "b"))
MESSAGES: tuple[Message, ...] = (
    Ping(member("a"), "b", UPDATES),
    PingReq(member("a"), "b", UPDATES),
    PushPull(member("a"), "", "b", (Digest("b", 1, 2, 3, MemberState.SUSPECT),)),
    Push(member("a"), UPDATES),
    Ack(member("a"), UPDATES),
    PingReqAck(member("a"), True, UPDATES),
    PushPullAck(member("a"), UPDATES, ("b", "c"), "c"),
)
EDGES = [0, 1, 2**30, 2**31, 2**32, 2**53, 2**62, 2**63 - 1, 2**63, 2**64 - 1, 2**64, 2**2000]
values = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.sampled_from(EDGES).flatmap(lambda edge: st.sampled_from([edge - 1, edge, edge + 1, -edge]))
    | st.floats()
    | st.text(max_size=300),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=9), inner, max_size=3),
    max_leaves=5,
)


@st.composite
def altered_messages(draw: st.DrawFn) -> bytes:
    """A message in which one to three fields have been replaced, or a part of its encoding."""
    content = json.loads(encode(draw(st.sampled_from(MESSAGES))))
    for _ in range(draw(st.integers(1, 3))):
        place: Any = content
        while True:
            keys = list(place) if isinstance(place, dict) else list(range(len(place)))
            if not keys:
                break
            key = draw(st.sampled_from(keys))
            if not isinstance(place[key], dict | list) or not draw(st.integers(0, 4)):
                place[key] = draw(values)
                break
            place = place[key]
    body = json.dumps(content).encode()
    start = draw(st.integers(0, len(body)))
    end = start + draw(st.sampled_from([0, 0, 0, 1, 9]))
    return body[:start] + draw(st.binary(max_size=3) if end > start else st.just(b"")) + body[end:]


@given(st.sampled_from(ROUTES), st.binary(max_size=200) | altered_messages())
def test_any_bytes_are_a_valid_message_or_a_wire_error(route: str, body: bytes) -> None:
    """A valid message can be encoded again, and each of its integers can be increased within 64 bits."""
    for decode in (decode_request, decode_answer):
        try:
            message = decode(route, body)
        except WireError:
            continue
        assert decode(route, encode(message)) == message
        for name, value in integers_of(msgspec.to_builtins(message)):
            assert 0 <= value <= (GENERATION_MAX if name == "generation" else COUNT_MAX)


def integers_of(content: Any, name: str = "") -> list[tuple[str, int]]:
    """All integers in nested objects and lists, with the names of their fields."""
    if isinstance(content, dict):
        return [found for key, value in content.items() for found in integers_of(value, key)]
    if isinstance(content, list | tuple):
        return [found for value in content for found in integers_of(value, name)]
    return [(name, content)] if isinstance(content, int) else []
