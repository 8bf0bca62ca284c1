"""Checks who gets into a container of the image, with a real node, real Unix users and network namespaces."""

import json
import os
import re
import secrets
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from itertools import product
from pathlib import Path

import pytest
from chaos.network import PRIVATE, why_unavailable

from .kustomize import MANIFESTS, ROOT
from .node_certificates import certificates
from .skips import skip_without

CLIENTS = {"exec", "sidecar", "host", "other container"}
OF_SEVERAL_NODES = re.compile(r"seeds|bootstrap.expect|advertise|cluster|on.sigterm|peers.service", re.IGNORECASE)
"""The settings that a single node outside of Kubernetes can't have. None of them is about clients."""


@dataclass
class Container:
    """`token` is the administrator's, if the node creates one. `certificates` is a folder, if it has TLS."""

    arguments: list[str]
    variables: dict[str, str]
    token: str
    certificates: str


def container_in(folder: Path, arguments: Sequence[str], variables: Mapping[str, str], *, has_token: bool) -> Container:
    """A single node with the settings of a deployment, whose volumes and Secrets are in `folder`."""
    token = secrets.token_hex(32) if has_token else ""
    (folder / "users").mkdir()
    if token:
        (folder / "users" / "admin").write_text(token)
    tls = certificates(folder / "certs", "ringhold-0", users=("alice",)) if "RINGHOLD_TLS_CA_FILE" in variables else ""

    def here(text: str) -> str:
        text = re.sub(r"/run/secrets/ringhold-(ca|tls)", str(tls), text.replace("/data", f"{folder}/data"))
        return text.replace("/run/secrets/ringhold-users", f"{folder}/users")

    own = {
        "RINGHOLD_CONFIG": str(MANIFESTS / "image.toml"),
        "RINGHOLD_DATA_DIR": f"{folder}/data",
        "RINGHOLD_PARTITIONS": "1",
        "RINGHOLD_TOKEN": "" if "RINGHOLD_TOKEN_FILE" in variables else token,
    }
    return Container(
        [here(each) for each in arguments if not OF_SEVERAL_NODES.search(each.partition("=")[0])],
        own | {name: here(value) for name, value in variables.items() if not OF_SEVERAL_NODES.search(name)},
        token,
        str(tls),
    )


def check_who_gets_in(folder: Path, container: Container, trusted: set[str]) -> None:
    """Without users, only the `trusted` clients are served, and only `exec` may create one. Then only tokens count."""
    skip_without("curl", "ip", "setpriv")
    if reason := why_unavailable():
        pytest.skip(f"this user may not create network namespaces: {reason}")
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    program = [sys.executable, "-m", "cluster.programs.who_gets_into_a_container"]
    command = [*PRIVATE, *program, folder, json.dumps(asdict(container))]
    table = json.loads(subprocess.check_output(command, cwd=ROOT / "tests", env=environment))

    def expected(stage: str, client: str, door: str) -> str:
        if stage == "no users":
            return "served" if client in ({"exec"} if door.endswith("users") else trusted) else "NOT_LOCAL"
        return "served" if stage == "token" else "UNAUTHENTICATED"

    stages = ["no token", "token"] if container.token else ["no users", "no token", "token"]
    doors = ("grpc", "direct", "rest", "console", "metrics", "grpc users", "direct users")
    cells = {cell: table[cell[0]][cell[1]][cell[2]] for cell in product(stages, CLIENTS, doors)}
    wrong = {cell: outcome for cell, outcome in cells.items() if outcome != expected(*cell)}
    assert not wrong, wrong
