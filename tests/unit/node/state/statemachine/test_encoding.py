"""The format of commands, rows and outcomes, with examples byte by byte."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringhold.node.state.statemachine.contract import UnknownCommand
from ringhold.node.state.statemachine.encoding import (
    CHANGED,
    CONDITION_NOT_MET,
    COUNTED,
    CREATED,
    NOT_A_NUMBER,
    SIZE_BYTES,
    UNCHANGED,
    OperationResult,
    Outcome,
    StoredRecord,
    Verdict,
    decode_outcome,
    decode_row,
    encode_outcome,
    is_valid_content,
)
from ringhold.node.state.statemachine.operations import (
    CHECK_VALUE,
    READ,
    Command,
    Condition,
    ConditionKind,
    changed_keys,
    encode_delete,
    encode_increment,
    encode_operation,
    encode_set,
    encode_touch,
    encode_transaction,
    needs_space,
    parse_command,
)
from ringhold.node.state.storage.keyspace import escape

names = st.text(min_size=1, max_size=3)
indexes = st.lists(st.tuples(names, st.binary(max_size=3)), max_size=3)


def test_the_stored_formats_never_change() -> None:
    """Disks and logs of earlier versions contain them."""
    operations = encode_set(b"k", b"v", [("a", b"\0")]) + encode_delete(b"kk")
    assert operations.hex(" ") == (
        "01 00 00 00 01 00 00 00 10 6b 00 00 00 0b 00 00 00 07 61 00 01 00 ff 00 01 76 02 00 00 00 02 00 00 00 00 6b 6b"
    )
    command = Command(b"id", 7, operations, 2).encode()
    assert command == bytes.fromhex("01 0000000000000007 00000002 6964") + operations
    assert Command(b"id", 7, is_resolve=True).encode() == bytes.fromhex("02 0000000000000007 00000002 6964")
    row = StoredRecord(b"v", 3, 2, [("a", b"\0")]).encode()
    assert row == bytes.fromhex("01 0000000000000003 0000000000000002") + operations[10:26]
    outcome = encode_outcome(Verdict.APPLIED, 7, parse_command(command).fingerprint, 3, bytes([CREATED, UNCHANGED]))
    assert outcome == bytes.fromhex("01 0000000000000007 62aa70e63806f4e9 0000000000000003 01 03")


def test_the_formats_of_conditions_and_increments_never_change() -> None:
    """A condition precedes the content of its operation. Some effects are followed by a number."""
    conditions = [
        Condition(ConditionKind.ABSENT),
        Condition(ConditionKind.PRESENT),
        Condition(ConditionKind.VERSION, 5),
    ]
    operations = [
        encode_set(b"k", b"v", condition=conditions[0]),
        encode_delete(b"k", conditions[1]),
        encode_increment(b"k", -2),
        encode_increment(b"k", 1, conditions[2]),
    ]
    assert operations == [
        bytes.fromhex("81 00000001 0000000e 6b 01 0000000000000000 00000000 76"),
        bytes.fromhex("82 00000001 00000009 6b 02 0000000000000000"),
        bytes.fromhex("03 00000001 00000008 6b fffffffffffffffe"),
        bytes.fromhex("83 00000001 00000011 6b 03 0000000000000005 0000000000000001"),
    ]
    parsed = parse_command(Command(b"id", 7, b"".join(operations)).encode())
    assert [kind for kind, _, _ in parsed.operations] == [0x81, 0x82, 3, 0x83]
    effects = bytes.fromhex("04 0000000000000009 03 12 fffffffffffffffe 05 0000000000000004 11 0000000000000001 02")
    assert decode_outcome(encode_outcome(Verdict.APPLIED, 7, version=5, effects=effects)).results == [
        OperationResult(9, existed=True, refusal=CONDITION_NOT_MET),
        OperationResult(0, existed=False),
        OperationResult(5, existed=True, number=-2),
        OperationResult(4, existed=True, refusal=NOT_A_NUMBER),
        OperationResult(6, existed=False, number=1),
        OperationResult(7, existed=True),
    ]


@pytest.mark.parametrize(
    "operation",
    [
        "81 00000001 00000005 6b 00000000 76",  # the condition is incomplete
        "81 00000001 0000000e 6b 04 0000000000000000 00000000 76",  # an unknown condition
        "82 00000001 0000000a 6b 02 0000000000000000 00",  # a Delete with a content
        "03 00000001 00000007 6b ffffffffffffff",  # a number with 7 bytes
        "04 00000001 00000000 6b",
        "84 00000001 00000009 6b 02 0000000000000000",
        "05 00000001 00000008 6b ffffffffffffffff",  # a TTL above the limit
        "09 00000001 00000002 6b 0000",
        "0c 00000001 00000000 6b",
        "41 00000001 00000005 6b 00000000 76",
    ],
)
def test_an_unknown_operation_is_refused(operation: str) -> None:
    """Before it is appended, because it would stop every replica."""
    with pytest.raises(UnknownCommand):
        parse_command(Command(b"id", 7, bytes.fromhex(operation)).encode())


@pytest.mark.long
@given(st.binary(max_size=3), st.integers(0, 1 << 63), st.binary(max_size=3), indexes)
def test_rows_are_read_as_they_were_written(
    value: bytes, version: int, key: bytes, entries: list[tuple[str, bytes]]
) -> None:
    """A replica stores the content of a command without parsing it."""
    record = StoredRecord(value, version, version, entries)
    assert decode_row(record.encode()) == record._replace(indexes=entries or ())
    ((_, parsed_key, content),) = parse_command(Command(b"", 1, encode_set(key, value, entries)).encode()).operations
    assert (parsed_key, content) == (key, record.encode()[17:])


def test_versions_of_a_command_follow_each_other() -> None:
    """An outcome stores the first one. Operations without a change have none."""
    effects = bytes([CREATED, UNCHANGED, CHANGED])
    results = [OperationResult(5, existed=False), OperationResult(0, existed=False), OperationResult(6, existed=True)]
    expected = Outcome(Verdict.APPLIED, 9, b"12345678", results)
    assert decode_outcome(encode_outcome(Verdict.APPLIED, 9, b"12345678", 5, effects)) == expected


@given(st.binary(max_size=60))
def test_any_bytes_are_read_or_refused(encoded: bytes) -> None:
    """Nothing but the documented error may reach the caller, because commands also come from other nodes."""
    for prefix in (b"", Command(b"id", 7).encode(), Command(b"id", 7, encode_set(b"k", b"v")).encode()[:-1]):
        try:
            parsed = parse_command(prefix + encoded)
        except UnknownCommand:
            continue
        again = Command(parsed.request_id, parsed.anchor_ms, is_resolve=parsed.is_resolve).encode()
        assert (prefix + encoded).startswith(again)
        assert changed_keys((prefix + encoded)[len(again) :]) == [key for _, key, _ in parsed.operations]
    for decode in (decode_row, decode_outcome):
        try:
            decode(encoded)
        except ValueError:
            continue


@pytest.mark.parametrize(
    "effects",
    [
        b"\x00",
        b"\x04",
        b"\x04" + bytes(7),
        b"\x40" + bytes(8),
        b"\x0a" + (9).to_bytes(8, "big"),
        bytes([UNCHANGED | COUNTED]) + bytes(8),
    ],
)
def test_an_unknown_effect_is_refused(effects: bytes) -> None:
    """It may come from a newer version."""
    with pytest.raises(ValueError, match="effect"):
        decode_outcome(encode_outcome(Verdict.APPLIED, 9, effects=effects))


def test_index_entries_with_wrong_sizes_are_refused() -> None:
    """A size that ends within an entry, and entries that are longer than the size of all of them."""
    entry = escape(b"name") + escape(b"value")
    for encoded in (
        size_of(entry + b"rest") + entry + b"rest",
        size_of(entry) + entry + b"\x00",
        size_of(entry) + entry[:-2],
        size_of(entry + escape(b"")) + entry + escape(b""),
        size_of(escape(b"name")) + escape(b"name"),
    ):
        assert not is_valid_content(size_of(encoded) + encoded)
    valid = size_of(entry) + entry
    assert is_valid_content(size_of(valid) + valid + b"value of the record")


def size_of(content: bytes) -> bytes:
    return len(content).to_bytes(SIZE_BYTES, "big")


def test_the_formats_of_ttls_and_transactions_never_change() -> None:
    """The stored bytes never change."""
    assert encode_set(b"k", b"v", ttl_ms=1000) == bytes.fromhex("04 00000001 0000000d 6b 00000000000003e8 00000000 76")
    record = StoredRecord(b"v", 3, 2, expiry_ms=1007)
    assert record.encode() == bytes.fromhex("02 0000000000000003 0000000000000002 00000000 76 00000000000003ef")
    assert decode_row(record.encode()) == record
    when, otherwise = encode_operation(CHECK_VALUE, b"k", b"v"), encode_operation(READ, b"k")
    assert encode_transaction(b"k", [when], [encode_touch(b"k", 0)], [otherwise]) == bytes.fromhex(
        "09 00000001 00000004 6b 0001 0001  07 00000001 00000001 6b 76"
        "05 00000001 00000008 6b 0000000000000000  08 00000001 00000000 6b"
    )
    effects = bytes.fromhex("21 09 0000000000000003 0a 0000000000000001 ff 01")
    outcome = decode_outcome(encode_outcome(Verdict.APPLIED, 7, version=5, effects=effects))
    assert outcome.succeeded is False
    assert outcome.results == [
        OperationResult(3, True),
        OperationResult(0, True, row=b"\xff"),
        OperationResult(5, False),
    ]


@pytest.mark.parametrize(
    ("then", "otherwise", "grows"),
    [
        ([encode_delete(b"k")], [], False),
        ([encode_operation(READ, b"k"), encode_delete(b"k")], [], False),
        ([encode_operation(READ, b"other"), encode_delete(b"k")], [], False),
        ([encode_delete(b"k")], [encode_set(b"k", b"v")], True),
    ],
)
def test_transactions_that_only_delete_need_no_disk_space(then, otherwise, grows) -> None:
    """They may compare and read. The leader decides by the rows whether a full disk has room for that."""
    transaction = encode_transaction(b"k", [encode_operation(CHECK_VALUE, b"k", b"v")], then, otherwise)
    assert needs_space(parse_command(Command(b"id", 0, transaction).encode()).operations) == grows
