"""The messages of the protocol: four requests, and the answer to each. `wire` encodes them.

Every message carries the record of its sender, so each exchange updates both sides.
"""

from dataclasses import dataclass
from typing import Annotated, TypeAlias

from msgspec import Meta

from ...ring.node import NodeId
from ..config import DIGESTS_MAX, UPDATES_MAX
from .member import Count, Generation, Member, MemberState, MemberUpdate, MergeRank, OptionalNodeId

Updates: TypeAlias = Annotated[tuple[MemberUpdate, ...], Meta(max_length=UPDATES_MAX)]


@dataclass(frozen=True, slots=True)
class Digest:
    """The fields of a member that determine its merge rank."""

    node_id: NodeId
    generation: Generation
    nonce: Count
    incarnation: Count
    state: MemberState

    @property
    def rank(self) -> MergeRank:
        return self.generation, self.nonce, self.incarnation, self.state


@dataclass(frozen=True, slots=True)
class Ping:
    """A probe of the node with the id `target`. `report` asks it whether its disk has what another process had."""

    sender: Member
    target: NodeId
    updates: Updates = ()
    report: Annotated[str, Meta(max_length=256)] = ""


@dataclass(frozen=True, slots=True)
class Ack:
    """The answer to Ping and Push. `lacks_report`: the sender runs on a copy or an old state of its disk."""

    sender: Member
    updates: Updates = ()
    lacks_report: bool = False


@dataclass(frozen=True, slots=True)
class PingReq:
    """Asks the receiver to ping the node with the id `target`, at the address that the receiver knows."""

    sender: Member
    target: NodeId
    updates: Updates = ()


@dataclass(frozen=True, slots=True)
class PingReqAck:
    """The answer to PingReq: whether the target answered the ping."""

    sender: Member
    reached: bool
    updates: Updates = ()


@dataclass(frozen=True, slots=True)
class PushPull:
    """The digests of all members that the sender knows with `after` < node id <= `until` (empty: no upper bound)."""

    sender: Member
    after: OptionalNodeId
    until: OptionalNodeId
    digests: Annotated[tuple[Digest, ...], Meta(max_length=DIGESTS_MAX)]


@dataclass(frozen=True, slots=True)
class PushPullAck:
    """The answer to PushPull: members newer here, and ids newer at the asker, up to the id `covered` (empty: all)."""

    sender: Member
    updates: Updates
    wanted: Annotated[tuple[NodeId, ...], Meta(max_length=DIGESTS_MAX)]
    covered: OptionalNodeId


@dataclass(frozen=True, slots=True)
class Push:
    """New updates, or those that a PushPullAck has requested."""

    sender: Member
    updates: Updates


Request: TypeAlias = Ping | PingReq | PushPull | Push
Answer: TypeAlias = Ack | PingReqAck | PushPullAck
Message: TypeAlias = Request | Answer
