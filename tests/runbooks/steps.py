"""Follows the sections of the manual, and checks that each has done what it promises."""

import json
import re
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path

from support.documented_commands import FENCED
from support.nodes import wait_until

from ringhold import Client, NodeStatus, Tls

from .application import INITIAL_ORDERS
from .machines import Machine

MANUAL = Path(__file__).parents[2] / "docs" / "operate"
ADMIN_DIRECTORY = "/root/ringhold-admin"
RESUME_SHELL = r"touch ~/shell; . ~/shell; PS4='+ \t '; set -x"
CHECK_LAST_COMMAND = "{ test $? = 0; set +x; } 2>/dev/null"
"""`set -e` alone would overlook a final `a && b` whose first command fails."""
SAVE_SHELL = '{ export -p; echo "cd $PWD"; } >~/shell'
DIAGNOSIS_INTERVAL_S = 5.0
FALSE_ALARM = re.compile(r".*(?:PERMISSION_DENIED|\bopen\b.*\bports?\b|firewall).*", re.IGNORECASE)


def blocks(page: str, heading: str) -> list[str]:
    """The `sh` blocks between a heading and the next one."""
    sections = re.split(r"^##+ ", (MANUAL / page).read_text(), flags=re.MULTILINE)
    (section,) = (each for each in sections if each.startswith(f"{heading}\n"))
    found = [block for language, block in FENCED.findall(section) if language == "sh"]
    assert found, f"{page} has no commands under {heading!r}"
    return found


@dataclass
class Site:
    """The admin machine and the hosts, of which the first has the address 10.0.0.1."""

    admin: Machine
    hosts: Sequence[Machine]

    def enter(self, block: str) -> str:
        """Run commands on the admin machine, with the directory and the variables that earlier ones have left."""
        return self.admin.run("\n".join([RESUME_SHELL, block, CHECK_LAST_COMMAND, SAVE_SHELL]))

    def follow(self, page: str, heading: str) -> None:
        for block in blocks(page, heading):
            self.enter(block)

    def client(self, user: str) -> Client:
        """With the endpoints and the deadline that the manual asks of applications."""
        directory = self.admin.file(ADMIN_DIRECTORY)
        endpoints = [f"{host.address}:50051" for host in self.hosts[:3]]
        token = (directory / f"{user}.token").read_text().strip()
        return Client(endpoints, tls=Tls(ca_file=directory / "certs/ca.crt"), token=token, timeout=10)

    def members(self) -> dict[str, NodeStatus]:
        """By name. Every runbook must end with a healthy cluster."""
        with self.client("root") as client:
            status = client.admin.status()
        assert status.health == "HEALTHY", status.problems
        return {each.node.name: each for each in status.nodes if each.node.state != "REMOVED"}


def deploy(site: Site) -> None:
    for heading in ("Create the secrets", "Run as a systemd service", "Start a cluster"):
        site.follow("deploy.md", heading)
    connection = "--endpoints 10.0.0.1:50051 --tls-ca-file /etc/ringhold/ca.crt"
    remote = site.hosts[1].try_run(f"ringhold user create root --role admin --timeout 3 {connection}")
    assert remote.returncode != 0, "another machine has created the first user"
    assert f"ringhold user create root --role admin {connection}`" in remote.stdout, remote.stdout
    all_nodes = connection.replace("10.0.0.1:50051", "10.0.0.1:50051,10.0.0.2:50051,10.0.0.3:50051")
    site.hosts[2].run(f"ringhold set hello world {all_nodes}")  # the client must find the node that serves it
    site.follow("deploy.md", "Create the first user")
    assert [(each.engine, each.insecure) for each in site.members().values()] == [("rocksdb", False)] * 3


def back_up(site: Site) -> None:
    site.follow("deploy.md", "Set up daily backups")
    listed = json.loads(site.admin.run("ringhold backup list /var/backups/ringhold -o json"))
    (backup,) = listed["backups"]
    assert backup["records"] >= INITIAL_ORDERS


def restart(site: Site) -> None:
    site.follow("scale.md", "Change a setting on all nodes")
    site.follow("scale.md", "Rolling restart")
    assert all("service exited with 0" in host.journal for host in site.hosts[:3])
    assert all(each.reachable for each in site.members().values())
    with site.client("root") as client:
        assert [each.slow_request_s for each in client.admin.activity().nodes] == [0.25] * 3


def add(site: Site) -> None:
    site.follow("scale.md", "Add a node")
    added = site.members()["node-4"]
    assert added.node.state == "NORMAL"
    assert added.replicas > 20


def replace_disk(site: Site) -> None:
    """Meanwhile the operator keeps asking what is wrong, and must not be sent after tokens or firewalls."""
    old_id = site.members()["node-1"].node.id
    earlier_journals = [host.journal for host in site.hosts]  # the founders have rightly logged refused connections
    stop, start = blocks("scale.md", "Replace a disk")
    site.enter(stop)
    site.hosts[0].replace_disk()
    diagnose = (
        f". {ADMIN_DIRECTORY}/env.sh; export COLUMNS=500; ringhold status; ringhold doctor cluster || test $? = 1"
    )
    shown = []
    with ThreadPoolExecutor(1) as thread:
        replacement = thread.submit(site.enter, start)
        while not wait([replacement], DIAGNOSIS_INTERVAL_S).done:
            shown.append(site.admin.run(diagnose))
    assert shown
    shown.append(replacement.result())
    shown += [host.journal.removeprefix(earlier) for host, earlier in zip(site.hosts, earlier_journals, strict=True)]
    alarms = [line for text in shown for line in text.splitlines() if FALSE_ALARM.match(line)]
    assert not alarms, "\n".join(alarms)
    replaced = site.members()["node-1"]
    assert replaced.node.id != old_id
    assert replaced.replicas > 20


def heal(site: Site) -> None:
    site.hosts[2].run("systemctl kill --signal KILL ringhold")
    site.follow("scale.md", "Heal without waiting")
    assert site.members()["node-3"].node.vacated
    site.follow("scale.md", "When a vacated node returns")
    returned = site.members()["node-3"]
    assert not returned.node.vacated
    assert returned.replicas > 20


def decommission(site: Site) -> None:
    site.follow("scale.md", "Decommission a node")
    wait_until(lambda: "service exited with 0" in site.hosts[3].journal, "the removed node exits")
    assert site.members().keys() == {"node-1", "node-2", "node-3"}


STEPS: dict[str, Callable[[Site], None]] = {
    "backup": back_up,
    "restart": restart,
    "add": add,
    "disk": replace_disk,
    "heal": heal,
    "decommission": decommission,
}
