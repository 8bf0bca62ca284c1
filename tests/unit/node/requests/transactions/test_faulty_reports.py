"""A report or a decision that no correct node sends fails the request with a known error (P11)."""

import pytest
from support.small_cluster import small_cluster
from support.transacting import declare, transact
from support.virtual_time import virtual_time

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import FATE_THEN, Decision, Report
from ringhold.node.state.statemachine.encoding import Verdict, encode_details
from ringhold.ring.topology import group_of_partition

ATTEMPT = bytes(16)
PART = {"id": ATTEMPT + b"01", "anchor_ms": 1, "positions": b"\x01"}


@pytest.mark.parametrize(
    "details",
    [
        Report(then={"refusal": b"\xff"}),
        Report(then={"gained": [{"entry": b"no name", "key": key} for key in (b"k", b"l")]}),
        Decision(attempt=ATTEMPT, parts=[PART]),
        Decision(attempt=ATTEMPT, fate=FATE_THEN, parts=[PART | {"id": b"short"}]),
        Decision(attempt=ATTEMPT, fate=FATE_THEN, parts=[PART | {"anchor_ms": 2**63}]),
    ],
    ids=["refusal", "entry", "fate", "id", "anchor"],
)
@virtual_time
async def test_the_gateway_makes_no_command_of_it(details: Report | Decision) -> None:
    """The next step would go to a partition that the gateway leads itself, where nothing else checks it."""
    async with small_cluster("a", "b") as cluster:
        await declare(cluster)
        keys, verdict, service = (
            [cluster.key_at("a"), cluster.key_at("b")],
            Verdict.PREPARED,
            cluster.nodes["b"].service,
        )
        if isinstance(details, Decision):
            keys, verdict = keys[::-1], Verdict.APPLIED
            details.parts[0].group = group_of_partition(cluster.partitions_of("a")[0])

        def altered(reply):
            for position, outcome in enumerate(reply.propose.outcomes):
                if outcome[:1] == bytes([verdict]):
                    reply.propose.outcomes[position] += encode_details(details.SerializeToString())
            return reply

        serve = service.serve
        service.serve = lambda request, respond: serve(request, lambda reply: respond(altered(reply)))
        with pytest.raises(RingholdError, match="can't be read"):
            await transact(cluster, then=[{"set": {"key": key, "value": b"{}"}} for key in keys])
