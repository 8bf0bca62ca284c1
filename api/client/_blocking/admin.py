# Written by `make client` from _async/admin.py: change that module instead.
"""The administration of a cluster, which is `client.admin`."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from ....ring.access import AccessOperation
from ..._internal.arguments import Duration, Text, check_int, to_bytes, wrong_type
from ...proto.ringhold.v1.auth_pb2 import ListAccessRequest
from ...proto.ringhold.v1.cluster_pb2 import ActivityRequest, ExplainRequest, StatusRequest, TopologyRequest
from ...proto.ringhold.v1.usage_pb2 import ChangeQuotaRequest, ListQuotasRequest
from .._core import wire
from .._core.access import (
    AccessChange,
    AccessList,
    access_list_of,
    change_access_request,
    new_token,
    token_operation,
    user_operation,
)
from .._core.client_core import ClientCore
from .._core.cluster_operations import (
    AddNodes,
    ClusterOperation,
    CordonNode,
    DecommissionNode,
    RecommissionNode,
    RemoveNode,
    SetHealAfter,
    SetMaintenance,
    SetReplicationFactor,
    UncordonNode,
)
from .._core.usage import QuotaUsage, Usage, count_request, quota_request, quotas_of
from ..results import ClusterActivity, ClusterChange, ClusterStatus, ClusterTopology, Explanation
from .run import Run

if TYPE_CHECKING:
    from .backups import BackupCalls


class Admin:
    """Shows and changes the nodes of a cluster, and its users, roles and tokens. Programs get it as `client.admin`.

    It uses the connections, the token and the timeout of its client.
    """

    def __init__(self, core: ClientCore, run: Run) -> None:
        self._core = core
        self._run = run

    @property
    def backups(self) -> "BackupCalls":
        """The calls on which `ringhold backup` is built. They have the messages of backups.proto."""
        from .backups import BackupCalls

        return BackupCalls(self._core, self._run)

    def topology(self, *, timeout: Duration | None = None) -> ClusterTopology:
        """Returns the nodes, and the replicas and the leader of each partition, as one of the nodes knows them."""
        return wire.topology_of(self._run(self._core.bulk_read(TopologyRequest(), timeout)))

    def status(self, *, timeout: Duration | None = None) -> ClusterStatus:
        """Returns the health and the load of the cluster and of every node."""
        return wire.result_of(ClusterStatus, self._run(self._core.bulk_read(StatusRequest(), timeout)))

    def activity(self, *, limit: int = 20, timeout: Duration | None = None) -> ClusterActivity:
        """Returns the counts of each node, and up to `limit` slow requests, hot keys and heavy callers, at most 100."""
        request = ActivityRequest(limit=max(1, min(check_int("limit", limit), 100)))
        return self._run(self._core.activity(request, timeout))

    def change(
        self, *operations: ClusterOperation, dry_run: bool = False, timeout: Duration | None = None
    ) -> ClusterChange:
        """Applies all of the operations to the cluster, or none of them. Returns the replicas that will move.

        The call returns when the change is committed. Replicas move after that; `status` reports the progress. With
        `dry_run` the cluster is not changed. Operations are idempotent. Raises InvalidRequest if an operation is
        invalid or names an unknown node, ChangeRefused if the cluster does not allow the change in its present state,
        and InDoubt if there was no answer: then the call can be repeated safely.
        """
        return self._run(self._core.change(operations, dry_run, timeout))

    def plan(
        self,
        *,
        add: int = 0,
        remove: str | Iterable[str] = (),
        decommission: str | Iterable[str] = (),
        replication_factor: int | None = None,
        timeout: Duration | None = None,
    ) -> ClusterChange:
        """Returns what `change` would do, without changing the cluster.

        `add` is a number of new nodes. `remove` and `decommission` are names of nodes; `remove` may name live ones.
        """
        operations: list[ClusterOperation] = [AddNodes(add)] if check_int("add", add) else []
        operations += map(RemoveNode, node_names("remove", remove))
        operations += map(DecommissionNode, node_names("decommission", decommission))
        operations += [] if replication_factor is None else [SetReplicationFactor(replication_factor)]
        return self._run(self._core.change(operations, True, timeout))

    def decommission(self, node: str, *, timeout: Duration | None = None) -> ClusterChange:
        """Moves all replicas off a node, then removes it permanently. See `change` for errors."""
        return self.change(DecommissionNode(node), timeout=timeout)

    def recommission(self, node: str, *, timeout: Duration | None = None) -> ClusterChange:
        """Cancels the decommissioning of a node that is not removed yet, or gives a vacated one its share back."""
        return self.change(RecommissionNode(node), timeout=timeout)

    def remove_node(self, node: str, *, timeout: Duration | None = None) -> ClusterChange:
        """Removes a dead node and rebuilds its replicas on other nodes. Raises ChangeRefused if the node is alive."""
        return self.change(RemoveNode(node), timeout=timeout)

    def cordon(self, node: str, *, timeout: Duration | None = None) -> ClusterChange:
        """Stops placing new replicas on a node. It keeps the ones that it has."""
        return self.change(CordonNode(node), timeout=timeout)

    def uncordon(self, node: str, *, timeout: Duration | None = None) -> ClusterChange:
        """Allows new replicas on a cordoned node again."""
        return self.change(UncordonNode(node), timeout=timeout)

    def set_replication_factor(self, number: int, *, timeout: Duration | None = None) -> ClusterChange:
        """Sets the number of replicas of each partition. With fewer nodes there is one replica per node."""
        return self.change(SetReplicationFactor(number), timeout=timeout)

    def set_heal_after(self, duration: Duration | None, *, timeout: Duration | None = None) -> ClusterChange:
        """Sets how long a node must be dead before its replicas are rebuilt on others. None turns that off."""
        return self.change(SetHealAfter(duration), timeout=timeout)

    def set_maintenance(
        self, node: str | None = None, *, host: str | None = None, on: bool, timeout: Duration | None = None
    ) -> ClusterChange:
        """Begins or ends the maintenance of a node, or of all nodes of a host. They keep their replicas while dead."""
        return self.change(SetMaintenance(node, host=host, on=on), timeout=timeout)

    def explain(self, key: Text, *, timeout: Duration | None = None) -> Explanation:
        """Returns where `key` is stored and the size of its record. Succeeds if the key does not exist."""
        request = ExplainRequest(key=to_bytes("key", key))
        return wire.explanation_of(request.key, self._run(self._core.bulk_read(request, timeout)))

    def usage(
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
        """Returns records, bytes and index bytes under `prefix` as a tree, for the keys that the user may read.

        Each byte of `separators` ends a prefix. The tree has `depth` levels, and the `limit` largest children of each
        prefix, by default 20. The cluster reads all these records, unless the node has a count that is younger than
        `max_age`. `timeout` holds for each stretch without progress. Raises Incomplete if a partition does not answer.
        """
        request = count_request(
            prefix, depth=depth, limit=limit, separators=separators, partition=partition, max_age=max_age
        )
        return self._run(self._core.usage(request, timeout))

    def set_quota(self, prefix: Text, bytes_max: int, *, timeout: Duration | None = None) -> None:
        """Limits the bytes and index bytes under a prefix. Then writes that make a record larger raise QuotaExceeded.

        It may take effect some seconds late. See `change` for errors.
        """
        self._run(self._core.repeatable_change(quota_request(prefix, bytes_max), timeout))

    def remove_quota(self, prefix: Text, *, timeout: Duration | None = None) -> None:
        """Removes the quota of a prefix, if it has one."""
        request = ChangeQuotaRequest(prefix=to_bytes("prefix", prefix), remove=True)
        self._run(self._core.repeatable_change(request, timeout))

    def quotas(self, *, timeout: Duration | None = None) -> list[QuotaUsage]:
        """Returns the quotas of the prefixes that the user may read or limit, and how much of each is used."""
        return quotas_of(self._run(self._core.bulk_read(ListQuotasRequest(), timeout)))

    def list_access(self, *, timeout: Duration | None = None) -> AccessList:
        """Returns all users, roles and tokens. Only administrators may call it."""
        return access_list_of(self._run(self._core.bulk_read(ListAccessRequest(), timeout)))

    def change_access(self, *operations: AccessOperation, timeout: Duration | None = None) -> AccessChange:
        """Creates, replaces and deletes users, roles and tokens: all of the operations or none of them.

        See `change` for errors. The call returns when the nodes use the new rules. As long as there are no users,
        everybody may do everything. The first user must have the role `admin`, and must be created on the machine of a
        node.
        """
        return self._run(self._core.change_access(change_access_request(operations), timeout))

    def create_user(self, name: str, *, roles: Iterable[str] = (), timeout: Duration | None = None) -> str:
        """Creates a user with a token, and returns the token. An existing user gets the new roles and another token."""
        token = new_token()
        operations = user_operation(name, roles), token_operation(token, name, None, "")
        self.change_access(*operations, timeout=timeout)
        return token

    def create_token(
        self,
        user: str,
        *,
        expires_in_s: float | None = None,
        description: str = "",
        timeout: Duration | None = None,
    ) -> str:
        """Creates a token of a user and returns it. Nodes know only its hash, so it can't be shown again."""
        token = new_token()
        self.change_access(token_operation(token, user, expires_in_s, description), timeout=timeout)
        return token


def node_names(argument: str, names: str | Iterable[str]) -> Iterable[str]:
    if not isinstance(names, Iterable):
        raise wrong_type(argument, "the name of a node, or a list of them", names)
    return (names,) if isinstance(names, str) else names
