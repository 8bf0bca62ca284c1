"""Who founds a cluster: a first node never serves beside the cluster that it has grown into (P1, P2, P10).

Each way to start a first node is run once: it is joined by two others, with the flags that the refusal advises. Each
cell of the table is then put together from copies of those directories.
"""

import re
import shutil
import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path

import pytest
from support.lost_disks import NO_BALLAST, stop
from support.nodes import (
    NodeProcess,
    metrics_of,
    node_processes,
    run_ringhold,
    running_nodes,
    wait_until,
)
from support.ports import are_free, free_ports
from support.releases import RELEASE_0_12

from ringhold import ChangeRefused, Client, RingholdError

pytestmark = pytest.mark.long

SMALL = ("--partitions", "2", "--disk-reserve-bytes", "0", "--memory-bytes", str(2**30))
FIRST_STARTS = {
    "plain": "",
    "expect": "--bootstrap-expect 1",
    "own_seed": "--seeds {http} --bootstrap-expect 1",
    "processes": "--processes 2",
    "own_processes": "--processes 2 --seeds {http},{second_http} --bootstrap-expect 1",
    "local_directory": "",
}
ADVICE = re.compile(r"with (--seeds \S+) \(or RINGHOLD_SEEDS\), and without --bootstrap-expect")


def machine(folder: Path, name: str, port: int, *arguments: str) -> NodeProcess:
    flags = [*SMALL, "--host", name, *arguments]
    return NodeProcess(name, f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}", folder / name, flags)


def follow_advice(node: NodeProcess, log: str) -> None:
    """Change the flags of a stopped node as the last advice in a log says."""
    flags = dict(zip(node.arguments[::2], node.arguments[1::2], strict=True))
    flags.pop("--bootstrap-expect", None)
    flags.update([ADVICE.findall(log)[-1].split()])
    node.arguments = [word for flag in flags.items() for word in flag]


@contextmanager
def started(*nodes: NodeProcess) -> Iterator[None]:
    """Like `running_nodes`, for nodes that may never become ready."""
    try:
        for node in nodes:
            node.start()
        yield
    finally:
        stop(nodes)


def wait_for_log(node: NodeProcess, text: str) -> None:
    wait_until(lambda: text in node.output, f"{node.name} logs {text!r}")


def wait_for_members(client: Client, count: int) -> None:
    def is_complete() -> bool:
        status = client.admin.status()
        reachable = [each for each in status.nodes if each.node.state != "REMOVED" and each.reachable]
        return status.is_settled and status.health == "HEALTHY" and len(reachable) == count

    wait_until(is_complete, f"{count} nodes have their replicas")


@dataclass(frozen=True)
class GrownCluster:
    """Stopped nodes with their final flags. `folder` also has `alone`, the first directory from before the growth."""

    folder: Path
    nodes: Sequence[NodeProcess]

    def copy_to(self, folder: Path) -> list[NodeProcess]:
        ports = [int(node.grpc.rpartition(":")[2]) + step for node in self.nodes for step in range(4)]
        wait_until(partial(are_free, ports), "the processes of the previous test's killed supervisor have ended")
        shutil.copytree(self.folder, folder, ignore=shutil.ignore_patterns("ballast", "*.log"), dirs_exist_ok=True)
        return [replace(node, data_dir=folder / node.name, process=None) for node in self.nodes]


def grow(folder: Path, first_start: str) -> GrownCluster:
    ports = free_ports(12)[::4]
    flags = FIRST_STARTS[first_start].format(http=f"127.0.0.1:{ports[0] + 1}", second_http=f"127.0.0.1:{ports[0] + 3}")
    first = machine(folder, "a", ports[0], *flags.split())
    others = [machine(folder, name, port, "--seeds", first.http) for name, port in zip("bc", ports[1:], strict=True)]
    nodes, processes = [first, *others], 2 if "--processes" in flags else 1
    if first_start == "local_directory":
        Client.local(first.data_dir).close()
    with running_nodes([first]), Client(first.grpc, timeout=60) as client:
        client.set("balance", "100")
        wait_for_members(client, processes)
        assert re.search(r"^ringhold_partitions_under_replicated\S* 0(\.0)?$", metrics_of(first), re.MULTILINE)
        stop([first], signal.SIGINT)
    shutil.copytree(first.data_dir, folder / "alone", ignore=NO_BALLAST)
    with started(*nodes), Client([node.grpc for node in nodes], timeout=60) as client:
        for node in nodes:
            wait_for_log(node, "a admits no other nodes")
        assert len(client.admin.topology().nodes) == processes
        stop([first], signal.SIGINT)
        follow_advice(first, first.output)
        first.start()
        wait_for_members(client, processes + 2)
        assert client.admin.status().effective_replication_factor == 3
        client.set("balance", "200")
        stop(nodes, signal.SIGINT)
    return GrownCluster(folder, nodes)


