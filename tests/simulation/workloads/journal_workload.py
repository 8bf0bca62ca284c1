"""The clients that follow a cluster through its journals, and that freeze it for a last point (P20)."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from ringhold.api.backup.continuous.following import witnessed_since
from ringhold.api.client.operations import Delete
from ringhold.api.errors import InDoubt, ReadOnly, Reason, RingholdError
from ringhold.api.proto.ringhold.v1 import backups_pb2 as pb2
from ringhold.node.state.statemachine.encoding import StoredRecord

from ..checkers.backup_ledger import BackupLedger, live_at, stored_in
from ..world.machines import PARTITIONS
from ..world.simulator import Simulator
from .backup_workload import LEASE_S, Archivist, BackupCheck
from .workload import REFUSALS

NORMAL = pb2.ClusterMode.KIND_NORMAL
FROZEN = pb2.ClusterMode.KIND_FROZEN
STANDBY = pb2.ClusterMode.KIND_STANDBY

FORGETTING_CHANCE = 0.3
"""The follower dies before it has stored a point, so the next one has several intervals."""

STOPPING_CHANCE = 0.05


class Copy(NamedTuple):
    """What a follower has stored: the records of each partition at an instant, whose id is that of the journal."""

    instant: pb2.BeginInstantResponse
    records: Sequence[Mapping[bytes, StoredRecord]]


class Follower(Archivist):
    """Takes points. Its base with the changes up to each must pass the `checks`, as a backup of that instant would."""

    begins_journals = True

    def __init__(self, name: str, simulator: Simulator, checks: Sequence[BackupCheck], ledger: BackupLedger) -> None:
        super().__init__(name, simulator, checks)
        self._ledger = ledger
        self._stored: Copy | None = None

    async def step(self) -> None:
        copy = await self.take_point()
        if self._rng.random() >= FORGETTING_CHANCE:
            self._stored = copy
            journal = copy.instant.instant
            await self._ask(pb2.RecordPointRequest(created_ms=1, slot=journal.hex()[:2], journal=journal))
        if self._rng.random() < STOPPING_CHANCE:
            await self.stop()
        await asyncio.sleep(self._rng.choice([0.1, 0.5, 2]))

    async def take_point(self) -> Copy:
        """After a lost journal it begins another one."""
        while True:
            self._stored = self._stored or await self._make_base()
            try:
                return await self._point_after(self._stored)
            except RingholdError as error:
                if error.reason != Reason.JOURNAL_LOST:
                    raise
                self._trace.count("journal lost")
                await self.stop()

    async def stop(self) -> None:
        if (stored := self._stored) is not None:
            self._stored = None
            await self._ask(pb2.EndJournalRequest(journal=stored.instant.instant))

    def _may_be_lost(self) -> bool:
        return self._stored is not None and self._stored.instant.instant in self._ledger.overgrown_journals

    async def _make_base(self) -> Copy:
        begun = await self.begin()
        requests = [pb2.ReadInstantRequest(instant=begun.instant, partition=each) for each in range(PARTITIONS)]
        records = [await self._read_rows(request) for request in requests]
        await self.end(begun)
        return Copy(begun, records)

    async def _point_after(self, stored: Copy) -> Copy:
        journal = stored.instant.instant
        kept_from = [each.interval for each in stored.instant.partitions]
        leased_at, invoked = self._call_clock(), self._now
        request = pb2.TakePointRequest(journal=journal, kept_from=kept_from, lease_ms=LEASE_S * 1000)
        point = (await self._insist(request, Reason.JOURNAL_LOST)).point
        self._leased_at = leased_at
        self._taken = invoked, self._now
        tags = set(witnessed_since(point, stored.instant.partitions[0].marker))
        self._ledger.check_witnessed(stored.instant, point, tags)
        if tags:
            self._trace.count("witnessed instant checked")

        copied, found = [], {}
        for number, partition in enumerate(point.partitions):
            records = dict(stored.records[number])
            for interval in range(kept_from[number], partition.interval):
                reading = pb2.ReadJournalRequest(journal=journal, partition=number, interval=interval)
                records |= await self._read_rows(reading)
                self._trace.count("interval read" if interval == kept_from[number] else "further interval read")
            records = {key: record for key, record in records.items() if record.version}
            if (lasting := sum(not each.expiry_ms for each in records.values())) != partition.lasting_keys:
                self._ledger.report(f"a copy has {lasting} records without a TTL at the point {[partition]}")
            copied.append(records)
            found |= live_at(records, partition.log_time_ms)
        self._check(point, found)
        self._trace.count("point checked under faults" if self._settings.may_fail else "point checked")
        return Copy(point, copied)

    async def _read_rows(self, request: pb2.ReadInstantRequest | pb2.ReadJournalRequest) -> dict[bytes, StoredRecord]:
        return {key: record for page in await self._read_all_pages(request) for key, record in stored_in(page).items()}


class Freezer(Follower):
    """Freezes the cluster as for a move, and unfreezes it. The other clients check that refused writes stay so."""

    _steps = 0

    async def step(self) -> None:
        await asyncio.sleep(self._rng.uniform(0, 3 if self._settings.may_fail else 1))
        self._stored = self._stored or await self._make_base()
        await self._change_mode(FROZEN)
        if self._rng.random() < 0.7:  # else it unfreezes at once, so that requests under way meet both changes
            with suppress(RingholdError):
                await self._check_last_point()
        await self._change_mode(NORMAL)
        try:
            await self._mutate_key(Delete(b"never written/%d" % self._steps))
        except ReadOnly:
            self._ledger.report(f"a write is refused after the unfreezing with step {self._steps}")

    async def _check_last_point(self) -> None:
        """No write is applied after it, so it has each one that was acknowledged, or will be."""
        self._stored = await self.take_point()
        point = self._stored.instant
        if (steps := {each.frozen_step for each in point.partitions}) != {self._steps}:
            self._ledger.report(f"a point after the freeze with step {self._steps} has the steps {sorted(steps)}")
        await asyncio.sleep(self._rng.uniform(0, 0.6))
        for key in self._ledger.written_since(point):
            self._ledger.report(f"{key!r} was written after the last point of a frozen cluster")
        self._trace.count("frozen point checked")

    async def _change_mode(self, kind: "pb2.ClusterMode.Kind") -> None:
        """It has no rival, so repeating a change completes it."""
        self._steps += 1
        mode = pb2.ClusterMode(kind=kind, step=self._steps, request_id=self._rng.randbytes(16))
        while True:
            with suppress(*REFUSALS, InDoubt):
                await self._ask(pb2.ChangeModeRequest(mode=mode))
                return
