"""How the scenarios in tests/unit/node/state/raft/scenarios print entries, members and messages."""

from collections.abc import Sequence
from itertools import groupby

from ringhold.api.proto.ringhold.internal.v1 import peer_pb2 as peer
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import RaftMessage
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import LogEntry
from ringhold.node.state.raft.configuration import Configuration


def describe_log(terms: Sequence[tuple[int, int]]) -> str:
    """Consecutive entries of one term as first-last/term.

    >>> describe_log([(1, 1), (2, 1), (3, 2)])
    '1-2/1 3/2'
    """
    runs = [[index for index, _ in run] for _, run in groupby(terms, key=lambda each: each[1])]
    found = dict(terms)
    return " ".join(f"{describe_range(run)}/{found[run[0]]}" for run in runs) or "empty"


def describe_range(indexes: Sequence[int]) -> str:
    return str(indexes[0]) if len(indexes) == 1 else f"{indexes[0]}-{indexes[-1]}"


def describe_members(configuration: Configuration) -> str:
    """The nodes of the voters, then those of the learners in brackets. A replica id other than 0 follows a `#`."""
    voters = " ".join(with_replica(each.node_id, each.replica_id) for each in configuration.voters)
    if configuration.is_joint:
        voters = " && ".join(map(describe_members, configuration.halves))
    learners = " ".join(with_replica(each.node_id, each.replica_id) for each in configuration.learners)
    return f"{voters} ({learners})" if learners else voters or "none"


def with_replica(node: str, replica_id: int) -> str:
    return f"{node}#{replica_id}" if replica_id else node


def describe_entries(entries: Sequence[tuple[int, LogEntry]]) -> str:
    """Index, term and content of each entry. Consecutive entries without content are one range."""
    parts: list[str] = []
    for (term, content), run in groupby(entries, key=lambda each: (each[1].term, describe_content(each[1]))):
        indexes = [index for index, _ in run]
        parts.append(f"{describe_range(indexes)}/{term}{content}")
    return f"[{', '.join(parts)}]"


def describe_content(entry: LogEntry) -> str:
    """The commands or the new configuration, after a space."""
    if entry.HasField("configuration"):
        return f" members {describe_members(Configuration.decode(entry.configuration))}"
    return "".join(f" {command.decode()}" for command in entry.commands)


def describe_message(source: str, target: str, message: RaftMessage) -> str:
    """One line. Fields that are 0 or false are left out, except for positions in the log."""
    kind = peer.RaftKind.Name(message.kind).removeprefix("RAFT_KIND_")
    sender, receiver = with_replica(source, message.source_replica), with_replica(target, message.target_replica)
    parts = [f"{sender} -> {receiver} {kind}"]
    parts += [f"term={message.term}"] if message.term else []
    parts += _positions(kind, message)
    flags = ("transfer", "rejected", "commit_only", "needs_snapshot")
    parts += [flag for flag in flags if getattr(message, flag)]
    return " ".join(parts)


def _positions(kind: str, message: RaftMessage) -> list[str]:
    position = f"{message.index}/{message.log_term}"
    match kind:
        case "APPEND":
            first = message.index + 1
            entries = [(index, LogEntry.FromString(each)) for index, each in enumerate(message.entries, first)]
            sent = [f"entries={describe_entries(entries)}"] if entries else []
            return [f"after={position}", *sent, f"commit={message.commit}"]
        case "APPEND_RESPONSE" if message.rejected:
            return [f"index={message.index}", f"hint={message.hint}/{message.log_term}"]
        case "APPEND_RESPONSE" | "TIMEOUT_NOW":
            return [f"index={message.index}"]
        case "PRE_VOTE" | "VOTE" | "SNAPSHOT_OFFER":
            return [f"last={position}"]
        case "CONFIRM_LEADER" | "CONFIRM_LEADER_RESPONSE":
            return [f"round={message.round}"]
    return []
