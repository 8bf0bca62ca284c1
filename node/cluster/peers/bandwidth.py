"""Tests whether this node can send at a given rate, by sending padding. Ordinary traffic shows only a lower bound."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from itertools import cycle, islice
from math import ceil

from ringhold.api.errors import Reason
from ringhold.api.limits import KIB, too_large
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request

from .exchange import Exchange, RequestLost, RequestNotSent

TEST_S = 2.0
"""The length of a test. A shorter one takes a paused process for a slow link, and a shaper's burst for a fast one."""

PADDING_BYTES = 64 * KIB
REQUESTS_IN_FLIGHT = 12
"""Other requests wait behind these: 0.6 s at the minimum bandwidth. With fewer, round trips limit the rate."""


def serve_padding(request: Request) -> Reply:
    """Acknowledge the padding of a peer's bandwidth test. Raises InvalidRequest if it is too large."""
    if (size := len(request.padding)) > PADDING_BYTES:
        raise too_large(Reason.MESSAGE_TOO_LARGE, "the padding", size, PADDING_BYTES)
    return Reply()


async def can_send(exchange: Exchange, peers: Sequence[str], bytes_per_s: float, timeout_factor: float) -> bool:
    """Whether the peers together receive this rate, beside all other traffic. Takes at most `TEST_S`."""
    missing = ceil(bytes_per_s * TEST_S / PADDING_BYTES)

    async def send_to(peer: str) -> None:
        nonlocal missing
        with suppress(RequestNotSent, RequestLost):  # the other peers may make up for it
            while missing > 0:
                await exchange.request(peer, Request(padding=bytes(PADDING_BYTES)), TEST_S)
                missing -= 1

    with suppress(TimeoutError):
        async with asyncio.timeout(TEST_S), asyncio.TaskGroup() as senders:
            for peer in islice(cycle(peers), ceil(REQUESTS_IN_FLIGHT * timeout_factor)):
                senders.create_task(send_to(peer))
    return missing <= 0
