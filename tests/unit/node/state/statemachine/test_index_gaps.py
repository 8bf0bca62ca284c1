"""An index counts as gapless only while every record that matches `$ne: null` has an entry in it (P19)."""

import json
import random
from itertools import pairwise

import pytest
from support.indexed_group import IndexedGroup
from support.planner_cases import entries_of
from support.record_group import GROUP

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import deriver_of
from ringhold.node.state.statemachine.backup_commands import encode_backup_command
from ringhold.node.state.statemachine.contract import load_state
from ringhold.node.state.statemachine.encoding import NO_INDEXES, StoredRecord
from ringhold.node.state.statemachine.index_gaps import GapSearch
from ringhold.node.state.statemachine.operations import (
    Condition,
    ConditionKind,
    encode_restore,
    encode_set,
    encode_transaction,
)

INDEX = IndexDefinition.parse("i", b"k", ["a", "b"])
GAP = b'{"a": []}'
REFUSED = encode_set(b"l", b"", (), Condition(ConditionKind.VERSION, 99))
LONG_TEXT = b"x" * 70_000

NAMES = ('"a"', '"a"', '"a"', '"b"', '"b"', '"0"', r'"\u0061"', r'"x\"a"')
SCALARS = ("null", "1", "NaN", "-Infinity", "false", '""', '"NaN"', '" nan "', r'"n\u0061\u006E"', r'"nan\u0020"')


def is_gapless(group):
    return bool(load_state(group.rows, GROUP).gapless_indexes)


@pytest.mark.parametrize(
    ("operation", "expected"),
    [
        (encode_set(b"k", GAP), False),
        (encode_set(b"k", b'{"a": NaN}', [("explicit", b"i")]), False),
        (encode_set(b"k", b'{"a": [], "c": "%b"}' % LONG_TEXT), False),
        (encode_restore(b"k", StoredRecord(GAP, 7, 3), overwrites=True), False),
        (encode_restore(b"k", StoredRecord(GAP, 7, 3, expiry_ms=500), overwrites=True), False),
        (encode_transaction(b"k", [], [encode_set(b"k", GAP)], []), False),
        (encode_transaction(b"k", [], [encode_set(b"k", GAP), REFUSED], []), True),
        (encode_set(b"other", GAP), True),
        (encode_set(b"k", b'{"a": null, "b": [], "c": NaN, "d": "\\u00e4"}'), True),
        (encode_set(b"k", b'{"a": [[], 1], "c": "%b"}' % LONG_TEXT), True),
        (encode_set(b"k", LONG_TEXT + GAP), True),
    ],
    ids=range(11),
)
def test_writes_and_builds_find_the_same_gaps(operation, expected):
    group = IndexedGroup(INDEX)
    group.apply(encode_backup_command(BackupCommand(revision_floor=10, restore_id=bytes(16))))
    group.apply(group.derived(operation))
    assert is_gapless(group) == expected
    group.declare()
    assert not is_gapless(group)
    group.declare(IndexDefinition.parse("later", b"k", ["a"]))
    assert is_gapless(group) == expected


def draw_object(dice, depth):
    space = dice.choice(("", " ", "\r\n\t"))
    members = [f"{dice.choice(NAMES)}{space}:{space}{draw_value(dice, depth)}" for _ in range(dice.randrange(3))]
    return "{" + ",".join(members) + "}"


def draw_value(dice, depth):
    kind = dice.randrange(3) if depth else 0
    if kind == 0:
        return dice.choice(SCALARS)
    if kind == 1:
        return draw_object(dice, depth - 1)
    return dice.choice(("[", "[\n")) + ",".join(draw_value(dice, depth - 1) for _ in range(dice.randrange(3))) + "]"


@pytest.mark.parametrize("records", [200, pytest.param(20_000, marks=pytest.mark.exhaustive)])
@pytest.mark.parametrize("fields", ["a", "a:number", "a:caseless", "a:was=b:default=0", "a.b a.a", "a.b:number", "a.0"])
def test_the_search_finds_every_match_without_an_entry(fields, records):
    dice = random.Random(fields)
    definition = IndexDefinition.parse("i", b"", fields.split())
    not_null = parse_filter(json.dumps({definition.fields[0].path: {"$ne": None}}))
    search = GapSearch([(1, definition)])
    values = [(dice.choice(("", "", "\ufeff", " " * 1_100)) + draw_object(dice, 3)).encode() for _ in range(records)]
    values += [b"", b"[]", b"NaN", b'[{"a": 1}]']
    gaps = [each for each in values if not_null.matches(each) and entries_of(deriver_of(definition), b"", each) == []]
    assert gaps
    assert [each for each in gaps if not search.indexes_with_gap(NO_INDEXES + each)] == []
    wider = GapSearch([(1, definition), (2, IndexDefinition.parse("j", b"", ["x.y:number"]))])
    for batch in pairwise(NO_INDEXES + each for each in values):
        if search.rules_out(batch) or wider.rules_out(batch):
            assert not any(map(search.indexes_with_gap, batch)), "replicas with other batches would diverge"
