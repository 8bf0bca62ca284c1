"""A member with a bug sends wrong messages among correct ones, while nodes crash and links fail (P11).

No node stops and all can restart, whatever it sends. No acknowledged write is lost either, unless it sends a *false
promise*: see `is_false_promise`, and docs/internals/network.md, "What a faulty member can do".
"""

import asyncio
import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TypeAlias

import pytest
from fuzz.choices import Choices
from fuzz.targets.transaction_steps import step_command
from simulation.world.loop import simulate
from support.groups_cluster import NODES, GroupsCluster, groups_cluster
from support.raft_replica import initial_configuration
from support.rows import set_of
from support.single_node_groups import propose, rows_of
from support.virtual_time import eventually, pass_time

from ringhold.api.errors import RingholdError
from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import Heartbeat, RaftMessage
from ringhold.node.cluster.replication.applier import ApplierConfig
from ringhold.node.cluster.replication.pending import Applied, NotLeader
from ringhold.node.cluster.replication.replication import GroupsConfig
from ringhold.node.state.raft.log import decode_entry
from ringhold.node.state.raft.messages import APPEND, APPEND_RESPONSE, KINDS, SNAPSHOT_OFFER, VOTE, VOTE_RESPONSE
from ringhold.node.state.raft.states import LogBounds, ReplicaConfig
from ringhold.node.state.raft.validation import InvalidMessage, check_numbers, decode_entries
from ringhold.node.state.statemachine.encoding import decode_outcome

pytestmark = pytest.mark.long

GROUP = 1
FAULTY = "n3"
SHORT_LOGS = GroupsConfig(
    replica=ReplicaConfig(log_bounds=LogBounds.fixed(entries_max=12, bytes_max=8192)),
    applier=ApplierConfig(compact_entries_min=4),
)
"""So that members need snapshots."""

Bug: TypeAlias = Callable[[RaftMessage, random.Random], None]
"""Changes a message."""

Withholding: TypeAlias = Callable[[RaftMessage, RaftMessage, int], bool]
"""Has the arguments of `is_false_promise`."""


def wrong_number(
    name: str, choices: Callable[[int], tuple[int, ...]], message: RaftMessage, rng: random.Random
) -> None:
    setattr(message, name, min(max(0, rng.choice(choices(getattr(message, name)))), 2**64 - 1))


def wrong_flag(name: str, message: RaftMessage | Heartbeat, _: random.Random) -> None:
    setattr(message, name, not getattr(message, name))


def wrong_kind(kind: int, message: RaftMessage, _: random.Random) -> None:
    message.kind = kind  # type: ignore[assignment]


def additional_entry(message: RaftMessage, rng: random.Random) -> None:
    message.entries.append(rng.choice([*message.entries, b"", b"\xff"]))


def missing_entry(message: RaftMessage, _: random.Random) -> None:
    del message.entries[:1]


def wrong_configuration(message: RaftMessage, rng: random.Random) -> None:
    if message.entries:
        content = decode_entry(1, message.entries[-1]).content
        content.configuration.CopyFrom(initial_configuration(rng.choice([["n3"], [], ["n1", "n1"]])).encode())
        message.entries[-1] = content.SerializeToString()


def wrong_entry_term(message: RaftMessage, _: random.Random) -> None:
    if message.entries:
        content = decode_entry(1, message.entries[-1]).content
        content.term += 1
        message.entries[-1] = content.SerializeToString()


def additional_step(message: RaftMessage, rng: random.Random) -> None:
    if message.entries and (content := decode_entry(1, message.entries[-1]).content).commands:
        content.commands.append(step_command(Choices(rng.randbytes(80)), content.log_time_ms).encode())
        message.entries[-1] = content.SerializeToString()


def fields_of(kind: type[RaftMessage | Heartbeat], cpp_type: str) -> list[str]:
    return [each.name for each in kind.DESCRIPTOR.fields if each.cpp_type == getattr(each, cpp_type)]


WRONG_NUMBERS: dict[str, Callable[[int], tuple[int, ...]]] = {
    "lower": lambda number: (0, 1, number - 1, number - 2),
    "higher": lambda number: (number + 1, number + 2, number + 10),
    "far too high": lambda number: (number + 1_000, 2**62 - 1, 2**64 - 1),
}
BUGS: dict[str, Bug] = {
    **{
        f"{name} {how}": partial(wrong_number, name, choices)
        for name in fields_of(RaftMessage, "CPPTYPE_UINT64")
        for how, choices in WRONG_NUMBERS.items()
    },
    **{f"{name} inverted": partial(wrong_flag, name) for name in fields_of(RaftMessage, "CPPTYPE_BOOL")},
    **{f"kind {kind}": partial(wrong_kind, kind) for kind in (*sorted(KINDS), 99)},
    **{bug.__name__: bug for bug in (additional_entry, missing_entry, wrong_configuration, wrong_entry_term)},
}


