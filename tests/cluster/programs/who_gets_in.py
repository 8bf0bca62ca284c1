"""Starts a node as an ordinary Unix user, and prints as JSON how it treats each client. Run it in private namespaces.

The node's host is connected like a container, so this process is at its gateway. The stages are `no users`, and after
the owner has run the command that a refusal names, `no token` and `token`. The namespaces end all processes.
"""

import json
import os
import re
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from chaos.network import DEVICE, Host, Network, ip
from support.node_certificates import certificates
from support.nodes import wait_until

from ringhold.core.text.open_nodes import FIRST_USER_COMMAND

from .knocking import KEY, VALUE, Visit

OWNER, OTHER_USER = 61_001, 61_002
PORT = 50_051
FORWARDED_PORT = 40_051
RINGHOLD = (sys.executable, "-m", "ringhold")


def as_user(user: int) -> tuple[str, ...]:
    """The capability lets it read the interpreter and the tests, which may be in root's home directory."""
    reading = ("--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search")
    in_access_checks = "--securebits=+no_setuid_fixup"  # otherwise `os.access` ignores capabilities
    return ("setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups", *reading, in_access_checks)


def start_program(prefix: Sequence[str], name: str, *arguments: str) -> "subprocess.Popen[str]":
    command = [*prefix, sys.executable, "-m", f"cluster.programs.{name}", *arguments]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def ipv6_of(host: Host) -> str:
    return f"fd83:{host.number}::2"


def add_host(network: Network, name: str) -> Host:
    host = network.add_host(name)
    router = f"fd83:{host.number}::1"
    ip("address", "add", f"{router}/64", "dev", f"to-{name}", "nodad")
    ip("-n", name, "address", "add", f"{ipv6_of(host)}/64", "dev", DEVICE, "nodad")
    ip("-n", name, "-6", "route", "add", "default", "via", router)
    return host


@dataclass
class Site:
    """The node's host, and the clients. `tls` is `plain`, `tls` or `mutual`."""

    folder: Path
    way: str
    tls: str

    def __post_init__(self) -> None:
        network = Network()
        for setting, value in {"all/forwarding": "1", "default/accept_dad": "0"}.items():
            Path("/proc/sys/net/ipv6/conf", setting).write_text(value)
        self.server, other = add_host(network, "server"), add_host(network, "other")
        self.as_owner = (*self.server.command_prefix, *as_user(OWNER), "env", f"HOME={self.folder}")
        as_other_user = (*self.server.command_prefix, *as_user(OTHER_USER))
        self.port = PORT + 2 * (self.way == "processes")  # that of the second process
        ports = (f"{FORWARDED_PORT + step}:{self.port + step}" for step in (0, 1))
        self.forwarder = start_program(as_other_user, "port_forwarder", *ports)
        prefixes = {
            "owner": self.as_owner,
            "root": self.server.command_prefix,
            "other user": as_other_user,
            "gateway": (),
            "other host": other.command_prefix,
        }
        self.clients = {name: start_program(prefix, "knocking") for name, prefix in prefixes.items()}
        self.certificates = "" if self.tls == "plain" else str(self.folder / "certs")
        if self.certificates:
            certificates(Path(self.certificates), "node", "node-2", users=("alice",))
        if self.way == "local":
            subprocess.run([*RINGHOLD, "set", "a", "b", "--local", self.folder / "data"], check=True, stdout=2)
            subprocess.run(["flock", self.folder / "data" / "node.lock", "true"], check=True)  # until its node stops
        for path in (self.folder, *self.folder.rglob("*")):
            os.chown(path, OWNER, OWNER)

    def tls_flags(self, name: str) -> list[str]:
        files = {"ca": "ca.crt", "cert": f"{name}.crt", "key": f"{name}.key"} if self.certificates else {}
        return [f"--tls-{kind}-file={self.certificates}/{file}" for kind, file in files.items()]

    def start_node(self) -> None:
        directory = str(self.folder / "data")
        command = f"""serve --grpc 0.0.0.0:{PORT} --http 0.0.0.0:{PORT + 1} --bootstrap-expect 1 --name node
            --advertise-grpc 127.0.0.1:{PORT} --advertise-http 127.0.0.1:{PORT + 1}""".split()
        command += self.tls_flags("node") or ["--insecure"]
        command += ["--processes=2"] * (self.way == "processes")
        command += ["--tls-client-auth"] * (self.tls == "mutual")
        command = ["dev", "--nodes", "1"] if self.way == "dev" else command
        settings = ["RINGHOLD_PARTITIONS=1", "RINGHOLD_REPLICATION_FACTOR=1", "RINGHOLD_LOG_LEVEL=warning"]
        node = subprocess.Popen([*self.as_owner, *settings, *RINGHOLD, *command, "--data-dir", directory], stdout=2)
        scheme = "https" if self.certificates else "http"
        probe = [*self.server.command_prefix, "curl", "-fks", f"{scheme}://127.0.0.1:{self.port + 1}/health/ready"]

        def is_ready() -> bool:
            assert node.poll() is None
            return subprocess.run(probe, check=False, capture_output=True).returncode == 0

        wait_until(is_ready, "the node is ready")
        assert self.forwarder.stdout.readline()

    def run_as_owner(self, *words: str) -> str:
        command = [*self.as_owner, *RINGHOLD, *words, *self.tls_flags("alice"), "--timeout", "60", "-o", "plain"]
        return subprocess.check_output(command, text=True).strip()

    def outcomes(self, token: str = "") -> dict[str, dict[str, str]]:
        """For each client and IP version, the outcome at each interface."""
        asked = {}
        is_loopback_only = self.way == "dev"
        versions = {4: ("127.0.0.1", self.server.address), 6: ("[::1]", f"[{ipv6_of(self.server)}]")}
        for version, (loopback, address) in list(versions.items())[: 1 if is_loopback_only else 2]:
            routes = {name: (name, loopback, self.port, {}) for name in ("owner", "root", "other user")}
            routes["port forwarder"] = ("other host", address, FORWARDED_PORT, {})
            routes["root's proxy"] = ("root", loopback, self.port, {"x-forwarded-for": "127.0.0.1"})
            if not is_loopback_only:
                routes["owner by address"] = ("owner", address, self.port, {})
                routes |= {name: (name, address, self.port, {}) for name in ("gateway", "other host")}
            for name, (client, host, port, headers) in routes.items():
                visit = Visit(f"{host}:{port}", f"{host}:{port + 1}", headers, token, self.certificates)
                print(json.dumps(asdict(visit)), file=self.clients[client].stdin, flush=True)
                asked[f"{name}/IPv{version}"] = self.clients[client]
        return {name: json.loads(client.stdout.readline()) for name, client in asked.items()}


def main(folder: str, way: str, tls: str) -> None:
    site = Site(Path(folder), way, tls)
    site.start_node()
    site.run_as_owner("set", KEY, VALUE.decode())
    table = {"no users": site.outcomes()}
    (advised,) = re.findall(r"`ringhold (.*?)`", FIRST_USER_COMMAND)
    token = site.run_as_owner(*advised.replace("ADDRESS", f"127.0.0.1:{PORT}").split())
    print(json.dumps(table | {"no token": site.outcomes(), "token": site.outcomes(token)}))


if __name__ == "__main__":
    main(*sys.argv[1:])
