"""Reads compose.yaml as the containers that `docker compose up` would start. It rejects a key that it does not know."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import yaml
from external.image.container import REPOSITORY

APPLIED_KEYS = {"entrypoint", "command", "environment", "ports", "volumes", "hostname", "depends_on"}
IGNORED_KEYS = {"image", "build", "pull_policy", "restart", "mem_limit", "network_mode", "healthcheck"}


@dataclass(frozen=True)
class Service:
    """What a container is started with. `ports` and `volumes` are written as for `docker run`."""

    name: str
    hostname: str
    ports: Sequence[str] = ()
    volumes: Sequence[str] = ()
    variables: Mapping[str, str] = field(default_factory=dict)
    command: Sequence[str] = ()
    """Replaces the image's entry point and command."""


def compose_services() -> tuple[list[Service], list[Service]]:
    """The services that must complete first, and those that keep running. Names get the project's prefix."""
    document = yaml.safe_load((REPOSITORY / "compose.yaml").read_text())
    project, services = document["name"], document["services"]
    awaited = {
        name
        for keys in services.values()
        for name, dependency in keys.get("depends_on", {}).items()
        if dependency["condition"] == "service_completed_successfully"
    }
    jobs, servers = [], []
    for name, keys in services.items():
        assert keys.keys() <= APPLIED_KEYS | IGNORED_KEYS, f"unknown keys in the service {name}"
        service = Service(
            name=f"{project}-{name}-1",
            hostname=keys.get("hostname", name),
            ports=keys.get("ports", ()),
            volumes=[f"{project}_{volume}" for volume in keys["volumes"]],
            variables=keys.get("environment", {}),
            command=[*keys["entrypoint"], *keys["command"]] if "entrypoint" in keys else (),
        )
        (jobs if name in awaited else servers).append(service)
    return jobs, servers
