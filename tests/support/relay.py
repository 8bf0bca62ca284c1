"""A TCP relay that makes the server behind it seem far away, or seem to hang."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager, suppress

READ_BYTES = 64 * 1024
RAFT_HANDSHAKE = b"GET /raft/v1 "


class Relay:
    """Forwards all connections in both directions. While `is_silent`, connections stay open but bytes are dropped.

    A connection that has carried the bytes `spared` is never silent. One that carries `refused` is closed.
    `is_silent_from` silences single connections, by their source port.
    """

    def __init__(self, target_port: int, round_trip_s: float) -> None:
        self.port = 0
        self.connections = 0
        self.is_silent = False
        self.is_silent_from: Callable[[int], bool] | None = None
        self.spared: bytes | None = None
        self.refused: bytes | None = None
        self._spared_writers: set[asyncio.StreamWriter] = set()
        self._source_ports: dict[asyncio.StreamWriter, int] = {}
        self._target_port = target_port
        self._round_trip_s = round_trip_s
        self._writers: list[asyncio.StreamWriter] = []
        self._tasks: set[asyncio.Task[None]] = set()

    def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        self._writers.append(writer)
        self._spawn(self._connect(reader, writer))

    def source_ports(self) -> set[int]:
        """The ports from which the open connections come."""
        return {port for writer, port in self._source_ports.items() if not writer.is_closing()}

    def _spawn(self, work: Coroutine[None, None, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _connect(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await asyncio.sleep(self._round_trip_s)  # the handshake of TCP
        try:
            there, here = await asyncio.open_connection("127.0.0.1", self._target_port)
        except ConnectionError:
            writer.close()
            return
        self._writers.append(here)
        self._source_ports[here] = self._source_ports[writer] = writer.get_extra_info("peername")[1]
        self._spawn(self._pass_on(reader, here, writer))
        self._spawn(self._pass_on(there, writer, here))

    async def _pass_on(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, back: asyncio.StreamWriter
    ) -> None:
        """Reads on while earlier bytes are on their way, so that the delays do not add up."""
        on_the_way: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()
        self._spawn(self._deliver(on_the_way, writer))
        with suppress(ConnectionError):
            while received := await reader.read(READ_BYTES):
                if self.refused and self.refused in received:
                    break
                if self.spared and self.spared in received:
                    self._spared_writers |= {writer, back}
                on_the_way.put_nowait((time.monotonic() + self._round_trip_s / 2, received))
        on_the_way.put_nowait((0.0, b""))

    async def _deliver(self, on_the_way: asyncio.Queue[tuple[float, bytes]], writer: asyncio.StreamWriter) -> None:
        while True:
            arrival, received = await on_the_way.get()
            if not received:
                break
            await asyncio.sleep(arrival - time.monotonic())
            if self._passes_to(writer) and not writer.is_closing():
                writer.write(received)
        if self._passes_to(writer):
            writer.close()

    def _passes_to(self, writer: asyncio.StreamWriter) -> bool:
        if self.is_silent_from is not None and self.is_silent_from(self._source_ports[writer]):
            return False
        return not self.is_silent or writer in self._spared_writers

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
