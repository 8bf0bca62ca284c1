"""Runs a node with the settings of a container, and prints as JSON how it treats each client. Run it in namespaces.

The arguments are a folder that stands for the container's file system, and a `Container` as JSON. This process is the
container's host. Without a token, the stage `no users` comes first, and ends with the advice of a refusal.
"""

import json
import re
import subprocess
import sys
from dataclasses import asdict
from pathlib import Path

from chaos.network import Network
from support.container_access import Container
from support.nodes import wait_until

from ringhold.core.text.open_nodes import FIRST_USER_COMMAND

from .knocking import KEY, VALUE, Visit
from .who_gets_in import OTHER_USER, RINGHOLD, add_host, as_user, start_program

IMAGE_USER = 65_532


def main(folder: Path, container: Container) -> None:
    network = Network()
    inside, neighbour = add_host(network, "container"), add_host(network, "neighbour")
    variables = (f"{name}={value}" for name, value in container.variables.items())
    execute = (*inside.command_prefix, *as_user(IMAGE_USER), "env", f"HOME={folder}", *variables)
    subprocess.run(["chown", "-R", str(IMAGE_USER), folder], check=True)
    node = subprocess.Popen([*execute, *RINGHOLD, *container.arguments], stdout=2)
    clients = {
        "exec": (start_program(execute, "knocking"), "127.0.0.1"),
        "sidecar": (start_program((*inside.command_prefix, *as_user(OTHER_USER)), "knocking"), "127.0.0.1"),
        "host": (start_program((), "knocking"), inside.address),
        "other container": (start_program(neighbour.command_prefix, "knocking"), inside.address),
    }

    def outcomes(token: str) -> dict[str, dict[str, str]]:
        found = {}
        for name, (client, host) in clients.items():
            visit = Visit(f"{host}:50051", f"{host}:50052", {}, token, container.certificates)
            print(json.dumps(asdict(visit)), file=client.stdin, flush=True)
            found[name] = json.loads(client.stdout.readline())
        return found

    def status_without_a_token(path: str) -> str:
        assert node.poll() is None
        url = f"{'https' if container.certificates else 'http'}://{inside.address}:50052{path}"
        curl = ["curl", "-ks", "-o", "/dev/null", "-w", "%{http_code}", url]
        return subprocess.run(curl, check=False, capture_output=True, text=True).stdout

    wait_until(lambda: status_without_a_token("/health/ready") == "200", "the node is ready")
    if container.token:
        wait_until(lambda: status_without_a_token("/metrics") == "401", "the node has created its first users")
    subprocess.run([*execute, *RINGHOLD, "set", KEY, VALUE, "--timeout", "60"], check=True, stdout=2)
    table, token = {}, container.token
    if not token:
        table["no users"] = outcomes("")
        (advised,) = re.findall(r"`ringhold (.*?)`", FIRST_USER_COMMAND)
        words = advised.replace("ADDRESS", "127.0.0.1:50051").split()
        token = subprocess.check_output([*execute, *RINGHOLD, *words, "-o", "plain"], text=True).strip()
    print(json.dumps(table | {"no token": outcomes(""), "token": outcomes(token)}))


if __name__ == "__main__":
    main(Path(sys.argv[1]), Container(**json.loads(sys.argv[2])))
