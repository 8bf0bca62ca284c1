"""A cluster of three machines whose disks are lost or restored, and an operator who follows the runbook.

`History` runs the cluster once, and keeps its directories at several times. Each disaster is put together from those,
which costs far less than living through it. The operator takes the commands from the page, and knows nothing but what
the page asks, what the commands print and what the nodes log.
"""

import re
import shlex
import shutil
import signal
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial
from pathlib import Path

from ringhold import Client
from ringhold.node.state.datadir.directory import DataDirectory
from ringhold.node.state.datadir.process_directories import member_directories

from .nodes import NodeProcess, run_ringhold, running_nodes, wait_until
from .ports import are_free, free_ports
from .releases import Release

RUNBOOK = Path(__file__).parents[2] / "docs/operate/lost-disks.md"
HEALTH_WAIT_S = 50
NO_BALLAST = shutil.ignore_patterns("ballast")
KEYS_PER_STAGE = 12
STAGES = ("backup", "image", "earlier batches", "last batches")
"""Records are written in these stages. Each is named after the oldest copy that has them."""


class Disk(StrEnum):
    """What has become of a machine's data directory."""

    INTACT = "intact"
    SHORT = "short"
    """The engine lacks its last synced batches."""
    OLD = "old"
    """The directory was restored from an image."""
    EMPTY = "empty"
    """Only the engine is gone."""
    GONE = "gone"


STAGES_ON = {Disk.INTACT: 4, Disk.SHORT: 3, Disk.OLD: 2, Disk.EMPTY: 0, Disk.GONE: 0}


@dataclass(frozen=True, slots=True)
class Shape:
    """The settings of a cluster. If it `is_grown`, the first machine has created it alone.

    With a `founder`, it has the feature level of that release, which can therefore open its directories.
    """

    replicas: int = 3
    processes: int = 1
    is_grown: bool = False
    engine: str = "sqlite"
    founder: Release | None = None


def records_of(stages: int) -> dict[bytes, bytes]:
    """The records that the first `stages` have written."""
    return {f"{stage}/{number}".encode(): b"v" for stage in STAGES[:stages] for number in range(KEYS_PER_STAGE)}


def records_in(nodes: Sequence[NodeProcess]) -> dict[bytes, bytes]:
    with Client([node.grpc for node in nodes], timeout=30) as client:
        return {record.key: record.value for record in client.scan()}


def endpoints(nodes: Sequence[NodeProcess]) -> list[str]:
    return ["--endpoints", ",".join(node.grpc for node in nodes)]


def stop(nodes: Sequence[NodeProcess], number: signal.Signals = signal.SIGKILL) -> None:
    """Stop the machines together, and wait until all their processes have ended."""
    running = [node for node in nodes if node.is_running]
    for node in running:
        node.signal(number)
    for node in running:
        node.wait()
        first_port = int(node.grpc.rpartition(":")[2])
        wait_until(partial(are_free, range(first_port, first_port + 4)), f"the processes of {node.name} have ended")


