"""`python relay.py ROUND_TRIP_S PORT:TARGET_PORT...`: forwards loopback connections with a delay.

It runs in a process of its own, so that a busy load generator does not add to the delay.
"""

import asyncio
import sys
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

HOST = "127.0.0.1"
READ_BYTES = 1 << 20


async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay_s: float) -> None:
    loop = asyncio.get_running_loop()
    in_flight: deque[bytes] = deque()  # timers with equal deadlines may fire in any order

    def deliver() -> None:
        chunk = in_flight.popleft()
        if not chunk:
            writer.close()
        elif not writer.is_closing():
            writer.write(chunk)

    with suppress(ConnectionError):  # the other end sees the connection close
        while chunk := await reader.read(READ_BYTES):
            in_flight.append(chunk)
            loop.call_later(delay_s, deliver)
            await writer.drain()
    in_flight.append(b"")
    loop.call_later(delay_s, deliver)


async def relay(port: int, delay_s: float, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        target_reader, target_writer = await asyncio.open_connection(HOST, port)
    except ConnectionError:
        writer.close()
        return
    await asyncio.gather(forward(reader, target_writer, delay_s), forward(target_reader, writer, delay_s))


async def main(round_trip_s: float, routes: Sequence[str]) -> None:
    async with asyncio.TaskGroup() as servers:
        for route in routes:
            port, target_port = map(int, route.split(":"))
            server = await asyncio.start_server(partial(relay, target_port, round_trip_s / 2), HOST, port)
            servers.create_task(server.serve_forever())


if __name__ == "__main__":
    asyncio.run(main(float(sys.argv[1]), sys.argv[2:]))
