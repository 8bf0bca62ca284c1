"""Writes a batch of records from a backup, with one command for the records of each partition."""

from collections.abc import Sequence
from random import Random

from ringhold.api.errors import InvalidRequest, Reason, RingholdError, format_key
from ringhold.api.limits import Limits, too_large
from ringhold.api.proto.ringhold.v1.backups_pb2 import BackupRecord, RestoreRecordsRequest, RestoreRecordsResponse
from ringhold.core.wire.commands import MUTATIONS_PER_COMMAND_MAX, REQUEST_ID_BYTES
from ringhold.ring.access import Permissions, owner_of
from ringhold.ring.hashing import partition_of
from ringhold.ring.topology import Topology, group_of_partition

from ...base.runtime.slices import ITEM_WORK, Slice
from ...cluster.replication.pending import Applied
from ...requests.gateway.mutations import checked_ttl, refusal_of
from ...requests.gateway.submitter import Submitter
from ...requests.router.outcomes import applied_outcome
from ...state.statemachine.encoding import CONDITION_NOT_MET, DUPLICATE, NOT_INDEXABLE, StoredRecord
from ...state.statemachine.operations import Command, encode_delete, encode_restore, encode_standby_step

Restored = tuple[BackupRecord, bytes]
"""A record with its operation."""


def check_restored_batch(request: RestoreRecordsRequest, limits: Limits) -> None:
    """Raises InvalidRequest if the batch as a whole exceeds a limit."""
    limits.check_batch_length(len(request.records))
    if (size := request.ByteSize()) > limits.batch_bytes_max:
        raise too_large(Reason.BATCH_TOO_LARGE, "the batch", size, limits.batch_bytes_max)


class Restoring:
    def __init__(self, *, submitter: Submitter, limits: Limits, rng: Random) -> None:
        self._submitter = submitter
        self._limits = limits
        self._rng = rng

    async def restore(
        self, request: RestoreRecordsRequest, topology: Topology, user: Permissions | None, deadline: float
    ) -> RestoreRecordsResponse:
        """Raises RingholdError. If a record is invalid, none is written."""
        partitions, owner = topology.partitions, owner_of(user)
        by_partition: dict[int, list[Restored]] = {}
        keys: set[bytes] = set()
        slice_ = Slice()
        for record in request.records:
            if (key := record.key) in keys:
                raise InvalidRequest(Reason.ARGUMENT_INVALID, f"the batch has the key {format_key(key)} twice")
            keys.add(key)
            if request.standby_step and not record.version:  # only a standby gets deletions, as the version 0
                self._limits.check_key(key)
                operation = encode_delete(key)
            else:
                operation = encode_restore(key, self._checked(record), overwrites=request.overwrite)
            by_partition.setdefault(partition_of(key, partitions), []).append((record, operation))
            if slice_.spend(ITEM_WORK):
                await slice_.pause()
        if request.check_only:
            return RestoreRecordsResponse()
        parts = [
            (group_of_partition(partition), restored[start : start + MUTATIONS_PER_COMMAND_MAX])
            for partition, restored in by_partition.items()
            for start in range(0, len(restored), MUTATIONS_PER_COMMAND_MAX)
        ]
        commands = [(group, self._command(part, owner, request.standby_step)) for group, part in parts]
        response = RestoreRecordsResponse()
        outcomes = await self._submitter.submit_many(commands, deadline)
        for (_, part), (_, command), applied in zip(parts, commands, outcomes, strict=True):
            if isinstance(applied, RingholdError):
                raise applied
            count_results(part, command, applied, user, response)
        return response

    def _checked(self, record: BackupRecord) -> StoredRecord:
        """The record to store. Raises InvalidRequest if it exceeds a limit or has impossible versions."""
        limits, value, version, create_version = self._limits, record.value, record.version, record.create_version
        limits.check_key(record.key)
        limits.check_value(value)
        entries = [(each.name, each.value) for each in record.indexes[: limits.index_entries_max + 1]]
        limits.check_indexes(entries)
        if not 0 < create_version <= version:
            message = f"the create version of {format_key(record.key)} must be from 1 to its version"
            raise InvalidRequest(Reason.ARGUMENT_INVALID, message)
        return StoredRecord(value, version, create_version, entries, checked_ttl(record.ttl_ms))

    def _command(self, part: Sequence[Restored], owner: bytes | None, standby_step: int) -> Command:
        # A standby's command begins with its fencing token, and is refused if the mode has changed since.
        operations = [encode_standby_step(part[0][0].key, standby_step)] if standby_step else []
        operations += [operation for _, operation in part]
        return Command(self._rng.randbytes(REQUEST_ID_BYTES), 0, b"".join(operations), len(operations), owner=owner)


def count_results(
    part: Sequence[Restored],
    command: Command,
    applied: Applied,
    user: Permissions | None,
    response: RestoreRecordsResponse,
) -> None:
    """Add a command's results to `response`. Raises RingholdError if it was not applied, or no restore was prepared."""
    restored = 0
    results = applied_outcome(applied, command.operation_count).results[-len(part) :]  # without that of the step
    for (record, _), result in zip(part, results, strict=True):
        if result.refusal == CONDITION_NOT_MET:
            response.conflicts += 1
        elif result.refusal in (NOT_INDEXABLE, DUPLICATE):
            response.failures.add(key=record.key, reason=refusal_of(result, applied.log_time_ms, user).message)
        elif result.refusal:
            raise refusal_of(result, applied.log_time_ms, user)
        elif not record.version:  # a deletion
            continue
        elif result.version == record.version:
            restored += 1
        elif result.version:
            response.renumbered += 1
        else:
            response.unchanged += 1
    response.restored += restored
