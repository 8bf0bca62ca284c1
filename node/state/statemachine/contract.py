"""The interface of state machines, which apply the committed entries of a group to its rows.

A state machine is deterministic and reads only the rows of its group. Replicas that apply the same entries therefore
store the same bytes, however the entries were batched.
"""

from collections.abc import Iterable
from typing import Protocol

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Configuration, GroupState, LogEntry, Member

from ..storage.checksums import add_checksum, decode_message
from ..storage.engine import Reader
from ..storage.keyspace import state_key
from .staged import StagedBatch


class UnknownCommand(Exception):
    """This version can't read a committed command. The replica stops, because guessing would make replicas diverge."""


class StateMachine(Protocol):
    """Applies the entries of one group in the order of their indexes, without gaps."""

    state: GroupState
    """The state of the group after the last `apply`."""

    def parse(self, index: int, entry: LogEntry) -> None:
        """Parse a leader's entry before it is appended, and keep the result for `apply`. Raises UnknownCommand."""

    def keys_to_prefetch(self, index: int, entry: LogEntry) -> list[bytes]:
        """Return the keys that `apply` will read, so that the rows for many entries can be read at once.

        Changes nothing. May omit keys, which `apply` then reads itself. Raises UnknownCommand.
        """

    def apply(self, index: int, entry: LogEntry, staged: StagedBatch) -> list[bytes] | None:
        """Apply an entry and return the encoded outcome of each of its commands.

        May return None if `staged.must_pause`. The same entry must then be applied again, with a new batch. Its rows
        and its state are valid in between, also for a snapshot or a restart, and the result is the same wherever it
        has paused. After a restart, the commands before the pause have empty outcomes. Unless `staged.is_awaited`, any
        command may have one.

        All changes, including the state, go to `staged` and take effect when its batch is written. Raises
        UnknownCommand and Damaged. Then the replica stops serving, and the state machine and everything that it staged
        in this batch must be discarded.
        """

    def after_write(self) -> None:
        """Called when the changes of `apply` are in the engine, once for each batch with entries of the group.

        It is called after the replica has counted the entries as applied, also if they had no commands. Must return
        immediately.
        """


def load_state(reader: Reader, group: int) -> GroupState:
    """Return the stored state of a group, or an empty one if there is none. Raises Damaged."""
    stored = reader.get(state_key(group))
    return GroupState() if stored is None else decode_message(GroupState, stored)


def initial_state(voters: Iterable[str]) -> GroupState:
    """The state of a group before its first entry. The replicas on `voters` vote; the first is the preferred leader."""
    return GroupState(configuration=Configuration(voters=[Member(node_id=node_id) for node_id in voters]))


def advance(state: GroupState, index: int, entry: LogEntry) -> None:
    """Update `state` for the entry at `index`. The log time never decreases."""
    assert index == state.applied_index + 1, f"entry {index} applied after {state.applied_index}"
    state.applied_index = index
    state.applied_term = entry.term
    state.log_time_ms = max(state.log_time_ms, entry.log_time_ms)
    if entry.HasField("configuration"):
        state.configuration.CopyFrom(entry.configuration)
        state.configuration_index = index


def stage_state(state: GroupState, group: int, staged: StagedBatch) -> None:
    """Stage `state`, to be written in the same batch as the rows."""
    staged.changes[state_key(group)] = add_checksum(state.SerializeToString())
