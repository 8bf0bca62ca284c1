"""Reads and replaces the catalogs of groups through their leaders, and serves this for the groups of this node."""

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress

from ringhold.api.errors import DataLoss, RingholdError, Unavailable
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import CatalogReply, CatalogRequest, Reply, Request
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Catalog, IndexCommand
from ringhold.ring.feature_levels import SCALAR_FIELDS_LEVEL
from ringhold.ring.topology import SYSTEM_GROUP

from ...base.runtime.event_loop import next_slice
from ...base.runtime.slices import Slice
from ...cluster.peers.exchange import RequestLost
from ...cluster.replication.pending import LeadershipLost, only_copy_damaged
from ...cluster.replication.replicas import ReplicaSet
from ...context import NodeContext
from ...requests.router.records import unreadable
from ...requests.router.router import Router
from ...state.statemachine.catalog import CatalogCopy, decode_copy, encode_index_command, load_catalog, parse_catalog
from ...state.statemachine.cost import SLICE_WORK_MAX
from ...state.statemachine.declared_indexes import key_of_entry
from ...state.statemachine.records import RecordStateMachine
from ...state.storage.checksums import Damaged
from ...state.storage.keyspace import Bounds, index_range
from .builder import IndexBuilder, is_expired, remove_expired

GROUPS_AT_ONCE = 32
SMALL_CATALOG_INDEXES_MAX = 32
REMOVED_AT_ONCE = 16
"""The expired records to remove with entries under a requested name. Their rows are read without a pause (P8)."""


