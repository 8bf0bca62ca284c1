"""The commands of the data API against a real node. Each test has keys of its own."""

import json
from pathlib import Path
from typing import Any

import pytest
from support.command_line import CommandResult, RunCommand, runner_for
from support.nodes import NodeProcess, wait_until

pytestmark = pytest.mark.long


@pytest.fixture
def ringhold(
    shared_one: NodeProcess, monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]
) -> RunCommand:
    return runner_for([shared_one.grpc], monkeypatch, capsysbinary)


def objects(result: CommandResult) -> list[Any]:
    return [json.loads(line) for line in result.out.splitlines()]


@pytest.mark.parametrize("command", ["set c:set 2", "incr c:incr", "touch c:touch --ttl 1h", "delete c:delete"])
def test_a_failed_condition_names_the_current_version(command: str, ringhold: RunCommand) -> None:
    """The exit code is 6, and nothing changes. With the right version the command succeeds."""
    words = command.split()
    version = int(ringhold("set", words[1], "1", "-o", "plain").out)
    message = f"ringhold: the condition is not met: the key has version {version}\n"
    assert ringhold(*words, "--if-version", str(version + 1)) == CommandResult(6, b"", message)
    assert ringhold(*words, "--if-version", str(version)).code == 0


def test_conditions_on_existence(ringhold: RunCommand) -> None:
    """--if-absent creates a record only once, and --if-present never does."""
    for command in (["set", "e", "1"], ["incr", "e"], ["delete", "e"]):
        assert ringhold(*command, "--if-present").code == 6
    assert [ringhold("set", "e", value, "--if-absent").code for value in "12"] == [0, 6]
    assert ringhold("incr", "e", "--if-absent").code == 6
    assert ringhold("get", "e", "-o", "plain").out == b"1"


def test_previous_records(ringhold: RunCommand) -> None:
    """Plain output is only the previous value."""
    assert objects(ringhold("set", "p", "1", "--previous", "-o", "json"))[0]["previous"] is None
    assert ringhold("set", "p", "2", "--previous", "-o", "plain").out == b"1"
    (counted,) = objects(ringhold("incr", "p", "--previous", "-o", "json"))
    assert (counted["number"], counted["previous"]["value"]) == (3, "2")
    assert ringhold("delete", "p", "--previous").out.startswith(b"deleted p\nprevious: 3 (version ")


def test_a_ttl_can_be_kept(ringhold: RunCommand) -> None:
    """That of `incr` is for a new record."""
    ringhold("incr", "kept", "--ttl", "1h")
    ringhold("set", "kept", "5", "--keep-ttl")
    assert ringhold("incr", "kept", "--ttl", "1ms", "-o", "plain").out == b"6\n"
    assert objects(ringhold("get", "kept", "-o", "json"))[0]["ttl_s"] == pytest.approx(3_600, abs=300)


def test_ttls(ringhold: RunCommand) -> None:
    """`get` and `scan` show what is left. `touch` renews or removes it."""
    ringhold("set", "ttl", "v", "--ttl", "1h")
    assert objects(ringhold("get", "ttl", "-o", "json"))[0]["ttl_s"] == pytest.approx(3_600, abs=300)
    assert b"expires in" in ringhold("scan", "--prefix", "ttl").out
    assert ringhold("touch", "ttl", "--ttl", "never").out == b"ttl does not expire\n"
    assert b"expires in" not in ringhold("get", "ttl").out
    assert ringhold("touch", "ttl", "--ttl", "50ms").out == b"ttl expires in 0.05s\n"
    wait_until(lambda: ringhold("get", "ttl").code == 3, "the record has expired")
    assert ringhold("touch", "ttl", "--ttl", "1s").code == 3


def test_incr(ringhold: RunCommand) -> None:
    """Prints the new number. A negative number is not an option."""
    assert ringhold("incr", "n").out == b"1\n"
    assert ringhold("incr", "n", "-5", "-o", "plain").out == b"-4\n"
    ringhold("set", "n", "text")
    assert ringhold("incr", "n").code == 1


def test_get_of_several_keys(ringhold: RunCommand) -> None:
    """Prints the records in the order of the arguments, and names the missing keys."""
    for key in ("g1", "g2"):
        ringhold("set", key, key.upper())
    assert ringhold("get", "g2", "g1", "-o", "plain") == CommandResult(0, b"g2\tG2\ng1\tG1\n", "")
    partly = ringhold("get", "g0", "g1", "g3", "-o", "json")
    assert [record["key"] for record in objects(partly)] == ["g1"]
    assert (partly.code, partly.err) == (3, "ringhold: 2 keys not found: 'g0', 'g3'\n")
    assert b"\nstale: " in ringhold("get", "g1", "g2", "--stale").out


