"""A faulty node in transactions: its reports and decisions, its steps, and what it asks and says about attempts."""

from contextlib import suppress

from fuzz.choices import Choices
from fuzz.targets.transaction_steps import step_command
from support.small_cluster import SmallCluster, small_cluster
from support.transacting import declare, transact
from support.virtual_time import virtual_time

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Attempts, Reply, Request
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Decision, Report
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.cluster.peers.exchange import Respond
from ringhold.node.requests.router.peer_service import PeerService
from ringhold.node.state.statemachine.encoding import Verdict, decode_outcome, encode_details
from ringhold.ring.topology import group_of_partition


class FaultyService:
    """Serves requests as the `PeerService` of its node does, and then alters some replies."""

    def __init__(self, service: PeerService, choices: Choices) -> None:
        self._service = service
        self._choices = choices

    def serve(self, request: Request, respond: Respond) -> None:
        self._service.serve(request, lambda reply: respond(self._altered(reply)))

    def _altered(self, reply: Reply) -> Reply:
        choices = self._choices
        if reply.HasField("attempts") and choices.byte() % 2:
            return choices.message(Reply)
        for position, outcome in enumerate(reply.propose.outcomes):
            if outcome and (fault := choices.byte() % 8) > 3:
                # The last details count, and protobuf merges the messages that follow each other in them.
                kind = Decision if outcome[0] == Verdict.APPLIED else Report
                more = choices.octets() if fault == 4 else choices.message(kind).SerializeToString()
                details = b"" if fault == 5 else decode_outcome(outcome).details
                verdict = bytes([choices.pick(tuple(Verdict))]) if fault == 6 else outcome[:1]
                reply.propose.outcomes[position] = verdict + outcome[1:] + encode_details(details + more)
        return reply


def send(reply: Reply) -> None:
    reply.SerializeToString()


async def call(cluster: SmallCluster, choices: Choices) -> None:
    """One request to node "a", of a client or of the faulty node. Raises RingholdError."""
    node, deadline = cluster.nodes["a"], cluster.clock.now() + 0.3
    keys = [cluster.key_at(choices.pick("ab"), number) for number in range(2)]
    sets = [{"set": {"key": key, "value": b'{"e":%d}' % (choices.byte() % 4)}} for key in keys]
    match choices.byte() % 8:
        case 0 | 1:
            await transact(cluster, within_s=0.3, then=sets, request_id=choices.take(1), anchor=1)
        case 2:
            await transact(cluster, within_s=0.3, then=[{"get": {"key": key}} for key in keys])
        case 3:
            await node.gateway.batch(kv_pb2.BatchRequest(operations=sets), deadline)
        case 4:
            await node.gateway.resolve(kv_pb2.ResolveRequest(key=keys[0], request_id=b"\0", anchor=1), deadline)
        case 5:
            node.service.serve(Request(attempts=choices.message(Attempts)), send)
        case _:
            command = step_command(choices, 1)
            command.has_patches = command.owner is not None
            if command.step.HasField("prepare"):
                command.step.prepare.gateway = choices.pick(("a", "b", "unknown"))
            propose = {"groups": [group_of_partition(cluster.partitions_of("a")[0])], "commands": [command.encode()]}
            node.service.serve(Request(timeout_ms=300, propose=propose), send)


@virtual_time
async def check(data: bytes) -> None:
    """Each call ends with a response or an error of api/errors.py. The small cluster fails for any other error."""
    choices = Choices(data)
    async with small_cluster("a", "b", is_checked=False) as cluster:
        if choices.byte() % 2:
            await declare(cluster)
        cluster.nodes["b"].service = FaultyService(cluster.nodes["b"].service, choices)
        for _ in range(6):
            with suppress(RingholdError):
                if choices.has_more:
                    await call(cluster, choices)
        await cluster.clock.sleep(1.5)  # the leaders settle the parts that are left
