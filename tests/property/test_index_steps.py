"""Builds and drops splice rows, and must store the same bytes as replicas that decode them (P15)."""

import pickle
from copy import deepcopy
from random import Random

import pytest
from support import reference_steps, step_replay
from support.index_cases import random_definition, random_record
from support.indexed_group import IndexedGroup
from support.record_group import START_MS
from support.releases import RELEASE_0_12
from support.step_replay import GROUP, RecordingReplica, replayed

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import (
    FATE_THEN,
    Catalog,
    IndexCommand,
    LocalIndex,
    LogEntry,
    TransactionStep,
)
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.slicing import finished
from ringhold.core.wire.commands import MUTATIONS_PER_COMMAND_MAX
from ringhold.node.control.indexes import build_pace, builder
from ringhold.node.control.indexes.survey import next_survey_step
from ringhold.node.state.statemachine import declared_indexes, operations
from ringhold.node.state.statemachine.array_fields import DONE, NOT_BEGUN
from ringhold.node.state.statemachine.catalog import BUILDING, encode_index_command, entry_of, load_copy
from ringhold.node.state.statemachine.declared_indexes import DeclaredIndexes
from ringhold.node.state.statemachine.derivation import additions_to
from ringhold.node.state.statemachine.encoding import ROW, encode_content, encode_derived, with_derived
from ringhold.node.state.statemachine.index_rows import changed_index_keys
from ringhold.node.state.statemachine.operations import Command, encode_set, parse_command, wrap_command
from ringhold.node.state.statemachine.records import RecordStateMachine
from ringhold.node.state.statemachine.row_splicing import split_row
from ringhold.node.state.statemachine.steps import part_id
from ringhold.node.state.storage.checksums import Damaged
from ringhold.node.state.storage.keyspace import Kind, escape, row_key

NAMES = ("i", "ii", "a", "\0i", "À")
"""They end like each other, like indexed values, or like the first byte of a size."""


class History:
    """Random writes, transactions, catalogs, surveys and steps. A step may be outdated when it applies."""

    def __init__(self, seed: int) -> None:
        self.replica = RecordingReplica()
        self.met_prepared_part = False
        self._rng = Random(seed)
        self._state = self.replica.machine.state
        self._now_ms = START_MS
        self._version = 0
        self._entries = {}
        if seed % 2:
            self._submit(Command(b"watch", START_MS, operations.encode_operation(operations.KEEP_HISTORY, b"")))
        for _ in range(8):
            self._write()
        for _ in range(6):
            self._change_catalog()
            if self._rng.random() < 0.5:
                self._survey()
            while self._state.has_unfinished_index and self._rng.random() < 0.95:
                self._step()

    def _apply(self, command: bytes) -> None:
        self._now_ms += 1
        self.replica.apply(command, self._now_ms)

    def _submit(self, command: Command) -> None:
        encoded = command.encode()
        if stamp := self._state.catalog_stamp:
            derivation = self.replica.machine.indexes.derivation(self.replica.engine)
            additions = finished(additions_to(parse_command(encoded).operations, *derivation))
            encoded = wrap_command(encoded, stamp, additions)
        self._apply(encoded)

    def _random_operation(self) -> bytes:
        rng = self._rng
        key = b"k%d" % rng.randrange(8)
        if rng.random() < 0.1:
            return operations.encode_delete(key)
        explicit = [("explicit i", rng.choice(NAMES).encode())] * rng.randrange(2)
        return encode_set(key, random_record(rng), explicit, ttl_ms=rng.choice((0, 0, 5, 1_000)))

    def _write(self) -> None:
        self._submit(Command(b"%d" % self._now_ms, START_MS, self._random_operation()))

    def _change_catalog(self) -> None:
        """Drops an index, creates one, or starts a failed build again."""
        self._version += 1
        name = self._rng.choice(NAMES)
        if name in self._entries and self._rng.random() < 0.3:
            self._entries[name].attempt = self._version
        elif self._entries.pop(name, None) is None:
            definition = random_definition(self._rng, name)
            self._entries[name] = entry_of(definition, self._version)
        catalog = Catalog(version=self._version, entries=self._entries.values())
        self._apply(encode_index_command(IndexCommand(catalog=catalog)))

    def _survey(self) -> None:
        if self._state.survey == NOT_BEGUN:
            self._apply(encode_index_command(IndexCommand(begins_survey=True, begins_nesting_survey=True)))
        elif self._state.survey != DONE:
            outline = self.replica.machine.indexes.outline(self.replica.engine)
            step = finished(next_survey_step(self.replica.engine, GROUP, outline, b""))
            self._apply(encode_index_command(IndexCommand(survey_step=step)))

    def _step(self) -> None:
        step = self.replica.make_step(self._rng.choice((None, None, None, 0, 30, 1_000)))
        attempt = b"%16d" % self._now_ms
        if self._rng.random() < 0.3:
            self._write()
        if self._rng.random() < 0.2:
            part = operations.encode_transaction(b"k0", [], [self._random_operation()], [])
            prepare = TransactionStep(attempt=attempt, prepare={"home": 1, "attempt_anchor_ms": START_MS})
            self._submit(Command(part_id(attempt, 0), START_MS, part, owner=b"", step=prepare))
        self._apply(encode_index_command(IndexCommand(step=step)))
        if self._state.prepared_parts:
            self.met_prepared_part = True
            finish = TransactionStep(attempt=attempt, finish=FATE_THEN)
            self._apply(Command(part_id(attempt, 0), START_MS, is_resolve=True, owner=b"", step=finish).encode())


