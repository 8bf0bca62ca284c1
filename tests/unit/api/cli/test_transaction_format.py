"""The text of a transaction, and the quotes in its lines."""

import os
import re
from datetime import timedelta
from decimal import Decimal

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringhold import Compare, CompareField, CompareNumber, Delete, Get, Increment, Set, Touch
from ringhold.api.cli.commands.transactions import verbs
from ringhold.api.cli.transaction_format import TransactionParts, parse_operation, parse_transaction
from ringhold.api.views.errors import CommandFailed, ExitCode, shell_quote
from ringhold.api.views.words import quoted_word, split_words


def test_a_transaction_of_etcdctl() -> None:
    """It is understood with and without etcdctl's prompts, and with any line ends."""
    bare = b'mod("key1") > "0"\n\nput key1 "overwrote-key1"\n\nput key1 "created-key1"\ndel key2\n\n'
    prompted = b"""compares:
        mod("key1") > "0"

        success requests (get, put, del):
        # a comment
        put key1 "overwrote-key1"

        failure requests (get, put, del):
        put key1 "created-key1"
        del key2"""
    expected = TransactionParts(
        [Compare(b"key1", exists=True)],
        [Set(b"key1", b"overwrote-key1")],
        [Set(b"key1", b"created-key1"), Delete(b"key2")],
    )
    for text in (bare, prompted, bare.replace(b"\n", b"\r\n")):
        assert parse_transaction(text, verbs()) == expected


@pytest.mark.parametrize(
    ("line", "comparison"),
    [
        (rb'value("a \"b\")") = "\xff 1"', Compare(b'a "b")', value=b"\xff 1")),
        (b"value('k')==\"\"", Compare(b"k", value=b"")),
        (b'value("k") = 0', Compare(b"k", value=b"0")),
        (b'version("k") = 7', Compare(b"k", version=7)),
        (b'mod("k") = "7"', Compare(b"k", version=7)),
        (b'create("k") = "0"', Compare(b"k", exists=False)),
        (b'version("k") != 0', Compare(b"k", exists=True)),
        (b'number("k")>=0.10000000000000000001', CompareNumber(b"k", ">=", Decimal("0.10000000000000000001"))),
        (b'field("k", "a.b") = "5 \\u00e4"', CompareField(b"k", "a.b", "==", "5 ä")),
        (b"field('k','a') != null", CompareField(b"k", "a", "!=", None)),
    ],
)
def test_comparisons(line: bytes, comparison: Compare) -> None:
    """Version 0 stands for a key that does not exist."""
    assert parse_transaction(line, verbs()).when == [comparison]


def test_operations() -> None:
    """They are written as the commands of the same names."""
    text = b"""
        get k
        set k @v --ttl 2s --index=a=b --typed-index n=number:1
        incr k
        incr k -5
        touch --ttl never -- --k"""
    assert parse_transaction(text, verbs()).then == [
        Get(b"k"),
        Set(b"k", b"@v", {"a": [b"b"], "n": [Decimal(1)]}, ttl=timedelta(seconds=2)),
        Increment(b"k"),
        Increment(b"k", -5),
        Touch(b"--k", None),
    ]


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (b"set k v", "line 1 of the transaction: expected a comparison"),
        (b'value("k") > "a"', "a comparison is one of"),
        (b'create("k") = 5', "a comparison is one of"),
        (b'version("k") = x', "'x' is not a whole number"),
        (b"\nfrob k", "line 2 of the transaction: expected one of get, set"),
        (b"\nset k", "expected set KEY VALUE"),
        (b"\nset k v --if-absent", "expected set KEY VALUE"),
        (b"\nset k v --ttl", "is not a time"),
        (b"\nget k --ttl 1s", "expected get KEY"),
        (b"\ntouch k", "expected touch KEY --ttl TIME"),
        (b"\nincr k " + b"9" * 5_000, "is not a whole number"),
        (b'\nset k "v', "a quote is not closed"),
        (b'\nset k "v"w', "must be followed by a space"),
        (b'\nset k {"genre": "Jazz"}', "into single quotes"),
        (b'\nset k "C:\\dir"', "\\d is not an escape"),
        (b'\nset k "\\ud800"', "\\u is not an escape"),
        (b"\n\nset k v", "never executed"),
        (b'value("k") = 1\n\n\nsuccess:\nset k v', "this is the section `failure`"),
        (b'value("k") = 1\n\n\n\nset k v', "line 5 of the transaction: the transaction has ended"),
        (b'number("k") > "5"', "line 1 of the transaction: a whole value is compared with a number"),
        (b'field("k") > 5', 'like field("KEY", "PATH")'),
        (b'field("k", "") > 5', 'like field("KEY", "PATH")'),
        (b'value("k", "a") = 5', "only field takes a path"),
        (b'field("k", "a") = paid', "a field is compared with a JSON text"),
        (b'field("k", "a") = "\xff"', "a field is compared with a JSON text"),
        (b'field("k", "\xff") = 1', "the path has a lone surrogate"),
        (b'field("k", "a") < true', "have no order"),
    ],
    ids=range(27),
)
def test_mistakes(text: bytes, problem: str) -> None:
    """The message names the line, and what was expected."""
    with pytest.raises(CommandFailed, match=re.escape(problem)) as caught:
        parse_transaction(text, verbs())
    assert caught.value.exit_code is ExitCode.USAGE


@pytest.mark.long
@given(st.binary() | st.text("a \"'\\$=\n\x85\xa0ä\u202e").map(str.encode))
def test_any_bytes_can_be_typed(word: bytes) -> None:
    """The quotes of a completion and those of an error message both give the same bytes again."""
    line = f"{quoted_word(word)} {shell_quote(word)}"
    assert list(map(os.fsencode, split_words(line))) == [word, word]


def test_operations_keep_or_begin_a_ttl():
    """`--keep-ttl` takes no value, so the next word is an argument."""
    assert parse_operation(["set", "--keep-ttl", "k", "v"], verbs()) == Set(b"k", b"v", {}, keep_ttl=True)
    assert parse_operation(["incr", "k", "2", "--ttl", "1m"], verbs()) == Increment(b"k", 2, ttl=timedelta(minutes=1))
    with pytest.raises(CommandFailed, match="expected set"):
        parse_operation(["set", "k", "v", "--keep-ttl=no"], verbs())
