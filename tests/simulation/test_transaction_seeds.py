"""Scripts and crashes of transactions and unique indexes. test_seeds.py has them under all faults."""

import re

import pytest
from simulation.bugs.planted_bugs import ALL_BUGS
from simulation.bugs.script_tables import TRANSACTION_SCRIPTS
from simulation.workloads.backup_workload import Backup
from simulation.workloads.squad_scripts import squad_is_queried_before_a_touch_finishes
from simulation.workloads.transaction_crashes import SHAPES, all_crashes, outcome_of, run_transaction_crash
from simulation.workloads.transaction_scenario import run_restores
from simulation.workloads.transaction_scripts import run_transaction_script
from simulation.workloads.transaction_workload import DOCUMENTS, NUMBERS

from ringhold.api.proto.ringhold.v1.backups_pb2 import BackupRecord

pytestmark = pytest.mark.long

SHORT_TESTS = ("decision_forgotten_too_early", "void_claim_taken_without_a_check")
SCRIPTS = dict.fromkeys(script for script, _ in TRANSACTION_SCRIPTS.values())


def test_a_restore_of_half_a_transfer_is_noticed():
    """The total is read from the cluster into which the backup was restored."""
    values = dict.fromkeys(NUMBERS, b"100") | dict.fromkeys(DOCUMENTS, b'{"balance": 100}') | {NUMBERS[0]: b"99"}
    records = {key: BackupRecord(key=key, value=value, version=50, create_version=1) for key, value in values.items()}
    assert "is restored with the balances [99, 100" in run_restores([Backup([50], records)], 0).violations[0]


@pytest.mark.ci_variants(
    "gateway_stops_before_the_finish",
    "gateway_stops_before_the_decision",
    "each_writes_what_the_other_has_read",
    "all_nodes_restart_with_a_lock",
    "prepare_arrives_again_after_the_finish",
    "lease_ends_under_a_lock",
    "backup_begins_before_the_finish",
    "address_moves_during_a_lookup",
    "batch_stops_after_its_claims",
    "two_users_want_one_address",
    "two_guests_find_a_room_free",
    "member_moves_away_and_back",
    "rival_joins_before_the_decision",
    "reader_straddles_an_unfinished_transaction",
)
@pytest.mark.parametrize(
    "script", [*SCRIPTS, squad_is_queried_before_a_touch_finishes], ids=lambda script: script.__name__
)
def test_a_script_keeps_all_guarantees(script):
    """Without a planted bug there is no violation."""
    result = run_transaction_script(script)
    assert not result.violations, result.describe()


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "bug",
    [pytest.param(bug, marks=() if bug in SHORT_TESTS else pytest.mark.exhaustive) for bug in TRANSACTION_SCRIPTS],
)
def test_a_script_exposes_a_planted_bug(bug):
    """The first violation comes from a check that is meant to detect the bug."""
    script, pattern = TRANSACTION_SCRIPTS[bug]
    with ALL_BUGS[bug]():
        result = run_transaction_script(script)
    assert result.violations, result.tail
    assert re.search(pattern, result.violations[0])


@pytest.mark.exhaustive
@pytest.mark.parametrize("shape", SHAPES)
def test_a_party_crashes_at_some_steps(shape):
    """No request of a living client fails, and no key stays locked for more than three seconds."""
    plain = run_transaction_crash(shape)
    assert not plain.run.violations, plain.run.describe()
    for crash, violations, _ in map(outcome_of, list(all_crashes(shape, plain))[9::19]):
        assert not violations, crash
