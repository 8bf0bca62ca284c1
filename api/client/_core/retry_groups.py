"""Groups the operations of a batch that must be retried together.

A read, or a mutation with a request_id of its own, is a group by itself. The mutations of one partition that share the
batch's request_id form one command there, so they are one group: retrying only some of them would send another payload
under the same request_id, which the partition rejects.

The operations of a group share only their request_id and anchor. Each ends with an error from its own attempts, because
the gateway refuses invalid or denied operations one by one, and a large group forms several commands.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TypeAlias

from ringhold.core.wire.commands import command_id, is_drawn
from ringhold.core.wire.status import is_logged

from ...errors import InDoubt, InvalidRequest, KeyNotFound, Reason, RingholdError
from ..operations import Get, Operation
from ..results import Record
from .retry_state import RETRIED_ERRORS, MutationRetryState, ReadRetryState, without_doubt

OperationResult: TypeAlias = Record | int | RingholdError
"""The result of an operation of a batch: a Record of a Get, a version, the number of an Increment, or an error."""


@dataclass(slots=True)
class RetryGroup:
    """Operations of a batch that are retried together. Its dictionaries are indexed by position in the batch."""

    retries: ReadRetryState | MutationRetryState  # what concerns all operations, such as the anchor
    partition: int | None
    keys: dict[int, bytes]
    results: dict[int, OperationResult] = field(default_factory=dict)  # the final ones so far
    is_complete: bool = False  # whether an attempt has given a final result for each operation
    _own_retries: dict[int, ReadRetryState | MutationRetryState] = field(default_factory=dict)  # of those that failed
    _settled: set[int] = field(default_factory=set)  # those whose result holds for all attempts, also later ones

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
        return not self.results and not any(map(may_be_applied, self._own_retries.values()))

    def record_results(self, results: Mapping[int, OperationResult]) -> RingholdError | None:
        """Records the results of an attempt. Returns the error that requires a retry, None if the group is complete."""
        errors = {at: each for at, each in results.items() if isinstance(each, RingholdError)}
        if not errors:
            self.results |= results
            self.is_complete = True
            return None
        if isinstance(self.retries, MutationRetryState):
            if (expired := self._replace_expired_anchor(results)) is not None:
                return expired
            self._settle_logged_commands(results)
        # A group of several commands is repeated as a whole, also if some of them are settled.
        retry_error: RingholdError | None = None
        for position, error in errors.items():
            if position not in self._settled and self._record_own_error(position, error):
                retry_error = error
        self.is_complete = retry_error is None
        return retry_error

    def _replace_expired_anchor(self, results: Mapping[int, OperationResult]) -> RingholdError | None:
        """Starts over with a new anchor if the old one has expired, and no attempt has applied anything.

        Returns the error that says that it has expired, or None if the anchor stays.
        """
        assert isinstance(self.retries, MutationRetryState)
        errors = [each for each in results.values() if isinstance(each, RingholdError)]
        if len(errors) < len(results) or any(isinstance(each, InDoubt) for each in errors):
            self.retries.keep_anchor()
        expired = next((each for each in errors if each.reason == Reason.REQUEST_EXPIRED), None)
        if expired is None or not self.retries.replace_anchor(expired):
            return None
        self.results, self._own_retries, self._settled = {}, {}, set()
        return expired

    def _settle_logged_commands(self, results: Mapping[int, OperationResult]) -> None:
        """Keeps the results of the commands whose outcome is in the partition's log.

        That includes the errors of operations that the gateway has left out of such a command. No attempt can apply
        them, because its payload would differ from the logged one.
        """
        assert isinstance(self.retries, MutationRetryState)
        commands = {at: command_id(self.retries.request_id, number) for number, at in enumerate(self.keys)}
        logged = {commands[at] for at, each in results.items() if proves_payload(each)}
        for position, result in results.items():
            is_new = position not in self._settled or not isinstance(result, RingholdError)
            if is_new and commands[position] in logged and not isinstance(result, RETRIED_ERRORS):
                self.results[position] = self._with_key(position, result)
                self._settled.add(position)

    def _record_own_error(self, position: int, error: RingholdError) -> bool:
        """Records the error of one operation. Returns whether the operation needs another attempt."""
        retries = self._own_retries.get(position)
        if retries is None:
            retries = self._own_retries[position] = self._new_retries(position)
        final = retries.record_error(error)
        if final is None:
            if may_be_applied(retries):
                self.results.pop(position, None)  # what was denied earlier may have been allowed in this attempt
            return True
        if final.reason == Reason.REQUEST_ID_REUSED and may_be_applied(retries) and self._has_private_id:
            # An earlier attempt was logged with other operations, because a permission has changed meanwhile.
            final = retries.deadline_error()
        self.results[position] = self._with_key(position, final)
        if isinstance(final, InvalidRequest):  # it is invalid in every attempt, if the nodes have equal limits
            self._settled.add(position)
        return False

    @property
    def _has_private_id(self) -> bool:
        """Whether several mutations share a generated request id, which no other batch can have used."""
        return len(self.keys) > 1 and isinstance(self.retries, MutationRetryState) and is_drawn(self.retries.request_id)

    def _new_retries(self, position: int) -> ReadRetryState | MutationRetryState:
        if isinstance(self.retries, ReadRetryState):
            return self.retries  # a read is a group by itself
        return MutationRetryState(self.retries.request_id, self.keys[position], self.retries.anchor)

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
        for position in self.keys.keys() - self.results.keys():
            retries = self._own_retries.get(position, self.retries)
            self.results[position] = self._with_key(position, retries.deadline_error())

    def _with_key(self, position: int, result: OperationResult) -> OperationResult:
        """Adds the operation's key to KeyNotFound, and its key and the id of its command to InDoubt."""
        if isinstance(result, KeyNotFound):
            return result.with_key(self.keys[position])
        if not isinstance(result, InDoubt):
            return result
        assert isinstance(self.retries, MutationRetryState)
        number = self.positions.index(position)
        return result.with_key(self.keys[position], command_id(self.retries.request_id, number))


def may_be_applied(retries: ReadRetryState | MutationRetryState) -> bool:
    return isinstance(retries, MutationRetryState) and retries.may_be_applied


def proves_payload(result: OperationResult) -> bool:
    """Whether the result of a mutation shows that its partition has logged the very command of this attempt."""
    if not isinstance(result, RingholdError):
        return True
    return is_logged(result) and result.reason != Reason.REQUEST_ID_REUSED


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
