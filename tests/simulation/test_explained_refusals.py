"""The checkers accept a refusal that the manual allows, but only where its cause is present."""

import pytest
from simulation.checkers.index_ledger import KEYS, group_of
from simulation.checkers.index_model import Definition
from simulation.workloads import document_workload
from simulation.workloads.document_workload import CONTESTED, Comparison, Step, is_counted
from simulation.workloads.mixed_run import run_mixed
from simulation.workloads.swarm import Draw
from simulation.workloads.workload import WorkloadSettings

from ringhold import Patch
from ringhold.api.errors import error_for
from ringhold.api.proto.ringhold.v1 import kv_pb2
from ringhold.node.control.indexes.builder import IndexBuilder
from ringhold.node.state.statemachine import derivation, patch_results

DRAW = Draw.only(0, "documents", faults_s=0)
IMPATIENT = Draw.only(0, "documents", "impatient_callers", faults_s=0)
REFUSED = "explicit entry refused during a drop"


async def take_no_step(self, group):
    return False


async def write_explicit_entry(administrator):
    administrator._settings = WorkloadSettings(0.04, 1.0, may_fail=False)
    await administrator._send_one(administrator._set_of(KEYS[0], {}, **{CONTESTED: "a"}))


@pytest.mark.parametrize(
    ("draw", "is_name_reused", "reason", "is_explained"),
    [
        (DRAW, False, None, True),
        (DRAW, False, "IN_DOUBT", True),
        (DRAW, False, "LOCKED", False),
        (DRAW, True, "IN_DOUBT", False),
        (DRAW, False, "NO_ANSWER", False),
        (IMPATIENT, False, "NO_ANSWER", True),
        (IMPATIENT, False, "CONNECTION_LOST", True),
        (IMPATIENT, True, "NO_ANSWER", False),
    ],
)
def test_a_drop_may_outlast_a_write(draw, is_name_reused, reason, is_explained, monkeypatch):
    """With a `reason`, the checker is only told that the write has failed for it."""
    monkeypatch.setattr(document_workload, "LAST_ATTEMPTS_S", 0.0)

    async def script(run):
        await run.start()
        documents = run.activities["documents"]
        administrator, definition = documents.administrator, Definition(b"", ("city",))
        await administrator.create(CONTESTED, definition)
        await documents.wait_for_builds()
        monkeypatch.setattr(IndexBuilder, "_advance", take_no_step)
        await administrator.drop(CONTESTED)
        if is_name_reused:
            await administrator.create(CONTESTED, definition)
        await run.simulator._wait_until_applied()
        if reason is None:
            await write_explicit_entry(administrator)
        else:
            write, _ = administrator._set_of(KEYS[0], {}, **{CONTESTED: "a"})
            administrator._check_write_failure(error_for(reason, "it has failed"), [write])

    result = run_mixed(draw, script)
    assert (len(result.violations), result.counts[REFUSED]) == (not is_explained, is_explained), result.describe()


@pytest.mark.parametrize(
    ("is_same_partition", "has_call_failed", "is_explained"),
    [(True, False, True), (False, True, True), (False, False, False)],
)
def test_a_drop_holds_up_only_its_partition_of_a_batch(is_same_partition, has_call_failed, is_explained, monkeypatch):
    monkeypatch.setattr(IndexBuilder, "_advance", take_no_step)
    other_key = next(key for key in KEYS[1:] if (group_of(key) == group_of(KEYS[0])) == is_same_partition)

    async def script(run):
        await run.start()
        administrator = run.activities["documents"].administrator
        await administrator.create(CONTESTED, Definition(b"", ("city",)))
        await administrator.drop(CONTESTED)
        await run.simulator._wait_until_applied()
        held, _ = administrator._set_of(KEYS[0], {}, **{CONTESTED: "a"})
        plain, _ = administrator._set_of(other_key, {})
        error = error_for("OVERLOADED", "it has failed")
        outcomes = [error if has_call_failed else error_for("OVERLOADED", "it was held up"), error]
        administrator._check_failure_in_batch(error, plain, [held, plain], outcomes)

    result = run_mixed(DRAW, script)
    assert (len(result.violations), result.counts[REFUSED]) == (not is_explained, is_explained), result.describe()


