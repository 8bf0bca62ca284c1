"""Keeps a sweep in step with the writes to its replica, and stores it so that it survives a crash."""

from ..replication.replicas import ReplicaSet
from ..replication.write_loop import WriteLoop
from ..storage.checksums import HEADER_BYTES
from ..storage.engine import Engine, WriteBatch
from ..storage.keyspace import SWEEP_KEY, state_key
from .sweep import Sweep


class LiveSweep:
    """Holds at most one sweep, also while its scrub is paused. Only the background scrub's sweep `is_stored`."""

    def __init__(self, *, engine: Engine, replica_set: ReplicaSet, write_loop: WriteLoop, is_stored: bool) -> None:
        self._engine = engine
        self._replica_set = replica_set
        self._write_loop = write_loop
        self._is_stored = is_stored
        self._sweep: Sweep | None = None
        self._state_key = b""
        self._replica_record: object = None
        """Stands for the rows: a snapshot replaces both."""

    def of(self, group: int) -> Sweep:
        """The unfinished sweep of a healthy replica, or else a new one."""
        sweep = self._valid_sweep()
        if sweep is None or sweep.group != group:
            sweep = Sweep(group)
            self._hold(sweep)
        return sweep

    def resume(self, group: int) -> None:
        """Continue the stored sweep if it fits the group's rows. Call it before the first write. Raises Damaged."""
        stored = self._engine.get(SWEEP_KEY)
        if stored is not None and self._replica_set.is_healthy(group):
            sweep = Sweep.decode(stored)
            if (sweep.group, sweep.state_checksum) == (group, self._state_checksum(group)):
                self._hold(sweep)

    def discard(self) -> None:
        if self._sweep is not None:
            self._write_loop.before_write.remove(self._follow)
            self._sweep = None

    def encode(self) -> bytes | None:
        """What to store under SWEEP_KEY now."""
        sweep = self._valid_sweep()
        if sweep is None:
            return None
        sweep.state_checksum = self._state_checksum(sweep.group)
        return sweep.encode()

    def _hold(self, sweep: Sweep) -> None:
        self.discard()
        self._sweep = sweep
        self._state_key = state_key(sweep.group)
        self._replica_record = self._replica_set.records[sweep.group]
        self._write_loop.before_write.append(self._follow)

    def _valid_sweep(self) -> Sweep | None:
        sweep = self._sweep
        if sweep is None or self._replica_set.records[sweep.group] is not self._replica_record:
            return None
        return sweep

    def _state_checksum(self, group: int) -> bytes:
        return (self._engine.get(state_key(group)) or b"")[:HEADER_BYTES]

    def _follow(self, batch: WriteBatch) -> None:
        state = batch.changes.get(self._state_key)  # no row changes without the state of its group
        if state is None or (sweep := self._valid_sweep()) is None:
            return
        sweep.follow(self._engine, batch.changes)
        if self._is_stored:
            sweep.state_checksum = state[:HEADER_BYTES]
            batch.put(SWEEP_KEY, sweep.encode())
