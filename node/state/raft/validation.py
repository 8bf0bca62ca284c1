"""Checks messages before they change anything.

Raft assumes that all members follow the protocol. One that runs another version, or has a bug, must not stop the
others: a message that no correct member sends is refused as a whole. The checks cover everything that the rules in
replica.py rely on. They do not protect against a message that a correct member could send in another state
(docs/internals/network.md, "What a faulty member can do").
"""

from collections.abc import Sequence

from google.protobuf.message import DecodeError

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, RaftMessage
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import Configuration, LogEntry

from .clock_readings import decode_readings
from .log import Entry, decode_entry
from .messages import APPEND, APPEND_RESPONSE, GONE, KINDS, PRE_VOTE_RESPONSE, SNAPSHOT_OFFER, VOTE_RESPONSE

NUMBER_MAX = 1 << 62
"""Terms, indexes and the like are below it, so that there is always room for the next one."""

TERM_JUMP_MAX = 1 << 32
"""How much later the term of a message may be. Each election adds 1, so even years do not use this up. Without a limit,
one message with the highest term would prevent all further elections."""

MEMBERS_MAX = 64
"""Members of a group, learners included."""


class InvalidMessage(Exception):
    """A message that no correct member sends. It has changed nothing."""


def check_numbers(message: RaftMessage) -> None:
    """Raises InvalidMessage if the kind is unknown, the term or the index is too high, or fields contradict the kind.

    The other numbers are only compared. A message with a wrong kind or flag must not pass for a vote or an
    acknowledgement.
    """
    kind, term, log_term = message.kind, message.term, message.log_term
    if (term | message.index) >= NUMBER_MAX:  # one comparison tests both, because the limit is a power of 2
        raise InvalidMessage(f"term {term} or index {message.index} is not below 2^62")
    if log_term > term and term:
        raise InvalidMessage(f"the log has term {log_term}, which is later than that of the message, {term}")
    if kind == APPEND_RESPONSE:
        if (log_term or message.hint) and not message.rejected:
            raise InvalidMessage("an acknowledgement has the hint of a rejection")
    elif kind != APPEND:
        _check_rare_kind(message)


def _check_rare_kind(message: RaftMessage) -> None:
    kind, commit = message.kind, message.commit
    if kind not in KINDS:
        raise InvalidMessage(f"kind {kind} is unknown")
    if message.last_index or (kind in (PRE_VOTE_RESPONSE, VOTE_RESPONSE) and message.index):
        raise InvalidMessage(f"a message of kind {kind} has an index that belongs to another kind")
    if kind == GONE and (message.term or message.loss_generation >= NUMBER_MAX):
        raise InvalidMessage("a replica that is gone has a term, or a generation that no configuration can contain")
    if kind == SNAPSHOT_OFFER and commit < max(message.index, message.target_replica):
        raise InvalidMessage(f"a snapshot offer names an entry or a replica after the commit index, {commit}")
    _check_readings(message.clock_reading)


def _check_readings(encoded: bytes) -> None:
    try:
        decode_readings(encoded)
    except ValueError as error:
        raise InvalidMessage(str(error)) from error


def check_heartbeat(heartbeat: Heartbeat, generation: int) -> None:
    """Raises InvalidMessage unless the heartbeat is from this process of the peer, and its numbers are valid."""
    if heartbeat.generation != generation:
        raise InvalidMessage(f"a heartbeat has generation {heartbeat.generation}, but its sender has {generation}")
    numbers = (
        heartbeat.number
        | heartbeat.last_received
        | heartbeat.last_received_generation
        | heartbeat.support_epoch
        | heartbeat.synced_batch
    )
    if numbers >= NUMBER_MAX:
        raise InvalidMessage("a number of a heartbeat is not below 2^62")
    if heartbeat.clock_readings:
        _check_readings(heartbeat.clock_readings)


def decode_entries(message: RaftMessage) -> Sequence[Entry]:
    """The entries of an APPEND. Raises InvalidMessage if one of them can't follow the one before (section 3.5)."""
    entries: list[Entry] = []
    index, term = message.index, message.log_term
    for encoded in message.entries:
        index += 1
        try:
            entry = decode_entry(index, encoded)
        except DecodeError as error:
            raise InvalidMessage(f"entry {index} can't be decoded") from error
        if not max(term, 1) <= entry.term <= message.term:
            raise InvalidMessage(f"entry {index} has term {entry.term} after {term}, in a message of {message.term}")
        check_content(index, entry.content)
        entries.append(entry)
        term = entry.term
    if message.last_index not in (index, 0):
        raise InvalidMessage(f"the entries end at {index}, but the message says {message.last_index}")
    return entries


def check_content(index: int, content: LogEntry) -> None:
    """Raises InvalidMessage if no leader appends such an entry."""
    if content.log_time_ms >= NUMBER_MAX:
        raise InvalidMessage(f"entry {index} has the log time {content.log_time_ms}")
    if content.HasField("configuration"):
        if content.commands:
            raise InvalidMessage(f"entry {index} has a configuration and commands")
        check_configuration(index, content.configuration)


def check_configuration(index: int, configuration: Configuration) -> None:
    """Checks for at least one voter, and for each node at most once (section 4.1). Raises InvalidMessage."""
    outgoing = configuration.outgoing
    if len(outgoing) > MEMBERS_MAX or len({member.node_id for member in outgoing}) < len(outgoing):
        raise InvalidMessage(f"the configuration of entry {index} has invalid outgoing voters")
    voters = configuration.voters[:MEMBERS_MAX]  # more are refused below
    members = (*configuration.voters, *configuration.learners, *(each for each in outgoing if each not in voters))
    nodes = {member.node_id for member in members}
    if not configuration.voters or len(members) > MEMBERS_MAX or len(nodes) < len(members) or "" in nodes:
        raise InvalidMessage(f"the configuration of entry {index} has invalid members")
    if any(max(member.replica_id, member.loss_generation) >= NUMBER_MAX for member in members):
        raise InvalidMessage(f"a member in the configuration of entry {index} has a number that is not below 2^62")
