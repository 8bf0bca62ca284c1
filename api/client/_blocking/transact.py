# Written by `make client` from _async/transact.py: change that module instead.
"""Transactions that are one request: comparisons and two branches. See docs/guide/transactions.md."""

import warnings
from collections.abc import Mapping, Sequence
from typing import Self

from ringhold.core.language.arguments import (
    Duration,
)

from ...errors import RingholdWarning
from ...proto.ringhold.v1 import kv_pb2
from .._core.client_core import ClientCore
from ..operations import (
    Comparison,
    Get,
    Operation,
    branch_of,
    comparison_of,
)
from ..results import (
    TransactionResult,
)
from .run import Run


class Transaction:
    """A conditional transaction, which atomically checks comparisons and executes one of two lists of operations."""

    def __init__(self, core: ClientCore, run: Run) -> None:
        self._core = core
        self._run = run
        self._parts = kv_pb2.TransactRequest()
        self._operations: list[Operation] = []
        self._was_committed = False

    def __del__(self) -> None:
        if self._operations and not self._was_committed:
            message = "a transaction from transact() was never executed: call its commit()"
            warnings.warn(message, RingholdWarning, stacklevel=2)

    def when(self, *comparisons: Comparison) -> Self:
        """Adds comparisons, all of which must hold for the `then` operations to run."""
        self._core.check_sizes(*comparisons)
        self._parts.when.extend([comparison_of(each) for each in comparisons])
        return self

    def then(self, *operations: Operation) -> Self:
        """Adds operations to execute if all comparisons hold. Each one sees the effects of earlier ones."""
        self._core.check_sizes(*operations)
        self._parts.then.extend(branch_of(operations))
        self._operations += operations
        return self

    def otherwise(self, *operations: Operation) -> Self:
        """Adds operations to execute if any comparison fails."""
        self._core.check_sizes(*operations)
        self._parts.otherwise.extend(branch_of(operations))
        self._operations += operations
        return self

    @property
    def _writes_otherwise(self) -> bool:
        return not all(each.HasField("get") for each in self._parts.otherwise)

    def _variant(self, comparisons: Mapping[int, kv_pb2.Comparison], reads: Sequence[Get] = ()) -> "Transaction":
        """Returns a copy that has other comparisons at these positions, and begins `otherwise` with these reads."""
        other = Transaction(self._core, self._run).otherwise(*reads)
        other._parts.MergeFrom(self._parts)
        for position, each in comparisons.items():
            other._parts.when[position].CopyFrom(each)
        return other

    def commit(
        self, *, request_id: bytes | None = None, anchor: int | None = None, timeout: Duration | None = None
    ) -> TransactionResult:
        """Executes the transaction. If an operation fails, its error is raised and nothing changes.

        See `Client.set` for InDoubt.
        """
        self._was_committed = True
        call = self._core.transact(self._parts, request_id, anchor, timeout)
        return self._run(call)
