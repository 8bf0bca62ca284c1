"""Commands against a fake cluster: what they send, what they print and their exit codes."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from datetime import date
from pathlib import Path

import pytest
from support.command_line import CommandResult, RunCommand, command_runner
from support.fake_server import FakeCluster, Fault, fake_cluster
from support.nodes import wait_until

from ringhold import Client, MutationResult, RequestOutcome, Resolution
from ringhold.api.cli.commands import queries
from ringhold.api.errors import error_for
from ringhold.api.views.errors import shell_quote
from ringhold.api.views.records import resolution_view
from ringhold.core.language.documents.json_forms import TypeName
from ringhold.core.language.indexes.index_values import IndexValueType
from ringhold.core.text.listing import count_text


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster() as running:
        yield running


@pytest.fixture
def ringhold(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]
) -> RunCommand:
    return command_runner(cluster, monkeypatch, capsysbinary)


def test_set_and_get(ringhold: RunCommand) -> None:
    """`get` returns what `set` stored, in each output format. Plain output is only the bytes of the value."""
    assert ringhold("set", "k", "v", "--index", "city=Paris", "--index", "tag=a", "--index", "tag=b") == CommandResult(
        0, b"stored k as version 1\n", ""
    )
    assert ringhold("get", "k", "-o", "plain") == CommandResult(0, b"v", "")
    assert json.loads(ringhold("get", "k", "-o", "json").out) == {
        "key": "k",
        "value": "v",
        "version": 1,
        "create_version": 1,
        "indexes": {"city": ["Paris"], "tag": ["a", "b"]},
    }
    table = ringhold("get", "k").out.decode()
    assert [line.split() for line in table.splitlines()] == [
        ["key", "k"],
        ["value", "v"],
        ["version", "1"],
        ["index", "city", "Paris"],
        ["index", "tag", "a,", "b"],
    ]


@pytest.mark.long
def test_stale(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """With --stale, table and JSON include the staleness. Plain output is still only the value."""
    ringhold("set", "k", "v", "--index", "name=x")
    assert ringhold("get", "k", "--stale").out.endswith(b"at most 40 ms behind\n")
    assert ringhold("get", "k", "--stale", "-o", "plain").out == b"v"
    assert ringhold("find", "name", "x", "--stale").out.endswith(b"\nstale: at most 40 ms behind\n")
    for command in (("get", "k"), ("find", "name", "x", "--values")):
        for behind_ms in (40, None):
            cluster.store.behind_ms = behind_ms
            answer = json.loads(ringhold(*command, "--stale", "-o", "json").out)
            assert (answer["stale"], answer["behind_ms"]) == (True, behind_ms)
        assert "stale" not in json.loads(ringhold(*command, "-o", "json").out)
    assert "unknown time behind" in ringhold("get", "k", "--stale").out.decode()
    assert ringhold("get", "none", "--stale").code == 3


@pytest.mark.long
def test_bytes(ringhold: RunCommand, tmp_path: Path) -> None:
    """Values of any bytes are read from stdin or a file and printed unchanged. In JSON they are base64."""
    value = bytes(range(256))
    file = tmp_path / "value"
    file.write_bytes(value)
    assert ringhold("set", "a", "-", stdin=value).code == 0
    assert ringhold("set", "b", f"@{file}").code == 0
    assert ringhold("set", "empty", "").code == 0
    assert ringhold("get", "a", "-o", "plain").out == value
    assert ringhold("get", "b", "-o", "plain").out == value
    assert ringhold("get", "empty", "-o", "plain").out == b""
    assert list(json.loads(ringhold("get", "a", "-o", "json").out)["value"]) == ["base64"]
    assert b"\x1b" not in ringhold("get", "a").out


def test_key_of_any_bytes(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """A key that is not valid text is sent unchanged."""
    assert ringhold("set", os.fsdecode(b"\xff\x00"[:1]), "v").code == 0
    assert list(cluster.store.rows) == [b"\xff"]


def test_value_with_dash(ringhold: RunCommand) -> None:
    """Arguments after -- are never options, nor are negative numbers."""
    assert ringhold("set", "--", "k", "--ttl").code == 0
    assert ringhold("get", "k", "-o", "plain").out == b"--ttl"
    assert ringhold("set", "-1", "--index", "i=x", "-5", "-o", "plain").code == 0
    assert ringhold("get", "-1", "-o", "plain").out == b"-5"


def test_delete(ringhold: RunCommand) -> None:
    """`delete` succeeds if the key does not exist, and says so."""
    ringhold("set", "k", "v")
    assert ringhold("delete", "k") == CommandResult(0, b"deleted k\n", "")
    assert ringhold("delete", "k") == CommandResult(0, b"k does not exist\n", "")
    assert json.loads(ringhold("delete", "k", "-o", "json").out) == {"key": "k", "existed": False, "version": 0}
    assert ringhold("get", "k").code == 3


@pytest.mark.parametrize(
    ("query", "keys"),
    [
        (["b"], ["2"]),
        (["--prefix", "a"], ["1", "3"]),
        (["--from", "ab"], ["3", "2"]),
        (["--from", "a", "--to", "b"], ["1", "3"]),
        (["--prefix", "", "--desc"], ["2", "3", "1"]),
        (["--prefix", "", "--limit", "1"], ["1"]),
        (["nothing"], []),
    ],
)
def test_find(query: list[str], keys: list[str], ringhold: RunCommand) -> None:
    """A query by value, prefix or range returns the keys in index order."""
    for key, value in (("1", "aa"), ("2", "b"), ("3", "ab")):
        ringhold("set", key, f"value {key}", "--index", f"name={value}")
    assert ringhold("find", "name", *query, "-o", "plain").out.decode().split() == keys
    with_values = ringhold("find", "name", *query, "--values", "-o", "plain").out.decode()
    assert with_values == "".join(f"{key}\tvalue {key}\n" for key in keys)
    objects = [json.loads(line) for line in ringhold("find", "name", *query, "--values", "-o", "json").out.splitlines()]
    assert [found["record"]["value"] for found in objects] == [f"value {key}" for key in keys]
    table = ringhold("find", "name", *query).out.decode()
    assert count_text(len(keys), "match") in table
    assert all(key in table for key in keys)


def test_typed_index_values(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """Numbers, dates and the like are shown as text. In JSON they are objects with their type."""
    with Client(cluster.endpoints) as client:
        client.set("k", "v", {"age": 5, "born": date(2026, 1, 31), "member": True, "hash": b"\xf9\xff"})
    indexes = {
        "age": [{"number": "5"}],
        "born": [{"date": "2026-01-31"}],
        "member": [{"bool": "true"}],
        "hash": [{"base64": "+f8="}],
    }
    assert json.loads(ringhold("get", "k", "-o", "json").out)["indexes"] == indexes
    assert json.loads(ringhold("explain", "k", "-o", "json").out)["indexes"] == indexes
    assert json.loads(ringhold("find", "age", "--from", "", "-o", "json").out)["index_value"] == {"number": "5"}
    assert ["index", "born", "2026-01-31"] in [line.split() for line in ringhold("get", "k").out.decode().splitlines()]
    assert b"index\tage=5\n" in ringhold("explain", "k", "-o", "plain").out
    assert ["5", "k"] in [line.split() for line in ringhold("find", "age", "--from", "").out.decode().splitlines()]


@pytest.mark.long
def test_typed_arguments(ringhold: RunCommand) -> None:
    """`set` and `find` take values of each type. Numbers are found in their order."""
    values = {
        "number": "-19.5",
        "bool": "true",
        "date": "2026-01-31",
        "datetime": "2026-01-31T12:30:00+00:00",
        "uuid": "00112233-4455-6677-8899-aabbccddeeff",
    }
    assert set(values) == set(TypeName) == {kind.name.lower() for kind in IndexValueType}
    typed = [part for kind, value in values.items() for part in ("--typed-index", f"i={kind}:{value}")]
    assert ringhold("set", "k", "v", *typed, "--index", "i=number:5").code == 0
    stored = json.loads(ringhold("get", "k", "-o", "json").out)["indexes"]["i"]
    assert sorted(map(str, stored)) == sorted(["number:5", *(str({kind: value}) for kind, value in values.items())])
    for kind, value in values.items():
        assert ringhold("find", "i", f"--type={kind}", "-o", "plain", "--", value).out == b"k\n"
    for number in ("9", "10", "100"):
        ringhold("set", number, "v", "--typed-index", f"i=number:{number}")
    found = ringhold("find", "i", "--type", "number", "--from", "9", "--to", "100", "-o", "plain")
    assert found.out == b"9\n10\n"


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        (["set", "k", "v", "--typed-index", "age=5"], "'age=5' is not of the form NAME=TYPE:VALUE"),
        (["set", "k", "v", "--typed-index", "age=int:5"], "'age=int:5' is not of the form NAME=TYPE:VALUE"),
        (["set", "k", "v", "--typed-index", "age=number:x"], "'x' is not a number: write 5 or -19.99"),
        (["find", "age", "--type", "number", "nan"], "value is not a number"),
        (["find", "i", "--type", "bool", "yes"], "'yes' is not a bool: write true or false"),
        (["find", "i", "--type", "date", "31.1.2026"], "'31.1.2026' is not a date: write 2026-01-31"),
        (["find", "i", "--type", "datetime", "--from", "2026-01-31T12:30"], "with a time zone"),
        (["find", "i", "--type", "uuid", "5"], "'5' is not a uuid"),
        (["find", "i", "--type", "number", "--prefix", "1"], "--prefix is for strings only"),
    ],
    ids=range(9),
)
def test_typed_arguments_are_checked(arguments: list[str], problem: str, ringhold: RunCommand) -> None:
    """The message says how to write the value."""
    result = ringhold(*arguments)
    assert result.code == 2
    assert problem in result.err


def test_find_takes_one_kind_of_query(ringhold: RunCommand) -> None:
    """A prefix and a range can't be combined, also after the value of a leading field."""
    for query in (["--prefix", "a", "--from", "b"], ["a", "--prefix", "b", "--to", "b"]):
        assert ringhold("find", "name", *query) == CommandResult(
            2, b"", "ringhold: give either --prefix, or --from and --to\n"
        )


