"""Common options before the command, and usage errors."""

import json
from collections.abc import Iterator

import pytest
import typer
from support.command_line import CommandResult, RunCommand, command_runner
from support.fake_server import FakeCluster, fake_cluster

from ringhold.api.cli.command_line import CommandLineError
from ringhold.api.cli.parsers import OVERRIDABLE
from ringhold.node.cli.root import PROGRAM


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster() as running:
        yield running


@pytest.fixture
def ringhold(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]
) -> RunCommand:
    return command_runner(cluster, monkeypatch, capsysbinary)


def test_shared_options_before_the_command(
    ringhold: RunCommand, cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Options before the command override the environment. A later format overrides an earlier one."""
    ringhold("set", "k", "v")
    endpoints = ",".join(cluster.endpoints)
    monkeypatch.setenv("RINGHOLD_ENDPOINTS", "127.0.0.1:1")
    after = ringhold("get", "k", "--endpoints", endpoints, "-o", "json", "--timeout", "5")
    assert json.loads(after.out)["value"] == "v"
    assert ringhold("--endpoints", endpoints, "-o", "json", "--timeout", "5", "get", "k") == after
    assert (
        ringhold("--endpoints", endpoints, "-o", "plain", "get", "k", "--endpoints", endpoints, "-o", "json") == after
    )
    assert ringhold(f"--endpoints={endpoints}", "-oplain", "get", "--", "k") == CommandResult(0, b"v", "")


def commands_below(group, path=()):
    for name, command in group.commands.items():
        if hasattr(command, "commands"):
            yield from commands_below(command, (*path, name))
        else:
            yield (*path, name), command


def test_no_command_drops_the_value_of_a_repeated_option() -> None:
    """Every option that takes one value refuses a second, apart from those that may be overridden."""
    refused = set()
    for path, command in commands_below(PROGRAM.parser_for(None)):
        for option in command.get_params(command.context_class(command)):
            flag = option.opts[0]
            if option.param_type_name != "option" or option.is_flag or option.multiple or flag in OVERRIDABLE:
                continue
            with pytest.raises(CommandLineError, match=f"{flag} is given several times"):
                command.make_context(path[-1], [flag, *["1"] * option.nargs, flag, *["2"] * option.nargs])
            refused.add((*path, flag))
    assert refused >= {("delete", "--filter"), ("serve", "--seeds"), ("backup", "restore", "--prefix")}


@pytest.mark.parametrize(
    "words",
    [
        ["--endpoints", "127.0.0.1:1", "delete", "k", "--endpoints", "127.0.0.1:2"],
        ["--context", "a", "--context", "b", "delete", "k"],
        ["--local", "a", "node", "--local", "b", "cordon", "node-1"],
        ["delete", "--prefix=k", "--prefix", "", "--yes"],
    ],
)
def test_a_repetition_is_found_in_every_position(ringhold: RunCommand, words: list[str]) -> None:
    ringhold("set", "k", "v")
    ended = ringhold(*words)
    assert (ended.code, "given several times" in ended.err) == (2, True)
    assert ringhold("get", "k").code == 0


def test_a_deletion_takes_no_wildcard_for_a_prefix(ringhold: RunCommand) -> None:
    """It would succeed, and leave the records."""
    for command in ("delete",), ("query", '{"a": 1}', "--delete"):
        ended = ringhold(*command, "--prefix", "doc/*", "--yes")
        assert (ended.code, "not a pattern" in ended.err) == (2, True)


def test_a_repetition_that_drops_nothing_is_accepted(ringhold: RunCommand) -> None:
    assert ringhold("set", "k", "v", "--ttl", "1h", "--ttl", "1h", "--index", "a=1", "--index", "a=2").code == 0
    assert ringhold("set", "--index", "a=1", "--", "--ttl", "--ttl").code == 0


def test_a_line_of_a_transaction_takes_one_ttl(ringhold: RunCommand, tmp_path) -> None:
    (tmp_path / "txn").write_text("\nset k v --ttl 1h --ttl 1s\n")
    ended = ringhold("txn", str(tmp_path / "txn"))
    assert (ended.code, "--ttl is given several times" in ended.err) == (2, True)


def test_a_variable_does_not_redirect_a_context(ringhold: RunCommand, cluster, monkeypatch, tmp_path) -> None:
    """The command would otherwise change another cluster than the one that it names."""
    endpoints = ",".join(cluster.endpoints)
    contexts = (
        f'[contexts.same]\nendpoints = "{endpoints}"\n[contexts.other]\nendpoints = "127.0.0.1:1"\n[contexts.none]'
    )
    (tmp_path / "contexts").write_text(contexts)
    monkeypatch.setenv("RINGHOLD_CONTEXTS_FILE", str(tmp_path / "contexts"))
    monkeypatch.setenv("RINGHOLD_ENDPOINTS", endpoints)
    ended = ringhold("set", "k", "v", "--context", "other")
    assert (ended.code, "other endpoints than RINGHOLD_ENDPOINTS" in ended.err) == (2, True)
    for words in (["same"], ["none"], ["other", "--endpoints", endpoints]):
        assert ringhold("set", "k", "v", "--context", *words).code == 0


def test_shared_options_before_and_within_a_group(ringhold: RunCommand) -> None:
    """The common options are accepted in every position."""
    for arguments in (
        ["-o", "plain", "node", "cordon", "node-1"],
        ["node", "-o", "plain", "cordon", "node-1"],
        ["node", "cordon", "-o", "plain", "node-1"],
    ):
        assert ringhold(*arguments) == CommandResult(0, b"2\n", "")


def test_usage_errors_name_the_help_of_their_command(ringhold: RunCommand) -> None:
    """A usage error refers to the help of the subcommand that was used."""
    wrong = [
        (["get"], "Missing argument 'KEY", "ringhold get"),
        (["get", "k", "--frob"], "--frob", "ringhold get"),
        (["-o", "xml", "get", "k"], "xml", "ringhold get"),
        (["--timeout", "soon", "get", "k"], "--timeout", "ringhold get"),
        (["--endpoints", "127.0.0.1:1", "serve"], "--endpoints", "ringhold serve"),
        (["node", "cordon"], "Missing argument 'NAME'", "ringhold node cordon"),
        (["node", "frobnicate"], "No such command", "ringhold node"),
        (["frobnicate"], "No such command", "ringhold"),
        (["-o", "json"], "Missing command", "ringhold"),
    ]
    for arguments, words, command in wrong:
        ended = ringhold(*arguments)
        assert (ended.code, ended.out, ended.err.count("\n")) == (2, b"", 1), arguments
        assert words in ended.err
        assert ended.err.endswith(f"(see `{command} --help`)\n")


def test_keys_only_prints_nothing_but_keys_to_a_pipe_unless_a_format_is_given(
    ringhold: RunCommand, monkeypatch: pytest.MonkeyPatch
) -> None:
    ringhold("set", "k", "v")
    scan = ("scan", "--keys-only")
    assert ringhold(*scan) == ringhold("shell", stdin=b"scan --keys-only") == CommandResult(0, b"k\n", "")
    assert ringhold(*scan, "--prefix", "none").out == b""
    tables = [ringhold(*scan, "-o", "table"), ringhold("-o", "table", *scan), ringhold("scan")]
    tables.append(ringhold("shell", "-o", "table", stdin=b"scan --keys-only"))
    tables.append(ringhold("shell", stdin=b"scan --keys-only -o table"))
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    tables.append(ringhold(*scan))
    assert all(b"1 record" in each.out for each in tables)


@pytest.mark.parametrize(
    ("line", "name", "accepted", "refused"),
    [
        ("get k --timeout", "timeout_s", {"30": 30, "1e1": 10, "1m30s": 90, "1ms": 0.001}, ["0", "0s", "-1", "1w"]),
        ("health --wait", "wait", {"0": 0, "0s": 0, "0.5": 0.5, "inf": float("inf"), "5m": 300}, ["-1", "-1s", ""]),
        ("top --interval", "interval", {"2": 2, "100ms": 0.1, "1h": 3_600}, ["99ms", "1h1s", "3601"]),
        ("certs create-ca --days", "days", {"90": 90, "90d": 90, "48h": 2}, ["0", "0d", "36h", "1.5", "36501d"]),
    ],
)
def test_an_option_that_takes_a_plain_number_also_takes_a_unit(line, name, accepted, refused) -> None:
    words = line.split()
    command = PROGRAM.parser_for(None)
    while words[0] in getattr(command, "commands", ()):
        command = command.commands[words.pop(0)]
    for text, meant in accepted.items():
        assert command.make_context("ringhold", [*words, text]).params[name] == meant
    for text in refused:
        with pytest.raises(typer.BadParameter):
            command.make_context("ringhold", [*words, text])


@pytest.mark.parametrize("key", ["a 3", "'3'", '"3"', "\\3", "3\n", "3\udcff", "--yes"])
def test_keys_only_notes_the_first_key_that_xargs_would_misread(ringhold: RunCommand, key: str) -> None:
    for ordinary in ("-3", "{köln}/a-b:*"):
        ringhold("set", "--", ordinary, "v")
    assert ringhold("scan", "--keys-only").err == ""
    for unusual in (key, "z z"):
        ringhold("set", "--", unusual, "v")
    noted, plain = ringhold("scan", "--keys-only"), ringhold("scan", "--keys-only", "-o", "plain")
    assert noted.err.count("note: xargs would misread") == 1
    assert "z z" not in noted.err
    assert (noted.code, noted.out, plain.err) == (0, plain.out, "")
