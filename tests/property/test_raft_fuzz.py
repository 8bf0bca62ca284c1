"""Random faults in a simulated group: it is always safe, and recovers after the faults end."""

import pytest
from support.raft_schedules import AbsenceSchedule, JointSchedule, Schedule

from ringhold.node.state.raft.configuration import Configuration
from ringhold.node.state.raft.replica import Replica

pytestmark = pytest.mark.long

SEEDS_QUICK = 30
SEEDS_LONG = 2_000
EXHAUSTIVE = (pytest.mark.exhaustive, pytest.mark.timeout(1800))


def run_joint_seeds(seeds: range) -> int:
    """Returns the number of joint changes."""
    changes = 0
    for seed in seeds:
        schedule = JointSchedule(seed, 3 if seed % 3 else 5)
        try:
            schedule.run()
        except AssertionError as broken:
            raise AssertionError(f"seed {seed}: {broken}") from broken
        changes += schedule.joint_changes
    return changes


@pytest.mark.parametrize("seeds", [range(15), pytest.param(range(15, 600), marks=EXHAUSTIVE)])
def test_a_group_is_safe_and_recovers_while_several_voters_change_at_once(seeds: range) -> None:
    assert run_joint_seeds(seeds) > len(seeds) // 2


@pytest.mark.exhaustive
def test_the_schedules_find_a_quorum_that_ignores_the_outgoing_voters(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Configuration, "halves", property(lambda self: (Configuration(self.voters),)))
    with pytest.raises(AssertionError, match=r"leader completeness|safety|has a lease"):
        run_joint_seeds(range(100))


def run_seeds(seeds: range) -> None:
    for seed in seeds:
        try:
            Schedule(seed, 3 if seed % 3 else 5, grows=seed % 2 == 0).run()
        except AssertionError as broken:
            raise AssertionError(f"seed {seed}: {broken}") from broken


def test_a_group_is_safe_and_recovers_after_random_faults() -> None:
    """The properties of figure 3.2 hold, reads are linearizable, and the group serves requests again."""
    run_seeds(range(SEEDS_QUICK))


@pytest.mark.exhaustive
@pytest.mark.timeout(1800)
def test_many_groups_are_safe_and_recover_after_random_faults() -> None:
    """The same with more seeds."""
    run_seeds(range(SEEDS_QUICK, SEEDS_LONG))


def run_absence_seeds(seeds: range) -> None:
    for seed in seeds:
        try:
            AbsenceSchedule(seed, 3 if seed % 3 else 5).run()
        except AssertionError as broken:
            raise AssertionError(f"seed {seed}: {broken}") from broken


@pytest.mark.parametrize("seeds", [range(45), pytest.param(range(45, SEEDS_LONG), marks=EXHAUSTIVE)])
def test_a_member_catches_up_after_a_long_absence(seeds: range) -> None:
    run_absence_seeds(seeds)


@pytest.mark.exhaustive
def test_the_schedules_find_a_voter_that_trusts_an_uncommitted_replica_id(monkeypatch: pytest.MonkeyPatch) -> None:
    has_current_ids = Replica._has_current_replica_ids

    def trusts_newest(self, source, message):
        is_older = message.source_replica < self.configuration.replica_ids.get(source, 0)
        return not is_older and has_current_ids(self, source, message)

    monkeypatch.setattr(Replica, "_has_current_replica_ids", trusts_newest)
    with pytest.raises(AssertionError, match="_is_complete"):
        run_absence_seeds(range(SEEDS_LONG))


@pytest.mark.exhaustive
@pytest.mark.timeout(1800)
def test_the_schedules_find_a_restarted_leader_that_skips_new_voters(monkeypatch: pytest.MonkeyPatch) -> None:
    track_members = Replica._track_members

    def skips_new_voters(self, state, now):
        track_members(self, state, now)
        state.progress = {node: each for node, each in state.progress.items() if each.replica_id <= self.commit_index}

    monkeypatch.setattr(Replica, "_track_members", skips_new_voters)
    with pytest.raises(AssertionError, match="_has_serving_leader"):
        run_absence_seeds(range(SEEDS_LONG))
