"""The recovery plan for each combination of surviving replicas."""

from collections.abc import Sequence
from dataclasses import replace
from itertools import combinations, product

import pytest
from support.survivors import NEW, OTHER_PARTITION, PARTITION, copy, members, report, topology, without

from ringhold.node.control.quorum_recovery.documents import (
    MalformedDocument,
    decode_document,
    encode_document,
    fingerprint,
)
from ringhold.node.control.quorum_recovery.planning import EPOCH_INCREASE, RecoveryRefused, plan_recovery, safe_voters
from ringhold.node.control.quorum_recovery.plans import (
    GroupPlan,
    GroupVerdict,
    RecoveryPlan,
    ReplicaTask,
)
from ringhold.node.control.quorum_recovery.reports import NodeReport, ReplicaHealth, ReplicaReport
from ringhold.node.control.quorum_recovery.verdicts import describe_replicas, explain_verdict, summarize
from ringhold.node.state.raft.configuration import Configuration, ReplicaDescriptor
from ringhold.ring.changes import decommission, vacate
from ringhold.ring.topology import SYSTEM_GROUP, NodeState

THREE = topology("abc")
FIVE = topology("abcde", replication_factor=5)


def make_plan(*reports: NodeReport, restart_empty: bool = False) -> RecoveryPlan:
    """The plan for these reports. Reports and plan are encoded and decoded, as if they were stored in files."""
    reports = tuple(decode_document(NodeReport, encode_document(each)) for each in reports)
    return decode_document(RecoveryPlan, encode_document(plan_recovery(reports, NEW, restart_empty=restart_empty)))


def group_plan(group: int, *reports: NodeReport, restart_empty: bool = False) -> GroupPlan:
    return next(each for each in make_plan(*reports, restart_empty=restart_empty).groups if each.group == group)


def test_one_of_three_replicas_becomes_the_only_voter() -> None:
    """Writes after its last entry may be lost."""
    plan = make_plan(report("b", THREE, copy("abc", last=12, term=4)))
    group = plan.groups[PARTITION]
    assert (group.verdict, group.best_node, group.best_position) == (GroupVerdict.UNCERTAIN, "b", (4, 12))
    assert group.configuration == members("b")
    assert group.missing_voters == ("a", "c")
    assert explain_verdict(plan, group) == (
        "acknowledged writes after entry 12 of term 4 may be lost; "
        "the copies on name-a, name-c may have had later entries"
    )
    assert describe_replicas(plan, group) == ["name-b: last entry 12 of term 4, applied 11, best copy"]


@pytest.mark.long
@pytest.mark.parametrize(("incoming", "outgoing"), [("abcde", "abc"), ("abc", "abcde")])
@pytest.mark.parametrize(
    ("survivors", "verdict"),
    [("abd", GroupVerdict.INTACT), ("ade", GroupVerdict.UNCERTAIN), ("ab", GroupVerdict.UNCERTAIN)],
)
def test_a_joint_group_is_intact_with_both_majorities(
    incoming: str, outgoing: str, survivors: str, verdict: GroupVerdict
) -> None:
    """It continues with a plain configuration, in which the replicas that lag can't elect a leader."""
    joint = Configuration(members(incoming).voters, outgoing=members(outgoing).voters)
    copies = {node: replace(copy("", last=12 if node == "a" else 10), configuration=joint) for node in survivors}
    reports = [without(report(node, FIVE, each), [OTHER_PARTITION]) for node, each in copies.items()]
    group = group_plan(PARTITION, *reports)
    assert (group.verdict, group.configuration) == (verdict, members(survivors[:2], survivors[2:]))


