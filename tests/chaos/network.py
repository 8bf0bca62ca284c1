"""A network of hosts on this machine: each has its own network namespace, and this process is the router between them.

Packets between two hosts can be dropped without an answer, in one direction or both. Clients run in this process, so
they reach every host. All namespaces, mounts and processes below this one are private to it (`enter_namespaces`), and
the kernel removes them when it ends, however it ends. This needs Linux and root.
"""

import os
import re
import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from itertools import permutations, product
from pathlib import Path

PRIVATE = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
NAMESPACES = Path("/run/netns")
INSIDE = "CHAOS_INSIDE"
DEVICE = "eth0"


def why_unavailable() -> str | None:
    """Why this machine can't have such a network; None if it can."""
    probe = f"mkdir -p {NAMESPACES} && mount -t tmpfs none {NAMESPACES} && ip netns add probe"
    try:
        tried = subprocess.run([*PRIVATE, "sh", "-c", probe], capture_output=True, text=True, check=False)
    except FileNotFoundError as error:
        return str(error)
    return None if tried.returncode == 0 else tried.stderr.strip()


def enter_namespaces(module: str, arguments: Sequence[str]) -> None:
    """Return if this process has its own namespaces. Otherwise replace it by one that has them and runs the module."""
    if os.environ.pop(INSIDE, None) is None:
        variables = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        command = [*PRIVATE, sys.executable, "-m", module, *arguments]
        os.execvpe(command[0], command, {**variables, INSIDE: "1"})


def ip(*words: str) -> None:
    subprocess.run(["ip", *words], check=True)


@contextmanager
def routing_rules(rules: Iterable[Sequence[str]]) -> Iterator[None]:
    """Each rule has priority over those that were added before it."""
    with ExitStack() as stack:
        for rule in rules:
            ip("rule", "add", *rule)
            stack.callback(ip, "rule", "del", *rule)
        yield


def rules_for_port(one: "Host", other: "Host", port: int, *action: str) -> list[tuple[str, ...]]:
    """Rules for all packets between two hosts that have this TCP port at either end."""
    ways = product(permutations((one.subnet, other.subnet)), ("sport", "dport"))
    return [("from", source, "to", target, "ipproto", "tcp", end, str(port), *action) for (source, target), end in ways]


@dataclass
class Host:
    """A host, which has its own subnet. `address` can change."""

    name: str
    number: int
    last_byte: int = 2

    @property
    def subnet(self) -> str:
        return f"10.83.{self.number}.0/24"

    @property
    def router(self) -> str:
        return f"10.83.{self.number}.1"

    @property
    def address(self) -> str:
        return f"10.83.{self.number}.{self.last_byte}"

    @property
    def command_prefix(self) -> tuple[str, ...]:
        """Arguments before a command that runs on the host."""
        return ("ip", "netns", "exec", self.name)

    def busiest_connections(self, other: "Host", port: int) -> list[int]:
        """Of the connections with another host that have this port at one end, the other ports. The busiest first."""
        selection = f"dst {other.address} and ( sport = :{port} or dport = :{port} )"
        command = [*self.command_prefix, "ss", "-HOtni", "state", "established", selection]
        lines = subprocess.run(command, check=True, capture_output=True, text=True).stdout.splitlines()
        lines.sort(key=lambda line: int(re.findall(r" segs_out:(\d+)|$", line)[0] or 0), reverse=True)
        ends = [int(address.rpartition(":")[2]) for line in lines for address in line.split()[2:4]]
        return [end for end in ends if end != port]

    def change_address(self) -> None:
        """Replace the address by one that the host has never had. The old one no longer answers."""
        self.last_byte += 1
        ip("-n", self.name, "address", "flush", "dev", DEVICE)
        self.set_address()

    def set_address(self) -> None:
        ip("-n", self.name, "address", "add", f"{self.address}/24", "dev", DEVICE)
        ip("-n", self.name, "route", "replace", "default", "via", self.router)


class Network:
    """The hosts and the router. Create it only after `enter_namespaces`."""

    def __init__(self) -> None:
        self._count = 0
        NAMESPACES.mkdir(exist_ok=True)
        subprocess.run(["mount", "-t", "tmpfs", "none", str(NAMESPACES)], check=True)
        ip("link", "set", "lo", "up")
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")

    def add_host(self, name: str) -> Host:
        self._count += 1
        host = Host(name, self._count)
        link = f"to-{name}"
        ip("netns", "add", name)
        ip("link", "add", link, "type", "veth", "peer", "name", DEVICE, "netns", name)
        ip("address", "add", f"{host.router}/24", "dev", link)
        ip("link", "set", link, "up")
        for device in ("lo", DEVICE):
            ip("-n", name, "link", "set", device, "up")
        host.set_address()
        return host

    def cut_one_way(self, sources: Sequence[Host], targets: Sequence[Host]) -> AbstractContextManager[None]:
        """Drop all packets from `sources` to `targets`."""
        return routing_rules(
            ("from", one.subnet, "to", other.subnet, "blackhole") for one in sources for other in targets
        )

    @contextmanager
    def cut(self, left: Sequence[Host], right: Sequence[Host]) -> Iterator[None]:
        """Drop all packets between two sets of hosts."""
        with self.cut_one_way(left, right), self.cut_one_way(right, left):
            yield
