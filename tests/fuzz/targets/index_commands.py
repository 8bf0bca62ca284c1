"""Catalogs, the steps of builds and wrapped commands in the log of a partition."""

from contextlib import suppress

from fuzz.choices import Choices
from fuzz.targets.commands import operation
from support.record_group import GROUP, START_MS, Group

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Catalog, IndexCommand
from ringhold.core.language.slicing import finished
from ringhold.node.control.indexes.builder import next_step
from ringhold.node.state.statemachine.catalog import encode_index_command, load_catalog, load_copy
from ringhold.node.state.statemachine.contract import UnknownCommand
from ringhold.node.state.statemachine.derivation import additions_to
from ringhold.node.state.statemachine.operations import Command, encode_set, parse_command, wrap_command

VALUES = (b'{"a": "x"}', b'{"a": [1, 2], "b": 3}', b'{"a": {}}', b"7")


def catalog(choices: Choices) -> Catalog:
    made = Catalog(version=choices.byte() % 8)
    for _ in range(choices.byte() % 3):
        name, number = choices.pick("ab"), choices.byte()
        made.entries.add(id=1 + number % 3, name=name, fields=[name], attempt=number >> 7, is_dropped=number % 5 == 4)
        made.entries[-1].token_id = number % 7 // 4
        made.entries[-1].is_successor = number % 7 == 6
    return made


def command(choices: Choices, group: Group) -> bytes:
    """Raises UnknownCommand."""
    stamp, kind = group.state_machine.state.catalog_stamp, choices.byte() % 6
    if kind == 0:
        drawn = catalog(choices)
        command = IndexCommand(catalog=drawn, begins_survey=drawn.version > 1)
        command.begins_nesting_survey = command.tracks_gaps = command.tracks_scalars = drawn.version > 2
        return encode_index_command(command)
    if kind == 1:
        return encode_index_command(choices.message(IndexCommand))
    if kind == 2 and (index := load_copy(group.rows, GROUP).unfinished) is not None:
        return encode_index_command(IndexCommand(step=finished(next_step(group.rows, GROUP, stamp, index))))
    explicit = [(choices.pick("ac"), b"v")] if kind == 3 else []
    written = (
        operation(choices) if kind == 4 else encode_set(choices.pick((b"k", b"l")), choices.pick(VALUES), explicit)
    )
    encoded = Command(choices.octets(), START_MS, written).encode()
    if not stamp:
        return encoded
    derivation = group.state_machine.indexes.derivation(group.rows)
    return wrap_command(encoded, stamp, finished(additions_to(parse_command(encoded).operations, *derivation)))


def check(data: bytes) -> None:
    """A command is unknown, or every replica can apply it and read its catalog afterwards."""
    choices, group = Choices(data), Group()
    while choices.has_more:
        with suppress(UnknownCommand):
            encoded = command(choices, group)
            if choices.byte() % 4 == 3:
                at = choices.byte() % (len(encoded) + 1)
                encoded = encoded[:at] + choices.take(2) + encoded[at + choices.byte() % 4 :]
            parse_command(encoded)
            group.apply(encoded)
        load_catalog(group.rows, GROUP)
