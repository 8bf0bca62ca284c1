"""The health of the cluster, determined from the descriptions of its nodes."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

import pytest
from support.gossip import member
from support.ring_nodes import node_record

from ringhold.api.proto.ringhold.internal.v1.peer_pb2 import (
    DescribeReply,
    LedGroup,
    TransactionCounts,
    TransferState,
    UnhealthyReplica,
)
from ringhold.api.proto.ringhold.storage.v1.records_pb2 import REPLICA_STATUS_HEALTHY, ReplicaRecord
from ringhold.api.proto.ringhold.v1 import cluster_pb2
from ringhold.gossip.core.member import Member, MemberState
from ringhold.node.control.admin.cluster_health import ClusterReport, judge_health
from ringhold.node.control.admin.health_advice import advice_by_reason
from ringhold.node.control.admin.status import find_unhealthy_replicas
from ringhold.node.state.own_records.rebuilt_engine import RebuiltEngine
from ringhold.node.state.storage.replica_records import DAMAGED, GONE, INSTALLING
from ringhold.ring.changes import admit, decommission, set_cordoned, with_replication_factor
from ringhold.ring.placement import initial_topology
from ringhold.ring.topology import NodeState, Topology

PARTITIONS = 8
HEALTHY, DEGRADED, NOT_SERVING = "HEALTHY", "DEGRADED", "NOT_SERVING"


def topology(nodes: str = "abc", wanted: int = 3) -> Topology:
    return initial_topology("c", "c1", PARTITIONS, wanted, [node_record(each) for each in nodes])


@dataclass(frozen=True)
class Case:
    """A state of the cluster, and the expected result. By default all nodes answer, and the first leads all groups."""

    health: str
    problems: Sequence[tuple[str, str]] = ()
    topology: Topology = field(default_factory=topology)
    unreachable: str = ""
    leaderless: Collection[int] = ()
    liveness: Mapping[str, MemberState] = field(default_factory=dict)
    others: Sequence[Member] = ()
    """Members that the topology does not contain."""
    blockers: Mapping[str, str] = field(default_factory=dict)
    unhealthy: Mapping[str, Mapping[int, int]] = field(default_factory=dict)
    voters: Mapping[int, str] = field(default_factory=dict)
    replicas: int = 3
    outdated: str = ""
    """The nodes that can't confirm their access rules."""
    earlier: str = ""
    """The nodes whose release does not report that."""
    refused: str = ""
    """The nodes that may not leave."""


def report_of(case: Case) -> ClusterReport:
    answering = [node.id for node in case.topology.nodes if node.id not in case.unreachable]
    led = [LedGroup(group=group) for group in case.topology.groups if group not in case.leaderless]
    descriptions = {
        node: DescribeReply(
            led_groups=led if node == answering[0] else [],
            has_outdated_rules=None if node in case.earlier else node in case.outdated,
            is_decommission_refused=node in case.refused,
            leadership_blockers=[case.blockers[node]] if node in case.blockers else [],
            unhealthy_replicas=[
                UnhealthyReplica(group=at, status=why) for at, why in case.unhealthy.get(node, {}).items()
            ],
        )
        for node in answering
    }
    voters = {group: tuple(nodes) for group, nodes in case.voters.items()}
    members = {node: member(node, state=state) for node, state in case.liveness.items()}
    members |= {each.node.id: each for each in case.others}
    return ClusterReport(case.topology, descriptions, {each.group for each in led}, members, voters)