class History:
    """A backup of a cluster, and its directories after each later stage. A first node's also from when it was alone."""

    def __init__(self, folder: Path, shape: Shape) -> None:
        self.folder, self.shape = folder, shape
        self._ports = free_ports(12)[::4]
        nodes = self.machines(folder / "running")
        if shape.is_grown:
            with running_nodes([alone := replace(nodes[0], arguments=nodes[0].arguments[:-2])]):  # without seeds
                stop([alone], signal.SIGINT)
            shutil.copytree(nodes[0].data_dir, folder / "alone", ignore=NO_BALLAST)
        if shape.founder is not None:
            with running_nodes(founders := [replace(node, release=shape.founder) for node in nodes]):
                stop(founders, signal.SIGINT)
        for stage in STAGES[1:]:
            with running_nodes(nodes), Client([node.grpc for node in nodes], timeout=30) as client:
                wait_until(partial(self._is_complete, client), "all nodes have their replicas")
                if stage == "image":
                    write_stage(client, "backup")
                    backup = run_ringhold("backup", "create", str(folder / "backup"), *endpoints(nodes))
                    assert backup.returncode == 0, backup.stderr
                write_stage(client, stage)
                wait_until(partial(self._is_complete, client), "all replicas have the records")
                stop(nodes, signal.SIGINT)
            shutil.copytree(folder / "running", folder / stage, ignore=NO_BALLAST)
            if stage == "image":
                skip_generations(nodes)

    def _is_complete(self, client: Client) -> bool:
        status = client.admin.status()
        is_placed = status.is_settled and len(status.nodes) == 3 * self.shape.processes
        return is_placed and status.health == "HEALTHY" and not any(each.entries_behind for each in status.nodes)

    def machines(self, folder: Path) -> list[NodeProcess]:
        """The machines with their settings, and with directories in `folder`. They are not started."""
        shape, https = self.shape, [f"127.0.0.1:{port + 1}" for port in self._ports]
        common = f"--partitions 4 --replication-factor {shape.replicas} --processes {shape.processes}".split()
        common += ["--engine", shape.engine, "--disk-reserve-bytes", str(2**25), "--memory-bytes", str(2**30)]
        forming = [["--seeds", ",".join(https), "--bootstrap-expect", "3"]] * 3
        if shape.is_grown:
            forming = [["--seeds", ",".join(https[1:])], ["--seeds", https[0]], ["--seeds", https[0]]]
        folder.mkdir(exist_ok=True)
        return [
            NodeProcess(name, f"127.0.0.1:{port}", http, folder / name, [*common, "--host", name, *flags])
            for name, port, http, flags in zip("abc", self._ports, https, forming, strict=True)
        ]

    def after_disaster(self, folder: Path, disks: Sequence[Disk]) -> list[NodeProcess]:
        """The stopped machines with these disks. `folder` also gets the backup."""
        nodes = self.machines(folder)
        shutil.copytree(self.folder / "backup", folder / "backup")
        shutil.copy(self.folder / "running" / nodes[0].secret_file.name, folder)
        for node, disk in zip(nodes, disks, strict=True):
            if disk is Disk.GONE:
                continue
            shutil.copytree(self.folder / ("image" if disk is Disk.OLD else "last batches") / node.name, node.data_dir)
            for directory in member_directories(node.data_dir) if disk in (Disk.SHORT, Disk.EMPTY) else ():
                shutil.rmtree(directory / "engine")
                if disk is Disk.SHORT:
                    earlier = self.folder / "earlier batches" / directory.relative_to(folder)
                    shutil.copytree(earlier / "engine", directory / "engine")
        return nodes


def write_stage(client: Client, stage: str) -> None:
    for number in range(KEYS_PER_STAGE):
        client.set(f"{stage}/{number}", b"v")


def skip_generations(nodes: Sequence[NodeProcess]) -> None:
    """As after many restarts, so that no few starts take an image past the generation that its peers know."""
    for path in (path for node in nodes for path in member_directories(node.data_dir)):
        directory = DataDirectory(path)
        directory.start_generation(above=20)
        directory.close()


def printed(beginning: str, replacements: Mapping[str, str], page: Path = RUNBOOK) -> list[str]:
    """The words of the page's command that begins so, without `sudo` and redirection, and with the test's paths."""
    lines = (line.strip().removeprefix("sudo -u ringhold ") for line in page.read_text().splitlines())
    (command,) = [line.partition(" > ")[0] for line in lines if line.startswith(beginning)]
    for old, new in replacements.items():
        assert old in command, command
        command = command.replace(old, new)
    return shlex.split(command)


