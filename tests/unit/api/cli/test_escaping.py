"""Stored data and messages of nodes never control the terminal of the user."""

import json
import os
import sys
import unicodedata
from collections.abc import Iterator

import pytest
from support.command_line import RunCommand, command_runner
from support.fake_server import FakeCluster, Fault, fake_cluster

from ringhold.api.errors import error_for
from ringhold.api.views.output import styled
from ringhold.core.text.escaping import escaped

CONTROLS = "\x1b\x07\r\x7f\x9b\u202e\u2066\u200f"
HOSTILE = f"a{CONTROLS}\tb\nc"


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with fake_cluster() as running:
        yield running


@pytest.fixture
def ringhold(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]
) -> RunCommand:
    return command_runner(cluster, monkeypatch, capsysbinary)


@pytest.mark.long
@pytest.mark.parametrize("form", ["table", "json", "plain"])
def test_no_output_has_controls(form: str, ringhold: RunCommand) -> None:
    """Neither those of keys nor those of values or index entries."""
    for command in (
        ["set", HOSTILE, HOSTILE, "--index", f"i={HOSTILE}"],
        ["get", HOSTILE, HOSTILE, f"missing{HOSTILE}"],
        ["scan"],
        ["scan", "--keys-only"],
        ["find", "i", HOSTILE, "--values"],
        ["explain", HOSTILE],
        ["delete", HOSTILE],
    ):
        result = ringhold(*command, "-o", form)
        assert result.out
        assert not set(CONTROLS) & set(result.out.decode() + result.err), command


def test_a_record_is_one_line(ringhold: RunCommand) -> None:
    """Plain output escapes its separators, too. JSON keeps the exact text."""
    ringhold("set", os.fsdecode(b"k\t\xff"), HOSTILE)
    assert ringhold("scan", "-o", "plain").out.decode().split("\t") == [
        r"k\t\xff",
        r"a\x1b\x07\r\x7f\u009b\u202e\u2066\u200f\tb\nc" + "\n",
    ]
    assert json.loads(ringhold("scan", "-o", "json").out)["value"] == HOSTILE


def test_raw_output_is_escaped_only_for_a_terminal(ringhold: RunCommand, monkeypatch: pytest.MonkeyPatch) -> None:
    """There it keeps its tabs and lines, and ends with a line end."""
    ringhold("set", "k", "\x1b[2J\tb\nc")
    assert ringhold("get", "k", "-o", "plain").out == b"\x1b[2J\tb\nc"
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert ringhold("get", "k", "-o", "plain").out == b"\\x1b[2J\tb\nc\n"


def test_error_messages_are_escaped(ringhold: RunCommand, cluster: FakeCluster) -> None:
    """Those of nodes, and those that repeat an argument."""
    cluster.faults.append(Fault("Set", error=error_for("PERMISSION_DENIED", HOSTILE), times=99))
    for command in (["set", "k", "v"], ["set", "k", f"@{HOSTILE}"], ["get", f"--{HOSTILE}"]):
        message = ringhold(*command).err
        assert "\\x1b" in message
        assert not set(CONTROLS) & set(message)


def test_all_controls_are_escaped() -> None:
    """All that Unicode calls a control, and all that change the direction of text. Other characters are kept."""
    directions = {"LRE", "RLE", "LRO", "RLO", "PDF", "LRI", "RLI", "FSI", "PDI"}
    for character in map(chr, range(0x3000)):
        is_unsafe = (
            unicodedata.category(character) in {"Cc", "Zl", "Zp"}
            or unicodedata.bidirectional(character) in directions
            or unicodedata.name(character, "") in {"LEFT-TO-RIGHT MARK", "RIGHT-TO-LEFT MARK", "ARABIC LETTER MARK"}
        )
        assert (escaped(character) != character) == is_unsafe
    assert styled(HOSTILE).plain == escaped(HOSTILE)
