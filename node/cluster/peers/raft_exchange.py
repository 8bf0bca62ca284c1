"""Raft messages to and from peers: the messages of all groups share frames, in the order in which they were posted.

They have a connection of their own, because they are the most frequent messages between nodes, and their cost is part
of every write (docs/internals/reasons.md).
"""

from collections import defaultdict, deque
from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Protocol

import msgspec

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, RaftFrame, RaftMessage

from ...base.runtime.supervisor import Supervisor
from .links import Carrier, FrameNumbers, Links
from .send_queues import FrameBudget, SendQueue, SendQueues
from .transport import Session


class RaftReceiver(Protocol):
    """Receives the Raft messages and heartbeats of peers.

    Sessions with one peer do not overlap, and messages arrive only within a session. Heartbeats are independent of
    sessions. Sending calls `last_received_heartbeat`, and nothing else of this interface.
    """

    def session_began(self, peer_id: str) -> None:
        """Messages posted from now on arrive in order and without gaps, until the session ends."""

    def session_ended(self, peer_id: str) -> None:
        """The last messages that were posted may have been lost. No more messages of this session arrive."""

    def receive(self, peer_id: str, messages: Sequence[RaftMessage], last_received_heartbeat: int) -> None:
        """Receive the messages of one frame, in order.

        `last_received_heartbeat` is the number of the newest heartbeat of this node that the peer had received when it
        posted the first message; 0 if none.
        """

    def receive_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        """Heartbeats may be lost, repeated, or arrive out of order."""

    def last_received_heartbeat(self, peer_id: str) -> int:
        """The number of the newest heartbeat from the peer; 0 if none."""


class HeartbeatTransport(Protocol):
    """The part of `Transport` that sends heartbeats."""

    def send_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        """Send a heartbeat, unless there is no connection. See `Transport`."""


class HeartbeatRider(Protocol):
    """Another part of the node that uses fields of the heartbeats."""

    def complete_heartbeat(self, heartbeat: Heartbeat) -> None:
        """Add its fields to a heartbeat that is about to be sent."""

    def receive_heartbeat(self, peer_id: str, heartbeat: Heartbeat, /) -> None:
        """Read its fields from a heartbeat, before the groups get it and so before it can give them a lease."""


@dataclass(frozen=True, slots=True)
class RaftExchangeConfig:
    """Limits of frames and queues.

    frame_bytes_max: a higher value makes fewer, larger frames, which delay the messages behind them.
    frame_messages_max: a higher value makes the receiver's callback for each frame longer.
    unsent_bytes_max: messages that one peer has not accepted. Beyond it the session is closed, and Raft continues in
        the next one. A higher value costs memory when a peer hangs.
    """

    frame_bytes_max: int = 1024 * 1024
    frame_messages_max: int = 256
    unsent_bytes_max: int = 32 * 1024 * 1024


class QueuedMessage(msgspec.Struct, frozen=True):
    """An unsent message. `last_received_heartbeat` has the value from when the message was posted."""

    message: RaftMessage
    size: int
    last_received_heartbeat: int


class RaftQueue(SendQueue[RaftFrame]):
    """The unsent messages of a session. They wait for no others: a group commit posts those of all groups at once."""

    def __init__(self, *, session: Session[RaftFrame], numbers: FrameNumbers, config: RaftExchangeConfig) -> None:
        super().__init__(session)
        self.numbers = numbers
        self._config = config
        self._messages: deque[QueuedMessage] = deque()
        self.unsent_bytes = 0

    def unsent(self) -> int:
        return len(self._messages)

    def put(self, queued: QueuedMessage) -> None:
        self._messages.append(queued)
        self.unsent_bytes += queued.size
        self.notify()

    def take_frame(self) -> RaftFrame:
        budget = FrameBudget(self._config.frame_messages_max, self._config.frame_bytes_max)
        taken = [self._messages.popleft() for _ in range(budget.fit(queued.size for queued in self._messages))]
        self.unsent_bytes -= sum(queued.size for queued in taken)
        return self._frame_of([queued.message for queued in taken], taken[0].last_received_heartbeat)

    def try_send(self, messages: Sequence[RaftMessage], last_received_heartbeat: int) -> bool:
        """Send the messages as one frame, without the sender's task. False if they must wait in the queue."""
        if not self.is_flushed or len(messages) > self._config.frame_messages_max or not self.session.is_writable:
            return False
        frame = self._frame_of(messages, last_received_heartbeat)
        if frame.ByteSize() > self._config.frame_bytes_max:
            self.numbers.sent -= 1  # take back the number of the frame that is not sent
            return False
        self.session.send_now(frame)
        return True

    def _frame_of(self, messages: Sequence[RaftMessage], last_received_heartbeat: int) -> RaftFrame:
        self.numbers.sent += 1
        return RaftFrame(messages=messages, last_received_heartbeat=last_received_heartbeat, number=self.numbers.sent)