def is_false_promise(correct: RaftMessage, wrong: RaftMessage, last_index: int) -> bool:
    """Whether a correct member in another state could send `wrong`, and Raft relies on what it says of that state.

    The receiver knows the sender's state only from its messages. If it refused this one, it would refuse that of the
    correct member, too. `last_index` is the end of the longest log.
    """
    try:
        check_numbers(wrong)
        decode_entries(wrong)
    except InvalidMessage:
        return False
    is_true = (correct.kind, correct.term, correct.rejected) == (wrong.kind, wrong.term, wrong.rejected)
    if wrong.kind == APPEND_RESPONSE:  # "I have stored these entries"
        return not wrong.rejected and (correct.index if is_true else 0) < wrong.index <= last_index
    if wrong.kind == VOTE_RESPONSE:  # "I vote for you, and for no other"
        return not wrong.rejected and not is_true
    if wrong.kind == VOTE:  # "my log ends here"
        return correct.kind == VOTE and (wrong.log_term, wrong.index) > (correct.log_term, correct.index)
    if correct.kind == wrong.kind == APPEND:  # "I have won this term, this is my log, and it is committed up to here"
        is_other_log = (wrong.log_term, terms_of(wrong)) != (correct.log_term, terms_of(correct))
        commits_more = min(wrong.commit, correct.last_index) > correct.commit
        return wrong.term > correct.term or is_other_log or commits_more
    if correct.kind == wrong.kind == SNAPSHOT_OFFER:  # "this entry is committed, and so is your replacement"
        is_other_log = (wrong.index, wrong.log_term) != (correct.index, correct.log_term)
        return is_other_log or wrong.target_replica > correct.target_replica
    return False


def terms_of(message: RaftMessage) -> list[int]:
    return [entry.term for entry in decode_entries(message)]


class Run:
    """Three nodes with a workload and faults. `acknowledged` has the version of each key that was acknowledged."""

    def __init__(self, nodes: GroupsCluster, rng: random.Random) -> None:
        self.acknowledged: dict[bytes, int] = {}
        self._nodes = nodes
        self._rng = rng
        self._requests = 0
        self._slow = ""
        """The node whose syncs take several steps."""

    async def work(self, seconds: float) -> None:
        """Send Sets, each of a new key, to all nodes that believe to lead."""
        for _ in range(int(seconds * 20)):
            for node in self._nodes.nodes.values():
                self._requests += 1
                key = b"%d" % self._requests
                with suppress(NotLeader, RingholdError):
                    if node.groups.is_leader(GROUP):
                        request = propose(node.replication, GROUP, set_of(key), request_id=key)
                        request.add_done_callback(partial(self._record, key))
                if node.node_id == self._slow and self._rng.random() < 0.3:
                    node.gate.release_waiting()
            await pass_time(0.05)

    def _record(self, key: bytes, request: "asyncio.Future[Applied]") -> None:
        if not request.cancelled() and request.exception() is None:
            self.acknowledged[key] = decode_outcome(request.result().outcome).results[0].version

    async def work_with_fault(self) -> None:
        """Prefer another leader, isolate a node or cut a link, slow down a disk, and perhaps crash nodes at the end.

        The isolated node is often the last leader, so that the others must have all that it has acknowledged.
        """
        nodes, rng = self._nodes, self._rng
        leaders = [node_id for node_id, node in nodes.nodes.items() if node.groups.is_leader(GROUP)]
        self.restart(rng.choice([[], [], [FAULTY], rng.sample(NODES, 2)]))
        preferred, isolated = rng.choice(NODES), rng.choice([*NODES, *leaders, *leaders])
        for node in nodes.nodes.values():
            node.replication.transfers.preferred_leaders = {GROUP: preferred}
            node.gate.open()
        nodes.network.heal()
        nodes.network.cut(isolated, rng.sample(nodes.other_ids(isolated), rng.choice([0, 1, 2, 2, 2])))
        self._slow = rng.choice([*NODES, FAULTY, FAULTY, "", ""])
        await self.work(rng.uniform(0.2, 3))
        self._slow = ""

    def restart(self, node_ids: list[str]) -> None:
        for node_id in node_ids:
            assert not self._nodes[node_id].has_failed, f"{node_id} has stopped"
            self._nodes.crash(node_id)
        for node_id in node_ids:
            self._nodes.restart(node_id)

    async def read_back(self) -> list[str]:
        """Wait for the replicas to agree. Returns the acknowledged writes that one of them lacks."""
        for _ in range(150):
            await pass_time(0.1)
            if self._nodes.is_settled():
                break
        stored = {node_id: rows_of(node.engine, GROUP) for node_id, node in self._nodes.nodes.items()}
        return [
            f"{node_id} lacks {key!r}"
            for key, version in self.acknowledged.items()
            for node_id, rows in stored.items()
            if key not in rows or rows[key].version != version
        ]