ALL_GROUPS = range(PARTITIONS + 1)
OF_FIVE = topology("abcde", wanted=5)
LEADERLESS = "the system group has no leader: the cluster can't be changed"
VOTERS = "its voters are name-a, name-b, name-c"
REFUSAL = "all requests for data, because the system group does not confirm the access rules"
CASES = {
    "no problems": Case(HEALTHY),
    "a second node with the name of another": Case(
        DEGRADED,
        [("NAME_TAKEN", "1 new node waits for the place of another one with the same name: name-c at e:1")],
        others=[
            member("d", name="new"),
            member("e", name="name-c", grpc_address="e:1"),
            member("f", name="name-c", state=MemberState.DEAD),
        ],
    ),
    "a dead node": Case(
        DEGRADED,
        [
            ("NODE_DOWN", "1 node does not answer: name-c (DEAD)"),
            ("UNDER_REPLICATED", "8 partitions have 2 of 3 replicas"),
        ],
        unreachable="c",
        liveness={"c": MemberState.DEAD},
        replicas=2,
    ),
    "a node that does not answer, but is ALIVE for gossip": Case(
        DEGRADED,
        [
            ("NODE_DOWN", "1 node does not answer: name-b"),
            ("UNDER_REPLICATED", "8 partitions have 2 of 3 replicas"),
        ],
        unreachable="b",
        replicas=2,
    ),
    "a node that answers requests but not gossip": Case(
        DEGRADED,
        [("NODE_SUSPECT", "1 node answers requests but not gossip: name-b (SUSPECT)")],
        liveness={"b": MemberState.SUSPECT},
    ),
    "partitions without a leader": Case(
        NOT_SERVING,
        [
            ("NO_LEADER", "2 partitions have no leader and can't be read or written: 0, 2"),
            ("NODE_DOWN", "2 nodes do not answer: name-b (SUSPECT), name-c (DEAD)"),
            ("UNDER_REPLICATED", "8 partitions have 1 of 3 replicas"),
        ],
        unreachable="bc",
        liveness={"b": MemberState.SUSPECT, "c": MemberState.DEAD},
        leaderless=[1, 3],
        replicas=1,
    ),
    "no leader of the system group": Case(
        DEGRADED,
        [("NO_SYSTEM_LEADER", f"{LEADERLESS} ({VOTERS})")],
        leaderless=[0],
    ),
    "no quorum of the system group, with users and a node that does not report its lease": Case(
        NOT_SERVING,
        [
            ("RULES_OUTDATED", f"2 nodes refuse {REFUSAL}: name-a, name-d"),
            ("NO_SYSTEM_LEADER", f"{LEADERLESS} ({VOTERS}; not answering: name-b, name-c)"),
            ("NODE_DOWN", "2 nodes do not answer: name-b, name-c"),
            ("UNDER_REPLICATED", "8 partitions have 3 of 5 replicas"),
        ],
        topology=OF_FIVE,
        voters={0: "abc"},
        unreachable="bc",
        leaderless=[0],
        outdated="ad",
        earlier="e",
    ),
    "an election of the system group, while only one node is without its access rules": Case(
        DEGRADED,
        [("RULES_OUTDATED", f"1 node refuses {REFUSAL}: name-c"), ("NO_SYSTEM_LEADER", f"{LEADERLESS} ({VOTERS})")],
        leaderless=[0],
        outdated="c",
    ),
    "one node without its access rules": Case(
        DEGRADED, [("RULES_OUTDATED", f"1 node refuses {REFUSAL}: name-c ({VOTERS})")], outdated="c"
    ),
    "all nodes without their access rules": Case(
        NOT_SERVING,
        [("RULES_OUTDATED", f"3 nodes refuse {REFUSAL}: name-a, name-b, name-c ({VOTERS})")],
        outdated="abc",
    ),
    "no healthy replica": Case(
        NOT_SERVING,
        [
            ("NO_HEALTHY_REPLICA", "1 partition has no healthy replica and must be restored: 4"),
            ("UNDER_REPLICATED", "1 partition has 0 of 3 replicas"),
            ("REBUILDING", "3 nodes are rebuilding replicas: name-a (1), name-b (1), name-c (1)"),
        ],
        leaderless=[5],
        unhealthy={node: {5: DAMAGED} for node in "abc"},
        replicas=0,
    ),
    "replicas being rebuilt": Case(
        DEGRADED,
        [
            ("UNDER_REPLICATED", "2 partitions have 2 of 3 replicas"),
            ("REBUILDING", "1 node is rebuilding replicas: name-b (2)"),
        ],
        unhealthy={"b": {1: DAMAGED, 2: INSTALLING}},
        replicas=2,
    ),
    "fewer nodes than replicas": Case(
        DEGRADED,
        [
            ("UNDER_REPLICATED", "8 partitions have 3 of 5 replicas"),
            ("TOO_FEW_NODES", "the replication factor is 5, but only 3 nodes can hold replicas"),
        ],
        topology=topology(wanted=5),
    ),
    "one of five nodes cordoned before the replication factor became 5": Case(
        DEGRADED,
        [
            ("UNDER_REPLICATED", "4 partitions have 4 of 5 replicas"),
            ("TOO_FEW_NODES", "the replication factor is 5, but only 4 nodes can hold replicas; cordoned: name-c"),
        ],
        topology=with_replication_factor(set_cordoned(topology("abcde"), "c", cordoned=True), 5),
        replicas=4,
    ),
    "a cordoned node with all of its replicas": Case(
        HEALTHY, topology=set_cordoned(OF_FIVE, "c", cordoned=True), replicas=5
    ),
    "replicas being added after an increase of the replication factor": Case(
        DEGRADED,
        [("UNDER_REPLICATED", "8 partitions have 3 of 5 replicas")],
        topology=with_replication_factor(topology("abcde"), 5),
        voters=dict.fromkeys(ALL_GROUPS, "abc"),
        unhealthy={"d": {1: INSTALLING}},
    ),
    "moves to a new node": Case(
        HEALTHY,
        topology=admit(topology(), [node_record("d")]),
        voters=dict.fromkeys(ALL_GROUPS, "abc"),
        unhealthy={"d": {1: INSTALLING, 2: INSTALLING}},
    ),
    "a node that is leaving": Case(
        HEALTHY,
        topology=decommission(topology("abcd"), "a"),
        voters=dict.fromkeys(ALL_GROUPS, "abc"),
    ),
    "a full disk": Case(DEGRADED, [("DISK_FULL", "1 node has a full disk: name-b")], blockers={"b": "disk full"}),
    "a full disk on a node that still leads": Case(
        NOT_SERVING,
        [("DISK_FULL", "1 node has a full disk: name-a; 8 partitions can't store more data")],
        blockers={"a": "disk full"},
    ),
    "full disks of most replicas": Case(
        NOT_SERVING,
        [("DISK_FULL", "2 nodes have a full disk: name-b, name-c; 8 partitions can't store more data")],
        blockers={"b": "disk full", "c": "disk full"},
    ),
    "a disk that does not respond": Case(
        DEGRADED, [("SYNC_STUCK", "1 node is waiting for the disk: name-b")], blockers={"b": "sync stuck"}
    ),
    "a slow link": Case(
        HEALTHY, [("LINK_SLOW", "1 node lacks the bandwidth to lead: name-b")], blockers={"b": "link slow"}
    ),
    "pods that were scaled away below the replication factor": Case(
        DEGRADED,
        [
            (
                "DECOMMISSION_REFUSED",
                (
                    "2 nodes are needed for the replication factor of 3, but terminating, and will be killed when the "
                    "grace period ends: name-b, name-c"
                ),
            )
        ],
        refused="bc",
    ),
    "a stopping node": Case(DEGRADED, [("NODE_STOPPING", "1 node is stopping: name-c")], blockers={"c": "draining"}),
}


