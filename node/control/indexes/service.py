"""The service Indexes: creates, lists, rebuilds and drops declared indexes. Any gateway serves it.

Each change is a loop: `reconcile` reads the catalog and brings it to all partitions, and `replace` stores the changed
one by compare-and-set. The next iteration spreads it and builds the response, or retries after a conflict.
"""

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from math import inf

from ringhold.api.errors import DataLoss, Reason, RingholdError, Unavailable, error_for, format_key
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Author
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Catalog, CatalogEntry
from ringhold.api.proto.ringhold.v1 import indexes_pb2 as pb2
from ringhold.api.proto.ringhold.v1.indexes_pb2 import DeclaredIndex
from ringhold.core.language.indexes.index_definitions import FIRST_RULES, LATEST_RULES, SIGNED_RULES, notation_of
from ringhold.ring.access import Permissions, Right
from ringhold.ring.feature_levels import NAME_REUSE_LEVEL
from ringhold.ring.topology import SYSTEM_GROUP

from ...base.runtime.slices import Slice
from ...cluster.replication.replication import Replication
from ...context import NodeContext
from ...requests.router.router import Router
from ...requests.transactions.claiming_writes import ClaimingWrites
from ...state.statemachine.catalog import (
    BUILDING,
    DERIVING,
    DROPPING,
    FAILED,
    NAME_TAKEN,
    CatalogCopy,
    definition_of,
    entry_of,
    has_built_no_entry,
    records_passed,
    rules_of,
)
from ...state.statemachine.levels import check_index_enabled
from ...state.statemachine.stored_names import public_name, stored_name
from .build_pace import BuildPace
from .build_quotas import BuildQuotas, user_named
from .builder import IndexBuilder
from .bulk_claims import BulkClaims
from .catalogs import Catalogs
from .claim_collector import ClaimCollector
from .coordinator import CatalogCoordinator
from .permissions import (
    check_drop,
    check_may_constrain,
    check_reads_all,
    check_room_for_index,
    check_room_for_successor,
    has_room_for_namesake,
    is_short_of_room,
    may_see,
)
from .requested import (
    asks_for,
    asks_for_successor,
    new_definition,
    parse_requested,
    rebuild_rules_max,
    sent_definition,
)
from .successors import changed_definition, current_entry, drop_entries, entries_by_name, new_successor, successor_entry

FAILURES_SHOWN_MAX = 10
PART_WORK = 32
"""The work of describing one index in one partition."""

LIST_WAIT_S_MAX = 2.0
"""How long a list of definitions waits for all groups, and then again for those that answer."""

RETRY_WAIT_S_MAX = 5.0
RETRY_PAUSE_S = 0.1
"""How long a call that starts a failed build again waits for its end, and the pause before each look at it."""
PROBES_MAX = 2
"""The empty indexes that one request probes, because each probe asks every partition. Later requests do the rest."""

PROBE_S_MAX = 1.0


