"""Transactions through the gateways of a `SmallCluster`, and faults at their steps."""

import asyncio
from typing import Any
from unittest.mock import patch

from support.small_cluster import PARTITIONS, SmallCluster
from support.virtual_time import eventually

from ringhold.api.errors import KeyNotFound
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Request
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Catalog, CatalogEntry, GroupState, IndexCommand
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.requests.transactions.coordinator import Coordinator
from ringhold.node.state.statemachine.catalog import encode_index_command
from ringhold.node.state.statemachine.operations import parse_command
from ringhold.ring.topology import group_of_partition


async def transact(cluster: SmallCluster, through: str = "a", within_s: float = 10, **fields: Any) -> Any:
    request = kv_pb2.TransactRequest(**fields)
    return await cluster.nodes[through].gateway.transact(request, cluster.clock.now() + within_s)


async def declare(cluster: SmallCluster) -> None:
    """Give every partition a unique index on the field e of all keys."""
    entry = CatalogEntry(id=1, name="by_e", fields=["e"], is_unique=True)
    command = encode_index_command(IndexCommand(catalog=Catalog(version=1, entries=[entry])))
    for partition in range(PARTITIONS):
        node, group = cluster.nodes[cluster.topology.targets[partition][0]], group_of_partition(partition)
        await node.replication.proposals.propose(group, command, node.groups.log_time_ms(group))


async def value(cluster: SmallCluster, key: bytes, through: str = "a") -> bytes | None:
    try:
        return (await cluster.nodes[through].gateway.get(kv_pb2.GetRequest(key=key), cluster.deadline)).value
    except KeyNotFound:
        return None


def transfer(source: bytes, target: bytes, amount: int = 1) -> dict[str, Any]:
    """The fields of a transaction whose home is the partition of `source`."""
    return {
        "when": [{"key": source, "relation": {"operator": "OPERATOR_GREATER_OR_EQUAL", "operand": str(amount)}}],
        "then": [{"increment": {"key": source, "delta": -amount}}, {"increment": {"key": target, "delta": amount}}],
    }


def steps_in(request: Request) -> set[str]:
    """The kinds of the steps of transactions that a request proposes."""
    commands = map(parse_command, request.propose.commands)
    return {command.step.WhichOneof("kind") for command in commands if command.step is not None}


def lose(cluster: SmallCluster, step: str, fault: str, source: str = "a", times: float = float("inf")) -> None:
    """Inject a fault into the requests of a node that have such a step."""
    left = [times]

    def faults(sender: str, _: str, request: Request) -> str | None:
        if sender != source or step not in steps_in(request) or left[0] <= 0:
            return None
        left[0] -= 1
        return fault

    cluster.request_faults = faults


def states(cluster: SmallCluster) -> list[GroupState]:
    """Of all partitions, at their leaders."""
    leaders = ((cluster.nodes[targets[0]], number) for number, targets in enumerate(cluster.topology.targets))
    found = [node.groups.state_machine(group_of_partition(number)).state for node, number in leaders]
    assert len(found) == PARTITIONS
    return found


async def abandon(cluster: SmallCluster, running: "asyncio.Task[Any]", counter: str) -> None:
    """Let a gateway die in a transaction, as soon as a partition has a row that this field of its state counts."""
    await eventually(lambda: any(getattr(state, counter) for state in states(cluster)))
    with patch.object(Coordinator, "_take_over", lambda _, ending: ending.close()):  # a dead node ends no parts
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)


async def settled(cluster: SmallCluster) -> None:
    """Return when no partition has a part or a decision."""
    async with asyncio.timeout(10):
        while any(state.prepared_parts or state.decisions for state in states(cluster)):
            await cluster.clock.sleep(0.05)