@pytest.mark.parametrize("case", CASES.values(), ids=CASES.keys())
def test_health(case: Case) -> None:
    """The worst problem determines the health, and problems are ordered from worst to least."""
    report = report_of(case)
    health, problems = judge_health(report)
    assert [(each.reason, each.message) for each in problems] == list(case.problems)
    assert cluster_pb2.ClusterHealth.Name(health) == f"CLUSTER_HEALTH_{case.health}"
    assert min(report.working_replicas) == case.replicas


def test_a_removed_node_is_no_problem() -> None:
    """It stays in the topology permanently and never answers."""
    known = topology()
    known = replace(known, nodes=(*known.nodes, node_record("z", state=NodeState.REMOVED)))
    assert judge_health(report_of(Case(HEALTHY, topology=known, unreachable="z"))) == (
        cluster_pb2.CLUSTER_HEALTH_HEALTHY,
        [],
    )


def test_only_overdue_parts_are_a_problem() -> None:
    """The message counts those of all nodes, and names the partitions of the oldest."""
    report = report_of(Case(HEALTHY))
    one, other = (report.descriptions[node].transactions for node in "ab")
    one.prepared_parts = 9
    assert judge_health(report)[1] == []
    one.MergeFrom(TransactionCounts(overdue_parts=2, oldest_age_ms=6_000, oldest_partition=1, oldest_home=2))
    other.MergeFrom(TransactionCounts(overdue_parts=1, oldest_age_ms=7_000, oldest_partition=3, oldest_home=4))
    assert [(each.reason, each.message) for each in judge_health(report)[1]] == [
        (
            "TRANSACTIONS_STUCK",
            "3 parts of transactions keep keys locked: the oldest, in partition 3, waits for partition 4",
        )
    ]


