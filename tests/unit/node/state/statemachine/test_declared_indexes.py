"""Derivation, and what the state machine does with catalogs, wrapped commands and steps."""

import json
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.record_group import GROUP, START_MS, Group

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Catalog, CatalogEntry, IndexCommand
from ringhold.core.language.documents.json_texts import DEPTH_MAX, is_too_deep
from ringhold.core.language.indexes.field_values import ELEMENTS_MAX
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import Deriver, NotIndexable
from ringhold.core.language.indexes.index_values import encode_index_value
from ringhold.core.language.slicing import finished
from ringhold.node.control.indexes.builder import next_step
from ringhold.node.state.statemachine import index_rows
from ringhold.node.state.statemachine.catalog import READY, encode_index_command, load_catalog
from ringhold.node.state.statemachine.contract import UnknownCommand
from ringhold.node.state.statemachine.derivation import additions_to
from ringhold.node.state.statemachine.encoding import Verdict
from ringhold.node.state.statemachine.operations import Command, encode_set, parse_command, wrap_command

DERIVER = Deriver([IndexDefinition.parse("i", b"", ["a.b"], rules=1)])
DECLARE = encode_index_command(
    IndexCommand(catalog=Catalog(version=1, entries=[CatalogEntry(id=1, name="i", fields=["a.b"])]))
)


def wrapped(request_id, key, value):
    command = Command(request_id, START_MS, encode_set(key, value)).encode()
    return wrap_command(command, 1, finished(additions_to(parse_command(command).operations, DERIVER, {"i"})))


@pytest.mark.long
@given(st.lists(st.none() | st.booleans() | st.integers() | st.text(max_size=20), max_size=20), st.booleans())
def test_each_distinct_element_has_an_entry(elements, is_escaped):
    """Whatever the escapes, the entries are the encoded elements that are not null."""
    value = json.dumps({"a": [{"b": each} for each in elements]}, ensure_ascii=is_escaped).encode()
    assert sorted(DERIVER.entries(b"k", value)) == sorted(
        {("i", encode_index_value(e)) for e in elements if e is not None}
    )


@pytest.mark.parametrize(
    "field", [b"1e999999", b"9" * 5_000, b"{}", b"[" * 99 + b"]" * 99, b"[%b0]" % (b"0," * 1_000)], ids=len
)
def test_a_value_beyond_the_limits_is_refused(field):
    """The message names the index."""
    with pytest.raises(NotIndexable, match="index 'i'"):
        DERIVER.entries(b"k", b'{"a": {"b": %b}}' % field)


@pytest.mark.long
@given(st.integers(1, 2 * DEPTH_MAX), st.integers(0, 80), st.text('[]{}"\\a', max_size=9))
def test_only_brackets_outside_of_strings_count_for_the_depth(depth, before, text):
    """Wherever the deepest one is."""
    nested = text
    for _ in range(depth):
        nested = [text, nested]
    assert is_too_deep(json.dumps([*[[]] * before, nested]).encode()) == (depth + 1 > DEPTH_MAX)


def test_the_work_for_one_field_is_limited():
    """An array may have exactly the most elements, and a large value is not parsed again at each of many levels."""
    assert DERIVER.entries(b"k", json.dumps({"a": {"b": [","] * ELEMENTS_MAX}}).encode()) == [("i", b",")]
    with pytest.raises(NotIndexable, match="add up to more than"):
        DERIVER.entries(b"k", b'{"a": %b{"c": "%b"}%b}' % (b"[" * 50, b"x" * 100_000, b"]" * 50))


@pytest.mark.parametrize("field", [b'"\\ud800"', b'"\xff"', b"NaN", b"null", b"[]", b'1, "b": null'])
def test_invalid_json_and_null_give_no_entry(field):
    """Of two fields with one name, the last counts."""
    assert DERIVER.entries(b"k", b'{"a": {"b": %b}}' % field) == []


def test_a_write_applies_only_under_its_catalog_and_at_most_once():
    """A plain write after the catalog is rejected, and the retry of an earlier one gets its outcome, not a refusal."""
    group = Group()
    first = group.run(encode_set(b"k", b'{"a": {"b": {}}}'), request_id=b"first")
    group.apply(DECLARE)
    assert group.run(encode_set(b"l", b"{}"), request_id=b"late").verdict is Verdict.OTHER_CATALOG
    assert group.apply(wrapped(b"first", b"k", b'{"a": {"b": {}}}')) == [first]
    assert group.apply(wrapped(b"late", b"l", b'{"a": {"b": "x"}}'))[0].verdict is Verdict.APPLIED
    assert group.entries() == [("i", b"x", b"l")]


def test_a_step_leaves_a_record_that_has_changed():
    """Also if the step is in the log twice, as after a change of the leader."""
    group = Group()
    group.run(encode_set(b"k", b'{"a": {"b": "old"}}'), encode_set(b"l", b'{"a": {"b": "old"}}'))
    group.apply(DECLARE)
    for _ in range(2):
        step = finished(next_step(group.rows, GROUP, 1, load_catalog(group.rows, GROUP).indexes[0]))
        command = encode_index_command(IndexCommand(step=step))
        group.apply(wrapped(b"new", b"k", b'{"a": {"b": "new"}}'), command, command)
    (index,) = load_catalog(group.rows, GROUP).indexes
    assert (index.state, index.records_done, group.row(b"l").version) == (READY, 2, 2)
    assert group.entries() == [("i", b"new", b"k"), ("i", b"old", b"l")]


def test_replacing_many_entries_takes_linear_time(monkeypatch):
    """A record can have thousands, and every replica replaces them in one callback (P8)."""
    comparisons = []

    class Counted(bytes):
        __hash__ = bytes.__hash__

        def __eq__(self, other):
            comparisons.append(other)
            return bytes.__eq__(self, other)

    split = index_rows.stored_entries
    monkeypatch.setattr(index_rows, "stored_entries", lambda content: list(map(Counted, split(content))))
    group = Group()
    group.apply(DECLARE)
    for first in (0, 64):
        group.apply(wrapped(b"%d" % first, b"k", json.dumps({"a": {"b": [*range(first, first + 128)]}}).encode()))
    assert group.entries() == [("i", encode_index_value(number), b"k") for number in range(64, 192)]
    assert 0 < len(comparisons) <= 4 * 128


@pytest.mark.long
@given(st.booleans(), st.integers(0, 100), st.binary(max_size=3))
def test_a_mangled_command_is_rejected_or_applies(is_catalog, at, other):
    """No bytes stop a replica (P11)."""
    group, command = Group(), DECLARE if is_catalog else wrapped(b"id", b"k", b'{"a": {"b": 1}}')
    group.apply(DECLARE)
    with suppress(UnknownCommand):
        assert len(group.apply(command[:at] + other + command[at + len(other) :])) == 1
