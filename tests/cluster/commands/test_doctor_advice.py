"""Real clusters that are one step from an outage: the doctor says so, and following its advice ends the note."""

import json
import re
import shlex
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from secrets import token_hex
from urllib.request import Request, urlopen

import pytest
from support.command_line import RunCommand, runner_for
from support.node_certificates import certificates, shorten_authority
from support.nodes import NodeProcess, metrics_of, node_processes, running_nodes, wait_until
from support.operator_guides import blocks_of

from ringhold import Client, Tls

pytestmark = pytest.mark.long

ALONE = ["--partitions", "2", "--replication-factor", "1"]


@pytest.fixture
def ringhold(tmp_path: Path, monkeypatch, capsysbinary) -> RunCommand:
    monkeypatch.chdir(tmp_path)
    return runner_for([], monkeypatch, capsysbinary)


def succeed(ringhold: RunCommand, *arguments: str) -> str:
    ended = ringhold(*arguments)
    assert ended.code == 0, ended.err
    return ended.out.decode().strip()


def advised(ringhold: RunCommand, check: str) -> list[dict]:
    """The findings of a check that have advice."""
    findings = json.loads(ringhold("doctor", "cluster", "-o", "json").out)["findings"]
    assert findings[0]["check"] == "health", findings
    return [each for each in findings if each["check"] == check and each["advice"]]


def note(ringhold: RunCommand, check: str) -> dict:
    """Wait for the one note of a check, which must leave the cluster healthy."""
    found: list[dict] = []
    wait_until(lambda: found.extend(advised(ringhold, check)) or found, f"a note about {check}")
    assert [each["level"] for each in found] == ["ok"]
    succeed(ringhold, "health", "--wait", "60")
    return found[0]


def follow(ringhold: RunCommand, finding: dict, **placeholders: str) -> str:
    """Run the last command that the advice names."""
    words = shlex.split(re.findall(r"`ringhold (.+?)`", finding["advice"])[-1])
    return succeed(ringhold, *(placeholders.get(word, word) for word in words))


def samples(metrics: str, name: str) -> list[float]:
    return [float(value) for value in re.findall(rf"^ringhold_{name}(?:{{.*}})? (.+)", metrics, re.MULTILINE)]


def run_block(block: str) -> None:
    """The directories under hosts/ stand in for the machines."""
    stand_ins = f"""
        ringhold() {{ {shlex.quote(sys.executable)} -m ringhold "$@"; }}
        scp() {{ target=${{@: -1}}; cp "${{@:1:$#-1}}" "hosts/${{target%%:*}}"; }}
    """
    subprocess.run(["bash", "-ec", stand_ins + block], check=True, timeout=120, stdout=subprocess.DEVNULL)


def test_a_restored_cluster_has_no_backup(ringhold: RunCommand, tmp_path: Path, monkeypatch) -> None:
    """The metric tells it from a development cluster."""
    (old,), (new,) = (node_processes(tmp_path / name, 1, ALONE) for name in ("old", "new"))
    with running_nodes([old, new]):
        monkeypatch.setenv("RINGHOLD_ENDPOINTS", old.grpc)
        succeed(ringhold, "set", "key", "value")
        assert samples(metrics_of(old), "backup_needed") == [0]
        succeed(ringhold, "backup", "create", "backups")

        monkeypatch.setenv("RINGHOLD_ENDPOINTS", new.grpc)
        assert advised(ringhold, "backups") == []
        assert "restore the backup" in ringhold("backup", "create", "backups").err
        succeed(ringhold, "backup", "restore", "backups")
        assert samples(metrics_of(new), "backup_needed") == [1]
        follow(ringhold, note(ringhold, "backups"), DESTINATION="backups")
        assert advised(ringhold, "backups") == []
        succeed(ringhold, "backup", "create", "backups", "--incremental")


def test_a_recovered_cluster_is_not_told_to_restore(ringhold: RunCommand, tmp_path: Path, monkeypatch) -> None:
    """Its records are newer than the backup."""
    with running_nodes(node_processes(tmp_path, 2, ["--partitions", "2", "--replication-factor", "2"])) as nodes:
        (voter,) = json.loads(succeed(ringhold, "status", "--endpoints", nodes[0].grpc, "-o", "json"))["system_voters"]
        (survivor,) = (node for node in nodes if node.name == voter)
        monkeypatch.setenv("RINGHOLD_ENDPOINTS", survivor.grpc)
        succeed(ringhold, "backup", "create", "backups")
        for node in nodes:
            node.kill()
        succeed(ringhold, "recover", "--unsafe", "--yes", "--data-dir", str(survivor.data_dir))
        survivor.arguments = []  # without seeds, as `recover` advises
        survivor.start()
        survivor.wait_until_ready()
        refusal = ringhold("backup", "create", "backups").err
        assert ("--new-cluster" in refusal, "restore" in refusal) == (True, False)
        succeed(ringhold, "backup", "create", "backups", "--new-cluster")
        succeed(ringhold, "backup", "create", "backups")


