"""Keeps the build of an index within the quotas.

The entries of a build can take many times the space of their records, and grow faster than the usage sums follow.

Each node therefore counts what its builds add, and refreshes the sums when that reaches its share: the remaining quota
divided by the number of nodes. Builds exceed a quota by at most one record's entries per node, plus the shares that
other nodes still hold.

Under a full quota, a step reports its next record as a failure. Once that is applied, the next such step ends the
partition's build. Waiting for space instead would block the builds and drops of all other users.
"""

from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Protocol

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import CatalogEntry, GroupMode
from ringhold.api.proto.ringhold.v1.backups_pb2 import ClusterMode
from ringhold.ring.access import Permissions, Right, permissions_of
from ringhold.ring.topology import Quota, Topology

from ...context import NodeContext
from ...state.statemachine.encoding import NO_INDEXES, with_derived
from ...state.statemachine.quotas import quota_exceeded
from ...state.statemachine.sizes import sizes_of


class Sums(Protocol):
    """The cluster's usage under each quota (admin/quota_sums.py)."""

    quotas: tuple[Quota, ...]

    def share_of(self, quota: Quota) -> float: ...

    async def refresh(self, age_s_max: float) -> None: ...


@dataclass(slots=True)
class BuildRoom:
    """The quota that a step may use. `added` is what this node's builds have added by prefix since the last refresh."""

    shares: dict[Quota, float] = field(default_factory=dict)
    added: Counter[bytes] = field(default_factory=Counter)
    is_spent: bool = False

    def problem(self, key: bytes) -> str:
        """Why a record can't get entries; empty if it can."""
        for quota, share in self.shares.items():
            if share <= 0 and key.startswith(quota.prefix):
                return build_refused(quota).message
        return ""

    def add(self, key: bytes, entries: bytes) -> None:
        for quota, share in self.shares.items():
            if entries and key.startswith(quota.prefix):
                self.added[quota.prefix] += sizes_of(len(key), with_derived(NO_INDEXES, entries))[1]
                self.is_spent |= self.added[quota.prefix] >= share


class BuildQuotas:
    """Applies quotas to builds, except in a standby, which must follow its source. `read_mode` takes a deadline."""

    def __init__(
        self, *, context: NodeContext, sums: Sums, read_mode: Callable[[float], Awaitable[ClusterMode]]
    ) -> None:
        self._store = context.topology_store
        self._sums = sums
        self._read_mode = read_mode
        self._room = BuildRoom()

    @property
    def are_set(self) -> bool:
        return bool(self._sums.quotas)

    async def check(self, user: Permissions | None, prefix: bytes, deadline: float) -> None:
        """Check that a build may begin. Raises QuotaExceeded, or another RingholdError."""
        full = [quota for quota, share in self._shares(user, prefix).items() if share <= 0]
        if full and (await self._read_mode(deadline)).kind != ClusterMode.KIND_STANDBY:
            raise build_refused(full[0])

    def is_full_around(self, prefix: bytes) -> bool:
        """Whether a quota is used up to which the entries of an index on this prefix may count."""
        around = [
            each for each in self._sums.quotas if prefix.startswith(each.prefix) or each.prefix.startswith(prefix)
        ]
        return any(self._sums.share_of(each) <= 0 for each in around)

    async def sum_if_spent(self) -> None:
        """Refresh the sums if this node has used its share. Call it between steps, once the last one is applied."""
        if self._room.is_spent:
            await self._sums.refresh(0)
            self._room = BuildRoom()

    def room_for_step(self, entry: CatalogEntry, mode: GroupMode) -> BuildRoom:
        self._room.shares = {}
        if self._sums.quotas and mode.kind != GroupMode.KIND_STANDBY:
            self._room.shares = self._shares(user_named(entry.started_by, self._store.topology), entry.prefix)
        return self._room

    def _shares(self, user: Permissions | None, prefix: bytes) -> dict[Quota, float]:
        return {each: self._sums.share_of(each) for each in self._sums.quotas if forbids_build(each, user, prefix)}


def user_named(name: str, topology: Topology) -> Permissions | None:
    """The permissions of a user; None in a cluster without users. A user who was removed has no permissions."""
    return topology.access.permissions().get(name, permissions_of(name, ())) if name else None


def build_refused(full: Quota) -> RingholdError:
    return quota_exceeded("the build of this index", {"prefix": full.prefix.hex(), "limit": str(full.bytes_max)})


def forbids_build(full: Quota, user: Permissions | None, prefix: bytes) -> bool:
    """Whether a quota limits a build. A shorter prefix does not evade it, unless the user may set that quota.

    One tenant must not keep the operator from indexing all keys.
    """
    if prefix.startswith(full.prefix):
        return True
    return full.prefix.startswith(prefix) and user is not None and not user.allows(Right.QUOTA, full.prefix)
