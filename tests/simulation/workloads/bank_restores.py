"""Restores the last two backups of a run into a new cluster, one on top of the other (P16, P17).

The bank's total must be correct, and a restored user's unique address must stay taken until that user is deleted.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from ringhold import Delete, DuplicateValue
from ringhold.api.proto.ringhold.v1 import backups_pb2 as pb2
from ringhold.api.proto.ringhold.v1.kv_pb2 import DeleteRangeRequest

from ..checkers.transaction_ledger import USERS
from .backup_workload import Backup
from .sign_ups import Registrar
from .transaction_workload import ACCOUNTS, addresses_in, wrong_balances

KEYS_PER_READ_MAX = 96


class BankRestorer(Registrar):
    """It sends what `backup restore --overwrite` does. Its methods raise RingholdError."""

    async def restore(self, backup: Backup) -> None:
        """Replace all records. The claims of earlier ones may still be there."""
        self._history.other_keys.update(backup.records)
        deletion = DeleteRangeRequest(prefix=b"", whole_cluster=True)
        while token := (await self._ask(deletion)).next_page_token:
            deletion.page_token = token
        await self._ask(pb2.PrepareRestoreRequest(revisions=backup.revisions, restore_id=self._rng.randbytes(16)))
        counts = await self._ask(pb2.RestoreRecordsRequest(records=backup.records.values()))
        self.require(counts.restored + counts.renumbered == len(backup.records), f"a restore has counted {[counts]}")
        await self._ask(pb2.PrepareRestoreRequest(revisions=[0], restore_id=self._rng.randbytes(16)))

    async def check_records(self, backup: Backup) -> None:
        """The total is right, and all records that can't have expired have their values."""
        lasting = [key for key, record in backup.records.items() if not record.ttl_ms]
        found: dict[bytes, Any] = {}
        for first in range(0, len(lasting), KEYS_PER_READ_MAX):
            found |= await self._read_together(lasting[first : first + KEYS_PER_READ_MAX])
        wrong = [key for key, record in found.items() if record is None or record.value != backup.records[key].value]
        self.require(not wrong, f"{wrong} differ from the restored backup")
        if all(map(found.get, ACCOUNTS)):
            balances = wrong_balances(found)
            self.require(not balances, f"a backup is restored with the balances {balances}")
            self._trace.count("restored total checked")

    async def check_an_address(self, records: Mapping[bytes, pb2.BackupRecord]) -> None:
        """That of a restored user is taken, until the user is deleted."""
        if not (holders := [key for key in addresses_in(records) if not records[key].ttl_ms]):
            return
        holder = self._rng.choice(holders)
        rival = self._rng.choice([key for key in USERS if key != holder])
        address = json.loads(records[holder].value)["email"]
        with suppress(DuplicateValue):
            await self.sign_up(rival, address)
            self.require(False, f"{rival!r} has got the address of {holder!r}, which was restored")
        await self._mutate_key(Delete(holder))
        await self.sign_up(rival, address)
        self._trace.count("restored address checked")
