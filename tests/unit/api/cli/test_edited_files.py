"""Files that a person edits mean the same however an editor or a shell has saved them."""

from codecs import BOM_UTF8
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.command_line import CommandResult, RunCommand, command_runner
from support.fake_server import FakeCluster, fake_cluster

from ringhold import InvalidRequest
from ringhold.api.backup import BackupKey
from ringhold.api.client._transport.contexts import ConnectionSettings, read_contexts
from ringhold.api.views.errors import CommandFailed
from ringhold.core.host.files import read_pem
from ringhold.gossip.cluster_secrets import ClusterSecrets, prove
from ringhold.node.cli.settings import make_config, settings_in_file
from ringhold.node.server.access.token_cipher import decrypt_token, encrypt_token
from ringhold.node.state.datadir.cluster_secret import read_cluster_secrets

Saved = Callable[[str], Path]
SECRET, NEW_SECRET = "a" * 64, "b" * 64


@pytest.fixture(params=["utf-8", "utf-8-sig"])
def saved(request: pytest.FixtureRequest, tmp_path: Path) -> Saved:
    """Saves a text with CRLF, as Notepad and PowerShell do."""

    def save(text: str) -> Path:
        path = tmp_path / "saved"
        path.write_text(text, request.param, newline="\r\n")
        path.chmod(0o600)
        return path

    return save


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster(nodes=1) as cluster:
        yield cluster


@pytest.fixture
def ringhold(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]
) -> RunCommand:
    return command_runner(cluster, monkeypatch, capsysbinary)


def test_contexts_tokens_and_settings(saved: Saved) -> None:
    """The mark and the line ends are no part of a value."""
    contexts = saved('context = "zürich"\n[contexts."zürich"]\nendpoints = "a:1"\n')
    assert read_contexts(contexts) == ("zürich", {"zürich": {"endpoints": "a:1"}})
    assert ConnectionSettings(token_file=str(saved("rh_token\n"))).read_token() == "rh_token"
    setting = settings_in_file(saved('# a node\nname = "n1"\n'))["name"]
    assert (setting.value, "saved:2" in setting.origin) == ("n1", True)


@pytest.mark.parametrize("encoding", ["utf-16", "latin-1"])
def test_another_encoding_is_named(encoding: str, ringhold: RunCommand, tmp_path: Path) -> None:
    """Windows PowerShell 5 writes UTF-16 with `>`."""
    (path := tmp_path / "saved").write_text("# für\n" + SECRET + "\n", encoding, newline="\r\n")
    path.chmod(0o600)
    readers = (read_contexts, settings_in_file, read_cluster_secrets, BackupKey.from_file, read_pem)
    for read in (*readers, lambda path: ConnectionSettings(token_file=str(path)).read_token()):
        with pytest.raises(Exception, match=r"it is not (PEM in )?UTF-8; .*save it as UTF-8"):
            read(path)
    for command in ("txn", "shell"):
        refused = ringhold(command, stdin=path.read_bytes())
        assert (refused.code, "save it as UTF-8" in refused.err) == (1, True)


@pytest.mark.parametrize(("sign", "named"), [("\xa0", "00A0 NO-BREAK SPACE"), ("\u200b", "200B ZERO WIDTH SPACE")])
@pytest.mark.parametrize(
    "line", ['name =~"a"', '~name = "a"', "console = tr~ue", '"name~" = "a"', 'trust = "host~"', 'grpc = "a:1~"']
)
def test_an_invisible_character_is_named(line: str, sign: str, named: str, saved: Saved) -> None:
    """It comes with a line that is copied from a web page, and does no harm in a comment."""
    path = saved(f'data_dir = "d" # a{sign}b\n{line.replace("~", sign)}\n')
    with pytest.raises(CommandFailed, match=named):
        make_config(settings_in_file(path))
    with pytest.raises(InvalidRequest, match=named):
        read_contexts(saved(f'context ={sign}"a"\n'))


def test_comments_in_a_pem_file_may_have_any_encoding(tmp_path: Path) -> None:
    """Tools write names before the blocks, and TLS libraries skip them."""
    content = b"friendlyName: f\xfcr\n-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
    (path := tmp_path / "ca.crt").write_bytes(content)
    assert read_pem(path) == content
    path.write_bytes(b"\x30\x82\x01\x0a")
    with pytest.raises(OSError, match="convert it from DER"):
        read_pem(path)


def test_a_script_of_the_shell(saved: Saved, ringhold: RunCommand) -> None:
    script = saved('# a comment\nset k "Ċ"\nget k\n').read_bytes()
    assert ringhold("shell", "-o", "plain", stdin=script) == CommandResult(0, "1\nĊ".encode(), "")


def test_a_secret_is_the_same_secret(saved: Saved) -> None:
    """Nodes with such a file and with a clean one accept each other's proofs and page tokens."""
    clean = ClusterSecrets([SECRET.encode()])
    edited = ClusterSecrets(read_cluster_secrets(saved(f"{SECRET}\n{NEW_SECRET}\n")))
    for sender, receiver in ((clean, edited), (edited, clean)):
        assert receiver.find(prove(sender.first, b"hello"), b"hello") == sender.first
        assert decrypt_token(encrypt_token(b"page", sender), receiver) == b"page"
    assert edited.find(prove(NEW_SECRET.encode(), b"hello"), b"hello")
    assert not clean.find(prove(BOM_UTF8 + NEW_SECRET.encode(), b"hello"), b"hello")


@pytest.mark.parametrize("line", [BOM_UTF8 + SECRET.encode(), b"\xff\xfe" + b"\xd8" * 63])
def test_a_secret_has_all_bytes_of_its_line_except_for_a_mark(line: bytes, tmp_path: Path) -> None:
    """A file that was joined from two has a mark in a later line."""
    (path := tmp_path / "secret").write_bytes(line + b"\n" + line)
    path.chmod(0o600)
    assert read_cluster_secrets(path) == [line.removeprefix(BOM_UTF8)] * 2
