"""No command locks a node's user out of its data directory, and errors name the file that a user may not use."""

import json
import os
import pwd
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from support.command_line import RunCommand, runner_for
from support.node_certificates import certificates
from support.ports import free_ports
from support.stopped_nodes import make_node

from ringhold.node.cli.doctor.node_user import NodeUser, acting_as
from ringhold.node.state.datadir.cluster_secret import create_cluster_secret
from ringhold.node.state.datadir.directory import DataDirectory, read_identity
from ringhold.node.state.datadir.ownership import give_files, preserving_access
from ringhold.node.state.storage.directory_lock import DataDirectoryError
from ringhold.node.state.storage.engine import EngineDamaged, EngineFailed
from ringhold.node.state.storage.opening import ENGINES, open_engine

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root may change owners")

SERVICE = pwd.getpwnam("nobody").pw_uid
ARBITRARY, OTHER, VOLUME_GROUP = 1_000_620_000, 1_000_630_000, 5_555


@pytest.fixture
def ringhold(monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]) -> RunCommand:
    return runner_for([f"127.0.0.1:{free_ports(1)[0]}"], monkeypatch, capsysbinary)


@pytest.fixture
def top() -> Iterator[Path]:
    """A directory that other users can enter, unlike `tmp_path`."""
    with TemporaryDirectory() as name:
        Path(name).chmod(0o755)
        yield Path(name)


def give(folder: Path, user: int, group: int | None = None) -> Path:
    """Change the owner. A group gets access as a volume's fsGroup does."""
    for path in (folder, *folder.rglob("*")):
        os.chown(path, user, user if group is None else group)
        if group is not None:
            path.chmod(0o2770 if path.is_dir() else 0o660)
    return folder


def as_user(user: int):
    return acting_as(NodeUser(user, (user, VOLUME_GROUP), Path()))


def state_of(folder: Path) -> dict[Path, tuple[int, int]]:
    return {path: (path.stat().st_uid, path.stat().st_mtime_ns) for path in folder.rglob("*")}


@pytest.mark.parametrize(
    "command",
    [
        "recover --unsafe --yes --data-dir {node}",
        "recover apply {top}/plan.json --yes --data-dir {node}",
        "recover trust --unsafe --generation 7 --data-dir {node}",
        "recover mark --data-dir {node}",
        "upgrade --yes {node}",
        "dev --nodes 1 --data-dir {top}",
    ],
)
def test_root_is_refused_and_told_the_command(ringhold, top: Path, monkeypatch, command: str) -> None:
    """Nothing changes, not even the lock file."""
    node = make_node(top / "node-1", "sqlite")
    if "apply" in command:
        report = ringhold("recover", "inspect", "--data-dir", str(node)).out
        (top / "plan.json").write_bytes(ringhold("recover", "plan", "--unsafe", "-", stdin=report).out)
    before = state_of(give(node, SERVICE))
    command = command.format(node=node, top=top)
    monkeypatch.setattr(sys, "argv", ["/opt/bin/ringhold", *command.split()])
    ended = ringhold(*command.split())
    assert (ended.code, state_of(node)) == (1, before)
    assert ended.err.endswith(f": sudo -u nobody /opt/bin/ringhold {command}\n")


@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("command", ["recover", "recover inspect", "recover salvage --partition 0"])
def test_root_may_read_a_node_and_keeps_none_of_its_files(ringhold, top: Path, engine: str, command: str) -> None:
    """A command that changes no data ends as it does for the owner, and a file that was root's before stays so."""
    node = make_node(top / "node", engine)
    for_owner = ringhold(*command.split(), "--data-dir", str(node))
    give(node, SERVICE)
    (node / "notes").touch()
    ended = ringhold(*command.split(), "--data-dir", str(node))
    assert (ended.code, ended.err) == (for_owner.code, for_owner.err)
    assert [path.name for path in node.rglob("*") if path.stat().st_uid != SERVICE] == ["notes"]


def test_root_gives_away_no_file_behind_a_link(top: Path) -> None:
    """The node's user can replace a subdirectory after root has listed it."""
    node, elsewhere = give(make_node(top / "node", "sqlite"), SERVICE), top / "elsewhere"
    elsewhere.mkdir()
    for path in (elsewhere / "LOG", node / "LOG"):
        path.touch()
    (node / "swapped").symlink_to(elsewhere)
    give_files(node, {node / "LOG", node / "swapped" / "LOG"}, node.stat())
    assert [path.stat().st_uid for path in (node / "LOG", elsewhere / "LOG")] == [SERVICE, 0]


def test_a_user_without_an_account_gets_a_command_that_needs_none(ringhold, top: Path) -> None:
    node = give(make_node(top / "node", "sqlite"), ARBITRARY, VOLUME_GROUP)
    ended = ringhold("recover", "--unsafe", "--data-dir", str(node))
    assert f"setpriv --reuid={ARBITRARY} --regid={VOLUME_GROUP} --clear-groups " in ended.err


def test_a_container_of_root_may_use_the_directory_of_a_host_user(ringhold, top: Path) -> None:
    """The node's files decide, not the mount point."""
    os.chown(make_node(top / "node", "sqlite"), SERVICE, SERVICE)
    assert ringhold("recover", "trust", "--unsafe", "--generation", "7", "--data-dir", str(top / "node")).code == 0
    assert failures(ringhold, top / "node", "--cluster", "c") == []


