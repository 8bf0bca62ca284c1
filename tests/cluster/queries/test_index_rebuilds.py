"""Rebuilds through the command line, REST, the console and the clients, on real nodes."""

import json
from concurrent.futures import ThreadPoolExecutor
from urllib.request import Request, urlopen

import pytest
from support.command_line import runner_for
from support.console import PlainBrowser
from support.nodes import wait_until

from ringhold import ChangeRefused, Client, Conflict, DuplicateValue, InvalidRequest, Set

pytestmark = pytest.mark.long


@pytest.fixture
def run(shared_one, monkeypatch, capsysbinary):
    return runner_for([shared_one.grpc], monkeypatch, capsysbinary)


@pytest.fixture
def client(shared_one):
    """It has the index `anew`, and a record whose field `bad` fits no index."""
    with Client([shared_one.grpc], timeout=60) as connected:
        connected.set("anew/1", '{"a": "x", "b": "y", "bad": {}}')
        connected.create_index("anew", prefix="anew/", fields=["a"], unique=True)
        yield connected
        connected.drop_index("anew", wait=True)


def index_of(client):
    return next(each for each in client.list_indexes() if each.name == "anew")


def test_each_interface_changes_only_what_it_is_given(shared_one, client, run):
    def rest(method, body=None):
        with urlopen(Request(f"http://{shared_one.http}/v1/rebuilds/anew", body, method=method)) as answer:
            return json.load(answer)

    index = client.namespace("anew/").rebuild_index("anew", fields=["b"])
    assert (index.prefix, index.fields, index.unique, index.successor) == (b"", ("b",), True, None)
    assert client.admin.explain("anew/1").indexes["anew"][-1] == b"y"
    shown = json.loads(run("index", "rebuild", "anew", "--no-unique", "--wait", "-o", "json").out)
    assert (shown["prefix"], shown["fields"], shown["unique"]) == ("anew/", ["b"], False)
    assert rest("POST", b'{"fields": ["bad"]}')["successor"]["prefix"] == "anew/"
    assert rest("DELETE") == {"name": "anew", "existed": True}
    browser = PlainBrowser(shared_one.http)
    browser.get("indexes")
    assert browser.post("indexes/rebuild", name="anew").status == 303
    wait_until(lambda: index_of(client).id > shown["id"], "the successor serves")
    assert [each.key for each in client.find("anew", "y")] == [b"anew/1"]

    wrong = [["unknown"], ["anew", "--cancel"], ["anew", "--cancel", "--unique"]]
    assert [run("index", "rebuild", *each).code for each in wrong] == [3, 3, 2]
    with pytest.raises(InvalidRequest, match="1 to 4 fields"):
        client.rebuild_index("anew", fields=[])
    with pytest.raises(ChangeRefused, match="within the view"):
        client.namespace("other/").rebuild_index("anew")


def test_the_command_reports_and_cancels_a_failed_rebuild(client, run):
    failed = run("index", "rebuild", "anew", "--field", "bad", "--wait")
    assert failed.code == 1
    assert b"the index stays as it was\nanew/1: " in failed.out
    assert run("index", "rebuild", "anew", "--cancel").out == b"the rebuild of index anew is cancelled\n"
    assert index_of(client).successor is None


def test_earlier_rules_do_not_change_the_exit_code_of_doctor(client, run):
    client.create_index("a_first", prefix="anew/", fields=["a"], rules=1)
    findings = json.loads(run("doctor", "cluster", "-o", "json").out)["findings"]
    client.drop_index("a_first", wait=True)
    (finding,) = [each for each in findings if "'a_first' has the rules" in each["message"]]
    assert finding["level"] == "ok"
    assert "index rebuild" in finding["advice"]


def test_health_doctor_and_the_console_show_a_failed_index_and_a_failed_successor(shared_one, client, run):
    with pytest.raises(Conflict, match=r"the old index stays.*'anew/1'"):
        client.rebuild_index("anew", fields=["bad"])
    with pytest.raises(Conflict):
        client.create_index("a_failed", prefix="anew/", fields=["bad"])
    browser = PlainBrowser(shared_one.http)
    printed = [run(*command, "-o", "json").out.decode() for command in (["health"], ["doctor", "cluster"])]
    for text in printed:
        assert "a rebuild has failed: 'anew'" in text
        assert "keep values unique: 'a_failed'" in text
    wait_until(lambda: "keep values unique: 'a_failed'" in browser.get("").text, "the overview has the problem")
    assert "a rebuild has failed: 'anew'" in browser.get("").text
    for text in (browser.get("indexes").text, " ".join(run("index", "list").out.decode().split())):
        assert "anew/ bad failed at 1 record" in text
        assert "successor" in text
        assert "index 'anew', field 'bad'" in text
    assert browser.post("indexes/cancel", name="anew").status == 303
    assert index_of(client).successor is None
    client.drop_index("a_failed", wait=True)


@pytest.mark.exhaustive
def test_a_rebuild_survives_a_killed_node_and_fails_no_query(three):
    """Each query has all records, by the old field until the switch and by the new one afterwards."""
    records = 600
    with Client([each.grpc for each in three], timeout=60) as client, ThreadPoolExecutor(1) as threads:
        client.batch([Set(f"k{n}", json.dumps({"a": f"a{n}", "b": f"b{n}"})) for n in range(records)])
        client.create_index("anew", fields=["a"], unique=True)
        assert client.rebuild_index("anew", fields=["b"], wait=False).successor.state == "BUILDING"
        three[1].kill()
        waiting = threads.submit(client.rebuild_index, "anew", fields=["b"])
        seen = []
        is_over = False
        while not is_over:
            is_over = waiting.done()
            assert client.count_matches("anew") == records
            (field,) = {each.index_value[:1] for each in client.find("anew", limit=20, page_size=records)}
            seen.append(field)
            with pytest.raises(DuplicateValue):
                client.set("late", '{"a": "a7", "b": "b7"}')
        assert (waiting.result().fields, seen[-1], seen) == (("b",), b"b", sorted(seen))
