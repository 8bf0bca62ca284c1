"""What help and tables show on a terminal."""

import json
import os
import subprocess
import sys

import pytest
from rich.console import Console
from support.fake_server import fake_cluster
from support.terminal import on_terminal

from ringhold import Client
from ringhold.api.client.results import ClusterActivity, result_of
from ringhold.api.proto.ringhold.v1.cluster_pb2 import ActivityResponse
from ringhold.api.views.activity import activity_view
from ringhold.api.views.records import match_table, record_table, scan_table, value_on_screen
from ringhold.node.cli.app import main


@pytest.mark.long
@pytest.mark.parametrize("command", ["", "scan", "serve", "node", "node remove"])
def test_flags_show_no_value(command, capsys):
    """Neither in groups, nor in commands, nor for settings."""
    assert main([*command.split(), "--help"]) == 0
    shown = capsys.readouterr().out
    assert "--help" in shown
    assert "<bool>" not in shown


@pytest.mark.exhaustive
def test_a_locale_that_is_not_utf8_gets_escapes():
    """JSON stays UTF-8."""

    def ringhold(*arguments):
        command = [sys.executable, "-m", "ringhold", *arguments]
        environment = {**os.environ, "PYTHONIOENCODING": "latin-1"}
        return subprocess.run(command, env=environment, capture_output=True, check=True)

    with fake_cluster() as cluster, Client(cluster.endpoints) as client:
        client.set("k", "Zürich ☃ 😀")
        get = ("--endpoints", ",".join(cluster.endpoints), "get", "k")
        assert b"Z\xfcrich \\u2603 \\U0001f600" in ringhold(*get).stdout
        assert "Zürich ☃ 😀".encode() in ringhold(*get, "-o", "json").stdout


@pytest.mark.parametrize(("length", "is_cut"), [(160, False), (161, True)])
def test_a_value_is_shown_whole_or_with_a_hint(length, is_cut):
    """Also if it is one word that is wider than the terminal."""
    with fake_cluster() as cluster, Client(cluster.endpoints) as client:
        client.set("k", "#" * length, {"i": "x"})
        tables = record_table(client.get("k")), scan_table([client.get("k")]), match_table(list(client.find("i", "x")))
    for table in tables:
        screen = Console(width=80)
        with screen.capture() as shown:
            screen.print(table)
        assert (shown.get().count("#"), "-o plain" in shown.get()) == (160, is_cut)


@pytest.mark.long
def test_get_indents_json_only_on_a_terminal(capsys):
    """It adds nothing but white space, and cuts neither a long text nor a long key."""
    stored = '{"id":12345678901234567890123,"p":1.50,"p":NaN,"tags":[],"s":"\u202e"}'
    with fake_cluster() as cluster, Client(cluster.endpoints) as client:
        client.set("j", stored)
        client.set("%" * 200, "#" * 1_000 + "\n\x1b[2J")
        get = ["--endpoints", ",".join(cluster.endpoints), "get", "j"]
        with on_terminal([*get, "%" * 200], {}) as terminal:
            assert terminal.exit_code() == 0
            lines = terminal.shown()
        assert main(get) == 0
    members = ['"id": 12345678901234567890123,', '"p": 1.50,', '"p": NaN,', '"tags": [],', r'"s": "\u202e"']
    assert lines[1:8] == ["value    {", *(" " * 11 + each for each in members), " " * 9 + "}"]
    assert ["".join(lines).count(each) for each in ("%", "#", r"\x1b[2J", "are cut")] == [200, 1_000, 1, 0]
    assert len(capsys.readouterr().out.splitlines()) == 3


@pytest.mark.parametrize("value", [json.dumps(list(range(10_000))).encode(), b"#" * 20_000, b"\xff" * 5_000])
def test_a_value_is_cut_only_if_no_screen_holds_it(value):
    """Then half of the screen shows its beginning."""
    shown, is_whole = value_on_screen(value, 80, 24)
    assert (is_whole, len(shown.wrap(Console(), 80)) <= 13) == (False, True)
    assert value_on_screen(value, 600, 100)[1]


def test_top_fits_80_columns(monkeypatch):
    """Each row has one line and all its figures, however long keys and names are."""
    screen = Console(width=80)
    monkeypatch.setattr("ringhold.api.views.activity.console", lambda: screen)
    key, name = b"a long key " * 30, "ringhold-production-0"
    slow = {"method": "GetByIndex", "reason": "TIMED_OUT", "key": key, "caller": "webshop-of-the-north", "node": name}
    slow |= {"duration_s": 12.345, "age_s": 1_234, "stages": {"sync_s": 12}}
    answer = ActivityResponse(
        nodes=[{"name": name}], hot_keys=[{"key": key, "reads_per_s": 12_345}], slow_requests=[slow]
    )
    activity = result_of(ClusterActivity, answer)
    with screen.capture() as shown:
        screen.print(activity_view(activity, activity).table(), crop=False)
    lines = shown.get().splitlines()
    assert max(map(len, lines)) <= 80
    assert lines[6].split()[-2:] == ["12,345", "0"]
    assert lines[-1].startswith("GetByIndex")
    assert lines[-1].split()[-5:] == ["sync", "12,345", "ms", "1,234", "s"]