@pytest.mark.long
@pytest.mark.parametrize(
    ("selection", "keys"),
    [
        ([], ["a:1", "a:2", "b"]),
        (["--prefix", "a:"], ["a:1", "a:2"]),
        (["--from", "a:2"], ["a:2", "b"]),
        (["--from", "a:1", "--to", "b"], ["a:1", "a:2"]),
        (["--prefix", "nothing"], []),
    ],
)
def test_scan(selection: list[str], keys: list[str], ringhold: RunCommand) -> None:
    """Shows the records of a prefix or a range in the order of their keys, or only the keys, or their number."""
    for key in ("b", "a:2", "a:1"):
        ringhold("set", key, f"value {key}")
    lines = "".join(f"{key}\tvalue {key}\n" for key in keys)
    assert ringhold("scan", *selection, "-o", "plain").out.decode() == lines
    assert ringhold("scan", *selection, "--keys-only", "-o", "plain").out.decode().split() == keys
    last = ringhold("scan", *selection, "--desc", "--limit", "2", "--keys-only", "-o", "plain")
    assert last.out.decode().split() == keys[::-1][:2]
    assert ringhold("count", *selection, "-o", "plain").out == b"%d\n" % len(keys)
    objects = [json.loads(line) for line in ringhold("scan", *selection, "-o", "json").out.splitlines()]
    assert [(found["key"], found["value"]) for found in objects] == [(key, f"value {key}") for key in keys]
    for command in (["scan"], ["scan", "--keys-only", "-o", "table"], ["count"]):
        table = ringhold(*command, *selection)
        assert count_text(len(keys), "record") in table.out.decode()


