"""The requests of other nodes: reads, commands, index queries and relayed requests."""

import asyncio

from fuzz.choices import Choices
from fuzz.targets.commands import operation
from support.small_cluster import small_cluster
from support.virtual_time import virtual_time

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Reply, Request
from ringhold.node.state.statemachine.operations import Command


@virtual_time
async def check(data: bytes) -> None:
    """Each request is answered. The small cluster fails for any unexpected error."""
    choices = Choices(data)
    async with small_cluster("a", is_checked=False) as cluster:
        answers: list[asyncio.Future[Reply]] = []
        while choices.has_more:
            request = choices.message(Request)
            request.timeout_ms = 100
            for at in range(len(request.propose.groups) if choices.byte() % 4 else 0):
                command = Command(choices.octets(), choices.number(64), operation(choices), 1)
                request.propose.commands[at : at + 1] = [command.encode()]
            answer = asyncio.get_running_loop().create_future()
            answers.append(answer)
            cluster.nodes["a"].service.serve(request, answer.set_result)
        async with asyncio.timeout(5):
            await asyncio.gather(*answers)
