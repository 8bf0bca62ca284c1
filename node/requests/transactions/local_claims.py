"""Finds the record that has a value in a unique index, as the leader of the value's claim (P19).

The gateway has made sure that the index was ready in all partitions. From then on a record has an entry only if its
claim names it (P16). A lookup that is in doubt gets no answer here. See docs/internals/query-execution.md.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import LookupReply, Reply, Request
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Claim
from ringhold.ring.topology import Topology

from ...cluster.replication.pending import WAIT_SHARE, keys_locked
from ...cluster.replication.replicas import ReplicaSet
from ...state.reading.queries import FILTERS_MAX
from ...state.statemachine.encoding import ROW_HEAD_BYTES, split_indexes
from ...state.statemachine.locks import ClaimName
from ...state.statemachine.records import RecordStateMachine
from ...state.statemachine.steps import ATTEMPT_BYTES, CANDIDATES_MAX
from ...state.storage.checksums import Damaged, decode_message
from ...state.storage.engine import Engine
from ...state.storage.keyspace import Kind, prefix
from ..query.leader.local_query import LocalQueries
from ..router.records import unreadable
from ..router.router import Router
from .claims import group_of_claim
from .plans import group_of_key

ROUNDS_MAX = 3
"""How often the records of a claim are read, if it has changed each time."""

NOT_DECLARED = 0
"""Stands in place of an index id for a name that is not declared."""


class UniqueLookup(NamedTuple):
    """The `entry` to find, and the id that the gateway has assumed for each name in its query, or NOT_DECLARED.

    If there are `key_prefixes`, other records are not read, so that they neither fail nor delay the lookup.
    """

    entry: bytes
    index_ids: Mapping[str, int]
    key_prefixes: tuple[bytes, ...] = ()

    def for_any_catalog(self) -> "UniqueLookup":
        """The lookup for a gateway that checks declared indexes itself. It needs a name; no index has the empty one."""
        undeclared = {name: each for name, each in self.index_ids.items() if each == NOT_DECLARED}
        return self._replace(index_ids=undeclared or {"": NOT_DECLARED})


class ValueHolder(NamedTuple):
    """The record that has an entry. Key and row are empty if there is none. `partitions` is how many were read.

    `catalog_version` is that of the claim's partition, as it was read last.
    """

    key: bytes
    row: bytes
    partitions: int
    catalog_version: int = 0


class ClaimReading(NamedTuple):
    """The keys of a claim at one moment. Two readings are equal only if the claim has not changed in between."""

    keys: Sequence[bytes]
    term: int
    claims_stored: int
    catalog_version: int


class LocalClaims:
    """Serves lookups for the claims in the partitions that this node leads."""

    def __init__(
        self,
        *,
        router: Router,
        local_queries: LocalQueries,
        replica_set: ReplicaSet,
        engine: Engine,
        topology: Callable[[], Topology],
    ) -> None:
        self._router = router
        self._groups = router.groups
        self._local_queries = local_queries
        self._replica_set = replica_set
        self._engine = engine
        self._topology = topology

    async def serve(self, request: Request) -> Reply:
        """Answer a gateway. Raises as `find`."""
        sent = request.lookup
        if not 0 < len(sent.index_ids) <= 1 + FILTERS_MAX:
            raise RingholdError("UNKNOWN_REQUEST", "the lookup has no index, or too many")
        lookup = UniqueLookup(sent.entry, dict(sent.index_ids), tuple(sent.key_prefixes))
        group = group_of_claim(sent.entry, self._topology().partitions)
        deadline = self._router.clock.now() + WAIT_SHARE * request.timeout_ms / 1000
        holder = await self.find(group, lookup, deadline)
        if holder is None:
            return Reply(lookup=LookupReply())
        key, row, partitions, version = holder
        return Reply(lookup=LookupReply(key=key, row=row, partitions=partitions, catalog_version=version))

    async def find(self, group: int, lookup: UniqueLookup, deadline: float) -> ValueHolder | None:
        """The holder at one moment within the call. None if the claim is damaged, or an index is not as assumed.

        Raises NotLeader, KeysLocked if the claim stays locked or keeps changing, and as `Router.read`.
        """
        before = await self._read_claim(group, lookup, deadline)
        for _ in range(ROUNDS_MAX):
            if before is None:
                return None
            if not before.keys:
                return ValueHolder(b"", b"", 1, before.catalog_version)
            key, row, partitions, _ = await self._read_records(group, before.keys, lookup.entry, deadline)
            if key:  # it is the only one, if the name still stands for the same index
                version = await self._agreeing_version(group, lookup)
                return None if version is None else ValueHolder(key, row, partitions, version)
            # The value may have moved to a record that the claim did not name yet.
            after = await self._read_claim(group, lookup, deadline)
            if after == before:
                return ValueHolder(b"", b"", partitions, before.catalog_version)
            before = after
        raise keys_locked()

    async def _agreeing_version(self, group: int, lookup: UniqueLookup) -> int | None:
        """The catalog's version, or None if the indexes differ. Read rows before the next await. Raises NotLeader."""
        if not self._groups.has_read_lease(group) and not await self._local_queries.readable([group]):
            raise self._replica_set.not_leader(group)
        machine = self._groups.state_machine(group)
        assert isinstance(machine, RecordStateMachine), "claims are stored in partitions"
        try:
            outline = machine.indexes.outline(self._engine)
        except Damaged as error:
            self._replica_set.rebuild_from_peers(group, str(error))
            return None
        settled = outline.settled_ids
        agrees = all(settled.get(name, NOT_DECLARED) == index_id for name, index_id in lookup.index_ids.items())
        return outline.stored.catalog.version if agrees else None

    async def _read_claim(self, group: int, lookup: UniqueLookup, deadline: float) -> ClaimReading | None:
        """Read a claim. None if it is damaged, or an index is not as assumed. Raises NotLeader and KeysLocked."""
        awaited = b""
        while True:
            if (version := await self._agreeing_version(group, lookup)) is None:
                return None
            machine = self._groups.state_machine(group)
            assert isinstance(machine, RecordStateMachine), "claims are stored in partitions"
            parts = machine.parts.locks.holders.get(ClaimName(lookup.entry)) if machine.state.prepared_parts else None
            if not parts:
                break
            attempt = next(iter(parts))[:ATTEMPT_BYTES]
            if awaited and attempt != awaited:  # the claim was as it is now, and unlocked, before this attempt came
                break
            # The attempt that holds the lock may be decided, and a record that is not named yet may have the entry.
            awaited = attempt
            await self._groups.wait_for_parts(group, list(parts), deadline - self._router.clock.now())
        stored = self._engine.get(prefix(Kind.CLAIM, group) + lookup.entry)
        try:
            keys = [] if stored is None else decode_message(Claim, stored).keys[:]
        except Damaged as error:
            self._replica_set.rebuild_from_peers(group, f"a claim is damaged: {error}")
            return None
        if len(keys) > 2 * CANDIDATES_MAX:  # no attempt stores so many, and each would be read without a pause (P8)
            return None
        if lookup.key_prefixes:
            keys = [key for key in keys if key.startswith(lookup.key_prefixes)]
        return ClaimReading(keys, self._groups.term(group), machine.claims.change_count(lookup.entry), version)

    async def _read_records(
        self, claim_group: int, keys: Sequence[bytes], entry: bytes, deadline: float
    ) -> ValueHolder:
        """Find the key with the entry. Each read waits for its record's lock, which may outlast that of the claim."""
        partitions = self._topology().partitions
        read = {claim_group}
        for key in keys:
            group = group_of_key(key, partitions)
            read.add(group)
            row = (await self._router.read(group, (key,), deadline)).rows[0]
            try:
                if row is not None and entry in split_indexes(row[ROW_HEAD_BYTES:]):
                    return ValueHolder(key, row, len(read))
            except ValueError as error:
                raise unreadable("the record", error) from error
        return ValueHolder(b"", b"", len(read))
