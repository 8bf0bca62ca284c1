"""Five real nodes, of which two can die so that partitions lose their majority, and the system group keeps its own."""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import combinations
from pathlib import Path

from ringhold import Client

from .nodes import NodeProcess, node_processes, running_nodes, wait_until


@contextmanager
def five_nodes(folder: Path) -> Iterator[tuple[NodeProcess, NodeProcess, NodeProcess]]:
    """Yields a node that is to stay alive, and two that share a partition."""
    with running_nodes(node_processes(folder, 5, ["--partitions", "8"])) as nodes:
        with Client(nodes[0].grpc, timeout=60) as client:
            wait_until(lambda: client.admin.status().health == "HEALTHY", "the cluster is healthy")
            voters, partitions = set(client.admin.status().system_voters), client.admin.topology().partitions
        pair = next(two for each in partitions for two in combinations(each.replicas, 2) if not voters.issuperset(two))
        first, second = (node for node in nodes if node.name in pair)
        yield next(node for node in nodes if node.name not in pair), first, second


def kill_until_dead(node: NodeProcess, client: Client) -> None:
    node.kill()
    wait_until(
        lambda: any(each.name == node.name and each.liveness == "DEAD" for each in client.admin.topology().nodes),
        f"{node.name} is dead",
    )