@pytest.mark.long
def test_messages_have_a_limited_length() -> None:
    """In a large cluster a message lists the first names and counts the others."""
    known = initial_topology("c", "c1", 4_096, 3, [node_record(f"n{number:03}") for number in range(100)])
    _, problems = judge_health(ClusterReport(known, {}, ()))
    assert max(len(problem.message) for problem in problems) < 200
    assert "4096 partitions have no leader and can't be read or written: 0, 1, 2" in problems[0].message
    assert problems[1].message.endswith("and 92 more")


@pytest.mark.parametrize(("voters", "expected"), [("abc", DEGRADED), ("abd", HEALTHY)])
def test_a_stalled_copy_is_named(voters: str, expected: str) -> None:
    """It degrades the cluster only if a voter waits for it. Other copies, and those of no group, are no problem."""
    report = report_of(Case(expected, topology=topology("abcd"), voters={1: voters}))
    stalled = [TransferState(group=group, source_id="a", is_stalled=True, message="no room") for group in (1, 999)]
    report.descriptions["c"].copies.extend([TransferState(group=2, is_running=True), *stalled])
    health, (problem,) = judge_health(report)
    assert (cluster_pb2.ClusterHealth.Name(health), problem.reason) == (f"CLUSTER_HEALTH_{expected}", "COPY_STALLED")
    source, target = (report.topology.node(each).name for each in "ac")
    assert problem.message == f"1 copy is stalled: partition 0 from {source} to {target} (no room)"


def test_a_joint_group_needs_a_majority_of_each_half() -> None:
    """Three of its five voters store, but only one of the three incoming ones."""
    stalled = {"d": "disk stalled", "e": "disk stalled"}
    report = report_of(Case(NOT_SERVING, topology=OF_FIVE, blockers=stalled))
    assert (report.stalled_partitions, min(report.working_replicas)) == ([], 3)
    joint = replace(report, joint_halves={1: ("cde", "abc")})
    assert (joint.stalled_partitions, min(joint.working_replicas)) == ([0], 1)


@pytest.mark.parametrize(("nodes", "risk"), [("a", "a single copy"), ("ab", "two copies")])
def test_too_few_copies_are_named_unless_they_are_wanted(nodes: str, risk: str) -> None:
    """The replication factor says what the operator wants."""
    health, problems = judge_health(report_of(Case(DEGRADED, topology=topology(nodes))))
    assert health == cluster_pb2.CLUSTER_HEALTH_DEGRADED
    assert risk in problems[-1].message
    assert judge_health(report_of(Case(HEALTHY, topology=topology(nodes, wanted=len(nodes)))))[1] == []


@pytest.mark.parametrize(
    ("nodes", "wanted", "is_standalone", "down", "reasons"),
    [
        ("a", 3, True, "", ""),
        ("a", 1, True, "", ""),
        ("a", 3, False, "", "UNDER_REPLICATED TOO_FEW_NODES"),
        ("a", 1, False, "", ""),
        ("a a~2", 1, True, "", ""),
        ("a a~2", 3, True, "", "TOO_FEW_HOSTS"),
        ("a a~2 a~3", 5, True, "a~3", "NODE_DOWN UNDER_REPLICATED TOO_FEW_HOSTS"),
        ("a b", 1, False, "", "SINGLE_COPY"),
        ("a b c", 1, False, "", "SINGLE_COPY"),
        ("a b c", 2, False, "", ""),
    ],
)
def test_who_may_have_one_copy(nodes: str, wanted: int, is_standalone: bool, down: str, reasons: str) -> None:
    """A machine without seeds lacks no other one. Several machines with one copy are healthy, but say so."""
    records = [replace(node_record(name[0]), id=name, name=name, host=name[0]) for name in nodes.split()]
    report = report_of(Case(HEALTHY, topology=initial_topology("c", "c1", PARTITIONS, wanted, records)))
    descriptions = {node: each for node, each in report.descriptions.items() if node != down}
    health, problems = judge_health(replace(report, descriptions=descriptions, is_standalone=is_standalone))
    assert {each.reason for each in problems} == set(reasons.split())
    assert (health == cluster_pb2.CLUSTER_HEALTH_HEALTHY) == ("UNDER_REPLICATED" not in reasons)