@pytest.fixture(scope="module")
def grown(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], GrownCluster]:
    return cache(lambda first_start: grow(tmp_path_factory.mktemp(first_start), first_start))


def has_decided(node: NodeProcess) -> bool:
    return not node.is_running or bool(re.search("bootstrap_waiting|node_ready", node.output))


def try_calls(node: NodeProcess) -> bool:
    """Check what the node answers. Returns whether it has acknowledged a write."""
    with Client(node.grpc, timeout=1) as client:
        try:
            record = client.get("balance", default=None)
        except RingholdError:
            pass  # no answer is a right one
        else:
            assert record is not None
            assert record.value == b"200"
        try:
            client.set("order", "paid")
        except RingholdError:
            return False
    return True


@pytest.mark.ci_variants("plain-empty-down", "plain-old-down")
@pytest.mark.parametrize("peers", ["up", "down", "cut_off"])
@pytest.mark.parametrize("directory", ["empty", "old"])
@pytest.mark.parametrize("first_start", FIRST_STARTS)
def test_a_first_node_never_serves_alone(grown, tmp_path: Path, first_start: str, directory: str, peers: str) -> None:
    """It gives no wrong answer and acknowledges no write that the cluster lacks, also when its peers return."""
    first, *others = grown(first_start).copy_to(tmp_path)
    shutil.rmtree(first.data_dir)
    if directory == "old":
        (tmp_path / "alone").rename(first.data_dir)
    with ExitStack() as stack:
        if peers != "down":
            stack.enter_context(running_nodes(others))
        for node in others if peers == "cut_off" else ():
            node.signal(signal.SIGSTOP)  # their ports accept connections, and nothing answers
        stack.enter_context(started(first))
        wait_until(partial(has_decided, first), "the first node serves, waits or has stopped")
        is_acknowledged = try_calls(first)
        assert peers == "up" or not is_acknowledged
        for node in others if peers == "cut_off" else ():
            node.signal(signal.SIGCONT)
        if peers == "down":
            stack.enter_context(running_nodes(others))
        if directory == "old":
            wait_until(lambda: "lost-disks.md" in first.output, "the node names the runbook")
        is_acknowledged |= try_calls(first)
        assert "cluster_created" not in first.output
        assert directory == "empty" or "node_ready" not in first.output
        with Client([node.grpc for node in others], timeout=60) as client:
            assert client.get("balance").value == b"200"
            assert not is_acknowledged or client.get("order").value == b"paid"


@pytest.mark.exhaustive
def test_an_old_directory_stays_out_however_often_it_is_started(grown, tmp_path: Path) -> None:
    """Restarts raise its generation past the one that its peers know, and it must not take on their topology."""
    first, *others = grown("plain").copy_to(tmp_path)
    shutil.rmtree(first.data_dir)
    (tmp_path / "alone").rename(first.data_dir)
    for are_peers_up in (False, False, False, True, False):
        first = replace(first, process=None)  # the peers may have stopped it
        first.log.unlink(missing_ok=True)
        with running_nodes(others if are_peers_up else []), started(first):
            wait_until(partial(has_decided, first), "the first node serves, waits or has stopped")
            assert not try_calls(first)
            assert "node_ready" not in first.output


@pytest.mark.ci_variants("plain")
@pytest.mark.parametrize("first_start", ["plain", "processes"])
def test_a_member_without_seeds_says_what_it_needs(grown, tmp_path: Path, first_start: str) -> None:
    """With those flags it serves again."""
    first, *others = grown(first_start).copy_to(tmp_path)
    first.arguments = first.arguments[:-2]
    first.start()
    assert first.wait() == 1
    follow_advice(first, first.output.splitlines()[-1])
    assert first.arguments[-1] == ",".join(node.http for node in others)
    with running_nodes([first, *others]), Client(first.grpc, timeout=60) as client:
        assert client.get("balance").value == b"200"


