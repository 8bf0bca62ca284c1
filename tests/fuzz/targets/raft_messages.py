"""The Raft messages and heartbeats of another member of a group."""

from fuzz.choices import Choices
from support.raft_replica import Harness, entry, harness

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, RaftMessage
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import LogEntry
from ringhold.node.state.raft.messages import APPEND_RESPONSE, GONE, RESPONSE_KINDS, SNAPSHOT_OFFER
from ringhold.node.state.raft.validation import InvalidMessage, check_heartbeat

NODES = ("n2", "n3", "stranger")


def message(tested: Harness, choices: Choices) -> RaftMessage:
    """A message that fits the log of the replica, except for the fields that are set."""
    log = tested.replica.log
    term = tested.replica.term + choices.byte() % 2
    wrong, kind = choices.message(RaftMessage), choices.byte() % 14
    made = RaftMessage(
        group=7, term=0 if kind == GONE else term, commit=log.last_index if kind == SNAPSHOT_OFFER else 0
    )
    if kind not in RESPONSE_KINDS:
        made.index, made.log_term = log.last_index, log.last_term
    elif kind == APPEND_RESPONSE:
        made.index = log.last_index
    made.MergeFrom(wrong)
    made.kind = kind  # type: ignore[assignment]
    for _ in range(choices.byte() % 3):
        content = choices.message(LogEntry) if choices.byte() % 2 else entry(1, term, b"x").content
        made.entries.append(content.SerializeToString())
    return made


def check(data: bytes) -> None:
    """Each message is handled, or refused with InvalidMessage."""
    choices = Choices(data)
    tested = harness([1, 1, 2])
    if choices.byte() % 2:
        tested.become_leader()
    while choices.has_more:
        source = choices.pick(NODES)
        try:
            match choices.byte() % 8:
                case 0:
                    tested.pass_time(0.3)
                case 1:
                    tested.persist_and_apply()
                case 2:
                    heartbeat = choices.message(Heartbeat)
                    check_heartbeat(heartbeat, 1)
                    if tested.support.receive_heartbeat(source, heartbeat, tested.now):
                        tested.replica.peer_restarted(source, tested.now)
                case _:
                    tested.carry_out(tested.replica.step(source, message(tested, choices), tested.now))
        except InvalidMessage:
            continue
    tested.persist_and_apply()
