"""Queues of messages to peers. While one frame is being sent, the next one fills.

A message costs less in a frame with others than in one of its own (docs/internals/network.md).
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Frame, RaftFrame

from ...base.runtime.supervisor import Supervisor
from .transport import Session, SessionEnded


class SendQueue[FrameKind: (Frame, RaftFrame)](ABC):
    """The messages that wait to be sent in one session."""

    def __init__(self, session: Session[FrameKind]) -> None:
        self.session: Session[FrameKind] = session
        self.is_closing = False
        """Whether the session is being closed because the peer is too slow. The queue then accepts no messages."""
        self._has_messages = asyncio.Event()
        self._is_flushed = asyncio.Event()
        self._is_flushed.set()

    @property
    def is_flushed(self) -> bool:
        """Whether no message waits, and no frame is being sent."""
        return self._is_flushed.is_set()

    @abstractmethod
    def unsent(self) -> int:
        """The number of messages in the queue."""

    @abstractmethod
    def take_frame(self) -> FrameKind:
        """Remove the first messages, at least one, and return them as a frame."""

    def notify(self) -> None:
        """Wake the sender. To be called after a message was added."""
        self._is_flushed.clear()
        self._has_messages.set()

    async def wait_for_messages(self) -> None:
        await self._has_messages.wait()

    async def send_frame(self) -> None:
        """Send the first messages as one frame. Raises SessionEnded."""
        frame = self.take_frame()
        if not self.unsent():
            self._has_messages.clear()
        await self.session.send(frame)
        if not self.unsent():
            self._is_flushed.set()

    async def wait_until_flushed(self) -> None:
        """Return when the queue is empty, or its session has ended."""
        await self._is_flushed.wait()

    def close(self) -> None:
        """Release the callers of `wait_until_flushed`, because nothing will be sent any longer."""
        self._is_flushed.set()


class SendQueues[QueueKind: "SendQueue[Frame] | SendQueue[RaftFrame]"]:
    """The send queues of one kind, one for each peer with a session.

    `on_session_ended` is called with a queue whose session has ended when a frame is sent, or is replaced by a new one.
    """

    def __init__(self, *, name: str, supervisor: Supervisor, on_session_ended: Callable[[QueueKind], None]) -> None:
        self._name = name
        self._supervisor = supervisor
        self._on_session_ended = on_session_ended
        self._queues: dict[str, QueueKind] = {}
        self._senders: dict[str, asyncio.Task[None]] = {}
        self.slow_peers_disconnected = 0
        self.frames_sent = 0

    def all(self) -> list[QueueKind]:
        return list(self._queues.values())

    def get_open(self, peer_id: str) -> QueueKind | None:
        """The queue for a peer, if it accepts messages."""
        queue = self._queues.get(peer_id)
        return None if queue is None or queue.is_closing else queue

    def of_session(self, session: Session[Frame] | Session[RaftFrame]) -> QueueKind | None:
        """The queue of this session; None if a newer session has replaced it."""
        queue = self._queues.get(session.peer_id)
        return queue if queue is not None and queue.session is session else None

    def add(self, queue: QueueKind) -> None:
        """Start to send what is put into the queue. An earlier session with the same peer is closed."""
        peer_id = queue.session.peer_id
        earlier = self._queues.get(peer_id)
        if earlier is not None:
            earlier.session.close()
            self._on_session_ended(earlier)
        self._queues[peer_id] = queue
        self._senders[peer_id] = self._supervisor.spawn(f"{self._name} to {peer_id}", self._send(queue))

    def remove(self, queue: QueueKind) -> None:
        peer_id = queue.session.peer_id
        del self._queues[peer_id]
        self._senders.pop(peer_id).cancel()

    def disconnect_slow_peer(self, queue: QueueKind) -> None:
        """Close the session. The transport then reports its end as for any other session."""
        if not queue.is_closing:
            queue.is_closing = True
            self.slow_peers_disconnected += 1
            queue.session.close()

    async def wait_until_flushed(self) -> None:
        """Return when all queues are empty, or their sessions have ended."""
        for queue in self.all():
            await queue.wait_until_flushed()

    async def _send(self, queue: QueueKind) -> None:
        try:
            while True:
                await queue.wait_for_messages()
                await queue.send_frame()
                self.frames_sent += 1
        except SessionEnded:
            self._on_session_ended(queue)
        finally:
            queue.close()


@dataclass(slots=True)
class FrameBudget:
    """How many messages and bytes a frame can still take."""

    messages: int
    size: int

    def fit(self, sizes: Iterable[int]) -> int:
        """The number of the next messages that fit. They are subtracted from the budget.

        A message fits if any bytes are left, so that a message larger than a whole frame can be sent.
        """
        count = 0
        for size in sizes:
            if self.messages <= 0 or self.size <= 0:
                break
            self.messages -= 1
            self.size -= size
            count += 1
        return count