@pytest.mark.exhaustive
def test_the_last_node_of_a_shrunken_cluster_says_how_it_serves_alone(grown, tmp_path: Path) -> None:
    """Each decommission below the replication factor is refused until the factor is lowered as advised."""
    first, *others = nodes = grown("plain").copy_to(tmp_path)
    with running_nodes(nodes), Client(first.grpc, timeout=60) as client:
        for node, copies in zip(others, (2, 1), strict=True):
            with pytest.raises(ChangeRefused, match=f"`ringhold cluster set rf={copies}`"):
                client.admin.decommission(node.name)
            client.admin.set_replication_factor(copies)
            if copies == 1:
                wait_until(lambda: "SINGLE_COPY" in str(client.admin.status().problems), "the single copy is reported")
            said = run_ringhold("node", "decommission", node.name, "--wait", "--endpoints", first.grpc)
            assert said.returncode == 0, said.stderr
            assert ("without --seeds" in " ".join((said.stdout + said.stderr).split())) == (copies == 1)
    with started(first):
        wait_for_log(first, "start this node without --seeds")
        assert not first.is_ready()
    first.arguments = first.arguments[:-2]
    with running_nodes([first]), Client(first.grpc, timeout=60) as client:
        assert client.get("balance").value == b"200"


class DevNode(NodeProcess):
    """The node of `ringhold dev --nodes 1`, which takes its settings only from the environment."""

    @property
    def command(self) -> list[str]:
        port = self.grpc.rpartition(":")[2]
        return ["dev", "--nodes", "1", "--base-port", port, "--data-dir", str(self.data_dir.parent)]


@pytest.mark.exhaustive
def test_a_single_dev_node_grows_with_the_variable_that_it_names(tmp_path: Path) -> None:
    """With it, the node founds nothing after the loss of its directory."""
    port, *other_ports = free_ports(6)[::2]
    first = DevNode("node-1", f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}", tmp_path / "node-1")
    first.environment = {"RINGHOLD_PARTITIONS": "2"}
    joiners = [machine(tmp_path, name, at, "--seeds", first.http) for name, at in zip("bc", other_ports, strict=True)]
    with started(first, *joiners), Client(first.grpc, timeout=60) as client:
        wait_for_log(first, "node-1 admits no other nodes")
        assert first.terminate() == 0
        first.environment = {"RINGHOLD_SEEDS": ADVICE.findall(first.output)[-1].split()[1]}
        first.start()
        wait_for_members(client, 3)
        assert client.admin.status().effective_replication_factor == 3
        assert first.terminate() == 0
    shutil.rmtree(first.data_dir)
    first.log.unlink()
    with started(first):
        wait_for_log(first, "bootstrap_waiting")
        assert not try_calls(first)
        assert first.terminate() == 0


@pytest.mark.exhaustive
def test_a_recovered_node_says_that_it_waits_for_a_seed(grown, tmp_path: Path) -> None:
    """An empty one is enough."""
    first, second, _ = grown("plain").copy_to(tmp_path)
    recovered = run_ringhold("recover", "--unsafe", "--yes", "--data-dir", str(second.data_dir))
    assert "When b starts as the only member, it waits until one of its seeds answers" in recovered.stdout
    shutil.rmtree(first.data_dir)
    first.arguments = [*SMALL, "--seeds", second.http]
    with started(second):
        wait_for_log(second, "no seed has answered")
        with running_nodes([first]), Client(first.grpc, timeout=60) as client:
            assert client.get("balance").value == b"200"


def founders_with_one_seed(folder: Path) -> list[NodeProcess]:
    nodes = node_processes(folder, 2)
    for node in nodes:
        node.arguments = [*SMALL, "--seeds", nodes[0].http, "--bootstrap-expect", "2"]
    return nodes


@pytest.mark.exhaustive
def test_founders_with_one_seed_say_which_to_add(tmp_path: Path) -> None:
    """With those seeds they form their cluster."""
    first, second = nodes = founders_with_one_seed(tmp_path)
    with started(*nodes):
        for node in nodes:
            wait_for_log(node, f"add the other founders to --seeds on all of them (so far: {second.http})")
        assert "cluster_created" not in first.output
    for node in nodes:
        node.arguments = [*node.arguments, "--seeds", f"{first.http},{second.http}"]
    with running_nodes(nodes), Client(first.grpc, timeout=60) as client:
        assert [node.name for node in client.admin.topology().nodes] == [first.name, second.name]


@pytest.mark.exhaustive
def test_members_may_have_only_the_first_as_their_seed(tmp_path: Path) -> None:
    """An earlier release has founded their cluster with these settings."""
    nodes = founders_with_one_seed(tmp_path)
    for node in nodes:
        node.release = RELEASE_0_12
    with running_nodes(nodes), Client(nodes[0].grpc, timeout=60) as client:
        client.set("key", "value")
        assert nodes[0].terminate() == 0
        nodes[0].release = None
        nodes[0].start()
        assert client.get("key").value == b"value"
