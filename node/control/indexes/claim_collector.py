"""Finds the void claims in the partitions that this node leads, and has them removed (P16).

A claim is *void* if a record that it names no longer has the value. What the collector reads is only a hint: the
attempt that removes a key from a claim probes its record under a lock. See docs/internals/indexes.md.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from ringhold.api.errors import RingholdError
from ringhold.api.limits import KIB
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Claim

from ...cluster.replication.replicas import ReplicaSet
from ...context import NodeContext
from ...requests.router.router import Router
from ...requests.transactions.claiming_writes import ClaimingWrites
from ...requests.transactions.plans import group_of_key
from ...state.statemachine.catalog import load_copy
from ...state.statemachine.encoding import ROW_HEAD_BYTES, split_indexes
from ...state.storage.checksums import Damaged, decode_message
from ...state.storage.keyspace import END, PREFIX_BYTES, Kind, keys_with_prefix, kind_range

PAGE_CLAIMS_MAX = 64
PAGE_BYTES_MAX = 64 * KIB
READ_BYTES_MAX = 64 * KIB
"""The records that a page reads from one partition. Those beyond it are probed, which sends no values."""

VOID_SHARE_MIN = 0.25
"""From this share of void claims on, the next page follows soon. Lowering it leaves less garbage, for more reads."""

REST_S, REST_S_PER_CLAIM = 0.25, 0.05
"""The pause after any other page. Lowering them finds scattered void claims sooner, and costs an idle node more."""

UNCHANGED_AFTER_S = 60.0
UNCHANGED_REST_FACTOR = 10
"""If no local record has changed and no claim was removed for this long, pauses are longer by this factor. Pages
must continue, because a record on another node can make a claim void."""

PAGE_S_MAX = 3.0


class ClaimCollector:
    """Collects void claims, while this node leads a partition with claims. `examined` and `suspected` count claims."""

    def __init__(
        self, *, context: NodeContext, router: Router, claiming_writes: ClaimingWrites, replica_set: ReplicaSet
    ) -> None:
        self.examined = self.suspected = 0
        self._context = context
        self._router = router
        self._claiming_writes = claiming_writes
        self._replica_set = replica_set
        self._is_running = False
        self._contents: list[tuple[int, int]] = []
        """The revision and the number of claims of each local replica."""
        self._changed_at = 0.0
        self._positions: dict[bytes, bytes] = {}
        """Where the next page begins, by the start of the stored keys of one index in one group."""

    def wake(self) -> None:
        if not self._is_running:
            self._is_running = True
            self._context.supervisor.spawn("claim_collector", self._run())

    def _has_claims(self, group: int) -> bool:
        groups = self._router.groups
        return groups.is_leader(group) and groups.state_machine(group).state.claims > 0

    async def _run(self) -> None:
        """One round, which visits each index in each group, so that a large one hides no garbage of others."""
        visited = set()
        for group in self._router.groups.led_groups:
            start, end = kind_range(Kind.CLAIM, group)
            while self._has_claims(group) and (rows := self._context.engine.scan(start, end, limit=1)):
                name, terminator, _ = rows[0][0][PREFIX_BYTES:].partition(END)
                visited.add(index_start := rows[0][0][:PREFIX_BYTES] + name + terminator)
                await self._visit_index(group, index_start)
                start = keys_with_prefix(index_start).end
        self._positions = {start: position for start, position in self._positions.items() if start in visited}
        self._is_running = False

    async def _visit_index(self, group: int, index_start: bytes) -> None:
        """Go on in one index for as long as many claims are void, at most to its end. Then rest."""
        clock, end, valid = self._context.clock, keys_with_prefix(index_start).end, 0
        while self._has_claims(group):
            start, began = self._positions.pop(index_start, index_start), clock.now()
            rows = self._context.engine.scan(start, end, limit=PAGE_CLAIMS_MAX, bytes_max=PAGE_BYTES_MAX)
            if not rows:
                break
            if self._context.engine.scan(position := rows[-1][0] + b"\x00", end, limit=1):
                self._positions[index_start] = position
            try:
                void = await self._collect(group, index_start[PREFIX_BYTES:], rows)
            except RingholdError:  # a partition does not answer, or a key stays locked: the next pass comes back
                void = 0
            except Damaged as error:
                self._replica_set.rebuild_from_peers(group, f"a row is damaged: {error}")  # or the scrub reports it
                void = 0
            valid = len(rows) - void
            if void < VOID_SHARE_MIN * len(rows) or index_start not in self._positions:
                break
            # The more of the page was void, the shorter the pause.
            await clock.sleep((clock.now() - began) * valid / void)
        for _ in range(UNCHANGED_REST_FACTOR):
            await clock.sleep(REST_S + REST_S_PER_CLAIM * valid)
            if self._observe_unchanged_s() < UNCHANGED_AFTER_S:
                break

    async def collect_page(self, group: int, start: bytes) -> bytes | None:
        """Remove the void ones among the next claims from a stored key on. Returns where to go on, None at the end.

        Raises RingholdError and Damaged.
        """
        end = kind_range(Kind.CLAIM, group).end
        rows = self._context.engine.scan(start, end, limit=PAGE_CLAIMS_MAX, bytes_max=PAGE_BYTES_MAX)
        if not rows:
            return None
        name = b"".join(rows[0][0][PREFIX_BYTES:].partition(END)[:2])
        rows = [row for row in rows if row[0].startswith(name, PREFIX_BYTES)]
        await self._collect(group, name, rows)
        return rows[-1][0] + b"\x00"

    def _observe_unchanged_s(self) -> float:
        """The seconds since a call of this method last saw a change of records or claims."""
        now = self._context.clock.now()
        contents = [(each.state.revision, each.state.claims) for each in self._replica_set.state_machines.values()]
        if contents != self._contents:
            self._contents, self._changed_at = contents, now
        return now - self._changed_at

    async def _collect(self, group: int, name: bytes, rows: Sequence[tuple[bytes, bytes]]) -> int:
        """Have a page's suspect claims corrected. Returns how many were void. Raises RingholdError and Damaged."""
        claims = {key[PREFIX_BYTES:]: decode_message(Claim, stored).keys for key, stored in rows}
        self.examined += len(claims)
        named = [(entry, key) for entry, keys in claims.items() for key in keys]
        if name in load_copy(self._context.engine, group).outline.unique_names:
            found = await self._entries_of(sorted({key for _, key in named}))
        else:  # it was dropped, and the same entries may now be those of an index that is not unique
            found = {key: () for _, key in named}
        void = {entry for entry, key in named if key in found and entry not in found[key]}
        if suspects := void | {entry for entry, key in named if key not in found}:
            self.suspected += len(suspects)
            await self._claiming_writes.collect_claims(group, sorted(suspects), self._deadline())
        return len(void)

    async def _entries_of(self, keys: Sequence[bytes]) -> dict[bytes, Sequence[bytes]]:
        """The index entries of records. It leaves out those that were too large to read. Raises RingholdError."""
        partitions, deadline = self._context.topology_store.topology.partitions, self._deadline()
        by_group: dict[int, list[bytes]] = {}
        for key in keys:
            by_group.setdefault(group_of_key(key, partitions), []).append(key)
        reads = [self._router.read(group, some, deadline, READ_BYTES_MAX) for group, some in by_group.items()]
        found: dict[bytes, Sequence[bytes]] = {}
        for some, answer in zip(by_group.values(), await asyncio.gather(*reads, return_exceptions=True), strict=True):
            if isinstance(answer, BaseException):
                raise answer
            for key, row in zip(some, answer.rows, strict=False):
                with suppress(ValueError):  # a row that can't be read is left to the probe
                    found[key] = split_indexes(row[ROW_HEAD_BYTES:]) if row else ()
        return found

    def _deadline(self) -> float:
        return self._context.clock.now() + PAGE_S_MAX * self._context.settings.timeout_factor