class RaftExchange:
    """Sends the Raft messages of this node's groups, and passes those of peers to them."""

    def __init__(
        self,
        *,
        heartbeat_transport: HeartbeatTransport,
        links: Links,
        supervisor: Supervisor,
        config: RaftExchangeConfig | None = None,
    ) -> None:
        self._heartbeat_transport = heartbeat_transport
        self._links = links
        self._started_receiver: RaftReceiver | None = None
        self._riders: Sequence[HeartbeatRider] = ()
        self._config = config or RaftExchangeConfig()
        self.queues = SendQueues[RaftQueue](
            name="raft", supervisor=supervisor, on_session_ended=lambda queue: self.session_ended(queue.session)
        )

    def start(self, receiver: RaftReceiver, riders: Sequence[HeartbeatRider] = ()) -> None:
        """Pass what peers send to `receiver`. The transport must not begin any session before."""
        self._started_receiver, self._riders = receiver, riders

    @cached_property
    def _receiver(self) -> RaftReceiver:
        assert self._started_receiver is not None, "a session began before the exchange was started"
        return self._started_receiver

    def is_connected(self, peer_id: str) -> bool:
        return self.queues.get_open(peer_id) is not None

    @property
    def unsent_bytes(self) -> int:
        """Bytes of messages to all peers that have not been sent."""
        return sum(queue.unsent_bytes for queue in self.queues.all())

    def post(self, peer_id: str, message: RaftMessage) -> None:
        """Send a message with the next frame. It is dropped if there is no session with the peer.

        The caller must not change the message afterwards.
        """
        queue = self.queues.get_open(peer_id)
        if queue is None:
            return
        size = message.ByteSize()
        if queue.unsent_bytes + size > self._config.unsent_bytes_max:
            self.queues.disconnect_slow_peer(queue)
            return
        queue.put(QueuedMessage(message, size, self._receiver.last_received_heartbeat(peer_id)))

    def send_all(self, messages: Iterable[tuple[str, RaftMessage]]) -> None:
        """`post` each message to its peer. If a session has room, its frame leaves before this returns."""
        by_peer: defaultdict[str, list[RaftMessage]] = defaultdict(list)
        for peer_id, message in messages:
            by_peer[peer_id].append(message)
        for peer_id, to_peer in by_peer.items():
            queue = self.queues.get_open(peer_id)
            if queue is not None and queue.try_send(to_peer, self._receiver.last_received_heartbeat(peer_id)):
                self.queues.frames_sent += 1
                continue
            for message in to_peer:
                self.post(peer_id, message)

    def send_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        """Let the riders and the links add their fields to a heartbeat, and send it."""
        for rider in self._riders:
            rider.complete_heartbeat(heartbeat)
        self._links.complete_heartbeat(peer_id, heartbeat)
        self._heartbeat_transport.send_heartbeat(peer_id, heartbeat)

    def due_heartbeats(self, peers: Iterable[str], needed: Container[str]) -> list[str]:
        return [peer_id for peer_id in peers if self._links.begin_round(peer_id, is_needed=peer_id in needed)]

    def is_resting(self, peer_id: str) -> bool:
        return self._links.is_resting(peer_id)

    def session_began(self, session: Session[RaftFrame]) -> None:
        numbers = self._links.session_began(session.peer_id, Carrier.RAFT, session.bytes_received)
        self.queues.add(RaftQueue(session=session, numbers=numbers, config=self._config))
        self._receiver.session_began(session.peer_id)

    def session_ended(self, session: Session[RaftFrame]) -> None:
        queue = self.queues.of_session(session)
        if queue is not None:
            self.queues.remove(queue)
            queue.numbers.is_open = False
            self._receiver.session_ended(session.peer_id)

    def frame_received(self, session: Session[RaftFrame], frame: RaftFrame) -> None:
        queue = self.queues.of_session(session)
        if queue is not None:
            queue.numbers.received = frame.number
            self._receiver.receive(session.peer_id, frame.messages, frame.last_received_heartbeat)

    def receive_heartbeat(self, peer_id: str, heartbeat: Heartbeat) -> None:
        for rider in self._riders:
            rider.receive_heartbeat(peer_id, heartbeat)
        self._links.receive_heartbeat(peer_id, heartbeat)
        self._receiver.receive_heartbeat(peer_id, heartbeat)
