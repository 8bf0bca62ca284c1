"""Builds and drops the indexes of the partitions that this node leads, in paced steps (P8, P15).

A step is made from the leader's rows, which may be outdated: the replicas check its position and each record's version.
"""

import asyncio
from collections import deque
from contextlib import suppress

from ...api.errors import Reason, RingholdError
from ...api.index_derivation import Deriver, NotIndexable
from ...api.limits import KIB
from ...api.proto.ringhold.storage.v1.records_pb2 import IndexCommand, IndexStep, LocalIndex
from ...ring.topology import partition_of_group
from ..context import NodeContext
from ..gateway.routing.failures import PEER_ERRORS
from ..replication.pending import Applied
from ..replication.replication import Replication
from ..statemachine.catalog import BUILDING, definition_of, encode_index_command, load_catalog, next_unfinished
from ..statemachine.encoding import DERIVED, ROW_HEAD_BYTES, decode_indexes, decode_row, encode_derived
from ..storage import keyspace
from ..storage.checksums import Damaged, verify_checksum
from ..storage.engine import Reader

STEP_RECORDS_MAX = 96
STEP_BYTES_MAX = 128 * KIB
"""What a step reads, and what it adds. Raising them delays the commands of clients for longer."""

STEPS_IDLE, STEPS_BUSY = 4, 1
"""The partitions that take a step together, without and with commands of clients in progress."""

RETRY_S = 0.25


class IndexBuilder:
    """Has a task only while there is work. `records` counts those that its steps have passed."""

    def __init__(self, context: NodeContext, replication: Replication) -> None:
        self.records = 0
        self._context = context
        self._replication = replication
        self._groups = replication.groups
        self._waiting: deque[int] = deque()
        self._active: set[int] = set()

    def wake(self, group: int) -> None:
        """Look for work in a group whose leader or catalog has changed."""
        if group in self._active or not self._has_indexes(group):
            return
        if not self._active:
            self._context.supervisor.spawn("index_builder", self._run())
        self._active.add(group)
        self._waiting.append(group)

    def _has_indexes(self, group: int) -> bool:
        return self._groups.is_leader(group) and self._groups.state_machine(group).state.catalog_stamp > 0

    async def _run(self) -> None:
        clock, admission = self._context.clock, self._replication.admission
        while self._active:
            began, count = clock.now(), STEPS_BUSY if admission.pending_commands else STEPS_IDLE
            steps = {}
            for _ in range(min(count, len(self._waiting))):
                group = self._waiting.popleft()
                self._waiting.append(group)
                try:
                    steps[group] = self._propose_step(group)
                except PEER_ERRORS:  # the disk is full or the node is overloaded: the position stays
                    await clock.sleep(RETRY_S)
                    continue
                if steps[group] is None:
                    self._waiting.pop()
                    self._active.remove(group)
                    if not self._active:
                        return
                await asyncio.sleep(0)
            for applied in filter(None, steps.values()):
                with suppress(*PEER_ERRORS):  # the next leader continues from the stored position
                    await applied
            if admission.pending_commands:
                await clock.sleep(min(RETRY_S, clock.now() - began))

    def _propose_step(self, group: int) -> "asyncio.Future[Applied] | None":
        """None if there is nothing to do here."""
        if not self._has_indexes(group):
            return None
        engine, stamp = self._context.engine, self._groups.state_machine(group).state.catalog_stamp
        try:
            if (index := next_unfinished(load_catalog(engine, group))) is None:
                return None
            step = next_step(engine, group, stamp, index)
        except Damaged as error:
            if self._replication.replica_set.rebuild_from_peers(group, f"a row is damaged: {error}"):
                return None
            raise RingholdError(Reason.NO_HEALTHY_REPLICA, str(error)) from error  # the only copy; the scrub reports it
        command, now_ms = encode_index_command(IndexCommand(step=step)), self._groups.log_time_ms(group)
        applied = self._replication.proposals.propose(group, command, now_ms, max(1, len(step.records)))
        self.records += step.examined
        if not step.next:
            figures = {"partition": partition_of_group(group), "index": index.entry.name}
            self._context.log("index_pass_ending", **figures, records=index.records_done + step.examined)
        return applied


def next_step(reader: Reader, group: int, stamp: int, index: LocalIndex) -> IndexStep:
    """The step at the position of an index that is being built or dropped. Raises Damaged."""
    entry = index.entry
    deriver = Deriver([definition_of(entry)] if index.state == BUILDING else [])
    bounds = keyspace.Bounds(index.position, keyspace.keys_with_prefix(entry.prefix).end)
    ((start, end),) = keyspace.row_ranges([group], bounds)
    step, size = IndexStep(stamp=stamp, id=entry.id, start=index.position), 0
    for stored_key, stored in reader.scan(start, end, limit=STEP_RECORDS_MAX, bytes_max=STEP_BYTES_MAX):
        key, row = stored_key[keyspace.PREFIX_BYTES :], verify_checksum(stored)
        try:
            record, derived = decode_row(row), decode_indexes(row[ROW_HEAD_BYTES:], DERIVED)
        except ValueError as error:
            raise Damaged(f"a row can't be read: {error}") from error
        try:
            entries = deriver.entries(key, record.value)
        except NotIndexable as error:
            step.records.add(key=key, version=record.version, problem=str(error))
        else:
            if entries != [each for each in derived if each[0] == entry.name]:
                size += len(step.records.add(key=key, version=record.version, entries=encode_derived(entries)).entries)
        step.examined += 1
        step.next = key + b"\x00"
        if size >= STEP_BYTES_MAX:
            break
    return step