@pytest.mark.parametrize("seeds", [3, pytest.param(300, marks=pytest.mark.exhaustive)])
def test_splicing_stores_what_decoding_does(seeds, monkeypatch):
    """After every command all rows are equal, including the counters and array fields in the group's state."""
    histories = [History(seed) for seed in range(seeds)]
    assert any(each.met_prepared_part for each in histories)
    monkeypatch.setattr(DeclaredIndexes, "_index_record", reference_steps.index_record)
    for seed, each in enumerate(histories):
        assert replayed(each.replica.calls) == each.replica.digests, seed


@pytest.mark.exhaustive
@pytest.mark.parametrize("seeds", [30, pytest.param(300, marks=pytest.mark.exhaustive)])
def test_the_last_release_makes_the_same_steps_and_stores_the_same_bytes(seeds, tmp_path):
    replicas = [History(seed).replica for seed in range(seeds)]
    (tmp_path / "calls").write_bytes(pickle.dumps([each.calls for each in replicas]))
    result = RELEASE_0_12.python("-P", step_replay.__file__, str(tmp_path / "calls"))
    assert result.returncode == 0, result.stderr
    for seed, (replica, line) in enumerate(zip(replicas, result.stdout.splitlines(), strict=True)):
        assert line.split() == replica.digests, seed


def test_a_row_is_split_only_at_its_entries():
    """Values that imitate a name, a size or a whole entry stay where they are."""
    rng = Random(0)
    values = [b"", b"i", b"\x80", b"\x01i", b"x" * 250, b"x" * 300, encode_derived([("i", b"x")])]
    for _ in range(1_000):
        explicit, derived = ([(rng.choice(NAMES), rng.choice(values)) for _ in range(rng.randrange(4))] for _ in "ab")
        name, value = rng.choice(NAMES), rng.choice(values)
        row = ROW + bytes(16) + with_derived(encode_content(value, explicit), encode_derived(derived))
        others = encode_content(b"", explicit)[4:] + encode_derived(each for each in derived if each[0] != name)
        own = encode_derived(each for each in derived if each[0] == name)
        assert split_row(row, escape(name.encode())) == (0, others, own, value)
        with pytest.raises(Damaged):
            split_row(row[: -len(value) - 1], escape(name.encode()))


def test_only_cheap_steps_are_large():
    """The removal of expired records must fit into a command."""
    group = IndexedGroup()
    group.run(*[encode_set(b"%d" % each, b'{"a":1,"o":{},"l":%a}' % [*range(20)]) for each in range(800)])

    def examined(field, records_max):
        index = LocalIndex(entry=entry_of(IndexDefinition.parse("i", b"", [field]), 1), state=BUILDING)
        return finished(builder.next_step(group.rows, GROUP, 1, index, None, records_max)).examined

    for records_max in (build_pace.PACED_STEP_RECORDS_MAX, build_pace.STEP_RECORDS_MAX):
        assert examined("a", records_max) == records_max
        assert examined("o", records_max) <= MUTATIONS_PER_COMMAND_MAX
        assert examined("l", records_max) < records_max / 3


def before_first_step(*values: bytes) -> tuple[IndexedGroup, bytes]:
    """A group with a ready index on `a`, and the first step of its build of an index on `b`."""
    ready, built = (IndexDefinition.parse(name, b"", [name]) for name in "ab")
    group = IndexedGroup(ready)
    group.store({b"%d" % number: value for number, value in enumerate(values)})
    catalog = Catalog(version=2, entries=[entry_of(ready, 1), entry_of(built, 2)])
    group.apply(encode_index_command(IndexCommand(catalog=catalog)))
    index = load_copy(group.rows, GROUP).unfinished
    step = finished(builder.next_step(group.rows, GROUP, group.state_machine.state.catalog_stamp, index))
    return group, encode_index_command(IndexCommand(step=step))


def test_a_restarted_replica_ends_a_step_where_its_peers_do(monkeypatch):
    """Only it must read the catalog to note an array field, so that read must not count toward the step's limit."""
    peer, step = before_first_step(*[b'{"b":[1,2]}'] * 6)
    restarted, _ = before_first_step(*[b'{"b":[1,2]}'] * 6)
    restarted.state_machine = RecordStateMachine(group=GROUP, state=deepcopy(peer.state_machine.state))
    monkeypatch.setattr(declared_indexes, "STEP_READ_BYTES_MAX", 3 * len(peer.rows.get(row_key(GROUP, b"0"))))
    peer.apply(step)
    restarted.apply(step)
    assert load_copy(peer.rows, GROUP).unfinished.position == b"4"
    assert restarted.rows.rows == peer.rows.rows


def test_a_build_warms_the_index_rows_that_it_adds():
    group, step = before_first_step(b'{"a":1,"b":2}', b'{"a":1,"b":[3,4]}')
    machine = group.state_machine
    entry = machine.state.applied_index + 1, LogEntry(commands=[step])
    contents, built = machine.expected_contents(*entry), machine.built_entries(*entry)
    before = dict(group.rows.rows)
    warmed = {each for key in contents for each in changed_index_keys(contents, built, key, before[key])}
    group.apply(step)
    assert warmed == {key for key in group.rows.rows.keys() - before if key[0] == Kind.INDEX}
    assert len(warmed) == 3
