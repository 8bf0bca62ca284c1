"""The commands for users, roles and tokens refuse mistakes, and report only what they have done."""

import os
import subprocess
import sys
from hashlib import sha256

import pytest
from support.command_line import runner_for
from support.nodes import node_processes, run_ringhold, running_nodes

from ringhold import Client, DeleteUser, Grant, RevokeToken, Right, Role, User
from ringhold.api.cli.commands.access import takes_last_admin_token
from ringhold.core.wire.access_requests import AccessList, TokenDescription

pytestmark = pytest.mark.long


@pytest.mark.exhaustive
def test_mistakes_change_nothing(tmp_path):
    """The example of the help writes a file that only its owner can read, and that `--token-file` accepts."""
    with running_nodes(node_processes(tmp_path, 1)) as (node,):
        file = tmp_path / "token"
        with file.open("wb") as output:
            file.chmod(0o644)
            create = ["user", "create", "root", "--role", "admin", "-o", "plain", "--endpoints", node.grpc]
            environment = {name: value for name, value in os.environ.items() if not name.startswith("RINGHOLD_")}
            subprocess.run([sys.executable, "-m", "ringhold", *create], stdout=output, env=environment, check=True)
        assert file.stat().st_mode & 0o777 == 0o600
        token = file.read_text().strip()
        revoke = f"token revoke {sha256(token.encode()).hexdigest()[:12]}"

        def ringhold(line):
            return run_ringhold(*line.split(), "--endpoints", node.grpc, "--token-file", str(file))

        with Client([node.grpc], token=token) as client:
            before = client.admin.list_access()
            assert ringhold("role set passing read:tenant1 --no-separator").returncode == 0
            for line in ("role delete passing", "role delete passing", "user delete nobody"):
                assert ringhold(f"{line} --if-exists").returncode == 0
            for line, message in {
                "role delete admin --if-exists": "can't be deleted",
                "user delete nobody": "there is no user nobody",
                "role delete nothing": "there is no role nothing",
                "role set shop read,write:": "has an empty prefix",
                "role set shop read:a/, write:a/": "would grant the prefix 'a/,'",
                "role set shop read,write:tenant1": "begin like that, add --no-separator",
                revoke: "no administrator would have a valid token",
            }.items():
                refused = ringhold(line)
                assert refused.returncode != 0
                assert message in refused.stderr
            assert client.admin.list_access() == before
        assert ringhold("role set slow read --requests-per-s-max 5 --written-bytes-per-s-max 70").returncode == 0
        assert "slow\tread\t5 requests/s, 70 written bytes/s" in ringhold("role list -o plain").stdout
        assert ringhold(f"{revoke} --force").returncode == 0


def test_a_given_token_is_registered_and_all_users_are_deleted_only_after_confirmation(
    tmp_path, monkeypatch, capsysbinary
):
    """A token that could be guessed is refused, and so is that of another user, who would lose it."""
    token, file = "0123456789abcdef" * 2, tmp_path / "token"
    with running_nodes(node_processes(tmp_path, 1, ["--partitions", "1"])) as (node,):
        ringhold = runner_for([node.grpc], monkeypatch, capsysbinary)
        create = ("user", "create", "--role", "admin", "--token-from", str(file))
        for invalid in ("", token[:-1], f"{token} {token}"):
            file.write_text(invalid)
            assert "32 to 256 ASCII characters" in ringhold(*create, "app").err
        file.write_text(f"{token}\r\n", encoding="utf-8-sig")
        created = ringhold(*create, "app")
        assert created.code == 0
        assert token.encode() not in created.out

        monkeypatch.setenv("RINGHOLD_TOKEN", token)
        assert "belongs to user app" in ringhold(*create, "other").err
        assert "add --yes" in ringhold("user", "delete-all", stdin=b"").err
        assert ringhold("user", "delete-all", stdin=b"n\n").code != 0
        assert ringhold("user", "list", "-o", "plain").out == b"app\tadmin\n"
        assert ringhold("user", "delete-all", stdin=b"y\n").code == 0
        assert ringhold("user", "list", "-o", "plain").out == b""


@pytest.mark.parametrize(
    ("operation", "is_last"),
    [
        (RevokeToken("bb" * 6), True),
        (DeleteUser("deputy"), True),
        (User("deputy"), True),
        (Role("deputies"), True),
        (RevokeToken("aa" * 6), False),
        (User("deputy", ("admin",)), False),
    ],
)
def test_each_way_to_take_the_last_token_of_an_administrator_is_noticed(operation, is_last):
    """An expired token does not count, and the right `admin` may come from any role."""
    access = AccessList(
        (User("deputy", ("deputies",)), User("root", ("admin",))),
        (Role("deputies", (Grant(Right.ADMIN),)),),
        (TokenDescription("aa" * 6, "root", 1_000, ""), TokenDescription("bb" * 6, "deputy", 0, "")),
    )
    assert takes_last_admin_token(access, operation, now_ms=1_000) == is_last
