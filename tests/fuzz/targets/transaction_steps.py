"""The steps of transactions in the log of a partition, among other commands, with restarts and pauses."""

from contextlib import suppress

from fuzz.choices import Choices
from fuzz.targets import commands
from support.memory_engine import MemoryEngine
from support.scrubbing import damage_in

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import (
    FATE_ABORT,
    FATE_OTHERWISE,
    FATE_THEN,
    BackupCommand,
    Catalog,
    GroupState,
    IndexCommand,
    LogEntry,
    TransactionStep,
)
from ringhold.node.state.statemachine import operations
from ringhold.node.state.statemachine.backup_commands import encode_backup_command
from ringhold.node.state.statemachine.catalog import encode_index_command
from ringhold.node.state.statemachine.contract import UnknownCommand, load_state
from ringhold.node.state.statemachine.encoding import NO_INDEXES, decode_outcome, encode_derived
from ringhold.node.state.statemachine.operations import Command, Condition, ConditionKind, parse_command, wrap_command
from ringhold.node.state.statemachine.patches import VALUE, encode_result
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.staged import StagedBatch
from ringhold.node.state.statemachine.steps import part_id
from ringhold.node.state.storage.engine import WriteBatch
from ringhold.node.state.storage.keyspace import escape

GROUP = 1
KEYS = (b"k", b"l", b"m")
ATTEMPTS = (b"a" * 16, b"b" * 16, b"c" * 16)
UNIQUE_VALUES = (b"x", b"y")
ENTRIES = tuple(escape(b"u") + escape(each) for each in UNIQUE_VALUES)
FATES = (FATE_THEN, FATE_ABORT, FATE_OTHERWISE)
PAUSES_MS = (0, 0, 0, 1, 1, 30, 61_000, 400_000)


def operation(choices: Choices) -> bytes:
    key, number = choices.pick(KEYS), choices.byte()
    condition = Condition(ConditionKind(1 + number % 3), number % 4) if number > 200 else None
    made = (
        operations.encode_set(key, b"7", condition=condition),
        operations.encode_set(key, b"7" * (1 + number % 2 * 2_000), [("i", b"v")], ttl_ms=1 + number % 40),
        operations.encode_increment(key, 1, condition),
        operations.encode_delete(key, condition),
        operations.encode_touch(key, number % 40),
        operations.encode_operation(operations.READ, key)
        if number % 4
        else operations.encode_operation(operations.GUARD, key, bytes(8)),
        operations.encode_operation(operations.CHECK, key, condition=condition),
        operations.encode_operation(operations.COMPARE_NUMBER, key, bytes([number % 8]) + b"7"),
        operations.encode_patch(key, b"\x01" + bytes(4) + b"{}"),
        operations.encode_operation(  # only old logs have it
            operations.INDEX_RECORD,
            key,
            (1).to_bytes(operations.NUMBER_BYTES) + encode_derived([("u", b"x")]),
            operations.Condition(operations.ConditionKind.VERSION, number % 4),
        ),
        None,
    )
    return choices.pick(made) or commands.operation(choices)


def step_command(choices: Choices, now_ms: int) -> Command:
    """Mostly a step that a gateway could send. Further fields of any value may be merged into it."""
    attempt, kind, anchor_ms = choices.pick(ATTEMPTS), choices.byte() % 8, choices.pick((1, now_ms, now_ms, now_ms))
    step = TransactionStep(attempt=attempt, is_read_only=choices.byte() > 220, may_wait=choices.byte() > 128)
    command = Command(part_id(attempt, choices.byte() % 2), anchor_ms, owner=choices.pick(commands.OWNERS), step=step)
    if kind < 5 and choices.byte() % 4:
        lists = ([operation(choices) for _ in range(choices.pick(sizes))] for sizes in ((0, 0, 1), (1, 2), (0, 1)))
        command.operations = operations.encode_transaction(KEYS[0], *lists)
    if kind < 3:
        step.prepare.home, step.prepare.attempt_anchor_ms = (number := choices.byte()) % 10, anchor_ms
        step.prepare.stores_no_report = number % 3 > 0
        for entry in ENTRIES[: choices.pick((0, 0, 1, 2))]:
            step.prepare.claims.add(entry=entry, keys=KEYS[: choices.byte() % 3])
            step.prepare.probes.add(entry=entry, key=choices.pick(KEYS))
    elif kind < 5:
        command.request_id, step.decide.attempt_anchor_ms = choices.take(1), anchor_ms
        command.operations = command.operations or b"".join(operation(choices) for _ in range(choices.byte() % 3))
        for branch in (step.decide.then, step.decide.otherwise):
            for number in range(choices.byte() % 3):
                branch.parts.add(group=choices.byte() % 3, id=part_id(attempt, number), anchor_ms=now_ms)
        for entry in ENTRIES[: choices.byte() % 3]:
            step.decide.grants.add(entry=entry, keys=KEYS[: choices.byte() % 4], holder=choices.pick((b"", b"", b"z")))
    else:
        command.is_resolve = True
        step.MergeFrom(choices.pick([*(TransactionStep(finish=fate) for fate in FATES), *settling_steps(attempt)]))
    if choices.byte() % 4 == 3:
        step.MergeFrom(choices.message(TransactionStep))
    return command


