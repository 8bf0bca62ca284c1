"""Scripts in which other clients write between the requests of a read-only transaction function (P16)."""

from itertools import product

from ringhold import Delete, Set

from .transaction_scripts import HOME, OTHER, StoppedCluster, lists_in
from .transaction_workload import FunctionReader, request_of

BOXES = (lists_in(1, 3)[-1], lists_in(2, 3)[-1])


async def reader_straddles_an_unfinished_transaction(cluster: StoppedCluster) -> None:
    """It has read one list before the prepare, and reads the other after the decision."""
    lister = cluster.lister
    await lister.append([HOME, OTHER])
    reader = FunctionReader(lister)
    await reader.read(OTHER)
    async with cluster.stopped(lister.append([HOME, OTHER]), "finish") as meanwhile:
        await reader.read(HOME)
        await meanwhile(lister.commit_reads(reader))


async def token_moves_ahead_of_each_read(cluster: StoppedCluster) -> None:
    """One of two boxes always has the token, and every read finds its box empty.

    An empty box is either a missing key, whose changes leave no trace, or a record without a value.
    """
    client = cluster.lister
    cluster.simulator.history.other_keys.update(BOXES)
    await FunctionReader(client).read(BOXES[0])  # a client rereads only once it knows the feature level
    emptying = {}

    class Outrun(FunctionReader):
        async def get(self, key):
            (other,) = set(BOXES) - {key}
            await client._transact(request_of([emptying[key], Set(other, "token")]))
            return await super().get(key)

    for writes in product(*([Delete(key), Set(key, "")] for key in BOXES)):
        emptying.update(zip(BOXES, writes, strict=True))
        reader = Outrun(client)
        for key in BOXES:
            await reader.read(key)
        client.require(await reader.validate() is not None, "a transaction has found both boxes empty")


async def token_returns_before_the_last_read(cluster: StoppedCluster) -> None:
    """The second box stays unchanged and empty until the missing first one is read again."""
    client, (first, second) = cluster.lister, BOXES
    cluster.simulator.history.other_keys.update(BOXES)
    await FunctionReader(client).read(BOXES[0])  # a client rereads only once it knows the feature level

    class Outrun(FunctionReader):
        async def get(self, key):
            if key == first:
                await client._transact(request_of([Delete(first), Set(second, "token")]))
            return await super().get(key)

    reader = Outrun(client)
    await reader.read(first)
    await client._transact(request_of([Set(first, "token"), Set(second, "")]))
    await reader.read(second)
    client.require(await reader.validate() is not None, "a transaction has found both boxes empty")
