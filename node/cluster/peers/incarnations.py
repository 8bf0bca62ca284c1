"""Decides which process of a peer is accepted: only the newest, and only on an up-to-date disk.

A node that runs on a copy or an old state of its disk lacks votes and acknowledgements that it has given. Its messages
must not count. So each stream begins with a hello in both directions, and each side checks the other's before it reads
anything else. A process is identified by generation and nonce, which the code compares as `incarnation[:2]`. The check
uses the hellos received so far, the incarnations that gossip has stored, and the engine positions that the peer has
reported. See docs/internals/network.md, "Hello".
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from xxhash import xxh3_64_intdigest

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, Hello
from ringhold.gossip.core.member import GENERATION_MAX

from ...state.own_records.reported_positions import ReportedPosition, ReportedPositions
from ...state.own_records.starts import UNKNOWN_NONCE, EarlierStart, ProcessIncarnation, earlier_start
from ...state.raft.validation import InvalidMessage
from ...state.storage.sequenced import EngineProgress
from ...state.storage.synced_position import NO_POSITION, EnginePosition

NONCE_BITS = 53
NONCE_CHECKSUM_BITS = 24
"""The last bits of a nonce are a checksum. With more, a wrong claim passes less often; with fewer, two processes on
copies of one disk get the same nonce less often."""


NewestIncarnation: TypeAlias = Callable[[str], tuple[int, int] | None]
"""Returns the (generation, nonce) of the newest known process of a node; None if the node is unknown."""


@dataclass(frozen=True, slots=True)
class OldDiskReported:
    """An earlier process of this node had reported a position that this engine lacks. The node must stop."""

    reported: ReportedPosition


class Incarnations:
    """The incarnation of this process, and the newest accepted one of each peer.

    `progress` is the progress of this node's engine. `reported` has the positions that peers have reported. `starts`
    are the earlier processes on this disk.
    """

    def __init__(
        self,
        *,
        node_id: str,
        own: ProcessIncarnation,
        progress: EngineProgress,
        known_by_gossip: NewestIncarnation,
        reported: ReportedPositions,
        publish: Callable[[OldDiskReported], None],
        starts: Sequence[ProcessIncarnation] = (),
    ) -> None:
        self.own = own
        self._node_id = node_id
        self._progress = progress
        self._known_by_gossip = known_by_gossip
        self._reported = reported
        self._publish = publish
        self._starts = starts
        self._accepted: dict[str, ProcessIncarnation] = {}
        self._own_report: ReportedPosition | None = None
        self._last_reports: dict[str, tuple[ProcessIncarnation, int, int, bytes]] = {}
        """What each peer has reported last. An idle one repeats it in every heartbeat."""
        self._asked_generations: dict[str, int] = {}
        """The generation of this node whose position each peer knows."""

    def reason_to_refuse(self, peer_id: str, incarnation: ProcessIncarnation) -> str:
        """Which other process of the peer replaces this one, as a sentence; empty if none. A hello needs `judge`."""
        for known in (self._accepted.get(peer_id), self._known_by_gossip(peer_id)):
            if known is None or incarnation[:2] == known[:2] or incarnation.generation > known[0]:
                continue
            if incarnation.generation < known[0]:
                return f"node {peer_id} has generation {incarnation.generation}, but generation {known[0]} is known"
            return f"another process of node {peer_id} with the same generation, {known[0]}, is known"
        return ""

    def judge(self, hello: Hello) -> str:
        """Why the sender of an authenticated hello is refused, as a sentence; empty if it is accepted.

        If the sender is acceptable and knows a position that this disk lacks, this node is stopped. A refused sender
        stops nobody: the copies of a whole cluster know positions of each other that the originals lack.
        """
        peer_id, incarnation = hello.node_id, incarnation_of(hello)
        of_own_disk = ReportedPosition.from_proto(hello.reported_position)
        if hello.HasField("reported_position"):
            self._asked_generations[peer_id] = of_own_disk.generation
        if reason := self.reason_to_refuse(peer_id, incarnation) or self.reason_to_doubt_disk(hello):
            return reason
        start = earlier_start(self._starts, self.own, of_own_disk.generation)
        if hello.HasField("reported_position") and lacks_reported(self._node_id, self.own, start, of_own_disk):
            self._publish(OldDiskReported(of_own_disk))
            return f"node {self._node_id} runs on an old state of its disk and is stopping"
        return ""

    def reason_to_doubt_disk(self, hello: Hello) -> str:
        """Why a hello does not show that its sender continues the process that has last reported a position."""
        peer_id, incarnation, reported = hello.node_id, incarnation_of(hello), self._reported.get(hello.node_id)
        if reported is not None and is_below_reported(peer_id, incarnation, reported):
            return f"node {peer_id} runs on an old state of its disk, which ends at {incarnation.opened}"
        if reported is None or not hello.HasField("earlier_start") or self._accepted.get(peer_id) == incarnation:
            return ""
        shown = EarlierStart(hello.earlier_start.generation, hello.earlier_start.nonce, hello.earlier_start.last_batch)
        if shown.generation != reported.generation:  # the answer tells the sender which one to show
            is_same_engine = incarnation.opened.engine_id == reported.position.engine_id
            if is_same_engine and incarnation[:2] != (reported.generation, reported.nonce):
                return f"node {peer_id} has yet to show that its disk continues generation {reported.generation}"
        elif lacks_reported(peer_id, incarnation, shown, reported):
            return f"node {peer_id} runs on a copy or an old state of its disk: it lacks generation {shown.generation}"
        return ""

    def accept(self, peer_id: str, incarnation: ProcessIncarnation) -> None:
        """Record the process as the newest one of the peer."""
        self._accepted[peer_id] = incarnation

    def complete_hello(self, hello: Hello, peer_id: str) -> Hello:
        """Add this process's incarnation, the start that the peer knows, and the position that it has reported."""
        hello.generation, hello.nonce, (hello.engine_id, hello.opened_batch) = self.own
        generation = self._asked_generations.get(peer_id, max(0, self.own.generation - 1))
        shown = hello.earlier_start
        shown.generation, shown.nonce, shown.last_batch = earlier_start(self._starts, self.own, generation)
        reported = self._reported.get(peer_id)
        if reported is not None:
            hello.reported_position.CopyFrom(reported.to_proto())
        return hello

    def add_position(self, heartbeat: Heartbeat) -> None:
        """Report the durable position of this node's engine in a heartbeat."""
        report, synced = self._own_report, self._progress.synced
        if report is None or report.position != synced:
            report = self._own_report = ReportedPosition.of_own_engine(self._node_id, *self.own[:2], synced)
        (heartbeat.engine_id, heartbeat.synced_batch), heartbeat.position_checksum = report.position, report.checksum

    def record_position(self, peer_id: str, incarnation: ProcessIncarnation, heartbeat: Heartbeat) -> None:
        """Record the position that an accepted process of a peer has reported. Raises InvalidMessage."""
        report = (incarnation, heartbeat.engine_id, heartbeat.synced_batch, heartbeat.position_checksum)
        if report == self._last_reports.get(peer_id):
            return
        position = EnginePosition(heartbeat.engine_id, heartbeat.synced_batch)
        if position.engine_id != incarnation.opened.engine_id:  # a process never replaces its engine
            raise InvalidMessage("a heartbeat names another engine than the hello of its sender")
        if position == NO_POSITION:
            return
        reported = ReportedPosition(incarnation.generation, incarnation.nonce, position, heartbeat.position_checksum)
        if not reported.is_from(peer_id):
            raise InvalidMessage("the position in a heartbeat has a wrong checksum")
        self._reported.record(peer_id, reported)
        self._last_reports[peer_id] = report


