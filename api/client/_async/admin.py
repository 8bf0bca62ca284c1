"""The administration of a cluster, which is `client.admin`."""

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from ringhold.core.language.arguments import Duration, Text, check_bool, check_int, to_bytes, wrong_type
from ringhold.core.text.wording import worded
from ringhold.core.wire.access_requests import (
    AccessChange,
    AccessList,
    access_list_of,
    change_access_request,
    check_separators,
    new_token,
    token_operation,
    user_operation,
)
from ringhold.ring.access import AccessOperation

from ...errors import InDoubt, Overloaded, Unavailable
from ...proto.ringhold.v1.auth_pb2 import ListAccessRequest
from ...proto.ringhold.v1.cluster_pb2 import (
    ActivityRequest,
    BeginPurgeRequest,
    ContinuePurgeRequest,
    ExplainRequest,
    StatusRequest,
    TopologyRequest,
)
from ...proto.ringhold.v1.usage_pb2 import ChangeQuotaRequest, ListQuotasRequest
from .._core import wire
from .._core.client_core import ClientCore
from .._core.cluster_operations import (
    AddNodes,
    ClusterOperation,
    CordonNode,
    DecommissionNode,
    RecommissionNode,
    RemoveNode,
    SetHealAfter,
    SetHistory,
    SetMaintenance,
    SetReplicationFactor,
    UncordonNode,
)
from .._core.usage import QuotaUsage, Usage, count_request, quota_request, quotas_of
from ..results import (
    ClusterActivity,
    ClusterChange,
    ClusterStatus,
    ClusterTopology,
    Explanation,
    PurgePlan,
    PurgeProgress,
    result_of,
)
from . import timers
from .run import AsyncRun

if TYPE_CHECKING:
    from .backups import AsyncBackupCalls

PURGE_FAILURES_MAX = 30
PURGE_PAUSE_S = 1.0
"""A purge outlasts this many unanswered requests in a row, with this pause between them, as while a node restarts."""