def test_the_new_topology_removes_the_lost_nodes() -> None:
    """It has a new id, and an epoch that no command in a log is based on."""
    plan = make_plan(report("b", THREE))
    assert plan.removed_nodes == ("name-a", "name-c")
    assert plan.topology.cluster_id == plan.cluster_id == NEW
    assert plan.topology.epoch == THREE.epoch + EPOCH_INCREASE
    states = {node.id: node.state for node in plan.topology.nodes}
    assert states == {"a": NodeState.REMOVED, "b": NodeState.NORMAL, "c": NodeState.REMOVED}
    assert plan.topology.targets == (("b",), ("b",))
    assert plan.topology.system_voters == ("b",)
    assert any("Never start these nodes again" in paragraph for paragraph in summarize(plan))


def test_survivors_without_replicas_get_theirs_back() -> None:
    """The groups continue on the only copy, and the new topology moves them to all three nodes."""
    empty = [without(report(node_id, THREE), THREE.groups) for node_id in "ab"]
    plan = make_plan(*empty, report("c", THREE))
    assert {group.configuration for group in plan.groups} == {members("c")}
    assert {frozenset(plan.topology.targets_of(group)) for group in THREE.groups} == {frozenset("abc")}
    assert dict(plan.topology.moving) == dict.fromkeys(THREE.groups, ("c",))
    assert plan.topology.epoch == THREE.epoch + EPOCH_INCREASE


def test_a_lost_partition_gets_no_further_targets() -> None:
    """They would have no tombstone, so requests would wait for a leader instead of failing with DATA_LOSS."""
    known = topology("abcdef")
    plan = make_plan(report("a", known), without(report("b", known), known.groups))
    assert plan.topology.targets_of(OTHER_PARTITION) == plan.groups[OTHER_PARTITION].targets == ("a",)
    assert dict(plan.topology.moving) == {PARTITION: ("a",)}


def test_the_old_replicas_of_a_vacated_node_are_used_only_if_no_others_survive() -> None:
    """They lack the writes since it died. Otherwise it gets new ones, because no other node is left."""
    before = topology("abcd")
    known = replace(vacate(replace(before, feature_level=3), ["c"]), moving=())
    old = report("c", before, copy("abc", last=5))
    newer = (copy("abd", last=20, group=group) for group in known.groups)
    with_newer = plan_recovery([report("a", known, *newer), old], NEW, restart_empty=False)
    assert {group.configuration.voting_nodes for group in with_newer.groups} == {("a",)}
    assert with_newer.topology.node("c").state is NodeState.JOINING
    alone = plan_recovery([replace(old, topology=known)], NEW, restart_empty=False)
    assert {group.verdict for group in alone.groups} == {GroupVerdict.UNCERTAIN}
    assert alone.topology.node("c").state is NodeState.NORMAL
    assert ["all writes since it died" in " ".join(summarize(plan)) for plan in (with_newer, alone)] == [False, True]


@pytest.mark.parametrize(("survivors", "state"), [("abe", NodeState.NORMAL), ("abce", NodeState.LEAVING)])
def test_a_leaving_node_stays_if_too_few_others_survive(survivors: str, state: NodeState) -> None:
    """Its decommission would leave two copies at a factor of three."""
    known = decommission(topology("abcdef"), "e")
    copies = [copy("adf", group=group) for group in known.groups]
    plan = make_plan(report("a", known, *copies), *(without(report(n, known), known.groups) for n in survivors[1:]))
    assert plan.topology.node("e").state is state
    assert {len(targets) for targets in plan.topology.targets} == {3}


def test_the_latest_topology_is_used() -> None:
    """Even if only one node knows it."""
    newer = topology("abc", epoch=9)
    assert make_plan(report("b", newer)).topology.epoch == 9 + EPOCH_INCREASE


@pytest.mark.long
def test_the_best_replica_has_the_newest_log() -> None:
    """The greater last term decides, then the greater last index, then the order of preferred leaders."""
    for left, right, best in (
        ((2, 10), (2, 10), "a"),
        ((2, 10), (2, 11), "b"),
        ((2, 99), (3, 11), "b"),
        ((3, 11), (2, 99), "a"),
    ):
        replicas = [copy("abcde", term=term, last=last) for term, last in (left, right)]
        group = group_plan(PARTITION, *(report(n, FIVE, each) for n, each in zip("ab", replicas, strict=True)))
        assert (group.verdict, group.best_node, group.best_position) == (GroupVerdict.UNCERTAIN, best, max(left, right))
        assert group.configuration == members("ab")