class IndexService:
    """Wires the parts of this package together, and handles the requests. The handlers raise RingholdError."""

    def __init__(
        self,
        *,
        context: NodeContext,
        replication: Replication,
        router: Router,
        claiming_writes: ClaimingWrites,
        quotas: BuildQuotas,
    ) -> None:
        self._context = context
        self._quotas = quotas
        pace = BuildPace(context=context, replication=replication)
        self.bulk_claims = BulkClaims(
            context=context,
            router=router,
            replica_set=replication.replica_set,
            claiming_writes=claiming_writes,
            pace=pace,
        )
        self.builder = builder = IndexBuilder(
            context=context,
            replication=replication,
            router=router,
            quotas=quotas,
            pace=pace,
            bulk_claims=self.bulk_claims,
        )
        self.catalogs = Catalogs(context=context, router=router, replica_set=replication.replica_set, builder=builder)
        self.coordinator = CatalogCoordinator(context=context, groups=replication.groups, catalogs=self.catalogs)
        self._empty_builds = EmptyBuilds(context=context, catalogs=self.catalogs)
        self.claim_collector = ClaimCollector(
            context=context, router=router, claiming_writes=claiming_writes, replica_set=replication.replica_set
        )

    async def create(
        self, request: pb2.CreateIndexRequest, deadline: float, author: Author | None = None
    ) -> pb2.CreateIndexResponse:
        sent = sent_definition(request)
        rules_max = request.rules_max or SIGNED_RULES
        name = parse_requested(sent, notation_of(sent.fields)).name
        coordinator, is_new, user = self.coordinator, False, self._permissions(author)
        while True:
            catalog, copies = await coordinator.reconcile(deadline)
            entry = current_entry(catalog, name)
            if entry is None or entry.is_dropped:
                entry = await self._new_entry(sent, rules_max, catalog, user, deadline)
                if keys := await self._keys_with_explicit_entries(name, copies, deadline):
                    if (await coordinator.reconcile(deadline))[0] != catalog:
                        continue  # they may be those of the same index, which another caller has just created
                    raise name_taken(name, keys, user)
                if await coordinator.replace(catalog, [*catalog.entries, entry], deadline):
                    self._context.log("index_created", index=name)
                    is_new = True
                continue
            if not asks_for(sent, definition_of(entry), rules_max):
                message = f"index {name!r} has another definition: drop it first, or rebuild it"
                raise error_for(Reason.CHANGE_REFUSED, message)
            index = describe_with_successor(entry, catalog, copies, user)
            if is_new or index.state != pb2.INDEX_STATE_FAILED:
                await self._empty_builds.update([index], catalog, coordinator.partitions, deadline)
                return pb2.CreateIndexResponse(index=index, is_new=is_new)
            await self._quotas.check(user, entry.prefix, deadline)
            self._note_starter(entry, user)
            if await self._build_again(entry, catalog, copies, deadline):
                return pb2.CreateIndexResponse(index=await self._wait_for_build(entry, user, deadline))

    async def _new_entry(
        self, sent: pb2.IndexDefinition, rules_max: int, catalog: Catalog, user: Permissions | None, deadline: float
    ) -> CatalogEntry:
        """Check that the user may declare an index whose name has no current entry, and return the entry to add."""
        follows_drop = current_entry(catalog, sent.name) is not None
        if follows_drop and not self._may_reuse(sent.name, catalog):
            raise error_for(Reason.CHANGE_REFUSED, f"index {sent.name!r} is still being dropped: try again later")
        check_may_constrain(user, sent.prefix)
        wanted = new_definition(sent, rules_max)
        check_index_enabled(wanted, self._context.topology_store.topology)
        check_room_for_index(user, wanted, catalog)
        check_new_name(sent.name, wanted.rules, catalog)
        await self._quotas.check(user, wanted.prefix, deadline)
        entry = entry_of(wanted, catalog.version + 1)
        if follows_drop:  # stored under its id, it shares no entry, claim or page token with the dropped index
            entry.token_id = entry.id
        self._vouch_for_claims(entry)
        self._note_starter(entry, user)
        return entry

    def _reuses_names(self) -> bool:
        return self._context.topology_store.topology.feature_level >= NAME_REUSE_LEVEL

    def _may_reuse(self, name: str, catalog: Catalog) -> bool:
        """Whether a new index can have a name that dropped entries of the catalog still hold."""
        return self._reuses_names() and public_name(name) == name and has_room_for_namesake(catalog)

    async def _keys_with_explicit_entries(
        self, name: str, copies: Sequence[CatalogCopy], deadline: float
    ) -> list[bytes]:
        """At most one key from each partition. One that is still dropping an index of the name has only its entries."""
        partitions = zip(self.coordinator.partitions, copies, strict=True)
        undeclared = [group for group, copy in partitions if name not in copy.outline.declared]
        return await self.catalogs.keys_with_entries(undeclared, name, deadline)

    def _note_starter(self, entry: CatalogEntry, user: Permissions | None) -> None:
        entry.started_by = "" if user is None else user.user

    def _vouch_for_claims(self, entry: CatalogEntry) -> None:
        """Let lookups rely on the claims of a new index."""
        if entry.is_unique:
            entry.claims_cluster_id = self._context.topology_store.topology.cluster_id

    async def _build_again(
        self, entry: CatalogEntry, catalog: Catalog, copies: Sequence[CatalogCopy], deadline: float
    ) -> bool:
        """Start the failed build of an entry of `catalog` again. False if the catalog has changed meanwhile."""
        if is_name_taken(entry, copies):
            # This removes the expired records with explicit entries, for which the index would fail again.
            await self.catalogs.keys_with_entries(self.coordinator.partitions, entry.name, deadline)
        entry.attempt += 1
        entry.has_failed = False
        return await self.coordinator.replace(catalog, catalog.entries, deadline)

    async def _wait_for_build(
        self, built: CatalogEntry, user: Permissions | None, deadline: float
    ) -> pb2.DeclaredIndex:
        """The index when its build has ended, or as it is after a while. Raises ChangeRefused if it is dropped.

        An application may poll a build by creating the index again. Each such call restarts a failed build, so only the
        call itself can show the application that the build fails.
        """
        clock = self._context.clock
        until = clock.now() + min(RETRY_WAIT_S_MAX, (deadline - clock.now()) / 2)
        while True:
            catalog, copies = await self.coordinator.reconcile(deadline)
            if not any(each.id == built.id and not each.is_dropped for each in catalog.entries):
                raise error_for(Reason.CHANGE_REFUSED, f"index {built.name!r} was dropped during its build")
            index = describe(built, copies, user)
            if index.state != pb2.INDEX_STATE_BUILDING or clock.now() >= until:
                return index
            await clock.sleep(RETRY_PAUSE_S)

    async def drop(
        self, request: pb2.DropIndexRequest, deadline: float, author: Author | None = None
    ) -> pb2.DropIndexResponse:
        dropped_id, has_dropped = 0, False
        user = self._permissions(author)
        while True:
            catalog, _ = await self.coordinator.reconcile(deadline)
            entry = current_entry(catalog, request.name)
            if entry is not None and entry.token_id and not entry.is_dropped and not has_dropped:
                dropped_id = 0  # a successor may have replaced the index before this call could drop it
            if user is not None and not dropped_id:
                check_drop(user, request.name, entry, self._all_permissions())
            if entry is None or entry.is_dropped or dropped_id not in (0, entry.id):
                return pb2.DropIndexResponse(
                    existed=bool(dropped_id) or entry is not None,
                    can_be_replaced=self._can_replace(request.name, catalog),
                    was_dropped=not dropped_id and entry is not None and self._reuses_names(),
                )
            dropped_id = entry.id
            drop_entries(catalog, entry.name)
            if has_dropped := await self.coordinator.replace(catalog, catalog.entries, deadline):
                self._context.log("index_dropped", index=entry.name)

    def _can_replace(self, name: str, catalog: Catalog) -> bool:
        """Whether the caller of a drop can go on, or needs the name or the room that only the clean-up frees."""
        left = [each for each in catalog.entries if each.name == name and each.is_dropped]
        is_short = is_short_of_room(catalog) or any(self._quotas.is_full_around(each.prefix) for each in left)
        return self._may_reuse(name, catalog) and not is_short

    async def rebuild(
        self, request: pb2.RebuildIndexRequest, deadline: float, author: Author | None = None
    ) -> pb2.RebuildIndexResponse:
        user = self._permissions(author)
        check_not_reserved(request.name)  # under later rules, no restore could declare it again
        begun: CatalogEntry | None = None
        while True:
            catalog, copies = await self.coordinator.reconcile(deadline)
            current = rebuildable_entry(request.name, catalog, copies, user)
            successor = successor_entry(catalog, request.name)
            index = describe_with_successor(current, catalog, copies, user)
            if begun is not None:
                if begun.id != (current if successor is None else successor).id:
                    raise error_for(Reason.CHANGE_REFUSED, f"another request has changed index {request.name!r}")
                return pb2.RebuildIndexResponse(index=index)
            sent = changed_definition(current, request)
            new_rules_max = rebuild_rules_max(request, definition_of(current))
            wanted = new_definition(sent, new_rules_max)
            check_index_enabled(wanted, self._context.topology_store.topology)
            check_reads_all(user, wanted.prefix)
            check_may_constrain(user, wanted.prefix)
            if successor is not None and not successor.has_failed:
                if asks_for_successor(sent, definition_of(successor), new_rules_max):
                    return pb2.RebuildIndexResponse(index=index)
                message = f"index {request.name!r} is being rebuilt with another definition: wait, or cancel that"
                raise error_for(Reason.CHANGE_REFUSED, message)
            check_room_for_successor(user, catalog)
            check_room_for_index(user, wanted, catalog)
            await self._quotas.check(user, wanted.prefix, deadline)
            if successor is not None:
                successor.is_dropped = True
            entry = new_successor(current, wanted, catalog.version + 1)
            self._vouch_for_claims(entry)
            self._note_starter(entry, user)
            if await self.coordinator.replace(catalog, [*catalog.entries, entry], deadline):
                self._context.log("index_rebuild_begun", index=entry.name)
                begun = entry

    async def cancel_rebuild(
        self, request: pb2.CancelRebuildRequest, deadline: float, author: Author | None = None
    ) -> pb2.CancelRebuildResponse:
        cancelled_id = 0
        while True:
            catalog, _ = await self.coordinator.reconcile(deadline)
            current = current_entry(catalog, request.name)
            successor = successor_entry(catalog, request.name)
            if current is None or successor is None or cancelled_id not in (0, successor.id):
                is_too_late = current is not None and current.id == cancelled_id
                return pb2.CancelRebuildResponse(existed=bool(cancelled_id) and not is_too_late)
            check_reads_all(self._permissions(author), current.prefix)
            cancelled_id = successor.id
            successor.is_dropped = True
            if await self.coordinator.replace(catalog, catalog.entries, deadline):
                self._context.log("index_rebuild_cancelled", index=successor.name)

    async def list_definitions(
        self, request: pb2.ListDefinitionsRequest, deadline: float, user: Permissions | None = None
    ) -> pb2.ListDefinitionsResponse:
        catalog, copies = await self._known_catalogs(deadline)
        silent = len(self.coordinator.partitions) - len(copies)
        listed = catalog
        if request.name:
            listed = Catalog(entries=[entry for entry in catalog.entries if entry.name == request.name])
        response = pb2.ListDefinitionsResponse(latest_rules=LATEST_RULES, reuses_names=self._reuses_names())
        slice_ = Slice()
        for name, of_name in sorted(entries_by_name(listed).items()):
            if slice_.spend(PART_WORK * max(1, len(copies))):
                await slice_.pause()
            entry = current_entry(of_name, name)
            shown = [each for each in of_name.entries if each == entry or not each.is_dropped]
            if entry is not None and (user is None or any(may_see(user, each) for each in shown)):
                described = describe_with_successor(entry, of_name, copies, user, silent)
                if not silent:
                    defer_failure(described, copies)
                response.indexes.append(described)
        await self._empty_builds.update(response.indexes, catalog, self.coordinator.partitions, deadline)
        return response

    async def _known_catalogs(self, deadline: float) -> tuple[Catalog, Sequence[CatalogCopy]]:
        """The newest catalog, and the copies of the partitions that answer. Fails only if no group does."""
        now, partitions = self._context.clock.now(), self.coordinator.partitions
        wait_s = min(LIST_WAIT_S_MAX, (deadline - now) / 3)
        try:
            return await self.coordinator.reconcile(now + wait_s)
        except Unavailable, DataLoss:
            if not (found := await self.catalogs.read_available([SYSTEM_GROUP, *partitions], wait_s)):
                raise
        newest = max((copy.stored.catalog for copy in found.values()), key=lambda each: each.version)
        return newest, [found[group] for group in partitions if group in found]

    def _permissions(self, author: Author | None) -> Permissions | None:
        return user_named(author.user, self._context.topology_store.topology) if author else None

    def _all_permissions(self) -> Iterator[Permissions]:
        yield from self._context.topology_store.topology.access.permissions().values()


