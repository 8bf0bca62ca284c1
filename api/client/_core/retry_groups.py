"""Groups the operations of a batch that must be retried together.

A read, or a mutation with a request_id of its own, is a group by itself. The mutations of one partition that share the
batch's request_id form one command there, so they are one group: retrying only some of them would send another payload
under the same request_id, which the partition rejects.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TypeAlias

from ..._internal.wire.commands import command_id
from ...errors import InDoubt, KeyNotFound, RingholdError
from ..operations import Get, Operation
from ..results import Record
from .retry_state import MutationRetryState, ReadRetryState, without_doubt

OperationResult: TypeAlias = Record | int | RingholdError
"""The result of an operation of a batch: a Record of a Get, a version, the number of an Increment, or an error."""


@dataclass(slots=True)
class RetryGroup:
    """Operations of a batch that are retried together. `keys` and `results` are indexed by position in the batch."""

    retries: ReadRetryState | MutationRetryState
    partition: int | None
    keys: dict[int, bytes]
    results: dict[int, OperationResult] = field(default_factory=dict)  # the final ones so far
    is_complete: bool = False  # whether an attempt has given a final result for each operation

    @property
    def positions(self) -> list[int]:
        return list(self.keys)

    @property
    def needs_anchor(self) -> bool:
        return isinstance(self.retries, MutationRetryState) and self.retries.anchor is None

    @property
    def is_named(self) -> bool:
        """Whether the caller gave the request id but no anchor, so that the partition must be asked for it."""
        return isinstance(self.retries, MutationRetryState) and self.retries.is_named

    @property
    def has_no_effect(self) -> bool:
        """Whether it is certain that no attempt has had an effect."""
        may_be_applied = isinstance(self.retries, MutationRetryState) and self.retries.may_be_applied
        return not self.results and not may_be_applied

    def record_results(self, results: Mapping[int, OperationResult]) -> RingholdError | None:
        """Records the results of an attempt. Returns the error that requires a retry, None if the group is complete."""
        final_errors: dict[str, RingholdError | None] = {}
        retry_error: RingholdError | None = None
        self.results |= {at: each for at, each in results.items() if not isinstance(each, RingholdError)}
        # A group of several commands is repeated as a whole, also if some of them are applied.
        applied = {at for at, each in self.results.items() if not isinstance(each, RingholdError)}
        if applied and isinstance(self.retries, MutationRetryState):
            self.retries.keep_anchor()
        for position, result in results.items():
            if position in applied or not isinstance(result, RingholdError):
                continue
            if result.reason not in final_errors:
                final_errors[result.reason] = self.retries.record_error(result)
            final = final_errors[result.reason]
            if final is None:
                retry_error = result
            else:
                # An error of the same kind has details of its own, such as the current version.
                self.results[position] = self._with_key(position, result if final.reason == result.reason else final)
        self.is_complete = retry_error is None
        return retry_error

    def record_error(self, error: RingholdError) -> RingholdError | None:
        """Records that an attempt failed as a whole. Returns the same as `record_results`."""
        return self.record_results(dict.fromkeys(self.positions, error))

    def record_wanted_anchor(self, errors: Mapping[int, RingholdError]) -> None:
        """Records the answers to ANCHOR_WANTED. An operation that is invalid or denied has its own error instead."""
        assert isinstance(self.retries, MutationRetryState)
        for error in errors.values():
            if self.retries.take_wanted_anchor(error):
                return
            if ReadRetryState().record_error(error) is None:
                self.retries.record_anchor_error(without_doubt(error))
                return
        self.results |= errors
        self.is_complete = True

    def record_deadline(self) -> None:
        """Gives each operation without a result the error for the passed deadline."""
        for position in self.positions:
            self.results.setdefault(position, self._with_key(position, self.retries.deadline_error()))

    def _with_key(self, position: int, error: RingholdError) -> RingholdError:
        """Adds the operation's key to KeyNotFound, and its key and the id of its command to InDoubt."""
        if isinstance(error, KeyNotFound):
            return error.with_key(self.keys[position])
        if not isinstance(error, InDoubt):
            return error
        assert isinstance(self.retries, MutationRetryState)
        number = self.positions.index(position)
        return error.with_key(self.keys[position], command_id(self.retries.request_id, number))


def group_operations(
    operations: Sequence[Operation], keys: Sequence[bytes], partitions: Sequence[int | None], request_id: bytes
) -> list[RetryGroup]:
    groups: list[RetryGroup] = []
    commands: dict[int | None, RetryGroup] = {}
    for position, (operation, key, partition) in enumerate(zip(operations, keys, partitions, strict=True)):
        if isinstance(operation, Get):
            groups.append(RetryGroup(ReadRetryState(), partition, {position: key}))
        elif operation.request_id:
            retries = MutationRetryState(operation.request_id, key, operation.anchor)
            groups.append(RetryGroup(retries, partition, {position: key}))
        elif partition in commands:
            group = commands[partition]
            group.keys[position] = key
            if operation.anchor and group.needs_anchor:  # as for a gateway, the first one counts
                group.retries = MutationRetryState(request_id, key, operation.anchor)
        else:
            retries = MutationRetryState(request_id, key, operation.anchor)
            commands[partition] = RetryGroup(retries, partition, {position: key})
    return [*groups, *commands.values()]