def settling_steps(attempt: bytes) -> tuple[TransactionStep, ...]:
    return TransactionStep(inquire=True), TransactionStep(forget=True, finished=[attempt])


def logged_command(choices: Choices, state: GroupState, now_ms: int) -> bytes:
    """A command as a leader appends it. Raises UnknownCommand."""
    kind = choices.byte() % 16
    if kind == 15:
        entry = {"id": 1, "name": "u", "fields": ["e"], "is_unique": True, "is_dropped": choices.byte() > 200}
        return encode_index_command(IndexCommand(catalog=Catalog(version=1, entries=[entry])))
    if kind == 14:
        committed = [{"id": part_id(choices.pick(ATTEMPTS), each), "fate": choices.pick(FATES)} for each in range(2)]
        marker = {"log_time_ms": now_ms, "lease_ms": 100, "committed": committed}
        return encode_backup_command(BackupCommand(instant=bytes([choices.byte()]) * 32, marker=marker))
    if kind == 13:
        return Command(choices.take(1), now_ms, operations.encode_operation(operations.KEEP_HISTORY, b"")).encode()
    command = step_command(choices, now_ms) if kind < 10 else Command(choices.take(1), now_ms, operation(choices))
    command.has_patches = command.owner is not None
    additions = []
    for position, (each, _, rest) in enumerate(parse_command(encoded := command.encode()).operations):
        derived = encode_derived([("u", choices.pick(UNIQUE_VALUES))]) if state.has_unique_index else b""
        if each == operations.PATCH:
            content = len(derived).to_bytes(len(NO_INDEXES), "big") + derived + b"{}"
            additions.append((position, operations.PATCH_RESULT, encode_result(b"", VALUE, content)))
        elif derived and operations.record_content(each, rest):
            additions.append((position, choices.pick((*[operations.ENTRIES] * 7, operations.REFUSAL)), derived))
    return wrap_command(encoded, state.catalog_stamp, additions)


def log_entry(choices: Choices, state: GroupState) -> LogEntry:
    """With those of its commands that can be parsed."""
    entry = LogEntry(term=1, log_time_ms=max(1, state.log_time_ms + choices.pick(PAUSES_MS)))
    for _ in range(choices.pick((1, 1, 2, 3))):
        with suppress(UnknownCommand):
            parse_command(encoded := logged_command(choices, state, entry.log_time_ms))
            entry.commands.append(encoded)
    return entry


def restarted(engine: MemoryEngine) -> RecordStateMachine:
    """Raises Damaged."""
    return RecordStateMachine(group=GROUP, state=load_state(engine, GROUP), reader=engine)


def apply(
    machine: RecordStateMachine, engine: MemoryEngine, entry: LogEntry, *, pauses: bool, is_awaited: bool = True
) -> list[bytes] | None:
    staged, index = StagedBatch(engine, batch := WriteBatch()), machine.state.applied_index + 1
    staged.prefetch(machine.keys_to_prefetch(index, entry))
    staged.is_awaited = is_awaited
    if pauses:
        staged.pause_at_work = 2_000 if machine.state.applied_index % 2 else 500
        staged.postpone_at_work = staged.pause_at_work
    outcomes = machine.apply(index, entry, staged)
    engine.write(batch)
    return outcomes


def check(data: bytes) -> None:
    """A replica that pauses and restarts at every chance has the same bytes as a leader and a follower that never do.

    Their outcomes can be read, and a scrub agrees with their parts, decisions and claims.
    """
    choices, steady, restless = Choices(data), MemoryEngine(), MemoryEngine()
    following = MemoryEngine()
    machine, follower = restarted(steady), restarted(following)
    while choices.has_more:
        entry = log_entry(choices, machine.state)
        expected = apply(machine, steady, entry, pauses=False)
        while (outcomes := apply(restarted(restless), restless, entry, pauses=True)) is None:
            pass
        unawaited = apply(follower, following, entry, pauses=False, is_awaited=False)
        for outcome, *others in zip(expected, outcomes, unawaited, strict=True):
            decode_outcome(outcome)
            assert {*others} <= {b"", outcome}
    for other in (restless, following):
        assert steady.scan(b"\x02", b"\xff", limit=10_000) == other.scan(b"\x02", b"\xff", limit=10_000)
    assert follower.state == machine.state
    if machine.state.applied_index:  # the derived entries are not those of the values, as a faulty leader's may be
        assert [each for each in damage_in(steady, GROUP) if not each.startswith("the record of")] == []
