"""A TCP relay that makes the server behind it seem far away, or seem to hang."""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager

READ_BYTES = 64 * 1024


class Relay:
    """Forwards all connections in both directions. While `is_silent`, connections stay open but bytes are dropped."""

    def __init__(self, target_port: int, round_trip_s: float) -> None:
        self.port = 0
        self.connections = 0
        self.is_silent = False
        self._target_port = target_port
        self._round_trip_s = round_trip_s
        self._writers: list[asyncio.StreamWriter] = []
        self._tasks: set[asyncio.Task[None]] = set()

    def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        self._writers.append(writer)
        self._spawn(self._connect(reader, writer))

    def _spawn(self, work: Coroutine[None, None, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await asyncio.sleep(self._round_trip_s)  # the handshake of TCP
        there, here = await asyncio.open_connection("127.0.0.1", self._target_port)
        self._writers.append(here)
        self._spawn(self._pass_on(reader, here))
        self._spawn(self._pass_on(there, writer))

    async def _pass_on(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while received := await reader.read(READ_BYTES):
                await asyncio.sleep(self._round_trip_s / 2)
                if not self.is_silent:
                    writer.write(received)
        except ConnectionError:
            pass
        if not self.is_silent:
            writer.close()

    async def end(self) -> None:
        for task in list(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for writer in self._writers:
            writer.close()


@asynccontextmanager
async def relay_to(port: int, round_trip_s: float = 0.0) -> AsyncIterator[Relay]:
    """A relay on a free port of this machine."""
    relay = Relay(port, round_trip_s)
    server = await asyncio.start_server(relay.accept, "127.0.0.1", 0)
    relay.port = server.sockets[0].getsockname()[1]
    try:
        yield relay
    finally:
        server.close()
        await relay.end()