def check_new_name(name: str, rules: int, catalog: Catalog) -> None:
    """Refuse a reserved name, unless it may be from a backup of an index with the first rules, which reserved none."""
    if rules != FIRST_RULES or name in map(stored_name, catalog.entries):
        check_not_reserved(name)


def check_not_reserved(name: str) -> None:
    if public_name(name) != name:
        raise error_for(Reason.INDEX_NAME_INVALID, f"the ending of {name!r} is reserved for indexes that are rebuilt")


def rebuildable_entry(
    name: str, catalog: Catalog, copies: Sequence[CatalogCopy], user: Permissions | None
) -> CatalogEntry:
    """The current entry of a name. Raises ChangeRefused and AccessDenied."""
    entry = current_entry(catalog, name)
    if entry is None or entry.is_dropped:
        raise error_for(Reason.CHANGE_REFUSED, f"no index {format_key(name.encode())} is declared")
    check_reads_all(user, entry.prefix)
    if is_name_taken(entry, copies):  # a successor would hide these entries from their queries
        raise error_for(Reason.CHANGE_REFUSED, f"index {name!r} has explicit entries: remove them, and create it again")
    return entry


def is_name_taken(entry: CatalogEntry, copies: Sequence[CatalogCopy]) -> bool:
    return any(each.state == NAME_TAKEN for copy in copies for each in copy.with_id(entry.id))


