"""The simulated network: delays, losses and partitions between machines."""

import asyncio
import random
from collections.abc import Callable
from contextvars import copy_context
from dataclasses import dataclass
from enum import Enum
from typing import Any, TypeAlias

from .loop import Process
from .trace import Trace

KEEPALIVE_S = (3.0, 8.0)
"""After this time without traffic, a connection is closed by its keepalive."""


class Channel(Enum):
    """Kinds of traffic between two machines. Each kind has its own connections and can be blocked separately."""

    REQUESTS = "requests"
    """Frames with requests and replies, and snapshots."""
    RAFT = "raft"
    HEARTBEATS = "heartbeats"
    CALLS = "calls"
    """Gossip and calls of clients."""


BlockListener: TypeAlias = Callable[[str, str, Channel, bool], None]


@dataclass(slots=True)
class NetworkConditions:
    """Delays are in seconds, probabilities are per message."""

    delay_s_min: float = 0.0002
    delay_s_max: float = 0.004
    slow_chance: float = 0.0
    slow_s_max: float = 0.5
    chunk_s: float = 0.0
    """How long each chunk of a snapshot occupies its connection."""
    frame_loss: float = 0.0
    """A lost frame also closes its session."""
    heartbeat_loss: float = 0.0
    heartbeat_duplication: float = 0.0
    gossip_loss: float = 0.0
    gossip_duplication: float = 0.0
    call_loss: float = 0.0
    """Of a client's call, for each direction."""


class Network:
    """Carries messages between named machines. Each direction and each channel can be blocked separately."""

    def __init__(self, loop: asyncio.AbstractEventLoop, rng: random.Random, trace: Trace) -> None:
        self.rng = rng
        self.trace = trace
        self.conditions = NetworkConditions()
        self.bytes_per_s: dict[str, float] = {}
        """The machines whose frames and snapshots have a limited bandwidth in each direction (bandwidth.py)."""
        self.busy_until: dict[tuple[str, str], float] = {}
        self.bytes_carried = 0
        self.suspensions = 0
        self.retries_without_anchor = 0
        """How often all machines have been suspended, and the retries in progress that delay it (retry_window.py)."""
        self._loop = loop
        self._blocked: dict[tuple[str, str, Channel], None] = {}
        self._context = copy_context()
        self._listeners: list[BlockListener] = []

    @property
    def now(self) -> float:
        return self._loop.time()

    def delay_s(self) -> float:
        conditions = self.conditions
        if conditions.slow_chance and self.rng.random() < conditions.slow_chance:
            return self.rng.uniform(conditions.delay_s_max, conditions.slow_s_max)
        return self.rng.uniform(conditions.delay_s_min, conditions.delay_s_max)

    def chance(self, probability: float) -> bool:
        return probability > 0 and self.rng.random() < probability

    def at(self, when: float, action: Callable[..., object], *arguments: Any) -> asyncio.TimerHandle:
        """Call `action` at that time, outside of any process: the message arrives even if its sender has exited."""
        return self._loop.call_at(when, action, *arguments, context=self._context)

    def after(self, seconds: float, action: Callable[..., object], *arguments: Any) -> asyncio.TimerHandle:
        return self.at(self.now + seconds, action, *arguments)

    def run_in(self, process: Process, action: Callable[..., object], *arguments: Any) -> None:
        """Schedule `action` in a process. It never runs if the process has exited."""
        self._loop.call_soon(action, *arguments, context=process.context.copy())

    def is_blocked(self, source: str, target: str, channel: Channel) -> bool:
        return (source, target, channel) in self._blocked

    def on_blocked(self, listener: BlockListener) -> None:
        """Call `listener(source, target, channel, is_blocked)` whenever a channel is blocked or unblocked."""
        self._listeners.append(listener)

    def block(self, source: str, target: str, *channels: Channel) -> None:
        """Block messages from `source` to `target`, on all channels if none is given."""
        for channel in channels or Channel:
            if not self.is_blocked(source, target, channel):
                self._blocked[source, target, channel] = None
                self._notify(source, target, channel, True)

    def heal(self, source: str, target: str, *channels: Channel) -> None:
        for channel in channels or Channel:
            if self.is_blocked(source, target, channel):
                del self._blocked[source, target, channel]
                self._notify(source, target, channel, False)

    def heal_all(self) -> None:
        for source, target, channel in list(self._blocked):
            self.heal(source, target, channel)

    def _notify(self, source: str, target: str, channel: Channel, blocked: bool) -> None:
        for listener in self._listeners:
            listener(source, target, channel, blocked)
