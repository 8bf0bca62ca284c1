"""What help and tables show on a terminal."""

import os
import subprocess
import sys

import pytest
from rich.console import Console
from support.fake_server import fake_cluster

from ringhold import Client
from ringhold.api.cli.views.records import match_table, record_table, scan_table
from ringhold.node.cli.app import main


@pytest.mark.parametrize("command", ["", "scan", "serve", "node", "node remove"])
def test_flags_show_no_value(command, capsys):
    """Neither in groups, nor in commands, nor for settings."""
    assert main([*command.split(), "--help"]) == 0
    shown = capsys.readouterr().out
    assert "--help" in shown
    assert "<bool>" not in shown


def test_a_locale_that_is_not_utf8_gets_escapes():
    """Help stays aligned, and JSON stays UTF-8."""

    def ringhold(*arguments):
        command = [sys.executable, "-m", "ringhold", *arguments]
        environment = {**os.environ, "PYTHONIOENCODING": "latin-1"}
        return subprocess.run(command, env=environment, capture_output=True, check=True)

    box = [line for line in ringhold("get", "--help").stdout.splitlines() if line.startswith((b"|", b"+"))]
    assert len(set(map(len, box))) == 1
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