def test_the_last_token_of_a_user_expires(ringhold: RunCommand, tmp_path: Path, monkeypatch) -> None:
    """The user for metrics, created as the guide says, sees a count. An operator who is no administrator sees names."""
    with running_nodes(node_processes(tmp_path, 1, ALONE)) as (node,):
        monkeypatch.setenv("RINGHOLD_ENDPOINTS", node.grpc)
        monkeypatch.setenv("RINGHOLD_TOKEN", succeed(ringhold, "user", "create", "root", "--role=admin", "-o", "plain"))
        run_block(*blocks_of("monitor.md", "Prometheus metrics"))

        def metrics() -> str:
            header = {"authorization": f"Bearer {Path('prometheus.token').read_text().strip()}"}
            with urlopen(Request(f"http://{node.http}/metrics", headers=header), timeout=30) as response:
                return response.read().decode()

        succeed(ringhold, "role", "set", "operator", "cluster.view")
        succeed(ringhold, "user", "create", "shop", "--role", "operator")
        listed = succeed(ringhold, "token", "list", "-o", "plain").splitlines()
        (permanent,) = (line.split()[0] for line in listed if "shop" in line)
        token = succeed(ringhold, "token", "create", "shop", "--expires-in", "3d", "-o", "plain")
        assert (advised(ringhold, "tokens"), sum(samples(metrics(), "expiring_users"))) == ([], 0)

        succeed(ringhold, "token", "revoke", permanent)
        with monkeypatch.context() as as_operator:
            as_operator.setenv("RINGHOLD_TOKEN", token)
            found = note(ringhold, "tokens")
        assert found["message"].endswith("shop (in 2d)")
        assert (sum(samples(metrics(), "expiring_users")), "shop" in metrics()) == (1, False)
        follow(ringhold, found, USER="shop")
        assert (advised(ringhold, "tokens"), sum(samples(metrics(), "expiring_users"))) == ([], 0)


def test_two_zones_and_an_outdated_secret(ringhold: RunCommand, tmp_path: Path, monkeypatch) -> None:
    """With a node in a third zone, the cluster serves without the zone that the note has named."""
    *founders, third = nodes = node_processes(tmp_path, 4, ["--partitions", "2", "--bootstrap-expect", "3"])
    seeds = ",".join(node.http for node in founders)
    for node, zone in zip(nodes, ("east", "east", "west", "north"), strict=True):
        node.arguments = [*node.arguments, "--seeds", seeds, "--zone", zone, "--host", node.name]
    west = founders[-1]
    monkeypatch.setenv("RINGHOLD_ENDPOINTS", west.grpc)
    with running_nodes(founders), Client(west.grpc, timeout=60) as client:
        assert "the zone east " in note(ringhold, "zones")["message"]

        # The node with the highest ID opens no connection, so the others report the cause.
        last = max(client.admin.topology().nodes, key=lambda each: each.id)
        (outdated,) = (node for node in founders if node.name == last.name)
        secret = Path(shutil.copy(outdated.secret_file, tmp_path / "outdated"))
        secret.write_text(token_hex(32))
        outdated.environment = {"RINGHOLD_CLUSTER_SECRET_FILE": str(secret)}
        outdated.kill()
        outdated.start()
        monkeypatch.setenv("RINGHOLD_ENDPOINTS", next(node.grpc for node in founders if node is not outdated))
        wait_until(
            lambda: any(each["advice"].startswith("Copy the cluster secret") for each in advised(ringhold, "ports")),
            "the doctor blames the secret",
        )
        shutil.copy(outdated.secret_file, secret)
        succeed(ringhold, "health", "--wait", "60")

        with running_nodes([third]):
            wait_until(lambda: not advised(ringhold, "zones") and client.admin.status().is_settled, "the moves end")
            for node in founders[:2]:
                node.kill()
            for number in range(8):
                client.set(f"key-{number}", "value")


def days_left(node: NodeProcess) -> int:
    (left_s,) = samples(metrics_of(replace(node, certificates=Path("certs"))), "certificate_expires_in_seconds")
    return round(left_s / 86_400)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has the address 127.0.0.2 by default")
def test_certificates_that_clients_will_reject(ringhold: RunCommand, tmp_path: Path, monkeypatch) -> None:
    """One lacks its host, one comes without its key, and then the CA is rotated as the guide says."""
    certs = certificates(tmp_path / "certs", "node-1", "node-2", "node-3")
    hosts = [shutil.copytree(certs, tmp_path / "hosts" / f"10.0.0.{number}") for number in (1, 2, 3)]
    (node,) = node_processes(tmp_path, 1, ALONE)
    port = node.grpc.rpartition(":")[2]
    node.certificates, node.grpc = hosts[0], f"0.0.0.0:{port}"
    node.arguments = [*node.arguments, "--advertise-grpc", f"127.0.0.2:{port}"]
    monkeypatch.setenv("RINGHOLD_ENDPOINTS", f"127.0.0.1:{port}")
    monkeypatch.setenv("RINGHOLD_TLS_CA_FILE", "certs/ca.crt")

    def check_serves() -> None:
        wait_until(lambda: not advised(ringhold, "certificate"), "the node has loaded the files")
        with Client(f"127.0.0.2:{port}", tls=Tls(certs / "ca.crt")) as client:
            client.set("key", "value")

    with running_nodes([node]):
        follow(ringhold, note(ringhold, "certificate"))
        shutil.copy(certs / "node-1.crt", hosts[0])
        wait_until(lambda: "is not the key of" in str(advised(ringhold, "certificate")), "the key is missed")
        shutil.copy(certs / "node-1.key", hosts[0])
        check_serves()

        shorten_authority(certs, 5)
        shutil.copy(certs / "ca.crt", hosts[0])
        assert note(ringhold, "certificate")["message"] == "it is valid for 5.0 more days, because of its CA"
        assert "the CA of node-1 expires in 4 days" in succeed(ringhold, "status", "-o", "table")
        assert days_left(node) == 5

        trust_both, replace_all, drop_old = blocks_of("security.md", "Rotate the certificate authority")
        run_block(trust_both)
        assert days_left(node) == 5
        run_block(replace_all)
        check_serves()
        assert days_left(node) == 365
        run_block(drop_old)
        check_serves()
