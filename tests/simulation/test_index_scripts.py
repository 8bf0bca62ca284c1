"""The script of declared indexes, and the model that their checkers trust. test_seeds.py has them under faults."""

import pytest
from simulation.checkers.index_model import Definition, entries_under
from simulation.workloads.index_scripts import draw_for_indexes, index_is_built_twice
from simulation.workloads.mixed_run import run_mixed


@pytest.mark.exhaustive
def test_declared_indexes_are_complete_and_never_stale():
    """All checkers pass while indexes are created, built, tried again and dropped (P15)."""
    result = run_mixed(draw_for_indexes(0), index_is_built_twice)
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
    """The model that the checkers trust gives what the table in docs/internals/indexes.md says."""
    assert entries_under(Definition(b"k", fields), b"key", value) == entries
