"""Strangers that connect to nodes, and send what no client sends: `python -m chaos.strangers ADDRESS ...`.

They run until the time is over, as fast as the machine allows, and print how often they did what.
"""

import argparse
import asyncio
import logging
import random
import socket
import ssl
import struct
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import TypeAlias

from support.http2 import END_HEADERS, HEADERS, PREFACE, SETTINGS, HttpConnection, literal

from ringhold.gossip.http import NAME_HEADER, PATH_PREFIX

STRANGERS = 96
CONNECT_TIMEOUT_S = 5.0
ANSWER_TIMEOUT_S = 0.2
IDLE_S = 3.0
HUGE_BYTES = 2 << 20
RESET = struct.pack("ii", 1, 0)
"""For SO_LINGER: the connection is reset, not closed."""

Attack: TypeAlias = Callable[[asyncio.StreamReader, asyncio.StreamWriter, random.Random], Awaitable[None]]


async def read_answer(reader: asyncio.StreamReader, timeout_s: float = ANSWER_TIMEOUT_S) -> None:
    """Read until the node closes the connection, or until the time is over."""
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            while await reader.read(1 << 16):
                """Ignored."""


async def send_noise(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, rng: random.Random) -> None:
    """Random bytes."""
    writer.write(rng.randbytes(rng.randint(1, 10_000)))
    await read_answer(reader)


async def send_nothing(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, rng: random.Random) -> None:
    """A connection without a request."""
    await read_answer(reader, rng.uniform(0, IDLE_S))


async def send_slowly(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, rng: random.Random) -> None:
    """A valid beginning, one byte after the other."""
    request = rng.choice([PREFACE, f"POST {PATH_PREFIX}ping HTTP/1.1\r\nHost: node\r\n".encode()])
    for byte in request:
        if writer.is_closing():
            return
        writer.write(bytes((byte,)))
        await read_answer(reader, IDLE_S / len(request))


async def send_huge_headers(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, rng: random.Random) -> None:
    """One header that never ends, or very many."""
    line = b"X-%d: %s\r\n" % (rng.randrange(100), b"a" * rng.choice([1, 100, HUGE_BYTES]))
    writer.write(b"GET /health/live HTTP/1.1\r\nHost: node\r\n" + line * (HUGE_BYTES // len(line) + 1))
    await read_answer(reader)


async def send_frames(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, rng: random.Random) -> None:
    """HTTP/2 with a valid beginning, then huge headers or random frames."""
    connection = HttpConnection(reader, writer)
    connection.send_bytes(PREFACE)
    connection.send(SETTINGS)
    for stream in range(1, 2 * rng.randint(1, 200), 2):
        if writer.is_closing():
            return
        if rng.random() < 0.5:
            connection.send(HEADERS, literal("x", "a" * 100) * 100, flags=END_HEADERS, stream=stream)
        else:
            connection.send(rng.randrange(12), rng.randbytes(100), flags=rng.randrange(256), stream=rng.randrange(9))
    await read_answer(reader)


async def send_gossip(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, rng: random.Random) -> None:
    """Gossip without a signature, with random or deeply nested bodies."""
    body = rng.choice([rng.randbytes(1000), b"[" * 100_000, b'{"sender": {}, "updates": [null]}', b""])
    route = rng.choice(["ping", "push", "probe", "join", "sync", "raft"])
    head = f"POST {PATH_PREFIX}{route} HTTP/1.1\r\nHost: node\r\n{NAME_HEADER}: ringhold\r\n"
    writer.write(f"{head}Content-Length: {len(body) + rng.choice([0, 0, 1, 1 << 62])}\r\n\r\n".encode() + body)
    await read_answer(reader)


async def send_tls(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, rng: random.Random) -> None:
    """The head of a TLS handshake, then random bytes."""
    size = rng.randint(1, 16_000)
    writer.write(b"\x16\x03\x01" + size.to_bytes(2, "big") + b"\x01" + rng.randbytes(size // rng.choice([1, 2])))
    await read_answer(reader)


async def read_nothing(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, rng: random.Random) -> None:
    """Many valid requests, whose answers are never read."""
    writer.write(b"GET /metrics HTTP/1.1\r\nHost: node\r\n\r\n" * 50)
    with suppress(TimeoutError):
        async with asyncio.timeout(rng.uniform(0, IDLE_S)):
            await writer.wait_closed()


ATTACKS: Mapping[str, Attack] = {
    "random bytes": send_noise,
    "nothing": send_nothing,
    "slow": send_slowly,
    "huge headers": send_huge_headers,
    "HTTP/2 frames": send_frames,
    "gossip": send_gossip,
    "TLS": send_tls,
    "unread answers": read_nothing,
}


def careless_tls() -> ssl.SSLContext:
    """The TLS of a client that accepts any certificate and has none."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2", "http/1.1"])
    return context


async def attack(address: str, name: str, rng: random.Random, tls: ssl.SSLContext | None) -> str:
    """Run one connection, with or without TLS. Returns how it ended."""
    host, _, port = address.rpartition(":")
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            reader, writer = await asyncio.open_connection(host, int(port), ssl=rng.choice([None, tls]))
    except OSError, TimeoutError:
        return "not connected"
    if rng.random() < 0.5:
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
    try:
        await ATTACKS[name](reader, writer, rng)
    except ConnectionError:
        return f"{name}, reset by the node"
    finally:
        writer.transport.abort()
    return name


async def run(addresses: Sequence[str], seconds: float, seed: int, tls: ssl.SSLContext | None) -> Counter[str]:
    """Run all strangers. Returns the number of connections by their end."""
    ends: Counter[str] = Counter()
    deadline = time.monotonic() + seconds

    async def run_one(rng: random.Random) -> None:
        while time.monotonic() < deadline:
            ends[await attack(rng.choice(addresses), rng.choice(list(ATTACKS)), rng, tls)] += 1

    async with asyncio.TaskGroup() as group:
        for number in range(STRANGERS):
            group.create_task(run_one(random.Random(seed * STRANGERS + number)))
    return ends


def main() -> int:
    parser = argparse.ArgumentParser(prog="chaos.strangers", description=__doc__)
    parser.add_argument("addresses", nargs="+", metavar="ADDRESS", help="host:port of gRPC and HTTP servers")
    parser.add_argument("--seconds", type=float, default=15.0, help="(default: %(default)s)")
    parser.add_argument("--seed", type=int, default=0, help="(default: %(default)s)")
    parser.add_argument("--tls", action="store_true", help="make a proper TLS handshake first, half of the time")
    arguments = parser.parse_args()
    logging.getLogger("asyncio").setLevel(logging.ERROR)  # it warns of connections that the node has closed
    tls = careless_tls() if arguments.tls else None
    ends = asyncio.run(run(arguments.addresses, arguments.seconds, arguments.seed, tls))
    print(f"{ends.total()} connections of strangers:", ", ".join(f"{count} {end}" for end, count in ends.most_common()))
    return 0


if __name__ == "__main__":
    sys.exit(main())
