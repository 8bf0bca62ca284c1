"""Decides which operations a leader refuses because their prefix has used up its quota.

The leader logs the refusal in the place of the operation, as it does for a record that can't be indexed. So replicas
know no quota, the other operations of a batch go on, and a request that has an outcome already keeps it (P3).

A gateway could not decide this: it knows neither whether the record would grow nor whether an earlier attempt was
applied. For a patch, the refusal is its computed result. A transaction fails only if it takes the refused branch.
"""

from collections.abc import Callable, Iterable, Sequence

from ringhold.api.errors import Reason, RingholdError, bytes_in, error_for, format_key
from ringhold.core.language.slicing import Sliced
from ringhold.ring.topology import Quota

from .cost import ROW_WORK, parsing_work
from .encoding import ROW_HEAD_BYTES
from .evaluation import Refused, to_plain_operation
from .operations import (
    FULL_QUOTA,
    KEY_AT,
    PATCH_KINDS,
    REFUSE,
    SET,
    STANDBY_STEP,
    Addition,
    Command,
    Operation,
    ParsedCommand,
    needs_space,
    parse_operations,
    with_addition,
    without_condition,
)
from .sizes import sizes_of


class FullQuotas:
    def __init__(self, quotas: Iterable[Quota]) -> None:
        self.quotas = tuple(quotas)
        self._prefixes = tuple(quota.prefix for quota in self.quotas)

    def concern(self, command: Command | ParsedCommand) -> bool:
        """Whether a command may make a record larger under one of the prefixes."""
        operations = command.operations
        if isinstance(operations, bytes):
            if operations and operations[0] == SET and command.operation_count == 1:  # as below, but faster
                return operations.startswith(self._prefixes, KEY_AT)
            operations = parse_operations(operations)
        for operation in operations:  # noqa: SIM110 - `any` would cost each Set a generator
            if operation[1].startswith(self._prefixes) and needs_space([operation]):
                return True
        return False

    def refuse(
        self, operations: Sequence[Operation], additions: Sequence[Addition], read: Callable[[bytes], bytes]
    ) -> Sliced[tuple[list[Operation], list[Addition]]]:
        """Return the operations and their additions, with a refusal in place of each that makes a record larger.

        Each is compared with the record before the command, which `read` returns. So those that pass leave no record
        larger, whichever conditions hold. Patches are left to their rehearsal. Raises Damaged.
        """
        checked = list(operations)
        if checked and checked[0][0] == STANDBY_STEP:  # its source has acknowledged these writes
            return checked, list(additions)
        by_position = {addition[0]: addition for addition in additions}
        for position, operation in enumerate(operations):
            kind, key, rest = operation
            is_limited = key.startswith(self._prefixes) and needs_space([operation])
            if not is_limited or kind == REFUSE or kind in PATCH_KINDS:
                continue
            row = read(key)
            if refusal := self.refusal(operation, row):
                by_position[position] = position, FULL_QUOTA, refusal
                checked[position] = with_addition(operation, FULL_QUOTA, refusal)
            yield ROW_WORK + parsing_work(row) + parsing_work(rest)
        return checked, sorted(by_position.values())

    def refusal(self, operation: Operation, row: bytes) -> bytes:
        """The message for `quota_error` if an operation makes a row larger under a full quota; else no bytes."""
        kind, key, rest = without_condition(operation)
        if not key.startswith(self._prefixes):
            return b""
        try:
            plain = to_plain_operation(kind, rest, row)
        except Refused:
            return b""  # the replicas will refuse it for that reason
        if plain is None or plain.kind != SET:
            return b""
        if row and sum(sizes_of(len(key), plain.content)) <= sum(sizes_of(len(key), row[ROW_HEAD_BYTES:])):
            return b""
        quota = next(each for each in self.quotas if key.startswith(each.prefix))
        return f"{quota.bytes_max} {quota.prefix.hex()}".encode()


def quota_error(refusal: str, log_time_ms: int) -> RingholdError:
    limit, _, prefix = refusal.partition(" ")
    return quota_exceeded("this write", {"prefix": prefix, "limit": limit, "log_time_ms": str(log_time_ms)})


def quota_exceeded(refused: str, details: dict[str, str]) -> RingholdError:
    """The error for a full quota. It omits the usage, because the user may have access to only part of the prefix."""
    message = (
        f"the prefix {format_key(bytes_in(details, 'prefix'))} has used up its quota of {details['limit']} bytes, and "
        f"{refused} would add to it: delete records there, or have the quota raised"
    )
    return error_for(Reason.QUOTA_EXCEEDED, message, details)
