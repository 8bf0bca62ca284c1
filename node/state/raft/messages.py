"""Short names for the kinds of Raft messages, and a message with its destination."""

from typing import NamedTuple

from ringhold.api.proto.ringhold.internal.v1 import peer_pb2 as peer
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RaftMessage

APPEND, APPEND_RESPONSE = peer.RAFT_KIND_APPEND, peer.RAFT_KIND_APPEND_RESPONSE
PRE_VOTE, PRE_VOTE_RESPONSE = peer.RAFT_KIND_PRE_VOTE, peer.RAFT_KIND_PRE_VOTE_RESPONSE
VOTE, VOTE_RESPONSE = peer.RAFT_KIND_VOTE, peer.RAFT_KIND_VOTE_RESPONSE
TIMEOUT_NOW, STEPPED_DOWN = peer.RAFT_KIND_TIMEOUT_NOW, peer.RAFT_KIND_STEPPED_DOWN
CONFIRM_LEADER, CONFIRM_LEADER_RESPONSE = peer.RAFT_KIND_CONFIRM_LEADER, peer.RAFT_KIND_CONFIRM_LEADER_RESPONSE
SNAPSHOT_OFFER, GONE = peer.RAFT_KIND_SNAPSHOT_OFFER, peer.RAFT_KIND_GONE

LEADER_KINDS = (APPEND, CONFIRM_LEADER, SNAPSHOT_OFFER)
"""Only the leader of a term sends these."""

KINDS = frozenset(peer.RaftKind.values()) - {peer.RAFT_KIND_UNSPECIFIED}

RESPONSE_KINDS = (APPEND_RESPONSE, PRE_VOTE_RESPONSE, VOTE_RESPONSE, CONFIRM_LEADER_RESPONSE)


class Outbound(NamedTuple):
    """A message and the node to which it is sent."""

    target: str
    message: RaftMessage
