"""Declared indexes on the command line, in the shell and in REST, on a real node."""

import json
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from prompt_toolkit.completion import CompleteEvent
from prompt_toolkit.document import Document
from support.command_line import runner_for
from support.nodes import wait_until
from support.transcripts import check_transcript

from ringhold import Client, DeclaredIndex, DeclaredIndexState
from ringhold.api.cli.commands import indexes
from ringhold.api.cli.shell.completion import ClusterNames, ShellCompleter
from ringhold.api.views.errors import CommandFailed
from ringhold.node.cli.root import PROGRAM

pytestmark = pytest.mark.long

GUIDE = Path(__file__).resolve().parents[3] / "docs" / "guide" / "indexes.md"


@pytest.fixture
def run(shared_one, monkeypatch, capsysbinary):
    return runner_for([shared_one.grpc], monkeypatch, capsysbinary)


def test_the_guide(shared_one, tmp_path):
    """Each command of the page prints what the page says."""
    check_transcript(GUIDE, shared_one, tmp_path)


def test_a_failed_build_names_its_records(run):
    """It says what to do, in each format, and the same command succeeds once that is done."""
    create = ("index", "create", "day", "--prefix", "bad/", "--field", "day:date", "--wait")
    run("set", "bad/\x1b", '{"day": "soon"}')
    failed = run(*create)
    assert (failed.code, "Correct or delete" in failed.err) == (1, True)
    assert rb"bad/\x1b" in failed.out
    assert b"not a date" in run("index", "list").out
    (failure,) = json.loads(run(*create, "-o", "json").out)["failures"]
    assert failure["key"] == "bad/\x1b"
    run("delete", "bad/\x1b")
    assert run(*create, "-o", "plain").out.startswith(b"day\tbad/\tday:date\tREADY\t")


def rest_json(node, method, path, body=None):
    content = body and json.dumps(body).encode()
    request = Request(f"http://{node.http}/v1/{path}", content, {"Content-Type": "application/json"}, method=method)
    with urlopen(request, timeout=60) as response:
        return json.load(response)


def test_descending_fields_show_their_plain_values(run, shared_one):
    for number in (1, 2):
        run("set", f"down/{number}", json.dumps({"n": number}))
    assert rest_json(shared_one, "PUT", "definitions/down", {"prefix": "down/", "fields": ["-n"]})["rules"] == 4
    created = run("index", "create", "down", "--prefix", "down/", "--field", "-n", "--wait")
    assert (created.code, "note" in created.err) == (0, False)
    assert b'{"number":"2"}' in b"".join(run("find", "down", "2", "-o", "json").out.split())
    matches = rest_json(shared_one, "GET", "index/down?prefix=")["matches"]
    assert [each["index_value"] for each in matches] == [{"number": "2"}, {"number": "1"}]
    assert run("scrub").code == 0
    run("index", "drop", "down", "--yes")


def test_a_build_without_entries_is_reported(run, shared_one):
    run("set", "typo/1", '{"city": "Oslo"}')
    assert "got no entries" in run("index", "create", "typo", "--prefix", "typo/", "--field", "ctiy", "--wait").err
    assert b"got no entries" in run("index", "list").out
    listed = {each["name"]: each for each in rest_json(shared_one, "GET", "definitions")["indexes"]}
    assert "got no entries" in listed["typo"]["warning"]
    run("index", "drop", "typo", "--yes")


def test_a_drop_needs_a_confirmation(run):
    """Without one the index stays. The records stay in any case."""
    run("set", "drop/1", '{"a": 1}')
    run("index", "create", "dropped", "--prefix", "drop/", "--field", "a", "--wait")
    assert [run("index", "drop", "dropped", stdin=answer).code for answer in (b"", b"n\n")] == [1, 1]
    assert run("find", "dropped", "1", "-o", "plain").out == b"drop/1\n"
    dropped = run("index", "drop", "dropped", "--wait", "-o", "json", stdin=b"y\n")
    assert json.loads(dropped.out) == {"name": "dropped", "state": "DROPPED"}
    assert (run("index", "drop", "dropped", "--yes").code, run("get", "drop/1").code) == (3, 0)


