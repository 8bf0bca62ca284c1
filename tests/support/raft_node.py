"""A simulated node for raft_group.py, and the connection between two of them."""

from dataclasses import dataclass, field

from support.raft_disk import Disk

from ringhold.node.cluster.replication.heartbeats import Heartbeats
from ringhold.node.state.raft.replica import Replica
from ringhold.node.state.raft.support import Support


@dataclass(eq=False)
class Node:
    """Its clock, its disk, and the replica that runs on it."""

    node_id: str
    rate: float = 1.0
    offset: float = 0.0
    generation: int = 0
    incarnation: int = 0
    is_up: bool = False
    paused_until: float = 0.0
    sync_s: float = 0.001
    disk: Disk | None = None
    destroyed_replica_id: int = -1
    """The highest id of the replicas that this node has lost or destroyed."""
    has_work: bool = False
    """Whether the replica has something to write or to apply."""
    is_write_scheduled: bool = False
    is_syncing: bool = False
    is_installing: bool = False
    fetches: int = 0
    """Snapshots that were requested and are not installed yet."""
    _support: Support | None = None
    _heartbeats: Heartbeats | None = None
    _replica: Replica[int] | None = None

    @property
    def support(self) -> Support:
        assert self._support is not None
        return self._support

    @property
    def heartbeats(self) -> Heartbeats:
        assert self._heartbeats is not None
        return self._heartbeats

    @property
    def running_replica(self) -> Replica[int] | None:
        """None if the node has no replica."""
        return self._replica

    @property
    def replica(self) -> Replica[int]:
        assert self._replica is not None, f"{self.node_id} has no replica"
        return self._replica

    def clock(self, time: float) -> float:
        return self.offset + self.rate * time

    def time(self, clock: float) -> float:
        return (clock - self.offset) / self.rate

    def start(self) -> None:
        self.generation += 1
        self.incarnation += 1
        self.is_up = True
        self.has_work = self.is_write_scheduled = self.is_syncing = self.is_installing = False
        self.fetches = 0
        self._support = Support(self.generation)
        self._heartbeats = Heartbeats(self._support, lambda: [] if self._replica is None else [self._replica])

    def open(self, replica: Replica[int]) -> None:
        self._replica = replica

    def close(self) -> None:
        self._replica = None


@dataclass
class Link:
    """The connection between two nodes. Each side notices later that a session has begun or ended."""

    session: int = 0
    is_connected: bool = False
    is_blocked: bool = False
    is_open: dict[str, bool] = field(default_factory=dict)
    unnoticed_changes: dict[str, int] = field(default_factory=dict)
    """By node: how many beginnings and ends of sessions it has not noticed yet."""
    last_arrival: dict[str, float] = field(default_factory=dict)
    """By receiver: messages arrive in order, so the next one can't arrive earlier."""
