"""Who gets in: each way to run a node, each kind of client and each interface, with real Unix users and hosts."""

import json
import os
import subprocess
import sys
from itertools import product
from pathlib import Path

import pytest
from chaos.network import PRIVATE, why_unavailable
from support.skips import skip_without

pytestmark = pytest.mark.long

OWNERS = {"owner", "owner by address", "root"}
HOST = {*OWNERS, "other user", "port forwarder", "root's proxy"}
TRUSTED = {"default": OWNERS, "host": HOST, "gateway": {*HOST, "gateway"}, "everyone": {*HOST, "gateway", "other host"}}
DOORS = ("grpc", "direct", "rest", "console", "metrics", "grpc users", "direct users")

CASES = [
    *product(["serve"], TRUSTED, ["plain", "tls"]),
    *product(["processes", "local"], ["default"], ["plain", "tls"]),
    ("serve", "default", "mutual"),
    ("processes", "host", "plain"),
    ("dev", "default", "plain"),
    ("dev", "host", "plain"),
]


def expected(stage: str, client: str, door: str, trusted: set[str]) -> str:
    if stage == "no users":
        return "served" if client in (OWNERS if door.endswith("users") else trusted) else "NOT_LOCAL"
    return "served" if stage == "token" else "UNAUTHENTICATED"


@pytest.mark.ci_variants("serve-default-plain")
@pytest.mark.parametrize(("way", "trust", "tls"), CASES)
def test_who_gets_in(way: str, trust: str, tls: str, tmp_path: Path) -> None:
    """Without users, `trust` or a certificate admits a client, and only the owner creates one. Then only tokens do."""
    skip_without("curl", "ip", "setpriv", "flock")
    if reason := why_unavailable():
        pytest.skip(f"this user may not create network namespaces: {reason}")
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    environment |= {} if trust == "default" else {"RINGHOLD_TRUST": trust}
    command = [*PRIVATE, sys.executable, "-m", "cluster.programs.who_gets_in", tmp_path, way, tls]
    table = json.loads(subprocess.check_output(command, cwd=Path(__file__).parents[2], env=environment))

    trusted = TRUSTED["everyone" if tls == "mutual" else trust]
    cells = [(stage, client, door) for stage in table for client in table[stage] for door in DOORS]
    assert len(cells) == 3 * (5 if way == "dev" else 16) * len(DOORS)
    wrong = [
        f"{stage}: {client} at {door}: {outcome}"
        for stage, client, door in cells
        if (outcome := table[stage][client][door]) != expected(stage, client.partition("/")[0], door, trusted)
    ]
    assert not wrong, "\n".join(wrong)