class AsyncAdmin:
    """Inspects and manages a cluster's nodes, quotas, users, roles and tokens. Available as `client.admin`.

    It shares the client's connections, token and timeout.
    """

    def __init__(self, core: ClientCore, run: AsyncRun) -> None:
        self._core = core
        self._run = run

    @property
    def backups(self) -> "AsyncBackupCalls":
        """The low-level calls behind `ringhold backup`. They use the messages defined in backups.proto."""
        from .backups import AsyncBackupCalls

        return AsyncBackupCalls(self._core, self._run)

    async def topology(self, *, timeout: Duration | None = None) -> ClusterTopology:
        """Returns the nodes and each partition's replicas and leader, as known to the responding node."""
        return wire.topology_of(await self._run(self._core.bulk_read(TopologyRequest(), timeout)))

    async def status(self, *, timeout: Duration | None = None) -> ClusterStatus:
        """Returns the health and the load of the cluster and of every node."""
        return result_of(ClusterStatus, await self._run(self._core.bulk_read(StatusRequest(), timeout)))

    async def activity(self, *, limit: int = 20, timeout: Duration | None = None) -> ClusterActivity:
        """Returns each node's counters, and up to `limit` (at most 100) slow requests, hot keys and heavy callers."""
        request = ActivityRequest(limit=max(1, min(check_int("limit", limit), 100)))
        return await self._run(self._core.activity(request, timeout))

    async def change(
        self, *operations: ClusterOperation, dry_run: bool = False, timeout: Duration | None = None
    ) -> ClusterChange:
        """Atomically applies operations such as `CordonNode` to the cluster, and returns the planned replica moves.

        The call returns once the change is committed. Replicas move afterwards, and `status` reports their progress.
        With `dry_run`, nothing changes. Placing thousands of partitions takes seconds, so use a longer `timeout` for a
        large cluster.

        Raises InvalidRequest if an operation is invalid or names an unknown node, ChangeRefused if the cluster's
        current state does not allow the change, and InDoubt if there was no response. Operations are idempotent, so it
        is safe to retry after InDoubt.
        """
        return await self._run(self._core.change(operations, dry_run, timeout))

    async def plan(
        self,
        *,
        add: int = 0,
        remove: str | Iterable[str] = (),
        decommission: str | Iterable[str] = (),
        replication_factor: int | None = None,
        timeout: Duration | None = None,
    ) -> ClusterChange:
        """Returns what `change` would do, without changing the cluster.

        `add` is the number of nodes to add. `remove` and `decommission` take node names, and `remove` may include live
        nodes.
        """
        operations: list[ClusterOperation] = [AddNodes(add)] if check_int("add", add) else []
        operations += map(RemoveNode, node_names("remove", remove))
        operations += map(DecommissionNode, node_names("decommission", decommission))
        operations += [] if replication_factor is None else [SetReplicationFactor(replication_factor)]
        return await self._run(self._core.change(operations, True, timeout))

    async def decommission(self, node: str, *, timeout: Duration | None = None) -> ClusterChange:
        """Moves all replicas off a node, then removes it permanently.

        Raises ChangeRefused if fewer nodes than the replication factor would remain. See `change` for other errors.
        """
        return await self.change(DecommissionNode(node), timeout=timeout)

    async def recommission(self, node: str, *, timeout: Duration | None = None) -> ClusterChange:
        """Cancels a decommission that has not finished, or moves replicas back to a vacated node."""
        return await self.change(RecommissionNode(node), timeout=timeout)

    async def remove_node(self, node: str, *, timeout: Duration | None = None) -> ClusterChange:
        """Removes a dead node and rebuilds its replicas on other nodes. Raises ChangeRefused if the node is alive."""
        return await self.change(RemoveNode(node), timeout=timeout)

    async def cordon(self, node: str, *, timeout: Duration | None = None) -> ClusterChange:
        """Stops placing new replicas on a node. Its existing replicas stay."""
        return await self.change(CordonNode(node), timeout=timeout)

    async def uncordon(self, node: str, *, timeout: Duration | None = None) -> ClusterChange:
        """Allows new replicas on a cordoned node again."""
        return await self.change(UncordonNode(node), timeout=timeout)

    async def set_replication_factor(self, number: int, *, timeout: Duration | None = None) -> ClusterChange:
        """Sets the number of replicas per partition. A cluster with fewer nodes keeps one replica on each node."""
        return await self.change(SetReplicationFactor(number), timeout=timeout)

    async def set_heal_after(self, duration: Duration | None, *, timeout: Duration | None = None) -> ClusterChange:
        """Sets how long a node must be dead before its replicas are rebuilt elsewhere. None disables healing."""
        return await self.change(SetHealAfter(duration), timeout=timeout)

    async def set_history(
        self, *, duration: Duration | None = None, bytes_max: int | None = None, timeout: Duration | None = None
    ) -> ClusterChange:
        """Sets for how long a partition records changes after its last watcher, and how many bytes of them it keeps.

        A setting that is None stays as it is. See `SetHistory` for the limits.
        """
        return await self.change(SetHistory(duration=duration, bytes_max=bytes_max), timeout=timeout)

    async def set_maintenance(
        self, node: str | None = None, *, host: str | None = None, on: bool, timeout: Duration | None = None
    ) -> ClusterChange:
        """Turns maintenance mode on or off for a `node`, or for all nodes on a `host`.

        A node in maintenance keeps its replicas while it is down.
        """
        return await self.change(SetMaintenance(node, host=host, on=on), timeout=timeout)

    async def plan_purge(self, *, timeout: Duration | None = None) -> PurgePlan:
        """Returns what `purge` would do, and raises what it would raise at its start. Nothing changes."""
        plan = await self._run(self._core.bulk_read(BeginPurgeRequest(dry_run=True), timeout))
        return result_of(PurgePlan, plan, lagging_watchers=dict(plan.lagging_watchers))

    async def purge(
        self, *, on_progress: Callable[[PurgeProgress], object] | None = None, timeout: Duration | None = None
    ) -> PurgePlan:
        """Returns when no node has a file with a value that was deleted, overwritten or expired before the call.

        It drops the change history, and every node rewrites its files. That takes from seconds to hours, and `timeout`
        applies to each of its requests. `on_progress` is called about twice a second. Backups and standbys keep
        their copies.

        Raises Conflict (PURGE_BLOCKED) if a node is down, lacks disk space or keeps an old copy of its data. After any
        error, some values may remain, and it is safe to call it again.
        """
        if on_progress is not None and not callable(on_progress):
            raise wrong_type("on_progress", "a function of the progress", on_progress)
        plan = await self._run(self._core.bulk_read(BeginPurgeRequest(), timeout))
        token, failures = plan.token, 0
        while token:
            try:
                answer = await self._run(self._core.bulk_read(ContinuePurgeRequest(token=token), timeout))
            except InDoubt, Overloaded, Unavailable:
                if (failures := failures + 1) >= PURGE_FAILURES_MAX:
                    raise
                await timers.sleep(PURGE_PAUSE_S)
                continue
            token, failures = answer.token, 0
            if on_progress is not None:
                on_progress(result_of(PurgeProgress, answer))
        return result_of(PurgePlan, plan, lagging_watchers=dict(plan.lagging_watchers))

    async def explain(self, key: Text, *, timeout: Duration | None = None) -> Explanation:
        """Returns where `key` is stored and the size of its record. The key does not have to exist."""
        request = ExplainRequest(key=to_bytes("key", key))
        return wire.explanation_of(request.key, await self._run(self._core.bulk_read(request, timeout)))

    async def usage(
        self,
        prefix: Text = b"",
        *,
        depth: int = 2,
        limit: int | None = None,
        separators: Text = b"/:",
        partition: int | None = None,
        max_age: Duration = 0,
        timeout: Duration | None = None,
    ) -> Usage:
        """Returns a tree of record counts and sizes under `prefix`, covering the keys that the user may read.

        Keys are split at any byte in `separators`. The tree has `depth` levels and shows the `limit` largest children
        of each prefix (20 by default). `partition` restricts the count to one partition.

        The cluster reads all selected records, unless the node has a cached result newer than `max_age`. `timeout`
        restarts whenever the count makes progress. Raises Incomplete if a partition does not respond.
        """
        request = count_request(
            prefix, depth=depth, limit=limit, separators=separators, partition=partition, max_age=max_age
        )
        return await self._run(self._core.usage(request, timeout))

    async def set_quota(self, prefix: Text, bytes_max: int, *, timeout: Duration | None = None) -> None:
        """Limits the total size of the records and index entries under `prefix` to `bytes_max`.

        Once the quota is reached, writes that make a record larger raise QuotaExceeded. Enforcement can lag by a few
        seconds. See `change` for errors.
        """
        await self._run(self._core.repeatable_change(quota_request(prefix, bytes_max), timeout))

    async def remove_quota(self, prefix: Text, *, timeout: Duration | None = None) -> None:
        """Removes the quota of a prefix, if it has one."""
        request = ChangeQuotaRequest(prefix=to_bytes("prefix", prefix), remove=True)
        await self._run(self._core.repeatable_change(request, timeout))

    async def quotas(self, *, timeout: Duration | None = None) -> list[QuotaUsage]:
        """Returns the quota and usage of each prefix that the user may read or set a quota for."""
        return quotas_of(await self._run(self._core.bulk_read(ListQuotasRequest(), timeout)))

    async def list_access(self, *, timeout: Duration | None = None) -> AccessList:
        """Returns all users, roles and tokens. Only administrators may call it."""
        return access_list_of(await self._run(self._core.bulk_read(ListAccessRequest(), timeout)))

    async def change_access(
        self,
        *operations: AccessOperation,
        require_separator: bool = True,
        force: bool = False,
        timeout: Duration | None = None,
    ) -> AccessChange:
        """Atomically creates, replaces and deletes users, roles and tokens.

        The call returns once the nodes enforce the new rules. See `change` for errors.

        The first user must have the `admin` role. Create it on the machine of a node, as the node's Unix user or as
        root.

        Raises InvalidRequest if a role has a key prefix that ends in a letter or digit, because `tenant1` would also
        cover `tenant10`. To grant such a prefix, pass `require_separator=False`.

        Raises ChangeRefused if no administrator would have a valid token afterwards, unless you authenticate with a
        certificate or pass `force=True`.
        """
        request = change_access_request(operations)
        request.force = check_bool("force", force)
        if check_bool("require_separator", require_separator):
            check_separators(operations, worded(python="pass require_separator=False", command="add --no-separator"))
        return await self._run(self._core.change_access(request, timeout))

    async def create_user(self, name: str, *, roles: Iterable[str] = (), timeout: Duration | None = None) -> str:
        """Creates a user with a token, and returns the token. An existing user gets the new roles and another token."""
        token = new_token()
        operations = user_operation(name, roles), token_operation(token, name, None, "")
        await self.change_access(*operations, timeout=timeout)
        return token

    async def create_token(
        self,
        user: str,
        *,
        expires_in_s: float | None = None,
        description: str = "",
        timeout: Duration | None = None,
    ) -> str:
        """Creates and returns a token for `user`. Nodes store only its hash, so it cannot be shown again."""
        token = new_token()
        await self.change_access(token_operation(token, user, expires_in_s, description), timeout=timeout)
        return token


def node_names(argument: str, names: str | Iterable[str]) -> Iterable[str]:
    if not isinstance(names, Iterable):
        raise wrong_type(argument, "the name of a node, or a list of them", names)
    return (names,) if isinstance(names, str) else names
