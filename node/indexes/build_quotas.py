"""Keeps the build of an index from beginning under a quota that is used up. See docs/operate/usage.md.

The entries of a build can take many times the space of their records.
"""

from collections.abc import Awaitable, Callable

from ...api._internal.access_rules import Permissions, Right
from ...api.proto.ringhold.v1.backups_pb2 import ClusterMode
from ...ring.topology import Quota
from ..replication.proposals import Proposals
from ..statemachine.quotas import quota_exceeded


class BuildQuotas:
    """`read_mode` takes a deadline."""

    def __init__(self, *, proposals: Proposals, read_mode: Callable[[float], Awaitable[ClusterMode]]) -> None:
        self._proposals = proposals
        self._read_mode = read_mode

    async def check(self, user: Permissions | None, prefix: bytes, deadline: float) -> None:
        """Raises QuotaExceeded, or another RingholdError. A standby builds what its source has."""
        if (full := self._proposals.full_quotas) is None:
            return
        quota = next((each for each in full.quotas if forbids_build(each, user, prefix)), None)
        if quota is not None and (await self._read_mode(deadline)).kind != ClusterMode.KIND_STANDBY:
            raise quota_exceeded(
                "the build of this index", {"prefix": quota.prefix.hex(), "limit": str(quota.bytes_max)}
            )


def forbids_build(full: Quota, user: Permissions | None, prefix: bytes) -> bool:
    """A shorter prefix is no way around a quota. But one tenant must not keep the operator from indexing all keys."""
    if prefix.startswith(full.prefix):
        return True
    return full.prefix.startswith(prefix) and user is not None and not user.allows(Right.QUOTA, full.prefix)
