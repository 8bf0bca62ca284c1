"""Declared indexes under faults, in short runs. `make sim-indexes` runs more and longer ones."""

import pytest
from simulation.index_model import Definition, entries_under
from simulation.index_scenario import run_indexes


@pytest.mark.parametrize(
    ("seed", "faults_s"), [(0, 6), (1, 6), *(pytest.param(seed, 15, marks=pytest.mark.long) for seed in (2, 3))]
)
def test_declared_indexes_are_complete_and_never_stale(seed, faults_s):
    """All checkers pass while indexes are created, built, tried again and dropped (P15)."""
    result = run_indexes(seed, faults_s=faults_s)
    assert not result.violations, result.describe()
    for met in ("index in a partition: FAILED", "matches of declared indexes", "retry answered", "replica checked"):
        assert result.counts[met], met


@pytest.mark.parametrize(
    ("fields", "value", "entries"),
    [
        (("a.b",), b'{"a": [{"b": [1, 2]}, {"b": 1}, {}, 3]}', {(1,), (2,)}),
        (("a", "b"), b'{"a": ["x", null], "b": []}', {("x", None)}),
        (("a", "b"), b'{"b": 1}', set()),
        (("a",), b"[1]", set()),
        (("a",), b'{"a": {}}', None),
        (("a", "b:date"), b'{"b": "soon"}', None),
    ],
)
def test_the_model_follows_the_manual(fields, value, entries):
    """The model that the checkers trust gives what the table in docs/internals/declared-indexes.md says."""
    assert entries_under(Definition(b"k", fields), b"key", value) == entries
