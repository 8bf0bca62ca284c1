"""Lets a test fail if its simulated cluster violates an invariant."""

import re
from collections.abc import Iterator
from contextlib import contextmanager

from simulation.checkers.invariants import InvariantChecker, checking_invariants


@contextmanager
def asserting_invariants(violates: str | None = None) -> Iterator[InvariantChecker]:
    """A test that does damage on purpose gives the pattern of what that `violates`.

    Each `Replication` must be made within a `Process`, by which the checker knows its node and whether that has exited.
    """
    violations: set[str] = set()
    with checking_invariants() as checker:
        checker.on_violation = violations.add
        try:
            yield checker
        finally:  # a violation may be the reason why the test has failed
            unexpected = [what for what in violations if violates is None or not re.search(violates, what)]
            assert not unexpected, f"invariants are violated: {sorted(unexpected)}"
    assert violates is None or violations, f"no violation matches {violates!r}"