def name_taken(name: str, keys: Sequence[bytes], user: Permissions | None) -> RingholdError:
    """The error for a name under which these records have explicit entries."""
    readable = [key for key in keys if user is None or user.allows(Right.READ, key)]
    where = f"such as one of the record {format_key(readable[0])}" if readable else "which an administrator can find"
    message = f"index {name!r} has explicit entries, {where}: remove them, or choose another name"
    return error_for(Reason.CHANGE_REFUSED, message)


def defer_failure(described: pb2.DeclaredIndex, copies: Sequence[CatalogCopy]) -> None:
    """List a failed index as building until all partitions know of the failure, since only then it rejects no write.

    They may not know yet if the listing ran out of time to reconcile them.
    """
    for index in (described, described.successor):
        states = (part.state for copy in copies for part in copy.with_id(index.id))
        if index.state == pb2.INDEX_STATE_FAILED and any(state in DERIVING for state in states):
            index.state = pb2.INDEX_STATE_BUILDING


def describe_with_successor(
    entry: CatalogEntry, catalog: Catalog, copies: Sequence[CatalogCopy], user: Permissions | None, silent: int = 0
) -> pb2.DeclaredIndex:
    described = describe(entry, copies, user, silent)
    if (successor := successor_entry(catalog, entry.name)) is not None:
        described.successor.CopyFrom(describe(successor, copies, user, silent))
    return described


