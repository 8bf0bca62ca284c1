"""How a client finds its cluster if the program does not say: environment variables and the file with contexts."""

from pathlib import Path

import pytest

from ringhold import Client, InvalidRequest
from ringhold.api.client._transport.contexts import (
    ConnectionSettings,
    connection_settings,
    environment_settings,
    url_settings,
)

FILE = """
context = "staging"
[contexts.staging]
endpoints = "s:1"
token = "secret-of-staging"
[contexts.production]
endpoints = ["p:1", "p:2"]
tls_ca_file = "ca.crt"
token_file = "/run/token"
"""


@pytest.fixture(autouse=True)
def contexts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The user's configuration file."""
    path = tmp_path / "ringhold" / "config.toml"
    path.parent.mkdir()
    path.write_text(FILE)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    return path


def test_a_context_names_everything(contexts: Path) -> None:
    """Files are relative to the configuration file. The default context is used if none is named."""
    production = connection_settings({}, "production")
    assert production == ConnectionSettings(
        "p:1,p:2", tls_ca_file=str(contexts.parent / "ca.crt"), token_file="/run/token"
    )
    assert connection_settings({}, None) == ConnectionSettings("s:1", token="secret-of-staging")
    assert "secret" not in repr(connection_settings({}, None))


def test_given_settings_come_first(contexts: Path) -> None:
    """The default context does not apply to other endpoints, so that its token is not sent to them."""
    given = {"endpoints": "x:1", "token_file": None}
    assert connection_settings(given, None) == ConnectionSettings("x:1")
    assert connection_settings(given, "staging") == ConnectionSettings("x:1", token="secret-of-staging")
    other = connection_settings({"token_file": "t"}, "staging")
    assert (other.token, other.token_file) == (None, "t")
    assert environment_settings({"RINGHOLD_CONTEXT": "production", "RINGHOLD_TOKEN": "t"}).read_token() == "t"
    contexts.unlink()
    assert environment_settings({}) == ConnectionSettings("127.0.0.1:50051")


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        ("context = [", "Invalid value"),
        ("context = " + "[" * 5_000, "recursion"),
        ("context = " + "9" * 5_000, "digits"),
        ("endpoints = 'a:1'", "it has the key `context`"),
        ("context = 1", "it has the key `context`"),
        ("[contexts.a]\naddress = 'a:1'", "context 'a' may have endpoints, tls_ca_file"),
        ("[contexts.a]\ntoken = 5", "the settings of context 'a' are strings"),
        ("[contexts.a]\ntls_ca_file = '~no-such-user/ca'", "the home directory of an unknown user"),
        ("[contexts.b]", "there is no context 'a'; known contexts: b"),
        ("#" * 2**20 + "#", "it has more than 1048576 bytes"),
    ],
)
def test_an_invalid_file_is_named(contexts: Path, content: str, reason: str) -> None:
    """With what is wrong in it."""
    contexts.write_text(content)
    with pytest.raises(InvalidRequest) as refused:
        connection_settings({}, "a")
    assert str(refused.value).startswith(f"{contexts} can't be used: ")
    assert reason in str(refused.value)


def test_a_client_without_arguments(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """It connects as the command line does. A token file that can't be read is an error."""
    with Client() as client:
        assert repr(client).startswith("<Client of s:1:")
    monkeypatch.setenv("RINGHOLD_TOKEN_FILE", str(tmp_path / "absent"))
    with pytest.raises(InvalidRequest, match="absent can't be used: No such file"):
        Client()


def test_a_user_without_a_home_directory_has_no_contexts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A container can run with a user ID that has neither HOME nor an entry in /etc/passwd."""
    for name in ("HOME", "XDG_CONFIG_HOME", "RINGHOLD_CONTEXTS_FILE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr("os.getuid", lambda: 1_000_620_000)
    monkeypatch.chdir(tmp_path)
    (directory := Path("~/.config/ringhold")).mkdir(parents=True)  # below the working directory
    (directory / "config.toml").write_text('context = "production"\n[contexts.production]\nendpoints = "a:1"')
    assert connection_settings({}, None) == ConnectionSettings()
    with pytest.raises(InvalidRequest, match=r"config\.toml"):
        connection_settings({}, "production")


def test_a_url_has_endpoints_token_and_files(monkeypatch: pytest.MonkeyPatch) -> None:
    """With endpoints, it takes no token from the environment or the default context."""
    monkeypatch.setenv("RINGHOLD_TOKEN", "of-another-cluster")
    assert url_settings("ringhold://a:1,[::1]:2/") == ConnectionSettings("a:1,[::1]:2")
    assert url_settings("ringhold://:t%2F1@a:1?tls_ca_file=/my%20ca+1.crt&tls_key_file=a@b") == ConnectionSettings(
        "a:1", token="t/1", tls_ca_file="/my ca+1.crt", tls_key_file="a@b"
    )
    assert url_settings("ringhold://?context=production").endpoints == "p:1,p:2"
    assert url_settings("ringhold://") == ConnectionSettings("s:1", token="of-another-cluster")
    with Client("ringhold://:s3cret@a:1,b:2") as client:
        assert repr(client).startswith("<Client of a:1, b:2:")


@pytest.mark.parametrize(
    ("rest", "problem"),
    [
        ("s3cret@a:1", "no user"),
        (":s3cret@a:1/0", "path"),
        (":s3cret@a:1?tls_ca_file=a#b", "fragment"),
        (":s3cret@a:1?tls_ca=ca.crt", "tls_ca_file"),
        (":s3cret@a:1?tls_ca_file=", "with a value"),
        ("a:1?token=s3cret", "token_file"),
        ("a:1?context=a&context=b", "once"),
        (":s3cret@", "needs endpoints"),
        (":s3cret@a", "port"),
        (":s3cret%20@a:1", "a space"),
        ("a:1?token_file=%00", "NUL"),
    ],
)
def test_a_wrong_url_is_refused(rest: str, problem: str) -> None:
    """The message does not have the token."""
    with pytest.raises(InvalidRequest, match=problem) as caught:
        Client(f"ringhold://{rest}")
    assert "s3cret" not in str(caught.value)