def test_a_group_with_a_surviving_majority_loses_nothing() -> None:
    """One partition keeps two of its three voters, the other one keeps one."""
    known = topology("abcd")
    plan = make_plan(report("a", known), report("b", known))
    assert [group.verdict for group in plan.groups] == [
        GroupVerdict.INTACT,
        GroupVerdict.INTACT,
        GroupVerdict.UNCERTAIN,
    ]
    assert plan.groups[PARTITION].configuration == members("ab")
    assert plan.groups[OTHER_PARTITION].configuration == members("b")
    assert "nothing is lost" in explain_verdict(plan, plan.groups[PARTITION])


@pytest.mark.long
def test_every_majority_of_the_new_voters_has_the_newest_log() -> None:
    """Three of five replicas survive. Only the one with the newest log may have all committed entries."""
    for last_indexes, voters, learners in (
        ([10, 10, 10], "abc", ""),
        ([12, 10, 10], "ab", "c"),
        ([10, 10, 12], "ac", "b"),
        ([12, 12, 10], "abc", ""),
        ([12, 10, 11], "ac", "b"),
    ):
        reports = [report(n, FIVE, copy("abcde", last=last)) for n, last in zip("abc", last_indexes, strict=True)]
        # Partition 1 has no replica left. Without it no recovery would be needed.
        reports = [without(each, [OTHER_PARTITION]) for each in reports]
        group = group_plan(PARTITION, *reports)
        assert group.verdict is GroupVerdict.INTACT
        assert group.configuration == members(voters, learners)


@pytest.mark.long
def test_every_majority_of_the_new_voters_has_all_committed_entries() -> None:
    """For all sizes of a group up to 7, all numbers of survivors, and logs of three lengths."""
    for voters in range(1, 8):
        quorum = voters // 2 + 1
        for survivors in range(1, voters + 1):
            complete = quorum - (voters - survivors)
            for lengths in product((1, 2, 3), repeat=survivors):
                candidates = [ReplicaDescriptor(f"n{at}", 0) for at in range(survivors)]
                replicas = {each.node_id: copy("a", last=last) for each, last in zip(candidates, lengths, strict=True)}
                chosen = safe_voters(candidates, replicas, complete=complete)
                assert is_safe(chosen, replicas, survivors - complete)


