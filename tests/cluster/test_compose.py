"""Runs the commands and variables of compose.yaml as processes, with folders for volumes and ports for names."""

import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest
import yaml
from support.kustomize import MANIFESTS, ROOT
from support.nodes import NodeProcess, running_nodes, wait_until
from support.ports import free_ports

from ringhold import Client


@dataclass
class Container(NodeProcess):
    """A node that has only the image's command and settings, and variables."""

    @property
    def command(self) -> list[str]:
        return ["serve"]


@pytest.mark.exhaustive
def test_compose_starts_a_cluster(tmp_path: Path) -> None:
    """The secret is created once, and the three nodes form a cluster with it."""
    services = yaml.safe_load((ROOT / "compose.yaml").read_text())["services"]
    first, shared = services.pop("secret"), tmp_path / "secret"
    shared.mkdir()
    secrets = set()
    for _ in range(2):
        subprocess.run([*first["entrypoint"], first["command"][0].replace("/data", str(shared))], check=True)
        secrets.add((shared / "cluster-secret").read_text())
    assert len(secrets) == 1
    ports = iter(free_ports(2 * len(services)))
    here = {f"{name}:{port}": f"127.0.0.1:{next(ports)}" for name in services for port in (50051, 50052)}
    here["/run/secrets/ringhold"] = str(shared)
    nodes = []
    for name, service in services.items():
        assert service["volumes"] == [f"{name}:/data", "secret:/run/secrets/ringhold:ro"]
        grpc, http = here[f"{name}:50051"], here[f"{name}:50052"]
        variables = {
            **{
                key: re.sub("|".join(here), lambda at: here[at[0]], each)
                for key, each in service["environment"].items()
            },
            "RINGHOLD_CONFIG": str(MANIFESTS / "image.toml"),
            "RINGHOLD_DATA_DIR": str(tmp_path / name),
            "RINGHOLD_GRPC": grpc,
            "RINGHOLD_HTTP": http,
        }
        nodes.append(Container(name, grpc, http, tmp_path / name, environment=variables))
    with running_nodes(nodes), Client(nodes[0].grpc) as client:
        client.set("key", "value")
        assert sorted(node.name for node in client.admin.topology().nodes) == list(services)
        wait_until(lambda: all(node.http_status("/health/caught-up") == 200 for node in nodes), "all have caught up")
