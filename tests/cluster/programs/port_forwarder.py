"""Forwards ports of all interfaces to the loopback address of the same IP version. An argument is PORT:TARGET."""

import asyncio
import socket
import sys
from contextlib import closing, suppress
from functools import partial


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(ConnectionError):
        while received := await reader.read(65_536):
            writer.write(received)
            await writer.drain()


async def forward(port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    host = "::1" if writer.get_extra_info("socket").family == socket.AF_INET6 else "127.0.0.1"
    from_target, to_target = await asyncio.open_connection(host, port)
    await asyncio.gather(copy(reader, to_target), copy(from_target, writer))


async def main() -> None:
    pairs = [map(int, argument.split(":")) for argument in sys.argv[1:]]
    servers = [await asyncio.start_server(partial(forward, target), port=port) for port, target in pairs]
    print("listening", flush=True)
    await asyncio.gather(*(server.serve_forever() for server in servers))


if __name__ == "__main__":
    asyncio.run(main())