def describe(
    entry: CatalogEntry, copies: Sequence[CatalogCopy], user: Permissions | None, silent: int = 0
) -> pb2.DeclaredIndex:
    """The state of an index in the whole cluster, of whose partitions `silent` did not answer.

    It is FAILED only when all others have ended their builds. Its numbers count only records that the user may read.
    """
    parts = [index for copy in copies for index in copy.with_id(entry.id)]
    states = {part.state for part in parts}
    is_unfinished = not states.isdisjoint((BUILDING, DROPPING))
    described = pb2.DeclaredIndex(
        id=entry.id,
        silent_partitions=silent,
        definition=pb2.IndexDefinition(
            name=entry.name,
            prefix=entry.prefix,
            fields=entry.fields,
            unique=entry.is_unique,
            rules=rules_of(entry),
            filter=entry.filter,
        ),
    )
    if entry.is_dropped:
        described.state = pb2.INDEX_STATE_DROPPING
    elif len(parts) < len(copies) or is_unfinished:
        described.state = pb2.INDEX_STATE_BUILDING
    elif not states.isdisjoint((FAILED, NAME_TAKEN)):
        described.state = pb2.INDEX_STATE_FAILED
    else:
        lacks_switch = entry.token_id and any(part.entry.is_successor != entry.is_successor for part in parts)
        described.state = pb2.INDEX_STATE_UNKNOWN if silent or lacks_switch else pb2.INDEX_STATE_READY

    def may_read(key: bytes) -> bool:
        return user is None or user.allows(Right.READ, key)

    # The record that has taken the name may be outside of the prefix.
    counted = [part for part in parts if part.state != NAME_TAKEN] if may_read(entry.prefix) else []
    described.records_done = sum(map(records_passed, counted))
    if not is_unfinished:
        is_empty = all(map(has_built_no_entry, counted)) and any(part.records_without_entries for part in counted)
        described.built_empty = is_empty and described.state == pb2.INDEX_STATE_READY
        described.records_total = described.records_done
    elif may_read(b""):  # the estimate is the number of all records, under any prefix
        estimates = [part.records_total if part.state in (BUILDING, DROPPING) else 0 for part in counted]
        described.records_total = sum(map(max, estimates, [part.records_done for part in counted]))

    readable = []
    for part in [part for part in parts if part.records_failed]:
        its_readable = [each for each in part.failures if may_read(each.key)]
        is_counted = counted and part.state != NAME_TAKEN
        described.records_failed += part.records_failed if is_counted else len(its_readable)
        readable += its_readable
    for each in sorted(readable, key=lambda each: each.key)[:FAILURES_SHOWN_MAX]:
        failure = described.failures.add(key=each.key, reason=each.reason)
        if each.other_key and may_read(each.other_key):
            failure.other_key = each.other_key
            failure.reason = each.reason.replace("another record", f"the record {format_key(each.other_key)}", 1)
    return described


