"""The calls of the gRPC service Backups, available as `client.admin.backups`.

The protocol calls a consistent snapshot an `instant`, and a restore point a `point`. An *interval* is the part of a
journal between two restore points. The *step* of a cluster's mode counts the changes of that mode.
"""

import os
from collections.abc import Iterable

from ringhold.core.language.arguments import Duration, check_seconds
from ringhold.core.wire.commands import REQUEST_ID_BYTES
from ringhold.core.wire.export_snapshots import EXPORT_ID_PREFIX

from ...proto.ringhold.v1 import backups_pb2 as pb2
from .._core.client_core import ClientCore
from .run import AsyncRun

LEASE_S = 300.0


class AsyncBackupCalls:
    """The calls that backups.proto describes. Each is retried, at any endpoint, until its timeout."""

    def __init__(self, core: ClientCore, run: AsyncRun) -> None:
        self._core = core
        self._run = run

    async def begin(
        self,
        lease_s: float = LEASE_S,
        *,
        begins_journal: bool = False,
        is_export: bool = False,
        timeout: Duration | None = None,
    ) -> pb2.BeginInstantResponse:
        """Takes a consistent snapshot of the whole cluster, which keeps it for `lease_s`.

        A cluster keeps four snapshots, of which at most two are those of exports. Raises Conflict (TOO_MANY_INSTANTS).
        """
        prefix = EXPORT_ID_PREFIX if is_export else b""
        request = pb2.BeginInstantRequest(
            request_id=prefix + os.urandom(REQUEST_ID_BYTES - len(prefix)),
            lease_ms=lease_ms(lease_s),
            begins_journal=begins_journal,
        )
        response: pb2.BeginInstantResponse = await self._run(self._core.point(request, timeout))
        return response

    async def read(
        self,
        instant: bytes,
        partition: int,
        after: bytes = b"",
        prefix: bytes = b"",
        *,
        timeout: Duration | None = None,
    ) -> pb2.ReadInstantResponse:
        """Returns the page of a partition after a key. Raises Conflict (INSTANT_LOST)."""
        request = pb2.ReadInstantRequest(instant=instant, partition=partition, after=after, prefix=prefix)
        response: pb2.ReadInstantResponse = await self._run(self._core.backup_records(request, timeout))
        return response

    async def keep(self, instant: bytes, lease_s: float = LEASE_S, *, timeout: Duration | None = None) -> None:
        """Renews the lease of a snapshot. Raises Conflict (INSTANT_LOST)."""
        request = pb2.KeepInstantRequest(instant=instant, lease_ms=lease_ms(lease_s))
        await self._run(self._core.bulk_read(request, timeout))

    async def end(self, instant: bytes, *, timeout: Duration | None = None) -> None:
        """Releases a snapshot, unless it has already ended."""
        await self._run(self._core.repeatable_change(pb2.EndInstantRequest(instant=instant), timeout))

    async def record(self, backup: pb2.RecordBackupRequest, *, timeout: Duration | None = None) -> None:
        """Reports a completed backup, which the status of the cluster then shows."""
        await self._run(self._core.repeatable_change(backup, timeout))

    async def prepare_restore(
        self, revisions: Iterable[int], restore_id: bytes | None = None, *, timeout: Duration | None = None
    ) -> None:
        """Raises the revisions of the cluster to those of a backup. Without an id, it begins a new restore."""
        request = pb2.PrepareRestoreRequest(revisions=revisions, restore_id=restore_id or os.urandom(REQUEST_ID_BYTES))
        await self._run(self._core.repeatable_change(request, timeout))

    async def check(self, records: Iterable[pb2.BackupRecord], *, timeout: Duration | None = None) -> None:
        """Raises InvalidRequest if a batch of records exceeds a limit of the nodes. Writes nothing."""
        request = pb2.RestoreRecordsRequest(records=records, check_only=True)
        await self._run(self._core.bulk_read(request, timeout))

    async def restore(
        self,
        records: Iterable[pb2.BackupRecord],
        overwrite: bool = False,
        *,
        standby_step: int = 0,
        timeout: Duration | None = None,
    ) -> pb2.RestoreRecordsResponse:
        """Writes a batch of records. What an attempt without an answer has written counts as unchanged."""
        request = pb2.RestoreRecordsRequest(records=records, overwrite=overwrite, standby_step=standby_step)
        response: pb2.RestoreRecordsResponse = await self._run(
            self._core.backup_records(request, timeout, is_change=True)
        )
        return response

    async def take_point(
        self, journal: bytes, kept_from: Iterable[int], lease_s: float = LEASE_S, *, timeout: Duration | None = None
    ) -> pb2.BeginInstantResponse:
        """Ends the current intervals of a journal at one consistent snapshot. Raises Conflict (JOURNAL_LOST)."""
        request = pb2.TakePointRequest(journal=journal, kept_from=kept_from, lease_ms=lease_ms(lease_s))
        response: pb2.TakePointResponse = await self._run(self._core.point(request, timeout))
        return response.point

    async def read_journal(
        self, journal: bytes, partition: int, interval: int, after: bytes = b"", *, timeout: Duration | None = None
    ) -> pb2.ReadInstantResponse:
        """Returns the page of an interval after a key. Raises Conflict (JOURNAL_LOST)."""
        request = pb2.ReadJournalRequest(journal=journal, partition=partition, interval=interval, after=after)
        response: pb2.ReadJournalResponse = await self._run(self._core.backup_records(request, timeout))
        return response.page

    async def end_journal(self, journal: bytes, *, timeout: Duration | None = None) -> None:
        """Ends a journal, unless it has ended."""
        await self._run(self._core.repeatable_change(pb2.EndJournalRequest(journal=journal), timeout))

    async def record_point(
        self, created_ms: int, *, slot: str = "", journal: bytes = b"", timeout: Duration | None = None
    ) -> None:
        """Reports a stored restore point, which the cluster's status then shows. The time 0 removes the slot."""
        request = pb2.RecordPointRequest(created_ms=created_ms, slot=slot, journal=journal)
        await self._run(self._core.repeatable_change(request, timeout))

    async def mode(self, *, timeout: Duration | None = None) -> pb2.ClusterMode:
        """Returns whether the cluster is normal, frozen or a standby."""
        response = await self.state(timeout=timeout)
        return response.mode

    async def state(
        self, *, wants_whole_point_ms: int | None = None, timeout: Duration | None = None
    ) -> pb2.GetModeResponse:
        """Returns the mode, the slots, and whether somebody waits for a standby to finish a restore point."""
        request = pb2.GetModeRequest(wants_whole_point_ms=wants_whole_point_ms)
        response: pb2.GetModeResponse = await self._run(self._core.bulk_read(request, timeout))
        return response

    async def change_mode(self, mode: pb2.ClusterMode, *, timeout: Duration | None = None) -> None:
        """Gives all partitions a mode with the next step. Raises Conflict (MODE_CHANGED)."""
        await self._run(self._core.repeatable_change(pb2.ChangeModeRequest(mode=mode), timeout))

    async def advance_standby(self, mode: pb2.ClusterMode, *, timeout: Duration | None = None) -> int:
        """Changes the mode of a standby that remains a standby. Returns the number of its records without a TTL."""
        request = pb2.AdvanceStandbyRequest(mode=mode)
        response: pb2.AdvanceStandbyResponse = await self._run(self._core.repeatable_change(request, timeout))
        return response.lasting_keys


def lease_ms(lease_s: float) -> int:
    return max(1, round(check_seconds("lease_s", lease_s) * 1000))
