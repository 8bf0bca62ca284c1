"""The clients that take backups, and those that restore the backups of another cluster (P17)."""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple, TypeAlias

from google.protobuf.message import Message

from ringhold.api.client.operations import Delete, Set, Touch
from ringhold.api.errors import ConditionNotMet, Reason, RingholdError
from ringhold.api.proto.ringhold.v1 import backups_pb2 as pb2
from ringhold.api.proto.ringhold.v1.cluster_pb2 import StatusRequest
from ringhold.api.proto.ringhold.v1.indexes_pb2 import CreateIndexRequest
from ringhold.core.wire.restore_positions import RestorePosition, position_key

from ..checkers.backup_ledger import INDEXED, BackupLedger, backed_up_in
from ..world.machines import PARTITIONS
from ..world.simulator import Simulator
from .stepping_client import SteppingClient
from .workload import REFUSALS

CHAIN = tuple(b"chain/%d" % number for number in range(12))
CHURNED = tuple(b"{%c}/%d" % (tag, number) for number in range(5) for tag in b"abc")
"""They are in three partitions at most, so that restored records keep their versions in the others."""

LEASE_S = 20
LEASE_SHARE_SURE = 0.8
"""Clocks differ in their rates. That of the client counts, because it runs on while all machines are suspended."""

RESTORED_VERSIONS = 1_000_000
"""Each foreign backup is so much further than the one before."""


class Backup(NamedTuple):
    """The revision of each partition, and all records. Its instant was taken between `invoked` and `returned`."""

    revisions: Sequence[int]
    records: Mapping[bytes, pb2.BackupRecord]
    begun: pb2.BeginInstantResponse = pb2.BeginInstantResponse()
    invoked: float = 0.0
    returned: float = 0.0


BackupCheck: TypeAlias = Callable[[Backup], Iterable[str]]
"""Returns the violations in a backup."""


def check_chain(backup: Backup) -> Iterator[str]:
    numbers = sorted(int(backup.records[key].value) for key in CHAIN if key in backup.records)
    if numbers and numbers != list(range(max(0, numbers[-1] + 1 - len(CHAIN)), numbers[-1] + 1)):
        yield f"a backup has a hole in the chain {numbers}"


class BackupClient(SteppingClient):
    """The `ledger` knows what a backup must have."""

    def __init__(self, name: str, simulator: Simulator, ledger: BackupLedger) -> None:
        super().__init__(name, simulator)
        self._ledger = ledger

    async def set(self, key: bytes, ttl: float | None = None) -> None:
        value = b"%d" % self._rng.getrandbits(32)
        await self._mutate_key(Set(key, value, self._rng.choice([{}, {"label": value[:1]}]), ttl=ttl))

    async def delete(self, key: bytes) -> None:
        await self._mutate_key(Delete(key))


class ChainWriter(BackupClient):
    """Writes 0, 1, 2 and so on to the keys of CHAIN in turn, each only when the one before is acknowledged."""

    def __init__(self, name: str, simulator: Simulator, ledger: BackupLedger) -> None:
        super().__init__(name, simulator, ledger)
        self._number = 0
        self._versions: dict[bytes, int] = {}

    async def step(self) -> None:
        for _ in range(2):
            key = CHAIN[self._number % len(CHAIN)]
            condition = {"if_version": self._versions[key]} if key in self._versions else {"if_absent": True}
            try:
                version = await self._mutate_key(Set(key, b"%d" % self._number, **condition), Reason.CONDITION_NOT_MET)
            except ConditionNotMet as error:  # an attempt without an answer has written it
                version = error.current_version
            self._versions[key] = version
            self._number += 1


class Churner(BackupClient):
    """Changes a few records in every way, and lets some expire."""

    async def step(self) -> None:
        key, ttl, chance = self._rng.choice(CHURNED), self._rng.choice([None, None, 0.4, 30.0]), self._rng.random()
        if chance < 0.55:
            await self.set(key, ttl)
        elif chance < 0.75:
            await self.delete(key)
        else:
            await self._mutate_key(Touch(key, ttl), Reason.KEY_NOT_FOUND)