def nonce_with_checksum(node_id: str, generation: int, nonce: int) -> int:
    """The nonce of a process, given `NONCE_BITS` random bits. Only the node itself calls this to make one.

    It also verifies a nonce: the result equals `nonce` if that is from this node and generation.
    """
    random_part = nonce >> NONCE_CHECKSUM_BITS
    checksum = xxh3_64_intdigest(f"{node_id} {generation} {random_part}".encode()) >> 64 - NONCE_CHECKSUM_BITS
    return random_part << NONCE_CHECKSUM_BITS | checksum


def reason_why_impossible(hello: Hello) -> str:
    """What no correct node says in a hello, as the end of a sentence; empty if there is nothing."""
    if not incarnation_of(hello).opened.generation <= hello.generation <= GENERATION_MAX:
        return "a generation that no node can have"
    reported = ReportedPosition.from_proto(hello.reported_position)
    if hello.HasField("reported_position") and not reported.is_from(hello.target_node_id):
        return "a position of the receiver's disk that the receiver has never reported"
    return ""


def is_below_reported(node_id: str, incarnation: ProcessIncarnation, reported: ReportedPosition) -> bool:
    """Whether a process opened its engine below a position that another process of its node has really reported."""
    is_own_report = (reported.generation, reported.nonce) == incarnation[:2]
    return not is_own_report and incarnation.opened < reported.position and reported.is_from(node_id)


def lacks_reported(
    node_id: str, incarnation: ProcessIncarnation, start: EarlierStart, reported: ReportedPosition
) -> bool:
    """Whether the disk of a process lacks what another process of its node has really reported.

    `start` is what the disk has of the reported generation. No restart changes the answer. A newer engine lacks
    nothing: it was rebuilt without replicas, or an operator trusts it.
    """
    if incarnation.opened.engine_id != reported.position.engine_id:
        return is_below_reported(node_id, incarnation, reported)
    if (reported.generation, reported.nonce) == incarnation[:2] or not reported.is_from(node_id):
        return False
    is_ancestor = reported.generation < incarnation.generation and start.nonce in (UNKNOWN_NONCE, reported.nonce)
    return not is_ancestor or start.last_batch < reported.position.sequence


def incarnation_of(hello: Hello) -> ProcessIncarnation:
    """The incarnation of the process that sent the hello."""
    return ProcessIncarnation(hello.generation, hello.nonce, EnginePosition(hello.engine_id, hello.opened_batch))
