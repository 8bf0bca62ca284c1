"""The events that `Membership` handles, and the effects that it returns."""

from dataclasses import dataclass
from typing import TypeAlias

from .member import Member, MemberUpdate
from .messages import Answer, Message, Request


@dataclass(frozen=True, slots=True)
class Started:
    """The node accepts requests."""


@dataclass(frozen=True, slots=True)
class TimePassed:
    """A timer tick, which was late by `lag_s`."""

    lag_s: float


@dataclass(frozen=True, slots=True)
class RequestReceived:
    """A request of a peer. Exactly one Reply follows, at once or after the answer to a RelayPing."""

    request: Request


@dataclass(frozen=True, slots=True)
class AnswerReceived:
    """The answer to `send`."""

    send: "Send"
    answer: Answer


@dataclass(frozen=True, slots=True)
class AnswerLost:
    """The request `send` failed or timed out."""

    send: "Send"
    cause: str


@dataclass(frozen=True, slots=True)
class TopologyAdopted:
    """The local node has adopted the topology of this epoch. `node_ids` are its nodes that are not REMOVED."""

    epoch: int
    node_ids: frozenset[str]


@dataclass(frozen=True, slots=True)
class LeaveRequested:
    """The local node is shutting down."""


@dataclass(frozen=True, slots=True)
class MemberRemoved:
    """The node is REMOVED in the topology. It is deleted, and later updates of it are ignored."""

    node_id: str


Event: TypeAlias = (
    Started
    | TimePassed
    | RequestReceived
    | AnswerReceived
    | AnswerLost
    | TopologyAdopted
    | LeaveRequested
    | MemberRemoved
)


@dataclass(frozen=True, slots=True)
class Send:
    """Send a request to `address`. AnswerReceived or AnswerLost must follow, with this object, within `timeout_s`."""

    address: str
    message: Request
    timeout_s: float


@dataclass(frozen=True, slots=True)
class SendPing(Send):
    """The direct ping of a probe. `probe` is its number."""

    probe: int


@dataclass(frozen=True, slots=True)
class SendPingReq(Send):
    """A ping-req of a probe, after the direct ping has failed. `probe` is its number."""

    probe: int


@dataclass(frozen=True, slots=True)
class VerifyClaim(Send):
    """A ping that asks a member whether a claim about it is true."""

    claim: MemberUpdate


@dataclass(frozen=True, slots=True)
class SendUpdates(Send):
    """A PushPull or a Push."""


@dataclass(frozen=True, slots=True)
class RelayPing(Send):
    """A ping for another node, which has sent a PingReq. The Reply to it follows the answer."""


@dataclass(frozen=True, slots=True)
class Reply:
    """Answer the current request."""

    message: Message


@dataclass(frozen=True, slots=True)
class ReportChange:
    """A member was added (`before` is None), changed, or removed (`after` is None). Includes the local member."""

    before: Member | None
    after: Member | None


@dataclass(frozen=True, slots=True)
class ReportConflict:
    """Another process with the local node's id is running, or was started later: this process must stop.

    That process has answered itself, or a member that knows it has answered.
    """

    other: Member


@dataclass(frozen=True, slots=True)
class ReportOldDisk:
    """An accepted member has a report of the local node that the local disk lacks: this process must stop."""

    report: str


@dataclass(frozen=True, slots=True)
class ReportRefusal:
    """An update with this record was not merged. `reason` is a sentence without a full stop."""

    member: Member
    reason: str


@dataclass(frozen=True, slots=True)
class PersistPeer:
    """Store a member durably, in place of an older one with its id. It is passed to `Membership` at the next start."""

    member: Member


@dataclass(frozen=True, slots=True)
class ForgetPeer:
    """Delete the member that PersistPeer has stored, if it has."""

    node_id: str


Effect: TypeAlias = (
    Send | Reply | ReportChange | ReportConflict | ReportOldDisk | ReportRefusal | PersistPeer | ForgetPeer
)
