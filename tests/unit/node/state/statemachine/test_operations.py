"""Each row of the table of opcodes is complete, and says what its operation does."""

import pytest
from support.memory_engine import MemoryEngine
from support.record_group import Group
from support.rows import set_of
from support.single_node_groups import entries_of, leading_groups, rows_of
from support.virtual_time import virtual_time

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Catalog, IndexCommand
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.core.language.filters.parsing import parse_filter
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import deriver_of
from ringhold.core.language.slicing import finished
from ringhold.node.state.statemachine import evaluation, operations, records
from ringhold.node.state.statemachine.catalog import encode_index_command, entry_of
from ringhold.node.state.statemachine.encoding import encode_content, encode_derived
from ringhold.node.state.statemachine.operations import (
    CONDITIONAL,
    OPCODES,
    Acts,
    Command,
    Entries,
    Opcode,
    Operand,
    encode_operation,
    is_valid_operation,
)
from ringhold.node.state.statemachine.patches import (
    Edited,
    encode_edited,
    encode_filtered,
    encode_relation,
    encode_requested,
)
from ringhold.node.state.statemachine.quotas import FullQuotas
from ringhold.ring.topology import FEATURE_LEVEL, Quota

OLD_VALUE, NEW_VALUE = b'{"a":1}', b'{"a":"longer"}'
INDEX = IndexDefinition.parse("by_a", b"", ["a"])
OPERANDS = {
    Operand.NONE: b"",
    Operand.CONTENT: encode_content(NEW_VALUE),
    Operand.NUMBER: (1000).to_bytes(8, "big"),
    Operand.BRANCHES: bytes(4),
    Operand.BYTES: b"z",
    Operand.PATCH: encode_requested(NEW_VALUE, {}, upsert=False),
    Operand.EDITS: encode_edited(NEW_VALUE, Edited([]), upsert=False, replaces_ttl=True),
    Operand.RESTORED: operations.RESTORED_HEAD.pack(True, 1, 1) + encode_content(NEW_VALUE),
    Operand.ENTRIES: bytes(8) + encode_derived([("name", b"value")]),
    Operand.TERMS: operations.HISTORY_TERMS.pack(True, 1, 1, 2**20),
}
OWN_OPERANDS = {
    operations.DELETE_MATCHING: b"",  # without conditions, every record matches
    operations.DELETE_FILTERED: encode_filtered(parse_filter('{"a": 1}'), b""),
    operations.COMPARE_FIELD: encode_relation("a", kv_pb2.OPERATOR_LESS, b"2"),
}
"""Operands for the kinds on which those of OPERANDS would have no effect."""
UNUSED_KIND = CONDITIONAL - 2


def rest_of(opcode: Opcode) -> bytes:
    return ((60_000).to_bytes(8, "big") if opcode.has_ttl else b"") + OPERANDS[opcode.operand]


def example_of(kind: int) -> bytes:
    """An operation on the record "k"."""
    return encode_operation(kind, b"k", OWN_OPERANDS.get(kind, rest_of(OPCODES[kind])))


async def after_a_leader_ran(kind, value, quotas=None):
    """The value of the record "k", None if it is deleted, and the entries of INDEX."""
    engine = MemoryEngine()
    async with leading_groups(engine, [1]) as replication:

        async def run(operation, request_id):
            anchor_ms, has_patches = replication.groups.log_time_ms(1), operation[0] in operations.PATCH_KINDS
            command = Command(request_id, anchor_ms, operation, 1, owner=b"", has_patches=has_patches)
            await replication.proposals.propose_request(1, command, command.encode())

        catalog = IndexCommand(catalog=Catalog(version=1, entries=[entry_of(INDEX, 1)]))
        await replication.proposals.propose(1, encode_index_command(catalog), 0)
        await run(set_of(b"k", value), b"first")
        replication.proposals.preparer.full_quotas = quotas
        await run(example_of(kind), b"second")
    record = rows_of(engine, 1).get(b"k")
    return record and record.value, {(name, entry) for name, entry, _ in entries_of(engine, 1)}


def contents(group: Group) -> tuple[object, ...]:
    state = group.state_machine.state
    return group.row(b"k"), state.revision, state.history_until_ms


def test_the_kinds_keep_their_numbers() -> None:
    """Logs store them. A kind without a row is not valid, and a row needs no level that this release lacks."""
    stored = (
        "SET DELETE INCREMENT SET_WITH_TTL TOUCH CHECK CHECK_VALUE READ TRANSACT DELETE_RANGE KEEP_HISTORY "
        "SET_KEEPING_TTL INCREMENT_WITH_TTL KEEP_ELASTIC_HISTORY DELETE_MATCHING PATCH RESTORE "
        "COMPARE_NUMBER COMPARE_FIELD INDEX_RECORD DELETE_FILTERED EDIT STANDBY_STEP CHECK_RANGES NOTE "
        "LIMIT_HISTORY FIT_HISTORY GUARD"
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
    group.run(example_of(kind))
    assert (contents(group) == before) == (opcode.acts is Acts.NEVER or kind == operations.NOTE)
    state = group.state_machine.state
    assert opcode.needs_space or (state.bytes <= size and not state.expiring_keys)


@pytest.mark.parametrize("kind", OPCODES)
@virtual_time
async def test_an_operation_treats_declared_indexes_as_its_row_says(kind: int) -> None:
    """It changes a JSON value only through the leader, so the entries are always those of the stored value (P15)."""
    value, entries = await after_a_leader_ran(kind, OLD_VALUE)
    declared = OPCODES[kind].entries
    assert (value is None) == (declared is Entries.DELETED)
    assert (value not in (None, OLD_VALUE)) == (declared in (Entries.DERIVED, Entries.PATCHED))
    assert entries == (set(finished(deriver_of(INDEX).entries_sliced(b"k", value))) if value else set())


@pytest.mark.parametrize("kind", OPCODES)
@virtual_time
async def test_an_operation_meets_quotas_as_its_row_says(kind: int) -> None:
    """A full quota refuses it if it makes the value larger, and lets any other through."""
    opcode = OPCODES[kind]
    before = b"1" if opcode.entries is Entries.NUMBER else OLD_VALUE
    unlimited, _ = await after_a_leader_ran(kind, before)
    limited, _ = await after_a_leader_ran(kind, before, FullQuotas([Quota(b"k", 0)]))
    grows = len(unlimited or b"") > len(before)
    assert grows == (opcode.entries in (Entries.DERIVED, Entries.PATCHED, Entries.NUMBER))
    assert opcode.needs_space or not grows
    assert limited == (before if grows else unlimited)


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
    monkeypatch.setitem(evaluation.OPCODES, UNUSED_KIND, Opcode(acts, Operand.NONE, Entries.KEPT, 1, False, True))
    if acts is Acts.ON_GROUP:
        monkeypatch.setattr(records, "GROUP_KINDS", {UNUSED_KIND})
    with pytest.raises(AssertionError, match="no effect"):
        Group().run(encode_operation(UNUSED_KIND, b"k"))
