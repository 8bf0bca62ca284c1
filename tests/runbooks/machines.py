"""Empty hosts with the manual's addresses, slow links and small disks. Create them only after `enter_namespaces`."""

import shutil
import subprocess
import sys
from pathlib import Path

from chaos.network import DEVICE, Network, ip
from support.nodes import wait_until

MACHINES, STAND_INS, LOGS = Path("/run/machines"), Path("/run/stand_ins"), Path("/run/logs")
LINK = ("root", "tbf", "rate", "25mbit", "burst", "32kb", "latency", "50ms")
MOUNT_DISK = "mount -t tmpfs -o size=400m,mode=755 disk /var/lib/ringhold"
COMMAND_S_MAX = 300

BOOT = """
hostname "$1"
# Changes to these directories stay in memory. Their contents remain visible, because Python may be installed there.
for directory in /etc /opt /root /usr/local/bin /var; do
  mkdir -p "upper$directory" "work$directory"
  mount -t overlay -o "lowerdir=$directory,upperdir=$PWD/upper$directory,workdir=$PWD/work$directory" none $directory
done
mkdir -p /etc/cron.daily /etc/systemd/system /opt/ringhold/bin /var/backups /var/lib/ringhold
ln -sf "$2" /opt/ringhold/bin/ringhold
ln -sf /opt/ringhold/bin/ringhold /usr/local/bin/ringhold
echo $$ >pid.new
mv pid.new pid
exec sleep infinity
"""


def create_network(logs: Path) -> Network:
    """Also gives this process and all machines a private /run, with the stand-ins and a link to `logs`."""
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "none", "/run"], check=True)
    shutil.copytree(Path(__file__).with_name("stand_ins"), STAND_INS)
    LOGS.mkdir()
    subprocess.run(["mount", "--bind", logs, LOGS], check=True)
    return Network()


class Machine:
    """A host on which Ringhold is installed, and nothing else is set up."""

    def __init__(self, network: Network, name: str, address: str) -> None:
        self.address = address
        self._log = LOGS / f"{name}.log"
        host = network.add_host(name)
        ip("-n", name, "address", "add", f"{address}/32", "dev", DEVICE)
        ip("-n", name, "route", "replace", "default", "via", host.router, "src", address)
        ip("route", "add", address, "via", host.address)
        subprocess.run(["tc", "qdisc", "add", "dev", f"to-{name}", *LINK], check=True)
        subprocess.run(["tc", "-n", name, "qdisc", "add", "dev", DEVICE, *LINK], check=True)
        state = MACHINES / address
        state.mkdir(parents=True)
        boot = [
            "unshare",
            "--mount",
            "--uts",
            "sh",
            "-ec",
            BOOT,
            "boot",
            name,
            Path(sys.executable).with_name("ringhold"),
        ]
        self._init = subprocess.Popen([*host.command_prefix, *boot], cwd=state, umask=0o022)
        wait_until((state / "pid").exists, f"{name} has booted", 30)
        self.run(MOUNT_DISK)

    def try_run(self, script: str) -> "subprocess.CompletedProcess[str]":
        """Run shell code as root until a command fails. The output includes stderr, and is logged as it appears."""
        logged = f"set -eo pipefail; (\n{script}\n) 2>&1 | tee -a {LOGS}/commands.log"
        command = [STAND_INS / "ssh", self.address, logged]
        return subprocess.run(command, input="", stdout=subprocess.PIPE, text=True, timeout=COMMAND_S_MAX, check=False)

    def run(self, script: str) -> str:
        ended = self.try_run(script)
        assert ended.returncode == 0, f"exit code {ended.returncode} on {self.address}:\n{ended.stdout[-4000:]}"
        return ended.stdout

    def file(self, path: str) -> Path:
        """Where this process sees a file of the machine."""
        return Path(f"/proc/{self._init.pid}/root{path}")

    def replace_disk(self) -> None:
        """As on a new ext4 file system, there is only `lost+found`."""
        self.run(f"umount /var/lib/ringhold; {MOUNT_DISK}; mkdir -m 700 /var/lib/ringhold/lost+found")

    @property
    def journal(self) -> str:
        return self._log.read_text() if self._log.exists() else ""