class Operator:
    """Follows the runbook, with one method for each section. `heard` has all that commands have told."""

    def __init__(self, nodes: Sequence[NodeProcess], replicas: int) -> None:
        self.nodes = list(nodes)
        self.heard = ""
        self._replicas = replicas
        self._folder = nodes[0].data_dir.parent
        self._backups = {"s3://backups/shop": str(self._folder / "backup")}

    def run(self, words: Sequence[str], *options: str) -> "subprocess.CompletedProcess[str]":
        ended = run_ringhold(*words[1:], *options)
        self.heard += f"$ {shlex.join(words)}\n{ended.stderr}{'' if 'recover' in words else ended.stdout}"
        return ended

    def must_run(self, words: Sequence[str], *options: str) -> str:
        ended = self.run(words, *options)
        assert ended.returncode == 0, "\n".join([self.heard, *(node.output[-3_000:] for node in self.nodes)])
        return ended.stdout

    def follow_runbook(self, affected: Sequence[NodeProcess]) -> None:
        """From the question at its top to its end. Nodes may be running."""
        if not affected or (len(affected) == 1 and self._replicas >= 3):
            self.rebuild(affected)
            self.wait_until_healthy()
            return
        if not self.recover():
            self.restore_backup()
        self.wait_until_healthy()
        self.must_run(printed("ringhold backup create", self._backups), *endpoints(self.nodes))

    def mark_restored(self, node: NodeProcess) -> None:
        self.must_run(printed("ringhold recover mark", {"/var/lib/ringhold": str(node.data_dir)}))

    def rebuild(self, affected: Sequence[NodeProcess]) -> None:
        for node in affected:
            if not node.is_running:
                node.start()

    def recover(self) -> bool:
        """False if no copy survives of some partition. The nodes are stopped then."""
        stop(self.nodes)
        reports = {
            node.name: report for node in self.nodes if node.data_dir.exists() and (report := self.inspect(node))
        }
        if not reports:
            return False
        planned = self.run(printed("ringhold recover plan", {"a.json b.json": " ".join(reports.values())}))
        assert planned.returncode == 0, self.heard
        if "lose all records" in planned.stderr:
            return False
        plan = self._folder / "plan.json"
        plan.write_text(planned.stdout)
        recovered = [node for node in self.nodes if node.name in reports]
        for node in recovered:
            paths = {"/tmp/plan.json": str(plan), "/var/lib/ringhold": str(node.data_dir)}
            self.must_run(printed("ringhold recover apply", paths), "--yes")
        for node in recovered:
            node.start()
        for node in self.nodes:
            if node not in recovered:
                self.start_empty(node)
        return True

    def inspect(self, node: NodeProcess) -> str | None:
        """The path of a node's report; None if the node is to be left out."""
        command = printed("ringhold recover inspect", {"/var/lib/ringhold": str(node.data_dir)})
        ended = self.run(command)
        while advised := re.findall(r"repeat this command: (.*)", ended.stderr):
            subprocess.run(["sh", "-ec", "\n".join(advised)], check=True)
            ended = self.run(command)
        if ended.returncode:
            assert "leave it out" in ended.stderr, ended.stderr
            return None
        report = self._folder / f"{node.name}.json"
        report.write_text(ended.stdout)
        return str(report)

    def start_empty(self, node: NodeProcess) -> None:
        if node.data_dir.exists():
            node.data_dir.rename(node.data_dir.with_suffix(".aside"))
        node.start()

    def restore_backup(self) -> None:
        for node in self.nodes:
            self.start_empty(node)
        self.wait_until_healthy()
        self.must_run(printed("ringhold backup restore", self._backups), *endpoints(self.nodes))

    def wait_until_healthy(self) -> None:
        self.must_run(printed("ringhold health", {"3600": str(HEALTH_WAIT_S)}), *endpoints(self.nodes))


def moved(node: NodeProcess, data_dir: Path) -> NodeProcess:
    """A node with the same name and settings on another machine, with new addresses."""
    grpc, http = (f"127.0.0.1:{port}" for port in free_ports(4)[:2])
    elsewhere = replace(node, grpc=grpc, http=http, data_dir=data_dir, process=None)
    elsewhere.log = data_dir.with_suffix(".log")
    return elsewhere