class Catalogs:
    """The catalogs of all groups. Its methods raise RingholdError."""

    def __init__(self, *, context: NodeContext, router: Router, replica_set: ReplicaSet, builder: IndexBuilder) -> None:
        self._context = context
        self._router = router
        self._replica_set = replica_set
        self._builder = builder

    async def read(self, groups: Iterable[int], deadline: float) -> dict[int, CatalogCopy]:
        return await self._catalogs(groups, CatalogRequest(), deadline)

    async def read_system(self, deadline: float) -> Catalog:
        """The catalog of the system group, which the partitions follow."""
        return (await self.read([SYSTEM_GROUP], deadline))[SYSTEM_GROUP].stored.catalog

    async def read_available(self, groups: Sequence[int], wait_s: float) -> dict[int, CatalogCopy]:
        """The catalogs of those groups that answer. It waits for about `wait_s` in all."""
        found: dict[int, CatalogCopy] = {}
        starts = range(0, len(groups), GROUPS_AT_ONCE)

        async def read_one(group: int) -> None:
            with suppress(Unavailable, DataLoss):
                found.update(await self.read([group], self._context.clock.now() + wait_s / len(starts)))

        for start in starts:
            await asyncio.gather(*map(read_one, groups[start : start + GROUPS_AT_ONCE]))
        return found

    async def offer(
        self, groups: Iterable[int], catalog: Catalog, deadline: float, expected_version: int = 0
    ) -> dict[int, CatalogCopy]:
        """Have the groups log a catalog. Returns what they have after that."""
        request = CatalogRequest(catalog=catalog.SerializeToString(), expected_version=expected_version)
        return await self._catalogs(groups, request, deadline)

    async def keys_with_entries(self, groups: Iterable[int], name: str, deadline: float) -> list[bytes]:
        """One key from each group in which a live record has an entry under the name.

        The other groups remove their expired records that have such entries.
        """
        replies = await self._ask_all(groups, CatalogRequest(name=name), deadline)
        return sorted(reply.key_with_entry for reply in replies.values() if reply.has_entries)

    async def _catalogs(self, groups: Iterable[int], request: CatalogRequest, by: float) -> dict[int, CatalogCopy]:
        replies = await self._ask_all(groups, request, by)
        copies = {}
        slice_ = Slice(work_max=SLICE_WORK_MAX // 4)
        for group, reply in replies.items():
            payload = reply.catalog
            if slice_.spend(len(payload)):
                await slice_.pause()
            try:
                copies[group] = decode_copy(payload)
            except ValueError as error:
                raise unreadable("the catalog of indexes", error) from error
        return copies

    async def _ask_all(self, groups: Iterable[int], request: CatalogRequest, by: float) -> dict[int, CatalogReply]:
        """Ask all groups, even if one fails, so that it does not hold up the others."""
        asked, replies, errors = list(groups), {}, []
        for start in range(0, len(asked), GROUPS_AT_ONCE):
            batch = asked[start : start + GROUPS_AT_ONCE]
            found = await asyncio.gather(*(self._ask(group, request, by) for group in batch), return_exceptions=True)
            for group, reply in zip(batch, found, strict=True):
                if isinstance(reply, BaseException):
                    errors.append(reply)
                else:
                    replies[group] = reply
        if errors:
            raise errors[0]
        return replies

    async def _ask(self, group: int, template: CatalogRequest, deadline: float) -> CatalogReply:
        request = Request(catalog=template)
        request.catalog.group = group
        _, reply = await self._router.call_leader(group, request, deadline)
        return reply.catalog

    async def serve(self, sent: Request) -> Reply:
        """Answer as the leader of the group."""
        request = sent.catalog
        groups, group, engine = self._router.groups, request.group, self._context.engine
        if not groups.is_leader(group):
            raise self._replica_set.not_leader(group)
        try:
            async with asyncio.timeout(sent.timeout_ms / 1000):
                await self._wait_for_turn(group)
                if request.HasField("catalog"):
                    await self._router.proposals.propose(group, self._command(request), groups.log_time_ms(group))
                    await self._wait_for_turn(group)
                if not groups.has_read_lease(group):
                    await groups.confirm_leadership(group)
                key = await self._live_key_with_entry(group, request.name) if request.name else None
            if not groups.is_leader(group):
                raise self._replica_set.not_leader(group)
            # Who asks for a name does not read the catalog.
            stored = b"" if request.name else load_catalog(engine, group).SerializeToString()
        except (TimeoutError, LeadershipLost) as error:
            raise RequestLost("no majority has answered in time") from error
        except Damaged as error:
            if self._replica_set.rebuild_from_peers(group, str(error)):
                raise self._replica_set.not_leader(group) from error
            raise only_copy_damaged(group, error) from error
        self._builder.wake(group)
        return Reply(catalog=CatalogReply(catalog=stored, has_entries=key is not None, key_with_entry=key))

    async def _wait_for_turn(self, group: int) -> None:
        """Let large catalogs take turns, because all partitions are asked at once. Raises NotLeader and Damaged."""
        groups = self._router.groups
        machine = groups.state_machine(group) if groups.is_leader(group) else None
        if not isinstance(machine, RecordStateMachine):
            return
        if len(machine.indexes.outline(self._context.engine).ids) > SMALL_CATALOG_INDEXES_MAX:
            await next_slice()
            if not groups.is_leader(group):
                raise self._replica_set.not_leader(group)

    async def _live_key_with_entry(self, group: int, name: str) -> bytes | None:
        """The first live key with an entry under a name. Removes expired ones before it. Raises NotLeader, Damaged."""
        context, router = self._context, self._router
        while True:
            unfinished = await router.groups.wait_for_index_rows([group])
            if unfinished or not router.groups.is_leader(group):
                raise self._replica_set.not_leader(group)
            entries = context.engine.scan(*index_range(group, name, Bounds(b"", b"")), limit=REMOVED_AT_ONCE)
            keys = sorted({key_of_entry(stored_key) for stored_key, _ in entries})
            live = next((key for key in keys if not is_expired(key, group, context, router)), None)
            if not keys:
                return self._key_in_prepared_part(group, name)
            if live is not None:
                return live
            await remove_expired(keys, group, context, router)

    def _key_in_prepared_part(self, group: int, name: str) -> bytes | None:
        """A key to which a prepared transaction may give an explicit entry under the name of a dropped index.

        Replicas fail a new index for such a transaction, but they look only at its stored name. That differs from the
        name while a dropped index holds it. No further such transaction can be prepared during that time.
        """
        machine = self._router.groups.state_machine(group)
        if isinstance(machine, RecordStateMachine) and (key := machine.parts.key_with_explicit_entry(name)):
            return key if name in machine.indexes.outline(self._context.engine).reserved_names else None
        return None

    def _command(self, request: CatalogRequest) -> bytes:
        """Check a catalog and build its command, because a replica would stop at one that it can't read (P11)."""
        try:
            catalog = parse_catalog(request.catalog)
        except ValueError as error:
            raise RingholdError("UNKNOWN_REQUEST", f"the catalog is invalid: {error}") from error
        command = IndexCommand(catalog=catalog, expected_version=request.expected_version)
        command.begins_survey = command.begins_nesting_survey = command.tracks_gaps = True
        command.tracks_scalars = self._context.topology_store.topology.feature_level >= SCALAR_FIELDS_LEVEL
        return encode_index_command(command)