def test_deleting_many_records_needs_a_confirmation(ringhold: RunCommand) -> None:
    """The question has their number. Without a yes nothing is deleted."""
    for key in ("d:1", "d:2", "d:3", "d;"):
        ringhold("set", key, "v")
    assert ringhold("delete", "--prefix", "d:", "--dry-run", "--yes").out == b"would delete 3 records\n"
    for answer in (b"", b"\n", b"no\n"):
        refused = ringhold("delete", "--prefix", "d:", stdin=answer)
        assert refused.code == 1
        assert refused.err.startswith("Delete 3 records? [y/N] \nringhold: nothing was deleted")
    assert ringhold("delete", "--from", "d:", "--to", "d:2", stdin=b"y\n").out == b"deleted 1 record\n"
    assert ringhold("delete", "--prefix", "d:", "--yes", "-o", "json") == CommandResult(0, b'{"deleted": 2}\n', "")
    assert ringhold("delete", "--prefix", "d:") == CommandResult(0, b"deleted no records\n", "")
    ringhold("set", "d:1", '{"doomed": 1}')
    assert "delete --all" in ringhold("query", "{}", "--allow-scan", "--delete", "--yes").err
    assert ringhold("delete", "--all", "--filter", '{"doomed": 1}', "--yes").out == b"deleted 1 record\n"
    assert ringhold("get", "d;").code == 0


def test_conditions_on_further_indexes(ringhold: RunCommand) -> None:
    """`find` and `count` take the same ones. `indexes` counts all entries."""
    for key, tag, age in (("w1", "new", 9), ("w2", "next", 18), ("w3", "old", 65)):
        ringhold("set", key, "v", "--index=w=x", f"--index=w.tag={tag}", f"--typed-index=w.age=number:{age}")
    for conditions, keys in (
        ([], [b"w1", b"w2", b"w3"]),
        (["--where=w.tag=old"], [b"w3"]),
        (["--where=w.tag^=ne"], [b"w1", b"w2"]),
        (["--where=w.tag<o", "--typed-where=w.age>=number:10"], [b"w2"]),
        (["--typed-where=w.age>=number:9", "--typed-where=w.age<number:65"], [b"w1", b"w2"]),
    ):
        assert ringhold("find", "w", "x", *conditions, "-o", "plain").out.split() == keys
        assert int(ringhold("count", "--index", "w", "x", *conditions, "-o", "plain").out) == len(keys)
    assert ringhold("count", "--index", "w.age", "--type", "number", "--from", "10").out == b"2 matches\n"
    (listed,) = objects(ringhold("indexes", "-o", "json"))
    assert ("w.tag", 3) in [(index["name"], index["entries"]) for index in listed["indexes"]]
    assert b"w.tag\t3\t" in ringhold("indexes", "-o", "plain").out


def test_txn(ringhold: RunCommand, tmp_path: Path) -> None:
    """Executes one of its branches, and says which. If an operation is refused, nothing changes."""
    text = b'version("{t}a") = 0\n\nset {t}a "x y"\nincr {t}n 5\ntouch {t}n --ttl 1h\n\nget {t}a\nget {t}b\ndel {t}b\n'
    (first,) = objects(ringhold("txn", "-", "-o", "json", stdin=text))
    assert first["succeeded"] is True
    assert [result["operation"] for result in first["results"]] == ["set", "incr", "touch"]
    assert (first["results"][1]["number"], first["results"][2]["ttl_s"]) == (5, 3_600)
    file = tmp_path / "t.txn"
    failure = b"FAILURE\n{t}a\tx y\n{t}b\n0\n"
    note = "skipped set {t}a, incr {t}n, touch {t}n: a comparison failed\n"
    for encoding in ("utf-8", "utf-8-sig"):
        file.write_text(text.decode(), encoding, newline="\r\n")
        assert ringhold("txn", str(file), "-o", "plain") == CommandResult(6, failure, note)
    note = "skipped incr {t}n: what follows the second empty line runs only after FAILURE\n"
    text = b'version("{t}a") > 0\n\n\nincr {t}n\n'
    assert ringhold("txn", "-o", "plain", stdin=text) == CommandResult(0, b"SUCCESS\n", note)
    assert ringhold("txn", stdin=b"\nincr {t}n\nincr {t}a").code == 1
    assert ringhold("get", "{t}n", "-o", "plain").out == b"5"