@pytest.mark.parametrize(("blockers", "reason"), [({}, "CATCHING_UP"), ({"b": "disk full"}, "DISK_FULL")])
def test_the_verdict_of_a_leader_counts(blockers: dict[str, str], reason: str) -> None:
    """Even if the follower says nothing about its own lag."""
    report = report_of(Case(DEGRADED, blockers=blockers))
    report.descriptions["a"].led_groups[1].voters_behind["b"] = 7
    assert {each.reason for each in judge_health(report)[1]} == {"UNDER_REPLICATED", reason}
    assert report.entries_behind == {"b": 7}


def lost_majority(case: Case) -> list[str]:
    return [each.message for each in judge_health(report_of(case))[1] if each.reason == "MAJORITY_LOST"]


def test_nodes_that_run_without_their_data_are_named_first() -> None:
    """Starting nodes does not help then, so no advice says so."""
    empty = {node: dict.fromkeys(ALL_GROUPS, GONE) for node in "ab"}
    _, problems = judge_health(report_of(Case(NOT_SERVING, leaderless=ALL_GROUPS, unhealthy=empty)))
    assert problems[0].reason == "MAJORITY_LOST"
    assert problems[0].message == (
        "2 nodes run without their data, so 8 partitions and the system group can't elect a leader: name-a, name-b; "
        "follow docs/operate/lost-disks.md"
    )
    advice = advice_by_reason(each.reason for each in problems)
    assert {advice[each.reason] for each in problems[1:]} == {"First follow docs/operate/lost-disks.md."}


@pytest.mark.parametrize("outage", ["NO_LEADER", "NO_SYSTEM_LEADER"])
def test_no_command_is_advised_while_it_lacks_a_quorum(outage: str) -> None:
    """With a quorum, a dead node can be removed."""
    commands = [advice for reason, advice in advice_by_reason([outage]).items() if "`ringhold " in advice]
    assert all(advice.startswith("This must wait") or "ringhold recover" in advice for advice in commands)
    assert "`" not in advice_by_reason([outage])["NODE_DOWN"]
    assert "ringhold node remove" in advice_by_reason(["NODE_DOWN"])["NODE_DOWN"]


def test_a_node_that_waits_on_an_empty_directory_runs_without_its_data() -> None:
    """It has a new id, so only its name shows whose place it wants."""
    successor = member("new")
    successor = replace(successor, node=replace(successor.node, name="name-b"))
    case = Case(NOT_SERVING, leaderless=[5], unhealthy={"a": {5: GONE}}, unreachable="b", others=[successor])
    assert "so 1 partition can't elect a leader: name-a, name-b;" in lost_majority(case)[0]
    assert not lost_majority(replace(case, unreachable=""))


def test_no_majority_is_lost_while_a_leader_can_return() -> None:
    """A node is only down, damaged replicas still vote, or the empty nodes are the new targets of a move."""
    group = 5
    gone = {node: {group: GONE} for node in "ab"}
    moving = replace(topology(), moving=((group, ("c",)),))
    assert lost_majority(Case(NOT_SERVING, leaderless=[group], unhealthy=gone))
    for case in (
        Case(DEGRADED, unhealthy=gone),
        Case(NOT_SERVING, leaderless=[group], unhealthy={"a": {group: GONE}}, unreachable="b"),
        Case(NOT_SERVING, leaderless=[group], unhealthy={"a": {group: GONE}, "b": {group: DAMAGED}}),
        Case(NOT_SERVING, leaderless=[group], unhealthy=gone, topology=moving),
    ):
        assert not lost_majority(case)


def test_a_rebuilt_node_reports_the_replicas_that_it_has_not_received() -> None:
    """It has received that of group 1, and group 2 is moving to it."""
    known = replace(topology(), moving=((2, ("b", "c")),))
    records, rebuilt = {1: ReplicaRecord(status=REPLICA_STATUS_HEALTHY)}, RebuiltEngine("c1", 2, "it is empty", None)
    lost = find_unhealthy_replicas(records, known, "a", rebuilt)
    assert {each.group: each.status for each in lost} == dict.fromkeys({*ALL_GROUPS} - {1, 2}, GONE)
    assert not find_unhealthy_replicas(records, known, "a")