def is_safe(chosen: Sequence[ReplicaDescriptor], replicas: dict[str, ReplicaReport], incomplete: int) -> bool:
    """Whether each majority has the newest log, or is larger than the number of incomplete replicas."""
    newest = max(each.log_position for each in replicas.values())
    majorities = combinations(chosen, len(chosen) // 2 + 1)
    return all(
        len(majority) > incomplete or any(replicas[each.node_id].log_position == newest for each in majority)
        for majority in majorities
    )


def test_a_damaged_replica_is_replaced() -> None:
    """It becomes a learner with its old id and is destroyed on its node, so that the leader creates a new one."""
    reports = [
        report("a", FIVE, copy("abcde", health=ReplicaHealth.DAMAGED)),
        report("b", FIVE, copy("abcde")),
    ]
    group = group_plan(PARTITION, *reports)
    assert group.configuration == members("b", "a")
    assert group.targets == ("b", "a")
    assert (group.task_for("a"), group.task_for("b"), group.task_for("c")) == (
        ReplicaTask.DESTROY,
        ReplicaTask.KEEP,
        ReplicaTask.NOTHING,
    )


@pytest.mark.long
def test_a_newer_log_without_rows_is_reported() -> None:
    """Its entries can't be applied, because the rows before them are damaged."""
    plan = make_plan(
        report("a", THREE, copy("abc", last=20, health=ReplicaHealth.DAMAGED)),
        report("b", THREE, copy("abc", last=12)),
        report("c", THREE, copy("abc", last=12)),
    )
    group = plan.groups[PARTITION]
    assert (group.verdict, group.best_node, group.newer_unusable) == (GroupVerdict.UNCERTAIN, "b", ("a",))
    assert "name-a has entries up to 20, but its copy is not healthy" in explain_verdict(plan, group)


@pytest.mark.long
def test_a_partition_without_a_healthy_replica_is_lost() -> None:
    """Its targets answer DATA_LOSS, and the data on their disks is kept."""
    for health in (ReplicaHealth.DAMAGED, ReplicaHealth.INSTALLING, ReplicaHealth.GONE):
        plan = make_plan(report("b", THREE, copy("abc", health=health)))
        group = plan.groups[PARTITION]
        assert (group.verdict, group.configuration, group.targets) == (GroupVerdict.LOST, Configuration(()), ("b",))
        assert group.task_for("b") is ReplicaTask.MARK_LOST
        assert "DATA_LOSS" in explain_verdict(plan, group)


def test_a_partition_without_surviving_replicas_gets_a_target() -> None:
    """A surviving node that never had the partition answers DATA_LOSS."""
    known = topology("abcdef")
    plan = make_plan(report("a", known))
    group = plan.groups[OTHER_PARTITION]
    assert (group.verdict, group.targets, group.task_for("a")) == (GroupVerdict.LOST, ("a",), ReplicaTask.MARK_LOST)
    assert describe_replicas(plan, group) == []


def test_a_lost_partition_can_restart_empty() -> None:
    """With --restart-empty it gets new replicas with unused ids."""
    reports = [
        report("b", THREE, copy("abc", health=ReplicaHealth.GONE, number=17, last=0)),
        report("c", THREE, copy("abc", health=ReplicaHealth.INSTALLING, number=12, last=40, term=5, revision=9)),
    ]
    group = group_plan(PARTITION, *reports, restart_empty=True)
    assert group.verdict is GroupVerdict.RESTARTED
    assert (group.start_index, group.start_term, group.revision) == (41, 6, 9)
    assert group.configuration == members("bc", number=41)
    assert group.targets == ("b", "c")
    assert group.task_for("b") is group.task_for("c") is ReplicaTask.CREATE_EMPTY


def test_a_partition_without_known_replicas_restarts_like_a_new_one() -> None:
    """Its replicas have the id 0, and its log begins at 0."""
    known = topology("abcdef")
    plan = make_plan(report("a", known), report("b", known), restart_empty=True)
    group = plan.groups[OTHER_PARTITION]
    assert (group.verdict, group.start_index, group.start_term) == (GroupVerdict.RESTARTED, 0, 0)
    assert set(group.configuration.voting_nodes) == {"a", "b"}


@pytest.mark.long
def test_a_lost_system_group_restarts_without_the_flag() -> None:
    """It needs no --restart-empty, because every node knows the topology."""
    known = topology("abcdef")
    plan = make_plan(report("d", known), report("e", known), report("f", known))
    system = plan.groups[SYSTEM_GROUP]
    assert (system.verdict, system.revision) == (GroupVerdict.RESTARTED, 1)
    assert sorted(plan.topology.system_voters) == ["d", "e", "f"]
    assert system.configuration.voting_nodes == plan.topology.system_voters


@pytest.mark.long
def test_the_system_group_has_an_odd_number_of_voters() -> None:
    """1, 3 or 5, both in the configuration and in the topology, which plans for as many as the survivors allow."""
    for last_indexes, voters, learners in (
        ([10, 10], "a", "b"),
        ([10, 12], "b", "a"),
        ([10, 10, 10], "abc", ""),
        ([12, 10, 10], "a", "bc"),
    ):
        reports = [
            without(report(n, FIVE, copy("abcde", last=last, group=SYSTEM_GROUP, revision=4)), [OTHER_PARTITION])
            for n, last in zip("abc", last_indexes, strict=False)
        ]
        plan = make_plan(*reports)
        system = plan.groups[SYSTEM_GROUP]
        assert system.configuration == members(voters, learners)
        assert sorted(plan.topology.system_voters) == list("abc" if len(reports) == 3 else voters)
        assert system.revision == 5


def test_a_replica_with_an_old_id_is_destroyed() -> None:
    """It was removed from the group before the node got a new replica."""
    old = copy("abcde", last=5, number=0)
    new = copy("abcde", last=50, number=30)
    group = group_plan(PARTITION, report("a", FIVE, old), report("b", FIVE, new))
    assert group.configuration == members("b", number=30)
    assert group.task_for("a") is ReplicaTask.DESTROY


@pytest.mark.long
def test_a_learner_with_the_newest_log_becomes_a_voter() -> None:
    """Other learners stay learners."""
    best = copy("abc", learners="de", last=30)
    less = copy("abc", learners="de", last=20)
    reports = [report("c", FIVE, less), report("d", FIVE, best), report("e", FIVE, less)]
    group = group_plan(PARTITION, *(without(each, [OTHER_PARTITION]) for each in reports))
    assert (group.best_node, group.configuration) == ("d", members("cd", "e"))


def test_invalid_reports_are_refused() -> None:
    """The message says why."""
    removed = topology("bcd", removed="a")
    refusals: list[tuple[list[NodeReport], str]] = [
        ([], "no surviving node was given"),
        ([report(node_id, THREE) for node_id in "abc"], "a majority of every group survives"),
        ([report(node_id, THREE) for node_id in "ab"], "Start the nodes"),
        ([report("a", THREE), report("a", THREE)], "the node name-a is given twice"),
        ([report("a", THREE), report("b", THREE, cluster_id=NEW)], "clusters with different ids"),
        ([report("a", removed)], "name-a was removed from the cluster"),
        ([report("z", THREE)], "name-z was removed from the cluster"),
    ]
    for reports, message in refusals:
        with pytest.raises(RecoveryRefused, match=message):
            plan_recovery(reports, NEW, restart_empty=False)


def test_lost_partitions_with_all_nodes_present_need_the_flag() -> None:
    """Only --restart-empty can change anything."""
    reports = [report(n, THREE, copy("abc", health=ReplicaHealth.GONE)) for n in "abc"]
    with pytest.raises(RecoveryRefused, match="With --restart-empty these partitions"):
        plan_recovery(reports, NEW, restart_empty=False)
    assert plan_recovery(reports, NEW, restart_empty=True).groups[PARTITION].verdict is GroupVerdict.RESTARTED


def test_files_that_are_not_plans_are_refused() -> None:
    """Empty files, JSON of another form, and a plan without content."""
    empty = b'{"ringhold": "recovery plan", "format": 1, "checksum": "%s"}' % fingerprint(None).encode()
    for text, message in (
        (b"", "not JSON"),
        (b"{}", "not a Ringhold recovery plan"),
        (b"[1]", "not a Ringhold"),
        (empty, "not a valid recovery plan"),
    ):
        with pytest.raises(MalformedDocument, match=message):
            decode_document(RecoveryPlan, text)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_plan_may_have_passed_through_windows(encoding: str) -> None:
    """Its checksum covers the content, not the bytes."""
    plan = make_plan(report("b", THREE))
    assert decode_document(RecoveryPlan, encode_document(plan).decode().replace("\n", "\r\n").encode(encoding)) == plan


def test_a_modified_plan_is_refused() -> None:
    """Also a truncated one, and a report in place of a plan."""
    written = encode_document(make_plan(report("b", THREE)))
    with pytest.raises(MalformedDocument, match="checksum"):
        decode_document(RecoveryPlan, written.replace(b'"uncertain"', b'"intact"'))
    with pytest.raises(MalformedDocument, match="not JSON"):
        decode_document(RecoveryPlan, written[: len(written) // 2])
    with pytest.raises(MalformedDocument, match="not a Ringhold recovery plan"):
        decode_document(RecoveryPlan, encode_document(report("b", THREE)))


DATA_LOSS_REASON = "the last 33 batches before its last sync are gone: it holds 7"


def report_with_data_loss(node_id: str, *copies: ReplicaReport) -> NodeReport:
    """The report of a node whose engine has lost data."""
    given = report(node_id, topology("abc"), *copies)
    return replace(
        given,
        data_loss=DATA_LOSS_REASON,
        replicas=tuple(replace(each, data_loss=DATA_LOSS_REASON) for each in given.replicas),
    )


def test_a_node_with_data_loss_does_not_count_for_a_majority() -> None:
    """Two of three replicas survive. The one without data loss is as new, so the group continues from it alone."""
    plan = make_plan(report("a", topology("abc")), report_with_data_loss("b"))
    group = plan.groups[PARTITION]
    assert (group.verdict, group.best_node) == (GroupVerdict.UNCERTAIN, "a")
    assert group.configuration == Configuration((ReplicaDescriptor("a", 0),), (ReplicaDescriptor("b", 0),))
    assert (group.task_for("a"), group.task_for("b")) == (ReplicaTask.KEEP, ReplicaTask.DESTROY)
    assert f"The engine of name-b has lost data: {DATA_LOSS_REASON}" in " ".join(summarize(plan))
    assert plan.data_losses == {"name-b": DATA_LOSS_REASON}
    assert "name-b: last entry 10 of term 2, applied 9, node has lost data" in describe_replicas(plan, group)


@pytest.mark.long
def test_a_majority_without_data_loss_loses_nothing() -> None:
    """Even if the replica with data loss has the newest log. It is replaced."""
    others = [report(node_id, topology("abc")) for node_id in "ac"]
    with pytest.raises(RecoveryRefused, match="Start the nodes"):
        make_plan(*others, report_with_data_loss("b", copy("abc", last=12)))
    damaged = [copy("abc", group=OTHER_PARTITION, health=ReplicaHealth.GONE) for _ in others]
    others = [report(node_id, topology("abc"), each) for node_id, each in zip("ac", damaged, strict=True)]
    plan = make_plan(*others, report_with_data_loss("b", copy("abc", last=12)))
    group, other = plan.groups[PARTITION], plan.groups[OTHER_PARTITION]
    assert (group.verdict, group.best_node, group.task_for("b")) == (GroupVerdict.INTACT, "a", ReplicaTask.DESTROY)
    assert (other.verdict, other.best_node, other.task_for("b")) == (GroupVerdict.UNCERTAIN, "b", ReplicaTask.KEEP)


@pytest.mark.long
def test_a_replica_with_data_loss_is_used_if_it_is_the_newest() -> None:
    """The explanation names the data loss."""
    plan = make_plan(report("a", topology("abc"), copy("abc", last=5)), report_with_data_loss("b", copy("abc", last=8)))
    group = plan.groups[PARTITION]
    assert (group.verdict, group.best_node, group.best_position) == (GroupVerdict.UNCERTAIN, "b", (2, 8))
    assert group.configuration.voting_nodes == ("a", "b")
    assert (group.task_for("a"), group.task_for("b")) == (ReplicaTask.KEEP, ReplicaTask.KEEP)
    assert f"the best surviving copy is on name-b, which has lost data: {DATA_LOSS_REASON}" in explain_verdict(
        plan, group
    )


def test_a_single_node_with_data_loss_can_be_recovered() -> None:
    """All nodes are present, but the recovery is needed."""
    alone = topology("a", replication_factor=1)
    given = report("a", alone)
    plan = make_plan(
        replace(
            given,
            data_loss=DATA_LOSS_REASON,
            replicas=tuple(replace(each, data_loss=DATA_LOSS_REASON) for each in given.replicas),
        )
    )
    assert {group.verdict for group in plan.groups} == {GroupVerdict.UNCERTAIN}
    assert {group.task_for("a") for group in plan.groups} == {ReplicaTask.KEEP}
    assert decode_document(RecoveryPlan, encode_document(plan)) == plan