def test_stale_scan(ringhold: RunCommand) -> None:
    """Says how old the answer may be, also if it has only keys."""
    ringhold("set", "k", "v")
    assert ringhold("scan", "--stale").out.endswith(b"\nstale: at most 40 ms behind\n")
    for flags in ([], ["--keys-only"]):
        found = json.loads(ringhold("scan", "--stale", *flags, "-o", "json").out)
        assert (found["key"], found["stale"], found["behind_ms"]) == ("k", True, 40)


@pytest.mark.parametrize("command", [["scan"], ["find", "name", "x"]], ids=["scan", "find"])
def test_partial_results(command: list[str], ringhold: RunCommand) -> None:
    """They are returned only on request, and the missing partitions are named."""
    ringhold("set", "k", "v", "--index", "name=x")
    assert ringhold(*command).err == ""
    partial = ringhold(*command, "--allow-partial", "-o", "plain")
    assert (partial.code, partial.out[:1], partial.err) == (0, b"k", "incomplete: these partitions did not answer: 3\n")


def test_long_table(ringhold: RunCommand, monkeypatch: pytest.MonkeyPatch) -> None:
    """A table shows a limited number of matches, and a script must not take them for all."""
    monkeypatch.setattr(queries, "TABLE_ROWS_MAX", 2)
    for key in ("1", "2", "3"):
        ringhold("set", key, "v", "--index", "name=x")
    ended = ringhold("find", "name", "x")
    assert b"2 matches" in ended.out
    assert (ended.code, "only the first 2 matches" in ended.err) == (2, True)
    whole = ringhold("find", "name", "x", "--limit", "2")
    assert (whole.code, whole.err) == (0, "")
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    seen = ringhold("find", "name", "x")
    assert (seen.code, "only the first 2 matches" in seen.err) == (0, True)