class EmptyBuilds:
    """Withdraws the warning about a build without entries once later writes have given the index some."""

    def __init__(self, *, context: NodeContext, catalogs: Catalogs) -> None:
        self._context = context
        self._catalogs = catalogs
        self._probed_at: dict[int, float] = {}
        self._filled: set[int] = set()

    async def update(
        self, indexes: Iterable[DeclaredIndex], catalog: Catalog, partitions: Sequence[int], deadline: float
    ) -> None:
        """Clears `built_empty` in those of the indexes that have had an entry since."""
        flagged = {each.id: each for each in indexes if each.built_empty}
        if not flagged:
            return
        names = {entry.id: stored_name(entry) for entry in catalog.entries}
        self._filled.intersection_update(names)
        self._probed_at = {each: self._probed_at.get(each, -inf) for each in names}
        due = sorted(flagged.keys() - self._filled, key=self._probed_at.__getitem__)[:PROBES_MAX]
        await asyncio.gather(*(self._probe(each, names[each], partitions, deadline) for each in due))
        for index_id in self._filled.intersection(flagged):
            flagged[index_id].built_empty = False

    async def _probe(self, index_id: int, name: str, partitions: Sequence[int], deadline: float) -> None:
        now = self._probed_at[index_id] = self._context.clock.now()
        wait_s = min(PROBE_S_MAX, (deadline - now) / 2)
        with suppress(RingholdError):  # the warning stays, and must not make the request fail
            if await self._catalogs.keys_with_entries(partitions, name, now + wait_s):
                self._filled.add(index_id)