@pytest.mark.parametrize("user", [ARBITRARY, OTHER])
def test_the_group_of_a_volume_keeps_its_access(top: Path, user: int) -> None:
    """The volume belongs to root, and the pod of the recovery may have another user than that of the node."""
    node = give(make_node(top / "node", "sqlite"), ARBITRARY, VOLUME_GROUP)
    os.chown(node, 0, VOLUME_GROUP)
    with as_user(user), preserving_access([node]):
        folder = DataDirectory(node)
        folder.start_generation()
        folder.close()
    with as_user(ARBITRARY):
        assert read_identity(node).generation == 2


def test_a_permission_error_names_the_file(top: Path) -> None:
    node = give(make_node(top / "node", "sqlite"), SERVICE)
    os.chown(node / "identity.json", 0, 0)
    message = f"denied for {node}/identity.json, which belongs to root, .* chown -R nobody {node}$"
    with as_user(SERVICE), pytest.raises(DataDirectoryError, match=message):
        read_identity(node)


def test_no_chown_is_suggested_for_a_directory_without_a_node(top: Path) -> None:
    """It may be a directory of the system that was given by mistake."""
    with (
        as_user(SERVICE),
        pytest.raises(DataDirectoryError, match=f"denied for {top}, which belongs to root, .* nobody$"),
    ):
        DataDirectory(top)


@pytest.mark.parametrize("engine", ENGINES)
def test_an_unreadable_engine_names_the_file_and_is_not_damaged(top: Path, engine: str) -> None:
    """A damaged engine would be replaced."""
    node = give(make_node(top / "node", engine), SERVICE)
    file = next(node.rglob("rows.sqlite" if engine == "sqlite" else "MANIFEST-*"))
    os.chown(file, 0, 0)
    file.chmod(0o600)
    with as_user(SERVICE), pytest.raises(EngineFailed, match=f"denied for {file}, which belongs to root") as raised:
        open_engine(engine, node / "engine")
    assert not isinstance(raised.value, EngineDamaged)


def findings(ringhold: RunCommand, folder: Path, *flags: object) -> list[dict[str, str]]:
    grpc, http = (f"127.0.0.1:{port}" for port in free_ports(2))
    usual = ("--data-dir", folder, "--grpc", grpc, "--http", http, "--disk-reserve-bytes", 0)
    report = json.loads(ringhold("doctor", "node", *map(str, (*usual, *flags)), "-o", "json").out)
    assert os.geteuid() == 0
    return report["findings"]


def failures(ringhold: RunCommand, folder: Path, *flags: object) -> list[str]:
    found = findings(ringhold, folder, *flags)
    return [each["check"] for each in found if each["level"] == "failure" and each["check"] != "sync"]


@pytest.mark.parametrize(
    ("directory_owner", "secret_owner", "failed"),
    [
        (SERVICE, SERVICE, []),
        (None, SERVICE, []),
        (0, SERVICE, []),
        (0, 0, []),
        (ARBITRARY, 0, []),
        (SERVICE, 0, ["secret"]),
        (0, ARBITRARY, ["secret"]),
    ],
    ids=["service", "no directory yet", "new disk", "root", "bind mount", "secret of root", "mounted secret"],
)
def test_the_doctor_judges_the_secret_for_the_node(ringhold, top: Path, directory_owner, secret_owner, failed) -> None:
    create_cluster_secret(top / "secret")
    give(top / "secret", secret_owner)
    if directory_owner is not None:
        (top / "node").mkdir(0o700)
        give(top / "node", directory_owner)
    assert failures(ringhold, top / "node", "--cluster-secret-file", top / "secret") == failed


def test_the_doctor_names_a_directory_that_hides_correct_files(ringhold, top: Path) -> None:
    """The settings and the secret belong to the node's user, but only root may enter their directory."""
    (top / "node").mkdir()
    create_cluster_secret(top / "etc" / "secret")
    (top / "etc" / "node.toml").touch()
    give(top, SERVICE)
    os.chown(top / "etc", 0, 0)
    (top / "etc").chmod(0o700)
    flags = ("--config", top / "etc" / "node.toml", "--cluster-secret-file", top / "etc" / "secret")
    blamed = f"permission denied for {top}/etc, which belongs to root"
    found = findings(ringhold, top / "node", *flags)
    assert [each["check"] for each in found if blamed in each["message"]] == ["settings", "secret"]


@pytest.mark.parametrize("name", ["identity.json", "node.lock", "engine/rows.sqlite"])
def test_the_doctor_finds_what_root_has_left_behind(ringhold, top: Path, name: str) -> None:
    """Root can read these files, but the node cannot."""
    node = give(make_node(top / "node", "sqlite"), SERVICE)
    assert failures(ringhold, node, "--cluster", "c") == []
    give(node / name, 0).chmod(0o600)
    assert failures(ringhold, node, "--cluster", "c") == ["disk"]


@pytest.mark.long
def test_the_doctor_finds_a_key_that_only_root_can_read(ringhold, top: Path) -> None:
    (top / "node").mkdir()
    give(top / "node", SERVICE)
    certs = give(certificates(top / "certs", "a"), SERVICE)
    flags = ("--tls-cert-file", certs / "a.crt", "--tls-key-file", certs / "a.key", "--tls-ca-file", certs / "ca.crt")
    assert failures(ringhold, top / "node", *flags) == []
    give(certs / "a.key", 0)
    assert failures(ringhold, top / "node", *flags) == ["certificate"]
