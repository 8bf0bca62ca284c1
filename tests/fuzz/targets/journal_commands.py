"""The commands for journals and modes, and the batches of a standby, in the log of a partition."""

from contextlib import suppress

from fuzz.choices import Choices
from fuzz.targets.backup_commands import KEYS
from fuzz.targets.backup_commands import command as other_command
from fuzz.targets.commands import operation
from support.record_group import START_MS, Group

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import BackupCommand
from ringhold.node.state.statemachine.backup_commands import encode_backup_command
from ringhold.node.state.statemachine.contract import UnknownCommand
from ringhold.node.state.statemachine.encoding import StoredRecord
from ringhold.node.state.statemachine.operations import Command, encode_restore, encode_standby_step, parse_command


def journal_command(choices: Choices, journal: bytes) -> BackupCommand:
    marker = {"log_time_ms": START_MS, "lease_ms": choices.pick((60_000, 0))}
    number = choices.number(64)
    made = (
        BackupCommand(instant=journal, marker=marker | {"begins_journal": True}),
        BackupCommand(instant=journal, marker=marker | {"kept_from": number}),
        BackupCommand(instant=journal, end_journal=True),
        BackupCommand(sweep={"is_disk_full": bool(number)}),
        BackupCommand(last_point_ms=number),
        *(BackupCommand(mode={"kind": kind, "step": number}) for kind in range(1, 5)),
        BackupCommand(mode={"kind": 3, "step": number, "stops_expiry": True}),
        BackupCommand(slot={"name": "s", "journal": journal if number else b"", "last_point_ms": number}),
    )
    return choices.pick(made)


def command(choices: Choices) -> bytes:
    match choices.byte() % 3:
        case 0:
            return encode_backup_command(journal_command(choices, bytes([choices.byte() % 6]) * 32))
        case 1:
            return other_command(choices)
    key = choices.pick(KEYS)
    step = encode_standby_step(key, choices.number(64))
    restored = encode_restore(key, StoredRecord(b"v", choices.byte(), 1), overwrites=True)
    operations = [choices.pick((step, restored, None)) or operation(choices) for _ in range(choices.byte() % 4)]
    return Command(choices.take(1), START_MS, b"".join(operations)).encode()


def check(data: bytes) -> None:
    """A command is unknown, or every replica can apply it. None changes an interval that has ended."""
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
        for journal in machine.state.journals:
            for interval in range(journal.first, journal.current):
                step = machine.journals.read_step(group.rows, journal, interval, b"")
                assert step == seen.setdefault((journal.marker, interval), step)