def longest_log(nodes: GroupsCluster) -> int:
    return max(replica.log.last_index for node in nodes.nodes.values() for replica in node.groups._replicas.values())


async def lost_writes(seed: int, bugs: Sequence[Bug], is_withheld: Withholding) -> list[str]:
    """Run a seed, in which a wrong message is replaced by the correct one if it `is_withheld`. No node may stop."""
    rng, errors = random.Random(seed), list[str]()
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(str(context)))
    share = rng.choice((0.05, 0.2, 0.6))

    def send(source: str, correct: RaftMessage) -> RaftMessage:
        if source != FAULTY or rng.random() >= share:
            return correct
        wrong = RaftMessage.FromString(correct.SerializeToString())
        rng.choice(bugs)(wrong, rng)
        return correct if is_withheld(correct, wrong, longest_log(nodes)) else wrong

    def send_heartbeat(source: str, heartbeat: Heartbeat) -> Heartbeat:
        if source == FAULTY and rng.random() < share:
            wrong_flag(rng.choice(fields_of(Heartbeat, "CPPTYPE_BOOL")), heartbeat, rng)
        return heartbeat

    async with groups_cluster(GROUP, config=SHORT_LOGS, is_checked=False) as nodes:
        run = Run(nodes, rng)
        nodes.network.on_message, nodes.network.on_heartbeat = send, send_heartbeat
        for _ in range(6):
            await run.work_with_fault()
        share = 0
        run.restart(list(NODES))
        nodes.network.heal()
        await run.work(2)
        lost = await run.read_back()
        assert not any(node.has_failed for node in nodes.nodes.values()), f"seed {seed}: a node has stopped"
    assert errors == [], f"seed {seed}: {errors[0]}"
    return lost


def bugs_of(seed: int) -> list[Bug]:
    """Every second seed has all bugs. The others have one, which then occurs often."""
    bugs = list(BUGS.values())
    return bugs if seed % 2 else [bugs[seed // 2 % len(bugs)]]


def nothing(*_: object) -> bool:
    return False


@pytest.mark.parametrize(
    "seeds", [range(6), pytest.param(range(6, 224), marks=pytest.mark.exhaustive)], ids=["few", "many"]
)
@pytest.mark.timeout(900)
def test_a_faulty_member_loses_no_write(seeds: range) -> None:
    """Unless it makes false promises. In the end all replicas have all acknowledged writes, with their versions."""
    for seed in seeds:
        assert simulate(lost_writes(seed, bugs_of(seed), is_false_promise)) == [], f"seed {seed}"


@pytest.mark.parametrize(
    "seeds", [range(5), pytest.param(range(5, 224), marks=pytest.mark.exhaustive)], ids=["few", "many"]
)
@pytest.mark.timeout(900)
def test_a_faulty_member_stops_no_node(seeds: range) -> None:
    """Not even with false promises. All nodes can restart."""
    for seed in seeds:
        simulate(lost_writes(seed, bugs_of(seed), nothing))


def test_steps_of_transactions_from_a_faulty_leader_stop_no_node() -> None:
    """Its followers get parts, decisions and steps that nobody can parse, and keep them over restarts and snapshots."""
    for seed in range(4):
        simulate(lost_writes(seed, [additional_step], nothing))


async def writes_lost_by_a_false_promise() -> set[bytes]:
    def send(source: str, message: RaftMessage) -> RaftMessage:
        if source == FAULTY and message.kind == APPEND_RESPONSE:
            message.index, message.rejected = longest_log(nodes), False
        elif message.kind == APPEND:
            del message.entries[:]
            message.last_index = message.index
        return message

    async with groups_cluster(GROUP, is_checked=False) as nodes:
        for node in nodes.nodes.values():
            node.replication.transfers.preferred_leaders = {GROUP: "n1"}
        await eventually(lambda: nodes.leader_of(GROUP) == "n1" and nodes.is_settled())
        run, nodes.network.on_message = Run(nodes, random.Random(0)), send
        await run.work(1)
        acknowledged = set(run.acknowledged)
        nodes.crash("n1")
        nodes.network.on_message = lambda _, message: message
        await run.work(5)
        stored = rows_of(nodes["n2"].engine, GROUP).keys()
        assert stored, "the others have gone on"
        return acknowledged - stored


def test_a_false_promise_loses_a_write() -> None:
    """A follower acknowledges entries that it lacks, and the leader crashes. So the exception is needed."""
    assert simulate(writes_lost_by_a_false_promise())
