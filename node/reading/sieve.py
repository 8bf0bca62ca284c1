"""Rules out small records by the plain comparisons of a filter, many at a time, so that most loops run in C.

It never decides that a record matches. Whatever is unusual passes, and gets the whole test (filtered_queries.py).
"""

from collections.abc import Sequence

from ...api._internal.filters.evaluation import flat_comparisons
from ...api._internal.filters.parsing import Filter
from ...api._internal.values.paths import MISSING
from ...api.limits import KIB
from ..statemachine.encoding import value_in_row
from ..storage.checksums import Damaged, verify_checksums

SIEVED_BYTES_MAX = KIB
"""Of a row, and of the filter. Larger ones may need a pause while they are decoded or compiled (P8)."""

COMPARISONS_MAX = 4


class Sieve:
    """For one page. It learns which comparison rules out most: those that the index has met already rule out none."""

    def __init__(self, wanted: Filter) -> None:
        self._reader = wanted.reader
        is_short = len(wanted.text) <= SIEVED_BYTES_MAX
        self._comparisons = flat_comparisons(wanted.root)[:COMPARISONS_MAX] if is_short else []

    def passing(self, stored: Sequence[bytes]) -> tuple[Sequence[int], int]:
        """The positions of the stored rows that may match, and the work of finding them."""
        left: Sequence[int] = range(len(stored))
        if not self._comparisons or max(map(len, stored)) > SIEVED_BYTES_MAX:
            return left, 0
        try:
            documents = self._reader.skim(map(value_in_row, verify_checksums(stored)))
        except Damaged:  # the whole test reports it, with its group
            return left, 0
        work = sum(map(len, stored))
        if documents is None:
            return left, work
        for comparison in self._comparisons[:]:
            name, test, price = comparison
            before = len(left)
            left = [at for at in left if type(value := documents[at].get(name, MISSING)) is list or test(value)]
            work += before * price
            if 0 < before == len(left):
                self._comparisons.remove(comparison)
                self._comparisons.append(comparison)
        return left, work