class Archivist(SteppingClient):
    """Takes `backups`, which must pass the `checks`. It is sometimes killed, and then continues with a new client."""

    begins_journals = False

    def __init__(self, name: str, simulator: Simulator, checks: Sequence[BackupCheck]) -> None:
        super().__init__(name, simulator)
        self.backups: list[Backup] = []
        self._checks = checks
        self._leased_at = 0.0
        self._taken = (0.0, 0.0)

    async def step(self) -> None:
        begun = await self.begin()
        await asyncio.sleep(self._rng.choice([0, 0.3, 2]))
        await self.keep(begun)
        await self.read(begun)
        await self.end(begun)
        await asyncio.sleep(self._rng.uniform(0, 1))

    async def begin(self) -> pb2.BeginInstantResponse:
        self._leased_at, invoked = self._call_clock(), self._now
        request = pb2.BeginInstantRequest(
            request_id=self._rng.randbytes(16), lease_ms=LEASE_S * 1000, begins_journal=self.begins_journals
        )
        begun = await self._ask(request, Reason.TOO_MANY_INSTANTS)
        self._taken = invoked, self._now
        return begun

    async def keep(self, begun: pb2.BeginInstantResponse) -> None:
        began = self._call_clock()
        await self._insist(pb2.KeepInstantRequest(instant=begun.instant, lease_ms=LEASE_S * 1000))
        self._leased_at = began

    async def end(self, begun: pb2.BeginInstantResponse) -> None:
        await self._ask(pb2.EndInstantRequest(instant=begun.instant))

    async def read(self, begun: pb2.BeginInstantResponse) -> dict[bytes, pb2.BackupRecord]:
        found: dict[bytes, pb2.BackupRecord] = {}
        for partition in range(PARTITIONS):
            for page in await self._read_all_pages(pb2.ReadInstantRequest(instant=begun.instant, partition=partition)):
                found |= {each.key: each for each in backed_up_in(page)}
        self._check(begun, found)
        self._trace.count("backup checked under faults" if self._settings.may_fail else "backup checked")
        return found

    async def _read_all_pages(
        self, request: pb2.ReadInstantRequest | pb2.ReadJournalRequest
    ) -> list[pb2.ReadInstantResponse]:
        pages: list[pb2.ReadInstantResponse] = []
        while not pages or request.after:
            if isinstance(request, pb2.ReadJournalRequest):
                pages.append((await self._insist(request, Reason.JOURNAL_LOST)).page)
            else:
                pages.append(await self._insist(request))
            request.after = pages[-1].next_after
        keys = [key for page in pages for key in page.keys]
        if keys != sorted(set(keys)):
            self._history.add_violation(f"the pages of a partition have the keys {keys}")
        return pages

    def _check(self, begun: pb2.BeginInstantResponse, found: Mapping[bytes, pb2.BackupRecord]) -> None:
        backup = Backup([each.revision for each in begun.partitions], found, begun, *self._taken)
        self.backups.append(backup)
        for problem in (problem for check in self._checks for problem in check(backup)):
            self._history.add_violation(problem)

    def _may_be_lost(self) -> bool:
        """Whether there is another reason than the end of the lease."""
        return False

    async def _insist(self, request: Message, lost: Reason = Reason.INSTANT_LOST) -> Any:
        """Within its lease, no fault loses an instant or a journal."""
        while True:
            if self._rng.random() < 0.02:
                self._core = self.new_core()
            try:
                return await self._ask(request, lost)
            except RingholdError as error:
                is_leased = self._call_clock() - self._leased_at < LEASE_S * LEASE_SHARE_SURE
                if error.reason == lost and is_leased and not self._may_be_lost():
                    self._history.add_violation(f"{lost} within the lease: {error}")
                if not is_leased or not isinstance(error, REFUSALS):
                    raise


class PositionKeeper(SteppingClient):
    """Saves and removes the position of a restore. A status with all nodes and leaders shows which it did last."""

    KEY = position_key(b"")
    _saved = 0

    async def step(self) -> None:
        self._saved += 1
        backup_id = f"{self._saved:028}"
        position = RestorePosition(backup_id, []).encode()
        try:  # on conditions, so that no attempt of an earlier step changes the record
            version = await self._mutate_key(Set(self.KEY, position, if_absent=True), Reason.CONDITION_NOT_MET)
        except ConditionNotMet as error:
            version = error.current_version
        else:
            await self._check_status(backup_id, is_unfinished=True)
        await self._mutate_key(Delete(self.KEY, if_version=version), Reason.CONDITION_NOT_MET)
        await self._check_status(backup_id, is_unfinished=False)
        await asyncio.sleep(1)

    async def _check_status(self, backup_id: str, *, is_unfinished: bool) -> None:
        """A status is not linearizable: a leader may not know yet that it is replaced. So it may be wrong briefly."""
        for _ in range(3):
            problems = {each.reason: each.message for each in (await self._ask(StatusRequest())).problems}
            if problems.keys() & {"NO_LEADER", "NO_HEALTHY_REPLICA", "NODE_DOWN"}:
                return
            if (backup_id in problems.get("RESTORE_UNFINISHED", "")) == is_unfinished:
                self._trace.count("status of a restore checked")
                return
            await asyncio.sleep(1)
        self._history.add_violation(f"restore {backup_id} has {is_unfinished=}, and the status says {problems}")


class Restorer(BackupClient):
    """Restores the backups of a cluster with one partition, over its own records and those of the churner."""

    _backups = _restores = 0

    async def step(self) -> None:
        records = await self.prepare()
        await asyncio.sleep(self._rng.uniform(0, 1.5))
        await self.write(records)
        own = [each for each in records if each.key.startswith(INDEXED)]
        self._ledger.check_restored(own, self._backups * RESTORED_VERSIONS)
        await asyncio.sleep(1)

    async def declare_index(self) -> None:
        await self._ask(CreateIndexRequest(definition={"name": "n", "prefix": INDEXED, "fields": ["n"]}))

    async def prepare(self) -> list[pb2.BackupRecord]:
        """Returns the records of the next backup. Its own keys are new, so that a late request replaces none."""
        self._backups += 1
        revision = self._backups * RESTORED_VERSIONS
        await self.raise_revisions([revision])
        own = [b"%b%d/%d" % (INDEXED, self._backups, at) for at in range(3)]
        self._history.other_keys.update(own)
        return [
            pb2.BackupRecord(
                key=key,
                value=b'{"n": %d}' % self._backups,
                version=revision - number,
                create_version=1 + number,
                indexes=[{"name": "label", "value": b"r"}] * (number % 2),
                ttl_ms=0 if number % 3 else 3_600_000,
            )
            for number, key in enumerate((*own, *CHURNED[:4]))
        ]

    async def raise_revisions(self, revisions: Sequence[int]) -> None:
        self._restores += 1
        await self._ask(pb2.PrepareRestoreRequest(revisions=revisions, restore_id=b"%016d" % self._restores))

    async def write(self, records: Sequence[pb2.BackupRecord]) -> None:
        counts = await self._ask(pb2.RestoreRecordsRequest(records=records, overwrite=True))
        if counts.restored + counts.renumbered + counts.unchanged != len(records):
            self._ledger.report(f"{len(records)} records were restored as {[counts]}")
        for kind in ("restored", "renumbered", "unchanged"):
            if getattr(counts, kind):
                self._trace.count(f"records {kind}")
