"""A cluster of real nodes on this machine, which a test starts, disturbs and empties."""

import os
import shutil
import tempfile
import weakref
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

from ..api.errors import AccessDenied
from ..core.host.interpreter import NEEDS_POSIX
from ..core.host.system import IS_POSIX
from ..node.local.children import (
    ChildNode,
    LocalNode,
    local_nodes,
    reserved_port,
    serve_command,
    wait_for_start,
)
from ..node.state.datadir.cluster_secret import SECRET_FILE, create_cluster_secret
from ..ring.topology import HEAL_AFTER_S_DEFAULT

if TYPE_CHECKING:
    import socket

    from ..api.client import AsyncClient, Client, DeclaredIndex

NODES_MAX = 9
PARTITIONS = 4
"""More than one, so that keys are spread as in production. Few, because a start and a reset visit each."""
OWN_SETTINGS = ("name", "data_dir", "grpc", "http", "seeds", "bootstrap_expect", "cluster_secret_file")


class NodeNotReady(RuntimeError):
    """A node of a `LocalCluster` exited or did not become ready in time. The message ends with the node's log."""


class LocalCluster:
    """A temporary cluster of child processes on free ports. A `with` block starts and stops it.

    Create it with `LocalCluster(nodes, settings=…, parent_dir=…)`:

    * `nodes`: the number of nodes, from 1 to 9.
    * `settings`: node settings from docs/reference/configuration.md, such as `{"limits.value_bytes_max": 100}`. The
      cluster has 4 partitions by default.
    * `parent_dir`: where to create the directory for data and logs. The default is the system's temporary directory.

    The nodes ignore this process's `RINGHOLD_` environment variables, and stop when it exits, even after `kill -9`.
    """

    def __init__(
        self,
        nodes: int = 1,
        *,
        settings: Mapping[str, str | float | bool] | None = None,
        parent_dir: str | os.PathLike[str] | None = None,
    ) -> None:
        if not isinstance(nodes, int) or not 1 <= nodes <= NODES_MAX:
            raise ValueError(f"a local cluster has 1 to {NODES_MAX} nodes, not {nodes!r}")
        if taken := [name for name in settings or {} if name in OWN_SETTINGS or name.startswith("tls_")]:
            raise ValueError(f"a local cluster has no TLS, and chooses its own names, addresses and files: {taken}")
        self._size = nodes
        self._settings = {"partitions": PARTITIONS, "replication_factor": min(nodes, 3), **(settings or {})}
        self._parent_dir = parent_dir
        self._nodes: list[LocalNode] = []
        self._processes: dict[str, ChildNode] = {}
        self._reservations: list[socket.socket] = []
        self._directory: Path | None = None
        self._kept_indexes: Sequence[DeclaredIndex] = ()
        self._replacements = 0  # how often `reset` has replaced the cluster; the pytest plugin reads it
        if IS_POSIX:
            disown = weakref.WeakMethod(self._disown)
            os.register_at_fork(after_in_child=lambda: (method := disown()) and method())

    def __repr__(self) -> str:
        return f"<LocalCluster of {', '.join(node.grpc for node in self._nodes) or 'no running nodes'}>"

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    @property
    def names(self) -> list[str]:
        """The names of the nodes: node-1, node-2 and so on."""
        return [node.name for node in self._started_nodes()]

    @property
    def endpoints(self) -> list[str]:
        """The gRPC addresses of the nodes, for clients. A node keeps its addresses when it restarts."""
        return [node.grpc for node in self._started_nodes()]

    @property
    def http_endpoints(self) -> list[str]:
        """The HTTP addresses of the nodes, which serve the REST API, the console and metrics."""
        return [node.http for node in self._started_nodes()]

    def client(self, **options: Any) -> "Client":
        """Returns a new client for this cluster, which you must close. `options` are passed to `Client`."""
        from ..api.client import Client

        return Client(self.endpoints, **options)

    def async_client(self, **options: Any) -> "AsyncClient":
        """Like `client`, for asyncio."""
        from ..api.client import AsyncClient

        return AsyncClient(self.endpoints, **options)

    def start(self) -> None:
        """Starts an empty cluster and waits until all nodes are ready.

        On failure, cleans up and raises NodeNotReady.
        """
        if not IS_POSIX:
            raise NodeNotReady(NEEDS_POSIX)
        if self._nodes:
            raise ValueError("the cluster has been started already")
        with ExitStack() as on_failure:
            on_failure.callback(self.stop)
            self._directory = Path(tempfile.mkdtemp(prefix="ringhold-", dir=self._parent_dir)).absolute()
            create_cluster_secret(self._directory / SECRET_FILE)
            self._reservations.extend(reserved_port() for _ in range(2 * self._size))
            self._nodes = local_nodes(self._directory, [each.getsockname()[1] for each in self._reservations])
            self._run(self._nodes)
            on_failure.pop_all()

    def stop(self) -> None:
        """Stops all nodes, and deletes their data and logs."""
        for name in list(self._processes):
            self.kill(name)
        while self._reservations:
            self._reservations.pop().close()
        directory, self._directory, self._nodes = self._directory, None, []
        if directory is not None:
            shutil.rmtree(directory)

    def kill(self, name: str) -> None:
        """Kills a node as `kill -9` does, if it is running. Its data is kept."""
        if (process := self._processes.pop(self._node(name).name, None)) is not None:
            process.kill()

    def restart(self, *names: str) -> None:
        """Restarts the named nodes, or all nodes, with their data and addresses, and waits until they are ready.

        Running nodes are killed first. A node becomes ready only when a majority is running, so name enough nodes to
        form one. Raises NodeNotReady on failure.
        """
        nodes = [self._node(name) for name in dict.fromkeys(names or self.names)]
        for node in nodes:
            self.kill(node.name)
        self._run(nodes)

    def reset(self, *, keep_indexes: "bool | Sequence[DeclaredIndex]" = False) -> None:
        """Restarts any stopped nodes, and deletes all records, quotas and declared indexes.

        Pass `keep_indexes=True` to keep the indexes, or an earlier result of `list_indexes` to end up with exactly
        those indexes.

        The cluster is replaced with a new one at the same addresses if it has users or roles, was frozen or a standby,
        or had its membership or replication factor changed. You then need new clients.
        """
        if keep_indexes is not True:
            self._kept_indexes = keep_indexes or ()
        ended = [
            name for name in self.names if name not in self._processes or self._processes[name].exit_code is not None
        ]
        is_reusable = False
        # A node that was removed from its cluster does not start. Then the indexes of the last reset are kept.
        with suppress(AccessDenied, NodeNotReady):
            if ended:
                self.restart(*ended)
            with self.client() as client:
                if keep_indexes is True:
                    self._kept_indexes = client.list_indexes()
                is_reusable = self._is_as_started(client)
        if not is_reusable:
            self._replacements += 1
            for node in self._nodes:
                self.kill(node.name)
                shutil.rmtree(node.data_dir)
            self._run(self._nodes)
            if not self._kept_indexes:  # with `first_users_dir`, the new cluster refuses calls without a token
                return
        with self.client() as client:
            for quota in client.admin.quotas():
                client.admin.remove_quota(quota.prefix)
            client.delete_range(whole_cluster=True)
            declare_only(client, [index for index in self._kept_indexes if index.state != "DROPPING"])

    def log(self, name: str) -> str:
        """Returns a node's complete log, across restarts."""
        return log_file(self._node(name)).read_text(errors="replace")

    def _started_nodes(self) -> list[LocalNode]:
        if not self._nodes:
            raise ValueError("the cluster is not running: use it in a `with` block, or call `start`")
        return self._nodes

    def _node(self, name: str) -> LocalNode:
        if name not in self.names:
            raise ValueError(f"the cluster has no node {name!r}, only {', '.join(self.names)}")
        return self._nodes[self.names.index(name)]

    def _is_as_started(self, client: "Client") -> bool:
        if "first_users_dir" in self._settings:  # its users may appear at any moment
            return False
        access, topology = client.admin.list_access(), client.admin.topology()
        if client.admin.backups.mode().step:  # it has been frozen or a standby
            return False
        serving = sorted(node.name for node in topology.nodes if node.state == "NORMAL" and not node.cordoned)
        has_its_factor = topology.replication_factor == int(self._settings["replication_factor"])
        healing = client.admin.status().healing
        is_marked = any(node.vacated or node.in_maintenance for node in topology.nodes)
        heals = healing is not None and healing.after_s == HEAL_AFTER_S_DEFAULT and not is_marked
        return serving == self.names and has_its_factor and heals and not access.users and not access.roles

    def _run(self, nodes: Sequence[LocalNode]) -> None:
        for node in nodes:
            node.data_dir.mkdir(exist_ok=True)
            command = serve_command(node, self._nodes, node.data_dir.with_name(SECRET_FILE))
            self._processes[node.name] = ChildNode(
                node=node, command=command, settings=self._settings, log_file=log_file(node)
            )
        if failure := wait_for_start([self._processes[node.name] for node in nodes]):
            raise NodeNotReady(failure)

    def _disown(self) -> None:
        """Lets a forked child forget the nodes, so that it does not delete their data when it ends."""
        self._processes.clear()
        self._directory = None


def declare_only(client: "Client", wanted: "Sequence[DeclaredIndex]") -> None:
    """Leaves exactly these indexes, all of them ready."""
    missing = [definition_of(index) for index in wanted]
    for index in client.list_indexes(include_dropped=True):
        if index.state == "READY" and definition_of(index) in missing:
            missing.remove(definition_of(index))
        else:
            client.drop_index(index.name, wait=True)
    for definition in missing:
        client.create_index(**definition)


def definition_of(index: "DeclaredIndex") -> dict[str, Any]:
    """The arguments of `create_index`."""
    return {name: getattr(index, name) for name in ("name", "prefix", "fields", "unique", "filter", "rules")}


def log_file(node: LocalNode) -> Path:
    return node.data_dir.with_suffix(".log")
