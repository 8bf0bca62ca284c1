"""The commands for backups and restored records in the log of a partition."""

from contextlib import suppress

from fuzz.choices import Choices
from fuzz.targets.commands import operation
from support.record_group import START_MS, Group

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand
from ringhold.node.state.statemachine.backup_commands import encode_backup_command
from ringhold.node.state.statemachine.contract import UnknownCommand
from ringhold.node.state.statemachine.encoding import StoredRecord
from ringhold.node.state.statemachine.operations import Command, encode_restore, encode_set, parse_command

KEYS = (b"k", b"l")


def backup_command(choices: Choices) -> BackupCommand:
    instant, number = bytes([choices.byte() % 6]) * 32, choices.byte()
    made = (
        BackupCommand(instant=instant, marker={"log_time_ms": START_MS, "lease_ms": number}),
        BackupCommand(instant=instant, keep_ms=number),
        BackupCommand(instant=instant, end=True),
        BackupCommand(sweep={}),
        BackupCommand(revision_floor=number, restore_id=instant[:16]),
        None,
    )
    return choices.pick(made) or choices.message(BackupCommand)


def command(choices: Choices) -> bytes:
    match choices.byte() % 4:
        case 0:
            return encode_backup_command(backup_command(choices))
        case 1:
            record = StoredRecord(choices.take(1), choices.byte(), 1, expiry_ms=choices.byte())
            written = encode_restore(choices.pick(KEYS), record, overwrites=choices.pick((True, False)))
        case 2:
            written = encode_set(choices.pick(KEYS), choices.take(1))
        case _:
            written = operation(choices)
    return Command(choices.take(1), START_MS, written).encode()


def check(data: bytes) -> None:
    """A command is unknown, or every replica can apply it. None changes the records of an instant."""
    choices, group, seen = Choices(data), Group(), {}
    machine = group.state_machine
    while choices.has_more:
        with suppress(UnknownCommand):
            encoded = command(choices)
            if choices.byte() % 4 == 3:
                at = choices.byte() % (len(encoded) + 1)
                encoded = encoded[:at] + choices.take(2) + encoded[at + choices.byte() % 4 :]
            parse_command(encoded)
            group.apply(encoded)
        for instant in machine.state.instants:
            if not instant.has_ended:
                step = machine.consistent_snapshots.read_step(group.rows, instant, b"", b"")
                assert step.next_after or step[:2] == seen.setdefault(instant.marker, step[:2])
