"""Tracks how far a log entry is applied, so that an entry with large records can span several batches (P12).

A small command can read and rewrite 96 records of 1 MiB. Its operations are independent of each other, so a replica may
pause between them; of a transaction only the index rows can wait (index_rows.py). Nothing else of the group is applied
in between, so the result does not depend on the pauses, and each replica chooses its own.
"""

from typing import Literal

import msgspec

from ringhold.api.proto.ringhold.storage.v1.records_pb2 import GroupState, LogEntry, UnfinishedEntry

from ..storage.checksums import Damaged


class EntryProgress(msgspec.Struct):
    """The progress within one log entry, and within its current command. It is stored as an UnfinishedEntry."""

    history_changes: int
    """The length of the watches' history before the entry."""
    outcomes: list[bytes]
    """The outcomes of the commands that have finished."""
    phase: Literal["new", "expiring", "running"] = "new"
    """The current command first removes the expired records under its keys, and then runs its operations."""
    keys_checked: int = 0
    """While expiring: how many of its keys are done."""
    version: int = 0
    """While running: the version of its first change."""
    operations: int = 0
    """While running: how many of its operations are done."""
    effects: bytes = b""
    """While running: the effects of those operations."""
    range_bytes: int = 0
    """While running a DELETE_RANGE: the size of the rows that it has deleted."""
    index_rows: int = 0
    """How many index rows of the first postponed record are written."""
    last_run: int = 0
    """The position of the command that ran last, which is charged for postponed index rows. It is not stored."""

    def end_command(self) -> tuple[int, bytes]:
        """Return the version and the effects of a command whose operations have all run."""
        ended = self.version, self.effects
        self.phase, self.keys_checked = "new", 0
        self.version, self.operations, self.effects = 0, 0, b""
        self.range_bytes = 0
        return ended

    def pause(self, state: GroupState, entry: LogEntry) -> None:
        """Put the progress into the state. The outcomes are left out: no caller waits for them after a restart."""
        state.unfinished.CopyFrom(
            UnfinishedEntry(
                term=entry.term,
                history_changes=self.history_changes,
                commands=len(self.outcomes),
                version=self.version,
                operations=self.keys_checked if self.phase == "expiring" else self.operations,
                effects=self.effects,
                range_bytes=self.range_bytes,
                index_rows=self.index_rows,
            )
        )

    def resume(self, state: GroupState, entry: LogEntry) -> None:
        """Take the progress out of the state. Raises Damaged."""
        stored = state.unfinished
        if stored.term != entry.term or stored.commands > len(entry.commands):
            raise Damaged("the state of the group has the beginning of another entry")
        self.history_changes = stored.history_changes
        # The stored form has one counter for both phases. Only a running command has a version.
        if stored.version:
            self.phase, self.keys_checked, self.operations = "running", 0, stored.operations
        elif stored.operations:
            self.phase, self.keys_checked, self.operations = "expiring", stored.operations, 0
        else:
            self.phase, self.keys_checked, self.operations = "new", 0, 0
        self.version, self.effects = stored.version, stored.effects
        self.range_bytes = stored.range_bytes
        self.index_rows = stored.index_rows
        self.outcomes += [b""] * (stored.commands - len(self.outcomes))
        state.ClearField("unfinished")