def test_a_drop_holds_up_the_later_chunks_of_a_batch(monkeypatch):
    monkeypatch.setattr(IndexBuilder, "_advance", take_no_step)
    other_keys = [key for key in KEYS if group_of(key) != group_of(KEYS[0])][:3]

    async def script(run):
        await run.start()
        administrator = run.activities["documents"].administrator
        await administrator.create(CONTESTED, Definition(b"", ("city",)))
        await administrator.drop(CONTESTED)
        administrator._settings = WorkloadSettings(0.04, 1.0, may_fail=False)
        held = administrator._set_of(KEYS[0], {}, **{CONTESTED: "a"})
        outcomes = await administrator._send_batch([held, *(administrator._set_of(key, {}) for key in other_keys)])
        assert "was not sent" in outcomes[-1].message
        await run.simulator._wait_until_applied()

    result = run_mixed(Draw.only(0, "documents", limits=["batch_chunks"], faults_s=0), script)
    assert (result.violations, result.counts[REFUSED]) == ([], 2), result.describe()


def test_the_same_refusal_without_a_drop_is_a_violation(monkeypatch):
    check = derivation._check_explicit
    monkeypatch.setattr(
        derivation, "_check_explicit", lambda content, declared, _: check(content, declared, {CONTESTED})
    )

    async def script(run):
        await run.start()
        documents = run.activities["documents"]
        await documents.administrator.create("first", Definition(b"", ("city",)))
        await documents.wait_for_builds()
        await write_explicit_entry(documents.administrator)

    result = run_mixed(DRAW, script)
    assert "failed in a healthy cluster" in result.violations[0]
    assert "takes explicit entries once" in result.violations[0]
    assert not result.counts[REFUSED]


@pytest.mark.parametrize(("limits", "violations"), [(["filter_work"], 0), ([], 1)])
def test_a_second_condition_exceeds_only_the_small_budget(limits, violations, monkeypatch):
    monkeypatch.setattr(patch_results, "FILTER_WORK_MAX", 0)

    async def script(run):
        await run.start()
        administrator = run.activities["documents"].administrator
        await administrator.set(KEYS[0], city="a")

        def patch():
            changes, wanted = {"write": f"#{len(run.ledgers.documents.writes)}"}, {"city": "a"}
            write = administrator._new_write(KEYS[0], changes=changes, if_matches=wanted)
            return Step(write, Patch(KEYS[0], changes, add={"n": 1}, if_matches=wanted))

        await administrator._send_batch([patch(), patch()])
        await run.simulator._wait_until_applied()

    result = run_mixed(Draw.only(0, "documents", limits=limits, faults_s=0), script)
    assert result.counts["write: PATCHES_TOO_LARGE"] == 1
    assert len(result.violations) == violations, result.describe()


@pytest.mark.parametrize(("features", "violations"), [(["impatient_callers"], 0), ([], 1)])
def test_a_refusal_for_the_level_leaves_a_given_up_attempt_in_doubt(features, violations, monkeypatch):
    async def script(run):
        await run.start()
        administrator = run.activities["documents"].administrator
        administrator._settings = WorkloadSettings(0.04, 10.0, may_fail=False)
        call, lost = administrator._network.call, []

        async def lose_first_attempt(address, request, timeout_s):
            if isinstance(request, kv_pb2.TransactRequest) and not lost:
                lost.append(request)
                raise error_for("NO_ANSWER", "no answer came in time")
            return await call(address, request, timeout_s)

        monkeypatch.setattr(administrator._network, "call", lose_first_attempt)
        judgment = administrator._judgment(KEYS[0], {"field": "n", "operator": "OPERATOR_EQUAL", "operand": "1"})
        when = Comparison(kv_pb2.Comparison(key=KEYS[0], **judgment), is_counted)
        await administrator._send_transaction([when], [administrator._set_of(KEYS[0], {})], [])
        await run.simulator._wait_until_applied()

    result = run_mixed(Draw.only(0, "documents", "previous_level", *features, faults_s=0), script)
    assert len(result.violations) == violations, result.describe()
    assert result.counts["judgment not enabled"] == 1 - violations
    assert all("IN_DOUBT" in each and "needs feature level" in each for each in result.violations)
