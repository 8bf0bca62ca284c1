"""Encodes messages as JSON, and decodes them strictly: a body that does not match its type raises WireError.

The types in `messages`, `member` and ring/node.py have all limits. Unknown keys are ignored, so that later versions can
add some. See docs/internals/network.md, "Gossip on the wire".
"""

from collections.abc import Mapping

import msgspec

from .member import MemberState
from .messages import Ack, Answer, Message, Ping, PingReq, PingReqAck, Push, PushPull, PushPullAck, Request

_MESSAGES: Mapping[str, tuple[type[Request], type[Answer]]] = {
    "ping": (Ping, Ack),
    "ping-req": (PingReq, PingReqAck),
    "push-pull": (PushPull, PushPullAck),
    "push": (Push, Ack),
}
_ROUTES = {request: route for route, (request, _) in _MESSAGES.items()}

ROUTES = tuple(_MESSAGES)
"""The names of all routes, below the path prefix."""

_REPORTED = (MemberState.SUSPECT, MemberState.DEAD)


class WireError(ValueError):
    """A body does not match its type. It was rejected as a whole."""


def route_of(request: Request) -> str:
    return _ROUTES[type(request)]


def encode(content: object) -> bytes:
    """Encodes a message, or another dataclass."""
    return msgspec.json.encode(content)


def decode[Kind](body: bytes, kind: type[Kind]) -> Kind:
    """The inverse of `encode`. Raises WireError."""
    try:
        return msgspec.json.decode(body, type=kind)
    except (msgspec.DecodeError, RecursionError) as error:
        raise WireError(str(error)) from error


def decode_request(route: str, body: bytes) -> Request:
    """Decodes a request to `route`. Raises WireError."""
    if route not in _MESSAGES:
        raise WireError(f"there is no route {route!r}")
    return _decode_message(body, _MESSAGES[route][0])


def decode_answer(route: str, body: bytes) -> Answer:
    """Decodes the answer to a request to `route`. Raises WireError."""
    return _decode_message(body, _MESSAGES[route][1])


def _decode_message[MessageKind: Message](body: bytes, kind: type[MessageKind]) -> MessageKind:
    message = decode(body, kind)
    if message.sender.state in _REPORTED or message.sender.incarnation == 0:
        raise WireError("a sender must be ALIVE or LEFT, and its incarnation must be 1 or more")
    for update in () if isinstance(message, PushPull) else message.updates:
        if bool(update.reported_by) != (update.member.state in _REPORTED):
            raise WireError("'reported_by' must be set for a SUSPECT or DEAD member, and empty for others")
    return message
