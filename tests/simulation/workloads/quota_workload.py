"""Quotas in the mixed workload: one on the shared documents opens and closes, and counts of usage run meanwhile.

The clients of the documents check that a refused write has changed nothing, and that an applied one is never reported
as refused (P3). At the end, the tallies of all replicas must equal the stored rows.
"""

import asyncio
from collections.abc import Iterator

from ringhold.api.client._core.usage import count_request, quota_request
from ringhold.api.errors import Reason
from ringhold.node.cluster.replication.usage_counters import UsageCounters
from ringhold.node.state.own_records.saved_usage import load_usage_counters
from ringhold.node.state.statemachine.encoding import ROW_HEAD_BYTES, split_expiry, split_indexes, value_of
from ringhold.node.state.storage.checksums import verify_checksum
from ringhold.node.state.storage.engine import Reader
from ringhold.node.state.storage.keyspace import PREFIX_BYTES, keys_with_prefix, row_ranges
from ringhold.ring.topology import SYSTEM_GROUP

from ..checkers.index_ledger import KEYS
from ..world.simulator import Simulator
from .document_workload import USER_PREFIX
from .stepping_client import SteppingClient

AMPLE = 2**40
OPEN_S = 1.5
CLOSED_S = 0.5


class QuotaKeeper(SteppingClient):
    """Limits the documents that have the unique indexes. All keys have a quota too, which is never used up."""

    async def step(self) -> None:
        if self._rng.random() < 0.3:
            await self.count()
            return
        await self._limit(USER_PREFIX, self._rng.choice((0, 200, 1_000)))
        await asyncio.sleep(self._rng.uniform(0, CLOSED_S))
        await self._limit(USER_PREFIX, AMPLE)
        await asyncio.sleep(self._rng.uniform(0, OPEN_S))

    async def open(self) -> None:
        for prefix in (b"", USER_PREFIX):
            await self._limit(prefix, AMPLE)

    async def _limit(self, prefix: bytes, bytes_max: int) -> None:
        await self._call(self._core.repeatable_change(quota_request(prefix, bytes_max), self._settings.timeout_s))

    async def count(self) -> None:
        request = count_request(USER_PREFIX, depth=1, limit=2, separators=b"}", partition=None, max_age=0)
        faults = (Reason.INCOMPLETE,) if self._settings.may_fail else ()
        root = (await self._call(self._core.usage(request, self._settings.timeout_s), *faults)).root
        if not sum(each.records for each in root.children) <= root.records <= len(KEYS):
            self._history.add_violation(f"a count of the documents has found {root}")
        self._trace.count("usage counted")


def stored_bytes(engine: Reader, group: int, prefix: bytes) -> int:
    """By the definition in the manual, without the product's arithmetic."""
    total = 0
    for stored_key, stored in engine.scan(*row_ranges([group], keys_with_prefix(prefix))[0], limit=10**6):
        key = stored_key[PREFIX_BYTES:]
        content = split_expiry(verify_checksum(stored))[0][ROW_HEAD_BYTES:]
        total += len(key) + len(value_of(content)) + sum(len(entry) + len(key) for entry in split_indexes(content))
    return total


def check_tallies(simulator: Simulator) -> Iterator[str]:
    """Each replica has followed all changes, through its restarts and snapshots. So has what it would start with."""
    for machine in simulator.machines:
        if machine.node is None or not machine.is_ready:
            continue
        replicas, tallies = machine.node.replication.replica_set, machine.node.replication.usage_counters
        tallies.follow_replicas()
        resumed = UsageCounters(replicas.engine, replicas.state_machines)
        resumed.set_prefixes(tallies.prefixes)
        resumed.resume(load_usage_counters(replicas.engine, lambda _: simulator.trace.count("tally damaged")))
        for group in replicas.state_machines.keys() - {SYSTEM_GROUP}:
            for prefix in tallies.prefixes:
                tally, stored = tallies.of(group, prefix), stored_bytes(replicas.engine, group, prefix)
                if tally.is_complete and tally.used_bytes != stored:
                    yield f"{machine.name} counts {tally.used_bytes} bytes of {prefix!r} in group {group}, not {stored}"
                if (saved := resumed.of(group, prefix)).is_complete and saved.used_bytes != stored:
                    yield f"{machine.name} stores {saved.used_bytes} bytes of {prefix!r} in group {group}, not {stored}"
                simulator.trace.count("tally compared")