@pytest.mark.parametrize(("fields", "text"), [((), "--field"), (("--field", "a:time"), "datetime, date")])
def test_a_wrong_definition_is_a_usage_error(run, fields, text):
    """The message says what is expected."""
    refused = run("index", "create", "wrong", *fields)
    assert (refused.code, text in refused.err) == (2, True)


def test_mistyped_names_get_a_note(run):
    """An index is created, because the records may come later. A lookup in an unknown one fails."""
    run("set", "typo/1", '{"home": {"city": "Oslo"}}')
    for arguments, note in {
        "index create by_town --prefix typo/ --field home.city --wait": "",
        "index create second --prefix typo/ --field home.cty": "did you mean 'home.city'?",
        "index create third --prefix typos/ --field home.city": "no key starts with 'typos/'",
        "find by_town Rome": "",
    }.items():
        done = run(*arguments.split())
        assert (done.code, note in done.err, bool(done.err)) == (0, True, bool(note)), arguments
    for arguments in ("find by_twon Oslo", "count --index by_twon --group"):
        refused = run(*arguments.split())
        assert (refused.code, "did you mean 'by_town'" in refused.err) == (2, True), arguments


def test_ctrl_c_stops_only_the_waiting(monkeypatch):
    """The message says that the build continues."""

    def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr(indexes, "definition_of", interrupt)
    with pytest.raises(CommandFailed, match="the build of index slow continues") as stopped:
        indexes.wait_for_end(None, DeclaredIndex("slow", b"", ("a",), DeclaredIndexState.BUILDING, 1, 9, 0, {}))
    assert stopped.value.exit_code == 130


def test_the_shell_completes_definitions(shared_one):
    """Also an index without entries, but no explicit one."""
    with Client(shared_one.grpc) as client:
        client.create_index("tab_declared", prefix="tab/", fields=["a"])
        client.set("tab/1", "v", {"tab_explicit": "x"})
        completer = ShellCompleter(PROGRAM.parser_for(None), ClusterNames(client, wait_s=60))
        for line, expected in {
            "index ": ["create", "list", "rebuild", "drop"],
            "index rebuild tab": ["tab_declared"],
            "index drop tab": ["tab_declared"],
            "index create i --prefix tab": ["tab/1"],
            "index create i --field a:da": ["a:datetime", "a:date"],
        }.items():
            assert [each.text for each in completer.get_completions(Document(line), CompleteEvent())] == expected


def test_definitions_in_rest(shared_one, run):
    """They have the JSON of the command line, and dropping one deletes no record."""

    def http(method, path, body=None):
        request = Request(f"http://{shared_one.http}/v1/{path}", body and json.dumps(body).encode(), method=method)
        try:
            with urlopen(request) as answer:
                return json.load(answer)
        except HTTPError as error:
            with error:
                return error.code

    run("set", "rest/1", '{"a": "x"}')
    definition = {"prefix": "rest/", "fields": ["a"]}
    wait_until(lambda: http("PUT", "definitions/r%2Fa", definition)["state"] == "READY", "the index is ready")
    wait_until(  # the indexes of other tests may still be building
        lambda: http("GET", "definitions") == json.loads(run("index", "list", "-o", "json").out), "both lists agree"
    )
    assert [match["key"] for match in http("GET", "index/r%2Fa?eq=x")["matches"]] == ["rest/1"]
    wrong = [{"fields": ["b"]}, {"fields": []}, {"field": "a"}, {"fields": ["a:time"]}, None]
    assert [http("PUT", "definitions/r%2Fa", body) for body in wrong] == [409, 400, 400, 422, 400]
    assert http("DELETE", "definitions/r%2Fa?all=true") == 400
    assert http("DELETE", "definitions/r%2Fa") == {"name": "r/a", "existed": True}
    assert run("get", "rest/1").code == 0