def test_a_transfer_and_a_consistent_read(ringhold: RunCommand) -> None:
    """The keys need no hash tag."""
    keys = [f"payee/{number}" for number in range(4)]
    ringhold("set", "payer", "5")
    text = "\n".join(['number("payer") >= 4', "", "incr payer -4", *(f"incr {key}" for key in keys)]).encode()
    assert [ringhold("txn", stdin=text).code for _ in range(2)] == [0, 6]
    assert [each["value"] for each in objects(ringhold("get", "payer", *keys, "--consistent", "-o", "json"))] == [
        "1"
    ] * 5
    assert ringhold("get", *keys, "--consistent", "--stale").code == 2


def test_a_watch_is_resumed_by_its_file_or_a_token(ringhold: RunCommand, tmp_path: Path) -> None:
    """It continues exactly after the last change that it has printed."""
    watch = ["watch", "--prefix", "{w}", "--resume-file", str(tmp_path / "position")]
    assert ringhold(*watch, "--limit", "0") == CommandResult(0, b"", "")
    version = int(ringhold("set", "{w}", "1", "-o", "plain").out)
    ringhold("set", "{w}", "\x1b")
    ringhold("delete", "{w}")
    (first,) = objects(ringhold(*watch, "--limit", "1", "-o", "json"))
    assert (first["kind"], first["key"], first["record"]["value"]) == ("set", "{w}", "1")
    assert ringhold(*watch, "--limit", "2", "--previous").out.decode().splitlines() == [
        f"set    {{w}} = b'\\x1b' (version {version + 1}, previous: 1)",
        f"delete {{w}} (version {version + 2}, previous: b'\\x1b')",
    ]
    resumed = ringhold("watch", "--prefix", "{w}", "--resume", first["token"], "--limit", "1", "-o", "plain")
    assert resumed.out == b"set\t{w}\t%d\t\\x1b\n" % (version + 1)
    assert ringhold("watch", "other", "--resume", first["token"]).code == 2


def test_a_watch_of_an_index_entry(ringhold: RunCommand, tmp_path: Path) -> None:
    """Has only the records with this entry, and reports their expiry."""
    watch = ["watch", "--index", "level", "5", "--type", "number", "--resume-file", str(tmp_path / "position")]
    ringhold(*watch, "--limit", "0")
    ringhold("set", "i1", "v", "--index", "level=5")
    ringhold("set", "i2", "v", "--typed-index", "level=number:5", "--ttl", "10ms")
    changes = objects(ringhold(*watch, "--limit", "2", "-o", "json"))
    assert [(change["kind"], change["key"]) for change in changes] == [("set", "i2"), ("expire", "i2")]


def test_a_watch_can_begin_with_the_present(ringhold: RunCommand, tmp_path: Path) -> None:
    """No position is stored before all present records are printed."""
    ringhold("set", "present/1", "a")
    ringhold("set", "present/2", "b")
    watch = ["watch", "--prefix", "present/", "--present", "--resume-file", str(tmp_path / "position"), "-o", "json"]
    (first,) = objects(ringhold(*watch, "--limit", "1"))
    assert (first["kind"], first["key"], first["token"]) == ("set", "present/1", None)
    assert [each["record"]["value"] for each in objects(ringhold(*watch, "--limit", "2"))] == ["a", "b"]


@pytest.mark.parametrize("query", ["find paged --desc", "scan --prefix paged/ --desc"])
def test_a_limit_gives_a_page_token(ringhold: RunCommand, query: str) -> None:
    """It is in the last line of JSON, and on stderr for the other formats. `find` needs no value."""
    for number in range(5):
        ringhold("set", f"paged/{number}", "v", "--typed-index", f"paged=number:{number}")
    *_, last = first = objects(ringhold(*query.split(), "--limit", "3", "-o", "json"))
    rest = objects(ringhold(*query.split(), "--limit", "2", "-o", "json", "--page-token", last["next_page_token"]))
    assert [each["key"] for each in first + rest] == [f"paged/{number}" for number in (4, 3, 2, 1, 0)]
    assert "next_page_token" not in rest[-1]
    for form in ("plain", "table"):
        note = ringhold(*query.split(), "--limit", "3", "-o", form, "--page-token", "").err
        assert note.split()[-1] == last["next_page_token"]
    assert ringhold("scan", "--page-token", last["next_page_token"]).code == 2
    assert ringhold("count", "--index", "paged", "--typed-where", "paged<=number:2", "-o", "plain").out == b"3\n"
