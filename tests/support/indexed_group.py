"""The state machine of one group with declared indexes, and what its leader would do."""

from collections.abc import Mapping

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Catalog, IndexCommand
from ringhold.core.language.indexes.index_definitions import IndexDefinition
from ringhold.core.language.indexes.index_derivation import deriver_of
from ringhold.core.language.slicing import finished
from ringhold.node.control.indexes.builder import next_step
from ringhold.node.state.statemachine.catalog import encode_index_command, entry_of, load_copy
from ringhold.node.state.statemachine.derivation import additions_to
from ringhold.node.state.statemachine.operations import encode_set, parse_command, wrap_command

from .planner_cases import entries_of
from .record_group import GROUP, START_MS, Group
from .rows import command_of


class IndexedGroup(Group):
    """Unless it `surveys`, it is below feature level 4."""

    def __init__(self, *definitions: IndexDefinition, surveys: bool = True) -> None:
        super().__init__()
        self.surveys = surveys
        self._ids: dict[IndexDefinition, int] = {}
        self.declare(*definitions)

    def declare(self, *definitions: IndexDefinition) -> None:
        """Build these indexes, and drop all others."""
        self.definitions = definitions
        entries = [entry_of(each, self._ids.setdefault(each, len(self._ids) + 1)) for each in definitions]
        command = IndexCommand(catalog=Catalog(version=len(self._ids), entries=entries), begins_survey=self.surveys)
        command.begins_nesting_survey = command.tracks_gaps = command.tracks_scalars = self.surveys
        self.apply(encode_index_command(command))
        while (index := load_copy(self.rows, GROUP).unfinished) is not None:
            step = finished(next_step(self.rows, GROUP, self.state_machine.state.catalog_stamp, index))
            self.apply(encode_index_command(IndexCommand(step=step)))
        self.apply(encode_index_command(command))

    def accepts(self, key: bytes, value: bytes, entries_max: int) -> bool:
        entries = entries_of(deriver_of(*self.definitions), key, value)
        return entries is not None and len(entries) <= entries_max

    def derived(self, *operations: bytes) -> bytes:
        """The command as the leader logs it."""
        self.requests += 1
        command = command_of(*operations, request_id=b"%d" % self.requests, anchor_ms=START_MS)
        additions = additions_to(parse_command(command).operations, deriver_of(*self.definitions), ())
        return wrap_command(command, self.state_machine.state.catalog_stamp, finished(additions))

    def store(self, documents: Mapping[bytes, bytes]) -> None:
        if documents:
            self.apply(self.derived(*(encode_set(key, value) for key, value in documents.items())))
