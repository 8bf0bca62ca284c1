"""Stores one batch of an import, in parts that the cluster can take now.

A write that timed out may still be applied, and could then overwrite a later row. So it is resolved first, and sent
again only if it was aborted.
"""

from collections.abc import Callable, Sequence

from ...ring.hashing import partition_of
from .._internal.batch_sizes import BatchSizes
from ..client import Client, RequestOutcome, Set
from ..client import OperationResult as Result
from ..errors import DuplicateValue, InDoubt, InvalidRequest, Reason, RingholdError, error_for
from .rows import NewRecord

REJECTIONS = (InvalidRequest, DuplicateValue)
"""These concern only their row, so the import goes on."""

SLOW_CLUSTER_REASONS = (Reason.TIMED_OUT, Reason.OVERLOADED, Reason.NO_QUORUM, Reason.LOCKED)
"""Nothing was applied, and a smaller part may succeed."""

FAILURES_MAX = 3
"""How often a row may fail for such a reason. Raising it delays the error if a partition is down."""


class BatchStore:
    """The threads of an import share it. Once one of them has given up, the others send nothing more."""

    def __init__(self, *, client: Client, partitions: int, sizes: BatchSizes, is_aborted: Callable[[], bool]) -> None:
        self._client = client
        self._partitions = partitions
        self._sizes = sizes
        self._is_aborted = is_aborted
        self._unsent_error: RingholdError | None = None

    def store(self, records: Sequence[NewRecord], attempts: int = FAILURES_MAX) -> list[Result]:
        """Returns the result of each record."""
        results: list[Result] = []
        while len(results) < len(records):
            with self._sizes.slot() as size:
                if self._is_aborted():
                    self._give_up(error_for(Reason.TIMED_OUT, "the import was aborted"))
                if self._unsent_error is not None:
                    return results + [self._unsent_error] * (len(records) - len(results))
                part = records[len(results) : len(results) + size]
                outcomes = list(store_batch(self._client, part))
                if any(map(is_too_slow, outcomes)):
                    self._sizes.shrink(len(part))
                    self._settle(part, outcomes)
            errors = [each for each in outcomes if isinstance(each, RingholdError) and not isinstance(each, REJECTIONS)]
            if errors and attempts > 1 and all(each.reason in SLOW_CLUSTER_REASONS for each in errors):
                self._retry(part, outcomes, attempts - 1)
            elif errors:
                self._give_up(errors[0])
            results += outcomes
        return results

    def _settle(self, part: Sequence[NewRecord], outcomes: list[Result]) -> None:
        """Replaces each InDoubt with what became of its write, as far as the cluster can tell."""
        commands: dict[tuple[int, bytes | None], tuple[InDoubt, list[int]]] = {}
        for place, outcome in enumerate(outcomes):
            if isinstance(outcome, InDoubt):
                command = partition_of(part[place].key, self._partitions), outcome.request_id
                commands.setdefault(command, (outcome, []))[1].append(place)
        for doubt, places in commands.values():
            try:
                resolution = self._client.resolve(doubt)
            except RingholdError:
                return  # the import ends, and reports these rows as unknown
            if resolution.outcome is RequestOutcome.ABORTED:
                for place in places:
                    outcomes[place] = error_for(Reason.TIMED_OUT, "the cluster did not store the rows in time")
            elif len(resolution.results) == len(places):
                for place, result in zip(places, resolution.results, strict=True):
                    outcomes[place] = result.error or result.version

    def _retry(self, part: Sequence[NewRecord], outcomes: list[Result], attempts: int) -> None:
        """Sends the rows again that were not applied, and replaces their outcomes."""
        failed = [place for place, outcome in enumerate(outcomes) if is_too_slow(outcome)]
        last_stored = {part[place].key: place for place, each in enumerate(outcomes) if isinstance(each, int)}
        repeated = []
        for place in failed:
            if (later := last_stored.get(part[place].key, -1)) > place:
                outcomes[place] = outcomes[later]  # the last row of a key wins
            else:
                repeated.append(place)
        for place, outcome in zip(repeated, self.store([part[at] for at in repeated], attempts), strict=True):
            outcomes[place] = outcome

    def _give_up(self, cause: RingholdError) -> None:
        if isinstance(cause, InDoubt):  # the rows that are not sent are not in doubt
            cause = error_for(Reason.TIMED_OUT, "the cluster did not answer in time")
        self._unsent_error = self._unsent_error or cause


def is_too_slow(result: Result) -> bool:
    return isinstance(result, RingholdError) and (isinstance(result, InDoubt) or result.reason in SLOW_CLUSTER_REASONS)


def store_batch(client: Client, records: Sequence[NewRecord]) -> Sequence[Result]:
    """The result of each record. If the whole batch is rejected, it is split until the invalid record is found."""
    if len(records) == 1:
        return [store_one(client, records[0])]
    try:
        results = client.batch(
            [Set(it.key, it.value, it.indexes, ttl=it.ttl_s, if_absent=it.if_absent) for it in records]
        )
    except InvalidRequest:
        middle = len(records) // 2
        return [*store_batch(client, records[:middle]), *store_batch(client, records[middle:])]
    except RingholdError as error:
        return [error] * len(records)
    if any(isinstance(result, InvalidRequest) for result in results):
        last_lines = {record.key: record.line for record in records}
        for place, record in enumerate(records):
            # Only the last row of a key may be repeated: an earlier one would overwrite it.
            if isinstance(results[place], InvalidRequest) and last_lines[record.key] == record.line:
                results[place] = store_one(client, record)
    return results


def store_one(client: Client, record: NewRecord) -> Result:
    try:
        return client.set(record.key, record.value, record.indexes, ttl=record.ttl_s, if_absent=record.if_absent)
    except RingholdError as error:
        return error
