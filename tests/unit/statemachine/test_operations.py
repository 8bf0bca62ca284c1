"""Each row of the table of opcodes is complete, and says what its operation does."""

import pytest
from support.record_group import Group
from support.rows import set_of

from ringhold.node.statemachine import evaluation, operations, records
from ringhold.node.statemachine.encoding import encode_content, encode_derived
from ringhold.node.statemachine.operations import (
    CONDITIONAL,
    OPCODES,
    Acts,
    Opcode,
    Operand,
    encode_operation,
    is_valid_operation,
)
from ringhold.node.statemachine.patches import Edited, encode_edited, encode_requested
from ringhold.ring.topology import FEATURE_LEVEL

OPERANDS = {
    Operand.NONE: b"",
    Operand.CONTENT: encode_content(b"a longer value"),
    Operand.NUMBER: (1000).to_bytes(8, "big"),
    Operand.BRANCHES: bytes(4),
    Operand.BYTES: b"z",
    Operand.PATCH: encode_requested(b'{"a":1}', {}, upsert=False),
    Operand.EDITS: encode_edited(b'{"a":1}', Edited([]), upsert=False, replaces_ttl=True),
    Operand.RESTORED: operations.RESTORED_HEAD.pack(True, 1, 1) + encode_content(b"a longer value"),
    Operand.ENTRIES: bytes(8) + encode_derived([("name", b"value")]),
}
UNUSED_KIND = CONDITIONAL - 2


def rest_of(opcode: Opcode) -> bytes:
    return ((60_000).to_bytes(8, "big") if opcode.has_ttl else b"") + OPERANDS[opcode.operand]


def contents(group: Group) -> tuple[object, ...]:
    state = group.state_machine.state
    return group.row(b"k"), state.revision, state.history_until_ms


def test_the_kinds_keep_their_numbers() -> None:
    """Logs store them. A kind without a row is not valid, and a row needs no level that this release lacks."""
    stored = (
        "SET DELETE INCREMENT SET_WITH_TTL TOUCH CHECK CHECK_VALUE READ TRANSACT DELETE_RANGE KEEP_HISTORY "
        "SET_KEEPING_TTL INCREMENT_WITH_TTL KEEP_ELASTIC_HISTORY DELETE_MATCHING PATCH RESTORE "
        "COMPARE_NUMBER COMPARE_FIELD INDEX_RECORD DELETE_FILTERED EDIT STANDBY_STEP CHECK_RANGES NOTE"
    )
    assert [getattr(operations, name) for name in stored.split()] == list(OPCODES) == list(range(1, len(OPCODES) + 1))
    valid = {kind for kind in range(CONDITIONAL) for size in range(17) if is_valid_operation(kind, bytes(size))}
    valid |= {
        kind for kind in range(CONDITIONAL) for each in OPCODES.values() if is_valid_operation(kind, rest_of(each))
    }
    assert valid == OPCODES.keys()
    assert all(1 <= opcode.level <= FEATURE_LEVEL for opcode in OPCODES.values())


@pytest.mark.parametrize("kind", OPCODES)
def test_an_operation_does_what_its_row_says(kind: int) -> None:
    """It has the shape of its row, changes something unless it never acts, and grows only if it needs space."""
    opcode, group = OPCODES[kind], Group()
    assert is_valid_operation(kind, rest_of(opcode))
    assert not opcode.has_ttl or not is_valid_operation(kind, rest_of(opcode)[:7])
    if kind in operations.PATCH_KINDS:
        return  # only with the result of a leader, as in test_patches.py
    group.run(set_of(b"k", b"1"))
    before, size = contents(group), group.state_machine.state.bytes
    # Without conditions, every record matches.
    group.run(encode_operation(kind, b"k", b"" if kind == operations.DELETE_MATCHING else rest_of(opcode)))
    assert (contents(group) == before) == (opcode.acts is Acts.NEVER or kind == operations.NOTE)
    state = group.state_machine.state
    assert opcode.needs_space or (state.bytes <= size and not state.expiring_keys)


@pytest.mark.parametrize("kind", sorted(operations.GROUP_KINDS))
def test_an_operation_on_the_group_acts_only_in_the_first_place(kind: int) -> None:
    """Elsewhere it does nothing, because another node can send it there (P11)."""
    group = Group()
    group.run(set_of(b"k", b"1"))
    before = contents(group)
    group.run(encode_operation(operations.CHECK, b"k"), encode_operation(kind, b"k", rest_of(OPCODES[kind])))
    assert contents(group) == before


@pytest.mark.parametrize("acts", [Acts.ON_RECORD, Acts.ON_GROUP])
def test_a_row_without_an_effect_is_not_ignored(acts: Acts, monkeypatch: pytest.MonkeyPatch) -> None:
    """A new kind that should change something can't silently do nothing."""
    monkeypatch.setitem(evaluation.OPCODES, UNUSED_KIND, Opcode(acts, Operand.NONE, 1, False, True))
    if acts is Acts.ON_GROUP:
        monkeypatch.setattr(records, "GROUP_KINDS", {UNUSED_KIND})
    with pytest.raises(AssertionError, match="no effect"):
        Group().run(encode_operation(UNUSED_KIND, b"k"))
