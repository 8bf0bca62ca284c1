"""`ringhold certs` on the command line."""

from pathlib import Path

import pytest

from ringhold import ClusterStatus, Node, NodeStatus
from ringhold.api.views.cluster import COLUMNS, security_lines
from ringhold.node.cli.app import main


def test_certificates_of_a_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The commands create files in `certs`, and say in short lines what each is for."""
    monkeypatch.chdir(tmp_path)
    for arguments in (["create-ca"], ["create-node", "n-1", "10.0.0.1"], ["create-user", "alice", "--days", "7"]):
        assert main(["certs", *arguments]) == 0
    out = capsys.readouterr().out.splitlines()
    assert {str(path) for path in Path("certs").iterdir()} == {line.split()[0] for line in out if line[0] == " "}
    assert max(map(len, out)) <= 80


def test_wrong_names_are_usage_errors(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A wrong name has the exit code of a usage error. An existing file is a failure that names the option."""
    monkeypatch.chdir(tmp_path)
    assert main(["certs", "create-ca", "--cluster", "a/b"]) == 2
    assert main(["certs", "create-user", "../alice"]) == 2
    assert main(["certs", "create-ca"]) == 0
    assert [main(["certs", "create-user", "alice"]) for _ in range(2)] == [0, 1]
    assert "--replace" in capsys.readouterr().err


def test_status_names_certificates_that_expire_soon() -> None:
    """`status` shows them, and the nodes that other machines can use without TLS. `--wide` shows all certificates."""
    expiries = {"a": 40.5, "b": 1.5, "c": -1.0, "d": None}
    nodes = tuple(
        NodeStatus(
            Node(name, name, f"{name}:1", f"{name}:2", "", "", 1, "NORMAL", "ALIVE", False),
            *(True, 0, 0, 0, 0, "sqlite", "0.1.0", 5.0),
            certificate_expires_in_s=None if days is None else days * 86_400,
            insecure=days is None,
        )
        for name, days in expiries.items()
    )
    status = ClusterStatus("ringhold", "id", 1, nodes, ())
    assert list(map(str, security_lines(status))) == [
        "the certificate of b expires in 1 day",
        "the certificate of c has expired",
        "reachable from other machines without TLS: d",
    ]
    _, _, cell = COLUMNS["certificate"]
    assert list(map(cell, nodes)) == ["40d", "36h", "expired", "-"]


def test_the_help_shows_no_value_for_a_flag(capsys: pytest.CaptureFixture[str]) -> None:
    """As in the help of the other groups."""
    assert main(["certs", "create-user", "--help"]) == 0
    assert "<bool>" not in capsys.readouterr().out
