"""Counts through both clients, over gRPC and directly, before and after it kills the node whose pid is its argument."""

import asyncio
import os
import signal
import sys

from ringhold import AccessDenied, AsyncClient, Client, ClientConfig

KEYS = [f"counter/{number}" for number in range(16)]


async def main() -> None:
    configs = [ClientConfig(direct=False), ClientConfig(direct=True)]
    blocking = [Client(config=config, timeout=60) for config in configs]
    asynchronous = [AsyncClient(config=config, timeout=60) for config in configs]
    watch = await asynchronous[0].watch(KEYS[0])
    for is_first in (True, False):
        for client in blocking:
            for key in KEYS:
                client.increment(key)
        await asyncio.gather(*(client.increment(key) for client in asynchronous for key in KEYS))
        if is_first:
            os.kill(int(sys.argv[1]), signal.SIGKILL)
    assert [record.value for record in blocking[0].scan(prefix="counter/")] == [b"8"] * len(KEYS)
    assert [int((await anext(watch)).record.value) for _ in range(8)] == [1, 2, 3, 4, 5, 6, 7, 8]
    for client in asynchronous:
        await client.close()
    try:
        Client(token="wrong" * 8, config=configs[0], timeout=60).get(KEYS[0])
    except AccessDenied as error:
        print(error.reason)


asyncio.run(main())