@pytest.mark.parametrize(
    ("reason", "code"),
    [("VALUE_TOO_LARGE", 2), ("PERMISSION_DENIED", 1), ("NO_HEALTHY_REPLICA", 1)],
)
def test_errors_of_a_node(reason: str, code: int, ringhold: RunCommand, cluster: FakeCluster) -> None:
    """An error of a node is one line on stderr. Nothing is printed to stdout."""
    cluster.faults.append(Fault("Set", error=error_for(reason, "no, not so"), times=99))
    assert ringhold("set", "k", "v") == CommandResult(code, b"", "ringhold: no, not so\n")


def test_not_found(ringhold: RunCommand) -> None:
    """A missing key has its own exit code."""
    ended = ringhold("get", "missing")
    assert (ended.code, ended.out) == (3, b"")
    assert ended.err.startswith("ringhold: ")
    assert ended.err.count("\n") == 1


def test_unavailable(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """If no node answers, the exit code says that a retry is safe."""
    for node in cluster.nodes:
        node.stop()
    ended = ringhold("set", "k", "v", "--timeout", "0.3")
    assert (ended.code, ended.err.count("\n")) == (4, 1)


@pytest.mark.long
def test_unknown_outcome(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """A write with an unknown outcome has its own exit code, and the message contains the `resolve` command."""
    cluster.faults.append(Fault("Set", hangs=True, times=99))
    ended = ringhold("set", "k", "v", "--timeout", "1.5")
    assert ended.code == 5
    assert "ringhold resolve --request-id " in ended.err


@pytest.mark.long
@pytest.mark.usefixtures("_virtual_deadlines")
def test_resolve(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """The `resolve` command in the error message finds the outcome, also when it is repeated."""
    cluster.faults.append(Fault("Set", times=1_000, applied=True))
    unknown = ringhold("set", "a  key", "v", "--timeout", "1.5")
    cluster.faults.clear()
    _, named = unknown.err.split("To find out, run: ringhold ")
    assert named.endswith(" -- $'a\\x20\\x20key'\n")
    arguments = [*named.split()[:-1], "a  key"]
    assert ringhold(*arguments) == CommandResult(0, b"applied: the write to a  key has version 1\n", "")
    arguments[1:1] = ["-o", "plain"]
    assert ringhold(*arguments) == CommandResult(0, b"applied 1\n", "")
    other = ["resolve", "k", "--request-id", "00ff", "--anchor", str(cluster.store.log_time_ms)]
    assert json.loads(ringhold(*other, "-o", "json").out) == {
        "key": "k",
        "outcome": "aborted",
        "changes": [],
    }
    assert ringhold(*other).out == b"not applied: the write to k was not applied and never will be\n"
    old = ringhold("resolve", "k", "--request-id", "00ff", "--anchor", "1", "-o", "plain")
    assert old == CommandResult(5, b"unknown\n", "")


@pytest.mark.parametrize(
    ("error", "succeeded", "line", "word"),
    [
        (None, True, "succeeded: the transaction's changes were made", b"applied"),
        (None, False, "failed: a comparison of the transaction did not hold", b"failed"),
        (error_for("KEY_NOT_FOUND", "no record"), False, "failed: the transaction has changed nothing", b"failed"),
    ],
)
def test_resolve_says_whether_a_transaction_succeeded(error, succeeded, line, word) -> None:
    results = (MutationResult(0, existed=False, error=error),)
    view = resolution_view(b"k", Resolution(RequestOutcome.APPLIED, results, succeeded))
    assert str(view.table()).startswith(line)
    assert (view.plain().split()[0], view.json()["succeeded"]) == (word, succeeded)


def test_shell_quote() -> None:
    """A shell turns a quoted key back into the same bytes."""
    for key in (b"k", "K\u00f6ln".encode(), b"it's", b"$(x)\n", b"\xff\t", b"-k", b"a b", b"\\'"):
        printed = subprocess.run(
            ["bash", "-c", f"printf '%s' {shell_quote(key)}"], capture_output=True, check=True, timeout=60
        )
        assert printed.stdout == key


def test_read_timeout(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """A read without an answer times out."""
    cluster.faults.append(Fault("Get", hangs=True, times=99))
    assert ringhold("get", "k", "--timeout", "0.3").code == 5


@pytest.mark.long
def test_usage(ringhold: RunCommand) -> None:
    """A wrong command line gives one line on stderr and exit code 2."""
    wrong = [
        (["get"], "Missing argument 'KEY"),
        (["frobnicate"], "No such command 'frobnicate'"),
        (["put", "k", "v"], "use `ringhold set`"),
        (["get", "k", "--frob"], "--frob"),
        (["get", "k", "--timeout", "soon"], "--timeout"),
        (["get", "k", "--timeout", "0"], "--timeout"),
        (["get", "k", "-o", "xml"], "xml"),
        (["get", "k", "--endpoints", "nowhere"], "'nowhere' is not an address"),
        (["get", "k", "--endpoints", ","], "is not an address"),
        (["set", "k", "v", "--index", "city"], "--index: 'city' is not of the form NAME=VALUE"),
        (["set", "k", "v", "--ttl", "5"], "'5' is not a time above 0 such as 500ms"),
        (["set", "k", "v", "--ttl", "0s"], "is not a time"),
        (["set", "k", "v", "--ttl", "-1s"], "is not a time"),
        (["set", "k", "v", "--ttl", "99999999d"], "at most 100 years"),
        (["set", "k", "v", "--ttl"], "--ttl"),
        (["set", "k", "v", "--if-absent", "--if-version", "1"], "only one of"),
        (["touch", "k"], "--ttl"),
        (["incr", "k", "1.5"], "BY"),
        (["incr", "--frob"], "--frob"),
        (["incr", "k", str(2**63)], "64 bits"),
        (["scan", "a"], "unexpected extra argument"),
        (["scan", "--prefix", "a", "--from", "b"], "give either --prefix, or --from and --to"),
        (["count", "a"], "--prefix selects keys"),
        (["count", "--index", "i", "--prefix", "a", "--to", "b"], "give either --prefix"),
        (["delete"], "give either a KEY"),
        (["delete", "k", "--prefix", "a"], "give either a KEY"),
        (["delete", "k", "--dry-run"], "--dry-run needs"),
        (["delete", "--prefix", "", "--yes"], "give --all"),
        (["delete", "--from", "", "--yes"], "give --all"),
        (["delete", "--all", "--prefix", "a", "--yes"], "give either a KEY"),
        (["index", "create", "by_n", "--field", "n", "--prefix", "a/*"], "not a pattern"),
        (["delete", "--prefix", "a", "--if-version", "1", "--yes"], "need a KEY"),
        (["find", "i", "x", "--where", "j"], "--where: 'j' is not of the form"),
        (["find", "i", "x", "--where", "j>1", "--where", "j>=2"], "one lower and one upper bound"),
        (["find", "i", "x", "--where", "j=1", "--where", "j<2"], "can have `=`"),
        (["find", "i", "x", "--typed-where", "j^=number:1"], "with a string"),
        (["watch", "k", "--prefix", "a"], "give either a KEY"),
        (["watch", "--type", "number"], "--type needs --index"),
        (["watch", "--resume", "a", "--resume-file", "f"], "give either --resume or"),
        (["watch", "--resume", ""], "the token is damaged"),
        (["watch", "--resume", "ä"], "the token is damaged"),
        (["resolve", "k", "--anchor", "1"], "--request-id"),
        (["resolve", "k", "--request-id", "xyz", "--anchor", "1"], "hexadecimal"),
        (["resolve", "k", "--request-id", "", "--anchor", "1"], "missing"),
        (["resolve", "k", "--request-id", "00", "--anchor", "0"], "--anchor"),
        (["import", "f.txt", "--key", "id"], "add --format jsonl, csv, parquet, json or xlsx"),
        (["dev", "--nodes", "0"], "--nodes"),
        (["dev", "--base-port", "65535"], "need ports above 65535"),
        (["serve", "--frob"], "--frob"),
    ]
    for arguments, words in wrong:
        ended = ringhold(*arguments)
        assert (ended.code, ended.out, ended.err.count("\n")) == (2, b"", 1), arguments
        assert ended.err.startswith("ringhold: ")
        assert words in ended.err


def test_missing_value_file(ringhold: RunCommand, tmp_path: Path) -> None:
    """The message names a file that can't be read."""
    ended = ringhold("set", "k", f"@{tmp_path}/none")
    assert ended == CommandResult(1, b"", f"ringhold: can't read {tmp_path}/none: No such file or directory\n")
    assert ringhold("set", "k", f"@{tmp_path}").code == 1


@pytest.mark.long
def test_status(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """`status` shows each node with its state, liveness and load."""
    table = ringhold("status").out.decode()
    for word in ("cluster fake", "node-1", "node-3", "NORMAL", "ALIVE"):
        assert word in table
    assert cluster.endpoints[2] in ringhold("status", "--wide").out.decode()
    status = json.loads(ringhold("status", "-o", "json").out)
    assert [node["name"] for node in status["nodes"]] == ["node-1", "node-2", "node-3"]
    assert status["nodes"][0]["partitions_led"] == 3
    plain = ringhold("status", "-o", "plain").out.decode().splitlines()
    assert plain[0].split("\t") == ["node-1", "NORMAL", "ALIVE", cluster.endpoints[0], "3", "0", "0"]


def test_ring(ringhold: RunCommand) -> None:
    """`ring` shows the leader of each partition. The table has the number of leaders by node."""
    plain = ringhold("ring", "-o", "plain").out.decode().splitlines()
    assert plain[:2] == ["0\tnode-1\tnode-1\t1\t7", "1\tnode-2\tnode-2\t1\t7"]
    assert len(json.loads(ringhold("ring", "-o", "json").out)["partitions"]) == 8
    table = ringhold("ring").out.decode()
    assert table.count("●") == 8 + 1
    assert ["leads", "3", "3", "2"] in [line.split() for line in table.splitlines()]


def test_explain(ringhold: RunCommand) -> None:
    """`explain` shows where a key is stored and, if the key exists, its record."""
    ringhold("set", "k", "value", "--index", "city=Paris")
    explained = json.loads(ringhold("explain", "k", "-o", "json").out)
    assert explained["exists"] is True
    assert explained["value_bytes"] == 5
    assert explained["indexes"] == {"city": ["Paris"]}
    lines = [line.split("\t") for line in ringhold("explain", "k", "-o", "plain").out.decode().splitlines()]
    assert ["index", "city=Paris"] in lines
    assert ["leader", explained["leader"]] in lines
    assert "exists" in ringhold("explain", "absent").out.decode()


@pytest.mark.long
def test_help_names_every_command(ringhold: RunCommand) -> None:
    """The help lists all commands on stdout. The help of each command has examples."""
    ended = ringhold("--help")
    assert ended.code == 0
    for command in [
        "set",
        "get",
        "delete",
        "resolve",
        "find",
        "scan",
        "count",
        "incr",
        "touch",
        "txn",
        "watch",
        "indexes",
        "shell",
        "bench",
        "import",
        "export",
        "status",
        "health",
        "top",
        "doctor",
        "ring",
        "explain",
        "node",
        "cluster",
        "plan",
        "backup",
        "scrub",
        "purge",
        "serve",
        "dev",
    ]:
        assert command in ended.out.decode()
        assert f"ringhold {command}" in ringhold(command, "--help").out.decode()


def test_version(ringhold: RunCommand) -> None:
    """`--version` prints the version of the package."""
    assert ringhold("--version").out.decode().split()[0] == "ringhold"


@pytest.mark.long
def test_help_is_light() -> None:
    """The help does not import grpc."""
    script = "import sys; from ringhold.node.cli.app import main; main(['--help']); print('grpc' in sys.modules)"
    ended = subprocess.run([sys.executable, "-c", script], capture_output=True, check=True, text=True)
    assert ended.stdout.split()[-1] == "False"


@pytest.mark.exhaustive
def test_closed_pipe(cluster: FakeCluster) -> None:
    """If the reader of a pipe exits, the command ends without an error message."""
    script = (
        "import os, sys; read, write = os.pipe(); os.close(read); os.dup2(write, 1); "
        f"sys.argv[1:] = ['ring', '-o', 'json', '--endpoints', '{cluster.endpoints[0]}']; "
        "from ringhold.node.cli.app import run; run()"
    )
    ended = subprocess.run([sys.executable, "-c", script], capture_output=True, check=False)
    assert (ended.returncode, ended.stderr) == (1, b"")


@pytest.mark.long
def test_internal_error() -> None:
    """An unexpected exception gives one line on stderr and exit code 1."""
    script = "from ringhold.node.cli import app; app.main = lambda arguments: {}['defect']; app.run()"
    ended = subprocess.run([sys.executable, "-c", script], capture_output=True, check=False, text=True)
    assert (ended.returncode, ended.stderr.count("\n")) == (1, 1)
    assert ended.stderr.startswith("ringhold: internal error: KeyError: 'defect'")


@pytest.mark.long
def test_interrupt(cluster: FakeCluster) -> None:
    """Ctrl-C ends a command immediately and without output."""
    cluster.faults.append(Fault("Get", hangs=True, times=99))
    waiting = subprocess.Popen(
        [sys.executable, "-m", "ringhold", "get", "k", "--endpoints", cluster.endpoints[0]], stderr=subprocess.PIPE
    )
    try:
        wait_until(lambda: cluster.calls_of("Get"), "the request is sent")
        waiting.send_signal(signal.SIGINT)
        _, complaint = waiting.communicate(timeout=60)
    finally:
        waiting.kill()
    assert (waiting.returncode, complaint) == (-signal.SIGINT, b"")
